//! The fields that users set for tasks, schedules and migrations, and their rules.

use crate::{
    Application, Digest, DriverKind, Name, Process, Rejection, ReplicaMode, Resources, Targets,
    Value,
    decide::check::{self, CheckResult},
    limits::{MIGRATIONS_MAX, TARGETS_MAX, TASK_RETRIES_MAX, TASK_TIME_MAX_MS, TEXT_MAX_BYTES},
    rejection::Code,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A program that runs to its end on clusters or hosts, once or by a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Task {
    /// The image.
    pub image: Digest,
    /// The clusters. With `None`, those of `hosts`.
    pub targets: Option<Targets>,
    /// The only hosts on which it runs, once on each.
    pub hosts: BTreeSet<Name>,
    /// Whether it runs on each host of a cluster, and not on one.
    pub every_host: bool,
    /// Whether a one-time task also runs on targets that appear later.
    pub include_new: bool,
    /// Variables beside those of the image.
    pub env: BTreeMap<String, Value>,
    /// Limits instead of the image's.
    pub limits: Option<Resources>,
    /// How the program is started.
    pub process: Box<Process>,
    /// The deployment whose named volumes it mounts. With `None` they are its own.
    pub volumes_from: Option<Name>,
    /// Timeout and retries.
    pub rules: TaskRules,
    /// Most targets that run at a time; 0: all.
    pub parallel: u32,
    /// No further target starts once more than these have failed.
    pub max_failures: Option<u32>,
    /// Time within which a target has to start, in ms; 0: any.
    pub deadline_ms: u64,
    /// Its schedule; `None`: it runs once.
    pub schedule: Option<Schedule>,
    /// Whether it is deleted when newer ones have finished.
    pub temporary: bool,
    /// Whether it waits for a standard input, which its only target gets from an operator.
    pub has_input: crate::Added<1511, bool>,
}

/// The rules for the attempts of one run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TaskRules {
    /// Time after which an attempt is stopped, in ms.
    pub timeout_ms: u64,
    /// Further attempts after failures.
    pub retries: u32,
    /// Whether an attempt with an unknown outcome may be repeated.
    pub idempotent: bool,
}

/// The times at which a task runs. Only agents and the API interpret them: `decide` reads no time zone data.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Schedule {
    /// Five fields of cron, in the stored form that `api::schedule::line` describes.
    pub cron: String,
    /// A name of the IANA database; empty: UTC.
    pub time_zone: String,
    /// The rule for a run that is due before the last one has ended.
    pub overlap: ConcurrencyPolicy,
    /// How late a run may still start, in ms.
    pub catch_up_ms: u64,
    /// Whether no run starts.
    pub suspended: bool,
    /// Whether the time zone is that of each host's site. An order names that zone instead, so all agents can read it.
    pub site_time: crate::Added<1582, bool>,
}

/// The rule for a scheduled run that is due while the one before has not ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ConcurrencyPolicy {
    /// The new one is left out.
    #[default]
    Skip,
    /// The old one is stopped first.
    Replace,
    /// Both run.
    Allow,
}

/// A task that runs once on each cluster before a version of an application starts there.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Migration {
    /// Its name. The application's artifact of this role is its image; without one, `main` is.
    pub name: Name,
    /// That artifact, in a workload.
    pub image: Option<Digest>,
    /// The program with its first arguments, for containers.
    pub command: Vec<String>,
    /// The arguments.
    pub args: Vec<String>,
    /// Variables beside those of the application.
    pub env: BTreeMap<String, Value>,
    /// Timeout and retries.
    pub rules: TaskRules,
}

pub(super) fn invalid(field: &str, message: impl Into<String>) -> Rejection {
    Code::TaskInvalid.reject(message.into()).at(field)
}

impl TaskRules {
    fn check(self, at: &str) -> CheckResult {
        check::range(self.timeout_ms, 1, TASK_TIME_MAX_MS, &format!("{at}.timeout"))?;
        check::range(self.retries.into(), 0, TASK_RETRIES_MAX.into(), &format!("{at}.retries"))
    }
}

impl Task {
    /// Whether it has a target for each host.
    pub(crate) fn is_per_host(&self) -> bool {
        self.every_host || !self.hosts.is_empty()
    }

    /// Whether it has named volumes that belong to no deployment.
    pub(crate) fn has_own_volumes(&self) -> bool {
        self.volumes_from.is_none()
            && self.process.volumes.iter().any(|volume| volume.name.is_some())
    }

    /// Whether it gets targets after its creation.
    pub(crate) fn is_open(&self) -> bool {
        self.include_new || self.schedule.is_some()
    }

