//! The passwords in the values of charts, in parameters, in tasks and in extensions.

use super::*;
use crate::changes::offered_passwords::copy_missing;

async fn apply(node: &TestNode, manifests: &[&str]) -> v1::ApplyResponse {
    let document = |fields: &&str| format!("--- {{apiVersion: muster/v1, {fields}}}\n");
    let text = manifests.iter().map(document).collect::<String>();
    let text = text.replace("IMAGE", &format!("'{}'", digest(1)));
    let text = text.replace("CHART", &format!("'{}'", digest(3)));
    let files = vec![v1::ManifestFile { name: "shop.yaml".into(), text }];
    let request = v1::ApplyManifestsRequest { tenant: "acme".into(), files, ..Default::default() };
    let mut client = v1::apply_client::ApplyClient::new(node.client(Some(operator("ann"))));
    let answer = Box::pin(client.apply_manifests(request.clone())).await.unwrap().into_inner();
    let again = Box::pin(client.apply_manifests(request)).await.unwrap().into_inner();
    assert!(again.outcomes.iter().all(|outcome| !outcome.changed), "{again:?}");
    assert_hidden(node, &answer);
    answer
}

fn assert_hidden(node: &TestNode, answer: &v1::ApplyResponse) {
    let (state, acme) = (state(node), name("acme"));
    let packages = Vec::from_iter(state.packages_of(&acme));
    let deployments = Vec::from_iter(state.deployments_of(&acme));
    let objects = Vec::from_iter(state.objects.iter());
    let all = format!("{answer:?} {packages:?} {deployments:?} {objects:?}");
    assert!(!all.contains("-Pw"), "{all}");
}

/// The values of all secrets of a tenant, in order of their texts.
fn stored(node: &TestNode, tenant: &str) -> Vec<String> {
    let (state, tenant, mut all) = (state(node), name(tenant), Vec::new());
    for (secret, _, row) in crate::changes::secrets::secrets_of(&state, &tenant) {
        for (key, sealed) in &row.values {
            let value = node.context.open((&tenant, secret, key.as_str()), sealed).unwrap();
            all.push(String::from_utf8(value.expose().clone()).unwrap());
        }
    }
    all.sort();
    all
}

async fn start_with_chart() -> TestNode {
    let (node, mut image) = (start().await, testing::image("acme", digest(3)));
    if let Command::RegisterImage { application, .. } = &mut image {
        application.driver = DriverKind::Helm;
    }
    node.decide(image).await;
    node
}

#[tokio::test]
async fn password_of_a_values_file_stays_for_a_rollback() {
    let node = start_with_chart().await;
    for password in ["first-Pw", "next-Pw"] {
        let values = vec![format!("auth:\n  password: {password}\n")];
        let chart = v1::DeployRequest {
            name: "shop".into(),
            source: Some(Source::Image(digest(3).to_string())),
            settings: Some(v1::ApplicationSettings { values, ..Default::default() }),
            ..request(shop(""))
        };
        assert_hidden(&node, &send(&node, chart).await.unwrap());
    }
    assert_eq!(stored(&node, "acme"), ["first-Pw", "next-Pw"]);
    let row = deployment_of(&node, "acme", "shop");
    assert!(!state(&node).secrets_of(&name("acme"), &row).is_empty());
}

#[tokio::test]
async fn values_of_packages_profiles_and_clusters_are_secrets() {
    let node = start_with_chart().await;
    let package = "kind: Package, metadata: {name: shop}, spec: {version: '1',
  applications: [{name: db, version: '1', driver: helm, image: CHART, values: {password: a-Pw},
    files: {first.yaml: 'token: f-Pw'}}],
  profiles: [{name: small, overrides: {db: {values: {token: b-Pw}}},
    parameters: [{name: auth.password, default: c-Pw, validator: '.-P.'}]}]}";
    let deployment = "kind: Deployment, metadata: {name: shop}, spec: {package: shop, version: '1',
  targets: {clusters: [north]}, parameters: {auth.password: d-Pw},
  onClusters: [{targets: {clusters: [north]}, overrides: {db: {values: {password: e-Pw}}}}]}";
    apply(&node, &[package, deployment]).await;
    assert_eq!(stored(&node, "acme"), ["a-Pw", "b-Pw", "c-Pw", "d-Pw", "e-Pw", "token: f-Pw"]);
}

