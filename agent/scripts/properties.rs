//! Properties of the agent's state and of reconcile, over random events of a host.

use agent::agent_state::{AgentState, Fence, OrderSet, StateRecord};
use agent::config::StateBounds;
use agent::reconcile::{FailureStage, LeaseState, ObservedJob};
use guard::state::ExitReason;
use model::{Assignment, OnDisconnect, Revision};
use proptest::prelude::*;

use crate::fake::{OrderSpec, ScriptedHost, StepFailure, key, order};

/// An event on a host or in control.
#[derive(Clone, Debug)]
pub enum HostEvent {
    /// Control changes the order for a partition.
    Schedule {
        partition: u32,
        image: u8,
        active: bool,
        moved: bool,
    },
    /// Control withdraws the order.
    Drop {
        partition: u32,
    },
    /// The agent receives the current orders, or an outdated set.
    Hear {
        stale: bool,
    },
    /// Backs up control's orders.
    Backup,
    /// Restores control from the backup, as a new history.
    Restore,
    Round,
    Finish {
        failure: Option<(u8, bool)>,
    },
    Exit {
        partition: u32,
        reason: u8,
    },
    Tick {
        ms: u64,
    },
    Lease {
        ms: u64,
    },
    Disconnect,
    Restart,
    Reboot,
}

pub fn event() -> impl Strategy<Value = HostEvent> {
    let partition = 0..4_u32;
    prop_oneof![
        4 => (partition.clone(), 1..4_u8, any::<bool>(), any::<bool>()).prop_map(
            |(partition, image, active, moved)| {
                HostEvent::Schedule { partition, image, active: active || !moved, moved }
            }
        ),
        1 => partition.clone().prop_map(|partition| HostEvent::Drop { partition }),
        4 => prop::bool::weighted(0.2).prop_map(|stale| HostEvent::Hear { stale }),
        1 => Just(HostEvent::Backup),
        1 => Just(HostEvent::Restore),
        8 => Just(HostEvent::Round),
        6 => prop::option::weighted(0.2, (0..3_u8, any::<bool>()))
            .prop_map(|failure| HostEvent::Finish { failure }),
        2 => (partition, 0..4_u8)
            .prop_map(|(partition, reason)| HostEvent::Exit { partition, reason }),
        2 => (1..30_000_u64).prop_map(|ms| HostEvent::Tick { ms }),
        2 => (1..30_000_u64).prop_map(|ms| HostEvent::Lease { ms }),
        1 => Just(HostEvent::Disconnect),
        1 => Just(HostEvent::Restart),
        1 => Just(HostEvent::Reboot),
    ]
}

/// A host and its control plane.
pub struct HostRun {
    pub host: ScriptedHost,
    orders: Vec<model::Order>,
    before: Vec<model::Order>,
    backup: Vec<model::Order>,
    revision: u64,
}

/// Partitions 0 and 1 keep running; 2 and 3 stop with their lease.
fn policy(partition: u32) -> OnDisconnect {
    if partition < 2 { OnDisconnect::KeepRunning } else { OnDisconnect::Stop }
}

impl HostRun {
    pub fn new() -> Self {
        let (orders, before, backup) = (Vec::new(), Vec::new(), Vec::new());
        Self { host: ScriptedHost::new(), orders, before, backup, revision: 10 }
    }

    pub fn apply(&mut self, event: &HostEvent) {
        match *event {
            HostEvent::Schedule { partition, image, active, moved } => {
                self.schedule(partition, image, active, moved);
            }
            HostEvent::Drop { partition } => {
                self.change();
                self.orders.retain(|order| order.key != key(partition));
            }
            HostEvent::Hear { stale } => {
                let (orders, revision) = if stale {
                    (self.before.clone(), self.revision - 1)
                } else {
                    (self.orders.clone(), self.revision)
                };
                let revision = Revision(revision);
                self.host.hear(&OrderSet::complete(revision, orders));
            }
            HostEvent::Backup => self.backup.clone_from(&self.orders),
            HostEvent::Restore => {
                self.change();
                self.orders.clone_from(&self.backup);
                // See `State::begin_history`.
                self.orders
                    .iter_mut()
                    .for_each(|order| order.scheduled.revision = Revision(self.revision));
            }
            HostEvent::Round => drop(self.host.begin_plan()),
            HostEvent::Finish { failure } => {
                self.host.finish_one(failure.map(|(stage, permanent)| {
                    let stage = [
                        FailureStage::Fetch,
                        FailureStage::Start,
                        FailureStage::Lease,
                        FailureStage::Withdrawn,
                    ][usize::from(stage)];
                    StepFailure { stage, permanent }
                }))
            }
            HostEvent::Exit { partition, reason } => {
                let reasons = [
                    ExitReason::Crashed,
                    ExitReason::Oom,
                    ExitReason::GuardLost,
                    ExitReason::Completed,
                ];
                self.host.end(&key(partition), reasons[usize::from(reason)]);
            }
            HostEvent::Tick { ms } => self.host.tick(ms),
            HostEvent::Lease { ms } => {
                self.host.lease = LeaseState::Alive { until_boot_ms: self.host.now_boot_ms + ms };
            }
            HostEvent::Disconnect => self.host.orders_received = false,
            HostEvent::Restart => self.host.restart(),
            HostEvent::Reboot => self.host.reboot(),
        }
    }

