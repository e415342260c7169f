//! The images of an extension, as the pods of another tenant pull them.

use super::*;
use api::v1::{self, artifacts_client::ArtifactsClient};
use model::{CatalogCommand, DriverKind};
use node_core::testing::{agent, application, digest, draft, image, operator};

async fn pod_of<'a>(node: &'a TestNode, tenant: &str) -> Client<'a> {
    let papers = node.bundle(agent(tenant, "h1"));
    node.join(&papers).await;
    let pass = papers.pass(node.context.clock.now().plus_ms(60_000).0, None).unwrap();
    Client { node, password: Some(pass.expose().clone()) }
}

#[tokio::test]
async fn agent_pulls_the_images_of_its_extensions_and_no_others() {
    let node = start().await;
    let carried = push_container(&node, ("probe", "1"), "a").await;
    let request = v1::ResolveImageRequest { tenant: "acme".into(), reference: "probe:1".into() };
    Box::pin(ArtifactsClient::new(node.client(Some(operator("ci")))).resolve(request))
        .await
        .unwrap();
    node.decide(image("acme", digest(1))).await;
    let mut chart = model::Application { driver: DriverKind::Helm, ..application(digest(1)) };
    chart.artifacts.insert(name("pod-image-0"), carried.parse().unwrap());
    chart.process.0.chart.0.images = vec![format!("muster.example/acme/probe:1@{carried}")].into();
    let mut draft = draft("probe");
    draft.labels.insert("kind".into(), "extension".into());
    let (version, applications, catalog) = ("1".to_owned(), vec![chart], Default::default());
    let package =
        Command::ApplyPackage { tenant: name("acme"), draft, version, applications, catalog };
    node.decide(package).await;
    node.decide(Command::Catalog(CatalogCommand::SetSource(Some(name("acme"))))).await;
    node.decide(tenant("shop")).await;
    let moved = push_container(&node, ("probe", "1"), "b").await;

    let pod = pod_of(&node, "shop").await;
    let manifest = pod.get("/v2/acme/probe/manifests/1").await;
    assert_eq!((manifest.status, manifest.header("content-type")), (200, MANIFEST));
    assert_eq!(Digest::of(&manifest.body).to_string(), carried);
    let layer = format!("/v2/acme/probe/blobs/{}", Digest::of(b"a"));
    assert_eq!(pod.get(&layer).await.body, "a");
    for path in
        [format!("manifests/{moved}"), format!("blobs/{}", Digest::of(b"b")), "tags/list".into()]
    {
        assert_eq!(pod.get(&format!("/v2/acme/probe/{path}")).await.status, 404, "{path}");
    }
    assert!(matches!(pod.send(("DELETE", &layer), &[], "").await.status, 403 | 404));
    assert_eq!(pod_of(&node, "other").await.get(&layer).await.status, 404);
}
