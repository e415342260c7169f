//! Tests of extensions and of certifications.

use super::admin;
use crate::tests::node::TestNode;
use api::v1::{self, catalog_client::CatalogClient, releases_client::ReleasesClient};
use model::{
    CatalogCommand, Command, ObjectSpec, Product, ReleaseCommand, ReleaseKey, Role, Scope,
    Subscription,
};
use node_core::testing::{digest, draft, image, name, operator, package, tenant};

#[tokio::test]
async fn sync_names_the_tenants_that_it_left_out() {
    let node = TestNode::start().await;
    let mut dns = package("acme", "dns", digest(1));
    let Command::ApplyPackage { draft, .. } = &mut dns else { unreachable!() };
    draft.labels.insert("kind".into(), "extension".into());
    let source = Command::Catalog(CatalogCommand::SetSource(Some(name("acme"))));
    let tenants = ["acme", "east", "west"].map(tenant);
    for command in tenants.into_iter().chain([image("acme", digest(1)), dns, source]) {
        node.decide(command).await;
    }
    let client = CatalogClient::new(admin(&node).await);
    let sync = async |tenants: &[&str]| {
        let tenants = tenants.iter().map(|tenant| (*tenant).to_owned()).collect();
        let request = v1::SyncCatalogRequest { tenants, validate_only: false };
        client.clone().sync(request).await.map(tonic::Response::into_inner)
    };
    let none = sync(&["acme"]).await.unwrap();
    assert_eq!((none.outcomes.len(), none.warnings.len()), (0, 2));
    assert!(none.warnings[1].message.ends_with("east, west"), "{:?}", none.warnings);
    let one = sync(&["acme", "east", "east"]).await.unwrap();
    assert_eq!((one.outcomes.len(), one.warnings.len()), (1, 1));
    assert!(one.warnings[0].message.contains("west"), "{:?}", one.warnings);
    let rest = sync(&[]).await.unwrap();
    assert_eq!(rest.outcomes[0].resource, "tenants/west/packages/dns/versions/1");
    assert_eq!((rest.outcomes.len(), rest.warnings.len()), (1, 0));
}

/// Each certification of a subscriber is news in the owner's history, and that of the owner in all others.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn certifications_at_the_same_time_all_succeed() {
    let node = TestNode::start().await;
    let tenants = ["acme", "east", "north", "south", "west"];
    let object = |tenant: &str, spec| Command::ApplyObject {
        tenant: name(tenant),
        draft: draft("shop"),
        spec: Box::new(spec),
    };
    for own in tenants {
        node.decide(tenant(own)).await;
        node.bind("ann", Scope::Tenant(name(own)), Role::ReleaseManager).await;
    }
    let subscribers = tenants[1..].iter().map(|own| name(own)).collect();
    let stage = r#"{"name": "all", "validators": ["*"]}"#;
    let stages = vec![serde_json::from_str(stage).unwrap()];
    let product = Product { subscribers, stages, ..Product::default() };
    node.decide(object("acme", ObjectSpec::Product(product))).await;
    for own in &tenants[1..] {
        let subscription = Subscription { owner: name("acme"), share_failures: false.into() };
        node.decide(object(own, ObjectSpec::Subscription(subscription))).await;
    }
    node.decide(image("acme", digest(1))).await;
    let clients = tenants.map(|_| ReleasesClient::new(node.client(Some(operator("ann")))));
    for round in 0..20_u32 {
        let mut command = package("acme", "shop", digest(1));
        let Command::ApplyPackage { version, .. } = &mut command else { unreachable!() };
        *version = round.to_string();
        let key = ReleaseKey::new(&name("acme"), &name("shop"), version);
        node.decide(command).await;
        let submit = ReleaseCommand::Submit { key, from_versions: Vec::new() };
        node.decide(Command::Release(submit.into())).await;
        let certify = tenants.iter().zip(clients.clone()).zip(10 * round..);
        let certify = certify.map(|((own, mut client), number)| {
            let request = v1::DecideReleaseRequest {
                resource: format!("tenants/{own}/products/shop/versions/{round}"),
                reason: "passed".into(),
                overrides: true,
                validate_only: false,
                request_id: format!("{}-{number:032x}", node.context.clock.now().0),
            };
            async move { client.certify(request).await }
        });
        for answer in futures::future::join_all(certify).await {
            assert!(answer.unwrap().into_inner().changed);
        }
    }
}
