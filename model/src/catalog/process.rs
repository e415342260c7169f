//! How an application's program is started, beyond what its image says.

use crate::{
    Added, ChartSpec, ContainerOptions, DriverKind, Labels, Name, Network, Rejection,
    RestartPolicy, StartCondition, Volume,
    decide::check::{self, CheckResult},
    limits::{ARGUMENT_MAX_BYTES, ARGUMENTS_MAX, FILES_MAX, FILES_MAX_BYTES},
    rejection::Code,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Signals that can ask a program to stop.
const SIGNALS: [&str; 11] =
    ["TERM", "QUIT", "INT", "HUP", "KILL", "USR1", "USR2", "ALRM", "ABRT", "WINCH", "PWR"];

/// The start of a program. Empty fields keep what the image says.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Process {
    /// The program with its first arguments, for containers.
    pub command: Vec<String>,
    /// The arguments.
    pub args: Vec<String>,
    /// `user` or `user:group`, names or numbers of the image, for containers. An executable may ask for `root`.
    pub user: String,
    /// The folder in which it starts, for containers.
    pub working_dir: String,
    /// The signal that asks it to stop, for containers.
    pub stop_signal: String,
    /// Text files that it finds at its start, by path: in a container absolute, else below the job's data. Those of a
    /// chart are its values.
    pub files: BTreeMap<String, String>,
    /// Folders beside the container's own files, for containers.
    #[serde(default)]
    pub volumes: Added<801, Vec<Volume>>,
    /// Devices of the host that it may use, for containers.
    #[serde(default)]
    pub devices: Added<802, Vec<String>>,
    /// Applications of its package that must run on a cluster before it gets a host there.
    #[serde(default)]
    pub after: Added<803, Vec<Name>>,
    /// The Kubernetes namespace of a chart; empty: `default`.
    #[serde(default)]
    pub namespace: Added<806, String>,
    /// Whether a chart is installed again when somebody changed its objects on the cluster.
    #[serde(default)]
    pub correct_drift: Added<901, bool>,
    /// Further settings of a container.
    #[serde(default)]
    pub container: Added<1001, ContainerOptions>,
    /// Settings of `files`, by path.
    #[serde(default)]
    pub file_options: Added<1002, BTreeMap<String, FileOptions>>,
    /// Further settings of a chart.
    #[serde(default)]
    pub chart: Added<1012, ChartSpec>,
    /// Tasks that must succeed on a cluster before it starts there.
    #[serde(default)]
    pub after_tasks: Added<1202, Vec<Name>>,
    /// Its migrations, in the order in which they run.
    #[serde(default)]
    pub migrations: Added<1203, Vec<crate::Migration>>,
    /// Time by which a `stop` job outlives its host's lease, in ms.
    #[serde(default)]
    pub stop_after_ms: Added<1501, u64>,
    /// The group of applications with which it shares a host.
    #[serde(default)]
    pub group: Added<1526, Option<Name>>,
    /// Labels that its host must have.
    #[serde(default)]
    pub host_selector: Added<1527, Labels>,
    /// Its place in a private network; `None`: it uses the host's network.
    #[serde(default)]
    pub network: Added<1528, Option<Network>>,
    /// Applications of its group that its agent starts first.
    #[serde(default)]
    pub depends_on: Added<1529, BTreeMap<Name, StartCondition>>,
    /// When its program is started again.
    #[serde(default)]
    pub restart: Added<1530, RestartPolicy>,
    /// The application that it accompanies, partition by partition. The workload of that one has its own name here.
    #[serde(default)]
    pub sidecar_of: Added<1558, Option<Name>>,
    /// The resources by which it is placed, if they are not its limits.
    #[serde(default)]
    pub reservations: Added<1607, crate::Reservations>,
    /// Whether it may start on another host without its data when its host is lost. It is in no workload, so a change
    /// restarts nothing.
    #[serde(default)]
    pub failover_without_data: Added<1810, Option<bool>>,
    /// An IPv4 address of the site's network that its host holds while it runs, or one placeholder for a label of the
    /// cluster. An order has the value. Empty: none.
    #[serde(default)]
    pub address: Added<1899, String>,
}

/// Settings of one of an application's files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FileOptions {
    /// Whether it can be executed.
    pub executable: bool,
    /// Whether `${cluster.name}` and the like are replaced in its text.
    pub template: bool,
}

impl Process {
    /// Whether an agent before level 15 would ignore one of its settings.
    pub(crate) fn needs_level_of_groups(&self) -> bool {
        self.network.is_some()
            || !self.depends_on.is_empty()
            || *self.restart != RestartPolicy::Always
            || self.container.first_tuning().is_some()
            || self.volumes.iter().any(Volume::needs_level_of_groups)
    }

    /// Whether they differ at most in where and when the program starts. A private network belongs to its group.
    pub(crate) fn runs_like(&self, other: &Self) -> bool {
        // `external` matters only before the first start.
        if self.volumes.iter().zip(other.volumes.iter()).any(|(a, b)| a.external != b.external) {
            let mut own = self.clone();
            own.volumes
                .iter_mut()
                .zip(other.volumes.iter())
                .for_each(|(a, b)| a.external = b.external);
            return own.runs_like(other);
        }
        let is_placed_alike = (&self.group, &self.host_selector, &self.depends_on)
            == (&other.group, &other.host_selector, &other.depends_on)
            && (&self.sidecar_of, self.reservations) == (&other.sidecar_of, other.reservations);
        if is_placed_alike {
            return self == other;
        }
        let group = if self.network.is_some() { &self.group } else { &other.group }.clone();
        let (host_selector, depends_on) = (other.host_selector.clone(), other.depends_on.clone());
        let (sidecar_of, reservations) = (other.sidecar_of.clone(), other.reservations);
        Self { group, host_selector, depends_on, sidecar_of, reservations, ..self.clone() }
            == *other
    }

