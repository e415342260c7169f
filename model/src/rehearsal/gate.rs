//! Keeps a cluster in the queue of its wave until its hosts have rehearsed the update.

use super::{RehearsalKind, RehearsalOutcome, RehearsedVersion};
use crate::{
    BackupKey, Deployment, Name, State, WindowWait, deployment::rollout::is_affected,
    state::hash::portable_hash,
};

/// A result counts only for the same workloads, and until the rollout is resumed.
pub(super) fn update_id(row: &Deployment, subject: &RehearsedVersion) -> u64 {
    (attempt_of(row) << 32) | (portable_hash(subject) >> 32)
}

/// The upper half of an id. It tells the results of earlier updates apart without resolving the workloads of each host.
fn attempt_of(row: &Deployment) -> u64 {
    let resumes = row.rollout.as_ref().map(|rollout| *rollout.resumes);
    portable_hash(&(row.meta.uid, row.workload_revision, resumes)) >> 32
}

impl State {
    /// Whether the newest spec has to be rehearsed before a cluster gets it. Restarts, secrets and rollbacks must not wait.
    pub(super) fn needs_rehearsal(&self, tenant: &Name, row: &Deployment, cluster: &Name) -> bool {
        if !*row.spec.strategy.rehearse || row.spec.is_stopped_on(cluster) {
            return false;
        }
        let Some(part) = self.target(tenant, row, cluster) else { return false };
        let at = (tenant.clone(), row.meta.name.clone(), cluster.clone());
        let runs = row.revision_on(part);
        let running = row.spec_at(runs).1;
        // For a site that has missed the version which is taken back, a rollback is an update.
        let returns = row.rolled_back_revisions().is_some_and(|undone| undone.start <= runs)
            && row.pins.at(runs).is_none();
        let is_update = if running.runs_like(&row.spec) {
            part.awaits_labels(runs)
        } else {
            !returns && !self.differ_only_in_passwords(tenant, [running, &row.spec])
        };
        is_update && is_affected(self, row, (&at, part))
    }

    /// Whether a host of a cluster has rehearsed the present update. Only such a cluster can halt it.
    pub(crate) fn has_rehearsal_result(
        &self,
        tenant: &Name,
        row: &Deployment,
        cluster: &Name,
    ) -> bool {
        *row.spec.strategy.rehearse
            && self.backups_of(tenant, Some(&row.meta.name), Some(cluster)).any(|(_, record)| {
                let last = record.rehearsals.results.get(&RehearsalKind::Update);
                last.is_some_and(|(last, _)| last.id >> 32 == attempt_of(row))
            })
    }

    /// The wait of a cluster for its rehearsals, or the reason for which they halt the update.
    pub(crate) fn rehearsal_wait(
        &self,
        tenant: &Name,
        row: &Deployment,
        cluster: &Name,
    ) -> Result<Option<WindowWait>, String> {
        let here =
            self.cluster(tenant, cluster).filter(|_| self.needs_rehearsal(tenant, row, cluster));
        let (name, mut wait) = (&row.meta.name, None);
        for host in here.into_iter().flat_map(|here| &here.spec.members) {
            let (tenant, deployment) = (tenant.clone(), name.clone());
            let key =
                BackupKey { tenant, deployment, cluster: cluster.clone(), host: host.clone() };
            let plain = self.jobs_to_rehearse((&key, row), row.workload_revision);
            if plain.jobs.is_empty()
                || !plain.left_out.is_empty() && self.unrehearsed_change(self, &key).is_some()
            {
                continue;
            }
            let record = self.backups.get(&key);
            let last =
                record.and_then(|record| record.rehearsals.results.get(&RehearsalKind::Update));
            let last = last
                .filter(|(last, _)| last.id >> 32 == attempt_of(row))
                .filter(|(last, _)| last.id == update_id(row, &self.with_live_values(host, plain)));
            let Some((result, _)) = last else {
                let obstacle = self.host_rehearsal_obstacle(&key, RehearsalKind::Update);
                let cause = obstacle.map(|text| format!(": {text}")).unwrap_or_default();
                let text = format!("waiting for the rehearsal on host {host}{cause}");
                wait.get_or_insert(WindowWait::open_ended(&text));
                continue;
            };
            let verdict = match result.outcome {
                RehearsalOutcome::Passed => continue,
                RehearsalOutcome::Failed => "has failed",
                RehearsalOutcome::Inconclusive => "is inconclusive",
            };
            return Err(format!(
                "cluster {cluster}: the rehearsal on host {host} {verdict}: {}",
                result.message
            ));
        }
        Ok(wait)
    }

    /// The cluster whose rehearsal has paused an update. No other failure concerns a cluster that is still queued.
    pub fn failed_rehearsal(&self, tenant: &Name, row: &Deployment) -> Option<Name> {
        let cluster = row.rollout.as_ref().filter(|_| *row.spec.strategy.rehearse)?.failed_on()?;
        self.target(tenant, row, &cluster)?.queued.is_some().then_some(cluster)
    }
}
