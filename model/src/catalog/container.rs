//! Settings of a container beyond its program: process 1, privileges and file systems.

use super::volume::is_plain;
use crate::{
    Added, AgentCapabilities, FilePermissions, Rejection, Ulimit,
    decide::check::{self, CheckResult},
    limits::{ENV_MAX, MEMORY_MAX_BYTES, PATH_MAX_BYTES, VOLUMES_MAX},
    rejection::Code,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    mem::take,
};

/// The capabilities that every container has, as under Docker.
pub const DEFAULT_CAPABILITIES: [&str; 14] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "NET_RAW",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// The other capabilities of Linux, which a host's operator has to allow.
pub const FURTHER_CAPABILITIES: [&str; 27] = [
    "AUDIT_CONTROL",
    "AUDIT_READ",
    "BLOCK_SUSPEND",
    "BPF",
    "CHECKPOINT_RESTORE",
    "DAC_READ_SEARCH",
    "IPC_LOCK",
    "IPC_OWNER",
    "LEASE",
    "LINUX_IMMUTABLE",
    "MAC_ADMIN",
    "MAC_OVERRIDE",
    "NET_ADMIN",
    "NET_BROADCAST",
    "PERFMON",
    "SYSLOG",
    "SYS_ADMIN",
    "SYS_BOOT",
    "SYS_MODULE",
    "SYS_NICE",
    "SYS_PACCT",
    "SYS_PTRACE",
    "SYS_RAWIO",
    "SYS_RESOURCE",
    "SYS_TIME",
    "SYS_TTY_CONFIG",
    "WAKE_ALARM",
];

/// The name of a capability as it is stored: `NET_ADMIN` for `cap_net_admin`.
pub fn capability_name(text: &str) -> String {
    let name = text.to_ascii_uppercase();
    name.strip_prefix("CAP_").unwrap_or(&name).to_owned()
}

/// Settings of a container. The defaults are those of packages that were stored without them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerOptions {
    /// Whether the program is process 1. Otherwise an init process of muster starts it.
    pub without_init: bool,
    /// Further capabilities, without the prefix `CAP_`.
    pub cap_add: BTreeSet<String>,
    /// Further groups of the user: names of the image, or numbers.
    pub groups: BTreeSet<String>,
    /// Whether it has all capabilities and all devices of the host.
    pub privileged: bool,
    /// File systems in memory by path, with their size in bytes; 0: half of the host's memory.
    pub tmpfs: BTreeMap<String, u64>,
    /// Size of `/dev/shm` in bytes; 0: 64 MiB.
    pub shm_size_bytes: u64,
    /// Whether the image's own files are read-only.
    pub read_only_root: bool,
    /// Options of `tmpfs` by path, such as `exec`.
    pub tmpfs_options: Added<1531, BTreeMap<String, Vec<String>>>,
    /// Default capabilities that it does not get, or `ALL`. `cap_add` wins.
    pub cap_drop: Added<1532, BTreeSet<String>>,
    /// Kernel parameters of its own network and IPC namespaces.
    pub sysctls: Added<1533, BTreeMap<String, String>>,
    /// Resource limits of its processes, by the names of [`ULIMITS`](crate::ULIMITS).
    pub ulimits: Added<1534, BTreeMap<String, Ulimit>>,
    /// Further entries of its `/etc/hosts`, each `NAME:ADDRESS`.
    pub extra_hosts: Added<1535, Vec<String>>,
    /// Its host name; empty: that of its application in a private network, and otherwise the host's.
    pub hostname: Added<1536, String>,
    /// Its name resolution.
    pub dns: Added<1537, Dns>,
    /// Devices that it finds under another path: the host's path by the container's.
    pub device_paths: Added<1538, BTreeMap<String, String>>,
    /// Limit of its processes and threads; 0: the host's default; -1: none.
    pub pids_limit: Added<1660, i64>,
    /// Whether its program runs in a terminal.
    pub tty: Added<1675, bool>,
    /// Whether its program's standard input never ends. That of a terminal never does.
    pub stdin_open: Added<1676, bool>,
    /// The [permissions](crate::FilePermissions) of its files and secret files, by path.
    pub file_permissions: Added<1836, BTreeMap<String, String>>,
}

/// The name resolution of a container. An empty list keeps that of the host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Dns {
    /// Addresses of name servers.
    pub servers: Vec<String>,
    /// Search domains.
    pub search: Vec<String>,
    /// Options of the resolver, such as `ndots:2`.
    pub options: Vec<String>,
}

/// The privileges that a host's operator lets containers have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Privileges {
    /// Capabilities for `capAdd`.
    pub capabilities: BTreeSet<String>,
    /// Groups for `groups`.
    pub groups: BTreeSet<String>,
    /// Whether containers may be privileged. That includes all capabilities and groups.
    pub privileged: bool,
    /// CDI names for `devices`. `KIND=all` includes every device of that kind.
    #[serde(default)]
    pub cdi_devices: Added<1661, BTreeSet<String>>,
}

impl Privileges {
    /// Whether they cover those that a container asks for.
    pub fn cover(&self, options: &ContainerOptions) -> bool {
        let is_allowed = |name: &String| {
            DEFAULT_CAPABILITIES.contains(&name.as_str()) || self.capabilities.contains(name)
        };
        self.privileged
            || !options.privileged
                && options.cap_add.iter().all(is_allowed)
                && options.groups.is_subset(&self.groups)
    }
}

