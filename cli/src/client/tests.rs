//! Calls to servers with scripted answers.

use super::*;
use crate::{Output, command::Session, render::Printer};
use api::{
    BoxFuture, Tcp,
    network::{AcceptConfig, GrpcConfig, accept, plain, server},
    reason::{NO_LEADER, OVERLOADED},
    rpc,
    v1::{
        self,
        enrol_server::{Enrol, EnrolServer},
        tenants_server::{Tenants, TenantsServer},
        watch_server::{Watch, WatchServer},
    },
};
use std::{collections::VecDeque, sync::PoisonError};
use tonic::{Request, Response};

/// The next answer of a server.
pub(crate) enum ScriptedAnswer {
    Done,
    Say(MakeStatus),
    /// The server never answers.
    Silence,
}

/// A server with scripted answers, which records its requests.
#[derive(Clone, Default)]
pub(crate) struct ScriptedServer {
    answers: Arc<Mutex<VecDeque<ScriptedAnswer>>>,
    asked: Arc<Mutex<Vec<(String, bool)>>>,
    /// The version that it states; this release if `None`.
    version: Option<&'static str>,
}

impl ScriptedServer {
    pub(crate) fn new(answers: impl IntoIterator<Item = ScriptedAnswer>) -> Self {
        let answers = Arc::new(Mutex::new(answers.into_iter().collect()));
        Self { answers, ..Self::default() }
    }

    /// Returns the request ids in the order of the requests.
    fn ids(&self) -> Vec<String> {
        let asked = self.asked.lock().unwrap_or_else(PoisonError::into_inner);
        asked.iter().map(|(id, _)| id.clone()).collect()
    }

    fn asked_with_deadline(&self) -> bool {
        self.asked.lock().unwrap().iter().all(|(_, deadline)| *deadline)
    }

    pub(crate) async fn serve(&self) -> String {
        let (addr, incoming) = Tcp::default().bind("127.0.0.1:0").await.unwrap();
        let accept_anyone =
            |io| -> BoxFuture<'static, _> { Box::pin(std::future::ready(Ok((io, ())))) };
        let incoming = accept(incoming, accept_anyone, AcceptConfig::default());
        let serving = server(GrpcConfig::default())
            .add_service(TenantsServer::new(self.clone()))
            .add_service(EnrolServer::new(self.clone()))
            .add_service(v1::history_server::HistoryServer::new(self.clone()))
            .add_service(WatchServer::new(self.clone()));
        tokio::spawn(serving.serve_with_incoming(incoming));
        addr.to_string()
    }

    async fn answer<T>(&self, done: T) -> Result<Response<T>, Status> {
        let answer = self.answers.lock().unwrap().pop_front();
        match answer {
            Some(ScriptedAnswer::Done) => Ok(Response::new(done)),
            Some(ScriptedAnswer::Say(status)) => Err(status()),
            Some(ScriptedAnswer::Silence) => std::future::pending().await,
            None => panic!("it was asked once too often"),
        }
    }
}

#[tonic::async_trait]
impl Tenants for ScriptedServer {
    async fn get(&self, _: Request<v1::GetRequest>) -> Result<Response<v1::Tenant>, Status> {
        self.asked.lock().unwrap().push((String::new(), true));
        self.answer(v1::Tenant::default()).await
    }

    async fn list(
        &self,
        _: Request<v1::ListRequest>,
    ) -> Result<Response<v1::ListTenantsResponse>, Status> {
        self.answer(v1::ListTenantsResponse::default()).await
    }

    async fn apply(
        &self,
        request: Request<v1::ApplyTenantRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let deadline = request.metadata().contains_key("grpc-timeout");
        let id = request.into_inner().request_id;
        self.asked.lock().unwrap().push((id, deadline));
        self.answer(v1::Outcome { revision: 7, ..v1::Outcome::default() }).await
    }

