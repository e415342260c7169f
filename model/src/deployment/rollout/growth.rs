//! The waves of a strategy that names none. After the first one, each is a multiple of all earlier ones together.
//!
//! Only clusters with something to lose count. Those that are stopped, out of contact or unaffected join the last wave.

use super::evidence::{UpdateEvidence, is_affected, is_reachable};
use crate::{
    Deployment, DeploymentCluster, Name, State,
    deployment::queue::WindowQueue,
    limits::{FIRST_SOAK_MS, SMALL_FLEET_MAX, WAVE_GROWTH},
    state::index::DeploymentClusterKey,
};

type Part<'a> = (&'a DeploymentClusterKey, &'a DeploymentCluster);

impl State {
    /// Whether the waves of a deployment's present change grow. A rollback is urgent, and its version has run before.
    pub(crate) fn has_growing_waves(&self, row: &Deployment) -> bool {
        !self.is_before(18)
            && row.spec.strategy.waves.is_empty()
            && (row.rolled_back_revisions().is_none()
                || row.spec.runs_like(row.stable_spec())
                || row.overtaken_like(&row.spec).is_some())
    }

    /// The soak that a wave gets by default, in a deployment with this many clusters.
    pub fn default_soak_ms(&self, row: &Deployment, wave: u32, clusters: usize) -> u64 {
        let soaks = wave == 1 && clusters > SMALL_FLEET_MAX && self.has_growing_waves(row);
        if soaks { FIRST_SOAK_MS } else { 0 }
    }
}

/// The size of the wave that follows once a change is on this many clusters.
pub(crate) fn wave_size(tried: usize) -> usize {
    tried.max(1) * WAVE_GROWTH
}

fn can_run(state: &State, row: &Deployment, at: &DeploymentClusterKey) -> bool {
    !row.spec.is_stopped_on(&at.2) && is_reachable(state, at)
}

/// Whether the update would restart jobs of a cluster now.
pub(super) fn is_exposed(state: &State, row: &Deployment, part: Part<'_>) -> bool {
    can_run(state, row, part.0) && is_affected(state, row, part)
}

/// The clusters of the next growing wave of an update: first those whose window is open, and among them the healthy ones.
pub(super) fn next_clusters(
    state: &State,
    row: &Deployment,
    queue: &WindowQueue<'_>,
    updated: &[Part<'_>],
    rest: &[Part<'_>],
) -> Vec<Name> {
    let size = wave_size(updated.iter().filter(|(at, _)| can_run(state, row, at)).count());
    let (mut exposed, mut best) = (Vec::new(), 0);
    for &(at, part) in
        rest.iter().filter(|part| rest.len() > size && is_exposed(state, row, **part))
    {
        let wait = queue.closed(&at.2).map(|wait| wait.until);
        let rank = (wait, !UpdateEvidence::of(state, row, (at, part)).holds());
        exposed.push((rank, &at.2));
        // The rank of a cluster is costly, so the search ends when no later one can get into the wave.
        best += usize::from(rank == (None, false));
        if best > size {
            break;
        }
    }
    if exposed.len() <= size {
        return rest.iter().map(|(at, _)| at.2.clone()).collect();
    }
    exposed.sort_unstable();
    exposed.into_iter().take(size).map(|(_, cluster)| cluster.clone()).collect()
}