impl AgentCapabilities {
    /// Number of the allowed capabilities, groups and CDI devices, with the length of the longest.
    pub(crate) fn privileges_size(&self) -> (usize, usize) {
        let Privileges { capabilities, groups, cdi_devices, .. } = &*self.privileges;
        let names = || capabilities.iter().chain(groups).chain(cdi_devices.iter());
        (names().count(), names().map(String::len).max().unwrap_or(0))
    }
}

/// The entries of `ulimits` that carry settings of level 16 to a host. Users cannot set them.
const PACKED_PIDS: &str = "pids";
const PACKED_TTY: &str = "tty";
const PACKED_STDIN: &str = "stdin_open";

impl ContainerOptions {
    /// The highest limit of processes that Linux accepts.
    pub const PIDS_MAX: i64 = 1 << 22;

    /// Moves `pids_limit`, `tty` and `stdin_open` into `ulimits`. An agent of level 15 stores and ignores them there. So its
    /// upgrade changes no workload, and it can still read the state that a newer agent wrote.
    pub fn pack_for_host(&mut self) {
        for (name, value) in [
            (PACKED_PIDS, take(&mut self.pids_limit.0)),
            (PACKED_TTY, take(&mut self.tty.0).into()),
            (PACKED_STDIN, take(&mut self.stdin_open.0).into()),
        ] {
            if value != 0 {
                self.ulimits.insert(name.to_owned(), Ulimit { soft: value, hard: value });
            }
        }
    }

    /// Whether [`Self::pack_for_host`] would change it.
    pub(crate) fn needs_packing(&self) -> bool {
        *self.pids_limit != 0 || *self.tty || *self.stdin_open
    }

    /// `tty`, whether it is packed or not.
    pub fn has_tty(&self) -> bool {
        *self.tty || self.ulimits.contains_key(PACKED_TTY)
    }

    /// `stdin_open`, whether it is packed or not.
    pub fn has_open_stdin(&self) -> bool {
        *self.stdin_open || self.ulimits.contains_key(PACKED_STDIN)
    }

    /// `pids_limit`, whether it is packed or not.
    pub fn given_pids_limit(&self) -> i64 {
        self.ulimits.get(PACKED_PIDS).map_or(*self.pids_limit, |limit| limit.hard)
    }

    /// Whether an agent that does not know these settings would run the container wrongly. It may add its init.
    pub(crate) fn needs_new_agent(&self) -> bool {
        *self != Self { without_init: self.without_init, ..Self::default() }
    }

    pub(super) fn check(&self, at: &str) -> CheckResult {
        let invalid = |part: &str, message: String| -> Rejection {
            Code::ProcessInvalid.reject(message).at(format!("{at}{part}"))
        };
        let is_known = |name: &&String| {
            DEFAULT_CAPABILITIES.iter().chain(&FURTHER_CAPABILITIES).any(|known| known == name)
        };
        if let Some(name) = self.cap_add.iter().find(|name| !is_known(name)) {
            let name = check::shown(name);
            let message = format!("{name} is not a capability of Linux, such as NET_ADMIN");
            return Err(invalid("cap_add", message));
        }
        if let Some(name) = self.cap_drop.iter().find(|name| *name != "ALL" && !is_known(name)) {
            let name = check::shown(name);
            let message =
                format!("{name} is neither ALL nor a capability of Linux, such as NET_RAW");
            return Err(invalid("cap_drop", message));
        }
        for (part, number) in [("groups", self.groups.len()), ("tmpfs", self.tmpfs.len())] {
            if number > VOLUMES_MAX {
                return Err(check::too_many(&format!("{at}{part}"), number, VOLUMES_MAX));
            }
        }
        if let Some(name) = self.groups.iter().find(|name| !check::label_word(name)) {
            let message = format!("{} is not the name or number of a group", check::shown(name));
            return Err(invalid("groups", message));
        }
        for (path, size_bytes) in &self.tmpfs {
            if !is_mount_point(path) {
                return Err(invalid("tmpfs", format!("{} {MOUNT_POINT_RULE}", check::shown(path))));
            }
            check::range(*size_bytes, 0, MEMORY_MAX_BYTES, &format!("{at}tmpfs"))?;
        }
        if self.file_permissions.len() > ENV_MAX {
            let field = format!("{at}file_permissions");
            return Err(check::too_many(&field, self.file_permissions.len(), ENV_MAX));
        }
        for (path, text) in self.file_permissions.iter() {
            if !is_mount_point(path) || text.len() > 64 || FilePermissions::parse(text).is_none() {
                let rule = "needs an absolute path, and numbers such as uid=70,gid=70,mode=440";
                return Err(invalid("file_permissions", format!("{} {rule}", check::shown(path))));
            }
        }
        if !(-1..=Self::PIDS_MAX).contains(&self.pids_limit.0) {
            let message =
                format!("a limit of processes is at most {}, or -1 for none", Self::PIDS_MAX);
            return Err(invalid("pids_limit", message));
        }
        check::range(self.shm_size_bytes, 0, MEMORY_MAX_BYTES, &format!("{at}shm_size"))
    }
}

/// The rule of [`is_mount_point`], for messages.
pub(crate) const MOUNT_POINT_RULE: &str =
    "is not an absolute path without .. outside /dev, /muster, /proc and /sys";

/// Whether a package may mount something at this path of a container.
pub(crate) fn is_mount_point(path: &str) -> bool {
    let first = path.split('/').nth(1).unwrap_or_default();
    is_plain(path)
        && path.len() <= PATH_MAX_BYTES
        && !["dev", "muster", "proc", "sys"].contains(&first)
}
