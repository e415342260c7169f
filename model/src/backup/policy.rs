//! The fields of a backup policy, and their rules.

use super::{BackupMode, BeforeUpdate, HostPathChoices, commands::check_command};
use crate::{
    Added, Meta, Name, ObjectKind, ObjectSpec, Rejection, RepositoryAddress, RepositoryKind,
    Schedule, State,
    decide::check::{self, CheckResult},
    infrastructure::download_rate,
    limits::{BACKUP_DEPLOYMENTS_MAX, TEXT_MAX_BYTES},
    rejection::Code,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt};

/// The longest name in Kubernetes, after its kind.
const POD_MAX_BYTES: usize = 300;

/// The deployments whose data is backed up, when, and where to.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BackupPolicy {
    /// The deployments, which need not exist.
    pub deployments: BTreeMap<Name, BackupMethod>,
    /// The times. Only its `cron`, `time_zone` and `site_time` count.
    pub schedule: Schedule,
    /// A [`RepositoryAddress`], below which each cluster has its own.
    pub repository: String,
    /// The secret from whose key `password` the password of each cluster derives.
    pub password: Name,
    /// The secret with the login: see [`RepositoryKind::required_keys`].
    pub credentials: Option<Name>,
    /// The backups that stay; `None`: hosts remove none.
    pub retention: Option<Retention>,
    /// The upload rate of each host, as the user wrote it; empty: no limit.
    pub rate: String,
    /// [`Self::TAR`] or [`Self::FOLDERS`]. A stored 0 means tar files. In a command, 0 keeps the stored value, and gives
    /// a new policy folders.
    pub format: Added<1715, u32>,
    /// Whether hosts copy the data before an update.
    pub before_update: Added<1753, BeforeUpdate>,
    /// The host folders that it saves, and those that it leaves out.
    pub host_paths: Added<1820, HostPathChoices>,
    /// Whether each cluster has its own login, in the secret `CREDENTIALS-CLUSTER`.
    pub login_per_cluster: Added<1844, bool>,
    /// Whether somebody has accepted that several clusters get the same login.
    pub shared_login: Added<1845, bool>,
    /// The times of drills. Only its `cron` counts, in the zone of the backups.
    pub rehearse: Added<1808, Option<Schedule>>,
    /// The command that judges the data in a rehearsal, by deployment.
    pub checks: Added<1809, BTreeMap<Name, crate::RehearsalCheck>>,
}

/// The way in which the data of a deployment is read. Variants are appended only.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum BackupMethod {
    /// Pause its jobs during the local copy.
    #[default]
    Pause,
    /// Copy while they run.
    Live,
    /// Store the output of a command.
    Dump(BackupDump),
}

/// The commands that write and read a dump, in a running job.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BackupDump {
    /// The application in whose job they run.
    pub application: Name,
    /// The command that writes the dump to its standard output.
    pub dump: Vec<String>,
    /// The command that reads it from its standard input.
    pub load: Vec<String>,
    /// The way in which the files of that application are saved beside it.
    pub files: Added<1716, DumpFiles>,
    /// The pod or workload of a chart, as for `--pod`; empty for the only pod that mounts a claim.
    pub pod: Added<1886, String>,
}

/// The way in which files are saved beside a dump. Variants are appended only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum DumpFiles {
    /// They are copied in a pause, and a restore takes them.
    #[default]
    Paused,
    /// They are read while the jobs run, so a restore takes the dump.
    Live,
    /// The volumes of the dump's application are left out on purpose.
    Omitted,
}

/// The numbers of backups that stay, as for restic's `--keep-last` and its siblings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Retention {
    /// The newest ones.
    pub last: u32,
    /// The last one of each hour that has one.
    pub hourly: u32,
    /// The same for days.
    pub daily: u32,
    /// The same for weeks.
    pub weekly: u32,
    /// The same for months.
    pub monthly: u32,
}

