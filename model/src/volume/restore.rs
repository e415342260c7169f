//! Restores: backups on their way back into volumes, and the work that waits for them.
//!
//! All volumes that one backup fills have the same [`Restore`] in their rows. The host first downloads and checks the
//! backup, so a wrong password stops no job. Control then stops the jobs, and the host exchanges all volumes at once.
//! A failure never starts a job on other data. If the jobs had data, the restore ends and they continue on that, which may
//! take the step [`RestoreStep::Undo`]. Otherwise the host keeps trying.
//!
//! Updates, migrations and moves may wait for a restore. A restore waits only for running programs to end, and never for an
//! update's verdict, so there is no circle.

mod obstacle;
mod text;

use super::{StoredVolume, VolumeId, VolumeKey, replacement::ReplaceHost};
use crate::{
    Added, BackupKey, CopyConflict, DataLoss, JobKey, Name, Revision, State, Timestamp, Version,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The step of a restore. Variants are appended only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RestoreStep {
    /// The host downloads and checks the backup.
    Fetch,
    /// The jobs stop, and the host exchanges the volumes.
    Exchange,
    /// The application of a dump starts, and the host loads the dump into it.
    Load,
    /// It has failed or was cancelled. The jobs stop, and the host puts the earlier data back.
    #[serde(serialize_with = "crate::added_variant::<17, _>")]
    Undo,
}

impl RestoreStep {
    /// The step in one word.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Fetch => "fetch",
            Self::Exchange => "exchange",
            Self::Load => "load",
            Self::Undo => "undo",
        }
    }
}

/// The backup that a restore asks for.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RestoreSource {
    /// Its id.
    pub id: String,
    /// Its copy and its number there, if a later backup of that copy is to be preferred. A host may finish a backup and
    /// die before control hears of it.
    pub or_later: Option<(String, u64)>,
    /// The instant of its data, once control knows it.
    pub time: Option<Timestamp>,
    /// The package version that had written it, or empty.
    pub version: Version,
    /// The host whose record named it.
    pub host: Option<Name>,
    /// The operator's further choices.
    pub options: Added<1723, RestoreOptions>,
}

/// The choices of a restore that need an agent of 0.17.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RestoreOptions {
    /// The deployment that has made the backup, if that had another name.
    pub from: Option<Name>,
    /// Whether the dump is loaded, although the backup has the files too.
    pub uses_dump: bool,
    /// In place of a backup, the data that the restore of this revision has set aside.
    pub kept: Option<Revision>,
    /// Whether the source is a copy from before an update, which only its host has.
    pub is_local: Added<1755, bool>,
}

/// The fields of a volume's row that a restore changes before it has succeeded.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct EarlierVolume {
    pub(crate) id: VolumeId,
    pub(crate) used: Revision,
    pub(crate) loss: Option<Box<DataLoss>>,
    pub(crate) doubt: Option<CopyConflict>,
}

/// A restore that has not succeeded yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Restore {
    /// Revision of the request.
    pub id: Revision,
    /// Time of the request.
    pub since: Timestamp,
    /// The backup.
    pub source: RestoreSource,
    /// Whether volumes with files may be replaced.
    pub overwrite: bool,
    /// Whether a newer package version may have written the backup.
    pub allow_newer: bool,
    /// Its step.
    pub step: RestoreStep,
    /// The application that loads the backup, if that is a dump.
    pub dump_application: Option<Name>,
    /// Why its last attempt has failed, with the way out.
    pub failure: Option<String>,
    /// The host's volumes before the exchange; `None` if the restore cannot be undone.
    pub earlier: Added<1724, Option<Vec<EarlierVolume>>>,
    /// Those of its volumes that are younger than the source. Their data is set aside, and their next job creates them anew.
    pub set_aside: Added<1870, Vec<VolumeId>>,
    /// Whether the jobs keep their orders, and the host stops them itself. It would otherwise forget the version to which it
    /// has fallen back.
    pub keeps_jobs: Added<1871, bool>,
}

