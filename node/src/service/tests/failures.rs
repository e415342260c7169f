//! Tests of the failures that a vendor reads.

use crate::tests::node::{TestNode, deployment_of};
use api::v1::{self, logs_client::LogsClient};
use consensus::Ledger;
use model::{
    ClusterSpec, Command, DeploymentSpec, JobKey, ObjectSpec, Product, ReleaseCommand, ReleaseKey,
    Role, Scope, Slot, Subscription, Targets,
};
use node_core::testing::{
    deployment, digest, draft, host, image, name, operator, package, spec, tenant,
};

/// The clusters of tenant `east`. Each has one host of its own name.
const ENVIRONMENTS: [&str; 2] = ["production", "test"];

fn object(tenant: &str, spec: ObjectSpec) -> Command {
    Command::ApplyObject { tenant: name(tenant), draft: draft("shop"), spec: Box::new(spec) }
}

fn subscribe(share_failures: bool) -> Command {
    let subscription = Subscription { owner: name("acme"), share_failures: share_failures.into() };
    object("east", ObjectSpec::Subscription(subscription))
}

/// Submits and certifies a version of `acme`, which `east` deploys and which crashes on both clusters.
async fn crash_with(node: &TestNode, new: &str) {
    let mut command = package("acme", "shop", digest(1));
    let Command::ApplyPackage { version, .. } = &mut command else { unreachable!() };
    *version = new.to_owned();
    node.decide(command).await;
    let key = ReleaseKey::new(&name("acme"), &name("shop"), new);
    let submit = ReleaseCommand::Submit { key: key.clone(), from_versions: Vec::new() };
    node.decide(Command::Release(submit.into())).await;
    for key in [key.clone(), key.within(&name("east"))] {
        let seen = node.context.ledger.read(|state| state.releases.get(&key).unwrap().revision);
        let (reason, statement) = ("passed".to_owned(), "signed".to_owned());
        let certify = ReleaseCommand::Certify { key, reason, overrides: true, seen, statement };
        node.decide(Command::Release(certify.into())).await;
    }
    let targets = Targets::Clusters(ENVIRONMENTS.map(name).into());
    let spec = DeploymentSpec { version: new.to_owned(), targets, ..spec("shop", "test") };
    node.decide(deployment("east", "shop", spec)).await;
    for cluster in ENVIRONMENTS {
        let key = JobKey {
            tenant: name("east"),
            deployment: name("shop"),
            cluster: name(cluster),
            application: name("web"),
            slot: Slot::Partition(0),
        };
        let report = v1::LastLinesReport {
            key: Some(api::convert::job::key_to_proto(&key)),
            spec_revision: deployment_of(node, "east", "shop").workload_revision.0,
            reason: "CRASHED".to_owned(),
            lines: vec![v1::LogLine { text: format!("{new} in {cluster}"), ..Default::default() }],
            ..Default::default()
        };
        assert!(
            node_sessions::last_lines::keep(&node.context, &(name("east"), name(cluster)), report)
                .await
        );
    }
}

#[tokio::test]
async fn vendor_gets_the_shared_production_lines_of_a_version_that_no_longer_runs() {
    let node = TestNode::start().await;
    let stages = vec![serde_json::from_str(r#"{"name": "all", "validators": ["*"]}"#).unwrap()];
    let product = Product { subscribers: [name("east")].into(), stages, ..Product::default() };
    let product = object("acme", ObjectSpec::Product(product));
    for command in
        [tenant("acme"), tenant("east"), product, subscribe(false), image("acme", digest(1))]
    {
        node.decide(command).await;
    }
    for own in ENVIRONMENTS {
        node.decide(host("east", own)).await;
        let spec = ClusterSpec {
            environment: Some(name(own)),
            members: [name(own)].into(),
            ..Default::default()
        };
        node.decide(Command::ApplyCluster { tenant: name("east"), draft: draft(own), spec }).await;
    }
    for version in ["1", "2", "3"] {
        crash_with(&node, version).await;
    }
    node.bind("vendor", Scope::Tenant(name("acme")), Role::Viewer).await;
    let client = LogsClient::new(node.client(Some(operator("vendor"))));
    let shown = async || -> Vec<String> {
        let resource = "tenants/acme/products/shop/versions/2".to_owned();
        let found =
            client.clone().read_failures(v1::ReadFailuresRequest { resource }).await.unwrap();
        let all = found.into_inner().failures.into_iter();
        all.map(|own| format!("{} {} {}: {}", own.tenant, own.application, own.reason, own.log))
            .collect()
    };
    assert!(shown().await.is_empty());
    node.decide(subscribe(true)).await;
    assert_eq!(shown().await, ["east web CRASHED: 2 in production\n"]);
    let direct = v1::ListLastLinesRequest { tenant: "east".to_owned(), ..Default::default() };
    assert!(client.clone().list_last_lines(direct).await.is_err());
    node.decide(subscribe(false)).await;
    assert!(shown().await.is_empty());
}