    async fn delete(&self, _: Request<v1::DeleteRequest>) -> Result<Response<v1::Outcome>, Status> {
        self.answer(v1::Outcome::default()).await
    }
}

#[tonic::async_trait]
impl Enrol for ScriptedServer {
    async fn get_authority(
        &self,
        _: Request<v1::GetAuthorityRequest>,
    ) -> Result<Response<v1::Authority>, Status> {
        let version = self.version.unwrap_or(env!("CARGO_PKG_VERSION")).to_owned();
        Ok(Response::new(v1::Authority { version, ..Default::default() }))
    }

    async fn enrol(
        &self,
        _: Request<v1::EnrolRequest>,
    ) -> Result<Response<v1::EnrolResponse>, Status> {
        self.answer(v1::EnrolResponse::default()).await
    }

    async fn renew(
        &self,
        _: Request<v1::RenewRequest>,
    ) -> Result<Response<v1::EnrolResponse>, Status> {
        self.answer(v1::EnrolResponse::default()).await
    }

    async fn readmit(
        &self,
        _: Request<v1::ReadmitRequest>,
    ) -> Result<Response<v1::EnrolResponse>, Status> {
        self.answer(v1::EnrolResponse::default()).await
    }
}

#[tonic::async_trait]
impl v1::history_server::History for ScriptedServer {
    async fn get_revision(
        &self,
        _: Request<v1::GetRevisionRequest>,
    ) -> Result<Response<v1::PastRevision>, Status> {
        self.answer(v1::PastRevision::default()).await
    }

    async fn list_changes(
        &self,
        _: Request<v1::ListChangesRequest>,
    ) -> Result<Response<v1::ListChangesResponse>, Status> {
        self.answer(v1::ListChangesResponse::default()).await
    }
}

#[tonic::async_trait]
impl Watch for ScriptedServer {
    type WatchStream = api::BoxStream<'static, Result<v1::WatchEvent, Status>>;

    async fn watch(
        &self,
        _: Request<v1::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        self.answer(()).await?;
        Err(Status::unavailable("nothing happens here"))
    }
}

/// Returns a client that tries these servers in order.
pub(crate) fn client(addrs: &[String], timeout_ms: u64) -> Client {
    let dial = |addr: &String| {
        let channel = api::network::channel(&Tcp::default(), addr, plain, GrpcConfig::default());
        (addr.clone(), Mutex::new(channel.unwrap()))
    };
    Client {
        operator: None,
        token: None,
        network: ControlNetwork::for_command(),
        servers: addrs.iter().map(dial).collect(),
        current: AtomicUsize::new(0),
        accepts_older: false,
        timeout: Duration::from_millis(timeout_ms),
        tenant: None,
        schema: Schema::load().unwrap(),
    }
}

async fn apply(client: &Client, effect: CallKind) -> Result<u64, Failure> {
    let request =
        v1::ApplyTenantRequest { request_id: request_id().unwrap(), ..Default::default() };
    let outcome = match effect {
        CallKind::Idempotent => client.change(rpc::tenants::Apply, request).await,
        CallKind::Read | CallKind::NotIdempotent => {
            client.call_as(effect, rpc::tenants::Apply, request).await
        }
    };
    outcome.map(|outcome| outcome.revision)
}

fn no_leader() -> Status {
    api::status::unavailable_not_leader(None)
}

/// Returns an address at which no server listens.
async fn closed_address() -> String {
    let (addr, incoming) = Tcp::default().bind("127.0.0.1:0").await.unwrap();
    drop(incoming);
    addr.to_string()
}

