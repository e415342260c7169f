//! The consent that manifests and deletions need.

use super::{request, send, start, state};
use api::{
    status::ClientError,
    v1::{self, ApplyMode, RemovalKind, deployments_client::DeploymentsClient},
};
use model::{ClusterSpec, Command, DeploymentSpec, Draft, Labels, Targets};
use node_core::testing::{cluster, deployment, draft, host, name, operator, spec};

fn patch(manifest: &str, allowed: &[RemovalKind]) -> v1::ApplyManifestsRequest {
    let allow_removal = allowed.iter().copied().map(i32::from).collect();
    v1::ApplyManifestsRequest { allow_removal, ..request(ApplyMode::Patch, &[manifest]) }
}

const STOP: &str = "kind: Deployment, metadata: {name: shop}, spec: {stopped: true}";

#[tokio::test]
async fn manifest_that_drops_a_cluster_needs_consent_and_a_stop_does_not() {
    let node = start().await;
    node.decide(cluster("acme", "east")).await;
    let moved = "kind: Deployment, metadata: {name: shop}, spec: {targets: {clusters: [east]}}";
    let before = state(&node).rows_hash();
    let error = ClientError::from(send(&node, patch(moved, &[])).await.unwrap_err());
    assert_eq!(error.message, "nothing changed, because this removes from shop: cluster north");
    assert_eq!(state(&node).rows_hash(), before);
    send(&node, patch(moved, &[RemovalKind::Cluster])).await.unwrap();
    send(&node, patch(STOP, &[])).await.unwrap();
}

#[tokio::test]
async fn stop_deletion_and_deselection_need_consent_in_a_freeze() {
    let node = start().await;
    let labels = Labels::from([("kind".to_owned(), "shop".to_owned())]);
    let north = Command::ApplyCluster {
        tenant: name("acme"),
        draft: Draft { labels: labels.clone(), ..draft("north") },
        spec: ClusterSpec::of([name("h1")].into()),
    };
    let selecting = DeploymentSpec { targets: Targets::Selector(labels), ..spec("shop", "north") };
    for command in [host("acme", "h1"), north, deployment("acme", "shop", selecting)] {
        node.decide(command).await;
    }
    let freeze = "kind: Window, metadata: {name: sale}, spec: {freeze: true, start: 1970-01-02, end: 2101-12-28}";
    send(&node, request(ApplyMode::Merge, &[freeze])).await.unwrap();

    let deselect = "kind: Cluster, metadata: {name: north, labels: {kind: null}}";
    for manifest in [STOP, deselect] {
        let status = send(&node, patch(manifest, &[RemovalKind::Cluster])).await.unwrap_err();
        assert!(status.message().contains("cluster north during a freeze"), "{status:?}");
    }
    let delete = async || {
        let resource = "tenants/acme/deployments/shop".to_owned();
        let mut client = DeploymentsClient::new(node.client(Some(operator("ann"))));
        client.delete(v1::DeleteRequest { resource, ..Default::default() }).await
    };
    assert_eq!(ClientError::from(delete().await.unwrap_err()).reason, "NOT_CONFIRMED");

    let harmless = "kind: Cluster, metadata: {name: north, labels: {floor: two}}";
    send(&node, patch(harmless, &[])).await.unwrap();
    send(&node, patch(STOP, &[RemovalKind::Frozen])).await.unwrap();
    delete().await.unwrap();
}

#[tokio::test]
async fn whole_resource_that_drops_a_cluster_needs_consent() {
    let node = start().await;
    node.decide(cluster("acme", "east")).await;
    let moved = api::convert::draft::document(&deployment("acme", "shop", spec("shop", "east")));
    let mut client = v1::apply_client::ApplyClient::new(node.client(Some(operator("ann"))));
    let asked = v1::ApplyRequest { documents: Vec::from_iter(moved), ..Default::default() };
    let error = ClientError::from(client.apply(asked.clone()).await.unwrap_err());
    assert_eq!(error.reason, "NOT_CONFIRMED");
    let allow_removal = vec![RemovalKind::Cluster.into()];
    client.apply(v1::ApplyRequest { allow_removal, ..asked }).await.unwrap();
}
