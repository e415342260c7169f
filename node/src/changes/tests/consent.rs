//! The consent that manifests need.

use super::{request, send, start, state};
use api::{
    status::ClientError,
    v1::{self, ApplyMode, RemovalKind},
};

fn patch(manifest: &str, allowed: &[RemovalKind]) -> v1::ApplyManifestsRequest {
    let allow_removal = allowed.iter().copied().map(i32::from).collect();
    v1::ApplyManifestsRequest { allow_removal, ..request(ApplyMode::Patch, &[manifest]) }
}

const STOP: &str = "kind: Deployment, metadata: {name: shop}, spec: {stopped: true}";

#[tokio::test]
async fn manifest_that_drops_a_cluster_needs_consent_and_a_stop_does_not() {
    let node = start().await;
    node.decide(node_core::testing::cluster("acme", "east")).await;
    let moved = "kind: Deployment, metadata: {name: shop}, spec: {targets: {clusters: [east]}}";
    let before = state(&node).rows_hash();
    let error = ClientError::from(send(&node, patch(moved, &[])).await.unwrap_err());
    assert_eq!(error.message, "nothing changed, because this removes from shop: cluster north");
    assert_eq!(state(&node).rows_hash(), before);
    send(&node, patch(moved, &[RemovalKind::Cluster])).await.unwrap();
    send(&node, patch(STOP, &[])).await.unwrap();
}
