//! Proposes what an agent reports about its volumes, and finds those that it has to delete.

use super::propose::persist;
use crate::sessions::{HostKey, Sessions};
use api::v1;
use consensus::Ledger;
use model::{
    Caller, Command, LEVEL_VOLUMES, State, VolumeCommand, VolumeKey, limits::HOST_VOLUMES_MAX,
};
use std::collections::BTreeSet;

/// Most volumes in one proposal, which keeps the command below 1 MiB.
const VOLUMES_AT_ONCE: usize = 256;

/// Reported volumes that are not proposed yet.
#[derive(Default)]
pub(super) struct ReportedVolumes {
    found: BTreeSet<VolumeKey>,
    deleted: BTreeSet<VolumeKey>,
}

impl ReportedVolumes {
    pub(super) fn is_empty(&self) -> bool {
        self.found.is_empty() && self.deleted.is_empty()
    }

    pub(super) fn add(&mut self, (tenant, host): &HostKey, report: &v1::VolumeReport) {
        let key = |name: &String| VolumeKey::parse(tenant, name, host);
        let room = |keys: &BTreeSet<VolumeKey>| HOST_VOLUMES_MAX.saturating_sub(keys.len());
        for deleted in report.deleted.iter().filter_map(key).take(room(&self.deleted)) {
            self.found.remove(&deleted);
            self.deleted.insert(deleted);
        }
        self.found.extend(report.found.iter().filter_map(key).take(room(&self.found)));
    }

    /// Proposes what the state lacks. Every session begins with all volumes, and mostly there is nothing.
    pub(super) async fn propose<L: Ledger>(
        mut self,
        sessions: &Sessions<L>,
        (tenant, host): &HostKey,
    ) {
        // The name of a folder does not tell `+` from `/`.
        let folder = |key: &VolumeKey| key.to_string().replace('+', "/");
        let known: Option<BTreeSet<String>> = sessions.context().ledger.read(|state| {
            let kept = state.volumes_on(tenant, host).filter(|(_, copy)| !copy.deleting);
            (state.globals.feature_level >= LEVEL_VOLUMES)
                .then(|| kept.map(|(key, _)| folder(key)).collect())
        });
        let Some(known) = known else { return };
        self.found.retain(|key| !known.contains(&folder(key)));
        // Deletions come first: a volume may have been created again since.
        while !self.is_empty() {
            let take = |keys: &mut BTreeSet<VolumeKey>| -> Vec<VolumeKey> {
                std::iter::from_fn(|| keys.pop_first()).take(VOLUMES_AT_ONCE).collect()
            };
            let deleted = take(&mut self.deleted);
            let found = if deleted.is_empty() { take(&mut self.found) } else { Vec::new() };
            let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
            let report = VolumeCommand::Report {
                tenant: tenant.clone(),
                host: host.clone(),
                found,
                deleted,
            };
            drop(persist(sessions, caller, Command::Volume(Box::new(report))).await);
        }
    }
}

/// The volumes whose deletion was requested, and that no job uses any more.
pub(super) fn deletions(state: &State, (tenant, host): &HostKey) -> Vec<v1::VolumeDeletion> {
    let all = state.volumes_on(tenant, host);
    let due = all.filter(|(key, copy)| {
        copy.deleting
            && state.users_of_volume(key).next().is_none()
            && state.task_with_volume(key).is_none()
    });
    due.map(|(key, copy)| v1::VolumeDeletion { name: key.to_string(), revision: copy.revision.0 })
        .collect()
}
