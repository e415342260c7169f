//! Imports from a folder with the files that Docker writes. `tests/links/move.py` has the real one.

use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, chown, symlink};

use api::v1::{docker_mount::Fate, docker_task::Mount};
use artifact::content::PackedContent;
use serde_json::{Value, json};

use super::*;

const ANONYMOUS: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// A host with the folders `agent`, `docker` and `shop`, of which the last two are allowed.
struct Host {
    _folder: tempfile::TempDir,
    top: PathBuf,
    store: VolumeStore,
    task: v1::DockerTask,
}

impl Host {
    /// The project `my_shop`, whose service `Db_1` has a named volume, an anonymous one and `./data`.
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let top = fs::canonicalize(folder.path()).unwrap();
        fs::create_dir_all(top.join("agent/jobs")).unwrap();
        let allowed = ["docker", "shop"].map(|name| top.join(name).display().to_string());
        let store = VolumeStore::new(top.join("agent"), allowed.to_vec());
        let task = v1::DockerTask { project: "my-shop".to_owned(), ..Default::default() };
        let mut host = Self { _folder: folder, top, store, task };
        host.write("docker/volumes/my_shop_db/_data/rows", "named");
        host.write(&format!("docker/volumes/{ANONYMOUS}/_data/rows"), "anonymous");
        host.write("shop/data/rows", "relative");
        host.write("docker/volumes/metadata.db", "");
        host.container(
            "db",
            "Db_1",
            &[("/n", "my_shop_db"), ("/a", ANONYMOUS), ("/r", "./shop/data")],
        );
        for (path, volume) in [("/n", "db"), ("/a", "db-1/0/a"), ("/r", "data")] {
            host.mount("db-1", path, volume);
        }
        host
    }

    fn write(&self, path: &str, text: &str) {
        fs::create_dir_all(self.top.join(path).parent().unwrap()).unwrap();
        fs::write(self.top.join(path), text).unwrap();
    }

    /// A source that begins with `./` is a path below the test's folder.
    fn container(&self, name: &str, service: &str, mounts: &[(&str, &str)]) {
        let point = |source: &str| match source.strip_prefix("./") {
            Some(path) => json!({ "Type": "bind", "Source": self.top.join(path), "RW": true }),
            None => json!({ "Type": "volume", "Driver": "local", "Name": source, "RW": true }),
        };
        let config = json!({
            "Name": format!("/{name}"),
            "State": { "Running": false, "StartedAt": "2026-01-01T00:00:00Z" },
            "Config": { "Labels": { "com.docker.compose.project": "my_shop", "com.docker.compose.service": service } },
            "MountPoints": Value::from_iter(mounts.iter().map(|(path, source)| (*path, point(source)))),
        });
        self.write(&format!("docker/containers/{name}/config.v2.json"), &config.to_string());
    }

    fn change(&self, name: &str, change: impl FnOnce(&mut Value)) {
        let file = self.top.join(format!("docker/containers/{name}/config.v2.json"));
        let mut config = guard::files::read_json(&file).unwrap();
        change(&mut config);
        fs::write(file, config.to_string()).unwrap();
    }

    fn mount(&mut self, application: &str, path: &str, volume: &str) -> &mut Mount {
        let volume = if volume.is_empty() { String::new() } else { format!("shop/north/{volume}") };
        let (application, path) = (application.to_owned(), path.to_owned());
        self.task.mounts.push(Mount { application, path, volume, ..Default::default() });
        self.task.mounts.last_mut().unwrap()
    }

    fn import_with(&self, progress: Progress<'_>) -> Result<v1::DockerImport, Rejection> {
        import(&self.store, (&Name::new("acme").unwrap(), &self.task, Revision(9)), progress)
    }

    fn import(&self) -> v1::DockerImport {
        self.import_with(&|_| true).unwrap()
    }

    /// Checks that an import fails with these words, and leaves nothing behind.
    fn refuses_with(&self, words: &str, progress: Progress<'_>) {
        let message = self.import_with(progress).unwrap_err().message;
        assert!(message.contains(words), "{message}");
        assert!(!self.top.join("agent/data/acme").exists());
        assert_eq!(fs::read_dir(self.top.join("agent/data/+tmp")).into_iter().flatten().count(), 0);
    }

    fn refuses(&self, words: &str) {
        self.refuses_with(words, &|_| true);
    }

    fn volume(&self, name: &str) -> PathBuf {
        let tenant = Name::new("acme").unwrap();
        let key = VolumeKey::parse(&tenant, &format!("shop/north/{name}"), &tenant).unwrap();
        crate::volumes::layout::folder_of(self.store.root(), &key).unwrap()
    }

    fn read(&self, volume: &str, file: &str) -> String {
        fs::read_to_string(self.volume(volume).join(file)).unwrap()
    }
}

