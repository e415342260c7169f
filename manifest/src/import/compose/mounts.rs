//! The volumes, host paths, file systems in memory and devices of a service.

use super::{
    gpus, normalise, paths,
    process::size_text,
    relative::Layout,
    report::DIFFERS,
    scalars, secrets, short,
    translate::{Application, Context, replicas, valid_name},
    tree::{Tree, word},
};
use model::{ALWAYS_OFFERED, cdi_name, is_tmpfs_option, limits::VOLUMES_MAX, shared_tmpfs};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// A mount in its long syntax, with a bind mount in place of each other way to name a path.
pub(super) type Mount = Tree;

/// The mounts of a service: its own, the files of its configs, and those of `volumes_from`.
pub(super) fn of_service(context: &Context<'_>, service: &Tree) -> Vec<Mount> {
    let (project, report) = (&context.project.tree, &context.report);
    let mut all = BTreeMap::new();
    for item in service.get("configs").items() {
        let file = project.get("configs").get(item.get("source").text()).get("file");
        if secrets::is_mounted(context, item, file) {
            let mut mount = bind(item, file);
            mount.set("target", short::file_target(item, "/"));
            mount.set("read_only", true);
            mount.insert("bind", short::under("must_exist", item.with("yes")));
            all.insert(mount.get("target").text().to_owned(), mount);
        }
    }
    let (mut sources, mut seen) = (vec![(service, None::<&Tree>, false)], BTreeSet::new());
    while let Some((source, from, is_read_only)) = sources.pop()
        && report.afford(service, source.get("volumes").size())
    {
        for mut mount in source.get("volumes").items().iter().map(|mount| resolved(context, mount))
        {
            if let Some(from) = from.filter(|_| !mount.get("source").is_on()) {
                if mount.get("type").text() == "volume" {
                    report.fail(
                        from,
                        "an anonymous volume cannot be shared",
                        "give the volume a name",
                    );
                }
                continue;
            }
            if is_read_only {
                mount.set("read_only", true);
            }
            all.entry(mount.get("target").text().to_owned()).or_insert(mount);
        }
        for from in source.get("volumes_from").items() {
            let (name, mode) = from.text().split_once(':').unwrap_or((from.text(), ""));
            if name == "container" {
                report.fail(
                    from,
                    "the volumes of other projects cannot be mounted",
                    "mount a path of the host in both",
                );
            } else if seen.insert(name) {
                report.warn(DIFFERS, from, "`volumes_from` shares the mounts that the file names, but no VOLUME of an image");
                sources.push((
                    project.get("services").get(name),
                    Some(from),
                    is_read_only || mode == "ro",
                ));
            }
        }
    }
    if all.len() > VOLUMES_MAX {
        report.fail(
            service.get("volumes").or(service),
            format!("a service has at most {VOLUMES_MAX} mounts"),
            "mount their folder",
        );
        return Vec::new();
    }
    all.into_values().collect()
}

fn bind(at: &Tree, source: &Tree) -> Mount {
    let mut mount = short::under("type", at.with("bind"));
    mount.insert("source", source.clone());
    mount
}

/// A named volume whose options bind a path becomes a bind mount.
fn resolved(context: &Context<'_>, mount: &Tree) -> Mount {
    let options =
        context.project.tree.get("volumes").get(mount.get("source").text()).get("driver_opts");
    let is_bind =
        options.get("o").text().split(',').any(|option| ["bind", "rbind"].contains(&option));
    if mount.get("type").text() != "volume" || !is_bind || !options.get("device").is_on() {
        return mount.clone();
    }
    let path = format!("{}/{}", options.get("device").text(), mount.dig("volume.subpath").text());
    let mut bound = bind(mount, &options.get("device").with(normalise(&path)));
    bound.insert("target", mount.get("target").clone());
    let is_read_only = options.get("o").text().split(',').any(|option| option == "ro");
    bound.set("read_only", is_read_only || mount.get("read_only").is_on());
    bound
}

/// The path in the project that a mount names.
pub(super) fn relative_source(mount: &Mount) -> Option<&str> {
    let source = mount.get("source").text();
    (mount.get("type").text() == "bind" && !source.is_empty() && !paths::is_absolute(source))
        .then_some(source)
}

