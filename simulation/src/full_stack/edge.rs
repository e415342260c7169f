//! An edge machine: a disk, a clock and guards that outlive the agent, and the agent itself.
//!
//! The agent is the real one. Jobs run in its fake driver, which fulfils the same contract as the real
//! driver.

use super::{
    backups::{Standing, VolumeDisk},
    byte_transport::ByteTransport,
    checked_driver::CheckedDriver,
    clock::WallClock,
    control::SimContext,
    net::Endpoint,
    session_stream::{AgentTransport, client_addr},
    settings::{self, EnvironmentBug, FullSettings, TransportKind},
    task_starts,
};
use agent::{
    AgentDependencies, ControlNodePool,
    driver::{Driver as _, JobId, JobSpec},
    drivers::fake::{FakeHost, JobScript},
    host::naming::{is_task, job_id},
    images::FakeImages,
    moves::VolumeMover,
};
use identity::{Peer, Principal, SealingKeys};
use model::{Clock, Component, DriverKind, HostProfile, Name, Resources, State};
use std::{
    collections::BTreeSet,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use storage::{
    Disk as _,
    disk::simulated::{CrashLoss, SimulatedDisk, SimulatedDiskConfig},
};
use tokio::{sync::watch, task::JoinHandle};

/// The folder of an agent's files.
pub(super) const FOLDER: &str = "/agent";

/// The hash of a machine's key.
pub(super) fn key_of(number: usize) -> [u8; 32] {
    let mut key = [0; 32];
    key[..8].copy_from_slice(&(number as u64 + 1).to_be_bytes());
    key
}

/// The application of every package.
const APPLICATION: &str = "web";

/// The agent rewrites its memory when it has grown by this much: small, so that it happens often.
const REWRITE_AT_BYTES: u64 = 8 << 10;

/// An edge machine.
pub(super) struct EdgeMachine {
    pub(super) number: usize,
    /// Tenant and name.
    pub(super) at: (Name, Name),
    pub(super) host: FakeHost,
    pub(super) disk: SimulatedDisk,
    /// Only the hosts of a run with backups, moves or updates have volumes.
    pub(super) volumes: Option<VolumeDisk>,
    /// Whether the run has moves.
    has_moves: bool,
    pub(super) standing: Standing,
    images: FakeImages,
    pub(super) clock: Arc<WallClock>,
    peer: Peer,
    deaf: bool,
    /// Whether its programs ever misbehaved.
    misbehaved: AtomicBool,
    agent: Option<JoinHandle<()>>,
    /// The control nodes that its agent knows.
    servers: Option<Arc<ControlNodePool>>,
    disk_config: SimulatedDiskConfig,
    /// Whether its agent is paused.
    paused: watch::Sender<bool>,
}

/// The normal behaviour of programs.
pub(super) fn usual_script() -> JobScript {
    JobScript { stop_ms: 200, start_ms: 50, ..JobScript::default() }
}

fn profile(has_volumes: bool, has_moves: bool) -> HostProfile {
    let mut profile = HostProfile {
        capacity: Resources { cpu_millis: 1_600, memory_bytes: 4 << 30 },
        drivers: BTreeSet::from([DriverKind::Exec, DriverKind::Wasm]),
        fenced: true,
        ..HostProfile::default()
    };
    profile.agent.feature_level = model::FEATURE_LEVEL_MAX;
    if has_volumes {
        let (kind, name) = (Component::BACKUP.to_owned(), Component::RESTIC.to_owned());
        profile.facts.components.push(Component { kind, name, detail: "0.18.0".to_owned() });
        profile.drivers.insert(DriverKind::Container);
    }
    if has_volumes && has_moves {
        let (kind, name) = (Component::MOVER.to_owned(), "1".to_owned());
        profile.facts.components.push(Component { kind, name, detail: String::new() });
    }
    profile
}

impl EdgeMachine {
    /// An edge machine of a tenant. Its agent does not run yet.
    pub(super) fn new(
        number: usize,
        at: (Name, Name),
        settings: &FullSettings,
        common: &SimContext,
    ) -> Self {
        let seed = settings.seed.wrapping_mul(131).wrapping_add(number as u64);
        let principal = Principal::Agent { tenant: at.0.clone(), host: at.1.clone() };
        let key_sha256 = key_of(number);
        let serial = number as u128 + 1;
        let disk_config = settings::disk(seed);
        let host = FakeHost::new();
        host.script(APPLICATION, usual_script());
        task_starts::script(&host);
        Self {
            number,
            at,
            host,
            disk: SimulatedDisk::new(disk_config.clone()),
            disk_config,
            paused: watch::Sender::new(false),
            volumes: None,
            has_moves: settings.faults.moves,
            standing: Standing::InService,
            images: FakeImages::default(),
            clock: WallClock::new(common.recorder.began, 0),
            peer: Peer { principal, serial, not_before_ms: 0, not_after_ms: u64::MAX, key_sha256 },
            deaf: settings.plant == Some(EnvironmentBug::DeafGuards),
            misbehaved: AtomicBool::new(false),
            agent: None,
            servers: None,
        }
    }

    pub(super) fn endpoint(&self) -> Endpoint {
        Endpoint::Edge(self.number)
    }

    pub(super) fn is_up(&self) -> bool {
        self.agent.as_ref().is_some_and(|agent| !agent.is_finished())
    }

    /// Starts the agent, unless it runs.
    pub(super) async fn start(&mut self, common: &SimContext) {
        if self.is_up() || matches!(self.standing, Standing::Joining | Standing::Destroyed) {
            return;
        }
        let (net, life) = (common.net.clone(), common.net.fence(self.endpoint()));
        let known: Vec<String> = common.membership.present().into_iter().map(client_addr).collect();
        let servers = match common.wire {
            TransportKind::Messages => {
                let (peer, disk) = (self.peer.clone(), self.disk.clone());
                let way = AgentTransport { net, edge: self.number, life, peer, disk };
                ControlNodePool::with_dial(move |addr| way.calls(addr), (known, 16))
            }
            TransportKind::Bytes => {
                let (here, peer) = (self.endpoint(), Some(self.peer.clone()));
                let (lines, wire) =
                    (ByteTransport { net, here, life, peer }, common.config.client_wire);
                let dial = move |addr: &str| {
                    api::network::channel(&lines, addr, api::network::plain, wire)
                        .map(api::network::rpc_channel)
                };
                ControlNodePool::with_dial(dial, (known, 16))
            }
        };
        let servers = Arc::new(servers);
        self.servers = Some(servers.clone());
        let data = PathBuf::from(FOLDER);
        // If the disk fails here, the agent ends too and is started again.
        drop(self.disk.create_dir(&data).await);
        if self.deaf {
            drop(self.host.driver().renew(u64::MAX / 2).await);
        }
        let clock: Arc<dyn Clock> = self.clock.clone();
        let secrets_key = SealingKeys::of(&key_of(self.number)).key(&[]);
        let (has_volumes, has_moves) = (self.volumes.is_some(), self.has_moves);
        let parts = AgentDependencies {
            mover: self.mover(common, life),
            peers: None,
            backups: self.volumes.as_ref().map(VolumeDisk::backup_parts),
            volumes: self.volumes.clone().map(|volumes| Arc::new(volumes) as _),
            disk: self.disk_of(common, life),
            driver: Arc::new(CheckedDriver::new(self, common)),
            images: Arc::new(self.images.clone()),
            control_nodes: servers,
            profile: Arc::new(move || profile(has_volumes, has_moves)),
            clock,
            tenant: self.at.0.clone(),
            host: self.at.1.clone(),
            secrets: (Arc::new(secrets_key), common.entropy.clone()),
            run_id: life,
        };
        let (recorder, here, paused) =
            (common.recorder.clone(), self.endpoint(), self.paused.subscribe());
        recorder.line(format_args!("{here} is up, life {life}"));
        self.agent = Some(tokio::spawn(async move {
            let mut config = agent::AgentConfig::new(data);
            config.agent_state.rewrite_at_bytes = REWRITE_AT_BYTES;
            let running = agent::run(config, parts, std::future::pending());
            let ended = Box::pin(with_pauses(running, paused)).await;
            if let Err(error) = ended {
                recorder.line(format_args!("{here} ended: {error}"));
            }
        }));
    }

    /// Whether all control nodes that the agent knows were replaced while it was away: then it has to be
    /// started again with a current address. A running agent learns new addresses; `tests/it/system/membership`
    /// checks that.
    pub(super) fn is_stranded(&self, common: &SimContext) -> bool {
        let known = self.known_nodes();
        !common.membership.present().into_iter().any(|id| known.contains(&client_addr(id)))
    }

    /// The addresses of control nodes that the agent knows.
    pub(super) fn known_nodes(&self) -> Vec<String> {
        self.servers.as_ref().map(|servers| servers.known()).unwrap_or_default()
    }

    fn mover(&self, common: &SimContext, life: u64) -> Option<Arc<dyn VolumeMover>> {
        let volumes = self.volumes.as_ref().filter(|_| self.has_moves)?;
        Some(volumes.mover(&self.at.1, &common.net, life))
    }

    /// The disk with its fault points.
    fn disk_of(&self, common: &SimContext, life: u64) -> SimulatedDisk {
        let (at, world) = ((self.endpoint(), life), (&common.net, &common.recorder));
        let (points, begun) = common.fault_points.of(at, world, &self.disk);
        // No task waits for the start of an agent.
        begun.store(true, std::sync::atomic::Ordering::Relaxed);
        self.disk.clone().with_failpoints(points)
    }

    /// Whether the agent stopped by itself: its disk failed, or the machine has no power.
    pub(super) fn has_ended(&self) -> bool {
        self.agent.as_ref().is_some_and(|agent| agent.is_finished() || self.disk.is_off())
    }

    /// The disk's normal settings.
    pub(super) fn disk_config(&self) -> SimulatedDiskConfig {
        self.disk_config.clone()
    }

    pub(super) fn configure(&self, config: SimulatedDiskConfig) {
        self.disk.configure(config);
    }

    /// Ends all disk faults.
    pub(super) fn calm(&self) {
        self.configure(self.disk_config());
    }

    /// Sets the behaviour of programs from their next start on; normal behaviour for `None`.
    pub(super) fn behave(&self, script: Option<JobScript>) {
        self.misbehaved.fetch_or(script.is_some(), Ordering::Relaxed);
        self.host.script(APPLICATION, script.unwrap_or_else(usual_script));
    }

    /// Corrects the clock and the behaviour of programs. Programs that misbehave may still be running, so all
    /// guards are killed.
    pub(super) fn come_right(&self) {
        self.clock.set(0);
        self.behave(None);
        if self.misbehaved.load(Ordering::Relaxed) {
            for (job, _) in self.running() {
                self.kill_guard(&job);
            }
        }
    }

    /// Checks that the machine keeps nothing of jobs that are not in its orders. Tasks keep their logs for a while.
    pub(super) async fn left_over(&self, state: &State, tasks_too: bool) -> Result<(), String> {
        let (tenant, host) = &self.at;
        let known = self.host.driver().recover().await.map_err(|error| error.to_string())?;
        let orders = state.orders(tenant, host);
        let kept = state.kept_copies(tenant, host);
        let keys = orders.iter().map(|order| &order.key).chain(kept.iter().map(|(key, _)| key));
        let asked: BTreeSet<_> = keys.filter_map(job_id).collect();
        let mut known = known.iter().filter(|known| tasks_too || !is_task(&known.job));
        match known.find(|known| !asked.contains(&known.job)) {
            Some(known) => Err(format!("{host} still keeps data of the removed job {}", known.job)),
            None => Ok(()),
        }
    }

    /// Pauses or resumes the agent.
    pub(super) fn pause(&self, paused: bool) {
        self.paused.send_replace(paused);
    }

    /// Kills the agent's process. Its jobs go on.
    pub(super) fn crash(&mut self, common: &SimContext) {
        self.end(common, CrashLoss::Nothing);
    }

    /// Cuts the machine's power: its jobs end, and unsynced data is lost.
    pub(super) fn reboot(&mut self, common: &SimContext, loss: CrashLoss) {
        self.end(common, loss);
        self.host.restart();
    }

    fn end(&mut self, common: &SimContext, loss: CrashLoss) {
        let here = self.endpoint();
        common.recorder.line(format_args!("{here} goes down, loses {loss:?}"));
        common.net.fence(here);
        self.disk = self.disk.crash(loss);
        if let Some(agent) = self.agent.take() {
            agent.abort();
        }
        self.pause(false);
    }

    /// Kills a job's guard.
    pub(super) fn kill_guard(&self, job: &JobId) -> bool {
        self.host.kill_guard(job)
    }

    /// The running jobs.
    pub(super) fn running(&self) -> Vec<(JobId, Arc<JobSpec>)> {
        self.host.running()
    }
}

/// Polls a future only while it is not paused.
async fn with_pauses<F: Future>(running: F, mut paused: watch::Receiver<bool>) -> F::Output {
    tokio::pin!(running);
    loop {
        tokio::select! {
            biased;
            Ok(_) = paused.wait_for(|paused| *paused) => {}
            output = &mut running => return output,
        }
        if paused.wait_for(|paused| !*paused).await.is_err() {
            return running.await;
        }
    }
}
