//! The kept files: edits, their differences, and their readers.

use super::*;
use v1::compose_files::Origin;

const SERVICES: &str = "  # the till, with password comment-Pw
  db:
    image: IMAGE
    environment: {DB_PASSWORD: $PW, SHELL_VALUE: $OF_SHELL, FLAG_VALUE: $OF_FLAG}
    env_file: db.env
    volumes: ['./conf:/etc/conf:ro', './one.conf:/etc/one.conf:ro']
";

/// A project with a value from each place, and with paths that the caller has uploaded.
async fn deployed() -> TestNode {
    let node = start().await;
    let mut whole = project(SERVICES, &[(".env", "PW=dot-env-Pw"), ("db.env", "LEVEL=info")]);
    whole.variables =
        [("OF_SHELL", "1"), ("UNUSED", "2")].map(|(a, b)| (a.into(), b.into())).into();
    let literal = v1::Value { value: Some(v1::value::Value::Literal("3".into())) };
    whole.values.insert("OF_FLAG".into(), literal);
    for (path, is_folder, number) in [("conf", true, 7), ("one.conf", false, 8)] {
        let blob = model::Blob { digest: digest(number), size_bytes: 9 };
        let content = node_registry::ImageDescription::of_volume_content(blob).unwrap();
        node.decide_as(Caller::Node(NodeId(1)), content.registration(&name("acme"))).await;
        let (digest, files) = (digest(number).to_string(), u64::from(is_folder));
        let facts = v1::MountedPath {
            is_folder,
            size_bytes: 9,
            files,
            digest,
            archive_bytes: 9,
            ..Default::default()
        };
        whole.paths.insert(path.into(), facts);
    }
    deploy(&node, whole).await;
    node
}

async fn files_as(
    node: &TestNode,
    caller: &str,
    generation: u64,
) -> Result<v1::ComposeFiles, Status> {
    let request =
        v1::GetComposeFilesRequest { resource: "tenants/acme/deployments/shop".into(), generation };
    Ok(deployments(node, caller).get_compose_files(request).await?.into_inner())
}

pub(super) async fn files(node: &TestNode) -> v1::ComposeFiles {
    files_as(node, "ann", 0).await.unwrap()
}

/// The request of the console for an edit that replaces a text.
pub(super) fn edit(kept: &v1::ComposeFiles, (old, new): (&str, &str)) -> v1::DeployRequest {
    let files =
        kept.files.iter().map(|(path, text)| (path.clone(), text.replace(old, new))).collect();
    let project =
        v1::ComposeProject { files, edits: kept.id.clone(), with_diff: true, ..Default::default() };
    v1::DeployRequest { name: "shop".into(), targets: None, ..request(project) }
}

fn changed_lines(diffs: &[v1::FileDiff]) -> Vec<&str> {
    let lines = diffs.iter().flat_map(|diff| diff.text.lines());
    lines.filter(|line| line.starts_with(['+', '-'])).collect()
}

#[tokio::test]
async fn edit_keeps_variables_secrets_and_shipped_paths() {
    let node = deployed().await;
    let (first, db) = (files(&node).await, applications(&node).remove("db"));
    assert_eq!(first.files, project(SERVICES, &[]).files);
    assert_eq!(
        [&first.hidden_files, &first.variables],
        [&[".env", "db.env"], &["OF_FLAG", "OF_SHELL"]]
    );
    assert_eq!(first.shipped_paths, ["conf", "one.conf"]);

    let web = format!("services:\n  web: {{image: '{}'}}", digest(2));
    let answer = send(&node, edit(&first, ("services:", &web))).await.unwrap();
    assert_eq!(applications(&node).remove("db"), db);
    assert_eq!(password(&node).1, "dot-env-Pw");
    assert!(answer.reports[0].losses.is_empty(), "{:?}", answer.reports);
    let added = [format!("+{}", web.lines().last().unwrap())];
    assert_eq!(changed_lines(&answer.compose_files.unwrap().diffs), added);
    assert_eq!(changed_lines(&files(&node).await.diffs), added);
    assert_eq!(files_as(&node, "ann", 1).await.unwrap().files, first.files);

    let stale = refusal(&node, edit(&first, ("till", "shop"))).await;
    assert!(stale.message.contains("have changed since you opened them"), "{stale:?}");
    let resource = "tenants/acme/deployments/shop".to_owned();
    let back = v1::RollbackDeploymentRequest { resource, generation: 1, ..Default::default() };
    deployments(&node, "ann").rollback(back).await.unwrap();
    assert_eq!(files(&node).await.files, first.files);
}

