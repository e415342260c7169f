//! Completes a merged project: profiles, defaults, files of variables, and the checks between its parts.

use super::{
    load::{Loader, Scope},
    paths::normalise,
    report::Report,
    short,
    tree::{Content, Map, Tree, word},
    variables::Filler,
};
use api::v1::FileRole;
use std::collections::BTreeSet;

/// Most services, with those of other profiles.
const SERVICES_MAX: usize = 300;
/// The key of a secret or config under which the value of its variable is kept.
pub(super) const VALUE: &str = "value";
const RESOURCES: [&str; 4] = ["networks", "volumes", "secrets", "configs"];

/// Gives variables without a value that of the shell or of `.env`.
pub(super) fn inherit(project: &mut Tree, filler: Filler<'_>) {
    for keys in ["services.*.environment", "services.*.build.args"] {
        project.each(keys, &mut |variables| {
            for (name, value) in
                variables.map_mut().into_iter().flatten().filter(|(_, value)| !value.is_set())
            {
                *value = filler.inherited(value, name).unwrap_or_else(|| value.clone());
                if filler.options.is_of_source && !value.is_set() && keys.ends_with("environment") {
                    filler.reject_unset(value, name);
                }
            }
        });
    }
    for keys in ["secrets.*", "configs.*"] {
        project.each(keys, &mut |file| {
            let name = file.get("environment");
            if let Some(value) = name.is_on().then(|| filler.inherited(name, name.text())).flatten()
            {
                file.insert(VALUE, value);
            }
        });
    }
    for keys in ["secrets.*", "configs.*", "services.*.build.args"] {
        project.each(keys, &mut |values| _ = filler.reject_site_values(values));
    }
    for keys in ["configs.*", "services.*.build.args"] {
        project.each(keys, &mut |values| _ = filler.reject_decrypted(values));
    }
}

pub(super) fn complete(
    project: &mut Tree,
    name: &str,
    profiles: &[&str],
    loader: &Loader<'_>,
    scope: &Scope,
) {
    let report = &loader.report;
    let mut services = project.take("services").unwrap_or_else(|| project.with(Content::Null));
    let all: BTreeSet<String> = services.entries().map(|(name, _)| name.to_owned()).collect();
    if all.len() > SERVICES_MAX {
        return report.fail(
            &services,
            format!("there are more than {SERVICES_MAX} services"),
            "split the project",
        );
    }
    let is_chosen = |own: &str| profiles.iter().any(|profile| ["*", own].contains(profile));
    let named = services.entries().flat_map(|(_, service)| service.get("profiles").items());
    report.inputs.borrow_mut().profiles =
        named.map(|profile| (profile.shown(), is_chosen(profile.text()))).collect();
    let is_enabled = |service: &Tree| {
        let own = service.get("profiles").texts();
        own.is_empty() || own.into_iter().any(is_chosen)
    };
    for (key, service) in services.entries().filter(|(_, service)| !is_enabled(service)) {
        let image = super::translate::image_name(name, key, service);
        report.inputs.borrow_mut().add_idle(key, service, image);
    }
    services.map_mut().into_iter().for_each(|all| all.retain(|_, service| is_enabled(service)));
    services.each("*", &mut |service| {
        set_defaults(service);
        add_dependencies(service);
        read_files(service, loader, scope);
    });
    let mut networks = project.take("networks").unwrap_or_default();
    if networks.find("default").is_none() {
        networks.insert("default", services.with(Content::Null));
    }
    project.insert("networks", networks);
    project.insert("services", services);
    for (name, service) in project.get("services").entries() {
        check_service(name, service, report);
        check_dependencies(service, project.get("services"), &all, report);
    }
    check_cycles(project.get("services"), report);
    for kind in RESOURCES {
        keep_used(project, kind, name, report);
    }
}

fn set_defaults(service: &mut Tree) {
    if !service.get("network_mode").is_set()
        && !service.get("networks").is_on()
        && !service.get("provider").is_set()
    {
        service.set(
            "networks",
            Content::Map([("default".to_owned(), service.with(Content::Null))].into()),
        );
    }
    if service.get("pull_policy").text() == "if_not_present" {
        service.set("pull_policy", "missing");
    }
    service.each("build", &mut |build| {
        if build.is_set() && !build.get("dockerfile_inline").is_set() {
            build.set_default("dockerfile", "Dockerfile");
        }
        build.each("args", &mut |args| {
            args.map_mut().into_iter().for_each(|all| all.retain(|_, value| value.is_set()))
        });
    });
    service.each("dns", &mut |dns| {
        if let Content::List(servers) = &mut dns.content {
            servers.retain(Tree::is_on);
        }
    });
    service.each("ports.*", &mut |port| {
        port.set_default("protocol", "tcp");
        port.set_default("mode", "ingress");
    });
    service.each("secrets.*", &mut |secret| {
        secret.set_default("target", format!("/run/secrets/{}", secret.get("source").text()));
    });
    service
        .each("volumes.*.target", &mut |target| target.content = normalise(target.text()).into());
    service.each("depends_on.*", &mut |dependency| {
        dependency.set_default("condition", "service_started");
        dependency.set_default("required", true);
    });
    for keys in ["gpus.*", "deploy.resources.reservations.devices.*"] {
        service.each(keys, &mut |request| {
            if !request.get("device_ids").is_set() {
                request.set_default("count", Content::Int(-1));
            }
        });
    }
}

