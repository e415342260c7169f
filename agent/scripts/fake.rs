//! A host without processes that carries out the steps of a plan.
//!
//! It keeps the records as its disk, so a restarted agent replays them. It panics if two copies of
//! a job run at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use agent::agent_state::{AgentState, OrderSet, StateRecord};
use agent::config::{StateBounds, Tuning};
use agent::reconcile::{
    ActiveStep, Failure, FailureStage, IdleAnswer, IdleAnswers, LeaseState, ObservedJob,
    ReconcileInput, ReconcilePlan, Step, failed, reconcile,
};
use guard::state::{ExitReason, GuardPhase, JobExit, ReleaseState};
use model::{
    Assignment, Digest, DriverKind, JobKey, Name, OnDisconnect, Order, Resources, Revision,
    ScheduledState, Slot, Uid, Workload,
};

/// The failure of the next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StepFailure {
    pub stage: FailureStage,
    pub permanent: bool,
}

pub struct ScriptedHost {
    pub log: Vec<StateRecord>,
    pub agent_state: AgentState,
    pub orders_received: bool,
    pub found: BTreeMap<JobKey, ObservedJob>,
    pub busy: BTreeMap<JobKey, ActiveStep>,
    pub begun: Vec<Step>,
    pub downloads: BTreeMap<JobKey, agent::download_watch::DownloadState>,
    pub images: BTreeSet<Digest>,
    pub pulled: Option<BTreeMap<JobKey, std::sync::Arc<model::Workload>>>,
    pub unusable_secrets: BTreeMap<JobKey, Failure>,
    pub data: BTreeSet<JobKey>,
    pub suspended: BTreeMap<JobKey, String>,
    pub copy_rules: agent::reconcile::CopyRules,
    /// The jobs whose idle probes fail.
    pub occupied: BTreeSet<JobKey>,
    pub idle: IdleAnswers,
    pub lease: LeaseState,
    pub now_boot_ms: u64,
    pub tuning: Tuning,
    /// Number of starts so far.
    pub starts: u64,
}

impl ScriptedHost {
    pub fn new() -> Self {
        Self {
            log: Vec::new(),
            agent_state: AgentState::new(StateBounds::default()),
            orders_received: false,
            found: BTreeMap::new(),
            busy: BTreeMap::new(),
            begun: Vec::new(),
            downloads: BTreeMap::new(),
            images: BTreeSet::new(),
            pulled: None,
            unusable_secrets: BTreeMap::new(),
            data: BTreeSet::new(),
            suspended: BTreeMap::new(),
            copy_rules: BTreeMap::new(),
            occupied: BTreeSet::new(),
            idle: IdleAnswers::new(),
            lease: LeaseState::Never,
            now_boot_ms: 1_000,
            tuning: Tuning::default(),
            starts: 0,
        }
    }

    pub fn remember(&mut self, records: &[StateRecord]) {
        for record in records {
            self.agent_state.apply(record);
            self.log.push(record.clone());
        }
    }

    /// Delivers orders in the current session. Returns the rejected ones as text.
    pub fn hear(&mut self, orders: &OrderSet) -> Vec<String> {
        let check = self.agent_state.check_orders(orders);
        self.remember(&check.records);
        let set_refused = check
            .rejected
            .iter()
            .any(|rejected| matches!(rejected, agent::agent_state::StaleOrders::Set { .. }));
        if orders.full && !set_refused {
            self.orders_received = true;
        }
        check.rejected.iter().map(ToString::to_string).collect()
    }

    pub fn plan(&self) -> ReconcilePlan {
        reconcile(&ReconcileInput {
            pulled: self.pulled.as_ref(),
            unusable_secrets: &self.unusable_secrets,
            agent_state: &self.agent_state,
            orders_received: self.orders_received,
            found: &self.found,
            busy: &self.busy,
            downloads: &self.downloads,
            images: &self.images,
            data: &self.data,
            suspended: &self.suspended,
            hook_waits: &BTreeMap::new(),
            copy_rules: &self.copy_rules,
            idle: Some(&self.idle),
            lease: self.lease,
            now_boot_ms: self.now_boot_ms,
            tuning: &self.tuning,
        })
    }

    /// Plans, writes the records and begins the steps.
    pub fn begin_plan(&mut self) -> ReconcilePlan {
        let plan = self.plan();
        self.remember(&plan.records);
        self.idle.retain(|question, _| plan.idle_questions.contains(question));
        for step in &plan.steps {
            self.busy.insert(step.key().clone(), step.busy());
            self.begun.push(step.clone());
        }
        plan
    }

    /// Ends a round of each question that a plan has now.
    pub fn answer(&mut self) {
        for question in self.plan().idle_questions {
            let answer = match question.jobs.iter().find(|key| self.occupied.contains(key)) {
                Some(key) => IdleAnswer::Busy(key.clone(), "answered 409".to_owned()),
                None => IdleAnswer::Idle(1),
            };
            self.idle.insert(question, answer);
        }
    }

