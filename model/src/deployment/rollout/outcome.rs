//! The evidence that the clusters of a wave give together.

use super::{evidence::UpdateEvidence, removal::Removals};
use crate::{
    Deployment, DeploymentCluster, PlantedBug, State, Timestamp, state::index::DeploymentClusterKey,
};

type Part<'a> = (&'a DeploymentClusterKey, &'a DeploymentCluster);

/// The evidence of all awaited clusters, once there is no job left to wait for.
#[derive(Default)]
pub(super) struct WaveOutcome {
    /// Some cluster runs the update.
    pub(super) runs: bool,
    /// Some cluster runs the update, and none of the jobs that it removes.
    pub(super) is_proven: bool,
    /// Some jobs are on hosts out of contact. They do not hold the others up, but prove nothing.
    pub(super) has_dark: bool,
    /// Some cluster has downloaded beyond the progress deadline, and does not run the update yet.
    pub(super) has_slow: bool,
    /// The link of some host has just broken during its download.
    pub(super) has_break: bool,
    /// The update removes something from one of the clusters.
    pub(super) removes: bool,
}

impl WaveOutcome {
    pub(super) fn of(
        state: &State,
        row: &Deployment,
        removals: &Removals<'_>,
        awaited: Vec<Part<'_>>,
        now: Timestamp,
    ) -> Option<Self> {
        if PlantedBug::NextWaveTooEarly.is_planted() {
            return Some(Self { runs: true, is_proven: true, ..Self::default() });
        }
        // Those that are probably not settled come first, so that a wave under way costs one proof.
        let (busy, calm): (Vec<_>, Vec<_>) =
            awaited.into_iter().partition(|part| part.1.counts.pending > 0);
        let mut all = Self::default();
        for part in busy.into_iter().chain(calm) {
            let proof = UpdateEvidence::in_wave(state, row, part);
            if *part.1.slow && !proof.is_settled() {
                all.has_slow = true;
                continue;
            }
            if !proof.is_settled() || removals.is_awaited(part.0, now) {
                return None;
            }
            all.runs |= proof.holds();
            all.is_proven = all.is_proven || proof.holds() && removals.is_complete(part.0);
            all.has_dark |= proof.dark > 0;
            all.has_break |= proof.dark > 0 && state.has_download_break(part.0, now);
            all.removes = all.removes || removals.affects(part.0);
        }
        Some(all)
    }
}