#[tokio::test]
async fn change_is_retried_under_the_same_request_id() {
    let unknown = ScriptedAnswer::Say(api::status::unknown_outcome);
    let first = ScriptedServer::new([
        ScriptedAnswer::Say(no_leader),
        ScriptedAnswer::Say(api::status::overloaded),
        ScriptedAnswer::Done,
    ]);
    let second =
        ScriptedServer::new([unknown, ScriptedAnswer::Say(|| Status::unknown("it broke"))]);
    let addrs = [first.serve().await, second.serve().await];
    let done = apply(&client(&addrs, 10_000), CallKind::Idempotent).await;
    assert_eq!(done, Ok(7));
    let ids = [first.ids(), second.ids()].concat();
    assert_eq!(ids.len(), 5);
    assert!(ids.iter().all(|id| *id == ids[0] && !id.is_empty()), "{ids:?}");
    let made: u64 = ids[0].split('-').next().unwrap().parse().unwrap();
    assert!(now_ms() - made < 60_000, "the id says when it was made");
    assert!(first.asked_with_deadline() && second.asked_with_deadline());
}

#[tokio::test]
async fn calls_after_a_reconnect_present_the_renewed_certificate() {
    use identity::{Authority, CertificateRequest, CertificateSpec, Name, Principal};
    let name = Name::new("ann").unwrap();
    let authority = Authority::generate(
        name.clone(),
        now_ms(),
        &identity::SystemEntropy::new(),
        Default::default(),
    )
    .unwrap();
    let issue = |principal: Principal, serial| {
        let request = CertificateRequest::generate(&principal).unwrap();
        let spec =
            CertificateSpec { principal, serial, now_ms: now_ms(), server_names: Vec::new() };
        let signed = authority.sign(request.request_pem(), &spec).unwrap();
        request.complete(&signed, &authority.certificate_pem()).unwrap()
    };
    let node = issue(Principal::Node { id: 1 }, 1);
    let tls = identity::client_port_config(&node, Arc::new(now_ms)).unwrap();
    let (addr, incoming) = Tcp::default().bind("127.0.0.1:0").await.unwrap();
    let (keys, mut presented) = tokio::sync::mpsc::channel(2);
    let handshake = move |io| -> BoxFuture<'static, std::io::Result<_>> {
        let (tls, keys) = (tls.clone(), keys.clone());
        Box::pin(async move {
            let (stream, peer) = identity::accept(io, tls).await.unwrap();
            keys.try_send(peer.unwrap().key_sha256).unwrap();
            Ok((stream, ()))
        })
    };
    let answers = ScriptedServer::new([ScriptedAnswer::Done, ScriptedAnswer::Done]);
    let serving = server(GrpcConfig::default())
        .add_service(EnrolServer::new(answers.clone()))
        .add_service(TenantsServer::new(answers));
    tokio::spawn(serving.serve_with_incoming(accept(incoming, handshake, AcceptConfig::default())));
    let [first, renewed] =
        [2, 3].map(|serial| issue(Principal::Operator { name: name.clone() }, serial));
    let operator = Some(OperatorIdentity::new(first.clone(), Default::default()).unwrap());
    let client = Client { operator, ..client(&[addr.to_string()], 10_000) };
    for bundle in [first, renewed] {
        client.operator.as_ref().unwrap().certificate().replace(bundle);
        client.reconnect();
        assert_eq!(apply(&client, CallKind::Idempotent).await, Ok(7));
    }
    assert_ne!(presented.try_recv().unwrap(), presented.try_recv().unwrap());
}

#[tokio::test]
async fn change_without_request_id_is_retried_only_if_it_was_not_executed() {
    let node = ScriptedServer::new([
        ScriptedAnswer::Say(no_leader),
        ScriptedAnswer::Say(api::status::overloaded),
        ScriptedAnswer::Say(api::status::unknown_outcome),
    ]);
    let addrs = [closed_address().await, node.serve().await];
    let failure = apply(&client(&addrs, 10_000), CallKind::NotIdempotent).await.unwrap_err();
    assert_eq!(failure.reason, UNKNOWN_OUTCOME);
    assert_eq!(node.ids().len(), 3, "nothing after the unknown");
}

