//! Calls every RPC as every kind of caller, over real TLS with real certificates.
//!
//! The expected result follows from the RPC's access option by a second, simpler set of rules. A
//! new RPC fails this test until it has a valid request below.

#[macro_use]
mod requests;

mod bindings;

mod moves;

use crate::tests::node::TestNode;
use api::{
    access::{AccessRule, CallerKind, RequiredScope, TABLE},
    v1,
};
use consensus::Ledger;
use identity::{CertificateRequest, JoinToken, Principal};
use model::{Caller, Command, NodeId, Role, Scope, TokenKind};
use node_core::{
    Config,
    testing::{
        agent, cluster, deployment, digest, host, image, image_bytes, name, operator, package,
        registry, spec, tenant,
    },
};
use requests::{call, list};
use std::fmt;
use tonic::{Code, Status, transport::Channel};

/// A caller.
#[derive(Clone, Debug)]
struct TestCaller {
    label: String,
    principal: Option<Principal>,
    kind: CallerKind,
    /// Role, and its tenant; `None` is the whole cluster.
    role: Option<(Role, Option<&'static str>)>,
    tenant: Option<&'static str>,
}

const ROLES: [(Role, &str); 10] = [
    (Role::Support, "support"),
    (Role::Publisher, "publisher"),
    (Role::Viewer, "viewer"),
    (Role::Secrets, "secrets"),
    (Role::Exec, "exec"),
    (Role::Tunnel, "tunnel"),
    (Role::ReleaseManager, "release-manager"),
    (Role::Validator, "validator"),
    (Role::Operator, "operator"),
    (Role::Admin, "admin"),
];

fn everybody() -> Vec<TestCaller> {
    let plain = |label: &str, principal, kind, tenant| TestCaller {
        label: label.to_owned(),
        principal,
        kind,
        role: None,
        tenant,
    };
    let mut all = vec![
        plain("anonymous", None, CallerKind::Anonymous, None),
        plain("agent own", Some(agent("acme", "h1")), CallerKind::Agent, Some("acme")),
        plain("agent foreign", Some(agent("other", "h9")), CallerKind::Agent, Some("other")),
        plain("node", Some(Principal::Node { id: 2 }), CallerKind::Node, None),
        plain("operator without a role", Some(operator("nobody")), CallerKind::Operator, None),
    ];
    for (place, tenant) in [("cluster", None), ("acme", Some("acme")), ("other", Some("other"))] {
        for (role, word) in ROLES {
            let label = format!("{place}-{word}");
            let principal = Some(operator(&label));
            let role = Some((role, tenant));
            all.push(TestCaller {
                label,
                principal,
                kind: CallerKind::Operator,
                role,
                tenant: None,
            });
        }
    }
    all
}

/// The expected result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    Allowed,
    Rejected(Code),
}

/// The access rules in short. Requests concern tenant `acme`.
fn expected(path: &str, requirement: &AccessRule, who: &TestCaller) -> Expected {
    if !requirement.callers.contains(&who.kind) {
        return Expected::Rejected(match who.kind {
            CallerKind::Anonymous => Code::Unauthenticated,
            _ => Code::PermissionDenied,
        });
    }
    let in_acme = |needed: Role| match who.role {
        Some((role, None | Some("acme"))) if role.includes(needed) => Expected::Allowed,
        Some((_, None | Some("acme"))) => Expected::Rejected(Code::PermissionDenied),
        _ => Expected::Rejected(Code::NotFound),
    };
    let judged_by_service = match path {
        // The document is a host of acme.
        "/muster.v1.Apply/Apply" | "/muster.v1.Apply/ApplyManifests" => Some(Role::Operator),
        // The token is for a host of acme.
        "/muster.v1.Tokens/Create" => Some(Role::Operator),
        // The resource is a registry.
        "/muster.v1.Objects/Delete" => Some(Role::Operator),
        // The records are those of acme.
        "/muster.v1.Audit/List" => Some(Role::Admin),
        // The watch is of acme.
        "/muster.v1.Watch/Watch" => Some(Role::Viewer),
        _ => None,
    };
    match (requirement.scope, who.kind) {
        _ if judged_by_service.is_some() => in_acme(judged_by_service.unwrap()),
        _ if path.ends_with("History/GetRevision") => match who.role {
            Some((role, _)) if role.includes(Role::Viewer) => Expected::Allowed,
            _ => Expected::Rejected(Code::PermissionDenied),
        },
        (RequiredScope::Any | RequiredScope::OwnHost, _) => Expected::Allowed,
        (RequiredScope::Tenant, CallerKind::Agent) if who.tenant == Some("acme") => {
            Expected::Allowed
        }
        (RequiredScope::Tenant, CallerKind::Agent) => Expected::Rejected(Code::NotFound),
        (RequiredScope::Tenant, _) => in_acme(requirement.role.unwrap()),
        (RequiredScope::Cluster, CallerKind::Node) => Expected::Allowed,
        (RequiredScope::Cluster, _) => match who.role {
            Some((role, None)) if role.includes(requirement.role.unwrap()) => Expected::Allowed,
            _ => Expected::Rejected(Code::PermissionDenied),
        },
    }
}

