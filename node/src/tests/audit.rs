//! The audit log of calls through a port.

use super::node::TestNode;
use api::{v1, v1::audit_client::AuditClient};
use model::{Command, Role, Scope};
use node_core::testing::{agent, name, operator, tenant};
use tonic::Code;

#[tokio::test]
async fn admin_of_a_tenant_sees_only_its_own_records() {
    let node = TestNode::start().await;
    node_core::audit::start(
        &node.context,
        storage::disk::simulated::SimulatedDisk::new(Default::default()),
    );
    let list = async |caller: &str, tenant: &str| {
        let asked = v1::ListAuditRequest { tenant: tenant.to_owned(), ..Default::default() };
        let mut client = AuditClient::new(node.client(Some(operator(caller))));
        client.list(asked).await.map(tonic::Response::into_inner)
    };
    node.bind("root", Scope::Cluster, Role::Admin).await;
    node.decide(tenant("acme")).await;
    list("root", "").await.unwrap();
    node.decide(Command::DeleteTenant { tenant: name("acme") }).await;
    node.decide(Command::Batch(vec![tenant("acme"), tenant("other")])).await;
    node.bind("ann", Scope::Tenant(name("acme")), Role::Admin).await;
    node.bind("bob", Scope::Tenant(name("acme")), Role::Viewer).await;
    node.join(&node.bundle(agent("acme", "h1"))).await;
    assert_eq!(list("bob", "acme").await.unwrap_err().code(), Code::PermissionDenied);
    assert_eq!(list("eve", "acme").await.unwrap_err().code(), Code::NotFound);
    assert_eq!(list("ann", "").await.unwrap_err().code(), Code::PermissionDenied);

    let own = list("ann", "acme").await.unwrap().records;
    let mut seen: Vec<_> = own.iter().map(|own| format!("{} {}", own.action, own.caller)).collect();
    seen.sort_unstable();
    let expected = [
        "call.Audit.List operator:bob",
        "host.enrol agent:acme/h1",
        "role.grant operator:root",
        "role.grant operator:root",
        "tenant.apply operator:root",
        "token.create operator:root",
    ];
    assert_eq!(seen, expected);
    let all = list("root", "acme").await.unwrap();
    assert!(all.records.iter().any(|record| record.caller == "operator:eve"));
    assert!(all.records.iter().any(|record| record.action == "tenant.delete"));
    assert!(!format!("{all:?}").contains(&"0".repeat(64)), "the hash of a token");
}

#[tokio::test]
async fn renewals_of_certificates_are_recorded_with_their_outcome() {
    let node = TestNode::start().await;
    let ann = node.bundle(operator("ann"));
    let request = identity::CertificateRequest::renewing(&ann).unwrap();
    let asked = v1::RenewRequest { csr_pem: request.request_pem().to_owned() };
    let mut client = v1::enrol_client::EnrolClient::new(node.client_with(&ann));
    client.renew(asked.clone()).await.unwrap_err();
    node.bind("ann", Scope::Cluster, Role::Viewer).await;
    client.renew(asked).await.unwrap();
    let records = node.context.audit.take_pending().into_iter();
    let seen: Vec<_> = records.map(|own| format!("{} {}", own.action, own.caller)).collect();
    assert_eq!(seen, ["call.Enrol.Renew operator:ann", "operator.renew operator:ann"]);
}

#[tokio::test]
async fn denials_name_their_target_and_leave_out_removed_nodes() {
    let node = TestNode::start().await;
    node.decide(tenant("acme")).await;
    node.bind("bob", Scope::Tenant(name("acme")), Role::Viewer).await;
    let removed =
        node_core::grpc_status::of_denied(node_core::grpc_status::AccessError::Removed { node: 7 });
    let left = identity::Principal::Node { id: 7 };
    node_core::audit::denied(
        &node.context,
        Some(&left),
        ("call.Forward.Linearize", None),
        &removed,
    );
    let mut client =
        v1::deployments_client::DeploymentsClient::new(node.client(Some(operator("bob"))));
    for number in 0..20 {
        let resource = format!("tenants/acme/deployments/d{number}");
        client.delete(v1::DeleteRequest { resource, ..Default::default() }).await.unwrap_err();
    }
    let records = node.context.audit.take_pending();
    assert_eq!(records.len(), 9);
    assert_eq!(records[0].resource, "tenants/acme/deployments/d0");
    assert_eq!(records[8].resource, "tenants/acme");
}

#[tokio::test]
async fn limited_role_leaves_denials_of_changes_but_not_of_reads() {
    let node = TestNode::start().await;
    node.decide(tenant("acme")).await;
    let limit = model::RoleLimit { deployments: [name("shop")].into(), ..Default::default() };
    node.decide(Command::bind_limited(name("bob"), name("acme"), Role::Support, limit)).await;
    let channel = node.client(Some(operator("bob")));
    let asked = v1::ListEventsRequest { tenant: "acme".to_owned(), ..Default::default() };
    let events = v1::events_client::EventsClient::new(channel.clone()).list(asked).await;
    assert_eq!(events.unwrap_err().code(), Code::PermissionDenied);
    let resource = "tenants/acme/deployments/shop".to_owned();
    let mut client = v1::deployments_client::DeploymentsClient::new(channel);
    client.delete(v1::DeleteRequest { resource, ..Default::default() }).await.unwrap_err();
    let actions = node.context.audit.take_pending().into_iter().map(|own| own.action);
    assert_eq!(Vec::from_iter(actions), ["call.Deployments.Delete"]);
}
