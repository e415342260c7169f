//! The wave of each cluster in an update, for people.

use super::rollout::wave_size;
use crate::{Deployment, DeploymentCluster, Name, RolloutPhase, State, WaveClusters};

/// A target cluster of a deployment, with its wave.
#[derive(Clone, Copy, Debug)]
pub struct WaveMember<'a> {
    /// Name of the cluster.
    pub cluster: &'a Name,
    /// The deployment there.
    pub part: &'a DeploymentCluster,
    /// Number of the wave; 0 without an update, or if the cluster is pinned.
    pub wave: u32,
    /// Whether it is to run the newest spec. If not, its wave is the expected one, or the one before it was rolled back.
    pub has_update: bool,
}

impl State {
    /// The target clusters of a deployment in order of their names. Later waves are a forecast: `rollout_step` chooses their
    /// clusters when they begin.
    pub fn waves_of(&self, tenant: &Name, row: &Deployment) -> Vec<WaveMember<'_>> {
        let held = row.rollout.as_deref().filter(|rollout| rollout.phase == RolloutPhase::Held);
        let parts =
            self.deployment_clusters_of(tenant, &row.meta.name).filter(|(_, part)| part.targeted);
        let mut all: Vec<_> = parts
            .map(|((.., cluster), part)| {
                let has_update = row.revision_on(part) == row.workload_revision;
                let had_update = held.is_some_and(|held| (1..=held.wave).contains(&*part.wave));
                let is_begun = has_update && row.rollout.is_some() || had_update;
                let wave = if is_begun { (*part.wave).max(1) } else { 0 };
                WaveMember { cluster, part, wave, has_update }
            })
            .collect();
        let Some(rollout) = row.rollout.as_deref() else { return all };
        // Pinned clusters are in no wave, and take no place in one.
        let is_pinned = |member: &&mut WaveMember<'_>| row.is_pinned(member.part);
        all.iter_mut().filter(is_pinned).for_each(|member| member.wave = u32::MAX);
        let runs = |member: &WaveMember<'_>| member.part.counts.running > 0;
        let waves = row.update_waves();
        for (wave, number) in waves.iter().zip(1..).skip(rollout.wave as usize) {
            let assigned = all.iter().filter(|member| member.wave > 0).count();
            let (most, wanted) = match &wave.clusters {
                WaveClusters::Count(count) => (*count as usize, None),
                WaveClusters::Percent(percent) => {
                    ((all.len() * *percent as usize).div_ceil(100).saturating_sub(assigned), None)
                }
                named => (usize::MAX, named.targets()),
            };
            // A cluster that does not run proves nothing, so it comes last if there is a choice.
            let has_choice = all.iter().any(|member| member.wave == 0 && runs(member));
            let fits = |member: &&mut WaveMember<'_>| match &wanted {
                Some(wanted) => self
                    .cluster(tenant, member.cluster)
                    .is_some_and(|cluster| wanted.includes(member.cluster, cluster)),
                None => runs(member) || !has_choice,
            };
            all.iter_mut()
                .filter(|member| member.wave == 0)
                .filter(fits)
                .take(most)
                .for_each(|member| member.wave = number);
        }
        let mut last = waves.len() as u32 + 1;
        if self.has_growing_waves(row) {
            let mut tried = all.iter().filter(|member| member.wave > 0).count();
            last = last.max(rollout.wave + 1);
            // The clusters of the present wave may still wait for their windows.
            for member in all.iter_mut().filter(|member| member.part.queued.is_some()) {
                (member.wave, tried) = (rollout.wave, tried + 1);
            }
            let mut left = all.iter().filter(|member| member.wave == 0 && runs(member)).count();
            while left > wave_size(tried) {
                let size = wave_size(tried);
                let next = all.iter_mut().filter(|member| member.wave == 0 && runs(member));
                next.take(size).for_each(|member| member.wave = last);
                (tried, left, last) = (tried + size, left - size, last + 1);
            }
        }
        all.iter_mut().filter(|member| member.wave == 0).for_each(|member| member.wave = last);
        all.iter_mut().filter(is_pinned).for_each(|member| member.wave = 0);
        all
    }
}
