//! Users: they create the first resources, change and read them, and remember every answer.
//!
//! Each answer is checked at once. It has a revision, and revisions order all requests. So the history is
//! linearizable if and only if a request that begins after an answer gets no older revision, and a write a
//! newer one.
//!
//! Most users call a node's ledger directly; some use the API like a console ([`console_users`]). One user
//! removes and restores hosts, clusters and tenants ([`fleet_changes`]), and one runs [`tasks`].
//! [`initial_fleet`] has the resources at the start.

mod console_users;
mod fleet_changes;
mod initial_fleet;
mod tasks;

use super::{
    clock::EPOCH_MS,
    net::Net,
    recorder::Recorder,
    settings::{EnvironmentBug, FullSettings},
};
use crate::{
    model_only::workload::cluster_of,
    names::{draft, name, operator},
    rng::Rng,
};
use consensus::{Ledger as _, Proposal, RaftLedger};
use model::{
    Caller, Command, DeploymentSpec, HostState, Name, NodeId, Outcome, RequestId, Revision,
    Strategy, Targets, Timestamp,
};
use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};

/// Packages; each has versions 1 to 3.
const PACKAGES: u64 = 4;
/// Deployments.
const DEPLOYMENTS: u64 = 8;
/// Tries of a request.
const TRIES_MAX: u32 = 8;
/// One in this many users gives up when a request was certainly not done.
const RESIGNS: u64 = 3;
/// Users that write, users that read, and users at a console.
const WRITERS: u64 = 3;
const READERS: u64 = 3;
const CONSOLES: u64 = 2;

/// A request with its answer.
#[derive(Clone, Debug)]
pub(super) struct AnsweredRequest {
    pub(super) id: RequestId,
    pub(super) outcome: Outcome,
}

#[derive(Default)]
struct History {
    /// The newest revision in any answer.
    floor: Revision,
    answered: Vec<AnsweredRequest>,
    /// Requests whose users gave up after answers that said they were certainly not done.
    refused: Vec<RequestId>,
    /// Console requests that succeeded, with their revisions.
    called: Vec<(RequestId, Revision)>,
}

/// All users. Clones share their history.
#[derive(Clone)]
pub(super) struct Users {
    net: Net,
    recorder: Recorder,
    history: Arc<Mutex<History>>,
    over: Arc<AtomicBool>,
    hosts: usize,
    nodes: u64,
    stale: bool,
    lossy: bool,
    /// The feature level that nodes know at first.
    knows: u32,
}

/// The name of an edge host.
pub(super) fn host_name(number: usize) -> Name {
    name(&format!("edge-{number}"))
}

/// The hosts that belong to a cluster by default.
fn home_members(hosts: usize, cluster: &str) -> BTreeSet<Name> {
    let parity = usize::from(cluster == "south");
    (0..hosts).filter(|number| number % 2 == parity).map(host_name).collect()
}