#[tokio::test]
async fn rejection_is_not_retried() {
    let refuse = || api::status::rejected(&api::reason::bad_field("name", "it is none", "mend it"));
    let node = ScriptedServer::new([ScriptedAnswer::Say(refuse)]);
    let addrs = [node.serve().await, closed_address().await];
    let failure = apply(&client(&addrs, 10_000), CallKind::Idempotent).await.unwrap_err();
    assert_eq!((failure.reason.as_str(), failure.field.as_str()), ("FIELD", "name"));
    assert_eq!(node.ids().len(), 1);
}

/// Makes the error of a scripted node.
pub(crate) type MakeStatus = fn() -> Status;

/// Returns a session with one node per error. Each node rejects one call with it.
pub(crate) async fn session_with_rejecting_nodes(
    reasons: impl IntoIterator<Item = MakeStatus>,
) -> Session {
    let mut addrs = Vec::new();
    for reason in reasons {
        addrs.push(ScriptedServer::new([ScriptedAnswer::Say(reason)]).serve().await);
    }
    let (tenant, server, identity) = (None, Vec::new(), None);
    let (output, no_headers, timeout) = (Output::Json, false, 10);
    let global = GlobalFlags {
        tenant,
        output,
        no_headers,
        server,
        identity,
        timeout,
        dry_run: false,
        yes: false,
        allow_removal: Vec::new(),
        token: None,
    };
    Session {
        client: client(&addrs, 10_000),
        printer: Printer::new(&global),
        named_tenant: None,
        dry_run: false,
        yes: false,
        removals: Vec::new(),
    }
}

/// A rejection with this code: by the log, or by a node before the log.
pub(crate) fn rejected(code: &str, by_the_log: bool) -> Status {
    let mut rejection = api::reason::bad_field("name", "it is taken", "choose another");
    rejection.code = code.to_owned();
    if by_the_log { api::status::decided(&rejection) } else { api::status::rejected(&rejection) }
}

#[tokio::test]
async fn after_an_unknown_outcome_only_a_rejection_by_the_log_is_final() {
    let tell = |refuse: fn() -> Status| async move {
        let node = ScriptedServer::new([
            ScriptedAnswer::Say(api::status::unknown_outcome),
            ScriptedAnswer::Say(refuse),
        ]);
        apply(&client(&[node.serve().await], 10_000), CallKind::Idempotent)
            .await
            .unwrap_err()
            .reason
    };
    assert_eq!(tell(|| rejected("EXISTS", true)).await, "EXISTS");
    assert_eq!(tell(|| rejected("EXISTS", false)).await, UNKNOWN_OUTCOME);
    // The log has forgotten the first answer.
    assert_eq!(tell(|| rejected("REQUEST_EXPIRED", true)).await, UNKNOWN_OUTCOME);
}

#[tokio::test]
async fn deadline_returns_last_answer_or_unknown_outcome() {
    let many = |status: fn() -> Status| (0..64).map(move |_| ScriptedAnswer::Say(status));
    let node = ScriptedServer::new(many(no_leader));
    let failure =
        apply(&client(&[node.serve().await], 2_400), CallKind::Idempotent).await.unwrap_err();
    assert_eq!(failure.reason, NO_LEADER);
    assert!(!failure.remedy.is_empty() && failure.metadata.contains_key("tries"));
    let node = ScriptedServer::new(many(api::status::overloaded));
    let failure =
        apply(&client(&[node.serve().await], 2_400), CallKind::Idempotent).await.unwrap_err();
    assert_eq!(failure.reason, OVERLOADED);
    assert!(node.ids().len() < 12, "it pauses: {}", node.ids().len());

    let lost = ScriptedAnswer::Say(|| Status::unknown("it broke"));
    let node = ScriptedServer::new(std::iter::once(lost).chain(many(no_leader)));
    let failure =
        apply(&client(&[node.serve().await], 2_400), CallKind::Idempotent).await.unwrap_err();
    assert_eq!(failure.reason, UNKNOWN_OUTCOME);
    assert!(failure.metadata["last_answer"].starts_with(NO_LEADER), "{failure:?}");
}

