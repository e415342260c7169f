//! The passwords of flags and of shipped files.

use super::{
    kept::{edit, files},
    *,
};

/// The values of all variables that are secrets, with those of overrides.
fn secrets(node: &TestNode) -> Vec<String> {
    let overrides = deployment_of(node, "acme", "shop").spec.overrides.into_values();
    let all =
        applications(node).into_values().map(|own| own.env).chain(overrides.map(|own| own.env));
    let all = Vec::from_iter(all.flat_map(BTreeMap::into_values));
    let open = |(secret, key): (&Name, &str)| {
        let sealed = state(node).secret(&name("acme"), secret).unwrap().values[key].clone();
        let value = node.context.open((&name("acme"), secret, key), &sealed).unwrap();
        String::from_utf8(value.expose().clone()).unwrap()
    };
    model::named_secrets(&all).map(open).collect()
}

fn with_flags(arguments: &[&str], variable: &str) -> v1::DeployRequest {
    let value = v1::Value { value: Some(v1::value::Value::Literal(variable.into())) };
    let args = arguments.iter().map(|word| (*word).to_owned()).collect();
    v1::DeployRequest {
        name: "shop".into(),
        source: Some(Source::Image(digest(1).to_string())),
        env: [("URL".to_owned(), value)].into(),
        settings: Some(v1::ApplicationSettings { args, ..Default::default() }),
        ..request(shop(""))
    }
}

#[tokio::test]
async fn passwords_of_flags_are_secrets_that_return_with_a_rollback() {
    let node = start().await;
    let flags = || with_flags(&["--requirepass", "first-Pw"], "pg://u:url-Pw@${cluster.name}");
    let first = send(&node, flags()).await.unwrap();
    assert_eq!(secrets(&node), ["first-Pw", "pg://u:url-Pw@"]);
    let stored = format!("{first:?} {:?}", deployment_of(&node, "acme", "shop"));
    let packages = format!("{:?}", Vec::from_iter(state(&node).packages_of(&name("acme"))));
    assert!(!stored.contains("-Pw") && !packages.contains("-Pw"), "{stored} {packages}");
    assert!(packages.contains("${env.PASSWORD_OF_COMMAND_1}"), "{packages}");
    assert!(send(&node, flags()).await.unwrap().outcomes.iter().all(|outcome| !outcome.changed));

    send(&node, with_flags(&[], "pg://u:next-Pw@db")).await.unwrap();
    assert_eq!(secrets(&node), ["first-Pw", "pg://u:next-Pw@db"]);
    send(&node, with_flags(&["--verbose"], "pg://db")).await.unwrap();
    assert!(secrets(&node).is_empty());
    let resource = "tenants/acme/deployments/shop".to_owned();
    let back = v1::RollbackDeploymentRequest { resource, generation: 1, ..Default::default() };
    deployments(&node, "ann").rollback(back).await.unwrap();
    assert_eq!(secrets(&node), ["first-Pw", "pg://u:url-Pw@"]);
}

#[tokio::test]
async fn shipped_password_is_in_no_archive_and_outlasts_an_edit() {
    let node = start().await;
    let services = "  web: {image: IMAGE, hostname: one, volumes: ['./conf:/conf:ro']}\n";
    deploy(&node, project(services, &[("conf/a.ini", "password=file-Pw")])).await;
    send(&node, edit(&files(&node).await, ("hostname: one", "hostname: two"))).await.unwrap();
    assert_eq!(secrets(&node), ["password=file-Pw"]);
    let empty = ("a.ini".to_owned(), ContentEntry::File { mode: 0o644, bytes: Vec::new() });
    let archive = PackedContent::of_entries([empty].into()).unwrap().digest.to_string();
    let volume = applications(&node)["web"].process.volumes[0].clone();
    assert_eq!(volume.content.0.unwrap().to_string(), archive);
    assert_eq!(Vec::from_iter(volume.secret_files.keys()), ["a.ini"]);
}

#[test]
fn password_of_a_temporary_task_is_rejected() {
    let check = |argument: &str| {
        let process = v1::Process {
            command: vec!["mysql".to_owned()],
            args: vec![argument.to_owned()],
            ..Default::default()
        };
        let task = v1::TaskSpec { temporary: true, process: Some(process), ..Default::default() };
        let spec = Some(v1::ObjectSpec { spec: Some(v1::object_spec::Spec::Task(task)) });
        let draft = v1::document::Draft::Object(v1::ObjectDraft { spec, ..Default::default() });
        let document = v1::Document { draft: Some(draft) };
        manifest::deploy::passwords::check_task(&State::default(), &document)
    };
    assert!(check("-phunter2").unwrap_err().message.contains("argument 1"));
    assert!(check("--password=${env.PASSWORD}").is_ok());
}

#[tokio::test]
async fn passwords_of_manifests_are_secrets_and_apply_again_unchanged() {
    let node = start().await;
    let text = format!(
        "{{apiVersion: muster/v1, kind: Package, metadata: {{name: shop}}, spec: {{version: '1', applications: [
  {{name: db, version: '1', driver: container, image: '{}',
   command: [serve, --password, word-Pw], args: [-v], env: {{TOKEN: own-Pw}}}}]}}}}
---
{{apiVersion: muster/v1, kind: Deployment, metadata: {{name: shop}}, spec: {{package: shop, version: '1',
  targets: {{clusters: [north]}}, overrides: {{db: {{env: {{DB_PASSWORD: site-Pw}}}}}}}}}}",
        digest(1)
    );
    let files = vec![v1::ManifestFile { name: "shop.yaml".into(), text }];
    let request = v1::ApplyManifestsRequest { tenant: "acme".into(), files, ..Default::default() };
    let mut client = v1::apply_client::ApplyClient::new(node.client(Some(operator("ann"))));
    let first = Box::pin(client.apply_manifests(request.clone())).await.unwrap().into_inner();
    assert_eq!(secrets(&node), ["word-Pw", "own-Pw", "site-Pw"]);
    let db = applications(&node).remove("db").unwrap();
    assert_eq!(db.process.args, ["${env.PASSWORD_OF_COMMAND_1}", "-v"]);
    assert!(!format!("{first:?} {db:?}").contains("-Pw"), "{first:?}");
    let again = Box::pin(client.apply_manifests(request)).await.unwrap().into_inner();
    let is_same = |outcome: &v1::Outcome| !outcome.changed && outcome.changes.is_empty();
    assert!(again.outcomes.len() == 2 && again.outcomes.iter().all(is_same), "{again:?}");
}
