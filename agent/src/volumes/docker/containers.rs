//! Docker's containers, from the files in its data folder. That needs neither its socket nor a running daemon.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, BufReader, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use guard::files::ImageRoot;
use model::Rejection;
use nix::fcntl::OFlag;
use serde_json::Value;

use super::{Allowed, allow, failed, unreadable};

const DEFAULT_ROOT: &str = "/var/lib/docker";
const FILE_BYTES_MAX: u64 = 8 << 20;

#[derive(Debug, Default)]
pub(super) struct Container {
    pub(super) name: String,
    /// Whether nothing is known about it, as after a power cut. Docker ignores it then.
    pub(super) is_damaged: bool,
    /// Empty unless Compose has made it.
    pub(super) project: String,
    /// Empty for a container of `docker compose run`.
    pub(super) service: String,
    /// The number of the replica. There can be gaps.
    pub(super) number: u32,
    pub(super) is_running: bool,
    /// `None` if it has never run.
    pub(super) started_at: Option<String>,
    /// Whether Docker starts it again with the daemon.
    pub(super) returns: bool,
    /// The reason why that is unknown.
    pub(super) host_error: Option<Rejection>,
    /// Whether its files have other owners on the host than in the container, as in a user namespace.
    pub(super) has_shifted_owners: bool,
    /// The mounts with data, by their paths in the container.
    pub(super) mounts: BTreeMap<String, Mount>,
}

impl Container {
    /// Changes whenever the container starts.
    pub(super) fn run(&self) -> (&str, Option<&str>, bool) {
        (&self.name, self.started_at.as_deref(), self.is_running)
    }
}

#[derive(Debug)]
pub(super) struct Mount {
    /// The name of the volume, or the path of the host.
    pub(super) name: String,
    /// `None` for a volume that only a driver can mount, as one on NFS.
    pub(super) source: Option<PathBuf>,
    /// The mounted part of a volume.
    pub(super) sub_path: String,
    pub(super) is_written: bool,
    pub(super) is_anonymous: bool,
}

impl Mount {
    /// The path of the mounted part, without the `/` that joining an empty path leaves.
    pub(super) fn part(&self) -> Option<PathBuf> {
        Some(self.source.as_ref()?.join(&self.sub_path).components().collect())
    }
}

/// The containers in each of Docker's data folders that the host allows.
pub(super) fn read(allowed: &Allowed) -> Result<Vec<Container>, Rejection> {
    let default = fs::canonicalize(DEFAULT_ROOT).ok();
    let roots: BTreeSet<&PathBuf> = allowed.paths.iter().chain(&default).collect();
    let (mut all, mut has_root) = (Vec::new(), false);
    for root in roots.into_iter().filter(|root| allowed.has(root)) {
        let folder = root.join("containers");
        let found = read_root(root).map_err(|error| unreadable(&folder, &error))?;
        has_root |= found.is_some();
        all.extend(found.into_iter().flatten());
    }
    if !has_root {
        let remedy = allow(&[DEFAULT_ROOT.to_owned()])
            + "; `docker info` shows whether it is another folder";
        return Err(failed("the host does not allow reading Docker's data folder".into(), &remedy));
    }
    all.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(all)
}

fn unless_missing<T>(found: io::Result<T>) -> io::Result<Option<T>> {
    match found {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(None)
        }
        found => found.map(Some),
    }
}

