//! The agent's main loop: one task owns the persisted state and decides, other tasks do the work.
//!
//! ```text
//! session    connection to control: lease renewals, orders in, reports out   session
//! steps      the steps of a plan, one task each                              executor
//! watches    notices from the guards that a job has changed                  watches
//! probes     state queries to the guards
//! logs       logs that control requested                                     logs
//! ```
//!
//! Each event takes the same path: the loop writes and syncs new records, then
//! [`reconcile`](crate::reconcile::reconcile) plans the next steps. No link is needed: the agent
//! restarts jobs from its persisted state. When the agent exits, its jobs keep running under their
//! guards.

mod backups;
mod certificates;
mod dependencies;
mod downloads;
mod full_disk;
mod host;
mod idle;
mod last_lines;
mod log_sinks;
mod machine;
mod moves;
mod networks;
mod peers;
mod planning;
mod rechecks;
mod rehearsals;
mod repairs;
mod rest;
mod restart;
mod restored;
mod routes;
mod secrets;
mod session_events;
mod steps;
#[cfg(test)]
mod tests;
mod usage;
mod volumes;
mod watches;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::{Digest, JobKey, PlantedBug};
use storage::{Disk, Failpoint};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

pub(crate) use self::dependencies::HostParts;
pub use self::dependencies::{AgentDependencies, RunError};
pub use self::usage::run_with_fake_usage;
use crate::agent_state::log::AgentStateLog;
use crate::commands::CommandRunner;
use crate::config::AgentConfig;
use crate::control::report::Reporter;
use crate::control::{OutboundQueues, lease::LeaseTracker};
use crate::credentials::host_secrets::HostSecrets;
use crate::data_gc::DataGc;
use crate::executor::{Executor, FinishedStep};
use crate::host::naming::DataFolder;
use crate::host::restart::RestartRequests;
use crate::logs::{LogSenders, last_lines::LastLinesOutbox, sinks::LogSinks};
use crate::reconcile::{ActiveStep, Failure, LeaseState, ObservedJob};
use crate::routes::HostRoutes;
use crate::session::{HelloInfo, SessionClient, SessionEvent};
use crate::tasks::TaskRunner;

/// After this many failed `Driver::recover` calls the agent probes its known jobs one by one.
const RECOVERIES_MAX: u32 = 3;
/// Plans carried out in a row before the loop handles other events.
const PLANS_MAX: u32 = 8;
/// The time until the next probe while a job waits for another.
const EARLY_PROBE: Duration = Duration::from_millis(50);
/// The longest the agent sleeps, in ms.
const SLEEP_MS_MAX: u64 = 60_000;

/// Runs an agent until `until` resolves. Its jobs keep running.
///
/// # Errors
/// See [`RunError`].
pub fn run<D: Disk>(
    config: AgentConfig,
    deps: AgentDependencies<D>,
    until: impl Future<Output = ()>,
) -> impl Future<Output = Result<(), RunError>> {
    run_with(config, deps, HostParts::default(), until)
}

