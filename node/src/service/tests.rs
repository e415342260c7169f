//! Tests of the services over real TLS: enrolment, watches, pages, dry runs and rollback.

mod catalog;
mod failures;
mod fleets;
mod guarantees;
mod limits;
mod renewal;
mod waiting;

use crate::tests::node::{TestNode, deployment_of};
use api::v1;
use consensus::Ledger;
use identity::{CertificateRequest, JoinToken, Principal};
use model::{Command, Role, Scope, TokenKind};
use node_core::{
    Config, WatchConfig,
    testing::{cluster, deployment, digest, host, image, name, operator, package, spec, tenant},
};
use std::collections::BTreeSet;
use tonic::{Code, Status, transport::Channel};

fn reason(status: &Status) -> String {
    api::status::ClientError::from(status.clone()).reason
}

async fn admin(node: &TestNode) -> Channel {
    node.bind("root", Scope::Cluster, Role::Admin).await;
    node.client(Some(operator("root")))
}

async fn token(node: &TestNode, kind: TokenKind) -> JoinToken {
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

fn enrol(token: &JoinToken, kind: v1::EnrolKind) -> (CertificateRequest, v1::EnrolRequest) {
    let request = CertificateRequest::generate(&Principal::Node { id: 0 }).unwrap();
    let asked = v1::EnrolRequest {
        token: token.to_string(),
        csr_pem: request.request_pem().to_owned(),
        kind: kind.into(),
        ..Default::default()
    };
    (request, asked)
}

#[tokio::test]
async fn token_enrols_one_agent_and_registers_its_host() {
    let node = TestNode::start().await;
    node.decide(tenant("acme")).await;
    let token =
        token(&node, TokenKind::Agent { rules: Default::default(), tenant: name("acme") }).await;
    let (request, mut asked) = enrol(&token, v1::EnrolKind::Agent);
    asked.host = Some("h1".to_owned());
    let mut client = v1::enrol_client::EnrolClient::new(node.pinned());
    let answer = client.enrol(asked.clone()).await.unwrap().into_inner();
    let bundle = request.complete(&answer.cert_pem, &answer.ca_pem).unwrap();
    assert_eq!(bundle.identity().principal.to_string(), "system:agent:acme/h1");
    assert_eq!(answer.tenant.as_deref(), Some("acme"));
    let known = node.context.ledger.read(|state| state.host(&name("acme"), &name("h1")).is_some());
    assert!(known, "the host is registered");
    let again = client.enrol(asked).await.unwrap_err();
    assert_eq!(again.code(), Code::Unauthenticated, "the token is spent: {again:?}");
}

#[tokio::test]
async fn repeated_enrolment_gets_the_same_node_id() {
    let node = TestNode::start().await;
    let first = token(&node, TokenKind::Node).await;
    let second = token(&node, TokenKind::Node).await;
    let mut client = v1::enrol_client::EnrolClient::new(node.pinned());
    let (_, mut asked) = enrol(&first, v1::EnrolKind::Node);
    let at = node.context.clock.now().0;
    asked.request_id = format!("{at}-000102030405060708090a0b0c0d0e0f");
    let id = client.enrol(asked.clone()).await.unwrap().into_inner().node_id.unwrap();
    // The token is spent, but a repeated request still gets the lost answer.
    let known = node.context.ledger.read(|state| state.tokens.contains(&name(first.id())));
    if known {
        let again = client.enrol(asked.clone()).await.unwrap().into_inner().node_id.unwrap();
        assert_eq!(again, id);
    }
    // Another key makes it another request, even with the same request id; the token is spent.
    let (_, other) = enrol(&first, v1::EnrolKind::Node);
    let stolen = v1::EnrolRequest { csr_pem: other.csr_pem, ..asked };
    assert!(client.enrol(stolen).await.is_err());
    let (_, asked) = enrol(&second, v1::EnrolKind::Node);
    let other = client.enrol(asked).await.unwrap().into_inner().node_id.unwrap();
    assert!(other > id && id > 1, "{other} and {id}");
}

#[tokio::test]
async fn invalid_enrolment_spends_no_token() {
    let node = TestNode::start().await;
    let token = token(&node, TokenKind::Operator { name: name("ann") }).await;
    let mut client = v1::enrol_client::EnrolClient::new(node.pinned());
    let (_, good) = enrol(&token, v1::EnrolKind::Operator);
    let forged: String =
        good.token.chars().rev().skip(1).collect::<String>().chars().rev().collect();
    let last = if good.token.ends_with('a') { 'b' } else { 'a' };
    let bad = [
        v1::EnrolRequest { csr_pem: "nonsense".to_owned(), ..good.clone() },
        v1::EnrolRequest { kind: v1::EnrolKind::Node.into(), ..good.clone() },
        v1::EnrolRequest { host: Some("h1".to_owned()), ..good.clone() },
        v1::EnrolRequest { token: format!("{forged}{last}"), ..good.clone() },
    ];
    for asked in bad {
        assert!(client.enrol(asked.clone()).await.is_err(), "{asked:?}");
    }
    client.enrol(good).await.unwrap();
}

#[tokio::test]
async fn list_is_paged_at_one_revision() {
    let node = TestNode::start().await;
    let channel = admin(&node).await;
    node.decide(tenant("acme")).await;
    node.decide(tenant("b-other")).await;
    node.decide(host("b-other", "h0")).await;
    for number in 1..=5 {
        node.decide(host("acme", &format!("h{number}"))).await;
    }
    let mut hosts = v1::hosts_client::HostsClient::new(channel);
    let mut asked =
        v1::ListRequest { tenant: "acme".to_owned(), page_size: 2, ..Default::default() };
    let mut names = Vec::new();
    let mut revisions = BTreeSet::new();
    loop {
        let page = hosts.list(asked.clone()).await.unwrap().into_inner();
        names.extend(page.hosts.into_iter().map(|host| host.meta.unwrap().name));
        revisions.insert(page.revision);
        if page.next_page_token.is_empty() {
            break;
        }
        asked.page_token = page.next_page_token;
        node.decide(host("acme", &format!("late-{}", names.len()))).await;
    }
    assert_eq!(names, ["h1", "h2", "h3", "h4", "h5"]);
    assert_eq!(revisions.len(), 1);
}

#[tokio::test]
async fn dry_run_returns_real_outcome_without_changes() {
    let node = TestNode::start().await;
    let channel = admin(&node).await;
    node.decide(tenant("acme")).await;
    let before = node.context.ledger.read(|state| state.globals.revision.0);
    let mut hosts = v1::hosts_client::HostsClient::new(channel);
    let mut asked = v1::ApplyHostRequest {
        host: Some(v1::HostDraft {
            resource: "tenants/acme/hosts/h1".to_owned(),
            ..Default::default()
        }),
        validate_only: true,
        ..Default::default()
    };
    let outcome = hosts.apply(asked.clone()).await.unwrap().into_inner();
    assert_eq!((outcome.changed, outcome.revision), (true, before));
    assert_eq!(node.context.ledger.read(|state| state.globals.revision.0), before);
    asked.host = Some(v1::HostDraft {
        resource: "tenants/nowhere/hosts/h1".to_owned(),
        ..Default::default()
    });
    let refused = hosts.apply(asked).await.unwrap_err();
    assert_eq!(reason(&refused), "UNKNOWN_TENANT");
}

#[tokio::test]
async fn repeated_request_id_is_applied_once() {
    let node = TestNode::start().await;
    let channel = admin(&node).await;
    let mut tenants = v1::tenants_client::TenantsClient::new(channel);
    let at = node.context.clock.now().0;
    let asked = v1::ApplyTenantRequest {
        tenant: Some(v1::TenantDraft {
            resource: "tenants/acme".to_owned(),
            display_name: "acme".to_owned(),
            if_revision: Some(0),
            ..Default::default()
        }),
        validate_only: false,
        request_id: format!("{at}-00000000000000000000000000000001"),
    };
    let first = tenants.apply(asked.clone()).await.unwrap().into_inner();
    let again = tenants.apply(asked.clone()).await.unwrap().into_inner();
    assert_eq!(first, again);
    let other = v1::ApplyTenantRequest { request_id: String::new(), ..asked.clone() };
    assert!(tenants.apply(other).await.is_err(), "it exists already");

    // A rejection says whether every retry gets the same answer.
    let mut refused = async |request_id: String| {
        let again = v1::ApplyTenantRequest { request_id, ..asked.clone() };
        let error = api::status::ClientError::from(tenants.apply(again).await.unwrap_err());
        (error.reason, error.answers_all_tries)
    };
    let of = |at: u64| format!("{at}-00000000000000000000000000000002");
    assert_eq!(refused(of(at)).await, ("EXISTS".to_owned(), true));
    assert_eq!(refused(of(1)).await, ("REQUEST_EXPIRED".to_owned(), false));
    assert_eq!(refused("x".to_owned()).await, ("FIELD".to_owned(), false));
}

#[tokio::test]
async fn rollback_applies_earlier_spec_as_new_generation() {
    let node = TestNode::start().await;
    let channel = admin(&node).await;
    node.decide(tenant("acme")).await;
    node.decide(cluster("acme", "c1")).await;
    node.decide(image("acme", digest(1))).await;
    node.decide(package("acme", "p1", digest(1))).await;
    node.decide(deployment("acme", "d1", spec("p1", "c1"))).await;
    let mut changed = spec("p1", "c1");
    changed.strategy.max_unavailable = 7;
    changed.targets = model::Targets::Selector([("kind".to_owned(), "shop".to_owned())].into());
    node.decide(deployment("acme", "d1", changed)).await;
    let asked = v1::RollbackDeploymentRequest {
        resource: "tenants/acme/deployments/d1".to_owned(),
        ..Default::default()
    };
    let mut deployments = v1::deployments_client::DeploymentsClient::new(channel);
    let trial = v1::RollbackDeploymentRequest { validate_only: true, ..asked.clone() };
    let plan = deployments.rollback(trial).await.unwrap().into_inner();
    let fields: Vec<_> = plan.changes.iter().map(|change| change.field.as_str()).collect();
    assert!(!fields.is_empty() && fields.iter().all(|own| own.starts_with("spec.targets")));
    assert_eq!(plan.forecast.unwrap().versions[0].after.as_deref(), Some("p1@1"));
    let done = deployments.rollback(asked.clone()).await.unwrap().into_inner();
    assert_eq!(done.rollback.unwrap().package, "p1@1");
    let found = deployment_of(&node, "acme", "d1");
    assert_eq!((found.spec.strategy.max_unavailable, found.meta.generation), (7, 3));

    // A repeated request gets its first answer, even if its target is gone.
    let request_id = format!("{}-{:032x}", found.meta.created_at.0, 1);
    let repeated = v1::RollbackDeploymentRequest { generation: 2, request_id, ..asked.clone() };
    let first = deployments.rollback(repeated.clone()).await.unwrap().into_inner();
    for _ in 0..model::limits::REVISIONS_MAX {
        deployments.rollback(asked.clone()).await.unwrap();
    }
    assert_eq!(deployments.rollback(repeated).await.unwrap().into_inner().revision, first.revision);
    let unknown = v1::RollbackDeploymentRequest { generation: 99, ..asked };
    assert!(deployments.rollback(unknown).await.is_err());
}

#[tokio::test]
async fn tenant_watch_shows_only_that_tenant() {
    let node = TestNode::start().await;
    node.decide(tenant("acme")).await;
    node.decide(tenant("other")).await;
    let from = node.context.ledger.read(|state| state.globals.revision.0);
    node.bind("ann", Scope::Tenant(name("acme")), Role::Viewer).await;
    node.decide(host("other", "h1")).await;
    node.decide(host("acme", "h1")).await;
    let asked = v1::WatchRequest {
        tenant: "acme".to_owned(),
        from_revision: Some(from),
        include_previous: true,
        ..Default::default()
    };
    let channel = node.client(Some(operator("ann")));
    let mut watch = v1::watch_client::WatchClient::new(channel);
    let mut events = watch.watch(asked).await.unwrap().into_inner();
    let first = events.message().await.unwrap().unwrap();
    assert_eq!(
        (first.name.as_str(), first.r#type()),
        ("tenants/acme/hosts/h1", v1::WatchType::Added)
    );
    assert!(first.previous.is_none());
    node.decide(Command::CordonHost {
        tenant: name("acme"),
        host: name("h1"),
        cordoned: true,
        drain: Default::default(),
        without_data: false.into(),
    })
    .await;
    let second = events.message().await.unwrap().unwrap();
    assert_eq!(second.r#type(), v1::WatchType::Modified);
    assert!(second.previous.is_some() && second.last && second.revision > first.revision);
    // The watch ends when the role is removed.
    let (operator, scope) = (name("ann"), Scope::Tenant(name("acme")));
    node.decide(Command::UnbindRole { operator, scope }).await;
    node.decide(host("acme", "h2")).await;
    let end = events.message().await.unwrap_err();
    assert_eq!(end.code(), Code::NotFound);
}

#[tokio::test]
async fn idle_watch_gets_bookmarks_and_ends_with_the_node() {
    let watch = WatchConfig { bookmark_ms: 20, ..WatchConfig::default() };
    let node = TestNode::start_with(Config { watch, ..Config::default() }).await;
    let channel = admin(&node).await;
    let mut client = v1::watch_client::WatchClient::new(channel);
    let asked = v1::WatchRequest { bookmarks: true, ..Default::default() };
    let mut events = client.watch(asked).await.unwrap().into_inner();
    let bookmark = events.message().await.unwrap().unwrap();
    assert_eq!(bookmark.r#type(), v1::WatchType::Bookmark);
    assert_eq!(bookmark.revision, node.context.ledger.read(|state| state.globals.revision.0));
    node.context.stop.cancel();
    let end = loop {
        match events.message().await {
            Ok(Some(_bookmark)) => {}
            Ok(None) => panic!("the watch ended without a reason"),
            Err(status) => break status,
        }
    };
    assert_eq!(reason(&end), "STOPPED");
}

#[tokio::test]
async fn read_waits_for_revision_or_reports_it_missing() {
    let mut config = Config::default();
    config.server.call_timeout_ms = 300;
    let node = TestNode::start_with(config).await;
    let channel = admin(&node).await;
    node.decide(tenant("acme")).await;
    let now = node.context.ledger.read(|state| state.globals.revision.0);
    let mut hosts = v1::hosts_client::HostsClient::new(channel.clone());
    let asked = v1::GetRequest {
        resource: "tenants/acme/hosts/h1".to_owned(),
        at_least: now + 1,
        ..Default::default()
    };
    // The read returns as soon as the revision exists.
    let (found, _) = tokio::join!(hosts.get(asked.clone()), node.decide(host("acme", "h1")));
    assert_eq!(found.unwrap().into_inner().meta.unwrap().revision, now + 1);

    let late = v1::GetRequest { at_least: now + 9, ..asked.clone() };
    let refused = hosts.get(late).await.unwrap_err();
    assert_eq!(
        (refused.code(), reason(&refused).as_str()),
        (Code::Unavailable, "REVISION_NOT_REACHED")
    );
    let error = api::status::ClientError::from(refused);
    assert_eq!(error.metadata["revision"], (now + 1).to_string());
    assert!(error.certainly_not_done && !error.remedy.is_empty());

    let both = v1::GetRequest { stale: true, ..asked };
    assert_eq!(reason(&hosts.get(both).await.unwrap_err()), "FIELD");
    let mut tenants = v1::tenants_client::TenantsClient::new(channel);
    let list = |at_least| v1::ListRequest { at_least, ..Default::default() };
    let page = tenants.list(list(now + 1)).await.unwrap().into_inner();
    assert_eq!((page.tenants.len(), page.revision), (1, now + 1));
    assert_eq!(reason(&tenants.list(list(now + 9)).await.unwrap_err()), "REVISION_NOT_REACHED");
}