    pub(crate) fn check(&self, level: u32) -> CheckResult {
        if *self.has_input && self.is_open() {
            return Err(invalid("spec.stdin", "only a task that runs once has a standard input"));
        }
        if self.targets.is_none() && self.hosts.is_empty()
            || self.targets == Some(Targets::Required)
        {
            return Err(invalid("spec.targets", "a task needs clusters, a selector or hosts"));
        }
        if self.hosts.len() > TARGETS_MAX {
            return Err(check::too_many("spec.hosts", self.hosts.len(), TARGETS_MAX));
        }
        check_env(&self.env, "spec.env", level)?;
        check::resources(self.limits.unwrap_or_default(), "spec.limits")?;
        self.rules.check("spec")?;
        check::range(self.deadline_ms, 0, TASK_TIME_MAX_MS, "spec.deadline")?;
        let process = &self.process;
        if !(process.after.is_empty()
            && process.after_tasks.is_empty()
            && process.migrations.is_empty())
            || *process.chart != Default::default()
        {
            return Err(invalid("spec", "after, migrations and charts are for applications"));
        }
        let only_applications = [
            ("group", process.group.is_some()),
            ("sidecarOf", process.sidecar_of.is_some()),
            ("hostSelector", !process.host_selector.is_empty()),
            ("reservations", !process.reservations.is_empty()),
            ("address", !process.address.is_empty()),
            ("network", process.network.is_some() && level < 18),
            ("dependsOn", !process.depends_on.is_empty()),
            ("restart", *process.restart != crate::RestartPolicy::Always),
            ("volumes.content", process.contents().next().is_some()),
        ];
        if let Some((field, _)) = only_applications.iter().find(|(_, is_set)| *is_set) {
            let message = format!("{field} is for applications, not for tasks");
            return Err(invalid(&format!("spec.{field}"), message));
        }
        if let Some(network) = &*process.network {
            network.check(&crate::ServiceSpec::default(), "spec.")?;
        }
        if self.volumes_from.is_some() && process.volumes.iter().all(|volume| volume.name.is_none())
        {
            return Err(invalid("spec.volumesFrom", "volumesFrom needs a volume with a name"));
        }
        let Some(schedule) = &self.schedule else { return Ok(()) };
        let one_time = [
            ("parallel", self.parallel > 0),
            ("maxFailures", self.max_failures.is_some()),
            ("deadline", self.deadline_ms > 0),
            ("includeNew", self.include_new),
            ("temporary", self.temporary),
        ];
        if let Some((field, _)) = one_time.iter().find(|(_, is_set)| *is_set) {
            let message = format!("{field} is for one-time tasks, not for schedules");
            return Err(invalid(&format!("spec.{field}"), message));
        }
        let bytes = schedule.cron.len() + schedule.time_zone.len();
        if bytes > TEXT_MAX_BYTES {
            return Err(check::too_large("spec.schedule", bytes, TEXT_MAX_BYTES));
        }
        check::range(schedule.catch_up_ms, 0, TASK_TIME_MAX_MS, "spec.catchUp")
    }
}

/// Checks the migrations of an application at the field `at`.
pub(crate) fn check_migrations(application: &Application, at: &str, level: u32) -> CheckResult {
    let (all, field) = (&*application.process.migrations, format!("{at}.migrations"));
    if all.is_empty() {
        return Ok(());
    }
    if all.len() > MIGRATIONS_MAX {
        return Err(check::too_many(&field, all.len(), MIGRATIONS_MAX));
    }
    if application.driver == DriverKind::Helm {
        return Err(invalid(&field, "a chart has Helm hooks instead of migrations"));
    }
    if application.serving.copies == ReplicaMode::EveryHost {
        return Err(invalid(&field, "a migration runs once on a cluster, so not with everyHost"));
    }
    if application.driver != DriverKind::Container && !application.process.files.is_empty() {
        let message = "a migration would share the files of the version that runs: put them into the image, or use a container";
        return Err(invalid(&format!("{at}.files"), message));
    }
    let is_synced = |volume: &crate::Volume| volume.name.is_some() && volume.content.is_some();
    if application.process.volumes.iter().any(is_synced) {
        let message = "a migration would change the shipped files of the version that runs: mount the content read-only and without a name";
        return Err(invalid(&format!("{at}.volumes"), message));
    }
    check::distinct(all, |migration| &migration.name, &field)?;
    for (position, migration) in all.iter().enumerate() {
        let at = format!("{field}[{position}]");
        if migration.name.as_str() == "main" {
            return Err(invalid(&format!("{at}.name"), "main names the application's own image"));
        }
        let (command, args) = (migration.command.clone(), migration.args.clone());
        if command.is_empty()
            && args.is_empty()
            && !application.artifacts.contains_key(&migration.name)
        {
            return Err(invalid(&at, "a migration needs an image, a command or args"));
        }
        Process { command, args, ..Process::default() }.check(
            application.driver,
            &format!("{at}."),
            level,
        )?;
        check_env(&migration.env, &format!("{at}.env"), level)?;
        migration.rules.check(&at)?;
    }
    Ok(())
}

/// The variables of a task or migration. Only the rollouts of jobs know joined values.
fn check_env(env: &BTreeMap<String, Value>, field: &str, level: u32) -> CheckResult {
    check::env(env, field, level)?;
    env.iter().find(|(_, value)| !value.parts().is_empty()).map_or(Ok(()), |(name, _)| {
        let message = "only the variables of an application take `join`, or placeholders in the name of a secret";
        Err(Code::EnvSyntax.reject(message).at(format!("{field}[{name}]")))
    })
}
