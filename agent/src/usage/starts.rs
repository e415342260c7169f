//! Follows the starts of jobs, to know which ones to measure, and to mark restarts, updates and OOM kills.

use std::collections::BTreeMap;
use std::mem::{replace, take};
use std::sync::Arc;

use model::{DriverKind, JobKey, Workload};

use super::record::{Mark, MarkKind};
use super::sample::{JobInfo, RunningJob};
use crate::agent_state::AgentState;
use crate::driver::{ExitReason, GuardPhase};
use crate::reconcile::ObservedJob;

/// The last start of a job.
struct Start {
    job: Arc<JobInfo>,
    at_ms: u64,
    workload: Option<Arc<Workload>>,
    is_running: bool,
    is_oom: bool,
    is_of_earlier_boot: bool,
}

impl Start {
    /// The mark for a start that follows this one. A boot has a mark of its own.
    fn mark_of(&self, next: &Self) -> Option<MarkKind> {
        let workloads = self.workload.as_ref().zip(next.workload.as_ref());
        if self.job.deployment != next.job.deployment {
            None
        } else if workloads.is_some_and(|(before, after)| !before.runs_like(after)) {
            Some(MarkKind::Update)
        } else {
            (!self.is_of_earlier_boot).then_some(MarkKind::Restart)
        }
    }
}

/// The last starts of all jobs.
#[derive(Default)]
pub(crate) struct JobStarts {
    starts: BTreeMap<JobKey, Start>,
    marks: Vec<Mark>,
    /// Whether the jobs that the agent found at its own start are known.
    has_begun: bool,
}

impl JobStarts {
    /// Compares the jobs with those of the last call. Returns whether the sampler has to be told.
    pub(crate) fn follow(
        &mut self,
        found: &BTreeMap<JobKey, ObservedJob>,
        state: &AgentState,
        now_ms: u64,
    ) -> bool {
        let mut is_changed = false;
        self.starts.retain(|key, start| {
            let is_found = found.get(key).is_some_and(|seen| seen.phase != GuardPhase::Prepared);
            is_changed |= !is_found && take(&mut start.is_running);
            is_found || state.job(key).is_some()
        });
        for (key, seen) in found.iter().filter(|(_, seen)| seen.phase != GuardPhase::Prepared) {
            is_changed |= self.note_start(key, seen, state, now_ms);
            let Some(start) = self.starts.get_mut(key) else { continue };
            let is_running = seen.release.is_none()
                && matches!(seen.phase, GuardPhase::Running | GuardPhase::Stopping);
            is_changed |= replace(&mut start.is_running, is_running) != is_running;
            let is_oom = seen.exit.as_ref().is_some_and(|exit| exit.reason == ExitReason::Oom);
            if is_oom && !replace(&mut start.is_oom, true) && self.has_begun {
                self.marks.push(Mark::at(MarkKind::OomKill, Some(start.job.clone()), now_ms));
                is_changed = true;
            }
        }
        self.has_begun = true;
        is_changed
    }

    /// Returns whether the start is new, or its deployment has become known.
    fn note_start(
        &mut self,
        key: &JobKey,
        seen: &ObservedJob,
        state: &AgentState,
        now_ms: u64,
    ) -> bool {
        // The order may already be that of a later deployment with the same name.
        let deployment = || {
            let order = state.job(key)?.order.as_ref()?;
            order.deployment.filter(|_| order.assignment == seen.assignment)
        };
        if let Some(start) = self.starts.get_mut(key)
            && start.at_ms == seen.started_at_boot_ms
        {
            let is_learned = start.job.deployment.is_none() && deployment().is_some();
            if is_learned {
                Arc::make_mut(&mut start.job).deployment = deployment();
            }
            return is_learned;
        }
        let workload = state.job(key).and_then(|job| Some(job.launch.as_ref()?.workload.clone()));
        let limits = workload
            .as_ref()
            .map_or([0, 0], |workload| [workload.limits.cpu_millis, workload.limits.memory_bytes]);
        let start = Start {
            job: Arc::new(JobInfo { key: key.clone(), deployment: deployment(), limits }),
            at_ms: seen.started_at_boot_ms,
            workload,
            is_running: false,
            is_oom: false,
            is_of_earlier_boot: seen.rebooted_at_boot_ms.is_some(),
        };
        if let Some(kind) = self.starts.get(key).and_then(|earlier| earlier.mark_of(&start)) {
            self.marks.push(Mark::at(kind, Some(start.job.clone()), now_ms));
        }
        self.starts.insert(key.clone(), start);
        true
    }

