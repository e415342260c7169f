//! The verdict on a restore of volumes, which concerns one cluster and accepts any version there.

use super::verdict;
use crate::FleetView;
use api::v1::{
    AwaitedChange, Verdict, VerdictReason as Reason,
    VerdictState::{Done, Failed, Working},
};
use model::{Deployment, Job, JobKey, Name, Phase, Placement};

/// Whether no further attempt follows. After a fallback, the earlier version may still be starting.
fn has_given_up(copy: &Placement) -> bool {
    copy.current.as_ref().is_some_and(|current| {
        copy.scheduled.active
            && current.phase == Phase::Failed
            && current.order == copy.scheduled.revision
            && current.spec_revision == copy.scheduled.workload.spec_revision
    })
}

impl FleetView<'_> {
    pub(super) fn of_restore(self, row: &Deployment, change: &AwaitedChange) -> Verdict {
        let (state, tenant, name) = (self.state, self.tenant, &row.meta.name);
        let cluster = Name::new(&change.cluster).ok().filter(|cluster| {
            state.target(tenant, row, cluster).is_some() && !row.spec.is_stopped_on(cluster)
        });
        let Some(cluster) = cluster else {
            let text = format!("deployment {name} is not meant to run on {}", change.cluster);
            return verdict(Done, Reason::Stopped, text);
        };
        let restores = state.restores_in(tenant, name, &cluster);
        if let Some(set) = restores.iter().find(|set| set.restore.id.0 == change.revision) {
            return verdict(Working, Reason::Waiting, state.restore_text(set));
        }
        let has_got_data = |host: &Name| {
            let mut all = state.volumes_in(tenant, name, &cluster);
            all.any(|(at, copy)| at.host == *host && copy.used.0 > change.revision)
        };
        let is_down = |(key, job): &(&JobKey, &Job)| {
            let is_settled = |copy: &Placement| {
                if self.is_lost(&copy.host) {
                    // As in other waits it does not count, unless it has the data or is about to follow that.
                    return !has_got_data(&copy.host) && !model::is_placeable(state, key);
                }
                copy.current.as_ref().is_some_and(|current| {
                    current.phase == Phase::Running && current.stable || *current.still_ready
                })
            };
            job.active
                && !job.placements.iter().any(|copy| copy.scheduled.active && is_settled(copy))
                && !state.is_covered_by_earlier_version(key, job)
        };
        let down = state.jobs_of_deployment_cluster(tenant, name, &cluster).filter(is_down);
        let down = down.map(|(key, job)| (job.placements.iter().any(has_given_up), key));
        match down.max() {
            None => verdict(Done, Reason::Running, format!("deployment {name} runs on {cluster}")),
            Some((true, key)) => verdict(
                Failed,
                Reason::JobFailed,
                format!("the data is back, but job {key} failed"),
            ),
            Some((false, key)) => {
                let text = format!("the data is back, but job {key} does not run yet");
                verdict(Working, Reason::Waiting, text)
            }
        }
    }
}
