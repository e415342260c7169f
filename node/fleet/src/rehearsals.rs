//! Lists the last rehearsals of each deployment and host, and those that are open.

use crate::FleetView;
use api::{
    convert::{
        rehearsal::{kind_to_proto, result_to_proto},
        time_to_proto,
    },
    v1::{self, RehearsalEntry, rehearsal_entry::State as EntryState},
};
use model::{BackupKey, Deployment, Name, RehearsalKind, RehearsalOutcome, RolloutPhase};
use std::collections::BTreeSet;

/// An entry without a result: `waiting` for the request with an id, or `not_rehearsed` for a reason.
pub fn request_entry(
    key: &BackupKey,
    kind: RehearsalKind,
    request: Result<u64, String>,
) -> RehearsalEntry {
    let state = if request.is_ok() { EntryState::Waiting } else { EntryState::NotRehearsed };
    RehearsalEntry {
        deployment: key.deployment.to_string(),
        cluster: key.cluster.to_string(),
        host: key.host.to_string(),
        kind: kind_to_proto(kind),
        state: state.into(),
        id: request.as_ref().map_or(0, |id| *id),
        message: request.err().unwrap_or_default(),
        ..Default::default()
    }
}

impl FleetView<'_> {
    /// The hosts that may have entries, in key order.
    pub fn rehearsal_keys(self, only: Option<&Name>) -> BTreeSet<BackupKey> {
        let Self { state, tenant, .. } = self;
        let recorded = state.backups_of(tenant, only, None);
        let mut keys = BTreeSet::from_iter(recorded.map(|(key, _)| key.clone()));
        // The first rehearsal of an update has no record yet.
        let rows = state.deployments_of(tenant).filter(|row| *row.spec.strategy.rehearse);
        let names =
            rows.map(|row| &row.meta.name).filter(|own| only.is_none_or(|only| only == *own));
        let parts = names.flat_map(|name| state.deployment_clusters_of(tenant, name));
        for (at, _) in parts.filter(|(_, part)| part.queued.is_some()) {
            let hosts = state.cluster(tenant, &at.2).into_iter().flat_map(|row| &row.spec.members);
            keys.extend(hosts.map(|host| {
                let (tenant, deployment, cluster) = at.clone();
                BackupKey { tenant, deployment, cluster, host: host.clone() }
            }));
        }
        keys
    }

    /// Names a queued cluster of an update that is being rehearsed, with its wait.
    pub(crate) fn rehearsing(self, row: &Deployment) -> Option<String> {
        let rollout = row.rollout.as_deref().filter(|_| *row.spec.strategy.rehearse)?;
        let mut parts = self.state.deployment_clusters_of(self.tenant, &row.meta.name);
        let (at, wait) = parts.find_map(|(at, part)| Some((at, part.queued.as_deref()?)))?;
        (rollout.phase != RolloutPhase::Paused).then(|| format!("cluster {}: {}", at.2, wait.text))
    }

    /// The open request of a kind, or else the last result, with its output.
    pub fn rehearsal(self, key: &BackupKey, kind: RehearsalKind) -> Option<RehearsalEntry> {
        let Self { state, tenant, .. } = self;
        let record = state.backups.get(key);
        let known = record.map(|record| &record.rehearsals.0);
        let open = match kind {
            RehearsalKind::Restore => known?.drill.map(|request| request.0),
            RehearsalKind::Plan => known?.plan.as_deref().map(|(request, ..)| request.0),
            RehearsalKind::Update => state.wanted_rehearsal(key, kind).map(|order| order.id),
        };
        let (is_drill, is_update) = (kind == RehearsalKind::Restore, kind == RehearsalKind::Update);
        let passed_at = known.and_then(|known| known.restore_passed_at).filter(|_| is_drill);
        let passed_at = passed_at.and_then(time_to_proto);
        if let Some(id) = open {
            let message = state.host_rehearsal_obstacle(key, kind).unwrap_or_default().to_owned();
            let entry = request_entry(key, kind, Ok(id));
            if kind == RehearsalKind::Plan && known?.open_plan(self.now).is_none() {
                let message = "the request has expired".to_owned();
                return Some(RehearsalEntry { id, ..request_entry(key, kind, Err(message)) });
            }
            return Some(RehearsalEntry { message, passed_at, holds_rollout: is_update, ..entry });
        }
        let Some((result, time)) = known?.results.get(&kind) else {
            let (_, policy) = state.backup_policy_of(tenant, &key.deployment)?;
            state
                .backup_target(tenant, key.clone())
                .filter(|_| is_drill && policy.rehearse.is_some())?;
            let reason = state.rehearsal_obstacle(key, kind);
            let reason = reason.unwrap_or_else(|| "no scheduled drill has ended yet".to_owned());
            return Some(request_entry(key, kind, Err(reason)));
        };
        let row = state.deployment(tenant, &key.deployment);
        let row = row.filter(|_| is_update && result.outcome != RehearsalOutcome::Passed);
        let failed_on = row.and_then(|row| state.failed_rehearsal(tenant, row));
        let v1::RehearsalResult { outcome, message, checked, left_out, output, .. } =
            result_to_proto(result);
        Some(RehearsalEntry {
            state: outcome,
            message,
            version: result.version.clone(),
            backup: result.backup.clone(),
            time: time_to_proto(*time),
            restore_ms: result.restore_ms,
            checked,
            left_out,
            passed_at,
            output,
            holds_rollout: failed_on.as_ref() == Some(&key.cluster),
            ..request_entry(key, kind, Ok(result.id))
        })
    }
}