/// Like [`run`], with the parts of a real host.
pub(crate) async fn run_with<D: Disk>(
    config: AgentConfig,
    deps: AgentDependencies<D>,
    HostParts { notices, link, usage, volumes, moves, scratch }: HostParts,
    until: impl Future<Output = ()>,
) -> Result<(), RunError> {
    let mut log = AgentStateLog::open_or_replace(
        deps.disk.clone(),
        &config.agent_state_path(),
        config.agent_state.clone(),
    )
    .await?;
    log.reserve = deps.driver.reserve().inspect(|reserve| reserve.refill());
    deps.disk.failpoints().pass(Failpoint::AgentBeforeRecover).await;
    let profile = (deps.profile)();
    let has_stop_jobs = session_events::has_stop_jobs(log.state());
    let hello_info = HelloInfo { profile, newest: log.state().orders_revision(), has_stop_jobs };
    let (hello, hello_info) = watch::channel(hello_info);
    let (events, received) = mpsc::channel(crate::control::QUEUE_MESSAGES_MAX);
    let mut session = SessionClient {
        control_nodes: deps.control_nodes.clone(),
        driver: deps.driver.clone(),
        commands: CommandRunner::new(deps.driver.clone(), config.forward.clone()),
        config: config.session,
        hello_info,
        events,
        notices,
        usage: usage.clone(),
        host: (deps.tenant.clone(), deps.host.clone()),
        data: config.data.clone(),
        contact: config.contact.clone(),
        spread_seed: planner::retry::stable_hash([&*format!("{}/{}", deps.tenant, deps.host)]),
        incarnation: format!("{:x}-{:x}", deps.driver.boottime_ms(), deps.run_id),
        progress: crate::session::LeaseProgress::at_start().into(),
        known_orders: Default::default(),
        forwarded: 0.into(),
    };
    let data_gc = DataGc::open(&deps.disk, config.data_gc_path(), config.data_gc).await;
    let (disk, data) = (deps.disk.clone(), config.data.clone());
    let secrets = HostSecrets::open(disk, data, deps.secrets.clone()).await;
    let mut agent = AgentLoop::new(config, deps, (log, data_gc, secrets), hello).await?;
    (agent.machine.link, agent.usage.handle) = (link, usage);
    agent.tasks.volumes = volumes.as_ref().map(|local| local.store.clone());
    session.commands.volumes = volumes;
    (session.commands.backups, session.commands.moves) =
        (Box::pin(agent.open_backups()).await?, moves);
    Box::pin(agent.open_moves()).await?;
    agent.rehearsals.open(scratch);
    if agent.deps.driver.watcher().is_some() {
        agent.restarts = RestartRequests::watch(&agent.config.data);
    }
    tokio::pin!(until);
    tokio::select! {
        biased;
        () = &mut until => return Ok(()),
        recovered = agent.recover() => recovered?,
    }
    // Hello has to carry the host's configurations, and the problems that the last run reported.
    agent.follow_findings();
    agent.follow_usage();
    // The set aborts the task when this function returns.
    let _session_task = JoinSet::from_iter([session.run()]);
    agent.run(received, until).await
}

/// The task that owns the persisted state.
struct AgentLoop<D: Disk> {
    config: AgentConfig,
    deps: AgentDependencies<D>,
    log: AgentStateLog<D>,
    data_gc: DataGc,
    executor: Arc<Executor<D>>,
    hello: watch::Sender<HelloInfo>,
    out: Option<OutboundQueues>,
    /// Control node addresses as this run last wrote them to disk.
    saved_addresses: Vec<String>,
    orders_received: bool,
    lease: LeaseTracker,
    last_lines: LastLinesOutbox<D>,
    reporter: Reporter,
    logs: LogSenders,
    log_sinks: LogSinks,
    found: BTreeMap<JobKey, ObservedJob>,
    /// Incremented when a job's known state changes, to drop the results of older probes.
    versions: BTreeMap<JobKey, u64>,
    busy: BTreeMap<JobKey, ActiveStep>,
    downloads: downloads::Downloads,
    images: BTreeSet<Digest>,
    unusable_secrets: BTreeMap<JobKey, Failure>,
    data: BTreeSet<JobKey>,
    newer_jobs: BTreeSet<JobKey>,
    steps: JoinSet<FinishedStep>,
    probes: host::ProbeRounds,
    idle: idle::IdleChecks,
    rechecks: rechecks::Rechecks,
    rest: rest::Rest,
    repairs: repairs::Repairs,
    restarts: RestartRequests,
    folder_scans: JoinSet<BTreeSet<DataFolder>>,
    volumes: volumes::VolumeSync,
    tasks: TaskRunner<D>,
    backups: Option<crate::backups::BackupRunner<D>>,
    moves: Option<crate::moves::MoveRunner<D>>,
    rehearsals: crate::rehearsals::RehearsalRunner,
    routes: HostRoutes,
    /// The revision of the routing table that control has not been told to be written.
    routes_untold: Option<u64>,
    /// The members of private networks, as this run last wrote them.
    network_members: Option<guard::network::OrderedMembers>,
    /// The addresses of the cluster's hosts, until they are on the disk.
    unsaved_cluster_addresses: Vec<String>,
    /// The text of the file with the key of the shared networks, until it is on the disk.
    unsaved_network_key: Vec<u8>,
    /// The jobs that the guards' file has as awaiting a dump; `None` until the first turn.
    awaiting_dumps: Option<Vec<String>>,
    certificates: certificates::Certificates,
    machine: machine::MachineWork,
    peers: peers::PeerWork,
    usage: usage::UsageWork,
}

