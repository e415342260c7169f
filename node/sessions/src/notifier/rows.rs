//! The facts of rows on whose changes sessions wake.

use model::{Name, RolloutPhase, Row, RowChange};
use std::collections::BTreeSet;

/// A host's report since a restore, and whether it is given up.
pub(super) fn data_report(row: &Option<Row>) -> (model::Revision, &[model::NewerJob], bool) {
    let Some(Row::Host(host)) = row else { return Default::default() };
    (
        *host.reported_for,
        &host.newer_jobs,
        host.declared_lost || host.state == model::HostState::Untrusted,
    )
}

/// The addresses from which the other hosts of its cluster accept a host.
pub(super) fn listed_addresses(row: &Option<Row>) -> Vec<&str> {
    let Some(Row::Host(host)) = row else { return Vec::new() };
    host.accepted_addresses()
}

/// The number of backup repositories that a tenant has given up after thefts.
pub(super) fn retired(row: &Option<Row>) -> u32 {
    let Some(Row::Tenant(tenant)) = row else { return 0 };
    tenant.thefts.iter().flat_map(|thefts| thefts.retired_repositories.values()).sum()
}

/// The site of whose `downloadRate` a host takes a share.
pub(super) fn site_share(row: &Option<Row>) -> Option<&Name> {
    let Some(Row::Host(host)) = row else { return None };
    host.site.as_ref().filter(|_| host.state == model::HostState::Onboarded)
}

/// Whether an update waits for a window or a rehearsal, so that its hosts download its images.
pub(super) fn is_queued(row: &Option<Row>) -> bool {
    matches!(row, Some(Row::DeploymentCluster(part)) if part.queued.is_some())
}

/// The spec that later waves download. Each wave counts, because the gate may have admitted the version for it.
pub(super) fn prefetched(row: &Option<Row>) -> Option<(model::Revision, u32)> {
    let Some(Row::Deployment(row)) = row else { return None };
    let wave = row.rollout.as_ref().filter(|_| row.fetches_ahead())?.wave;
    Some((row.workload_revision, wave))
}

/// Whether a change of a deployment may begin, replace or end the rehearsals of its queued clusters.
pub(super) fn changes_rehearsals(change: &RowChange) -> bool {
    let [before, after] = [&change.before, &change.after].map(|row| {
        let Some(Row::Deployment(row)) = row else { return None };
        let rollout = row.rollout.as_ref().filter(|_| *row.spec.strategy.rehearse)?;
        let is_halted = matches!(rollout.phase, RolloutPhase::Paused | RolloutPhase::Held);
        Some((
            row.meta.generation,
            row.workload_revision,
            is_halted,
            *rollout.resumes,
            *rollout.now,
        ))
    });
    before != after
}

/// The parts of the terms for copies before updates and for drills that can change without a job.
pub(super) fn copy_terms(row: &Option<Row>) -> Option<(model::BeforeUpdate, bool, bool, u64)> {
    let Some(Row::Deployment(row)) = row else { return None };
    let strategy = &row.spec.strategy;
    let deadline = strategy.progress_deadline();
    Some((*strategy.before_update, *strategy.restore_data, row.rollout.is_none(), deadline))
}

pub(super) fn routed_by(row: &Option<Row>) -> Option<&Name> {
    let Some(Row::Object(object)) = row else { return None };
    let model::ObjectSpec::Route(route) = &object.spec else { return None };
    Some(&route.deployment)
}

pub(super) fn members_of(row: &Option<Row>) -> BTreeSet<&Name> {
    match row {
        Some(Row::Cluster(cluster)) => cluster.spec.members.iter().collect(),
        _ => BTreeSet::new(),
    }
}

/// The step of a volume's restore. A server is not ready while it loads a dump.
pub(super) fn restore_step(row: &Option<Row>) -> Option<model::RestoreStep> {
    let Some(Row::Volume(volume)) = row else { return None };
    volume.restore.as_deref().map(|restore| restore.step)
}

/// The revision of the spec that a deployment has on a cluster.
pub(super) fn spec_of(row: &Option<Row>) -> Option<model::Revision> {
    let Some(Row::DeploymentCluster(part)) = row else { return None };
    Some(*part.runs)
}
