//! Keeps a changed secret from waiting with an update.
//!
//! Before the first wave, each spec that clusters still run gets a copy with the present secrets, one for each command. A
//! [`Restart`](crate::Restart) then takes them to that copy.

use super::RolloutPhase;
use crate::{Deployment, Maintenance, Name, Revision, State, Timestamp};

/// Whether the update of a deployment may wait for a person, a certificate, a rehearsal, a window or the end of a freeze.
pub(crate) fn update_waits(state: &State, tenant: &Name, row: &Deployment, now: Timestamp) -> bool {
    if state.is_before(18) || row.has_approval_ahead() {
        return row.has_approval_ahead();
    }
    let Some(rollout) = row.rollout.as_deref() else { return false };
    let waits_for_window = || {
        let (maintenance, strategy) = (Maintenance::new(state, tenant, now), &row.spec.strategy);
        let mut parts = state.deployment_clusters_of(tenant, &row.meta.name);
        parts.any(|(at, part)| {
            let cluster = state.cluster(tenant, &at.2).filter(|_| row.follows_updates(part));
            cluster.is_some_and(|cluster| {
                if *strategy.respect_maintenance {
                    return maintenance.of_cluster(cluster, true).is_some();
                }
                // An open window may close before the cluster's wave.
                !*strategy.ignore_windows && maintenance.has_window(cluster)
                    || maintenance.of_cluster(cluster, false).is_some()
            })
        })
    };
    !row.spec.runs_like(row.stable_spec())
        && (rollout.phase == RolloutPhase::Paused
            || *row.spec.strategy.rehearse && row.rolled_back_revisions().is_none()
            || state.is_barred(tenant, Some(row), &row.spec)
            || !*rollout.now && waits_for_window())
}

/// The revision of the next spec that needs a copy. A secret that came in one command with a generation belongs to the
/// update, and waits with it.
pub(crate) fn spec_to_renew(
    state: &State,
    tenant: &Name,
    row: &Deployment,
    now: Timestamp,
) -> Option<Revision> {
    let rollout = row.rollout.as_deref().filter(|rollout| *rollout.is_unused)?;
    let is_paused = rollout.phase == RolloutPhase::Paused;
    let notes = || row.revisions.iter().map(|earlier| &earlier.note.0).chain([&row.note.0]);
    let is_outdated = |revision| {
        let outdated = state.replaced_secrets(tenant, row, revision, None);
        outdated.iter().any(|old| notes().all(|note| *note.revision != old.until))
    };
    if rollout.phase == RolloutPhase::Held || is_paused && state.is_before(18) {
        return None;
    }
    if state.is_before(18) {
        return (row.has_approval_ahead() && is_outdated(rollout.stable)).then_some(rollout.stable);
    }
    // A value that has failed goes no further.
    if row.has_failed_renewal() {
        return None;
    }
    // The clusters that have the update get the secret in their waves, which only a pause holds up.
    let others =
        rollout.earlier.iter().filter(|other| is_paused || !other.spec.runs_like(&row.spec));
    let mut all = [rollout.stable].into_iter().chain(others.map(|other| other.revision));
    let has_copy = |revision| {
        let spec = row.spec_at(revision).1;
        rollout.renewals.iter().any(|copy| row.spec_at(*copy).1.runs_like(spec))
    };
    all.find(|revision| !has_copy(*revision) && is_outdated(*revision))
        .filter(|_| update_waits(state, tenant, row, now))
}