/// A service also waits for those whose name, volumes or namespaces it uses.
fn add_dependencies(service: &mut Tree) {
    let first_part = |item: &Tree| item.text().split(':').next().unwrap_or_default().to_owned();
    let links = service.get("links").items().iter().map(|link| (first_part(link), link, true));
    let shared = ["network_mode", "ipc", "pid", "uts", "cgroup"].into_iter().filter_map(|key| {
        Some((service.get(key).text().strip_prefix("service:")?.to_owned(), service.get(key), true))
    });
    let volumes =
        service.get("volumes_from").items().iter().map(|from| (first_part(from), from, false));
    let mut all = service.get("depends_on").clone();
    for (name, at, restarts) in
        links.chain(shared).chain(volumes.filter(|(name, ..)| name != "container"))
    {
        if all.find(&name).is_none() {
            let mut dependency = at.with(Content::Null);
            dependency.set("condition", "service_started");
            dependency.set("required", true);
            dependency.set("restart", restarts);
            all.insert(&name, dependency);
        }
    }
    if all.is_on() {
        service.insert("depends_on", all);
    }
}

/// Adds the variables of `env_file` and the labels of `label_file`. The service's own ones win.
fn read_files(service: &mut Tree, loader: &Loader<'_>, scope: &Scope) {
    let (mut variables, mut labels) = (Map::new(), Map::new());
    let env_files = service.take("env_file").unwrap_or_default();
    let lookup = |name: &str| {
        let own = || Some(service.get("environment").get(name).clone()).filter(Tree::is_set);
        loader.variable(scope, name).or_else(own)
    };
    for file in env_files.items() {
        let (format, is_required) = (file.get("format").text(), !file.get("required").is_false());
        if !["", "raw"].contains(&format) || !file.get("path").is_on() {
            loader.report.fail(
                file,
                "this is not a file of variables",
                "write `path`, and `raw` or no `format`",
            );
            continue;
        }
        let known = variables.len();
        loader.read_variables(
            file.get("path"),
            FileRole::EnvFile,
            (is_required, format == "raw"),
            &lookup,
            &mut variables,
        );
        let mut inputs = loader.report.inputs.borrow_mut();
        let size = inputs.env_file_sizes.entry(normalise(file.get("path").text())).or_default();
        *size = variables.len().saturating_sub(known).max(*size);
    }
    loader.report.inputs.borrow_mut().of_env_files.extend(variables.keys().cloned());
    for file in service.get("label_file").items() {
        loader.read_variables(file, FileRole::LabelFile, (true, false), &|_| None, &mut labels);
    }
    let label_files = service.get("label_file").with(Content::Null);
    for (key, mut all, at) in
        [("environment", variables, &env_files), ("labels", labels, &label_files)]
    {
        if !all.is_empty() {
            all.extend(
                service.get(key).entries().map(|(name, value)| (name.to_owned(), value.clone())),
            );
            service.insert(key, service.get(key).or(at).with(Content::Map(all)));
        }
    }
}

