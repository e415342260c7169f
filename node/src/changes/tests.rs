//! Concurrent and repeated requests, access, and requests that must store nothing.

mod consent;
mod content_versions;
mod deployer;
mod schedules;
mod secrets;
mod sheets;

use crate::tests::node::TestNode;
use api::{
    status::{ClientError, manifest_errors},
    v1::{self, ApplyMode, apply_client::ApplyClient},
};
use consensus::Ledger;
use model::{Role, Scope, State};
use node_core::testing::{
    cluster, deployment, digest, image, name, operator, package, spec, tenant,
};
use tonic::Status;

/// Tenants `acme` and `beta`; `ann` operates `acme`, which has the deployment `shop` on the cluster `north`.
async fn start() -> TestNode {
    let node = TestNode::start().await;
    for command in [
        tenant("acme"),
        tenant("beta"),
        cluster("acme", "north"),
        cluster("beta", "hidden"),
        image("acme", digest(1)),
        package("acme", "shop", digest(1)),
        deployment("acme", "shop", spec("shop", "north")),
    ] {
        node.decide(command).await;
    }
    node.bind("ann", Scope::Tenant(name("acme")), Role::Operator).await;
    node
}

/// A request with one manifest for each of `manifests`, which lack only `apiVersion`.
fn request(mode: ApplyMode, manifests: &[&str]) -> v1::ApplyManifestsRequest {
    let text: String = manifests
        .iter()
        .map(|fields| format!("--- {{apiVersion: muster/v1, {fields}}}\n"))
        .collect();
    v1::ApplyManifestsRequest {
        tenant: "acme".into(),
        data: text.into(),
        mode: mode.into(),
        ..Default::default()
    }
}

fn request_id(node: &TestNode, number: u32) -> String {
    format!("{}-{number:032x}", node.context.clock.now().0)
}

async fn send(
    node: &TestNode,
    request: v1::ApplyManifestsRequest,
) -> Result<v1::ApplyResponse, Status> {
    let answer =
        ApplyClient::new(node.client(Some(operator("ann")))).apply_manifests(request).await;
    answer.map(tonic::Response::into_inner)
}

fn state(node: &TestNode) -> State {
    node.context.ledger.read(State::clone)
}

fn errors(status: &Status) -> Vec<(u32, String, String)> {
    let errors = manifest_errors::read(status).unwrap().errors;
    errors.into_iter().map(|error| (error.document, error.reason, error.field)).collect()
}

#[tokio::test]
async fn concurrent_patches_take_effect_once_each_however_often_they_are_sent() {
    let node = start().await;
    let patch = |number| {
        let fields = format!(
            "kind: Deployment, metadata: {{name: shop, labels: {{l{number}: x}}}}, spec: {{restarts: {{$increment: 1}}}}"
        );
        v1::ApplyManifestsRequest {
            request_id: request_id(&node, number),
            ..request(ApplyMode::Patch, &[&fields])
        }
    };
    let requests: Vec<_> = (0..10).map(patch).collect();
    for _round in 0..2 {
        let twice = requests.iter().chain(&requests).map(|request| send(&node, request.clone()));
        for answer in futures::future::join_all(twice).await {
            assert!(answer.unwrap().outcomes[0].changed);
        }
    }
    let state = state(&node);
    let shop = state.deployment(&name("acme"), &name("shop")).unwrap();
    assert_eq!((*shop.spec.restarts, shop.meta.labels.len()), (10, 10));
}

#[tokio::test]
async fn repeated_request_gets_its_first_answer_although_its_revision_is_outdated_now() {
    let node = start().await;
    let revision = state(&node).cluster(&name("acme"), &name("north")).unwrap().meta.revision;
    let export = format!(
        "kind: Cluster, metadata: {{name: north, revision: {revision}}}, spec: {{environment: test}}"
    );
    let first = v1::ApplyManifestsRequest {
        request_id: request_id(&node, 1),
        ..request(ApplyMode::Merge, &[&export])
    };
    let answer = send(&node, first.clone()).await.unwrap();
    send(
        &node,
        request(
            ApplyMode::Patch,
            &["kind: Cluster, metadata: {name: north}, spec: {environment: lab}"],
        ),
    )
    .await
    .unwrap();
    assert_eq!(send(&node, first.clone()).await.unwrap().revision, answer.revision);
    let late =
        send(&node, v1::ApplyManifestsRequest { request_id: request_id(&node, 2), ..first }).await;
    assert_eq!(errors(&late.unwrap_err()), [(1, "CONFLICT".into(), "metadata.revision".into())]);
}

