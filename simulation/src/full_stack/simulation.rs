//! The full-stack simulation: control machines, edge machines, users and the network, and the main loop. The
//! loop lets time pass, runs scheduled actions, restarts what has stopped, and runs the checks.

use super::{
    alerts::Receiver,
    availability::Availability,
    backups::{BackupWorld, Standing},
    control::{ControlMachine, SimContext},
    edge::EdgeMachine,
    entropy::SimulatedEntropy,
    faults::ScheduledAction,
    members::{Membership, peer},
    net::{Endpoint, FaultRates, Net},
    observe::Observers,
    points::PointCounts,
    recorder::Recorder,
    settings::{self, EnvironmentBug, FullSettings},
    slow_links::SlowLinks,
    users::{Users, host_name},
};
use crate::{names::name, rng::Rng};
use agent::{driver::JobId, guard::spec::OnDisconnect};
use consensus::StartError;
use identity::Authority;
use model::NodeId;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use storage::disk::simulated::{CrashLoss, InjectedFault};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};

/// Time between two checks.
const LOOK: Duration = Duration::from_millis(250);
/// One in this many checks also reads a node's log.
const LOG_ONE_IN: usize = 4;
/// One in this many rounds over all nodes also checks that a majority has the committed entries.
const MAJORITY_ONE_IN: usize = 2;
/// Time limit for the start of a node, and for adding it to the cluster.
const BEGIN: Duration = Duration::from_secs(20);

/// Everything that is simulated.
pub(super) struct FullSimulation {
    pub(super) settings: FullSettings,
    pub(super) common: SimContext,
    pub(super) rng: Rng,
    pub(super) controls: Vec<ControlMachine>,
    pub(super) edges: Vec<EdgeMachine>,
    pub(super) users: Users,
    pub(super) availability: Availability,
    asking: Vec<JoinHandle<()>>,
    /// Scheduled actions, by time and by the order in which they were scheduled.
    pub(super) due: BTreeMap<(Instant, u64), ScheduledAction>,
    decided: u64,
    /// Number of checks so far: each checks the disk of another node.
    looks: usize,
    /// The end of the faults.
    pub(super) faults_until: Instant,
}

/// The key of the authority, which encrypted secrets follow from: equal seeds give equal logs.
const KEY: &str = include_str!("authority.pem");

/// An error at the start of the simulation.
fn broken(what: &str, error: impl std::fmt::Display) -> String {
    format!("{what}: {error}")
}

impl FullSimulation {
    /// Creates the cluster and starts everything, without faults.
    pub(super) async fn found(settings: &FullSettings, recorder: Recorder) -> Result<Self, String> {
        let mut rng = Rng::new(settings.seed);
        let entropy = Arc::new(SimulatedEntropy);
        let config = Arc::new(settings::node(settings));
        let cluster = model::Name::new("simulation").map_err(|error| broken("cluster", error))?;
        let (now_ms, life) = (super::clock::EPOCH_MS, config.certificates.clone());
        let authority = Authority::generate_with(KEY, (cluster, now_ms), &*entropy, life);
        let authority = Arc::new(authority.map_err(|error| broken("authority", error))?);
        let net = Net::new(settings.seed, recorder.clone(), SlowLinks::new(settings.faults.slow));
        let observers = Observers::new(recorder.clone());
        let users = Users::new(settings, net.clone(), recorder.clone());
        let wire = settings.wire;
        let membership = Membership::default();
        let fault_points = super::points::FaultPoints::default();
        let receiver =
            settings.faults.alerts.then(|| Receiver::new(settings.seed, recorder.clone()));
        let backups =
            settings.faults.has_volumes().then(|| BackupWorld::new(settings, recorder.clone()));
        let common = SimContext {
            net,
            recorder,
            observers,
            authority,
            entropy,
            config,
            wire,
            membership,
            fault_points,
            receiver,
            backups,
        };
        let mut controls = Vec::new();
        for id in (1..=settings.nodes as u64).map(NodeId) {
            let ahead_ms = if settings.faults.clocks { rng.range(0, 4_000) } else { 2_000 };
            let made = ControlMachine::new(id, settings, &common, ahead_ms as i64 - 2_000).await;
            controls.push(made.map_err(|error| broken("log", error))?);
            common.membership.take(id);
        }
        let edges: Vec<EdgeMachine> = (0..settings.hosts)
            .map(|number| {
                EdgeMachine::new(number, (name("acme"), host_name(number)), settings, &common)
            })
            .collect();
        for edge in &edges {
            common.observers.note_host(edge.at.clone(), edge.host.clone());
        }
        let mut simulation = Self {
            settings: settings.clone(),
            common,
            rng,
            controls,
            edges,
            users,
            availability: Availability::default(),
            asking: Vec::new(),
            due: BTreeMap::new(),
            decided: 0,
            looks: 0,
            faults_until: Instant::now(),
        };
        simulation.assemble().await.map_err(|error| broken("cluster", error))?;
        simulation.users.found(settings.seed, settings.scenario.is_none()).await;
        for edge in &mut simulation.edges {
            edge.start(&simulation.common).await;
        }
        simulation.asking =
            if settings.faults.users { simulation.users.begin(settings.seed) } else { Vec::new() };
        Ok(simulation)
    }