/// Reasons that only the access layer uses.
const ACCESS_REASONS: [&str; 4] = [
    node_core::grpc_status::CERTIFICATE,
    node_core::grpc_status::CALLER,
    node_core::grpc_status::ROLE,
    node_core::grpc_status::UNKNOWN_TENANT,
];

/// Methods whose valid request fails in this test, because the agent, the other nodes, the
/// caller's key, a release, a volume, a backup, a package or an image are missing.
fn has_no_other_end(path: &str) -> bool {
    [
        "Raft/",
        "Forward/",
        "Agents/",
        "Logs/",
        "Exec/",
        "PeerArtifacts/",
        "PeerRelay/",
        "Enrol/Renew",
        "Enrol/Readmit",
        "Callers/CreateLink",
        "Fleet/GetRollout",
        "Jobs/Restart",
        "Deployments/Promote",
        "Deployments/Pin",
        "Hosts/Replace",
        "Artifacts/Resolve",
        "Artifacts/TestRegistry",
        "Releases/",
        "Validations/",
        "Tasks/",
        "Databases/",
        "Routes/",
        "Notifiers/",
        "GitSources/",
        "IdentityProviders/",
        "Logins/",
        "Infrastructure/Retry",
        "Backups/Forget",
        "Backups/History",
        "Backups/RehearseBackup",
        "Backups/Run",
        "Backups/Verify",
        "Volumes/AcceptLoss",
        "Volumes/D",
        "Volumes/F",
        "Volumes/I",
        "Volumes/R",
        "Volumes/T",
        "Volumes/U",
    ]
    .iter()
    .any(|service| path.contains(&format!("muster.v1.{service}")))
        || ["Get", "Download", "Sync"]
            .iter()
            .any(|method| path == format!("/muster.v1.Catalog/{method}"))
}

fn is_of_peer_port(path: &str) -> bool {
    ["Raft/", "Forward/", "Join/", "PeerArtifacts/", "PeerRelay/"]
        .iter()
        .any(|service| path.starts_with(&format!("/muster.v1.{service}")))
}

async fn seed(node: &TestNode) {
    node.decide(tenant("acme")).await;
    node.decide(tenant("other")).await;
    node.decide(host("acme", "h1")).await;
    node.decide(host("other", "h9")).await;
    node.decide(cluster("acme", "c1")).await;
    node.decide(registry("acme", "r1")).await;
    node.decide(image("acme", digest(1))).await;
    node.decide(package("acme", "p1", digest(1))).await;
    node.decide(deployment("acme", "d1", spec("p1", "c1"))).await;
    let keys =
        node.context.ledger.read(|state| model::expected_jobs(state, &name("acme"), &name("d1")));
    node.decide_as(Caller::System, Command::SyncJobs { keys }).await;
    for (place, scope) in [
        ("cluster", Scope::Cluster),
        ("acme", Scope::Tenant(name("acme"))),
        ("other", Scope::Tenant(name("other"))),
    ] {
        for (role, word) in ROLES {
            node.bind(&format!("{place}-{word}"), scope.clone(), role).await;
        }
    }
}

/// Registers a machine as the host that its certificate names, if the certificate names one.
async fn join(node: &TestNode, papers: &identity::CertificateBundle) {
    let Principal::Agent { tenant, host } = &papers.identity().principal else { return };
    let (tenant, host) = (name(tenant.as_str()), name(host.as_str()));
    if node.context.ledger.read(|state| state.host(&tenant, &host).is_none()) {
        return;
    }
    node.join(papers).await;
}