#[tokio::test]
async fn resources_of_other_tenants_are_not_read() {
    let node = start().await;
    let mut answers = Vec::new();
    for (tenant, cluster) in [("beta", "hidden"), ("beta", "missing"), ("nobody", "hidden")] {
        let patch = format!(
            "kind: Cluster, metadata: {{name: {cluster}, tenant: {tenant}}}, spec: {{bad: 1}}"
        );
        let request = v1::ApplyManifestsRequest {
            validate_only: true,
            ..request(ApplyMode::Patch, &[&patch])
        };
        answers.push(ClientError::from(send(&node, request).await.unwrap_err()));
    }
    assert_eq!(answers[0].reason, "UNKNOWN_TENANT");
    assert!(answers.iter().all(|answer| *answer == answers[0]), "{answers:?}");
}

#[tokio::test]
async fn all_errors_are_returned_without_those_that_follow_from_others() {
    let node = start().await;
    let before = state(&node).rows_hash();
    let application = "name: a, version: '1', driver: exec, numPartitions: 1";
    let manifests = [
        "kind: Cluster, metadata: {name: fine}",
        &format!(
            "kind: Package, metadata: {{name: p}}, spec: {{version: 1, applications: [{{{application}, image: /etc/passwd}}]}}"
        ),
        "kind: Deployment, metadata: {name: follows}, spec: {package: p, version: 1, targets: {clusters: [fine]}}",
        "kind: Cluster, metadata: {name: south}, spec: {members: [ghost]}",
        "kind: Host, metadata: {name: h}, spec: {zone: [a]}",
    ];
    let status = send(&node, request(ApplyMode::Merge, &manifests)).await.unwrap_err();
    let expected = [
        (2, "FIELD", "spec.applications[0].image"),
        (4, "UNKNOWN_HOST", "spec.members[0]"),
        (5, "INVALID_MANIFEST", "spec.zone"),
    ];
    assert_eq!(
        errors(&status),
        expected.map(|(number, reason, field)| (number, reason.into(), field.into()))
    );
    assert_eq!(ClientError::from(status).reason, "INVALID_MANIFEST");
    assert_eq!(state(&node).rows_hash(), before);
}

#[tokio::test]
async fn long_list_of_errors_still_reaches_the_client() {
    let node = start().await;
    let manifests = ["kind: Host, metadata: {name: h}, spec: {a: 1, b: 2, c: 3, d: 4}"; 500];
    let status = send(&node, request(ApplyMode::Merge, &manifests)).await.unwrap_err();
    let list = manifest_errors::read(&status).unwrap();
    assert!(
        list.total == 2_000 && list.errors.len() > 200,
        "{} of {}",
        list.errors.len(),
        list.total
    );
}

#[tokio::test]
async fn later_manifest_of_the_same_resource_builds_on_the_earlier_one() {
    let node = start().await;
    node.decide(node_core::testing::host("acme", "h1")).await;
    let patches = [
        "kind: Cluster, metadata: {name: north, labels: {a: b}}",
        "kind: Cluster, metadata: {name: north}, spec: {members: {$add: [h1]}}",
    ];
    send(&node, request(ApplyMode::Patch, &patches)).await.unwrap();
    let state = state(&node);
    let north = state.cluster(&name("acme"), &name("north")).unwrap();
    assert_eq!((north.meta.labels.len(), north.spec.members.len()), (1, 1));
    let stale = [
        patches[0],
        "kind: Cluster, metadata: {name: north, revision: 1}, spec: {environment: lab}",
    ];
    let stale = send(&node, request(ApplyMode::Patch, &stale)).await.unwrap_err();
    assert_eq!(errors(&stale), [(2, "CONFLICT".into(), "metadata.revision".into())]);
    let missing =
        send(&node, request(ApplyMode::Patch, &["kind: Cluster, metadata: {name: nroth}"])).await;
    assert_eq!(
        errors(&missing.unwrap_err()),
        [(1, "UNKNOWN_CLUSTER".into(), "metadata.name".into())]
    );
}

#[tokio::test]
async fn deployment_may_come_before_its_new_package() {
    let node = start().await;
    let deployment = "kind: Deployment, metadata: {name: late}, \
                      spec: {package: late, version: '1', targets: {clusters: [north]}}";
    let package = format!(
        "kind: Package, metadata: {{name: late}}, spec: {{version: '1', applications: [\
         {{name: web, version: '1', driver: helm, numPartitions: 1, image: '{}'}}]}}",
        digest(1)
    );
    send(&node, request(ApplyMode::Merge, &[deployment, &package])).await.unwrap();
    assert!(state(&node).deployment(&name("acme"), &name("late")).is_some());
}