    /// Finishes the oldest step in progress.
    pub fn finish_one(&mut self, failure: Option<StepFailure>) {
        if self.begun.is_empty() {
            return;
        }
        let step = self.begun.remove(0);
        let key = step.key().clone();
        if self.busy.get(&key) == Some(&step.busy()) {
            self.busy.remove(&key);
        }
        if matches!(step, Step::FetchImage { .. }) {
            self.downloads.remove(&key);
        }
        match step {
            Step::FetchImage { image, .. } => match failure_at(failure, FailureStage::Fetch) {
                Some(failure) => self.fail(&key, ActiveStep::Fetching(image), failure),
                None => {
                    self.images.insert(image);
                }
            },
            Step::PullImages { workload, .. } => match failure_at(failure, FailureStage::Fetch) {
                Some(failure) => self.fail(&key, ActiveStep::Fetching(workload.image), failure),
                None => _ = self.pulled.get_or_insert_default().insert(key, workload),
            },
            Step::Start { assignment, workload, .. } => {
                self.start(&key, assignment, &workload, failure);
            }
            Step::Replace { assignment, workload, .. } => {
                self.end(&key, ExitReason::Stopped);
                self.start(&key, assignment, &workload, failure);
            }
            Step::Stop { .. } | Step::Kill { .. } => self.end(&key, ExitReason::Stopped),
            Step::EndRelease { ending, .. } => {
                self.end(&key, ExitReason::Stopped);
                if let Some(found) = self.found.get_mut(&key) {
                    found.release = Some(ReleaseState::Ended(ending));
                }
            }
            Step::Forget { .. } => {
                assert!(!self.found[&key].is_up(), "{key} is forgotten while it runs");
                self.found.remove(&key);
            }
        }
    }

    /// Finishes all steps in progress.
    pub fn finish(&mut self, failure: Option<StepFailure>) {
        while !self.begun.is_empty() {
            self.finish_one(failure);
        }
    }

    /// Repeats plans and steps until none is left. Panics if that never happens.
    pub fn settle(&mut self) {
        for _ in 0..100 {
            if self.begin_plan().is_empty() && self.begun.is_empty() {
                return;
            }
            self.finish(None);
        }
        panic!("does not come to rest: {:?}", self.plan());
    }

    fn start(
        &mut self,
        key: &JobKey,
        assignment: Assignment,
        workload: &Arc<Workload>,
        failure: Option<StepFailure>,
    ) {
        assert!(
            !self.found.get(key).is_some_and(ObservedJob::is_up),
            "{key} is started while a copy of it runs"
        );
        if let Some(failure) = failure_at(failure, FailureStage::Start) {
            return self.fail(key, ActiveStep::Starting, failure);
        }
        assert!(self.images.contains(&workload.image), "{key} starts without its image");
        self.starts += 1;
        self.data.insert(key.clone());
        self.found.insert(
            key.clone(),
            ObservedJob {
                assignment,
                spec_revision: workload.spec_revision,
                phase: GuardPhase::Running,
                started_at_boot_ms: self.now_boot_ms,
                exit: None,
                unready: None,
                checks: Default::default(),
                drift: None,
                image_flaw: None,
                loopback: None,
                release: (workload.driver == DriverKind::Helm).then_some(ReleaseState::Present),
                rebooted_at_boot_ms: None,
            },
        );
    }

    fn fail(&mut self, key: &JobKey, step: ActiveStep, failure: StepFailure) {
        let (reason, text) = match failure.stage {
            FailureStage::Fetch => ("IMAGE", "cannot fetch the image"),
            FailureStage::Lease => ("NO_LEASE", "too little of the lease is left"),
            FailureStage::Withdrawn => ("NO_LEASE", "the order changed"),
            FailureStage::Start | FailureStage::Run => ("DRIVER", "cannot start the program"),
        };
        let failure = Failure {
            stage: failure.stage,
            reason: reason.to_owned(),
            text: text.to_owned(),
            permanent: failure.permanent,
        };
        let records =
            failed(&self.agent_state, key, step, &failure, self.now_boot_ms, &self.tuning);
        self.remember(&records);
    }

    /// Ends a running job.
    pub fn end(&mut self, key: &JobKey, reason: ExitReason) {
        if let Some(found) = self.found.get_mut(key).filter(|found| found.is_up()) {
            found.phase = GuardPhase::Exited;
            found.exit = Some(JobExit::because(reason, format!("it ended: {reason:?}")));
        }
    }

    /// Advances the clock. Guards stop their jobs if the lease expires.
    pub fn tick(&mut self, ms: u64) {
        self.now_boot_ms += ms;
        if matches!(self.lease, LeaseState::Alive { until_boot_ms } if until_boot_ms <= self.now_boot_ms)
        {
            self.expire();
        }
    }