    /// The jobs with processes on this host. Charts have none.
    pub(super) fn running(&self) -> Vec<RunningJob> {
        let running = |start: &Start| RunningJob {
            job: start.job.clone(),
            started_at_ms: start.at_ms,
            is_wasm: start.workload.as_ref().is_some_and(|spec| spec.driver == DriverKind::Wasm),
        };
        self.starts.values().filter(|start| start.is_running).map(running).collect()
    }

    pub(super) fn take_marks(&mut self) -> Vec<Mark> {
        take(&mut self.marks)
    }
}

#[cfg(test)]
mod tests {
    use model::{
        Assignment, Digest, Name, OnDisconnect, Resources, Revision, ScheduledState, Slot, Uid,
    };

    use super::*;
    use crate::agent_state::{AcceptedOrder, StateRecord};
    use crate::driver::{JobExit, JobState};
    use crate::executor::observed_job;

    /// One job, as the main loop knows it.
    #[derive(Default)]
    struct Host {
        state: AgentState,
        starts: JobStarts,
    }

    fn key() -> JobKey {
        let [tenant, deployment, cluster, application] =
            ["acme", "shop", "north", "web"].map(|name| Name::new(name).unwrap());
        JobKey { tenant, deployment, cluster, application, slot: Slot::Partition(0) }
    }

    impl Host {
        /// Orders and launches an image. Each deployment has an assignment of its own number.
        fn launch(&mut self, deployment: u64, image: u8) {
            let workload = Arc::new(Workload {
                spec_revision: Revision(image.into()),
                version: "1.0.0".to_owned(),
                driver: DriverKind::Exec,
                num_partitions: 1,
                image: Digest([image; 32]),
                limits: Resources { cpu_millis: 100, memory_bytes: 0 },
                on_disconnect: OnDisconnect::KeepRunning,
                stop_grace_ms: 1_000,
                env: BTreeMap::new(),
                zones: Vec::new(),
                serving: Default::default(),
                process: Default::default(),
            });
            let (assignment, revision) = (Assignment(deployment), Revision(deployment));
            let scheduled = ScheduledState {
                ending: Default::default(),
                active: true,
                revision,
                workload: workload.clone(),
                ports: Default::default(),
            };
            let deployment = Some(Uid { revision, ordinal: 0 });
            let order = AcceptedOrder { assignment, scheduled, data_elsewhere: false, deployment };
            self.state.apply(&order.record(key()));
            let data_left_behind = false;
            self.state.apply(&StateRecord::Launched {
                key: key(),
                assignment,
                workload,
                data_left_behind,
            });
        }

        /// The marks after the agent has seen this start.
        fn sees(&mut self, deployment: u64, at_ms: u64, exit: Option<ExitReason>) -> Vec<MarkKind> {
            let state = JobState {
                phase: exit.map_or(GuardPhase::Running, |_| GuardPhase::Exited),
                started_at_boot_ms: at_ms,
                exit: exit.map(|reason| JobExit::because(reason, "")),
                ..JobState::prepared()
            };
            let seen = observed_job((Assignment(deployment), Revision(1)), &state);
            self.starts.follow(&BTreeMap::from([(key(), seen)]), &self.state, at_ms);
            self.starts.take_marks().into_iter().map(|mark| mark.kind).collect()
        }

        fn measured_deployments(&self) -> Vec<u64> {
            let running = self.starts.running().into_iter();
            running.map(|running| running.job.deployment.unwrap().revision.0).collect()
        }
    }

    #[test]
    fn each_kill_restart_and_update_is_marked_once() {
        let mut host = Host::default();
        host.launch(3, 1);
        assert!(host.sees(3, 10, None).is_empty());
        assert_eq!(host.sees(3, 10, Some(ExitReason::Oom)), [MarkKind::OomKill]);
        assert!(host.sees(3, 10, Some(ExitReason::Oom)).is_empty());
        assert!(host.measured_deployments().is_empty());
        assert_eq!(host.sees(3, 20, None), [MarkKind::Restart]);
        host.launch(3, 2);
        assert_eq!(host.sees(3, 30, None), [MarkKind::Update]);
    }

    #[test]
    fn program_of_a_deleted_deployment_does_not_count_for_the_next_one() {
        let mut host = Host::default();
        host.launch(3, 1);
        host.sees(3, 10, None);
        host.launch(8, 2);
        host.sees(3, 10, None);
        assert_eq!(host.measured_deployments(), [3]);
        assert!(host.sees(8, 20, None).is_empty());
        assert_eq!(host.measured_deployments(), [8]);
    }
}
