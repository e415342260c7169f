//! The keys of the Compose Specification. One shape says how a key is read, merged and printed.

use super::{short, tree::Tree};
use Shape::{
    Any, Bool, Bytes, Command, Count, Duration, Float, Hosts, Int, Kept, Keyed, List, Mode, Names,
    Object, OptOut, Pairs, Ports, Scalar, Short, Test, Text, Ulimit, Variables,
};

/// Turns a short syntax into the long one, and leaves that as it is. The error is a remedy.
pub(super) type Expand = fn(Tree) -> Result<Tree, &'static str>;

pub(super) enum Shape {
    /// Not checked.
    Any,
    Text,
    /// A string, which may be written as a number.
    Scalar,
    Bool,
    /// A boolean that is printed only if it is `false`.
    OptOut,
    Int,
    Float,
    Bytes,
    Duration,
    /// The permissions of a file.
    Mode,
    /// A number or `all`.
    Count,
    Command,
    /// The command of a health check.
    Test,
    /// The entries of `extra_hosts`, each `NAME=ADDRESS`.
    Hosts,
    Ports,
    Ulimit,
    /// Strings by name, or a list of `NAME=VALUE`.
    Pairs,
    /// Like `Pairs`, but a name without a value stays null.
    Variables,
    /// Printed even if it is `false` or 0.
    Kept(&'static Shape),
    List(&'static Shape),
    /// A list in which an item replaces an earlier one with the same key.
    Keyed(fn(&Tree) -> String, &'static Shape),
    /// Values by names that the user chooses.
    Names(&'static Shape),
    /// Known keys. Those with the same shape are separated by spaces.
    Object(&'static [(&'static str, Shape)]),
    Short(Expand, &'static Shape),
}

impl Shape {
    /// The shape without its short syntax.
    pub(super) fn long(&self) -> &Self {
        if let Short(_, inner) | Kept(inner) = self { inner.long() } else { self }
    }

    /// The shape of a key of a mapping.
    pub(super) fn of(&self, key: &str) -> Option<&Self> {
        match self.long() {
            Object(keys) => {
                let found = keys.iter().find(|(names, _)| names.split(' ').any(|name| name == key));
                found.map(|(_, shape)| shape)
            }
            Names(inner) => Some(inner),
            _ => None,
        }
    }

    pub(super) fn keys(&self) -> Vec<&'static str> {
        let Object(keys) = self.long() else { return Vec::new() };
        keys.iter().flat_map(|(names, _)| names.split(' ')).collect()
    }
}

pub(super) const PROJECT: Shape = Object(&[
    ("name", Text),
    ("version", Scalar),
    ("include", List(&Short(|tree| Ok(short::under("path", tree)), &INCLUDE))),
    ("services", Names(&SERVICE)),
    ("networks", Names(&Short(short::external, &NETWORK))),
    ("volumes", Names(&Short(short::external, &VOLUME))),
    ("secrets configs", Names(&Short(short::external, &FILE))),
    ("models", Any),
]);

const TEXTS: Shape = Keyed(|item| item.text().to_owned(), &Text);
const TEXT_OR_TEXTS: Shape = Short(short::list, &TEXTS);
const OPTIONS: Shape = Names(&Scalar);

const INCLUDE: Shape = Object(&[("path env_file", TEXT_OR_TEXTS), ("project_directory", Text)]);

pub(super) const SERVICE: Shape = Object(&[
    ("image container_name hostname domainname user working_dir platform runtime", Text),
    ("restart stop_signal pull_policy pull_refresh_after network_mode mac_address", Text),
    ("cgroup cgroup_parent cpuset ipc isolation pid userns_mode uts", Text),
    ("privileged read_only stdin_open tty oom_kill_disable use_api_socket", Bool),
    ("attach init", Kept(&Bool)),
    ("cpu_count cpu_period cpu_quota cpu_rt_period cpu_rt_runtime cpu_shares", Int),
    ("oom_score_adj pids_limit", Int),
    ("scale", Kept(&Int)),
    ("cpus cpu_percent", Float),
    ("mem_limit mem_reservation mem_swappiness memswap_limit shm_size", Bytes),
    ("stop_grace_period", Kept(&Duration)),
    ("command entrypoint", Command),
    ("cap_add cap_drop device_cgroup_rules dns_opt external_links links", TEXTS),
    ("profiles security_opt volumes_from", TEXTS),
    ("dns dns_search label_file", TEXT_OR_TEXTS),
    ("tmpfs", Short(short::list, &Keyed(|item| short::tmpfs(item).0.to_owned(), &Text))),
    ("expose group_add", Keyed(|item| item.text().to_owned(), &Scalar)),
    ("annotations labels sysctls", Pairs),
    ("environment", Variables),
    ("env_file", Short(short::list, &Keyed(|item| item.get("path").text().to_owned(), &ENV_FILE))),
    ("extra_hosts", Hosts),
    ("ports", Ports),
    ("ulimits", Names(&Ulimit)),
    ("storage_opt", OPTIONS),
    ("volumes", Keyed(target, &Short(short::mount, &MOUNT))),
    ("devices", Keyed(target, &Short(short::device, &DEVICE))),
    ("secrets", Keyed(|item| short::file_target(item, "/run/secrets"), &FILE_USE)),
    ("configs", Keyed(|item| short::file_target(item, "/"), &FILE_USE)),
    ("networks", Short(short::names, &Names(&ATTACHMENT))),
    ("depends_on", Short(short::dependencies, &Names(&DEPENDENCY))),
    (
        "extends",
        Short(|tree| Ok(short::under("service", tree)), &Object(&[("service file", Text)])),
    ),
    ("build", Short(|tree| Ok(short::under("context", tree)), &BUILD)),
    ("gpus", Short(short::gpus, &List(&DEVICE_REQUEST))),
    ("healthcheck", HEALTHCHECK),
    ("logging", Object(&[("driver", Text), ("options", OPTIONS)])),
    ("deploy", DEPLOY),
    ("develop", Object(&[("watch", List(&WATCH))])),
    ("pre_start post_start pre_stop", List(&HOOK)),
    ("models", Short(short::names, &Any)),
    (
        "provider",
        Object(&[("type", Text), ("options", Names(&Short(short::list, &List(&Scalar))))]),
    ),
    ("blkio_config credential_spec", Any),
    (
        EXTENSION,
        Object(&[
            ("idleProbe", IDLE_PROBE),
            ("maxDefer", Kept(&Duration)),
            ("failoverWithoutData", Kept(&Bool)),
            ("address", Text),
            ("migrations", List(&MIGRATION)),
            ("plainFiles", List(&Text)),
        ]),
    ),
]);

/// The key of a service for the fields that Compose lacks. Docker ignores it.
pub(super) const EXTENSION: &str = "x-muster";

const MIGRATION: Shape = Object(&[
    ("name", Text),
    ("entrypoint command", Command),
    ("timeout", Kept(&Duration)),
    ("retries", Int),
    ("idempotent", Bool),
]);

const IDLE_PROBE: Shape = Object(&[
    ("httpGet", Object(&[("path", Text), ("port", Scalar)])),
    ("tcpSocket", Object(&[("port", Scalar)])),
    ("exec", Object(&[("command", Command)])),
    ("periodSeconds timeoutSeconds successThreshold", Int),
]);

fn target(item: &Tree) -> String {
    super::normalise(item.get("target").text())
}

const ENV_FILE: Shape = Short(
    |tree| Ok(short::under("path", tree)),
    &Object(&[("path format", Text), ("required", OptOut)]),
);

pub(super) const PORT: Shape = Object(&[
    ("name mode host_ip protocol app_protocol", Text),
    ("target", Int),
    ("published", Scalar),
]);

pub(super) const LIMITS: Shape = Object(&[("soft hard", Int)]);

const MOUNT: Shape = Object(&[
    ("type source target consistency", Text),
    ("read_only", Bool),
    ("bind", Object(&[("selinux propagation recursive", Text), ("create_host_path", OptOut)])),
    ("volume", Object(&[("labels", Pairs), ("nocopy", Bool), ("subpath", Text)])),
    ("tmpfs", Object(&[("size", Bytes), ("mode", Int)])),
    ("image", Object(&[("subpath", Text)])),
]);

const DEVICE: Shape = Object(&[("source target permissions", Text)]);

const FILE_USE: Shape = Short(
    |tree| Ok(short::under("source", tree)),
    &Object(&[("source target uid gid", Text), ("mode", Kept(&Mode))]),
);

const ATTACHMENT: Shape = Object(&[
    ("aliases link_local_ips", TEXTS),
    ("interface_name ipv4_address ipv6_address mac_address", Text),
    ("priority gw_priority", Int),
    ("driver_opts", OPTIONS),
]);

const DEPENDENCY: Shape =
    Object(&[("condition", Text), ("restart", Bool), ("required", Kept(&Bool))]);

const BUILD: Shape = Object(&[
    ("context dockerfile dockerfile_inline isolation network target", Text),
    ("provenance sbom", Scalar),
    ("no_cache privileged pull", Bool),
    ("cache_from cache_to entitlements platforms tags", TEXTS),
    ("no_cache_filter", TEXT_OR_TEXTS),
    ("args", Variables),
    ("additional_contexts labels", Pairs),
    ("extra_hosts", Hosts),
    ("secrets", List(&FILE_USE)),
    ("shm_size", Bytes),
    ("ulimits", Names(&Ulimit)),
    ("ssh", Any),
]);

const HEALTHCHECK: Shape = Object(&[
    ("test", Test),
    ("interval timeout start_period start_interval", Kept(&Duration)),
    ("retries", Kept(&Int)),
    ("disable", Bool),
]);

const DEVICE_REQUEST: Shape = Object(&[
    ("capabilities device_ids", TEXTS),
    ("driver", Text),
    ("count", Count),
    ("options", Pairs),
]);

const RESOURCES: Shape = Object(&[
    ("cpus", Float),
    ("memory", Bytes),
    ("pids", Int),
    ("devices", List(&DEVICE_REQUEST)),
    ("generic_resources", Any),
]);

const UPDATE: Shape = Object(&[
    ("parallelism", Kept(&Int)),
    ("delay monitor", Duration),
    ("failure_action order", Text),
    ("max_failure_ratio", Float),
]);

const RESTART_POLICY: Shape =
    Object(&[("condition", Text), ("delay window", Kept(&Duration)), ("max_attempts", Kept(&Int))]);

const PLACEMENT: Shape =
    Object(&[("constraints", TEXTS), ("preferences", Any), ("max_replicas_per_node", Int)]);

const DEPLOY: Shape = Object(&[
    ("mode endpoint_mode", Text),
    ("replicas", Kept(&Int)),
    ("labels", Pairs),
    ("update_config rollback_config", UPDATE),
    ("resources", Object(&[("limits reservations", RESOURCES)])),
    ("restart_policy", RESTART_POLICY),
    ("placement", PLACEMENT),
]);

const HOOK: Shape = Object(&[
    ("command", Command),
    ("image user working_dir", Text),
    ("privileged per_replica", Bool),
    ("environment", Variables),
]);

const WATCH: Shape = Object(&[
    ("path action target", Text),
    ("include ignore", TEXT_OR_TEXTS),
    ("initial_sync", Bool),
    ("exec", HOOK),
]);

const POOL: Shape = Object(&[("subnet gateway ip_range", Text), ("aux_addresses", OPTIONS)]);

const NETWORK: Shape = Object(&[
    ("name driver", Text),
    ("driver_opts", OPTIONS),
    ("external internal attachable", Bool),
    ("enable_ipv4 enable_ipv6", Kept(&Bool)),
    ("labels", Pairs),
    ("ipam", Object(&[("driver", Text), ("config", List(&POOL)), ("options", OPTIONS)])),
]);

const VOLUME: Shape = Object(&[
    ("name driver", Text),
    ("driver_opts", OPTIONS),
    ("external", Bool),
    ("labels", Pairs),
]);

const FILE: Shape = Object(&[
    ("name file environment content driver template_driver", Text),
    ("driver_opts", OPTIONS),
    ("external", Bool),
    ("labels", Pairs),
]);