#[tokio::test]
async fn every_method_allows_exactly_its_callers() {
    let mut config = Config::default();
    // Each caller leaves uploads behind.
    config.artifacts.uploads_max = 1_000;
    let node = TestNode::start_with(config).await;
    seed(&node).await;
    let mut wrong = Vec::new();
    let mut cells = (0, 0);
    for who in everybody() {
        let papers = who.principal.clone().map(|principal| node.bundle(principal));
        if let Some(papers) = &papers {
            join(&node, papers).await;
        }
        let client = node.client_as(papers.as_ref());
        let peer = node.peer(who.principal.clone());
        for (path, requirement) in TABLE {
            let expected = expected(path, requirement, &who);
            // The peer port accepts only nodes; other callers are tested on the client port.
            let at_peer_port = is_of_peer_port(path) && who.kind == CallerKind::Node;
            let channel = if at_peer_port { peer.clone() } else { client.clone() };
            let number = format!("x{}", cells.0 + cells.1);
            let answer = Box::pin(call(&node, path, channel, &number)).await;
            match expected {
                Expected::Allowed => cells.0 += 1,
                Expected::Rejected(_) => cells.1 += 1,
            }
            if let Err(problem) = check(path, expected, &answer) {
                wrong.push(format!("{path} by {}: {problem}", who.label));
            }
        }
    }
    assert!(wrong.is_empty(), "{} wrong:\n{}", wrong.len(), wrong.join("\n"));
    assert!(cells.0 > 150 && cells.1 > 500, "{cells:?} allowed and rejected");
}

fn check(path: &str, expected: Expected, answer: &Result<(), Status>) -> Result<(), String> {
    let reason = |status: &Status| api::status::ClientError::from(status.clone()).reason;
    let absent = answer.as_ref().is_err_and(|status| status.code() == Code::Unimplemented);
    match (expected, answer) {
        _ if absent => Err("it is not mounted".to_owned()),
        (Expected::Allowed, Ok(())) => Ok(()),
        (Expected::Allowed, Err(status))
            if has_no_other_end(path) && !ACCESS_REASONS.contains(&reason(status).as_str()) =>
        {
            Ok(())
        }
        (Expected::Rejected(code), Err(status))
            if status.code() == code && ACCESS_REASONS.contains(&reason(status).as_str()) =>
        {
            Ok(())
        }
        (expected, answer) => Err(format!("expected {expected:?}, got {}", DisplayAnswer(answer))),
    }
}

struct DisplayAnswer<'a>(&'a Result<(), Status>);

impl fmt::Display for DisplayAnswer<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Ok(()) => f.write_str("success"),
            Err(status) => write!(f, "{:?} {}", status.code(), status.message()),
        }
    }
}

#[tokio::test]
async fn peer_port_accepts_only_control_nodes() {
    let node = TestNode::start().await;
    for who in everybody() {
        let channel = node.peer(who.principal.clone());
        let asked = v1::JoinRequest { node_id: 2, ..Default::default() };
        let answer = v1::join_client::JoinClient::new(channel).join(asked).await;
        assert_eq!(answer.is_ok(), who.kind == CallerKind::Node, "{}: {answer:?}", who.label);
    }
}

#[tokio::test]
async fn node_can_join_only_under_its_own_id() {
    let node = TestNode::start().await;
    let channel = node.peer(Some(Principal::Node { id: 2 }));
    let asked = v1::JoinRequest { node_id: 3, ..Default::default() };
    let refused = v1::join_client::JoinClient::new(channel).join(asked).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);
}

#[tokio::test]
async fn removed_role_applies_from_next_call() {
    let node = TestNode::start().await;
    seed(&node).await;
    let channel = node.client(Some(operator("acme-viewer")));
    node.decide_as(Caller::System, control_node(1)).await;
    let nodes = async || {
        let mut client = v1::nodes_client::NodesClient::new(channel.clone());
        client.list(list("")).await.unwrap().into_inner().nodes.len()
    };
    call(&node, "/muster.v1.Hosts/Get", channel.clone(), "x").await.unwrap();
    assert_eq!(nodes().await, 1);
    let (operator, scope) = (name("acme-viewer"), Scope::Tenant(name("acme")));
    node.decide(Command::UnbindRole { operator, scope }).await;
    assert_eq!(nodes().await, 0, "a caller without a role sees no addresses");
    let refused = call(&node, "/muster.v1.Hosts/Get", channel, "x").await.unwrap_err();
    assert_eq!(refused.code(), Code::NotFound);
}

#[tokio::test]
async fn apply_needs_the_role_for_every_document() {
    let node = TestNode::start().await;
    seed(&node).await;
    let host = |tenant: &str| v1::Document {
        draft: Some(v1::document::Draft::Host(v1::HostDraft {
            resource: format!("tenants/{tenant}/hosts/new"),
            ..Default::default()
        })),
    };
    let asked =
        v1::ApplyRequest { documents: vec![host("acme"), host("other")], ..Default::default() };
    let channel = node.client(Some(operator("acme-admin")));
    let mut apply = v1::apply_client::ApplyClient::new(channel);
    let refused = apply.apply(asked).await.unwrap_err();
    assert_eq!(refused.code(), Code::NotFound);
    let made = node.context.ledger.read(|state| state.host(&name("acme"), &name("new")).is_some());
    assert!(!made, "nothing was applied");
}

