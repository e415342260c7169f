//! Fixtures for the tests of all layers: names, commands, and a node's context without ports.

#![expect(clippy::unwrap_used, reason = "only tests call it")]

mod commands;

pub use commands::*;

use crate::{Config, Folders, LastSeen, NodeContext, Peers, SystemClock};
use consensus::{AnyLedger, Ledger, MemoryLedger, Proposal};
use identity::{
    Authority, CertificateBundle, CertificateRequest, CertificateSpec, Principal, SystemEntropy,
};
use model::{
    Caller, Clock, Command, Digest, Name, NodeId, Outcome, Reply, Role, Scope, State, TokenKind,
};
use std::{path::Path, sync::Arc, time::Duration};
use storage::disk::simulated::SimulatedDisk;
use tokio::time::Instant;

pub fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

pub fn operator(text: &str) -> Principal {
    Principal::Operator { name: name(text) }
}

pub fn agent(tenant: &str, host: &str) -> Principal {
    Principal::Agent { tenant: name(tenant), host: name(host) }
}

/// An empty state at the newest feature level.
pub fn newest_state() -> State {
    let mut state = State::default();
    state.globals.feature_level = model::FEATURE_LEVEL_MAX;
    state
}

/// The context of node 1 over a ledger in memory, with a new authority.
pub fn context(config: Config, state: State, clock: Arc<dyn Clock>, folder: &Path) -> NodeContext {
    let (entropy, life) = (Arc::new(SystemEntropy::new()), config.certificates.clone());
    let (disk, folders) = (SimulatedDisk::new(Default::default()), Arc::new(Folders::new(folder)));
    let last_seen =
        LastSeen::new(disk, "/last-seen".into(), name("c1"), config.last_seen, clock.clone());
    NodeContext {
        ledger: AnyLedger::Memory(MemoryLedger::with_state(NodeId(1), clock.clone(), state)),
        authority: Authority::generate(name("c1"), clock.now().0, &*entropy, life).unwrap().into(),
        entropy,
        node_id: NodeId(1),
        cluster_id: name("c1"),
        folders,
        last_seen,
        config: Arc::new(config),
        peers: Peers::none(),
        actor_statuses: Default::default(),
        health: Default::default(),
        narrowed: Default::default(),
        receipts: Default::default(),
        usage: Default::default(),
        audit: Default::default(),
        stop: Default::default(),
        started_at: clock.now(),
        clock,
        web: Default::default(),
        backups: Default::default(),
        vitals: Default::default(),
        turns: Default::default(),
    }
}

/// Creates a key and a certificate for `principal`.
pub fn bundle(context: &NodeContext, principal: Principal) -> CertificateBundle {
    let request = CertificateRequest::generate(&principal).unwrap();
    let (serial, now_ms) =
        (identity::random_serial(&*context.entropy).unwrap(), context.clock.now().0);
    let spec = CertificateSpec { principal, serial, now_ms, server_names: Vec::new() };
    let certificate = context.authority.sign(request.request_pem(), &spec).unwrap();
    request.complete(&certificate, &context.authority.certificate_pem()).unwrap()
}

/// A context whose state a test changes.
pub struct TestContext {
    pub context: NodeContext,
}

impl TestContext {
    pub fn new(config: Config) -> Self {
        Self { context: context(config, newest_state(), Arc::new(SystemClock), "/node".as_ref()) }
    }

    /// Creates a key and a certificate for `principal`.
    pub fn bundle(&self, principal: Principal) -> CertificateBundle {
        bundle(&self.context, principal)
    }

    /// Proposes as `caller` and expects success.
    pub async fn decide_as(&self, caller: Caller, command: Command) -> Reply {
        let deadline = Instant::now() + Duration::from_secs(5);
        let proposal = Proposal { command: command.clone(), caller, request_id: None, deadline };
        let Outcome { result, .. } = self.context.ledger.propose(proposal).await.unwrap();
        result.unwrap_or_else(|rejection| panic!("{command:?}: {rejection:?}"))
    }

    /// Proposes as an operator, or as a control node if only those may, and expects success.
    pub async fn decide(&self, command: Command) -> Reply {
        let caller = match &command {
            Command::RegisterImage { .. } => Caller::Node(NodeId(1)),
            _ => Caller::Operator(name("root")),
        };
        self.decide_as(caller, command).await
    }

    /// Registers a machine as the host that its certificate names.
    pub async fn join(&self, papers: &CertificateBundle) {
        let Principal::Agent { tenant, host } = papers.identity().principal.clone() else { return };
        let (id, secret_hash) = (name(&format!("machine-of-{tenant}-{host}")), "0".repeat(64));
        let (kind, uses) = (TokenKind::Agent { rules: Default::default(), tenant }, 1);
        let expires_at = self.context.clock.now().plus_ms(60_000);
        let (token, hash) = (id.clone(), secret_hash.clone());
        self.decide(Command::CreateToken { id, kind, secret_hash, expires_at, uses }).await;
        let key = Digest(identity::key_sha256(papers.cert_pem()).unwrap());
        let join = Command::UseToken {
            id: token,
            secret_hash: hash,
            host: Some(host),
            key,
            machine: Default::default(),
        };
        self.decide_as(Caller::System, join).await;
    }

    pub async fn bind(&self, operator: &str, scope: Scope, role: Role) {
        let operator = name(operator);
        self.decide(Command::bind_role(operator, scope, role)).await;
    }
}

impl NodeContext {
    /// The ledger with its controls for tests.
    pub fn memory_ledger(&self) -> &MemoryLedger {
        let AnyLedger::Memory(ledger) = &self.ledger else { panic!("the ledger replicates") };
        ledger
    }
}