#[tokio::test]
async fn silent_node_takes_no_longer_than_the_deadline() {
    let node = ScriptedServer::new([ScriptedAnswer::Silence]);
    let began = Instant::now();
    let failure =
        apply(&client(&[node.serve().await], 300), CallKind::Idempotent).await.unwrap_err();
    assert!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
    assert_eq!(failure.reason, UNKNOWN_OUTCOME);
}

#[tokio::test]
async fn idempotent_call_moves_on_from_a_silent_node() {
    for (effect, done) in
        [(CallKind::Idempotent, Ok(7)), (CallKind::NotIdempotent, Err(UNKNOWN_OUTCOME))]
    {
        let (silent, other) = (
            ScriptedServer::new([ScriptedAnswer::Silence]),
            ScriptedServer::new([ScriptedAnswer::Done]),
        );
        let addrs = [silent.serve().await, other.serve().await];
        let found = apply(&client(&addrs, 1_500), effect).await.map_err(|failure| failure.reason);
        assert_eq!(found, done.map_err(str::to_owned));
        let again = if done.is_ok() { silent.ids() } else { Vec::new() };
        assert_eq!(other.ids(), again);
    }
}

#[tokio::test]
async fn read_is_retried_after_a_broken_connection() {
    let broke = || ScriptedAnswer::Say(|| Status::unknown("it broke"));
    let node = ScriptedServer::new([broke(), ScriptedAnswer::Done]);
    let client = client(&[node.serve().await], 10_000);
    let read = client.call(rpc::tenants::Get, v1::GetRequest::default());
    assert!(read.await.is_ok());
    let node = ScriptedServer::new((0..64).map(|_| broke()));
    let client = self::client(&[node.serve().await], 300);
    let read = client.call(rpc::tenants::Get, v1::GetRequest::default());
    assert_ne!(read.await.unwrap_err().reason, UNKNOWN_OUTCOME, "a read has no outcome");
}

fn of_version(version: &'static str, answers: Vec<ScriptedAnswer>) -> ScriptedServer {
    ScriptedServer { version: Some(version), ..ScriptedServer::new(answers) }
}

#[tokio::test]
async fn older_node_gets_reads_and_no_change() {
    for (version, shown) in [("", "0.17 or earlier"), ("0.9.30", "0.9.30"), ("odd", "odd")] {
        let node = of_version(version, vec![ScriptedAnswer::Done]);
        let client = client(&[node.serve().await, closed_address().await], 60_000);
        for effect in [CallKind::Idempotent, CallKind::NotIdempotent, CallKind::Read] {
            let failure = apply(&client, effect).await.unwrap_err();
            assert_eq!((&*failure.reason, &*failure.metadata["tries"]), ("NODE_TOO_OLD", "2"));
            assert!(failure.message.contains(env!("CARGO_PKG_VERSION")), "{failure:?}");
            assert!(failure.message.ends_with(shown), "{failure:?}");
        }
        assert!(node.ids().is_empty());
        assert!(client.call(rpc::tenants::Get, v1::GetRequest::default()).await.is_ok());
    }
}

#[tokio::test]
async fn change_waits_for_a_node_that_is_not_older() {
    let older = of_version("", Vec::new());
    let [lost, unknown] =
        [ScriptedAnswer::Say(no_leader), ScriptedAnswer::Say(api::status::unknown_outcome)];
    let newer = of_version("1.0.0", vec![lost, unknown, ScriptedAnswer::Done]);
    let addrs = [older.serve().await, newer.serve().await, older.serve().await];
    assert_eq!(apply(&client(&addrs, 60_000), CallKind::Idempotent).await, Ok(7));
    assert!(older.ids().is_empty());
}