impl<D: Disk> AgentLoop<D> {
    async fn new(
        config: AgentConfig,
        deps: AgentDependencies<D>,
        (log, data_gc, secrets): (AgentStateLog<D>, DataGc, HostSecrets<D>),
        hello: watch::Sender<HelloInfo>,
    ) -> Result<Self, RunError> {
        let work = (deps.driver.clone(), deps.images.clone());
        let (files, data) = ((deps.disk.clone(), secrets), config.data.clone());
        let executor = Executor::new(work, files, data, deps.tenant.clone(), config.work);
        let logs = LogSenders::new(config.logs, deps.driver.clone(), deps.clock.clone());
        let (executor, boot_id) =
            (Arc::new(executor), hello.borrow().profile.facts.boot_id.clone());
        Ok(Self {
            tasks: TaskRunner::open(
                executor.clone(),
                deps.disk.clone(),
                config.tasks_path(),
                boot_id,
            )
            .await?,
            backups: None,
            moves: None,
            rehearsals: Default::default(),
            executor,
            log,
            data_gc,
            hello,
            out: None,
            saved_addresses: Vec::new(),
            orders_received: false,
            lease: LeaseTracker::new(),
            last_lines: LastLinesOutbox::open(&deps.disk, &config.data).await,
            reporter: Reporter::default(),
            logs,
            log_sinks: Default::default(),
            found: BTreeMap::new(),
            versions: BTreeMap::new(),
            busy: BTreeMap::new(),
            downloads: Default::default(),
            images: BTreeSet::new(),
            unusable_secrets: BTreeMap::new(),
            data: BTreeSet::new(),
            newer_jobs: BTreeSet::new(),
            steps: JoinSet::new(),
            probes: Default::default(),
            idle: Default::default(),
            rechecks: Default::default(),
            repairs: Default::default(),
            rest: rest::Rest::new(deps.driver.watcher()),
            restarts: RestartRequests::default(),
            folder_scans: JoinSet::new(),
            machine: Default::default(),
            usage: Default::default(),
            peers: peers::PeerWork::new(deps.peers.as_ref()),
            routes_untold: None,
            network_members: None,
            unsaved_cluster_addresses: Vec::new(),
            unsaved_network_key: Vec::new(),
            awaiting_dumps: None,
            certificates: Default::default(),
            routes: HostRoutes::new(deps.host.clone(), deps.driver.saved_routes()),
            volumes: volumes::VolumeSync::new(deps.volumes.clone(), deps.tenant.clone()),
            config,
            deps,
        })
    }