impl BackupMethod {
    /// The mode of its backups.
    pub fn mode(&self) -> BackupMode {
        match self {
            Self::Pause => BackupMode::Pause,
            Self::Live => BackupMode::Live,
            Self::Dump(_) => BackupMode::Dump,
        }
    }

    /// The way in which it saves files beside a dump; `None` if it makes no dump.
    pub fn dump_files(&self) -> Option<DumpFiles> {
        if let Self::Dump(dump) = self { Some(*dump.files) } else { None }
    }
}

impl Retention {
    /// The retention of a policy that names none.
    pub const DEFAULT: Self = Self { last: 3, hourly: 0, daily: 7, weekly: 4, monthly: 6 };

    fn counts(&mut self) -> [(&'static str, &mut u32); 5] {
        let Self { last, hourly, daily, weekly, monthly } = self;
        [
            ("last", last),
            ("hourly", hourly),
            ("daily", daily),
            ("weekly", weekly),
            ("monthly", monthly),
        ]
    }

    /// Reads a text such as `last=3, daily=7`; `None` if it is malformed or would keep nothing.
    pub fn parse(text: &str) -> Option<Self> {
        let mut read = Self::default();
        for part in text.split([',', ' ']).filter(|part| !part.is_empty()) {
            let (word, number) = part.split_once('=')?;
            let (_, count) = read.counts().into_iter().find(|(own, n)| *own == word && **n == 0)?;
            *count = number.parse().ok().filter(|number| *number <= 1_000)?;
        }
        (read != Self::default()).then_some(read)
    }
}

impl fmt::Display for Retention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut own = *self;
        let set = own.counts().into_iter().filter(|(_, count)| **count > 0);
        let parts: Vec<_> = set.map(|(word, count)| format!("{word}={count}")).collect();
        f.write_str(&parts.join(", "))
    }
}

/// No message repeats a value: a wrong address may hold a password.
pub(super) fn invalid(field: &str, rule: impl Into<String>) -> CheckResult {
    let rejection = Code::ObjectField.reject(rule).at(format!("spec.{field}"));
    Err(Rejection { remedy: "correct the field; see docs/backups.md".to_owned(), ..rejection })
}

impl BackupPolicy {
    /// The key of the password in its secret.
    pub const PASSWORD_KEY: &str = "password";
    /// The format with one tar file for each volume.
    pub const TAR: u32 = 1;
    /// The format with one folder for each volume.
    pub const FOLDERS: u32 = 2;

    /// The end of `credentials` as users write it, if each cluster has its own login.
    pub const PER_CLUSTER: &str = "-${cluster.name}";

    /// The secret with the login of a cluster; `None` also if its name would be too long.
    pub fn login_of(&self, cluster: &Name) -> Option<Name> {
        let name = self.credentials.as_ref()?;
        if *self.login_per_cluster {
            Name::new(&format!("{name}-{cluster}")).ok()
        } else {
            Some(name.clone())
        }
    }

    /// The cluster whose own login a secret would be.
    pub(crate) fn cluster_of_login(&self, secret: &Name) -> Option<Name> {
        let start = self.credentials.as_ref().filter(|_| *self.login_per_cluster)?;
        Name::new(secret.as_str().strip_prefix(start.as_str())?.strip_prefix('-')?).ok()
    }

    /// Whether hosts may get a secret as their login.
    pub(crate) fn is_login(&self, secret: &Name) -> bool {
        if *self.login_per_cluster {
            self.cluster_of_login(secret).is_some()
        } else {
            self.credentials.as_ref() == Some(secret)
        }
    }

