//! Folders and devices that a container gets beside its own files.

use super::container::is_mount_point;
use crate::{
    Added, AgentCapabilities, Application, Digest, Name, Process, Rejection, ReplicaMode,
    decide::check::{self, CheckResult},
    limits::{APPLICATIONS_MAX, FILES_MAX, PATH_MAX_BYTES, VOLUMES_MAX},
    rejection::Code,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A folder or file that a container finds at a path of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Volume {
    /// The path in the container.
    pub path: String,
    /// The path of the host; empty: a folder of the job's own data.
    pub host_path: String,
    /// Whether the program may only read it.
    pub read_only: bool,
    /// The name by which applications of a deployment share it; `None`: it belongs to its job and path.
    #[serde(default)]
    pub name: Added<1003, Option<Name>>,
    /// The stored archive with the files that the package puts into it.
    #[serde(default)]
    pub content: Added<1539, Option<Digest>>,
    /// The file or folder of a named volume, or of its content, that the container finds at `path`; empty: all of it.
    #[serde(default)]
    pub sub_path: Added<1540, String>,
    /// Whether a new volume stays empty, whatever the image has at `path`.
    #[serde(default)]
    pub no_copy: Added<1541, bool>,
    /// Whether its first data comes from outside, so that it must not begin empty.
    #[serde(default)]
    pub external: Added<1880, bool>,
    /// The files of its content that the host fills, each with the variable that names a secret as a file.
    #[serde(default)]
    pub secret_files: Added<1837, BTreeMap<String, String>>,
}

/// Files of every host that containers may read without an offer of its operator.
pub const ALWAYS_OFFERED: [&str; 2] = ["/etc/localtime", "/etc/timezone"];

impl Volume {
    /// Whether it is a read-only mount of one of [`ALWAYS_OFFERED`].
    pub fn is_always_offered(&self) -> bool {
        self.read_only && ALWAYS_OFFERED.contains(&self.host_path.as_str())
    }

    pub(crate) fn needs_level_of_groups(&self) -> bool {
        self.content.is_some()
            || !self.sub_path.is_empty()
            || *self.no_copy
            || self.host_path == "/"
            || !self.host_path.is_empty() && !is_mount_point(&self.path)
    }

    /// The broken rule about `content`, `sub_path` and `no_copy`.
    fn source_error(&self) -> Option<&'static str> {
        let (has_content, has_name) = (self.content.is_some(), self.name.is_some());
        let is_part = !self.sub_path.is_empty();
        let is_entry = |(path, variable): (&String, &String)| {
            is_mount_source(path) && (1..=128).contains(&variable.len())
        };
        if !self.host_path.is_empty() && (has_content || is_part || *self.no_copy) {
            Some("a host path has no content, subPath or noCopy")
        } else if has_content && !has_name && !self.read_only {
            Some(
                "content needs readOnly: true, or a name for the volume that keeps what the container writes",
            )
        } else if *self.external && !has_name {
            Some("external needs a name")
        } else if is_part && !has_content && !has_name {
            Some("subPath needs a name or content")
        } else if is_part && !is_mount_source(&self.sub_path) {
            Some("subPath is a relative path without ..")
        } else if !self.secret_files.is_empty() && !has_content {
            Some("secretFiles needs content")
        } else if self.secret_files.len() > FILES_MAX || !self.secret_files.iter().all(is_entry) {
            Some("secretFiles has up to 64 relative paths without .., each with a variable")
        } else {
            None
        }
    }
}

fn is_mount_source(sub_path: &str) -> bool {
    sub_path.len() <= PATH_MAX_BYTES && is_plain(&format!("/{sub_path}"))
}

impl Process {
    /// Whether both write to one path of the host, or within a deployment to one named volume.
    pub fn shares_data(&self, other: &Self, in_one_deployment: bool) -> bool {
        let is_below = |inner: &Volume, outer: &Volume| {
            !outer.host_path.is_empty()
                && std::path::Path::new(&inner.host_path).starts_with(&outer.host_path)
        };
        self.volumes.iter().filter(|own| !own.read_only).any(|own| {
            other.volumes.iter().filter(|other| !other.read_only).any(|other| {
                in_one_deployment && own.name.is_some() && own.name == other.name
                    || is_below(own, other)
                    || is_below(other, own)
            })
        })
    }

    /// The paths of the host that it uses.
    pub fn host_paths(&self) -> impl Iterator<Item = &str> {
        let folders = self.volumes.iter().map(|volume| volume.host_path.as_str());
        folders.chain(self.device_files()).filter(|path| !path.is_empty())
    }

    /// The paths of the host that its operator has to offer.
    pub fn guarded_host_paths(&self) -> impl Iterator<Item = &str> {
        let folders = self.volumes.iter().filter(|volume| !volume.is_always_offered());
        let folders = folders.map(|volume| volume.host_path.as_str());
        folders.chain(self.device_files()).filter(|path| !path.is_empty())
    }

