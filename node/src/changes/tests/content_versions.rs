//! `${content.version}` in requests.

use super::{errors, request, send, start, state};
use api::v1::{self, ApplyMode};
use node_core::testing::{digest, image, name};

/// The deployment `till`, and then its package with an image.
fn manifests(image: &str) -> v1::ApplyManifestsRequest {
    let deployment = "kind: Deployment, metadata: {name: till}, \
        spec: {package: till, version: '${content.version}', targets: {clusters: [north]}}";
    let package = format!(
        "kind: Package, metadata: {{name: till}}, spec: {{version: '${{content.version}}', \
         applications: [{{name: web, version: '1', driver: exec, numPartitions: 1, image: '{image}'}}]}}"
    );
    request(ApplyMode::Merge, &[deployment, package.as_str()])
}

#[tokio::test]
async fn a_stored_content_version_keeps_its_image_when_the_tag_has_moved() {
    let node = start().await;
    node.decide(image("acme", digest(2))).await;
    let mut changed = Vec::new();
    for (tag, resolved) in [("web:1", digest(1)), ("web:1", digest(2)), ("web:2", digest(2))] {
        let image = Some(v1::Image { digest: resolved.to_string(), ..Default::default() });
        let images = vec![v1::ManifestImage { document: 1, image, ..Default::default() }];
        let sent = send(&node, v1::ApplyManifestsRequest { images, ..manifests(tag) }).await;
        changed.push(sent.unwrap().outcomes.iter().filter(|outcome| outcome.changed).count());
    }
    assert_eq!(changed, [2, 0, 2]);
    let state = state(&node);
    let deployment = state.deployment(&name("acme"), &name("till")).unwrap();
    assert!(deployment.spec.version.starts_with("content-"));
}

#[tokio::test]
async fn a_node_derives_no_version_without_the_files_of_a_path() {
    let node = start().await;
    let rejected = send(&node, manifests("./web")).await.unwrap_err();
    let error = (2, "INVALID_MANIFEST".to_owned(), "spec.version".to_owned());
    assert!(errors(&rejected).contains(&error), "{rejected}");
}

#[tokio::test]
async fn version_of_a_package_with_a_password_follows_it_without_revealing_it() {
    let node = start().await;
    let mut versions = Vec::new();
    for password in ["one", "one", "two"] {
        let mut request = manifests(&digest(1).to_string());
        let text = String::from_utf8_lossy(&request.data)
            .replace("driver:", &format!("env: {{DB_PASSWORD: {password}}}, driver:"));
        request.data = text.into();
        send(&node, request).await.unwrap();
        let state = state(&node);
        versions.push(state.deployment(&name("acme"), &name("till")).unwrap().spec.version.clone());
    }
    let parts = Vec::from_iter(versions.iter().map(|version| version.rsplit_once('-').unwrap()));
    assert_eq!(parts[0], parts[1]);
    assert!(parts[0].0.starts_with("content-") && parts[0].0 == parts[2].0, "{parts:?}");
    assert_ne!(parts[0].1, parts[2].1);
}