#[test]
fn each_kind_of_volume_is_copied_as_it_is() {
    let host = Host::new();
    let from = host.top.join("shop/data");
    fs::hard_link(from.join("rows"), from.join("same")).unwrap();
    symlink("/etc/passwd", from.join("outside")).unwrap();
    let sparse = File::create(from.join("sparse")).unwrap();
    sparse.write_all_at(b"middle", 1 << 20).and_then(|()| sparse.set_len(4 << 20)).unwrap();
    let has_attributes = xattr::set(from.join("rows"), "user.kind", b"table").is_ok();
    fs::set_permissions(&from, PermissionsExt::from_mode(0o700)).unwrap();
    if nix::unistd::geteuid().is_root() {
        chown(&from, Some(999), Some(998)).unwrap();
    }
    let archive =
        |folder: &Path| archive::pack(&[(".".into(), folder.into())], io::sink()).unwrap();
    let before = [archive(&from), archive(&host.top.join("docker"))];

    let result = host.import();
    assert!(result.warnings.is_empty(), "{result:?}");
    assert!(result.mounts.iter().all(|row| row.fate() == Fate::Copied && row.size_bytes > 0));
    let rows = ["db", "db-1/0/a", "data"].map(|volume| host.read(volume, "rows"));
    assert_eq!(rows, ["named", "anonymous", "relative"]);
    let to = host.volume("data");
    assert_eq!(archive(&to), before[0]);
    assert_eq!([archive(&from), archive(&host.top.join("docker"))], before);
    assert!(fs::metadata(to.join("sparse")).unwrap().blocks() * 512 < 1 << 20);
    assert_eq!(xattr::get(to.join("rows"), "user.kind").ok().flatten().is_some(), has_attributes);
}

#[test]
fn files_of_a_job_are_replaced_only_on_request() {
    let mut host = Host::new();
    host.import();
    fs::write(host.volume("db").join("rows"), "of the job").unwrap();
    let message = host.import_with(&|_| true).unwrap_err().message;
    assert!(message.ends_with("the volume is not empty"), "{message}");
    (host.task.replace, host.task.validate_only) = (true, true);
    host.import();
    assert_eq!(host.read("db", "rows"), "of the job");
    host.task.validate_only = false;
    host.import();
    assert_eq!(host.read("db", "rows"), "named");
}

