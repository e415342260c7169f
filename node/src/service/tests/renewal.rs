//! Tests of certificate renewal.

use super::{admin, enrol, reason, token};
use crate::tests::node::TestNode;
use api::v1;
use consensus::Ledger;
use identity::{CertificateBundle, CertificateRequest, RotatingCertificate};
use model::{Command, Role, Scope, TokenKind};
use node_core::{
    Config,
    testing::{name, operator, tenant},
};
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

/// Renews the certificate `shown` with this request.
async fn renew(
    node: &TestNode,
    shown: &CertificateBundle,
    request: &CertificateRequest,
) -> Result<v1::EnrolResponse, Status> {
    let asked = v1::RenewRequest { csr_pem: request.request_pem().to_owned() };
    let mut client = v1::enrol_client::EnrolClient::new(node.client_with(shown));
    client.renew(asked).await.map(tonic::Response::into_inner)
}

#[tokio::test]
async fn certificate_is_renewed_only_for_its_own_key_and_name() {
    let node = TestNode::start().await;
    let ann = node.bundle(operator("ann"));
    let refused = renew(&node, &ann, &CertificateRequest::renewing(&ann).unwrap()).await;
    assert_eq!(refused.unwrap_err().code(), Code::NotFound, "she has no role");
    node.bind("ann", Scope::Cluster, Role::Viewer).await;
    // The name in the request is ignored.
    let request = CertificateRequest::renewing(&ann).unwrap();
    let answer = renew(&node, &ann, &request).await.unwrap();
    let renewed = request.complete(&answer.cert_pem, &answer.ca_pem).unwrap();
    assert_eq!(renewed.identity(), ann.identity());
    assert_ne!(renewed.serial(), ann.serial());
    let another = renew(&node, &renewed, &CertificateRequest::renewing(&renewed).unwrap()).await;
    assert!(another.is_ok(), "and so on: {another:?}");
    for other in [node.bundle(operator("ann")), node.bundle(operator("bob"))] {
        let request = CertificateRequest::renewing(&other).unwrap();
        let refused = renew(&node, &ann, &request).await.unwrap_err();
        assert_eq!((refused.code(), reason(&refused)), (Code::InvalidArgument, "FIELD".into()));
    }
}

/// Joins a new machine as host `h1` of `acme`.
async fn machine(node: &TestNode) -> CertificateBundle {
    let token =
        token(node, TokenKind::Agent { rules: Default::default(), tenant: name("acme") }).await;
    let (request, mut asked) = enrol(&token, v1::EnrolKind::Agent);
    asked.host = Some("h1".to_owned());
    let mut client = v1::enrol_client::EnrolClient::new(node.pinned());
    let answer = client.enrol(asked).await.unwrap().into_inner();
    request.complete(&answer.cert_pem, &answer.ca_pem).unwrap()
}

#[tokio::test]
async fn agent_certificate_is_renewed_while_its_machine_is_the_host() {
    let node = TestNode::start().await;
    node.decide(tenant("acme")).await;
    let ask = async |own: &CertificateBundle| {
        let request = CertificateRequest::renewing(own).unwrap();
        let answer = renew(&node, own, &request).await;
        answer.map(|answer| answer.tenant).map_err(|refused| reason(&refused))
    };
    let first = machine(&node).await;
    assert_eq!(ask(&first).await, Ok(Some("acme".to_owned())));
    let second = machine(&node).await;
    assert_eq!(ask(&first).await, Err("HOST_REPLACED".to_owned()));
    assert_eq!(ask(&second).await, Ok(Some("acme".to_owned())));
    let (tenant, host, reason) = (name("acme"), name("h1"), "stolen".to_owned());
    node.decide(Command::DistrustHost { tenant, host, reason }).await;
    assert_eq!(ask(&second).await, Err("UNTRUSTED_HOST".to_owned()));
}

/// A certificate for the key and name of `own` that has expired a month ago.
fn expired(
    authority: &identity::Authority,
    own: &CertificateBundle,
    now_ms: u64,
) -> CertificateBundle {
    let request = CertificateRequest::renewing(own).unwrap();
    let spec = identity::CertificateSpec {
        principal: own.identity().principal.clone(),
        serial: 1,
        now_ms: now_ms - 395 * 86_400_000,
        server_names: Vec::new(),
    };
    let cert_pem = authority.sign(request.request_pem(), &spec).unwrap();
    request.complete(&cert_pem, &authority.certificate_pem()).unwrap()
}

