//! Tests of certificate renewal.

use super::{admin, enrol, reason, token};
use crate::tests::node::TestNode;
use api::v1;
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