#[tokio::test]
async fn edit_changes_and_removes_variables() {
    let node = deployed().await;
    let mut changed = edit(&files(&node).await, ("", ""));
    let Some(Source::Compose(project)) = &mut changed.source else { unreachable!() };
    project.variables =
        [("PW", "form-Pw"), ("OF_FLAG", "4")].map(|(a, b)| (a.into(), b.into())).into();
    changed.unset.push("var.OF_SHELL".into());
    send(&node, changed).await.unwrap();
    send(&node, edit(&files(&node).await, ("till", "shop"))).await.unwrap();
    let env = applications(&node).remove("db").unwrap().env;
    let plain = ["FLAG_VALUE", "SHELL_VALUE", "LEVEL"].map(|variable| env[variable].clone());
    assert_eq!(plain, ["4", "", "info"].map(|text| Value::Literal(text.into())));
    assert_eq!(password(&node).1, "form-Pw");
}

#[tokio::test]
async fn new_dot_env_is_told_about_the_variables_that_win() {
    let node = deployed().await;
    let mut changed = edit(&files(&node).await, ("", ""));
    let Some(Source::Compose(project)) = &mut changed.source else { unreachable!() };
    project.files.insert(".env".into(), "PW=new-Pw\nOF_SHELL=9".into());
    let warnings = send(&node, changed).await.unwrap().warnings;
    assert!(
        warnings.iter().any(|warning| warning.message.ends_with("OF_SHELL, OF_FLAG")),
        "{warnings:?}"
    );
    assert_eq!(password(&node).1, "new-Pw");
}

#[tokio::test]
async fn new_comment_is_kept_and_changes_no_deployment() {
    let node = deployed().await;
    let (before, first) = (deployment_of(&node, "acme", "shop"), files(&node).await);
    let answer = send(&node, edit(&first, ("the till", "our till"))).await.unwrap();
    assert!(answer.outcomes.iter().all(|outcome| !outcome.changed), "{:?}", answer.outcomes);
    assert!(answer.compose_files.unwrap().changed);
    assert_eq!(deployment_of(&node, "acme", "shop"), before);
    let second = files(&node).await;
    assert!(second.files["compose.yaml"].contains("our till"));
    refusal(&node, edit(&first, ("the till", "their till"))).await;
    assert!(!send(&node, edit(&second, ("", ""))).await.unwrap().compose_files.unwrap().changed);
}

#[tokio::test]
async fn file_in_a_kept_folder_is_rejected() {
    let node = deployed().await;
    let mut changed = edit(&files(&node).await, ("", ""));
    let Some(Source::Compose(project)) = &mut changed.source else { unreachable!() };
    project.files.insert("conf/new.conf".into(), "new".into());
    assert!(refusal(&node, changed).await.message.contains("replaced as a whole"));
}

#[tokio::test]
async fn mount_of_files_that_are_not_kept_is_rejected_or_named() {
    let node = deployed().await;
    let part = edit(&files(&node).await, ("./conf:", "./conf/nginx:"));
    assert!(refusal(&node, part).await.message.contains("replaced as a whole"));
    let around = edit(&files(&node).await, ("./conf:", ".:"));
    assert!(refusal(&node, around).await.message.contains("only a part of the folder"));
    let other = send(&node, edit(&files(&node).await, ("./conf:", "./debug:"))).await.unwrap();
    assert!(
        other.warnings.iter().any(|warning| warning.message.contains("not among the kept files"))
    );
}

#[tokio::test]
async fn service_that_was_left_out_returns_with_its_values() {
    let node = deployed().await;
    let (first, db) = (files(&node).await, applications(&node).remove("db"));
    let web = format!("services: {{web: {{image: '{}'}}}}", digest(2));
    send(&node, edit(&first, (&first.files["compose.yaml"], &web))).await.unwrap();
    send(&node, edit(&files(&node).await, (&web, &first.files["compose.yaml"]))).await.unwrap();
    assert_eq!(applications(&node).remove("db"), db);
}

