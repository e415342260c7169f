//! `AdvanceTime`: applies the changes whose deadline has passed. Without any it changes nothing.

use super::{Decided, Decision, done};
use crate::{Assignment, DueItem, Event, JobKey, Name, limits::ITEMS_MAX, state::deadlines};
use std::collections::BTreeSet;

impl Decision<'_> {
    pub(super) fn advance_time(&mut self, tenant: &Name) -> Decided {
        self.need_tenant(tenant)?;
        let due = self.state.due_by(tenant, self.context.time);
        let due: Vec<DueItem> = due.take(self.steps.at_most(ITEMS_MAX)).cloned().collect();
        let (changed, earlier) = (!due.is_empty(), self.events.len());
        for due in due {
            match due {
                DueItem::Job(key) => self.advance_job(&key),
                DueItem::Deployment(deployment) => {
                    let row = self.state.deployment(tenant, &deployment);
                    // Its steps may yet find a target.
                    let is_complete = !self.state.is_in_steps(tenant, &deployment);
                    let grace = row.and_then(deadlines::of_grace).filter(|_| is_complete);
                    if grace.is_some_and(|at| at <= self.context.time) {
                        let tenant = tenant.clone();
                        self.emit(Event::DeploymentGraceEnded { tenant, deployment });
                    } else {
                        self.step_rollout(tenant, &deployment);
                        self.step_restart(tenant, &deployment);
                    }
                }
                DueItem::Task(key) => {
                    self.excuse_migration(&key);
                    self.advance_target(&key);
                }
                DueItem::Host(host) => {
                    self.emit(Event::HostGraceEnded { tenant: tenant.clone(), host });
                }
            }
        }
        // No row of the deployment has changed, so its actor would not look for the next step.
        let slowed = self.events.iter().skip(earlier).filter_map(|event| match event {
            Event::ClusterIsSlow { deployment, .. } => Some(deployment.clone()),
            // The wait for a lost host may be over.
            Event::JobDeadlineRenewed { key } | Event::JobStalled { key } => {
                let broken_at = self.state.download_broken_at(tenant, self.state.jobs.get(key)?);
                broken_at.map(|_| key.deployment.clone())
            }
            _ => None,
        });
        for deployment in slowed.collect::<BTreeSet<_>>() {
            self.step_rollout(tenant, &deployment);
        }
        done("", changed)
    }

    fn advance_job(&mut self, key: &JobKey) {
        let now = self.context.time;
        let Some(job) = self.state.jobs.get(key) else { return };
        let healthy: Vec<Assignment> = job
            .placements
            .iter()
            .filter(|placement| deadlines::of_placement(placement).is_some_and(|at| at <= now))
            .map(|placement| placement.assignment)
            .collect();
        // An operator may have given a slow update more time.
        let stated = deadlines::of_strategy(&self.state, key, &job.workload);
        if *job.progress_deadline_ms != stated {
            self.emit(Event::JobDeadlineChanged { key: key.clone() });
        }
        for assignment in healthy {
            self.emit(Event::JobStable { key: key.clone(), assignment });
        }
        let deadline = self.state.jobs.get(key).and_then(deadlines::of_progress);
        if deadline.is_some_and(|at| at <= now) && !self.excuse_job(key) {
            self.emit(Event::JobStalled { key: key.clone() });
        }
    }
}