    /// Handles events until `until` resolves. Reconciles after each event that may change a plan.
    async fn run(
        &mut self,
        mut events: mpsc::Receiver<SessionEvent>,
        mut until: std::pin::Pin<&mut impl Future<Output = ()>>,
    ) -> Result<(), RunError> {
        let mut due = rest::Ticks::new(&self.config.work);
        let (mut next, mut is_planned) = (Instant::now(), false);
        loop {
            if !std::mem::take(&mut is_planned) {
                next =
                    self.advance(&mut due.probe_at).await?.min(due.discover_at).min(due.check_at);
                next = if self.is_at_rest() { next } else { next.min(due.probe_at) };
            }
            tokio::select! {
                biased;
                () = &mut until => return Ok(()),
                Some(event) = events.recv() => {
                    is_planned = self.is_routine(&event) && Instant::now() < next;
                    self.on_session_event(event).await?;
                }
                Some(done) = self.steps.join_next() => {
                    if let Ok(done) = done {
                        self.on_step_finished(done).await?;
                    }
                }
                Some(probes) = self.probes.finished() => self.on_probed(probes),
                Some(found) = self.rechecks.running.join_next() => {
                    Box::pin(self.on_rechecked(found.unwrap_or_default())).await?;
                }
                Some(folders) = self.folder_scans.join_next() => {
                    self.delete_unused_data(folders.unwrap_or_default()).await;
                }
                Some(jobs) = self.restarts.arrived() => Box::pin(self.restart_jobs(jobs)).await?,
                Some(finished) = self.volumes.finished() => self.volumes.take(finished),
                Some(finished) = self.tasks.finished() => {
                    if self.tasks.take(finished, self.deps.clock.now()) {
                        self.volumes.job_stopped();
                    }
                }
                Some(done) = backups::finished(&mut self.backups) => {
                    Box::pin(self.take_backup_result(done)).await?;
                }
                Some(()) = moves::finished(&mut self.moves) => {}
                Some(()) = self.rehearsals.finished() => {}
                () = self.rest.news(&mut self.machine, &mut self.usage, &mut self.log_sinks) => {}
                Some(()) = self.peers.changed() => {}
                Some(()) = self.idle.answered() => {}
                () = sleep_until(next) => {}
            }
            if !is_planned {
                self.tick(&mut due).await?;
            }
        }
    }

    /// Begins all due work, and sends the reports. Returns when there is more.
    async fn advance(&mut self, probe_at: &mut Instant) -> Result<Instant, RunError> {
        self.rest.has_work_left = self.has_unsettled_job();
        let move_at = self.advance_moves().await;
        let wake_at = self.reconcile(probe_at).await?;
        self.renew_certificates().await;
        self.publish_routes().await;
        let task_at = self.tasks.advance(self.deps.clock.now()).await?;
        let wake_at = task_at.into_iter().chain(move_at).fold(wake_at, Instant::min);
        let wake_at = self.advance_backups(wake_at).await;
        self.follow_guards();
        self.report_full_disk();
        self.follow_machine();
        self.idle.follow(&self.deps.driver);
        self.follow_usage();
        self.follow_pod_logs();
        self.report_log_sinks();
        self.begin_recheck();
        Ok(self.advance_rehearsals(wake_at).min(self.send_reports()))
    }

    /// Carries out plans until one is empty. Returns when to reconcile next, and may advance the next probe.
    async fn reconcile(&mut self, probe_at: &mut Instant) -> Result<Instant, RunError> {
        let mut wake_at = None;
        Box::pin(self.check_secrets()).await;
        for number in 1..=PLANS_MAX {
            self.publish_network_members().await;
            let plan = self.plan();
            wake_at = plan.wake_at_boot_ms;
            if plan.probe_soon {
                *probe_at = (*probe_at).min(Instant::now() + EARLY_PROBE);
            }
            if plan.is_empty() {
                break;
            }
            self.rest.has_work_left |= number == PLANS_MAX;
            self.keep_last_lines(&plan.steps).await;
            let early = PlantedBug::ActBeforeSync.is_planted();
            if !early {
                self.log.remember(&plan.records).await?;
            }
            for step in self.without_unsaved_starts(plan.steps).await? {
                self.begin(step);
            }
            if early {
                self.log.remember(&plan.records).await?;
            }
        }
        let now = self.deps.driver.boottime_ms();
        if let LeaseState::Alive { until_boot_ms } = self.lease.at(now) {
            wake_at = Some(wake_at.map_or(until_boot_ms, |at| at.min(until_boot_ms)));
        }
        let sleep_ms = wake_at.map_or(SLEEP_MS_MAX, |at| at.saturating_sub(now)).min(SLEEP_MS_MAX);
        Ok(Instant::now() + Duration::from_millis(sleep_ms.max(1)))
    }
}