    fn change(&mut self) {
        self.before = self.orders.clone();
        self.revision += 10;
    }

    fn schedule(&mut self, partition: u32, image: u8, active: bool, moved: bool) {
        self.change();
        let key = key(partition);
        let before = self.orders.iter().find(|order| order.key == key);
        let kept = before.map(|order| order.assignment.0).filter(|_| !moved);
        let spec = OrderSpec {
            partition,
            assignment: kept.unwrap_or(self.revision),
            revision: self.revision,
            spec: self.revision - 1,
            image,
            policy: policy(partition),
            active,
            elsewhere: moved,
            port: None,
            // Some orders come without the deployment.
            deployment: (image > 1).then_some(u64::from(image) + u64::from(moved)),
        };
        self.orders.retain(|order| order.key != key);
        self.orders.push(order(spec));
    }

    /// From now on everything works: orders arrive and the lease is renewed.
    fn heal(&mut self) {
        self.host.finish(None);
        for _ in 0..40 {
            self.host.lease = LeaseState::Alive { until_boot_ms: self.host.now_boot_ms + 20_000 };
            let revision = Revision(self.revision);
            let orders = self.orders.clone();
            self.host.hear(&OrderSet::complete(revision, orders));
            self.host.settle();
            self.host.tick(19_000);
        }
        self.host.lease = LeaseState::Alive { until_boot_ms: self.host.now_boot_ms + 700_000 };
        self.host.tick(660_000);
        self.host.settle();
        // Also pass the time after which a program counts as stable.
        self.host.lease = LeaseState::Alive { until_boot_ms: self.host.now_boot_ms + 70_000 };
        self.host.tick(61_000);
        self.host.settle();
    }
}

pub fn host_events() -> impl Strategy<Value = Vec<HostEvent>> {
    prop::collection::vec(event(), 1..120)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 600, failure_persistence: None, ..Default::default() })]

    /// The scripted host panics if a job starts beside a running copy or without its image, and if
    /// a running copy is forgotten.
    #[test]
    fn no_job_runs_twice_and_the_host_converges_to_its_orders(events in host_events()) {
        let mut run = HostRun::new();
        for event in &events {
            run.apply(event);
        }
        run.heal();
        for order in &run.orders {
            let job = run.host.agent_state.job(&order.key).unwrap();
            let retry = job.retry.as_ref().filter(|e| e.order == order.scheduled.revision);
            let found = run.host.found.get(&order.key);
            let up = found.is_some_and(ObservedJob::is_up);
            let reported = job.reported.as_ref().unwrap();
            prop_assert_eq!(reported.assignment, order.assignment);
            prop_assert_eq!(reported.order, order.scheduled.revision);
            if !order.scheduled.active {
                prop_assert!(!up, "{} runs though it is to be stopped", order.key);
                prop_assert_eq!(reported.phase, model::Phase::Stopped);
            } else if retry.is_some_and(|e| e.permanent) {
                prop_assert_eq!(reported.phase, model::Phase::Failed);
            } else {
                prop_assert!(up, "{} does not run: {:?}", order.key, job);
                prop_assert_eq!(found.unwrap().assignment, order.assignment);
                let fell_back = retry.is_some_and(|e| e.fell_back);
                let phase = if fell_back { model::Phase::Failed } else { model::Phase::Running };
                prop_assert_eq!(reported.phase, phase);
                if !fell_back {
                    prop_assert_eq!(reported.spec_revision, order.scheduled.workload.spec_revision);
                    prop_assert_eq!(reported.image, order.scheduled.workload.image);
                }
            }
        }
        for key in run.host.found.keys() {
            prop_assert!(run.orders.iter().any(|order| order.key == *key), "{key} is left over");
        }
    }

    /// Only the newest order runs, and `stop` jobs only with a lease.
    #[test]
    fn only_the_newest_order_starts_and_stop_jobs_need_a_lease(events in host_events()) {
        let mut run = HostRun::new();
        let mut newest = [Fence::default(); 4];
        for event in &events {
            let started = run.host.starts;
            run.apply(event);
            for (partition, newest) in (0..4).zip(&mut newest) {
                let order = run.host.agent_state.job(&key(partition)).and_then(|job| job.order.as_ref());
                if let Some(order) = order {
                    prop_assert!(order.fence() >= *newest, "went back to an older order");
                    *newest = order.fence();
                }
            }
            if let HostEvent::Round = event {
                for step in run.host.plan().steps {
                    prop_assert!(!run.host.begun.contains(&step), "{step:?} is begun twice");
                }
            }
            prop_assert!(run.host.starts == started || !matches!(event, HostEvent::Round));
            let planned = run.host.plan();
            for step in planned.steps {
                if let agent::reconcile::Step::Start { key, assignment, workload, .. }
                | agent::reconcile::Step::Replace { key, assignment, workload, .. } = step
                {
                    let order = run.host.agent_state.job(&key).and_then(|job| job.order.as_ref());
                    prop_assert_eq!(Some(assignment), order.map(|order| order.assignment));
                    let may = run.host.orders_received && matches!(run.host.lease, LeaseState::Alive { .. });
                    prop_assert!(workload.on_disconnect != OnDisconnect::Stop || may);
                }
            }
        }
    }

    /// Replaying the full log or a compacted one gives the same state.
    #[test]
    fn replaying_the_log_restores_the_state(events in host_events()) {
        let mut run = HostRun::new();
        for event in &events {
            run.apply(event);
            // A restart resets retry times, so that a restarted agent's state differs from its log.
            if let HostEvent::Restart | HostEvent::Reboot = event {
                run.host.log = run.host.agent_state.records();
            }
        }
        let mut replayed = AgentState::new(StateBounds::default());
        for record in &run.host.log {
            replayed.apply(record);
        }
        prop_assert_eq!(described(&replayed), described(&run.host.agent_state));
        let mut rewritten = AgentState::new(StateBounds::default());
        for record in run.host.agent_state.records() {
            rewritten.apply(&record);
        }
        prop_assert_eq!(described(&rewritten), described(&run.host.agent_state));
    }

    /// Planning has no side effects, and equal inputs give equal plans.
    #[test]
    fn equal_inputs_give_equal_plans(events in host_events()) {
        let mut run = HostRun::new();
        for event in &events {
            run.apply(event);
            prop_assert_eq!(run.host.plan(), run.host.plan());
        }
    }
}