    /// Starts the nodes and connects them to one cluster.
    async fn assemble(&mut self) -> Result<(), StartError> {
        let failed = |error: consensus::Error| StartError::Raft(error.to_string());
        for number in 0..self.controls.len() {
            self.controls[number].start(&self.common).await?;
            let id = self.controls[number].id;
            let Some(first) = self.controls[0].ledger() else { continue };
            if number == 0 {
                first.bootstrap(peer(id)).await.map_err(failed)?;
            } else {
                let deadline = Instant::now() + BEGIN;
                first.add_node(id, peer(id), deadline).await.map_err(failed)?;
            }
        }
        Ok(())
    }

    pub(super) fn recorder(&self) -> &Recorder {
        &self.common.recorder
    }

    /// Injects faults for the configured time, or until a violation.
    pub(super) async fn suffer(&mut self) {
        let began = Instant::now();
        let until = began + Duration::from_secs(self.settings.seconds);
        self.faults_until = until;
        if self.settings.faults.messages {
            self.common.net.set_odds(FaultRates { lost: 10, repeated: 10, late: 30 });
        }
        self.decide_at(began + Duration::from_millis(500), ScheduledAction::Fault);
        if self.settings.plant == Some(EnvironmentBug::OldDisks) {
            self.decide_later(Duration::from_millis(100), ScheduledAction::Remember);
        }
        while Instant::now() < until && !self.recorder().is_broken() {
            self.pass().await;
        }
    }

    /// One round of the main loop: runs due actions, restarts what has stopped, and runs the checks.
    pub(super) async fn pass(&mut self) {
        let next = self.due.first_key_value().map(|((at, _), _)| *at);
        let look = Instant::now() + LOOK;
        tokio::time::sleep_until(next.map_or(look, |at| at.min(look))).await;
        while let Some(((at, number), due)) = self.due.pop_first() {
            if at > Instant::now() {
                self.due.insert((at, number), due);
                break;
            }
            Box::pin(self.happen(at, due)).await;
        }
        self.notice_ends().await;
        self.look();
        self.judge_availability();
        self.judge_alerts();
        self.judge_data().await;
        self.look_at_a_log().await;
    }

    /// Checks the log of one node, in turn.
    async fn look_at_a_log(&mut self) {
        self.looks += 1;
        let (turns, nodes) = (self.looks / LOG_ONE_IN, self.controls.len().max(1));
        let control = self.controls.get(turns % nodes);
        let control = control.filter(|_| self.looks.is_multiple_of(LOG_ONE_IN));
        let Some((control, ledger)) =
            control.and_then(|control| Some((control, control.ledger()?)))
        else {
            return;
        };
        let (logs, id) = (&self.common.net.logs, control.id);
        logs.look_again(id, control.disk()).await;
        if (turns / nodes).is_multiple_of(MAJORITY_ONE_IN) {
            logs.look_at_a_majority(id, &ledger.voter_sets()).await;
        }
    }

    /// Schedules an action after a delay.
    pub(super) fn decide_later(&mut self, after: Duration, due: ScheduledAction) {
        self.decide_at(Instant::now() + after, due);
    }

    /// Schedules an action at a time, or as soon as possible after it.
    pub(super) fn decide_at(&mut self, at: Instant, due: ScheduledAction) {
        self.decided += 1;
        self.due.insert((at, self.decided), due);
    }

    /// Schedules restarts of nodes and agents that stopped by themselves, as a service manager would.
    async fn notice_ends(&mut self) {
        for number in 0..self.controls.len() {
            if let Some(why) = self.controls[number].ended().await {
                let id = self.controls[number].id;
                self.recorder().line(format_args!("n{id} ended by itself: {why}"));
                let off = self.controls[number].disk().is_off();
                // Random numbers of its own, so that other choices do not depend on how often this happens.
                let mut rng =
                    Rng::of(self.settings.seed ^ id.0, self.recorder().age().as_micros() as u64);
                let torn = off && rng.permille(500);
                let loss = if torn { CrashLoss::Torn } else { self.some_loss(&mut rng) };
                self.controls[number].crash(&self.common, loss);
                self.decide_later(Duration::from_millis(300), ScheduledAction::NodeBack(number));
            }
        }
        for number in 0..self.edges.len() {
            if self.edges[number].has_ended() {
                let at_us = self.recorder().age().as_micros() as u64;
                let mut rng = Rng::of(self.settings.seed ^ 0x6564_6765, at_us);
                let loss = self.some_loss(&mut rng);
                if rng.permille(500) {
                    self.edges[number].reboot(&self.common, loss)
                } else {
                    self.edges[number].crash(&self.common)
                }
                self.decide_later(Duration::from_millis(500), ScheduledAction::AgentBack(number));
            }
        }
    }