#[tokio::test]
async fn missing_labels_are_named_in_the_plan_the_status_and_the_problems() {
    let node = start().await;
    // The second value is large enough to be stored outside the state.
    let package = format!(
        "kind: Package, metadata: {{name: metrics}}, spec: {{version: '1', applications: [\
         {{name: web, version: '1', driver: helm, numPartitions: 1, image: '{}', \
         set: {{url: '${{cluster.labels.inline}}'}}, values: {{text: '${{cluster.labels.stored}}{}'}}}}]}}",
        digest(1),
        "x".repeat(40_000)
    );
    let deployment = "kind: Deployment, metadata: {name: metrics}, \
                      spec: {package: metrics, version: '1', targets: {clusters: [north]}}";
    let both = request(ApplyMode::Merge, &[&package, deployment]);
    let lacks = "cluster north lacks the labels inline, stored";
    for validate_only in [true, false] {
        let request = v1::ApplyManifestsRequest { validate_only, ..both.clone() };
        let warnings = send(&node, request).await.unwrap().warnings;
        let warning = warnings.iter().find(|warning| warning.code == "LABEL_MISSING").unwrap();
        assert!(warning.message.starts_with(lacks), "{}", warning.message);
    }
    let (tenant, now) = (name("acme"), node.context.clock.now());
    let status =
        |state: &State| state.deployment(&tenant, &name("metrics")).unwrap().status.text.clone();
    let waiting = state(&node);
    assert!(status(&waiting).ends_with(lacks), "{}", status(&waiting));
    let problems = node_fleet::FleetView::new(&waiting, &tenant, now).summary(None).problems;
    let problem = problems.iter().find(|problem| problem.id == "labels/metrics").unwrap();
    assert!(problem.text.ends_with(lacks), "{}", problem.text);
    let labels = "kind: Cluster, metadata: {name: north, labels: {inline: a, stored: b}}";
    assert_eq!(send(&node, request(ApplyMode::Patch, &[labels])).await.unwrap().warnings, []);
    assert!(!status(&state(&node)).contains("label"));
}

#[tokio::test]
async fn the_plan_of_a_region_names_a_label_that_its_clusters_lose() {
    let node = start().await;
    node.bind("ann", Scope::Tenant(name("acme")), Role::Admin).await;
    let package = format!(
        "kind: Package, metadata: {{name: metrics}}, spec: {{version: '1', applications: [\
         {{name: web, version: '1', driver: helm, numPartitions: 1, image: '{}', \
         set: {{url: '${{cluster.labels.gateway}}'}}}}]}}",
        digest(1)
    );
    let all = [
        "kind: Region, metadata: {name: coast, labels: {gateway: a}}",
        "kind: Site, metadata: {name: port}, spec: {region: coast}",
        "kind: Host, metadata: {name: till}, spec: {site: port}",
        "kind: Cluster, metadata: {name: south}, spec: {members: [till]}",
        package.as_str(),
        "kind: Deployment, metadata: {name: metrics}, \
         spec: {package: metrics, version: '1', targets: {clusters: [south]}}",
    ];
    let other = ["kind: Region, metadata: {name: coast, labels: {ring: early}}"];
    for (manifests, warns) in [(&all[..], false), (&other[..], true)] {
        let warnings = send(&node, request(ApplyMode::Merge, manifests)).await.unwrap().warnings;
        let lacks = |warning: &v1::Warning| {
            warning.message.starts_with("cluster south lacks the label gateway")
        };
        assert_eq!(warnings.iter().any(lacks), warns, "{warnings:?}");
    }
}

#[tokio::test]
async fn settings_without_effect_get_a_warning() {
    let node = start().await;
    for (mode, manifest, codes) in [
        (
            ApplyMode::Merge,
            "kind: Window, metadata: {name: old}, spec: {freeze: true, start: 2001-12-20, end: 2001-12-28}",
            &["WINDOW_PAST"][..],
        ),
        (
            ApplyMode::Merge,
            "kind: Window, metadata: {name: new}, spec: {freeze: true, start: 2001-12-20, end: 2101-12-28}",
            &[],
        ),
        (
            ApplyMode::Patch,
            "kind: Deployment, metadata: {name: shop}, spec: {strategy: {maxSurge: 1}}",
            &["SURGE_IGNORED"],
        ),
    ] {
        let warnings = send(&node, request(mode, &[manifest])).await.unwrap().warnings;
        assert_eq!(
            warnings.iter().map(|warning| &*warning.code).collect::<Vec<_>>(),
            codes,
            "{manifest}"
        );
    }
}