#[test]
fn data_that_docker_may_change_is_not_copied() {
    let mut host = Host::new();
    host.refuses_with("cancelled", &|_| false);
    // A report of progress comes in the middle of this file.
    host.write("shop/data/large", &"x".repeat(PROGRESS_BYTES as usize));
    host.refuses_with("during the copy", &|_| {
        host.change("db", |config| config["State"]["StartedAt"] = "2026-01-02T00:00:00Z".into());
        true
    });
    host.container("backup", "", &[("/x", "my_shop_db")]);
    host.change("backup", |config| {
        (config["State"]["Running"], config["Config"]["Labels"]) = (true.into(), Value::Null);
    });
    host.refuses("container backup still runs");
    let outer = json!({ "Type": "bind", "Source": host.top, "RW": true });
    host.change("backup", |config| config["MountPoints"]["/x"] = outer);
    host.change("db", |config| config["State"]["Running"] = true.into());
    host.refuses("container db still runs");
    host.task.validate_only = true;
    host.write("docker/containers/db/hostconfig.json", r#"{"RestartPolicy": {"Name": "always"}}"#);
    let warnings = host.import().warnings.join("\n");
    for words in ["--restart=no db`", "db still runs", "backup runs, and can change"] {
        assert!(warnings.contains(words), "{warnings}");
    }
}

#[test]
fn complete_copy_replaces_nothing_without_a_confirmation() {
    let mut host = Host::new();
    host.refuses_with("cancelled", &|state| !state.copied);
    host.import();
    fs::write(host.volume("db").join("rows"), "of the job").unwrap();
    host.task.replace = true;
    host.import_with(&|state| !state.copied).unwrap_err();
    assert_eq!(host.read("db", "rows"), "of the job");
}

#[test]
fn unknown_restart_policy_of_the_project_is_an_error() {
    let host = Host::new();
    host.write("docker/containers/db/hostconfig.json", r#"{"RestartPolicy": {"Na"#);
    host.refuses("containers/db/hostconfig.json");
    host.change("db", |config| config["Config"]["Labels"] = Value::Null);
    host.container(
        "new",
        "Db_1",
        &[("/n", "my_shop_db"), ("/a", ANONYMOUS), ("/r", "./shop/data")],
    );
    host.import();
}

#[test]
fn only_allowed_paths_are_read() {
    let mut host = Host::new();
    let data = host.top.join("shop/data");
    fs::rename(&data, host.top.join("private")).unwrap();
    host.refuses("cannot read");
    symlink("../private", &data).unwrap();
    host.refuses(&format!("does not allow reading {}/private", host.top.display()));
    assert!(pin(&data).is_err() && pin(&data.join("rows")).is_err());

    host.store.docker_paths.push(host.top.display().to_string());
    for target in ["../agent/jobs", ".."] {
        fs::remove_file(&data).and_then(|()| symlink(target, &data)).unwrap();
        host.refuses("overlaps the agent's own folder");
    }
    host.store.docker_paths = vec![host.top.join("shop").display().to_string()];
    host.refuses("does not allow reading Docker's data folder");
}

#[test]
fn import_that_would_miss_data_is_refused() {
    let mut host = Host::new();
    host.write(
        "docker/volumes/my_shop_db/opts.json",
        r#"{"MountType": "nfs", "MountDevice": ":/db"}"#,
    );
    host.refuses("my_shop_db is not a folder of the host");
    let bound = json!({ "MountType": "none", "MountOpts": "bind", "MountDevice": host.top.join("shop/db") });
    host.write("docker/volumes/my_shop_db/opts.json", &bound.to_string());
    host.write("shop/db/rows", "bound");

    host.container("old", "Db_1", &[("/r", "./shop/db")]);
    host.refuses("would fill volume shop/north/data");
    host.container("old", "cache", &[("/c", "./shop/db")]);
    for (application, path) in [("redis", "/c"), ("cache", "/other")] {
        host.mount(application, path, "cache");
        host.refuses("that of cache at /c has no volume");
        host.task.mounts.pop();
    }
    host.mount("cache", "/c", "cache");
    host.container("old", "cache", &[("/c", "./shop/db/rows")]);
    host.refuses("rows is not a folder");
    host.container("old", "cache", &[("/c", ANONYMOUS)]);
    host.change("old", |config| config["State"]["StartedAt"] = "0001-01-01T00:00:00Z".into());
    host.refuses("has never run");
    host.write("docker/containers/old/config.v2.json", "");
    host.refuses("containers/old is damaged");
    host.task.mounts.pop();
    host.task.project = "till".to_owned();
    host.refuses("no containers of project till; it has those of my_shop");
    host.task.project = "my_shop".to_owned();
    host.import();
    assert_eq!(host.read("db", "rows"), "bound");
}

#[test]
fn nested_paths_and_replicas_find_their_volumes() {
    let mut host = Host::new();
    host.write("shop/data/plain/file", "plain");
    host.write("shop/disk/file", "linked");
    host.write("shop/app.conf", "of the site");
    symlink("../disk", host.top.join("shop/data/media")).unwrap();
    let mounts =
        [("/p", "./shop/data/plain"), ("/m", "./shop/data/media"), ("/f", "./shop/app.conf")];
    host.container("web", "web", &mounts);
    host.mount("web", "/p", "data").sub_path = "plain".to_owned();
    host.mount("web", "/m", "data").sub_path = "media".to_owned();
    let file = host.mount("web", "/f", "conf");
    (file.sub_path, file.content) = ("app.conf".to_owned(), "sha256:1".to_owned());
    host.container("db7", "Db_1", &[("/a", "./shop/disk")]);
    host.change("db7", |config| {
        config["Config"]["Labels"]["com.docker.compose.container-number"] = "7".into()
    });
    host.mount("db-1", "/a", "db-1/1/a").replica = 1;

    host.import();
    assert_eq!(
        [host.read("data", "plain/file"), host.read("data", "media/file")],
        ["plain", "linked"]
    );
    assert_eq!(
        [host.read("conf", "app.conf"), host.read("db-1/1/a", "file")],
        ["of the site", "linked"]
    );
}

#[test]
fn result_names_what_is_not_copied() {
    let mut host = Host::new();
    host.write("shop/same.conf", "same");
    host.write("media", "a file");
    host.write("shop/other.conf", "of the site");
    let content = PackedContent::of_path(&host.top.join("shop/same.conf")).unwrap().digest;
    let media = host.top.join("media").display().to_string();
    let mounts = [
        ("/1", "./shop/same.conf"),
        ("/2", "./shop/other.conf"),
        ("/3", "./media"),
        ("/4", "./other-media"),
        ("/5", "my_shop_db"),
    ];
    host.container("web", "web", &mounts);
    for (shipped, of_host) in [("/1", "/3"), ("/2", "/4")] {
        host.mount("web", shipped, "").content = content.to_string();
        host.mount("web", of_host, "").host_path.clone_from(&media);
    }
    host.mount("new", "/6", "new");
    host.write("other-media/film", "");
    host.refuses("other-media under Docker, but would get");
    host.change("web", |config| config["MountPoints"]["/4"]["RW"] = false.into());
    let result = host.import();
    let of_web = result.mounts.iter().filter(|row| row.service != "Db_1");
    let fates: Vec<Fate> = of_web.map(v1::DockerMount::fate).collect();
    let left_out = Fate::LeftOut;
    assert_eq!(fates, [Fate::Shipped, left_out, Fate::InPlace, left_out, left_out, Fate::Missing]);
    assert!(!host.volume("new").exists());
}
