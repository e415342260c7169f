//! Derives the stored state of an agent and its running jobs from the cluster's state.

use super::host::SimulatedHost;
use crate::{machine::ProgramBehaviour, rng::Rng};
use agent::agent_state::{AcceptedOrder, Launch, RetryState, SavedJob, StateRecord};
use model::{CurrentState, Order, Phase, Report, State, Workload};
use std::sync::Arc;

impl SimulatedHost {
    /// Restores the agent's stored state and its running jobs, so that they match the cluster's
    /// state. Running jobs take about `stop_ms` to stop, like jobs started later.
    pub(super) fn seed_agent_state(&mut self, state: &State, rng: &mut Rng, stop_ms: u64) {
        let (tenant, name) = self.at.clone();
        let revision = state.globals.revision;
        let orders = state.orders(&tenant, &name);
        self.memory.apply(&StateRecord::OrdersReceived { revision });
        for order in orders {
            let job = state.jobs.get(&order.key);
            let copy = job.and_then(|job| job.placements.iter().find(|copy| copy.host == name));
            let current = copy.and_then(|copy| copy.current.as_ref());
            let behaviour =
                ProgramBehaviour { stop_ms: rng.jittered(stop_ms), ..ProgramBehaviour::default() };
            self.seed_job_state(&order, current, behaviour);
        }
    }

    fn seed_job_state(
        &mut self,
        order: &Order,
        current: Option<&CurrentState>,
        behaviour: ProgramBehaviour,
    ) {
        let accepted = AcceptedOrder::from(order);
        let mut job = SavedJob { fence: accepted.fence(), ..SavedJob::default() };
        job.order = Some(accepted.clone());
        job.update.rules = order.rules.clone();
        if let Some(current) = current {
            let workload = running(&order.scheduled.workload, current);
            let up = current.phase == Phase::Running;
            let starts = current.restarts.saturating_add(1);
            let known = up || current.restarts > 0 || current.error.is_some();
            job.launch = known.then(|| Launch {
                assignment: order.assignment,
                workload: workload.clone(),
                starts,
                ended: !up,
                data_left_behind: current.data_left_behind,
            });
            job.last_good = (up && current.stable).then(|| workload.clone());
            job.retry = retry(order, current);
            job.reported = Some(reported(order, current));
            if up {
                let started = (order.assignment, &workload);
                // No job runs yet and the lease is long, so the start cannot fail.
                let _ = self.machine.start(0, &order.key, started, behaviour);
            }
            if matches!(current.phase, Phase::Failing | Phase::Failed) {
                self.broken.insert((order.key.clone(), current.image));
            }
            self.machine.images.insert(current.image);
        }
        let key = order.key.clone();
        self.memory.apply(&StateRecord::Job { key: key.clone(), job: Box::new(job) });
        self.memory.apply(&accepted.record(key));
    }
}

/// Returns the running workload. The order may already contain a newer one.
fn running(scheduled: &Arc<Workload>, current: &CurrentState) -> Arc<Workload> {
    if current.spec_revision == scheduled.spec_revision {
        return scheduled.clone();
    }
    let (spec_revision, image) = (current.spec_revision, current.image);
    Arc::new(Workload { spec_revision, image, ..(**scheduled).clone() })
}

fn retry(order: &Order, current: &CurrentState) -> Option<RetryState> {
    let error = current.error.as_deref()?;
    Some(RetryState {
        order: order.scheduled.revision,
        attempt: error.attempt,
        failed_runs: error.attempt,
        next_at_boot_ms: 0,
        permanent: current.phase == Phase::Failed,
        fell_back: false,
        error: error.clone(),
    })
}

fn reported(order: &Order, current: &CurrentState) -> Report {
    Report {
        key: order.key.clone(),
        assignment: order.assignment,
        order: current.order,
        phase: current.phase,
        spec_revision: current.spec_revision,
        image: current.image,
        restarts: current.restarts,
        data_left_behind: current.data_left_behind,
        still_ready: current.still_ready.0.into(),
        ready_on_other_ports: current.ready_on_other_ports.0.into(),
        download: None.into(),
        completed: current.completed.0.into(),
        error: current.error.as_deref().cloned(),
    }
}

#[cfg(test)]
mod tests {
    use crate::{State, SyntheticCluster, Timings, engine::Engine};

    fn begun(state: State) -> Engine {
        Engine::new(state, (Vec::new(), None), (1, 60_000), Timings::default(), false)
    }

    #[test]
    fn jobs_from_the_initial_state_take_time_to_stop() {
        let mut before =
            begun(SyntheticCluster { nodes: 3, hosts: 8, clusters: 2 }.state().unwrap());
        before.run_until(60_000);
        let mut engine = begun(before.state);
        let mut took = Vec::new();
        for host in &mut engine.hosts {
            let keys: Vec<_> = host.machine.guards.keys().cloned().collect();
            took.extend(keys.iter().map(|key| host.machine.stop(0, key, 5_000)));
        }
        assert_eq!(took.len(), 12, "two partitions on each of two clusters, of three deployments");
        assert!(took.iter().all(|ms| (250..=751).contains(ms)), "half a second: {took:?}");
        assert!(took.iter().any(|ms| *ms != took[0]), "it varies: {took:?}");
    }
}