/// A restore with its volumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreSet<'a> {
    /// The deployment, and the host that gets the data.
    pub key: BackupKey,
    /// The restore.
    pub restore: &'a Restore,
    /// Its volumes; at least one.
    pub volumes: Vec<&'a VolumeKey>,
    /// See [`StoredVolume::failed_restore`].
    pub has_ended: bool,
}

/// The result of a host's last step. Variants are appended only.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RestoreProgress {
    /// The backup is on the host, and its digests are right.
    Fetched {
        /// The backup that the host has chosen.
        backup: String,
        /// The instant of its data.
        time: Timestamp,
        /// The package version that had written it.
        version: Version,
        /// Its volumes.
        volumes: Vec<VolumeId>,
        /// See [`Restore::dump_application`].
        dump_application: Option<Name>,
    },
    /// The volumes are ready for the dump.
    Emptied,
    /// The data is back.
    Done,
    /// A step has failed for this reason.
    Failed(String),
    /// A volume has files, which the restore may not replace.
    NotEmpty,
    /// The download continues, so an earlier failure has passed.
    Fetching,
    /// The earlier data is back.
    #[serde(serialize_with = "crate::added_variant::<17, _>")]
    Undone,
}

/// A command about restores. Variants are appended only.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RestoreCommand {
    /// Declare a host lost, bar its machine, and restore its volumes.
    ReplaceHost(ReplaceHost),
    /// Restore a deployment's volumes on a host. This takes the place of a restore that is under way.
    Begin {
        /// The deployment, and the host that gets the data.
        key: BackupKey,
        /// The id of the backup; `None` for the newest one of the data.
        backup: Option<String>,
        /// See [`Restore::allow_newer`].
        allow_newer: bool,
        /// Further choices.
        options: Added<1725, RestoreOptions>,
    },
    /// End a restore, and return to the earlier data. Data that was lost stays lost.
    Cancel(BackupKey),
    /// An agent's report.
    Report {
        /// The deployment and the reporting host.
        key: BackupKey,
        /// [`Restore::id`].
        id: Revision,
        /// The result.
        progress: RestoreProgress,
    },
    /// Give a host to the machine that joined in a lost history: see [`State::is_lost_successor`].
    Adopt {
        /// Tenant.
        tenant: Name,
        /// Host.
        host: Name,
        /// SHA-256 of the machine's proven key.
        agent_key: crate::Digest,
        /// When its certificate was issued.
        issued_at: Timestamp,
    },
    /// Restore copies from before an update, on clusters that get the deployment's present spec at once.
    ReturnCopies(
        #[serde(serialize_with = "crate::common::added::added_value::<17, _, _>")]
        crate::ReturnCopies,
    ),
}

impl RestoreSet<'_> {
    /// See [`Restore::keeps_jobs`].
    pub(crate) fn keeps_jobs_on(&self, host: &Name) -> bool {
        *self.restore.keeps_jobs && self.key.host == *host
    }
}

impl StoredVolume {
    /// Its restore, also if that has failed and ended.
    pub fn shown_restore(&self) -> Option<&Restore> {
        self.restore.as_deref().or(self.failed_restore.as_deref())
    }
}

/// The restores among these rows, with those that have ended.
fn all_sets<'a>(
    rows: impl Iterator<Item = (&'a VolumeKey, &'a StoredVolume)>,
) -> impl Iterator<Item = RestoreSet<'a>> {
    let mut all = BTreeMap::new();
    for (volume, row) in rows {
        let Some(restore) = row.shown_restore() else { continue };
        let (key, has_ended) = (BackupKey::of(volume), row.restore.is_none());
        let set = RestoreSet { key: key.clone(), restore, volumes: Vec::new(), has_ended };
        all.entry((key, has_ended)).or_insert(set).volumes.push(volume);
    }
    all.into_values()
}

/// The restores among these rows that are under way.
fn sets<'a>(rows: impl Iterator<Item = (&'a VolumeKey, &'a StoredVolume)>) -> Vec<RestoreSet<'a>> {
    all_sets(rows).filter(|set| !set.has_ended).collect()
}

