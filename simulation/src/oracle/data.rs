//! A job starts on empty or older data only after a command that said so, or by the failover that its policy asks for.
//!
//! The check counts the writes to each volume on the disks themselves. A restore takes nothing of its knowledge back.

use super::{OracleResult, volumes::is_given_up};
use crate::model_only::disks::DiskCopy;
use model::{
    Command, JobKey, Name, OnDisconnect, Revision, Slot, State, VolumeCommand, VolumeKey, Workload,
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
    revision: Revision,
}

fn anywhere(key: &VolumeKey) -> VolumeKey {
    VolumeKey { host: key.tenant.clone(), ..key.clone() }
}

/// Whether the choice of a copy decides on this one. Jobs follow a shared volume with their own volumes.
fn is_settled_by(key: &VolumeKey, chosen: &VolumeKey) -> bool {
    let is_shared = matches!(chosen.id, model::VolumeId::Named(_));
    let id = if is_shared { &chosen.id } else { &key.id };
    *chosen == VolumeKey { id: id.clone(), ..anywhere(key) }
}

impl DataHistory {
    /// Notes the copies that jobs may leave in the state after an entry.
    pub(super) fn follow(&mut self, state: &State, command: &Command) {
        self.revision = state.globals.revision;
        let chosen = match command {
            Command::Volume(command) if let VolumeCommand::Choose(key) = &**command => {
                Some(anywhere(key))
            }
            _ => None,
        };
        let newest = self
            .newest
            .iter()
            .map(|(key, newest)| VolumeKey { host: newest.host.clone(), ..key.clone() });
        for key in newest.chain(state.volumes.iter().map(|(key, _)| key.clone())) {
            let VolumeKey { tenant, deployment, cluster, host, .. } = key.clone();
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
                || state.volumes.get(&key).is_some_and(|copy| copy.deleting)
                || chosen.as_ref().is_some_and(|chosen| is_settled_by(&key, chosen))
            {
                self.released_at.insert(key.clone(), self.revision);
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
            let is_allowed = copy.writes == newest.writes
                || order < newest.since
                || workload.on_disconnect == OnDisconnect::Replace
                || released_at.is_some_and(|at| *at >= newest.since);
            if !is_allowed {
                let Newest { host, writes, .. } = newest;
                return Err(format!(
                    "starts on {} with {} writes to {key}, and {host} has {writes}",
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