#[tokio::test]
async fn passwords_of_a_task_are_secrets() {
    let node = start().await;
    let task =
        "kind: Task, metadata: {name: dump}, spec: {image: IMAGE, targets: {clusters: [north]},
  command: [dump], args: [--password, a-Pw], env: {TOKEN: b-Pw}}";
    apply(&node, &[task]).await;
    assert_eq!(stored(&node, "acme"), ["a-Pw", "b-Pw"]);
}

#[tokio::test]
async fn password_in_the_command_of_a_task_moves_to_its_arguments_once() {
    let node = start().await;
    let task =
        "kind: Task, metadata: {name: dump}, spec: {image: IMAGE, targets: {clusters: [north]},
  command: [dump, --password, a-Pw, shop]}";
    apply(&node, &[task]).await;
    let state = state(&node);
    let process = &state.task(&name("acme"), &name("dump")).unwrap().process;
    assert_eq!(process.args, ["${env.PASSWORD_OF_COMMAND_1}", "shop"]);
    assert_eq!(stored(&node, "acme"), ["a-Pw"]);
}

#[tokio::test]
async fn earlier_passwords_of_a_schedule_do_not_fill_its_secret() {
    let node = start().await;
    let task =
        "kind: Task, metadata: {name: dump}, spec: {image: IMAGE, targets: {clusters: [north]},
  schedule: '30 2 * * *', env: {TOKEN: VALUE}}";
    for password in ["a-Pw", "b-Pw", "c-Pw"] {
        apply(&node, &[task.replace("VALUE", password).as_str()]).await;
    }
    assert_eq!(stored(&node, "acme"), ["b-Pw", "c-Pw"]);
}

#[tokio::test]
async fn tenant_gets_the_passwords_of_an_extension_and_no_others() {
    let node = start().await;
    let package =
        "kind: Package, metadata: {name: shop, labels: {kind: extension}}, spec: {version: '1',
  applications: [{name: db, version: '1', driver: container, image: IMAGE, env: {TOKEN: a-Pw}}]}";
    let deployment = "kind: Deployment, metadata: {name: shop}, spec: {package: shop, version: '1',
  targets: {clusters: [north]}, overrides: {db: {env: {TOKEN: b-Pw}}}}";
    apply(&node, &[package, deployment]).await;
    node.decide(Command::Catalog(model::CatalogCommand::SetSource(Some(name("acme"))))).await;
    node.decide(Command::Catalog(model::CatalogCommand::Sync(name("beta")))).await;
    copy_missing(&node.context).await;
    assert_eq!(stored(&node, "beta"), ["a-Pw"]);
}

#[tokio::test]
async fn passwords_of_a_temporary_task_are_secrets() {
    let node = start().await;
    let task =
        "kind: Task, metadata: {name: dump}, spec: {image: IMAGE, targets: {clusters: [north]},
  temporary: true, env: {TOKEN: a-Pw}, files: {/my.cnf: password=second-Pw}}";
    apply(&node, &[task]).await;
    assert_eq!(stored(&node, "acme"), ["a-Pw", "password=second-Pw"]);
}

#[tokio::test]
async fn typed_methods_hide_passwords_and_have_one_outcome_for_each_document() {
    let node = start().await;
    let mut command = testing::package("acme", "shop", digest(1));
    let Command::ApplyPackage { applications, .. } = &mut command else { unreachable!() };
    applications[0].driver = DriverKind::Container;
    applications[0].env.insert("TOKEN".to_owned(), Value::Literal("a-Pw".to_owned()));
    let document = api::convert::draft::document(&command).unwrap();
    let Some(v1::document::Draft::Package(package)) = document.draft.clone() else {
        unreachable!()
    };
    let channel = node.client(Some(operator("ann")));
    let mut packages = v1::packages_client::PackagesClient::new(channel.clone());
    let one = v1::ApplyPackageRequest { package: Some(package.clone()), ..Default::default() };
    let outcome = Box::pin(packages.apply(one)).await.unwrap().into_inner();
    assert_eq!((outcome.resource, outcome.changed), (package.resource, true));

    let mut client = v1::apply_client::ApplyClient::new(channel);
    let batch = v1::ApplyRequest { documents: vec![document], ..Default::default() };
    let again = Box::pin(client.apply(batch)).await.unwrap().into_inner();
    assert_eq!(Vec::from_iter(again.outcomes.iter().map(|outcome| outcome.changed)), [false]);
    assert_hidden(&node, &again);
    assert_eq!(stored(&node, "acme"), ["a-Pw"]);
}
