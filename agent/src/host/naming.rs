//! Converts between a job's key and its names on this host.
//!
//! A driver's job name must fit a folder name, so it cannot hold the whole key. The key is restored
//! from the job's specification; variables in the modules' environment add the parts that are
//! missing there.

use std::fmt;
use std::path::{Path, PathBuf};

use model::{JobKey, Name, Revision, Slot, Uid};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::driver::{JobId, JobSpec};

/// Environment variable with the cluster's name.
pub(crate) const CLUSTER: &str = "MUSTER_CLUSTER";
/// Environment variable with the slot.
pub(crate) const SLOT: &str = "MUSTER_SLOT";
/// Environment variable with the spec's revision.
pub(crate) const SPEC_REVISION: &str = "MUSTER_SPEC_REVISION";
/// The end of the name of a removed job's logs.
pub(crate) const FORMER: &str = "@former";
/// The folder with the guards' folders, in the agent's folder.
pub(crate) const JOBS: &str = "jobs";
/// Folder of compiled modules inside the agent's.
pub(crate) const CACHE: &str = "cache";
/// The folder with the logs of removed jobs, in the agent's folder.
pub(crate) const FORMER_LOGS: &str = "former-logs";
/// The folder with copies of the logs of containers in pods, for the log sinks.
pub(crate) const POD_LOGS: &str = "pod-logs";
/// The folder with those of pods that are gone.
pub(crate) const FORMER_POD_LOGS: &str = "former-pod-logs";
/// The folder with the orders and the positions of all log sinks.
pub(crate) const LOG_SINKS: &str = "log-sinks";
/// The ending of a file in it with the times up to which a sink has the logs of pods.
pub(crate) const SENT: &str = "sent";
/// The file beside a job's logs that names them for the log sinks.
pub(crate) const LOG_LABEL: &str = "log-label.json";
/// The file beside a removed job's logs with the uid of its deployment.
pub(crate) const LOG_OWNER: &str = "log-owner.json";

/// Maximum length of the readable part of a job's name, in bytes.
const READABLE_BYTES_MAX: usize = 100;

/// The driver's name for a job: readable, and unique by a hash of the key.
pub fn job_id(key: &JobKey) -> Option<JobId> {
    // The attempts of all tasks on a host are numbered together.
    if let Slot::Run(number) = key.slot {
        return JobId::new(format!("task.{number}")).ok();
    }
    let mut hash = Sha256::new();
    for part in [&key.tenant, &key.deployment, &key.cluster, &key.application] {
        hash.update(part.as_str());
        hash.update([0]);
    }
    hash.update(key.slot.to_string());
    let hash = hex::encode(&hash.finalize()[..8]);
    let mut readable = format!("{}.{}.{}", key.deployment, key.application, key.slot);
    readable.truncate(READABLE_BYTES_MAX);
    JobId::new(format!("{readable}.{hash}")).ok()
}

/// Whether a name is that of a task's attempt. Those of other jobs have more parts.
pub fn is_task(job: &JobId) -> bool {
    job.as_str().strip_prefix("task.").is_some_and(|rest| rest.parse::<u64>().is_ok())
}

/// The data folder of one job of one deployment. It survives updates of the job, and a later deployment
/// of the same name takes it over: see `volumes::layout`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct DataFolder {
    /// The job.
    pub(crate) key: JobKey,
    /// The owner. `None` for data from releases that did not store the owner; the first job to
    /// start takes it over.
    #[serde(default)]
    pub(crate) deployment: Option<Uid>,
}

impl DataFolder {
    /// Path below `root`. Its last part is the slot, `@` and the deployment's uid.
    pub(crate) fn path(&self, root: &Path) -> PathBuf {
        let key = &self.key;
        let owner = self.deployment.map(|uid| format!("@{uid}")).unwrap_or_default();
        root.join("data")
            .join(key.tenant.as_str())
            .join(key.deployment.as_str())
            .join(key.cluster.as_str())
            .join(key.application.as_str())
            .join(format!("{}{owner}", key.slot))
    }

    /// The folder that has this path below `root`.
    pub(crate) fn of_path(root: &Path, path: &Path) -> Option<Self> {
        let mut parts = path.strip_prefix(root.join("data")).ok()?.to_str()?.splitn(5, '/');
        let mut name = || Name::new(parts.next()?).ok();
        let (tenant, deployment, cluster, application) = (name()?, name()?, name()?, name()?);
        let (slot, owner) = Self::parse_name(parts.next()?)?;
        Some(Self {
            key: JobKey { tenant, deployment, cluster, application, slot },
            deployment: owner,
        })
    }