fn check_service(name: &str, service: &Tree, report: &Report) {
    if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c)) {
        report.fail(
            service,
            "this is not a name for a service",
            "use letters, digits, `.`, `_` and `-`",
        );
    }
    if !service.get("image").is_on()
        && !service.get("build").is_set()
        && !service.get("provider").is_set()
    {
        report.fail(service, "the service has neither `image` nor `build`", "name its image");
    }
    if service.get("network_mode").is_on() && service.get("networks").is_on() {
        report.fail(
            service.get("networks"),
            "the service also has `network_mode`",
            "keep one of them",
        );
    }
    let test = service.dig("healthcheck.test");
    if test.texts().first().is_some_and(|kind| !["CMD", "CMD-SHELL", "NONE"].contains(kind)) {
        report.fail(
            test,
            "the test has an unknown kind",
            "begin the list with CMD, CMD-SHELL or NONE",
        );
    }
    for (key, other) in [
        ("scale", "deploy.replicas"),
        ("mem_limit", "deploy.resources.limits.memory"),
        ("mem_reservation", "deploy.resources.reservations.memory"),
        ("cpus", "deploy.resources.limits.cpus"),
    ] {
        let [one, two] = [key, other].map(|keys| super::scalars::text(service.dig(keys)));
        if one.is_some() && two.is_some() && one != two {
            report.fail(
                service.get(key),
                format!("`{other}` has another value"),
                "keep one of them",
            );
        }
    }
    let mut targets = BTreeSet::new();
    let tmpfs =
        service.get("tmpfs").items().iter().map(|item| (normalise(short::tmpfs(item).0), item));
    let volumes = service
        .get("volumes")
        .items()
        .iter()
        .map(|item| (item.get("target").text().to_owned(), item));
    for (target, item) in tmpfs.chain(volumes) {
        if !targets.insert(target) {
            report.fail(item, "the service has another mount at this path", "keep one of them");
        }
    }
}

fn check_dependencies(service: &Tree, enabled: &Tree, all: &BTreeSet<String>, report: &Report) {
    for (name, dependency) in service.get("depends_on").entries() {
        let shown = word(name);
        if !all.contains(name) {
            report.fail(dependency, format!("there is no service `{shown}`"), "correct the name");
        } else if enabled.find(name).is_none() && dependency.get("required").is_on() {
            let message = format!("service `{shown}` is in a profile that is not enabled");
            report.fail(dependency, message, "enable the profile, or write `required: false`");
        }
        let known = ["service_started", "service_healthy", "service_completed_successfully"];
        if !known.contains(&dependency.get("condition").text()) {
            let remedy = format!("write one of {}", known.join(", "));
            report.fail(dependency.get("condition"), "the condition is unknown", remedy);
        }
    }
}

fn check_cycles(services: &Tree, report: &Report) {
    let mut waiting: BTreeSet<&str> = services.entries().map(|(name, _)| name).collect();
    let awaited = |name: &str, waiting: &BTreeSet<&str>| {
        services.get(name).get("depends_on").entries().find(|(other, _)| waiting.contains(other))
    };
    loop {
        let before = waiting.clone();
        waiting.retain(|name| awaited(name, &before).is_some());
        if waiting.len() == before.len() {
            break;
        }
    }
    // After as many steps as there are services, the walk is inside a cycle.
    let first = waiting.first().and_then(|name| awaited(name, &waiting));
    let walk = std::iter::successors(first, |(name, _)| awaited(name, &waiting));
    if let Some((name, dependency)) = walk.take(waiting.len()).last() {
        report.fail(
            dependency,
            format!("service `{}` would wait for itself", word(name)),
            "remove one dependency",
        );
    }
}

/// Keeps the networks, volumes, secrets or configs that a service uses, and gives them their names in Docker.
fn keep_used(project: &mut Tree, kind: &str, project_name: &str, report: &Report) {
    let mut used = Map::new();
    for (_, service) in project.get("services").entries() {
        let of_build = service.get("build").get(kind).items();
        let items = service.get(kind).items().iter().chain(of_build);
        let items = items.filter(|item| {
            kind != "volumes" || item.get("type").text() == "volume" && item.get("source").is_on()
        });
        for (name, at) in
            items.map(|item| (item.get("source").text(), item)).chain(service.get(kind).entries())
        {
            match project.get(kind).find(name) {
                Some(_) if used.contains_key(name) => {}
                Some(resource) => drop(used.insert(name.to_owned(), resource.clone())),
                None => {
                    let shown = if at.is_secret { String::new() } else { word(name) };
                    let path = if kind == "volumes" { ", or begin a path with `./`" } else { "" };
                    report.fail(
                        at,
                        format!("`{shown}` is not declared"),
                        format!("add it to `{kind}` at the top level{path}"),
                    );
                }
            }
        }
    }
    for (key, resource) in &mut used {
        let is_external = resource.get("external").is_on();
        resource.set_default(
            "name",
            if is_external { key.clone() } else { format!("{project_name}_{key}") },
        );
        let sources =
            ["file", "environment", "content"].iter().filter(|key| resource.get(key).is_set());
        if ["secrets", "configs"].contains(&kind) && !is_external && sources.count() != 1 {
            report.fail(
                resource,
                "it needs exactly one source",
                "write `file` or `environment`, or in a config `content`",
            );
        }
    }
    project.insert(kind, project.get(kind).or(project).with(Content::Map(used)));
}