/// The comparable parts of a state, without the numbers of tombstones.
pub fn described(agent_state: &AgentState) -> String {
    let fences: Vec<_> = (0..4).map(|partition| agent_state.fence(&key(partition))).collect();
    let jobs: Vec<_> = agent_state.jobs().collect();
    let unsent: Vec<_> = agent_state.unsent().collect();
    format!(
        "{jobs:?} {fences:?} {unsent:?} {} {:?}",
        agent_state.newest_report(),
        agent_state.orders_revision()
    )
}

#[test]
fn state_stays_within_its_bounds() {
    let mut agent_state = AgentState::new(StateBounds { tombstones_max: 2, unsent_max: 3 });
    for partition in 0..5 {
        let spec = OrderSpec {
            partition,
            assignment: 1,
            revision: u64::from(partition) + 1,
            spec: 1,
            image: 1,
            policy: OnDisconnect::KeepRunning,
            active: true,
            elsewhere: false,
            port: None,
            deployment: Some(1),
        };
        let order = agent::agent_state::AcceptedOrder::from(&order(spec));
        let key = key(partition);
        agent_state.apply(&StateRecord::Accepted { key: key.clone(), order });
        agent_state.apply(&StateRecord::Dropped { key: key.clone() });
        agent_state.apply(&StateRecord::Forgotten { key });
    }
    let kept: Vec<u32> = (0..5).filter(|n| agent_state.fence(&key(*n)).is_some()).collect();
    assert_eq!(kept, [3, 4], "the newest fences stay");

    let report = |partition: u32, restarts: u32| model::Report {
        key: key(partition),
        assignment: Assignment(1),
        order: Revision(1),
        phase: model::Phase::Running,
        spec_revision: Revision(1),
        image: model::Digest([1; 32]),
        restarts,
        data_left_behind: false,
        still_ready: false.into(),
        ready_on_other_ports: false.into(),
        download: None.into(),
        completed: false.into(),
        error: None,
    };
    for (partition, restarts) in [(0, 0), (1, 0), (0, 1), (0, 2)] {
        agent_state.apply(&StateRecord::Reported { report: report(partition, restarts) });
    }
    let kept: Vec<_> = agent_state.unsent().map(|(number, r)| (number, r.restarts)).collect();
    assert_eq!(kept, [(2, 0), (3, 1), (4, 2)], "a report that a later one replaces goes first");
    agent_state.apply(&StateRecord::Sent { through: 3 });
    assert_eq!(agent_state.unsent().map(|(number, _)| number).collect::<Vec<_>>(), [4]);
}