    /// Ends the lease and all `stop` jobs.
    pub fn expire(&mut self) {
        self.lease = LeaseState::Expired;
        self.end_fenced();
    }

    fn end_fenced(&mut self) {
        let fenced: Vec<JobKey> = self
            .agent_state
            .jobs()
            .filter(|(_, job)| {
                let launch = job.launch.as_ref();
                launch.is_some_and(|l| l.workload.on_disconnect == OnDisconnect::Stop)
            })
            .map(|(key, _)| key.clone())
            .collect();
        for key in fenced {
            self.end(&key, ExitReason::LeaseExpired);
        }
    }

    /// Restarts the agent. Steps in progress have no effect.
    pub fn restart(&mut self) {
        let mut agent_state = AgentState::new(StateBounds::default());
        for record in &self.log {
            agent_state.apply(record);
        }
        agent_state.wake();
        self.agent_state = agent_state;
        self.orders_received = false;
        self.busy.clear();
        self.begun.clear();
        // The guards know the lease from its file; the new agent does not.
        if let LeaseState::Alive { .. } = self.lease {
            self.lease = LeaseState::Never;
        }
    }

    /// Reboots the host.
    pub fn reboot(&mut self) {
        self.restart();
        self.lease = LeaseState::Never;
        self.now_boot_ms = 500;
        let keys: Vec<JobKey> = self.found.keys().cloned().collect();
        for key in keys {
            self.end(&key, ExitReason::GuardLost);
        }
        self.found.values_mut().for_each(|found| found.rebooted_at_boot_ms = Some(500));
    }

    /// Gives each stored failure the reason `NO_DRIVER`.
    pub fn blame_driver(&mut self) {
        let records: Vec<_> = (self.agent_state.jobs())
            .filter_map(|(key, job)| {
                let mut retry = job.retry.clone()?;
                "NO_DRIVER".clone_into(&mut retry.error.reason);
                Some(StateRecord::AttemptFailed { key: key.clone(), retry })
            })
            .collect();
        self.remember(&records);
    }

    /// Ends the wait of each job.
    pub fn retry_now(&mut self) {
        let (jobs, now) = (self.agent_state.jobs(), self.now_boot_ms);
        let records: Vec<_> =
            jobs.flat_map(|(key, job)| agent::reconcile::retry_now(key, job, now)).collect();
        records.iter().for_each(|record| self.agent_state.apply(record));
        self.log.extend(records);
    }
}

fn failure_at(failure: Option<StepFailure>, stage: FailureStage) -> Option<StepFailure> {
    failure.filter(|failure| {
        let not_tried = matches!(failure.stage, FailureStage::Lease | FailureStage::Withdrawn);
        failure.stage == stage || (stage == FailureStage::Start && not_tried)
    })
}

/// The job of a number in a script: from 10 on, each ten is an application of its own, such as `app10`.
pub fn key(partition: u32) -> JobKey {
    let name = |text: &str| Name::new(text).unwrap();
    let application =
        if partition < 10 { "web".to_owned() } else { format!("app{}", partition / 10 * 10) };
    JobKey {
        tenant: name("acme"),
        deployment: name("shop"),
        cluster: name("north"),
        application: name(&application),
        slot: Slot::Partition(partition),
    }
}

/// The parts of an order that matter here.
#[derive(Clone, Copy, Debug)]
pub struct OrderSpec {
    pub partition: u32,
    pub assignment: u64,
    pub revision: u64,
    pub spec: u64,
    pub image: u8,
    pub policy: OnDisconnect,
    pub active: bool,
    pub elsewhere: bool,
    /// Number of its port `http`.
    pub port: Option<u16>,
    /// Revision of the deployment's uid.
    pub deployment: Option<u64>,
}

pub fn order(spec: OrderSpec) -> Order {
    Order {
        key: key(spec.partition),
        assignment: Assignment(spec.assignment),
        scheduled: ScheduledState {
            ending: Default::default(),
            active: spec.active,
            revision: Revision(spec.revision),
            workload: Arc::new(Workload {
                spec_revision: Revision(spec.spec),
                version: "1.0.0".to_owned(),
                driver: DriverKind::Exec,
                num_partitions: 4,
                image: Digest([spec.image; 32]),
                limits: Resources { cpu_millis: 100, memory_bytes: 1 << 20 },
                on_disconnect: spec.policy,
                stop_grace_ms: 3_000,
                env: BTreeMap::new(),
                zones: Vec::new(),
                serving: model::ServiceSpec {
                    ports: spec
                        .port
                        .iter()
                        .map(|port| (model::Name::new("http").unwrap(), Some(*port)))
                        .collect(),
                    ..Default::default()
                }
                .into(),
                process: Default::default(),
            }),
            ports: Default::default(),
        },
        data_elsewhere: spec.elsewhere,
        rules: Default::default(),
        deployment: spec
            .deployment
            .map(|revision| Uid { revision: Revision(revision), ordinal: 0 }),
    }
}
