//! Chooses the clusters of the next wave, for updates and for restarts.

use crate::{Name, State, Targets, Wave, WaveClusters, state::index::DeploymentClusterKey};

/// The clusters that a change has not reached.
pub(crate) struct PendingClusters<'a> {
    /// All of them.
    pub(crate) rest: Vec<&'a DeploymentClusterKey>,
    /// Those that can prove the change, the best first.
    pub(crate) proving: Vec<&'a DeploymentClusterKey>,
    /// This many of `proving` are in the next wave, whatever its size.
    pub(crate) touched: usize,
    /// The number of clusters that it has reached.
    pub(crate) done: usize,
    /// Whether one of those has proven it.
    pub(crate) proven: bool,
    /// Whether waves wait for their approval. They do not for a restart.
    pub(crate) has_approvals: bool,
}

impl WaveClusters {
    /// The clusters, unless the rollout chooses them.
    pub(crate) fn targets(&self) -> Option<Targets> {
        match self {
            Self::Count(_) | Self::Percent(_) => None,
            Self::Selector(labels) => Some(Targets::Selector(labels.clone())),
            Self::Canary(names) => Some(Targets::Clusters(names.clone())),
        }
    }
}

impl PendingClusters<'_> {
    /// The number and the clusters of the wave after `begun`. A wave without clusters is left out, unless it needs
    /// approval. Until a cluster has proven the change, only waves of the user's own choice go to more than one.
    pub(crate) fn next_wave(
        &self,
        state: &State,
        waves: &[Wave],
        begun: u32,
    ) -> Option<(u32, Vec<Name>)> {
        let own = if self.proven || begun == 0 { waves } else { &[] };
        for (wave, number) in own.iter().skip(begun as usize).zip(begun + 1..) {
            let clusters = self.members(state, wave);
            if !clusters.is_empty() {
                return Some((number, clusters));
            }
            if self.has_approvals && *wave.approval {
                // It takes its clusters once some are in contact.
                return (self.proven || self.size(wave) == 0).then_some((number, clusters));
            }
        }
        if !self.proven {
            // The clusters of this wave are out of contact, or it had none: another one has to prove the change.
            let clusters = self.first(1);
            return (!clusters.is_empty()).then_some((begun.max(1), clusters));
        }
        Some((waves.len() as u32 + 1, self.rest.iter().map(|at| at.2.clone()).collect()))
    }

    /// The most of `proving` that the wave after `begun` takes, unless more are touched.
    pub(crate) fn most_proving(&self, waves: &[Wave], begun: u32) -> usize {
        let mut sizes = waves.iter().skip(begun as usize).map(|wave| self.size(wave));
        sizes.find(|size| *size > 0).unwrap_or(1)
    }

    /// The number of `proving` that a wave asks for.
    fn size(&self, wave: &Wave) -> usize {
        match &wave.clusters {
            WaveClusters::Count(count) => *count as usize,
            WaveClusters::Percent(percent) => {
                let all = (self.done + self.rest.len()) * (*percent as usize);
                all.div_ceil(100).saturating_sub(self.done)
            }
            WaveClusters::Selector(_) | WaveClusters::Canary(_) => 0,
        }
    }

    fn members(&self, state: &State, wave: &Wave) -> Vec<Name> {
        let Some(wanted) = wave.clusters.targets() else { return self.first(self.size(wave)) };
        let chosen = self.rest.iter().filter(|at| {
            state.cluster(&at.0, &at.2).is_some_and(|cluster| wanted.includes(&at.2, cluster))
        });
        chosen.map(|at| at.2.clone()).collect()
    }

    fn first(&self, count: usize) -> Vec<Name> {
        self.proving.iter().take(count.max(self.touched)).map(|at| at.2.clone()).collect()
    }
}