impl State {
    /// The copies of a deployment's volumes on one cluster.
    pub fn volumes_in<'a>(
        &'a self,
        tenant: &Name,
        deployment: &Name,
        cluster: &Name,
    ) -> impl Iterator<Item = (&'a VolumeKey, &'a StoredVolume)> + use<'a> {
        let first =
            VolumeKey { cluster: cluster.clone(), ..VolumeKey::first(tenant, Some(deployment)) };
        self.volumes.range(first.clone()..).take_while(move |(key, _)| {
            (&key.cluster, &key.deployment, &key.tenant)
                == (&first.cluster, &first.deployment, &first.tenant)
        })
    }

    /// The restores that a host has to carry out.
    pub fn restores_on(&self, tenant: &Name, host: &Name) -> Vec<RestoreSet<'_>> {
        sets(self.volumes_on(tenant, host).take_while(|_| !self.index.restoring.is_empty()))
    }

    /// The restores of a deployment on one cluster.
    pub fn restores_in(
        &self,
        tenant: &Name,
        deployment: &Name,
        cluster: &Name,
    ) -> Vec<RestoreSet<'_>> {
        let first =
            VolumeKey { cluster: cluster.clone(), ..VolumeKey::first(tenant, Some(deployment)) };
        let keys = self.index.restoring.range(first..).take_while(|key| {
            (&key.cluster, &key.deployment, &key.tenant) == (cluster, deployment, tenant)
        });
        sets(keys.filter_map(|key| Some((key, self.volumes.get(key)?))))
    }

    /// The restores of a tenant, or of one of its deployments, with those that have failed and ended.
    pub fn restores_of(&self, tenant: &Name, deployment: Option<&Name>) -> Vec<RestoreSet<'_>> {
        let keys = self.index.restoring.range(VolumeKey::first(tenant, deployment)..);
        let keys = keys.take_while(|key| {
            key.tenant == *tenant && deployment.is_none_or(|name| key.deployment == *name)
        });
        all_sets(keys.filter_map(|key| Some((key, self.volumes.get(key)?)))).collect()
    }

    /// The restore of a deployment on one host.
    pub fn restore_at(&self, key: &BackupKey) -> Option<RestoreSet<'_>> {
        let all = self.restores_in(&key.tenant, &key.deployment, &key.cluster);
        all.into_iter().find(|set| set.key == *key)
    }

    /// The copies whose users have to stop before a restore fills this one.
    pub(crate) fn displaced_copies(&self, key: &VolumeKey) -> Vec<&VolumeKey> {
        let is_separate = self.is_per_host(key);
        let all = self.copies_of(key.clone()).map(|(copy, _)| copy);
        all.filter(|copy| !is_separate || copy.host == key.host).collect()
    }

    /// The last step that the host may take now.
    pub fn allowed_step(&self, set: &RestoreSet<'_>) -> RestoreStep {
        let is_used = |copy: &VolumeKey| {
            // A `replace` job that waits for its data cannot confirm its end, and may run twice.
            let may_overlap = |job: &JobKey| {
                !self.is_before(18) && copy.host != set.key.host && crate::is_placeable(self, job)
            };
            // The agent scales a chart to zero itself.
            let is_own_claim = copy.id.claim().is_some() && copy.host == set.key.host;
            !set.keeps_jobs_on(&copy.host) && !is_own_claim && !self.users_of_volume(copy).all(may_overlap)
                || self.task_with_volume(copy).is_some()
                // An update has given it the folder during the download, and it is being stopped.
                || copy.host == set.key.host
                    && self.other_users_of_folder(copy).any(|(_, user)| !user.scheduled.active)
        };
        let mut copies = set.volumes.iter().flat_map(|key| self.displaced_copies(key));
        match set.restore.step {
            RestoreStep::Exchange | RestoreStep::Undo if copies.any(is_used) => RestoreStep::Fetch,
            step => step,
        }
    }
}