impl Users {
    pub(super) fn new(settings: &FullSettings, net: Net, recorder: Recorder) -> Self {
        Self {
            net,
            recorder,
            history: Arc::default(),
            over: Arc::default(),
            hosts: settings.hosts,
            nodes: settings.nodes as u64,
            stale: settings.plant == Some(EnvironmentBug::StaleReads),
            lossy: settings.faults.messages,
            knows: settings.knows_at_first(),
        }
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// All answers so far.
    pub(super) fn answered(&self) -> Vec<AnsweredRequest> {
        self.history().answered.clone()
    }

    /// All requests that were certainly not done.
    pub(super) fn refused(&self) -> Vec<RequestId> {
        self.history().refused.clone()
    }

    /// Ends the users after their current requests.
    pub(super) fn end(&self) {
        self.over.store(true, Ordering::Relaxed);
    }

    /// Starts all users.
    pub(super) fn begin(&self, seed: u64) -> Vec<JoinHandle<()>> {
        let rng = |number: u64| Rng::new(seed.wrapping_mul(977).wrapping_add(number));
        let writers =
            (0..WRITERS).map(|number| tokio::spawn(self.clone().writes(number, rng(number))));
        let readers =
            (0..READERS).map(|number| tokio::spawn(self.clone().reads(rng(100 + number))));
        let at_consoles = |number| tokio::spawn(self.clone().sits_at_a_console(rng(200 + number)));
        let upkeep = || tokio::spawn(self.clone().tends_the_fleet(rng(300)));
        let many = writers.chain(readers).chain((0..CONSOLES).map(at_consoles));
        let tasks = || tokio::spawn(self.clone().runs_tasks(rng(400)));
        many.chain(std::iter::once_with(upkeep)).chain(std::iter::once_with(tasks)).collect()
    }

    async fn writes(self, number: u64, mut rng: Rng) {
        let mut count = 0;
        while !self.over.load(Ordering::Relaxed) {
            sleep(Duration::from_millis(rng.range(20, 600))).await;
            count += 1;
            let command = match number {
                // Two of the users write only one row each.
                0 | 1 => tenant(&format!("shelf-{number}"), &format!("book {count}")),
                _ => self.some_command(&mut rng),
            };
            let patience = Some(RESIGNS);
            self.ask(&mut rng, (operator(), command), patience).await;
        }
    }

    /// Sends one request until it has an answer, or `TRIES_MAX` tries failed.
    pub(super) async fn asks_for(self, seed: u64, command: Command) -> Option<Outcome> {
        self.asks_as(seed, operator(), command).await
    }

    /// The same, for any caller.
    pub(super) async fn asks_as(
        self,
        seed: u64,
        caller: Caller,
        command: Command,
    ) -> Option<Outcome> {
        self.ask(&mut Rng::new(seed), (caller, command), None).await
    }

    /// Sends a request through random nodes until it has an answer, under one request id. After `TRIES_MAX`
    /// tries it gives up. With `resigns`, one in that many users gives up when the request was certainly not
    /// done.
    async fn ask(
        &self,
        rng: &mut Rng,
        (caller, command): (Caller, Command),
        resigns: Option<u64>,
    ) -> Option<Outcome> {
        let floor = self.history().floor;
        let id = self.new_id(rng);
        let mut doubt = false;
        for _ in 0..TRIES_MAX {
            let Some(ledger) = self.pick(rng) else {
                sleep(Duration::from_millis(200)).await;
                continue;
            };
            let proposal = Proposal {
                command: command.clone(),
                caller: caller.clone(),
                request_id: Some(id.clone()),
                deadline: Instant::now() + Duration::from_millis(rng.range(300, 4_000)),
            };
            // A node that loses power at a point within this call never returns from it.
            let answer =
                tokio::time::timeout(Duration::from_secs(20), ledger.propose(proposal)).await;
            match answer.unwrap_or(Err(consensus::Error::Unknown)) {
                // The answer is lost, so the user repeats the request.
                Ok(_) if self.lossy && rng.permille(40) => doubt = true,
                Ok(outcome) => {
                    self.told(floor, id, &outcome);
                    return Some(outcome);
                }
                Err(error) => {
                    let node = ledger.node_id();
                    self.recorder.line(format_args!("a user hears of node {node}: {error}"));
                    doubt |= !error.certainly_not_done();
                    if !doubt && resigns.is_some_and(|one_in| rng.below(one_in) == 0) {
                        self.history().refused.push(id);
                        return None;
                    }
                    sleep(Duration::from_millis(rng.range(10, 300))).await;
                }
            }
        }
        None
    }

    fn new_id(&self, rng: &mut Rng) -> RequestId {
        let unique = u128::from(rng.next_u64());
        let at = Timestamp(EPOCH_MS + self.recorder.age().as_millis() as u64);
        RequestId::new(at, unique)
    }

    fn told(&self, floor: Revision, id: RequestId, outcome: &Outcome) {
        let revision = outcome.revision;
        if outcome.result.is_ok() {
            self.recorder.count(|figures| figures.acknowledged += 1);
            if revision <= floor {
                let detail = format!("a write after {floor} has revision {revision}");
                self.recorder.fail("linearizability", detail);
            }
        }
        let mut history = self.history();
        history.floor = history.floor.max(revision);
        // A command that needs a higher feature level is rejected before the log.
        if !outcome.result.as_ref().is_err_and(|rejection| rejection.code == "RULES_UNKNOWN") {
            history.answered.push(AnsweredRequest { id, outcome: outcome.clone() });
        }
    }

    fn pick(&self, rng: &mut Rng) -> Option<RaftLedger> {
        let ledgers = self.net.ledgers();
        rng.pick(&ledgers).map(|(_, ledger)| ledger.clone())
    }

    async fn reads(self, mut rng: Rng) {
        while !self.over.load(Ordering::Relaxed) {
            sleep(Duration::from_millis(rng.range(5, 250))).await;
            let Some(ledger) = self.pick(&mut rng) else { continue };
            let floor = self.history().floor;
            let deadline = Instant::now() + Duration::from_millis(rng.range(100, 2_000));
            if !self.stale && ledger.linearize(deadline).await.is_err() {
                continue;
            }
            let revision = ledger.read(|state| state.globals.revision);
            self.recorder.count(|figures| figures.reads += 1);
            if revision < floor {
                let node = ledger.node_id();
                let detail = format!("a read of node {node} after {floor} shows {revision}");
                self.recorder.fail("linearizability", detail);
            }
            let mut history = self.history();
            history.floor = history.floor.max(revision);
        }
    }

    /// The hosts that may be members of a cluster, by some node's state: others are deleted or not trusted.
    fn present(&self, mut members: BTreeSet<Name>) -> BTreeSet<Name> {
        if let Some((_, ledger)) = self.net.ledgers().first() {
            let tenant = name("acme");
            ledger.read(|state| {
                members.retain(|host| {
                    let row = state.host(&tenant, host);
                    row.is_some_and(|row| {
                        row.state != HostState::Untrusted && row.meta.deletion.is_none()
                    })
                });
            });
        }
        members
    }

    fn some_command(&self, rng: &mut Rng) -> Command {
        let some_host = |rng: &mut Rng| (name("acme"), host_name(rng.index(self.hosts)));
        match rng.below(20) {
            0..=9 => {
                let targets = match rng.below(4) {
                    0 => Targets::Clusters([name("north")].into()),
                    1 => Targets::Clusters([name("south")].into()),
                    _ => Targets::Clusters([name("north"), name("south")].into()),
                };
                deployment(rng.below(DEPLOYMENTS), rng.range(1, 3), targets)
            }
            10 => Command::DeleteDeployment {
                tenant: name("acme"),
                deployment: name(&format!("shop-{}", rng.below(DEPLOYMENTS))),
                force: rng.permille(300),
            },
            11 | 12 => {
                let (tenant, host) = some_host(rng);
                Command::CordonHost {
                    tenant,
                    host,
                    cordoned: rng.permille(300),
                    drain: Default::default(),
                    without_data: false.into(),
                }
            }
            13 => {
                let (tenant, host) = some_host(rng);
                Command::DeclareHostLost { tenant, host, lost: rng.permille(600) }
            }
            14 | 15 => {
                let cluster = if rng.permille(500) { "north" } else { "south" };
                let mut members = home_members(self.hosts, cluster);
                if rng.permille(300) {
                    members.remove(&host_name(rng.index(self.hosts)));
                }
                cluster_of(cluster, self.present(members))
            }
            16 => Command::SyncJobs { keys: Vec::new() },
            _ => tenant(&format!("small-{}", rng.below(3)), &format!("{}", rng.below(9))),
        }
    }
}

/// The address of a node's peer port.
pub(super) fn peer_addr(id: NodeId) -> String {
    format!("node-{id}:7401")
}

fn tenant(named: &str, display_name: &str) -> Command {
    Command::ApplyTenant { draft: draft(named), display_name: display_name.to_owned() }
}

/// A deployment of one of the packages.
pub(super) fn deployment(number: u64, version: u64, targets: Targets) -> Command {
    Command::ApplyDeployment {
        tenant: name("acme"),
        draft: draft(&format!("shop-{number}")),
        spec: Box::new(DeploymentSpec {
            strategy: Strategy::new(2),
            ..DeploymentSpec::new(
                name(&format!("package-{}", number % PACKAGES)),
                format!("{version}.0.0"),
                targets,
            )
        }),
    }
}