/// `None` if it is not a data folder of Docker.
fn read_root(path: &Path) -> io::Result<Option<Vec<Container>>> {
    // No link leads out of it.
    let Some(root) = unless_missing(ImageRoot::open(path))? else { return Ok(None) };
    if unless_missing(root.find(Path::new("volumes/metadata.db")))?.is_none() {
        return Ok(None);
    }
    let folder = root.find(Path::new("containers"))?;
    let (entries, owner) = (fs::read_dir(folder.path())?, fs::metadata(folder.path())?);
    // An agent without root gives all files to its one user anyway.
    let has_shifted_owners =
        nix::unistd::geteuid().is_root() && (owner.uid(), owner.gid()) != (0, 0);
    let mut all = Vec::new();
    for entry in entries {
        let folder = Path::new("containers").join(entry?.file_name());
        let config = match json(&root, &folder.join("config.v2.json")) {
            Ok(Some(config)) => config,
            Ok(None) => continue,
            Err(error)
                if matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof) =>
            {
                let name = path.join(folder).display().to_string();
                all.push(Container { name, is_damaged: true, ..Container::default() });
                continue;
            }
            Err(error) => return Err(error),
        };
        let host = json(&root, &folder.join("hostconfig.json"));
        let host_error = host.as_ref().err().map(|error| unreadable(path, error));
        let host = host.ok().flatten().unwrap_or_default();
        let mut mounts = BTreeMap::new();
        for (target, point) in config["MountPoints"].as_object().into_iter().flatten() {
            mounts.extend(mount((&root, path), point)?.map(|mount| (target.clone(), mount)));
        }
        all.push(Container { host_error, has_shifted_owners, mounts, ..container(&config, &host) });
    }
    Ok(Some(all))
}

fn json(root: &ImageRoot, path: &Path) -> io::Result<Option<Value>> {
    let read = || -> io::Result<Value> {
        let file = root.open_with(path, OFlag::O_RDONLY | OFlag::O_NONBLOCK)?;
        Ok(serde_json::from_reader(BufReader::new(file.take(FILE_BYTES_MAX)))?)
    };
    unless_missing(read())
        .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn container(config: &Value, host: &Value) -> Container {
    let label =
        |name: &str| text(&config["Config"]["Labels"][format!("com.docker.compose.{name}")]);
    let (state, is_one_off) = (&config["State"], label("oneoff").eq_ignore_ascii_case("true"));
    let started_at = Some(text(&state["StartedAt"])).filter(|time| !time.starts_with("0001-"));
    let policy = text(&host["RestartPolicy"]["Name"]);
    Container {
        name: text(&config["Name"]).trim_start_matches('/').to_owned(),
        project: label("project").to_owned(),
        service: if is_one_off { String::new() } else { label("service").to_owned() },
        number: label("container-number").parse().unwrap_or(1),
        // Also while it is paused or about to restart. A format that does not say counts as running.
        is_running: state["Running"] != false || state["Restarting"] == true,
        started_at: started_at.map(str::to_owned),
        returns: policy == "always"
            || policy == "unless-stopped" && config["HasBeenManuallyStopped"] != true,
        ..Container::default()
    }
}

/// `None` for a mount without data on a disk.
fn mount((root, path): (&ImageRoot, &Path), point: &Value) -> io::Result<Option<Mount>> {
    let (name, source) = match text(&point["Type"]) {
        "bind" => (text(&point["Source"]), Some(PathBuf::from(text(&point["Source"])))),
        "volume" if point["Driver"] == "local" => {
            let name = text(&point["Name"]);
            let folder = Path::new("volumes").join(name);
            // With a device, `_data` is only a mount point, and is empty while no container runs.
            let options = json(root, &folder.join("opts.json"))?.unwrap_or_default();
            let is_bind = text(&options["MountOpts"]).split(',').any(|own| own.ends_with("bind"));
            match text(&options["MountDevice"]) {
                _ if options["MountType"] == "tmpfs" => return Ok(None),
                "" => (name, Some(path.join(folder).join("_data"))),
                device => (name, is_bind.then(|| PathBuf::from(device))),
            }
        }
        "volume" => (text(&point["Name"]), None),
        _ => return Ok(None),
    };
    Ok(Some(Mount {
        name: name.to_owned(),
        source,
        sub_path: text(&point["Spec"]["VolumeOptions"]["Subpath"]).to_owned(),
        is_written: point["RW"] == true,
        is_anonymous: name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit()),
    }))
}