    /// The stored archives that its volumes get their files from.
    pub fn contents(&self) -> impl Iterator<Item = Digest> + '_ {
        self.volumes.iter().filter_map(|volume| *volume.content)
    }

    pub(crate) fn check_volumes(&self, at: &str, level: u32) -> CheckResult {
        let invalid = |part: &str, message: String| -> Rejection {
            Code::ProcessInvalid.reject(message).at(format!("{at}{part}"))
        };
        for (part, number, max) in [
            ("volumes", self.volumes.len(), VOLUMES_MAX),
            ("devices", self.devices.len(), VOLUMES_MAX),
            ("after", self.after.len() + self.after_tasks.len(), APPLICATIONS_MAX),
        ] {
            if number > max {
                return Err(check::too_many(&format!("{at}{part}"), number, max));
            }
        }
        for (position, volume) in self.volumes.iter().enumerate() {
            let host_path = Some(&volume.host_path).filter(|path| !path.is_empty());
            let is_root = |path: &&String| level >= 15 && *path == "/";
            for path in [&volume.path].into_iter().chain(host_path.filter(|path| !is_root(path))) {
                if !is_plain(path) {
                    let message = format!("{path:?} is no path that begins with / and has no ..");
                    return Err(invalid("volumes", message));
                }
            }
            let first = volume.path.split('/').nth(1).unwrap_or_default();
            let shows_host = level >= 15 && host_path.is_some() && ["dev", "sys"].contains(&first);
            if ["dev", "muster", "proc", "sys"].contains(&first) && !shows_host {
                return Err(invalid("volumes", format!("/{first} is no place for a volume")));
            }
            if let (Some(name), Some(_)) = (&*volume.name, host_path) {
                let message = format!("volume {name} has a name and a host path: give one of them");
                return Err(invalid("volumes", message));
            }
            if let Some(rule) = volume.source_error() {
                return Err(invalid("volumes", format!("volume {}: {rule}", volume.path)));
            }
            if self.container.tmpfs.contains_key(&volume.path) {
                return Err(invalid("tmpfs", format!("{} is also a volume", volume.path)));
            }
            if self.volumes[..position].iter().any(|other| other.path == volume.path) {
                return Err(invalid("volumes", format!("two volumes have path {}", volume.path)));
            }
        }
        let is_wrong = |path: &&str| !is_plain(path) || !path.starts_with("/dev/");
        let error = if level < 16 {
            crate::replay::v15::device_error(self, is_wrong)
        } else {
            let rule = "is neither a path below /dev nor a CDI name such as nvidia.com/gpu=all";
            self.device_files().find(is_wrong).map(|path| format!("{path:?} {rule}"))
        };
        error.map_or(Ok(()), |message| Err(invalid("devices", message)))
    }
}

/// The content of a volume is an artifact of its application, so that it is stored, copied and kept with the package.
pub(crate) fn check_contents(application: &Application, field: &str) -> CheckResult {
    let is_artifact = |digest: &Digest| application.artifacts.values().any(|own| own == digest);
    match application.process.contents().find(|digest| !is_artifact(digest)) {
        Some(digest) => Err(Code::ProcessInvalid
            .reject(format!("the content {digest} is not among the application's artifacts"))
            .at(field)),
        None => Ok(()),
    }
}

/// Applications that share a named volume have to move together.
pub(crate) fn check_shared(applications: &[Application], field: &str) -> CheckResult {
    let moves = |application: &Application| {
        (application.on_disconnect, application.serving.copies == ReplicaMode::EveryHost)
    };
    let mut first_users = std::collections::BTreeMap::new();
    for (position, application) in applications.iter().enumerate() {
        for name in application.process.volumes.iter().filter_map(|volume| volume.name.as_ref()) {
            let first: &Application = first_users.entry(name).or_insert(application);
            if moves(first) != moves(application) {
                let message = format!(
                    "applications {} and {} share volume {name}, so they need the same onDisconnect and everyHost",
                    first.name, application.name
                );
                return Err(Code::ProcessInvalid
                    .reject(message)
                    .at(format!("{field}[{position}].volumes")));
            }
        }
    }
    Ok(())
}

/// An absolute path other than `/`, without empty parts, `.` and `..`.
pub(crate) fn is_plain(path: &str) -> bool {
    let is_part = |part: &str| !matches!(part, "" | "." | "..") && !part.contains('\0');
    path.strip_prefix('/').is_some_and(|rest| rest.split('/').all(is_part))
}

impl AgentCapabilities {
    /// Whether the host's operator lets jobs use this path: it is one of the offered paths, or lies below one.
    pub fn allows(&self, path: &str) -> bool {
        self.paths.iter().any(|offered| {
            let below = path.strip_prefix(offered.trim_end_matches('/'));
            below.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_offers_paths_with_everything_below_them() {
        let paths = vec!["/srv/media".to_owned(), "/dev/ttyUSB0".to_owned()];
        let offer = AgentCapabilities { paths: paths.into(), ..AgentCapabilities::default() };
        for path in ["/srv/media", "/srv/media/films", "/dev/ttyUSB0"] {
            assert!(offer.allows(path), "{path}");
        }
        for path in ["/srv", "/srv/media2", "/dev/ttyUSB1", "/"] {
            assert!(!offer.allows(path), "{path}");
        }
        let all = AgentCapabilities {
            paths: vec!["/".to_owned()].into(),
            ..AgentCapabilities::default()
        };
        assert!(all.allows("/etc"));
    }
}
