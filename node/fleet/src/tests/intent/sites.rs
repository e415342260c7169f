//! Agents that follow their orders, and remember what they have really started.

use crate::{testing::Fleet, tests::plans::connect};
use model::{
    Caller, Command, JobError, JobKey, Phase, ReplicaMode, Report, Revision, Timestamp, Value,
    Workload,
};
use node_core::testing::{digest, name, package};
use std::{collections::BTreeMap, sync::Arc};

/// The version of the package whose program crashes.
pub(in crate::tests) const BROKEN: &str = "9";

/// A program that runs.
pub(in crate::tests) struct Process {
    pub(in crate::tests) workload: Arc<Workload>,
    restarted: Revision,
    pub(in crate::tests) password: String,
    pub(in crate::tests) since: Timestamp,
}

pub(in crate::tests) struct Sites {
    pub(in crate::tests) fleet: Fleet,
    pub(in crate::tests) processes: BTreeMap<JobKey, Process>,
    /// The cluster whose application defers every order.
    pub(in crate::tests) busy: Option<&'static str>,
}

impl Sites {
    /// A fleet with the stateless versions 2 to 10 and 12 of `shop`. Version 8 has an idle probe and a fixed port. Version 10
    /// renames its application. Version 12 is a `stop` job, so it needs a new placement.
    pub(in crate::tests) fn new() -> Self {
        let mut fleet = Fleet::connected();
        (1..=12).for_each(|number| connect(&mut fleet, number));
        for number in (2..=10).chain([12]) {
            let mut command = package("acme", "shop", digest(1));
            let Command::ApplyPackage { version, applications, .. } = &mut command else {
                unreachable!()
            };
            *version = number.to_string();
            let own = &mut applications[0];
            (own.version, own.serving.copies) = (number.to_string(), ReplicaMode::Stateless);
            own.env.insert("VERSION".to_owned(), Value::Literal(number.to_string()));
            let (secret, key) = (name("db"), "password".to_owned());
            let (file, path) = Default::default();
            own.env
                .insert("PASSWORD".to_owned(), Value::SecretRef { name: secret, key, file, path });
            let probe = model::Probe::new(model::ProbeCheck::Exec { command: vec!["idle".into()] });
            own.serving.probes.idle.0 = (number == 8).then(|| Box::new(probe));
            if [8, 10].contains(&number) {
                own.serving.ports.insert(name("http"), Some(8_080));
            }
            if number == 10 {
                own.name = name("till");
            }
            if number == 12 {
                own.on_disconnect = model::OnDisconnect::Stop;
            }
            fleet.user(command);
        }
        Self { fleet, processes: BTreeMap::new(), busy: None }
    }

    /// Plans, lets every agent follow its orders, and waits for the anti-flap time.
    pub(in crate::tests) fn step(&mut self) {
        let (tenant, deployment) = (name("acme"), name("shop"));
        let keys = model::expected_jobs(&self.fleet.state, &tenant, &deployment);
        self.fleet.must(Caller::System, Command::SyncJobs { keys });
        for cluster in ["c01", "c02", "c03", "c04"] {
            let plan = planner::place(&self.fleet.state, &tenant, &name(cluster));
            plan.commands.into_iter().for_each(|command| self.fleet.must(Caller::System, command));
        }
        self.fleet.now = self.fleet.now.plus_ms(1);
        let state = self.fleet.state.clone();
        for (key, job) in state.jobs_of(&tenant, &deployment) {
            job.placements.iter().for_each(|copy| self.follow(key, copy));
        }
        self.fleet.now = self.fleet.now.plus_ms(11_000);
        self.fleet.must(Caller::System, Command::AdvanceTime { tenant: tenant.clone() });
        self.fleet.must(Caller::System, Command::AdvanceRollout { tenant, deployment });
    }

    /// Lets a job of this version fail its probation on a cluster. Returns whether the cluster runs that version.
    pub(in crate::tests) fn regress(&mut self, cluster: &str, version: &str) -> bool {
        let found = self.processes.iter().find(|(key, process)| {
            key.cluster.as_str() == cluster && process.workload.version == version
        });
        let Some(key) = found.map(|(key, _)| key.clone()) else { return false };
        let copy = self.fleet.state.jobs.get(&key).unwrap().placements.last().unwrap().clone();
        let (reason, text) = (model::REGRESSION.to_owned(), "crashed 3 times".to_owned());
        let error = JobError { reason, text, retryable: false, attempt: 3 };
        self.processes.remove(&key);
        self.report(&key, &copy, (Phase::Failed, &copy.scheduled.workload), Some(error));
        true
    }