pub(super) fn add(application: &mut Application<'_>, layout: &Layout<'_>) {
    let Application { context, service, service_name, .. } = *application;
    let (mut volumes, mut tmpfs) = (BTreeMap::new(), Vec::new());
    for item in service.get("tmpfs").items() {
        let (path, options) = short::tmpfs(item);
        tmpfs.extend(in_memory(application, item, &normalise(path), options));
    }
    // Outer paths come first, so the service's own mount replaces one that an outer path brings along.
    for mount in layout.mounts(service_name) {
        let (target, is_read_only) = (mount.get("target").text(), mount.get("read_only").is_on());
        context.ignore(mount, "bind.selinux bind.recursive consistency volume.labels");
        if mount.get("type").text() == "tmpfs" {
            let size = mount.dig("tmpfs.size").int().map(|bytes| format!("size={bytes}"));
            let mode = mount.dig("tmpfs.mode").int().map(|mode| format!("mode={mode:o}"));
            let options: Vec<String> =
                [size, mode, is_read_only.then(|| "ro".to_owned())].into_iter().flatten().collect();
            tmpfs.extend(in_memory(application, mount, target, &options.join(",")));
        } else if let Some(options) = memory_options(context, layout, mount) {
            tmpfs.extend(in_memory(application, mount, target, &options));
        } else if is_mount_point(
            application,
            mount,
            target,
            mount.get("source").text().starts_with('/'),
        ) {
            let found = match relative_source(mount) {
                Some(path) => layout.volumes(application, mount, path),
                None => volume(application, mount)
                    .map(|volume| (target.to_owned(), volume))
                    .into_iter()
                    .collect(),
            };
            for (path, mut volume) in found {
                volume["path"] = path.as_str().into();
                if is_read_only {
                    volume["readOnly"] = true.into();
                }
                layout.add_secret_files(application, &mut volume, mount);
                volumes.insert(path, volume);
            }
        }
    }
    add_devices(application, &mut volumes);
    let at = service
        .get("volumes")
        .or(service.get("configs"))
        .or(service.get("volumes_from"))
        .or(service.get("devices"));
    application.put("volumes", at, volumes.into_values().collect::<Vec<_>>());
    application.put("tmpfs", service.get("tmpfs").or(at), tmpfs);
}

/// The options of a named volume of the type `tmpfs`.
fn memory_options(context: &Context<'_>, layout: &Layout<'_>, mount: &Mount) -> Option<String> {
    let name = mount.get("source").text();
    let is_own =
        |own: &&Mount| own.get("type").text() == "volume" && own.get("source").text() == name;
    let options = context.project.tree.get("volumes").get(name).get("driver_opts");
    if !is_own(&mount) || options.get("type").text() != "tmpfs" {
        return None;
    }
    let mut users = context.services.iter().flat_map(|(name, service)| {
        layout.mounts(name).iter().filter(is_own).map(move |_| replicas(service))
    });
    let is_shared = users.next() != Some(1) || users.next().is_some();
    if is_shared && options.get("o").text().contains("size=") {
        let message = format!("volume {} is shared, so its `size` is no limit", word(name));
        context.report.warn(DIFFERS, options, &message);
    }
    let shared = if is_shared { format!(",shared={}", valid_name(name)) } else { String::new() };
    let read_only = if mount.get("read_only").is_on() { ",ro" } else { "" };
    Some(format!("exec,{}{read_only}{shared}", options.get("o").text()))
}

fn is_mount_point(
    application: &Application<'_>,
    at: &Tree,
    target: &str,
    is_of_host: bool,
) -> bool {
    let (message, remedy) =
        match target.strip_prefix('/').map(|rest| rest.split('/').next().unwrap_or_default()) {
            None | Some("") => (
                "the path in the container does not begin with /, or is / itself",
                "write a path such as /data",
            ),
            Some("proc" | "muster") => (
                "nothing can be mounted in /proc or /muster",
                "use another path, such as /host/proc",
            ),
            Some("dev" | "sys") if !is_of_host => {
                ("only paths of the host can be mounted in /dev or /sys", "use another path")
            }
            Some(_) => return true,
        };
    application.report.fail(at, message, remedy);
    false
}

/// A volume or a path of the host; `None` after an error.
fn volume(application: &Application<'_>, mount: &Mount) -> Option<Value> {
    let Application { context, report, .. } = *application;
    let source = mount.get("source");
    let mut volume = json!({});
    match mount.get("type").text() {
        "bind" => return host_path(application, mount),
        "volume" if source.is_on() => {
            check_declaration(context, source.text());
            volume["name"] = valid_name(source.text()).into();
            if context.project.tree.get("volumes").get(source.text()).get("external").is_on() {
                volume["external"] = true.into();
            }
        }
        "volume" => {}
        _ => {
            report.fail(
                mount,
                "this type of mount is not supported",
                "write bind, volume or tmpfs as its `type`",
            );
            return None;
        }
    }
    if mount.dig("volume.nocopy").is_on() {
        volume["noCopy"] = true.into();
    }
    if mount.dig("volume.subpath").is_on() {
        volume["subPath"] = normalise(mount.dig("volume.subpath").text()).into();
    }
    Some(volume)
}

