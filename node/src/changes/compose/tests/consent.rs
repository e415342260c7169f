//! The consent that each kind of loss needs, and the edits that need none.

use super::*;
use v1::RemovalKind::{self, Cluster, Service, Variable, Volume};

const WEB: &str = "  web: {image: IMAGE, env_file: web.env, environment: {A: $A, B: b}}\n";
const DB: &str = "  db: {image: IMAGE, volumes: ['./data:/data']}\n";
const FILES: [(&str, &str); 2] = [(".env", "A=1"), ("web.env", "C=1\nD=1")];

pub(super) fn allowing(kinds: &[RemovalKind], request: v1::DeployRequest) -> v1::DeployRequest {
    v1::DeployRequest { allow_removal: kinds.iter().copied().map(i32::from).collect(), ..request }
}

fn stack(db: &str) -> v1::ComposeProject {
    project(&format!("{WEB}{db}"), &FILES)
}

#[tokio::test]
async fn each_loss_changes_nothing_until_its_kinds_are_allowed() {
    let node = start().await;
    node.decide(cluster("acme", "east")).await;
    let east = v1::targets::Targets::Clusters(v1::ClusterNames { names: vec!["east".into()] });
    let targets = Some(v1::Targets { targets: Some(east) });
    let without_dot_env = project(&format!("{WEB}{DB}"), &FILES[1..]);
    for (asked, needed, named, flag) in [
        (v1::DeployRequest { targets, ..request(stack(DB)) }, &[Cluster][..], "north", "cluster"),
        (request(stack("")), &[Service, Volume], "service db", "service,volume"),
        (request(stack("  db: {image: IMAGE}\n")), &[Volume], "volume data", "volume"),
        (request(without_dot_env), &[Variable], "$A", "variable"),
    ] {
        deploy(&node, stack(DB)).await;
        let mut others = vec![Cluster, Service, Volume, Variable];
        others.retain(|kind| !needed.contains(kind));
        let error = refusal(&node, allowing(&others, asked.clone())).await;
        assert_eq!(error.reason, "NOT_CONFIRMED");
        assert!(error.message.contains(named), "{error:?}");
        assert!(error.remedy.contains(&format!("--allow-removal {flag};")), "{error:?}");
        send(&node, allowing(needed, asked)).await.unwrap();
    }
}

#[tokio::test]
async fn stopped_service_and_deleted_lines_need_no_consent() {
    let node = start().await;
    let stopped = stack(&DB.replace("IMAGE", "IMAGE, scale: 0"));
    let fewer = format!("{}{DB}", WEB.replace("A: $A, ", ""));
    for edited in [stopped, project(&fewer, &[(".env", "E=1"), ("web.env", "C=1")])] {
        deploy(&node, stack(DB)).await;
        let answer = send(&node, allowing(&[], request(edited))).await.unwrap();
        assert_eq!(answer.reports[0].losses, []);
    }
}

#[tokio::test]
async fn forgotten_file_or_profile_needs_consent_and_a_renamed_file_does_not() {
    let node = start().await;
    let services = "  web: {image: IMAGE}\n  mail: {image: IMAGE, profiles: [mail]}\n";
    let [ann, bob] = ["ann", "bob"].map(|user| format!("services: {{web: {{user: {user}}}}}"));
    let with = |files: &[&str], profiles: &[&str]| {
        let owned = |words: &[&str]| Vec::from_iter(words.iter().map(ToString::to_string));
        let all = project(services, &[("1.yaml", &ann), ("2.yaml", &bob)]);
        let (compose_files, profiles) = (owned(files), owned(profiles));
        allowing(&[], request(v1::ComposeProject { compose_files, profiles, ..all }))
    };
    send(&node, with(&["compose.yaml", "1.yaml"], &["mail"])).await.unwrap();
    let error = refusal(&node, with(&["compose.yaml"], &[])).await;
    assert!(error.message.ends_with("service mail; the settings of 1.yaml"), "{error:?}");
    send(&node, with(&["compose.yaml", "2.yaml"], &["mail"])).await.unwrap();
}

#[tokio::test]
async fn override_file_does_not_make_up_for_a_forgotten_file() {
    let node = start().await;
    let [live, dev] = ["live", "dev"].map(|user| format!("services: {{web: {{user: {user}}}}}"));
    let files = [("live.yaml", live.as_str()), ("compose.override.yaml", dev.as_str())];
    let plain = project("  web: {image: IMAGE}\n", &files);
    let compose_files = vec!["compose.yaml".to_owned(), "live.yaml".to_owned()];
    deploy(&node, v1::ComposeProject { compose_files, ..plain.clone() }).await;
    let error = refusal(&node, allowing(&[], request(plain))).await;
    assert!(error.message.ends_with("the settings of live.yaml"), "{error:?}");
}

#[tokio::test]
async fn emptied_env_file_needs_consent_beside_a_full_one() {
    let node = start().await;
    let with = |second: &str| {
        project(
            "  web: {image: IMAGE, env_file: [1.env, 2.env]}\n",
            &[("1.env", "A=1"), ("2.env", second)],
        )
    };
    deploy(&node, with("B=1\nC=1")).await;
    let error = refusal(&node, allowing(&[], request(with("")))).await;
    assert!(error.message.ends_with("the values of web.B, web.C"), "{error:?}");
}

#[tokio::test]
async fn selector_that_fits_no_host_needs_consent() {
    let node = start().await;
    let spec = model::ClusterSpec::of([name("h1")].into());
    let north =
        Command::ApplyCluster { tenant: name("acme"), draft: testing::draft("north"), spec };
    for command in [testing::host("acme", "h1"), north] {
        node.decide(command).await;
    }
    deploy(&node, stack("")).await;
    let host_selector = [("camera".to_owned(), "yse".to_owned())].into();
    let mistyped = request(v1::ComposeProject { host_selector, ..stack("") });
    let error = refusal(&node, allowing(&[], mistyped)).await;
    assert!(error.message.ends_with("service web on hosts that no longer fit"), "{error:?}");
}