    /// Runs the checks that are possible at any time.
    fn look(&mut self) {
        let mut copies: BTreeMap<JobId, usize> = BTreeMap::new();
        for edge in &self.edges {
            for (job, spec) in edge.running() {
                if spec.on_disconnect != OnDisconnect::Stop {
                    continue;
                }
                if edge.host.lease_left_ms() == 0 {
                    let detail = format!("{job} runs on e{}, which has no lease", edge.number);
                    self.common.recorder.fail("lease", detail);
                }
                if let Some(other) = copies.insert(job.clone(), edge.number) {
                    let detail = format!("{job} runs on e{other} and e{}", edge.number);
                    self.common.recorder.fail("exclusive", detail);
                }
            }
        }
        if let Some(panic) = super::run::panicked() {
            self.recorder().fail("panic", panic);
        }
    }

    /// Starts a node that does not run, unless it was lost or removed. A failed start is repeated.
    pub(super) async fn start_node(&mut self, number: usize) {
        let control = &self.controls[number];
        if !control.is_lost && !self.common.membership.is_departed(control.id) {
            self.begin_life(number).await;
        }
    }

    /// Starts a node that does not run. A failed start is repeated.
    pub(super) async fn begin_life(&mut self, number: usize) {
        if self.controls[number].is_up() {
            return;
        }
        let here = Endpoint::Node(self.controls[number].id);
        if self.common.net.is_held(here, here) {
            // The node was ended while it was paused. Its paused disk would block this function.
            self.common.net.resume(Some(here));
            self.controls[number].calm();
        }
        let started = tokio::time::timeout(BEGIN, self.controls[number].start(&self.common)).await;
        let id = self.controls[number].id;
        let error = match started {
            Ok(Ok(())) => return,
            Ok(Err(error @ StartError::LogLost { .. })) if self.controls[number].is_damaged => {
                self.recorder().line(format_args!("n{id} does not start: {error}"));
                let mut rng = Rng::of(self.settings.seed ^ id.0, u64::MAX);
                if !Box::pin(self.replace(number, &mut rng)).await {
                    self.decide_later(
                        Duration::from_millis(500),
                        ScheduledAction::NodeBack(number),
                    );
                }
                return;
            }
            Ok(Err(error @ StartError::LogLost { .. })) => {
                self.recorder().fail("log", format!("node {id} does not start: {error}"));
                return;
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => "it takes too long".to_owned(),
        };
        self.recorder().line(format_args!("n{id} does not start: {error}"));
        let loss = CrashLoss::Unsynced;
        self.controls[number].crash(&self.common, loss);
        self.decide_later(Duration::from_millis(500), ScheduledAction::NodeBack(number));
    }

    /// Ends the users.
    pub(super) async fn end_users(&mut self) {
        self.users.end();
        for asking in self.asking.drain(..) {
            // They give up within their tries; the answers do not matter any more.
            drop(tokio::time::timeout(Duration::from_secs(60), asking).await);
        }
    }

    /// Lets simulated time pass.
    pub(super) async fn wait(&self, ms: u64) {
        sleep(Duration::from_millis(ms)).await;
    }
}

impl FullSimulation {
    /// Ends all faults and repairs their effects.
    pub(super) fn end_faults(&mut self) {
        self.due.clear();
        self.common.net.set_odds(FaultRates::default());
        self.common.net.mend_all();
        self.common.net.resume(None);
        self.common.fault_points.disarm();
        for control in &self.controls {
            control.calm();
            control.clock.set(0);
            // A node whose power is off already has ended, and is restarted.
            if !control.disk().is_off() {
                control.disk().inject(InjectedFault::PowerOffAfter(u64::MAX));
            }
        }
        for edge in &self.edges {
            edge.calm();
            edge.come_right();
            edge.pause(false);
        }
    }

    /// The nodes that belong to the cluster.
    pub(super) fn members(&self) -> impl Iterator<Item = &ControlMachine> {
        let present = self.common.membership.present();
        self.controls.iter().filter(move |control| present.contains(&control.id))
    }

    /// The edge machines without those that were replaced.
    pub(super) fn edges_in_service(&self) -> impl Iterator<Item = &EdgeMachine> {
        self.edges.iter().filter(|edge| edge.standing == Standing::InService)
    }

    /// Counts of the named points.
    pub(super) fn points_seen(&self) -> PointCounts {
        self.common.fault_points.seen()
    }
}
