//! Rules for the settings of a container that reach the kernel or its files of name resolution as text.

use super::{network::is_host_name, volume::is_plain};
use crate::{
    ContainerOptions, Process, Rejection,
    decide::check::{self, CheckResult},
    limits::VOLUMES_MAX,
    rejection::Code,
};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// The address in `extra_hosts` that stands for the host.
pub const HOST_GATEWAY: &str = "host-gateway";

/// The names of `ulimits`, as in Docker.
pub const ULIMITS: [&str; 15] = [
    "core",
    "cpu",
    "data",
    "fsize",
    "locks",
    "memlock",
    "msgqueue",
    "nice",
    "nofile",
    "nproc",
    "rss",
    "rtprio",
    "rttime",
    "sigpending",
    "stack",
];

/// The options of a tmpfs that have no value.
pub const TMPFS_FLAGS: [&str; 12] = [
    "exec",
    "noexec",
    "suid",
    "nosuid",
    "nodev",
    "ro",
    "rw",
    "atime",
    "noatime",
    "relatime",
    "nodiratime",
    "strictatime",
];

/// A resource limit of a container's processes; -1: unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Ulimit {
    /// The limit in force.
    pub soft: i64,
    /// The value to which the program may raise it.
    pub hard: i64,
}

/// Whether a text is an option of a tmpfs other than its size.
pub fn is_tmpfs_option(text: &str) -> bool {
    match text.split_once('=') {
        Some(("mode", mode)) => u16::from_str_radix(mode, 8).is_ok_and(|mode| mode <= 0o7777),
        Some(("uid" | "gid" | "nr_inodes", number)) => number.parse::<u32>().is_ok(),
        Some(_) => false,
        None => TMPFS_FLAGS.contains(&text),
    }
}

/// The name in the option `shared=NAME`, by which the containers of a deployment on a host share a tmpfs.
pub fn shared_tmpfs(option: &str) -> Option<&str> {
    option.strip_prefix("shared=").filter(|name| crate::Name::new(name).is_ok())
}

/// The name and the address of an entry of `extra_hosts`.
pub fn extra_host(text: &str) -> Option<(&str, &str)> {
    let (name, address) = text.split_once(':')?;
    let is_address = address == HOST_GATEWAY || address.parse::<IpAddr>().is_ok();
    (is_host_name(name) && is_address).then_some((name, address))
}

/// Whether a kernel parameter belongs to a container's IPC namespace.
fn is_of_ipc(name: &str) -> bool {
    let is_system_v = |prefix: &&str| name.starts_with(prefix) && name.matches('.').count() == 1;
    name.starts_with("fs.mqueue.")
        || ["kernel.msg", "kernel.sem", "kernel.shm"].iter().any(is_system_v)
}

fn is_word(text: &str) -> bool {
    (1..=128).contains(&text.len()) && text.bytes().all(|c| c.is_ascii_graphic())
}

fn rejection(at: &str, part: &str, text: &str, rule: &str) -> Rejection {
    let message = format!("{} {rule}", check::shown(text));
    Code::ProcessInvalid.reject(message).at(format!("{at}{part}"))
}

pub(super) fn check(process: &Process, at: &str, level: u32) -> CheckResult {
    let options = &*process.container;
    let invalid = |part: &str, text: &str, rule: &str| rejection(at, part, text, rule);
    for (part, number) in options.list_lengths() {
        if number > VOLUMES_MAX {
            return Err(check::too_many(&format!("{at}{part}"), number, VOLUMES_MAX));
        }
    }
    let is_known =
        |option: &str| is_tmpfs_option(option) || level >= 18 && shared_tmpfs(option).is_some();
    for (path, list) in &*options.tmpfs_options {
        if !options.tmpfs.contains_key(path) {
            return Err(invalid("tmpfs", path, "has options but is no tmpfs"));
        }
        if let Some(option) = list.iter().find(|option| !is_known(option)) {
            let rule = "is not an option of a tmpfs, such as exec, ro, mode=1777 or uid=1000";
            return Err(invalid("tmpfs", option, rule));
        }
    }
    for (name, value) in &*options.sysctls {
        let is_name = is_host_name(name) && name.split('.').all(|part| !part.is_empty());
        if !is_name || !(name.starts_with("net.") || is_of_ipc(name)) {
            let rule = "is not a parameter of a container's own network or IPC namespace";
            return Err(invalid("sysctls", name, rule));
        }
        if name.starts_with("net.") && process.network.is_none() {
            let rule = "would change the host's network: give the container a network of its own";
            return Err(invalid("sysctls", name, rule));
        }
        if value.is_empty() || value.len() > 256 || value.contains(['\0', '\n']) {
            return Err(invalid("sysctls", name, "needs a value of one line"));
        }
    }
    for (name, Ulimit { soft, hard }) in &*options.ulimits {
        if !ULIMITS.contains(&name.as_str()) {
            return Err(invalid("ulimits", name, "is not a resource limit, such as nofile"));
        }
        if *soft < -1 || *hard < -1 || soft.cast_unsigned() > hard.cast_unsigned() {
            return Err(invalid(
                "ulimits",
                name,
                "needs a soft limit from 0 to its hard limit, or -1",
            ));
        }
    }
    check_names(process, at)
}

fn check_names(process: &Process, at: &str) -> CheckResult {
    let options = &*process.container;
    let dns = &options.dns;
    let is_mapped = |(inside, device): (&String, &String)| {
        is_plain(inside)
            && inside.starts_with("/dev/")
            && process.device_files().any(|own| own == device)
    };
    let hostname = Some(&*options.hostname).filter(|name| !name.is_empty());
    let wrong = [
        (
            "extra_hosts",
            options.extra_hosts.iter().find(|text| extra_host(text).is_none()),
            "is not NAME:ADDRESS or NAME:host-gateway",
        ),
        (
            "hostname",
            hostname.filter(|name| !is_host_name(name) || name.len() > 64),
            "is not a host name of at most 64 characters",
        ),
        (
            "dns.servers",
            dns.servers.iter().find(|text| text.parse::<IpAddr>().is_err()),
            "is not an IP address",
        ),
        ("dns.search", dns.search.iter().find(|text| !is_host_name(text)), "is not a domain"),
        ("dns.options", dns.options.iter().find(|text| !is_word(text)), "is not an option"),
        (
            "device_paths",
            options.device_paths.iter().find(|entry| !is_mapped(*entry)).map(|(inside, _)| inside),
            "is not a path below /dev for one of the container's devices",
        ),
    ];
    match wrong.into_iter().find_map(|(part, text, rule)| Some(rejection(at, part, text?, rule))) {
        Some(rejection) => Err(rejection),
        None => Ok(()),
    }
}

impl ContainerOptions {
    fn list_lengths(&self) -> [(&'static str, usize); 6] {
        let dns = &self.dns;
        [
            ("tmpfs", self.tmpfs_options.values().map(Vec::len).max().unwrap_or(0)),
            ("sysctls", self.sysctls.len()),
            ("ulimits", self.ulimits.len()),
            ("extra_hosts", self.extra_hosts.len()),
            ("dns", dns.servers.len() + dns.search.len() + dns.options.len()),
            ("device_paths", self.device_paths.len()),
        ]
    }

    /// The first field that is set and came with level 15.
    pub(crate) fn first_tuning(&self) -> Option<&'static str> {
        let others = [("cap_drop", self.cap_drop.len()), ("hostname", self.hostname.len())];
        let mut all = self.list_lengths().into_iter().chain(others);
        all.find(|(_, length)| *length > 0).map(|(part, _)| part)
    }
}