    /// The keys of a secret that it cannot do without.
    pub(crate) fn keys_in(&self, secret: &Name) -> Vec<&'static str> {
        let address = RepositoryAddress::parse(&self.repository).ok();
        let login = address.filter(|_| self.is_login(secret));
        let mut keys = login.map(|own| own.kind().required_keys()).unwrap_or_default().to_vec();
        keys.extend((*secret == self.password).then_some(Self::PASSWORD_KEY));
        keys
    }

    pub(crate) fn check(&self) -> CheckResult {
        let number = self.deployments.len();
        if number == 0 {
            return invalid("deployments", "a backup policy names at least one deployment");
        }
        if number > BACKUP_DEPLOYMENTS_MAX {
            return Err(check::too_many("spec.deployments", number, BACKUP_DEPLOYMENTS_MAX));
        }
        for (name, method) in &self.deployments {
            let BackupMethod::Dump(BackupDump { dump, load, pod, .. }) = method else { continue };
            if pod.len() > POD_MAX_BYTES
                || pod.starts_with('-')
                || !pod.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-./".contains(&byte))
            {
                let rule = "pod names a pod or a workload, such as db-0 or statefulset/db";
                return invalid(&format!("dumps.{name}.pod"), rule);
            }
            for (field, command) in [("dump", dump), ("load", load)] {
                check_command(&format!("dumps.{name}"), field, command)?;
            }
        }
        let bytes = self.schedule.cron.len() + self.schedule.time_zone.len();
        if bytes > TEXT_MAX_BYTES {
            return Err(check::too_large("spec.schedule", bytes, TEXT_MAX_BYTES));
        }
        if let Some(Err(rule)) = (!self.rate.is_empty()).then(|| download_rate::parse(&self.rate)) {
            return invalid("rate", rule.replace("downloadRate", "rate"));
        }
        if self.retention == Some(Retention::default()) {
            return invalid("retention", "retention keeps at least one backup");
        }
        if *self.format > Self::FOLDERS {
            return invalid("format", "format is 1 for tar files, or 2 for folders");
        }
        // An agent of 0.16 would load the dump on top of those files.
        let has_both = |method: &BackupMethod| method.dump_files() == Some(DumpFiles::Live);
        if *self.format < Self::FOLDERS && self.deployments.values().any(has_both) {
            return invalid("format", "a deployment in both live and dumps needs `format: 2`");
        }
        self.check_rehearsals()?;
        self.host_paths.check(&self.repository)?;
        self.check_repository()
    }

    fn check_repository(&self) -> CheckResult {
        let kind = match RepositoryAddress::parse(&self.repository) {
            Ok(address) => address.kind(),
            Err(rule) => return invalid("repository", format!("repository {rule}")),
        };
        match &self.credentials {
            None if !kind.required_keys().is_empty() => {
                let keys = kind.required_keys().join(" and ");
                invalid("credentials", format!("this repository needs a secret with {keys}"))
            }
            Some(_) if kind == RepositoryKind::Folder => {
                invalid("credentials", "a folder has no login")
            }
            Some(_) if self.is_login(&self.password) => {
                let rule = "hosts get the login but not the password, so each needs its own secret";
                invalid("credentials", rule)
            }
            _ => Ok(()),
        }
    }
}

