//! Files that are older than what runs, and what only the files know.

use super::{
    consent::allowing,
    kept::{edit, files},
    *,
};
use model::{Prunable, PruneLimits, Timestamp};

fn outdated(answer: &v1::ApplyResponse) -> Vec<&str> {
    let warnings = answer.warnings.iter().filter(|warning| warning.code == "FILE_OUTDATED");
    warnings.map(|warning| warning.message.as_str()).collect()
}

#[tokio::test]
async fn file_that_undoes_a_later_deploy_says_so() {
    let node = start().await;
    let level = |level: &str| {
        project(&format!("  web: {{image: IMAGE, environment: {{LEVEL: {level}}}}}\n"), &[])
    };
    deploy(&node, level("info")).await;
    let source = Some(Source::Image(digest(2).to_string()));
    let (name, app) = ("shop".to_owned(), "web".to_owned());
    send(&node, v1::DeployRequest { source, name, app, ..request(shop("")) }).await.unwrap();
    assert!(files(&node).await.is_outdated);
    let answer = deploy(&node, level("debug")).await;
    assert!(outdated(&answer)[0].contains("service web returns to"), "{:?}", answer.warnings);
    assert!(!files(&node).await.is_outdated);
    assert_eq!(outdated(&deploy(&node, level("warn")).await), [""; 0]);
    assert!(outdated(&deploy(&node, level("info")).await)[0].ends_with("generation 1"));
}

#[tokio::test]
async fn folder_ships_the_files_of_a_path_that_an_edit_has_guessed() {
    let node = start().await;
    let services =
        "  web: {image: IMAGE}\n  print: {image: IMAGE, scale: 0, volumes: ['./conf:/conf:ro']}\n";
    let conf = [("conf/settings", "printer-7")];
    deploy(&node, project(services, &conf)).await;
    let edited = send(&node, edit(&files(&node).await, ("scale: 0", "scale: 1"))).await.unwrap();
    assert!(!edited.paths[0].shipped);
    let whole = request(project(&services.replace("scale: 0", "scale: 1"), &conf));
    let answer = send(&node, v1::DeployRequest { allow_removal: Vec::new(), ..whole }).await;
    assert!(answer.unwrap().paths[0].shipped);
}

#[tokio::test]
async fn prune_keeps_the_images_of_services_that_do_not_run() {
    let node = start().await;
    for tag in ["stopped", "disabled", "unused"] {
        push_container(&node, ("report", tag), tag).await;
    }
    let web = "  web: {image: IMAGE}\n";
    let idle = "  a: {image: 'registry.example:7402/acme/report:stopped', scale: 0}\n  \
                b: {image: 'report:disabled', profiles: [b]}\n";
    // The version stays the same.
    deploy(&node, project(web, &[])).await;
    deploy(&node, project(&format!("{web}{idle}"), &[])).await;
    let limits = PruneLimits { before: Timestamp(u64::MAX), keep: 0 };
    let all = state(&node).prunable(&name("acme"), limits).into_iter();
    let tags = all.filter_map(|(_, item)| match item {
        Prunable::Tag(_, tag, _) => Some(tag),
        _ => None,
    });
    assert_eq!(Vec::from_iter(tags), ["unused"]);
}

#[tokio::test]
async fn folder_that_lacks_an_edit_needs_consent() {
    let node = start().await;
    let folder = |level: &str, user: &str| {
        let web = format!("  web:\n    image: IMAGE\n    user: {user}\n    command: {level}\n");
        allowing(&[], request(project(&web, &[])))
    };
    send(&node, folder("info", "ann")).await.unwrap();
    for change in [("info", "debug"), ("services:", "# Ours.\nservices:")] {
        send(&node, edit(&files(&node).await, change)).await.unwrap();
    }
    for user in ["ann", "bob"] {
        let error = refusal(&node, folder("info", user)).await;
        assert!(error.message.contains("the edit of compose.yaml"), "{error:?}");
    }
    send(&node, folder("debug", "bob")).await.unwrap();
    // The folder has caught up, so it decides again.
    send(&node, folder("info", "bob")).await.unwrap();
}