/// Shows one certificate, and signs with the key of another.
async fn readmit(
    node: &TestNode,
    shown: &CertificateBundle,
    key: &CertificateBundle,
) -> Result<CertificateBundle, String> {
    let request = CertificateRequest::renewing(key).unwrap();
    let asked = v1::ReadmitRequest {
        cert_pem: shown.cert_pem().to_owned(),
        csr_pem: request.request_pem().to_owned(),
    };
    let answer = v1::enrol_client::EnrolClient::new(node.pinned()).readmit(asked).await;
    let answer = answer.map_err(|status| reason(&status))?.into_inner();
    Ok(request.complete(&answer.cert_pem, &answer.ca_pem).unwrap())
}

#[tokio::test]
async fn expired_certificate_is_replaced_only_for_its_key_and_after_an_approval() {
    let (node, elsewhere) = (TestNode::start().await, TestNode::start().await);
    node.decide(tenant("acme")).await;
    let mut hosts = v1::hosts_client::HostsClient::new(admin(&node).await);
    let (valid, now_ms) = (machine(&node).await, node.context.clock.now().0);
    let own = expired(&node.context.authority, &valid, now_ms);
    let stranger = node.bundle(valid.identity().principal.clone());
    let replaced = expired(&node.context.authority, &stranger, now_ms);
    let foreign = expired(&elsewhere.context.authority, &valid, now_ms);
    let ann = expired(&node.context.authority, &node.bundle(operator("ann")), now_ms);
    let revision = || node.context.ledger.read(|state| state.globals.revision);
    let others_change_nothing = async || {
        let before = revision();
        for (shown, key, wanted) in [
            (&own, &stranger, "FIELD"),
            (&foreign, &foreign, "FIELD"),
            (&ann, &ann, "FIELD"),
            (&replaced, &replaced, "HOST_REPLACED"),
            (&valid, &valid, "FIELD"),
        ] {
            assert_eq!(readmit(&node, shown, key).await.unwrap_err(), wanted);
        }
        assert_eq!(revision(), before);
    };
    others_change_nothing().await;
    assert_eq!(readmit(&node, &own, &own).await.unwrap_err(), "WAITING_FOR_APPROVAL");
    let asked_at = revision();
    assert_eq!(readmit(&node, &own, &own).await.unwrap_err(), "WAITING_FOR_APPROVAL");
    assert_eq!(revision(), asked_at);

    let resource = "tenants/acme/hosts/h1".to_owned();
    hosts.approve(v1::ApproveHostRequest { resource, ..Default::default() }).await.unwrap();
    others_change_nothing().await;
    let request = CertificateRequest::renewing(&own).unwrap();
    assert!(renew(&node, &own, &request).await.is_err(), "it opens no connection");
    // The first answer may be lost.
    for _ in 0..2 {
        let renewed = readmit(&node, &own, &own).await.unwrap();
        assert_eq!(renewed.identity(), own.identity());
        renew(&node, &renewed, &request).await.unwrap();
    }
    let (tenant, host, reason) = (name("acme"), name("h1"), "stolen".to_owned());
    node.decide(Command::DistrustHost { tenant, host, reason }).await;
    assert_eq!(readmit(&node, &own, &own).await.unwrap_err(), "UNTRUSTED_HOST");
}

#[tokio::test]
async fn old_connection_takes_no_new_calls_but_keeps_its_watch() {
    let mut config = Config::default();
    config.server.connection_age_ms = 200;
    let node = TestNode::start_with(config).await;
    drop(admin(&node).await);
    let certificate = RotatingCertificate::new(node.bundle(operator("root")));
    let channel = node.client_with(&certificate);
    let asked = v1::WatchRequest::default();
    let mut watch = v1::watch_client::WatchClient::new(channel.clone());
    let mut events = watch.watch(asked).await.unwrap().into_inner();

    // The new certificate is issued only on a connection opened with this key.
    let other = node.bundle(operator("root"));
    let request = CertificateRequest::renewing(&other).unwrap();
    certificate.replace(other);
    let mut client = v1::enrol_client::EnrolClient::new(channel);
    let asked = v1::RenewRequest { csr_pem: request.request_pem().to_owned() };
    let moved = async {
        while client.renew(asked.clone()).await.is_err() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(Duration::from_secs(60), moved).await.expect("calls go by another connection");

    node.decide(tenant("later")).await;
    while events.message().await.unwrap().unwrap().name != "tenants/later" {}
}