fn check_declaration(context: &Context<'_>, key: &str) {
    let (all, report) = (context.project.tree.get("volumes"), &context.report);
    let (declared, name) = (all.get(key), all.get(key).get("name"));
    context.ignore(declared, "labels");
    for key in ["driver", "driver_opts"] {
        if declared.get(key).is_on() && declared.get(key).text() != "local" {
            let remedy = "remove the key, or mount the file system on the hosts and name its path";
            report.fail(
                declared.get(key),
                format!("`{key}` is not supported: a volume is a folder on its host"),
                remedy,
            );
        }
    }
    if name.text() == format!("{}_{key}", context.project.name) {
        return;
    }
    if all.entries().any(|(other, volume)| other < key && volume.get("name").text() == name.text())
    {
        report.fail(name, "another volume has this name too", "use one key for both");
    }
    let message = format!(
        "volume {} belongs to this deployment: it has none of the data of Docker's volume {}, and no other project shares it",
        valid_name(key),
        name.with(word(name.text())).shown()
    );
    report.warn(DIFFERS, declared, &message);
}

fn host_path(application: &Application<'_>, mount: &Mount) -> Option<Value> {
    let (context, source) = (application.context, mount.get("source"));
    let path = normalise(source.text());
    let (message, remedy) = if !path.starts_with('/') {
        (
            "the source is not a path of a Linux host",
            "write an absolute path, or one that begins with ./",
        )
    } else if ["docker.sock", "podman.sock"].contains(&paths::last_part(&path)) {
        (
            "the hosts have no Docker, so they do not have its socket",
            "remove the mount, or the service if it manages containers",
        )
    } else if mount.dig("bind.propagation").text().ends_with("shared") {
        (
            "mounts in a container do not reach its host",
            "remove `shared` or `rshared`, and mount on the host",
        )
    } else if ALWAYS_OFFERED.contains(&path.as_str()) {
        return Some(json!({ "hostPath": path, "readOnly": true }));
    } else {
        if mount.dig("bind.propagation").text().ends_with("slave") {
            context.ignore(mount, "bind.propagation");
        }
        return Some(json!({ "hostPath": path }));
    };
    application.report.fail(mount, message, remedy);
    None
}

/// An item of a manifest's `tmpfs`; `None` for `/dev/shm`, which has its own field, and after an error.
fn in_memory(
    application: &mut Application<'_>,
    at: &Tree,
    path: &str,
    options: &str,
) -> Option<Value> {
    let (mut size, mut others) = (None, Vec::new());
    for option in options.split(',').filter(|option| !["", "defaults"].contains(option)) {
        match option
            .strip_prefix("size=")
            .and_then(scalars::bytes)
            .and_then(|bytes| i64::try_from(bytes).ok())
        {
            Some(bytes) => size = Some(bytes).filter(|bytes| *bytes > 0).map(size_text),
            None if is_tmpfs_option(option) || shared_tmpfs(option).is_some() => {
                others.push(option)
            }
            None => {
                let message =
                    format!("{} is not supported as an option of a tmpfs", at.with(option).shown());
                application.report.fail(
                    at,
                    message,
                    "use options such as size=64m, exec, mode=1777 and uid=1000",
                );
            }
        }
    }
    if path == "/dev/shm" {
        application.put("shmSize", at, size.clone());
        if size.is_none() || !others.is_empty() {
            application.report.warn(
                DIFFERS,
                at,
                "/dev/shm takes no options but its size, which is 64 MiB by default",
            );
        }
        return None;
    }
    is_mount_point(application, at, path, false).then_some(())?;
    let mut mount = json!({ "path": path, "size": size, "options": others });
    mount.as_object_mut()?.retain(|_, value| !value.is_null() && *value != json!([]));
    Some(mount)
}

fn add_devices(application: &mut Application<'_>, volumes: &mut BTreeMap<String, Value>) {
    let Application { context, service, report, .. } = *application;
    let (mut devices, mut other_paths) = (gpus::names(application), Map::new());
    for device in service.get("devices").items() {
        let source = normalise(device.get("source").text());
        let target = normalise(device.get("target").or(device.get("source")).text());
        if source == target && cdi_name(&source).is_some() {
            devices.insert(source);
            continue;
        }
        if paths::below(&source, "/dev").is_none() || paths::below(&target, "/dev").is_none() {
            let message = "a device needs a path below /dev, on the host and in the container, or a CDI name alone";
            report.fail(
                device,
                message,
                "write a path such as /dev/dri, and set the variables in it",
            );
            continue;
        }
        if device.get("permissions").is_on() && !device.get("permissions").text().contains('w') {
            context.ignore_as("devices.permissions", device);
        }
        if source == "/dev" {
            volumes.entry(target.clone()).or_insert(json!({ "path": target, "hostPath": source }));
            continue;
        }
        if source != target {
            other_paths.insert(target, source.as_str().into());
        }
        devices.insert(source);
    }
    application.put("devices", service.get("devices"), Vec::from_iter(devices));
    application.put("devicePaths", service.get("devices"), other_paths);
}