impl State {
    /// The backup policies of a tenant.
    pub fn backup_policies<'a>(
        &'a self,
        tenant: &'a Name,
    ) -> impl Iterator<Item = (&'a Meta, &'a BackupPolicy)> {
        self.objects_of(tenant, ObjectKind::BackupPolicy).filter_map(|row| match &row.spec {
            ObjectSpec::BackupPolicy(policy) => Some((&row.meta, policy)),
            _ => None,
        })
    }

    /// The policy that names a deployment. There is at most one.
    pub fn backup_policy_of<'a>(
        &'a self,
        tenant: &'a Name,
        deployment: &Name,
    ) -> Option<(&'a Meta, &'a BackupPolicy)> {
        self.backup_policies(tenant).find(|(_, policy)| policy.deployments.contains_key(deployment))
    }

    /// The reason why a policy does not work as intended.
    pub fn backup_policy_problem(&self, tenant: &Name, policy: &BackupPolicy) -> Option<String> {
        let problem = |(name, method): (&Name, &BackupMethod)| {
            let Some(row) = self.deployment(tenant, name) else {
                return Some(format!("the deployment {name} does not exist"));
            };
            let BackupMethod::Dump(dump) = method else { return None };
            let all: Vec<&str> = self
                .workloads_of(tenant, name, row.workload_revision)
                .map(|((.., own), _)| own.as_str())
                .collect();
            let (own, known) = (dump.application.as_str(), all.join(", "));
            if !all.contains(&own) {
                return Some(format!("{name} has no application {own} for its dump, only {known}"));
            }
            let (volume, other) = self.other_writer(tenant, name, None, &dump.application)?;
            Some(format!(
                "{name} is backed up as files and not by its dump, because {other} writes to the volume {volume} of \
                 {own} too; mount it read-only there"
            ))
        };
        let other_user = || {
            let (secret, user) = (&policy.password, self.other_user_of_password(tenant, policy)?);
            Some(format!(
                "{user} names the secret {secret} too, but does not get the password of the backups; give it another secret"
            ))
        };
        self.missing_backup_secret(tenant, policy, None)
            .or_else(|| policy.deployments.iter().find_map(problem))
            .or_else(|| self.idle_check(tenant, policy))
            .or_else(other_user)
            .or_else(|| {
                let Rejection { message, remedy, .. } =
                    self.check_host_paths(tenant, policy).err()?;
                Some(format!("{message}; {remedy}"))
            })
    }

    /// A volume of an application that another one writes too, and that one. A dump cannot stand for such a volume, and
    /// would be loaded on top of its files.
    pub(super) fn other_writer(
        &self,
        tenant: &Name,
        deployment: &Name,
        cluster: Option<&Name>,
        application: &Name,
    ) -> Option<(Name, Name)> {
        let row = self.deployment(tenant, deployment)?;
        let revision = cluster.map_or(row.workload_revision, |name| row.final_revision_on(name));
        let all =
            self.workloads_of(tenant, deployment, revision).flat_map(|((.., own), workload)| {
                let writable = workload.process.volumes.iter().filter(|volume| !volume.read_only);
                writable.filter_map(move |volume| Some((volume.name.as_ref()?, own)))
            });
        let (own, others): (Vec<_>, Vec<_>) = all.partition(|(_, writer)| *writer == application);
        let shared = others.into_iter().find(|(name, _)| own.iter().any(|(own, _)| own == name));
        shared.map(|(volume, writer)| (volume.clone(), writer.clone()))
    }

    /// A resource that names the secret with a policy's password, from which those of all clusters derive.
    pub(crate) fn other_user_of_password(
        &self,
        tenant: &Name,
        policy: &BackupPolicy,
    ) -> Option<String> {
        let users = self.users_with(tenant, Some(&policy.password)).remove(&policy.password)?;
        users.into_iter().find(|user| !user.starts_with("backuppolicies/"))
    }

    /// The value that a policy needs and the tenant lacks, in words. The login of a cluster counts only for that cluster.
    pub fn missing_backup_secret(
        &self,
        tenant: &Name,
        policy: &BackupPolicy,
        cluster: Option<&Name>,
    ) -> Option<String> {
        let login = match (&policy.credentials, cluster) {
            (Some(start), Some(cluster)) if policy.login_of(cluster).is_none() => {
                return Some(format!("{start}-{cluster} is too long for the name of a secret"));
            }
            (_, Some(cluster)) => policy.login_of(cluster),
            (shared, None) => shared.clone().filter(|_| !*policy.login_per_cluster),
        };
        if let Some(name) = login.as_ref().filter(|name| self.secret(tenant, name).is_none()) {
            return Some(format!("the secret {name} does not exist"));
        }
        login.iter().chain([&policy.password]).find_map(|name| {
            let secret = self.secret(tenant, name);
            let has = |key: &str| secret.is_some_and(|secret| secret.values.contains_key(key));
            let key = policy.keys_in(name).into_iter().find(|key| !has(key))?;
            Some(format!("the secret {name} needs the key {key}"))
        })
    }
}