#[tokio::test]
async fn replacement_of_an_unused_file_is_kept() {
    let node = deployed().await;
    let mut without = edit(&files(&node).await, ("env_file:", "#env_file:"));
    let Some(Source::Compose(project)) = &mut without.source else { unreachable!() };
    project.files.insert("db.env".into(), "LEVEL=debug".into());
    send(&node, without).await.unwrap();
    send(&node, edit(&files(&node).await, ("#env_file:", "env_file:"))).await.unwrap();
    assert_eq!(applications(&node)["db"].env["LEVEL"], Value::Literal("debug".into()));
}

#[tokio::test]
async fn only_those_who_deploy_read_the_file_and_nobody_reads_dot_env() {
    let node = deployed().await;
    node.bind("vic", Scope::Tenant(name("acme")), Role::Viewer).await;
    node.bind("bob", Scope::Tenant(name("beta")), Role::Operator).await;
    for caller in ["vic", "bob"] {
        files_as(&node, caller, 0).await.unwrap_err();
    }
    let has =
        |bytes: &[u8], text: &str| bytes.windows(text.len()).any(|part| part == text.as_bytes());
    let answer = api::codec::to_bytes(&files(&node).await);
    assert!(has(&answer, "comment-Pw") && !has(&answer, "dot-env-Pw") && !has(&answer, "LEVEL"));
    let stored = format!("{:?}", state(&node));
    assert!(stored.contains("LEVEL") && !stored.contains("comment-Pw"));
    let mut plain = edit(&files(&node).await, ("", ""));
    let Some(Source::Compose(project)) = &mut plain.source else { unreachable!() };
    project.plain_variables.push("DB_PASSWORD".into());
    refusal(&node, plain).await;
    let unasked = deploy(&node, shop("other-Pw")).await;
    assert!(
        unasked.compose_files.unwrap().diffs.is_empty(),
        "a deploy prints no passwords by default"
    );
}

#[tokio::test]
async fn files_that_are_too_large_or_gone_are_asked_for_again() {
    let node = start().await;
    deploy(&node, shop("first-Pw")).await;
    let noise = (0..14_000_u32)
        .map(|number| hex::encode(<sha2::Sha256 as sha2::Digest>::digest(number.to_be_bytes())));
    let noise = noise.collect::<Vec<_>>().join("\n#");
    let mut large = shop(&format!("first-Pw\n#{noise}"));
    large.files.get_mut("compose.yaml").unwrap().push_str(&format!("#{}", noise.to_uppercase()));
    let answer = deploy(&node, large).await;
    assert!(answer.warnings.iter().any(|warning| warning.code == "FILES_NOT_KEPT"));
    assert_eq!(files(&node).await.origin(), Origin::Unknown, "the earlier text is outdated");
    deploy(&node, shop("first-Pw")).await;
    assert_eq!(files(&node).await.origin(), Origin::Kept);
}

#[tokio::test]
async fn report_names_services_and_their_changes() {
    let node = deployed().await;
    let web = format!(
        "services:\n  api: {{image: '{}', ports: ['8080:80', '53:53/udp'], depends_on: [db]}}",
        digest(2)
    );
    send(&node, edit(&files(&node).await, ("services:", &web))).await.unwrap();
    let resource = "tenants/acme/deployments/shop".to_owned();
    let mut fleet = v1::fleet_client::FleetClient::new(node.client(Some(operator("ann"))));
    let report =
        fleet.get_rollout(v1::FleetResourceRequest { resource }).await.unwrap().into_inner();
    let [api, db] = &report.services[..] else { panic!("{:?}", report.services) };
    assert_eq!((&api.depends_on[..], api.ports.len()), (&["db".to_owned()][..], 2));
    assert!(api.ports.contains(&"8080:80".to_owned()), "{:?}", api.ports);
    assert!(db.volumes.contains(&"shipped:/etc/conf".to_owned()), "{:?}", db.volumes);
    assert!(!db.clusters.contains_key("healthy"), "its cluster has no host");
    assert_eq!(report.generations[0].summary(), "api added");
}
