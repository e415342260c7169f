//! The verdicts that concern pinned clusters.

use super::verdict;
use crate::FleetView;
use api::{
    v1::{
        AwaitedChange, Verdict, VerdictReason as Reason,
        VerdictState::{Done, Failed, NeedsPerson, Working},
        WaitGoal,
    },
    wording::for_people,
};
use model::{Deployment, DeploymentCluster, DeploymentState, Name, without_retry_note};

impl FleetView<'_> {
    /// The verdict on a pin, or on the rollback of one cluster. Other clusters do not count.
    pub(super) fn of_pin(self, row: &Deployment, change: &AwaitedChange) -> Verdict {
        let (name, cluster) = (&row.meta.name, Name::new(&change.cluster).ok());
        let found = cluster.as_ref().and_then(|cluster| {
            Some((cluster, row.pins.of(cluster)?, self.state.target(self.tenant, row, cluster)?))
        });
        let is_meant = |since: u64| change.revision == 0 || since <= change.revision;
        let Some((cluster, pin, part)) = found.filter(|(_, pin, _)| is_meant(pin.since.0)) else {
            let text = format!("deployment {name} no longer has that pin on {}", change.cluster);
            return verdict(Failed, Reason::Replaced, text);
        };
        if let Some(open) = self.of_returning_data(row, change, Some(cluster)) {
            return open;
        }
        if row.spec.is_stopped_on(cluster) {
            let text = format!("deployment {name} is not progressing: it is stopped on {cluster}");
            return verdict(NeedsPerson, Reason::Stopped, text);
        }
        let mut jobs = self.state.jobs_of_deployment_cluster(self.tenant, name, cluster);
        // A job that only the later version has must be gone too.
        let has_later_job = jobs.any(|(_, job)| {
            job.workload.spec_revision != pin.revision
                && job.placements.iter().any(|copy| !model::has_stopped(copy))
        });
        if part.state != DeploymentState::Running {
            return open_on(name, cluster, part);
        }
        if has_later_job {
            let text = format!("a job of the later version of {name} has yet to stop on {cluster}");
            return verdict(Working, Reason::Leaving, text);
        }
        let generation = row.spec_at(pin.revision).0;
        let text = format!("deployment {name} runs generation {generation} on {cluster}");
        verdict(Done, Reason::Running, text)
    }

    /// Completes the verdict on the other clusters. Pinned ones get secrets, replicas and starts, but no update.
    pub(super) fn with_pins(
        self,
        row: &Deployment,
        change: &AwaitedChange,
        of_others: Verdict,
    ) -> Verdict {
        let (name, goal) = (&row.meta.name, change.goal());
        if row.pins.is_empty()
            || matches!(goal, WaitGoal::Stop | WaitGoal::Restart | WaitGoal::Restore)
        {
            return of_others;
        }
        let again = Name::new(&change.cluster).ok().filter(|_| goal == WaitGoal::Update);
        let again = again.or_else(|| {
            let would_succeed = goal == WaitGoal::Update && of_others.state() == Done;
            would_succeed.then(|| self.failed_unpin(row)).flatten()
        });
        if let Some(cluster) = again
            && let Some(pin) = row.pins.of(&cluster)
        {
            let cause = match pin.failure.as_str() {
                "" => format!("by {}", pin.by),
                failure => {
                    format!("after a failure on {}", for_people(without_retry_note(failure)))
                }
            };
            let text = format!("deployment {name} is pinned again on {cluster} {cause}");
            return verdict(Failed, Reason::Held, text);
        }
        let is_everywhere = self.state.is_pinned_everywhere(self.tenant, row)
            && matches!(of_others.reason(), Reason::Running | Reason::Updating | Reason::JobFailed);
        if !is_everywhere && (of_others.state(), of_others.reason()) != (Done, Reason::Running) {
            return of_others;
        }
        let since = (goal != WaitGoal::Run).then_some(*row.note.revision);
        match self.state.unsettled_pin(self.tenant, row, since) {
            Some((cluster, part)) => open_on(name, &cluster, part),
            None if is_everywhere && goal != WaitGoal::Run => {
                let text = format!("no cluster gets the updates of {name}: all are pinned");
                verdict(NeedsPerson, Reason::Pinned, text)
            }
            None if is_everywhere && row.counts.running > 0 => {
                verdict(Done, Reason::Running, format!("deployment {name} runs"))
            }
            None => of_others,
        }
    }

    /// A cluster that has returned to its pin since the newest generation. Later ones pass it by like any pinned cluster.
    fn failed_unpin(self, row: &Deployment) -> Option<Name> {
        let (cluster, _) = row.pins.in_force().find(|(cluster, pin)| {
            !pin.failure.is_empty()
                && self.state.target(self.tenant, row, cluster).is_some_and(|part| {
                    let history = row.spec_history(Some(part));
                    history.last().is_some_and(|(since, _)| *since > *row.note.revision)
                })
        })?;
        Some(cluster.clone())
    }
}

fn open_on(name: &Name, cluster: &Name, part: &DeploymentCluster) -> Verdict {
    let status = for_people(&part.status.text);
    if part.state == DeploymentState::Error && !part.status.retryable {
        let text = format!("deployment {name} failed on the pinned cluster {cluster}: {status}");
        return verdict(Failed, Reason::JobFailed, text);
    }
    let status = match part.state {
        DeploymentState::Running => "its turn has not come, or a freeze holds it".to_owned(),
        _ => status,
    };
    let text = format!("deployment {name} waits for the pinned cluster {cluster}: {status}");
    verdict(Working, Reason::Waiting, text)
}