#[tokio::test]
async fn operator_of_a_tenant_makes_tokens_for_its_hosts_only() {
    use v1::token_kind::Kind;
    let node = TestNode::start().await;
    seed(&node).await;
    let channel = node.client(Some(operator("acme-operator")));
    let mut tokens = v1::tokens_client::TokensClient::new(channel);
    let host = |tenant: &str| {
        Kind::Agent(v1::AgentToken { tenant: tenant.to_owned(), ..Default::default() })
    };
    let person = Kind::Operator(v1::OperatorToken { name: "eve".to_owned() });
    let expected = [
        (host("acme"), None),
        (host("other"), Some(Code::NotFound)),
        (Kind::Node(v1::NodeToken {}), Some(Code::PermissionDenied)),
        (person, Some(Code::PermissionDenied)),
    ];
    for (kind, rejected) in expected {
        let shown = format!("{kind:?}");
        let kind = Some(v1::TokenKind { kind: Some(kind) });
        let asked = v1::CreateTokenRequest { kind, ..Default::default() };
        let answer = tokens.create(asked).await;
        assert_eq!(answer.err().map(|refused| refused.code()), rejected, "{shown}");
    }
}

fn control_node(id: u64) -> Command {
    let (peer_addr, client_addr) = (format!("p{id}:1"), format!("c{id}:1"));
    let feature_level_max = model::FEATURE_LEVEL_MAX;
    Command::ApplyNode { id: NodeId(id), peer_addr, client_addr, feature_level_max }
}

#[tokio::test]
async fn removed_node_certificate_is_rejected() {
    let node = TestNode::start().await;
    node.decide_as(Caller::System, control_node(1)).await;
    node.decide_as(Caller::System, control_node(2)).await;
    let level = Command::RaiseFeatureLevel { level: model::FEATURE_LEVEL_MAX };
    node.decide_as(Caller::System, level).await;
    let two = Some(Principal::Node { id: 2 });
    let (peer, client) = (node.peer(two.clone()), node.client(two));
    let pre_vote = || ask_pre_vote(peer.clone());
    assert_eq!(pre_vote().await.unwrap_err().code(), Code::FailedPrecondition, "access is allowed");
    let (requests, sent) = futures::channel::mpsc::unbounded::<v1::PeerPayload>();
    let kept = v1::raft_client::RaftClient::new(peer.clone()).append(sent).await.unwrap();
    node.decide(Command::RemoveNode { id: NodeId(2) }).await;
    drop(requests.unbounded_send(v1::PeerPayload::default()));
    let asked = v1::JoinRequest { node_id: 2, ..Default::default() };
    let mut refusals = vec![kept.into_inner().message().await.map(drop)];
    refusals.push(pre_vote().await);
    refusals.push(ask!(peer, join_client::JoinClient.join(asked)));
    let asked = v1::GetNodeStatusRequest {};
    refusals.push(ask!(client, inspect_client::InspectClient.get_status(asked)));
    for refused in refusals {
        let refused = refused.unwrap_err();
        assert_eq!(refused.code(), Code::PermissionDenied);
        let error = api::status::ClientError::from(refused);
        assert_eq!(error.reason, "NODE_REMOVED");
        assert!(error.remedy.contains("muster control add"), "{error:?}");
    }
    let three = node.peer(Some(Principal::Node { id: 3 }));
    assert_eq!(ask_pre_vote(three).await.unwrap_err().code(), Code::FailedPrecondition);
}

async fn ask_pre_vote(channel: Channel) -> Result<(), Status> {
    let nothing = v1::PeerPayload::default();
    ask!(channel, raft_client::RaftClient.pre_vote(nothing))
}

pub(crate) async fn token(node: &TestNode, kind: TokenKind) -> JoinToken {
    let sha256 = node.context.authority.sha256();
    let token = JoinToken::generate(sha256, &*node.context.entropy).unwrap();
    let command = Command::CreateToken {
        id: name(token.id()),
        kind,
        secret_hash: token.hash().to_string(),
        expires_at: node.context.clock.now().plus_ms(60_000),
        uses: 1,
    };
    node.decide(command).await;
    token
}