    /// The first label of its `host_selector` that a host lacks.
    pub fn missing_label(&self, host: &crate::Host) -> Option<(&String, &String)> {
        self.host_selector.iter().find(|(key, value)| host.label(key) != Some(value.as_str()))
    }

    pub(crate) fn check(&self, driver: DriverKind, at: &str, level: u32) -> CheckResult {
        let invalid = |part: &str, message: String| -> Rejection {
            Code::ProcessInvalid.reject(message).at(format!("{at}{part}"))
        };
        let is_container = driver == DriverKind::Container;
        let has_users = driver == DriverKind::Exec && level >= 18;
        if has_users && !["", crate::ROOT, crate::UNPRIVILEGED].contains(&self.user.as_str()) {
            let user = check::shown(&self.user);
            let message = format!("the user of an executable is root or nobody, not {user}");
            return Err(invalid("user", message));
        }
        let only_containers = [
            ("command", !self.command.is_empty()),
            ("user", !self.user.is_empty() && !has_users),
            ("working_dir", !self.working_dir.is_empty()),
            ("stop_signal", !self.stop_signal.is_empty()),
            ("volumes", !self.volumes.is_empty()),
            ("devices", !self.devices.is_empty()),
            ("init", self.container.without_init),
            ("cap_add", !self.container.cap_add.is_empty()),
            ("groups", !self.container.groups.is_empty()),
            ("privileged", self.container.privileged),
            ("tmpfs", !self.container.tmpfs.is_empty()),
            ("shm_size", self.container.shm_size_bytes > 0),
            ("pids_limit", *self.container.pids_limit != 0),
            ("tty", *self.container.tty),
            ("stdin_open", *self.container.stdin_open),
            ("file_permissions", !self.container.file_permissions.is_empty()),
            ("read_only_root", self.container.read_only_root),
            ("network", self.network.is_some()),
            self.container.first_tuning().map_or(("", false), |part| (part, true)),
        ];
        if let Some((part, _)) = only_containers.iter().find(|(_, set)| *set && !is_container) {
            return Err(invalid(
                part,
                format!("{part} is for containers, not for driver {driver}"),
            ));
        }
        let is_chart = driver == DriverKind::Helm;
        if is_chart && !self.args.is_empty() {
            return Err(invalid("args", "a chart has values, not arguments".to_owned()));
        }
        if !self.namespace.is_empty() && (!is_chart || Name::new(&self.namespace).is_err()) {
            let message = format!("{:?} is no namespace for driver {driver}", *self.namespace);
            return Err(invalid("namespace", message));
        }
        if *self.correct_drift && !is_chart {
            let message = format!("correct_drift is for charts, not for driver {driver}");
            return Err(invalid("correct_drift", message));
        }
        self.check_volumes(at, level)?;
        self.container.check(at)?;
        super::tuning::check(self, at, level)?;
        let signal = self.stop_signal.strip_prefix("SIG").unwrap_or(&self.stop_signal);
        let is_number = || signal.parse::<u8>().is_ok_and(|number| (1..=31).contains(&number));
        if !signal.is_empty() && !SIGNALS.contains(&signal) && !is_number() {
            let known = SIGNALS.join(", ");
            return Err(invalid("stop_signal", format!("{signal} is none of the signals {known}")));
        }
        if !self.working_dir.is_empty() && !self.working_dir.starts_with('/') {
            return Err(invalid("working_dir", "the folder does not begin with /".to_owned()));
        }
        self.check_arguments(at)?;
        self.check_files(is_container, at)
    }

    fn check_arguments(&self, at: &str) -> CheckResult {
        for (part, texts) in [("command", &self.command), ("args", &self.args)] {
            let field = format!("{at}{part}");
            if texts.len() > ARGUMENTS_MAX {
                return Err(check::too_many(&field, texts.len(), ARGUMENTS_MAX));
            }
            let bytes: usize = texts.iter().map(String::len).sum();
            if bytes > ARGUMENT_MAX_BYTES {
                return Err(check::too_large(&field, bytes, ARGUMENT_MAX_BYTES));
            }
            if texts.iter().any(|text| text.contains('\0')) {
                return Err(Code::ProcessInvalid.reject("an argument has a zero byte").at(field));
            }
        }
        Ok(())
    }

    fn check_files(&self, is_container: bool, at: &str) -> CheckResult {
        let field = format!("{at}files");
        let invalid = |message: String| Code::ProcessInvalid.reject(message).at(&field);
        if let Some(path) = self.file_options.keys().find(|path| !self.files.contains_key(*path)) {
            return Err(invalid(format!(
                "the file {} has settings but no text",
                check::shown(path)
            )));
        }
        if self.files.len() > FILES_MAX {
            return Err(check::too_many(&field, self.files.len(), FILES_MAX));
        }
        let bytes: usize = self.files.iter().map(|(path, text)| path.len() + text.len()).sum();
        if bytes > FILES_MAX_BYTES {
            return Err(check::too_large(&field, bytes, FILES_MAX_BYTES));
        }
        for path in self.files.keys() {
            let inner = path.strip_prefix('/').unwrap_or(path);
            let is_part = |part: &str| !matches!(part, "" | "." | "..") && !part.contains('\0');
            if path.starts_with('/') != is_container || !inner.split('/').all(is_part) {
                let begin = if is_container { "with /" } else { "below the job's data, without /" };
                return Err(invalid(format!("the path {path} does not begin {begin}")));
            }
        }
        Ok(())
    }
}