    /// Parses the last part of a path into slot and owner.
    pub(crate) fn parse_name(text: &str) -> Option<(Slot, Option<Uid>)> {
        let Some((of, owner)) = text.split_once('@') else {
            return Some((Slot::parse(text)?, None));
        };
        let (revision, ordinal) = owner.split_once('-')?;
        let revision = Revision(revision.parse().ok()?);
        Some((Slot::parse(of)?, Some(Uid { revision, ordinal: ordinal.parse().ok()? })))
    }
}

impl fmt::Display for DataFolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, deployment } = self;
        match deployment {
            Some(uid) => write!(f, "{key} of deployment {uid}"),
            None => write!(f, "{key}"),
        }
    }
}

/// Variables that store the missing parts of the key in each module's environment.
pub(crate) fn environment(key: &JobKey, spec_revision: Revision) -> Vec<(String, String)> {
    vec![
        (CLUSTER.to_owned(), key.cluster.to_string()),
        (SLOT.to_owned(), key.slot.to_string()),
        (SPEC_REVISION.to_owned(), spec_revision.to_string()),
    ]
}

/// Restores a job's key and spec revision. `None` if the specification does not come from an agent.
pub fn key_of_spec(spec: &JobSpec) -> Option<(JobKey, Revision)> {
    let variable = |wanted: &str| {
        let env = &spec.modules.first()?.env;
        env.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.as_str())
    };
    let name = |text: &str| Name::new(text).ok();
    let key = JobKey {
        tenant: name(&spec.tenant)?,
        deployment: name(&spec.deployment)?,
        cluster: name(variable(CLUSTER)?)?,
        application: name(&spec.app)?,
        slot: Slot::parse(variable(SLOT)?)?,
    };
    Some((key, Revision(variable(SPEC_REVISION)?.parse().ok()?)))
}

/// The name under which the logs of a removed job are read.
pub(crate) fn former(job: &JobId) -> Option<JobId> {
    JobId::new(format!("{job}{FORMER}")).ok()
}

#[cfg(test)]
mod tests {

    use super::*;

    fn key(deployment: &str, slot: Slot) -> JobKey {
        let name = |text: &str| Name::new(text).unwrap();
        JobKey {
            tenant: name("acme"),
            deployment: name(deployment),
            cluster: name("north"),
            application: name("web"),
            slot,
        }
    }

    #[test]
    fn job_ids_are_unique_and_fit_a_folder_name() {
        let long = "x".repeat(63);
        let short = job_id(&key("shop", Slot::Partition(3))).unwrap();
        assert!(short.as_str().starts_with("shop.web.3."), "{short}");
        assert_ne!(short, job_id(&key("shop", Slot::Run(3))).unwrap());
        let host = Slot::Host(Name::new(&long).unwrap());
        let id = job_id(&key(&long, host)).unwrap();
        assert!(id.as_str().len() <= 130, "{id}");
    }

    #[test]
    fn slots_round_trip_as_text() {
        for kind in [
            Slot::Partition(0),
            Slot::Partition(4_711),
            Slot::Host(Name::new("edge-1").unwrap()),
            Slot::Run(7),
        ] {
            assert_eq!(Slot::parse(&kind.to_string()), Some(kind));
        }
        assert_eq!(Slot::parse("x"), None);
    }

    #[test]
    fn data_is_named_by_slot_and_owner() {
        let uid = Uid { revision: Revision(41), ordinal: 3 };
        for kind in [Slot::Partition(4), Slot::Host(Name::new("edge-1").unwrap()), Slot::Run(7)] {
            for deployment in [None, Some(uid)] {
                let folder = DataFolder { key: key("shop", kind.clone()), deployment };
                let path = folder.path(Path::new("/x"));
                let name = path.file_name().unwrap().to_str().unwrap();
                assert_eq!(DataFolder::parse_name(name), Some((kind.clone(), deployment)));
            }
        }
        let path = DataFolder { key: key("shop", Slot::Partition(4)), deployment: Some(uid) };
        let path = path.path(Path::new("/x"));
        assert_eq!(path, Path::new("/x/data/acme/shop/north/web/4@41-3"));
        for wrong in ["4@", "4@41", "4@x-3", "lost+found", "@41-3"] {
            assert_eq!(DataFolder::parse_name(wrong), None, "{wrong}");
        }
    }
}
