//! A job starts on empty or older data only after a command that said so, or by the failover that its policy asks for.
//! Unless that command was about the data itself, the state has shown the loss.
//!
//! The check counts the writes to each volume on the disks themselves. A restore takes nothing of its knowledge back.

pub(super) mod backups;

use super::{OracleResult, volumes::is_given_up};
use crate::model_only::disks::{DiskCopy, Disks};
use model::{
    ApplyResult, Command, JobKey, Name, OnDisconnect, RestoreCommand, Revision, Slot, State,
    VolumeCommand, VolumeKey, Workload,
};
use std::collections::BTreeMap;

/// The copy with all writes to a volume.
#[derive(Clone, Debug)]
struct Newest {
    host: Name,
    writes: u64,
    /// The assignment of its last writer.
    since: Revision,
}

/// The history of all volumes.
#[derive(Clone, Debug, Default)]
pub(crate) struct DataHistory {
    /// The keys have the tenant in place of a host.
    newest: BTreeMap<VolumeKey, Newest>,
    /// The last revision at which a job was allowed to leave each copy.
    released_at: BTreeMap<VolumeKey, Revision>,
    /// The last revision at which the loss of each volume was shown or decided. The keys are those of `newest`.
    known_at: BTreeMap<VolumeKey, Revision>,
    /// The last revision before a restore of the control plane.
    restored_at: Revision,
    revision: Revision,
}

fn anywhere(key: &VolumeKey) -> VolumeKey {
    VolumeKey { host: key.tenant.clone(), ..key.clone() }
}

/// Whether an entry is an operator's decision on the data of a volume.
fn decides_on(key: &VolumeKey, command: &Command, applied: &ApplyResult) -> bool {
    let (Command::Volume(command), Ok(_)) = (command, &applied.outcome.result) else {
        return false;
    };
    match &**command {
        VolumeCommand::Choose(chosen) => anywhere(chosen) == anywhere(key),
        VolumeCommand::Restore(own) => matches!(&**own, RestoreCommand::ReplaceHost(request)
            if request.tenant == key.tenant && request.empty.contains(&key.to_string())),
        _ => false,
    }
}

impl DataHistory {
    /// Notes the copies that jobs may leave in the state after an entry.
    pub(super) fn follow(&mut self, state: &State, command: &Command, applied: &ApplyResult) {
        self.revision = state.globals.revision;
        let newest = self
            .newest
            .iter()
            .map(|(key, newest)| VolumeKey { host: newest.host.clone(), ..key.clone() });
        for key in newest.chain(state.volumes.iter().map(|(key, _)| key.clone())) {
            let VolumeKey { tenant, deployment, cluster, host, .. } = key.clone();
            let copy = state.volumes.get(&key);
            let is_decided = copy
                .is_some_and(|copy| copy.deleting || state.is_given_up(&key, copy))
                || decides_on(&key, command, applied);
            // No job misses the data of a deleted host while its deployment is not on the cluster.
            let at = (tenant.clone(), deployment.clone(), cluster.clone());
            let is_unwanted = copy.is_none() && !state.deployment_clusters.contains(&at);
            if is_decided || is_unwanted || state.open_loss(&key).is_some() {
                self.known_at.insert(anywhere(&key), self.revision);
            }
            let policies =
                state.jobs_of_deployment_cluster(&key.tenant, &key.deployment, &key.cluster);
            let mut policies = policies.map(|(_, job)| job.workload.on_disconnect);
            let policy = policies.find(|policy| *policy != OnDisconnect::KeepRunning);
            let job = JobKey {
                tenant,
                application: deployment.clone(),
                deployment,
                cluster,
                slot: Slot::Partition(0),
            };
            if is_given_up(state, &job, &host, policy.unwrap_or(OnDisconnect::KeepRunning))
                || copy.is_some_and(|copy| copy.is_lost())
                || is_decided
            {
                self.released_at.insert(key.clone(), self.revision);
            }
        }
    }

    /// Notes a restore of the control plane. It knows no loss of the lost history, and no copy that has died since.
    pub(crate) fn rewind(&mut self, disks: &Disks) {
        self.restored_at = self.revision;
        for (key, newest) in &self.newest {
            let key = VolumeKey { host: newest.host.clone(), ..key.clone() };
            if !disks.contains_key(&key) {
                self.released_at.insert(key, self.revision);
            }
        }
    }

    /// Notes that a job runs on a copy after a restore. Doubt stops no such job, even if another copy is newer.
    pub(crate) fn runs_on(&mut self, key: &VolumeKey) {
        if let Some(newest) =
            self.newest.get(&anywhere(key)).filter(|newest| newest.host != key.host)
        {
            self.released_at
                .insert(VolumeKey { host: newest.host.clone(), ..key.clone() }, self.revision);
        }
    }

    /// Makes a copy the newest one, and returns its counter.
    pub(crate) fn write(&mut self, key: &VolumeKey, since: Revision) -> u64 {
        let writes = self.newest.get(&anywhere(key)).map_or(0, |newest| newest.writes) + 1;
        self.newest.insert(anywhere(key), Newest { host: key.host.clone(), writes, since });
        writes
    }

    /// Checks the start of a job on a copy, under an assignment and an order of these revisions.
    pub(crate) fn start(
        &mut self,
        (key, copy): (&VolumeKey, &mut DiskCopy),
        (assignment, order): (Revision, Revision),
        workload: &Workload,
    ) -> OracleResult {
        if let Some(newest) = self.newest.get(&anywhere(key)) {
            let released_at =
                self.released_at.get(&VolumeKey { host: newest.host.clone(), ..key.clone() });
            // A host that was given up follows its old order, and `replace` jobs have several copies.
            let is_leaving = copy.writes != newest.writes
                && order >= newest.since
                && workload.on_disconnect != OnDisconnect::Replace;
            let known_at = self.known_at.get(&anywhere(key)).copied().unwrap_or_default();
            let is_released = released_at.is_some_and(|at| *at >= newest.since);
            if is_leaving && !(is_released && known_at.max(self.restored_at) >= newest.since) {
                let Newest { host, writes, since } = newest;
                let lack = if is_released { "no loss was shown" } else { "nobody gave it up" };
                return Err(format!(
                    "starts on {} with {} writes to {key}, and {host} has {writes} since {since}: {lack}",
                    key.host, copy.writes
                ));
            }
            if assignment <= newest.since {
                return Ok(());
            }
        }
        copy.writes = self.write(key, assignment);
        Ok(())
    }
}