    /// Lets the first job return to an earlier workload, which does better.
    pub(in crate::tests) fn fall_back_to(&mut self, earlier: &Workload) {
        let (key, _) = self.processes.pop_first().unwrap();
        let copy = self.fleet.state.jobs.get(&key).unwrap().placements.last().unwrap().clone();
        let (reason, text) = (model::REGRESSION.to_owned(), "crashed 3 times".to_owned());
        let error = JobError { reason, text, retryable: false, attempt: 3 };
        self.report(&key, &copy, (Phase::Failed, earlier), Some(error));
    }

    /// Lets the first job report that it runs between the crashes of a failed probation.
    pub(in crate::tests) fn keep_crashing(&mut self) {
        let key = self.processes.keys().next().unwrap().clone();
        let copy = self.fleet.state.jobs.get(&key).unwrap().placements.last().unwrap().clone();
        let (reason, text) = (model::UNSTABLE.to_owned(), "keeps crashing".to_owned());
        let error = JobError { reason, text, retryable: true, attempt: 0 };
        self.report(&key, &copy, (Phase::Running, &copy.scheduled.workload), Some(error));
    }

    fn follow(&mut self, key: &JobKey, copy: &model::Placement) {
        let (tenant, order) = (key.tenant.clone(), &copy.scheduled);
        let state = &self.fleet.state;
        if matches!(state.host(&tenant, &copy.host).unwrap().contact, model::Contact::Lost { .. }) {
            return;
        }
        let current = copy.current.as_ref();
        let orders = state.orders(&tenant, &copy.host);
        let asks = orders.iter().any(|sent| sent.key == *key && *sent.rules.stops_when_idle);
        let is_busy = self.busy == Some(key.cluster.as_str()) && (order.active || asks);
        let has_deferred = current.is_some_and(|current| current.phase == Phase::Accepted);
        if current.is_some_and(|own| own.order == order.revision) && (is_busy || !has_deferred) {
            return;
        }
        if let Some(process) = self.processes.get(key).filter(|_| is_busy) {
            let (reason, text) = (model::DEFERRED.to_owned(), "waits for the till".to_owned());
            let error = JobError { reason, text, retryable: true, attempt: 0 };
            let workload = process.workload.clone();
            return self.report(key, copy, (Phase::Accepted, &workload), Some(error));
        }
        let workload = order.workload.clone();
        let started = if workload.version == BROKEN { Phase::Failed } else { Phase::Running };
        let phase = if order.active { started } else { Phase::Stopped };
        let is_same =
            |own: &Process| own.workload.runs_like(&workload) && own.restarted == *copy.restarted;
        if phase != Phase::Running {
            self.processes.remove(key);
        } else if !self.processes.get(key).is_some_and(is_same) {
            let (state, value) = (&self.fleet.state, (&name("db"), "password"));
            let sealed =
                &state.secret_value(&tenant, value, workload.spec_revision).unwrap().sealed;
            let process = Process {
                workload: workload.clone(),
                restarted: *copy.restarted,
                password: String::from_utf8_lossy(sealed).into_owned(),
                since: self.fleet.now,
            };
            self.processes.insert(key.clone(), process);
        }
        let (reason, text) = ("CRASHED".to_owned(), "exit code 1".to_owned());
        let error = JobError { reason, text, retryable: false, attempt: 3 };
        self.report(key, copy, (phase, &workload), (phase == Phase::Failed).then_some(error));
    }

    fn report(
        &mut self,
        key: &JobKey,
        copy: &model::Placement,
        (phase, workload): (Phase, &Workload),
        error: Option<JobError>,
    ) {
        let (tenant, host, order) = (key.tenant.clone(), copy.host.clone(), &copy.scheduled);
        let report = Report {
            key: key.clone(),
            assignment: copy.assignment,
            order: order.revision,
            phase,
            spec_revision: workload.spec_revision,
            image: workload.image,
            restarts: 0,
            data_left_behind: false,
            still_ready: (phase == Phase::Accepted).into(),
            ready_on_other_ports: false.into(),
            download: None.into(),
            completed: false.into(),
            error,
        };
        let first = self.fleet.state.next_report(&tenant, &host);
        let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
        self.fleet.must(caller, Command::ReportJobs { tenant, host, first, items: vec![report] });
    }
}
