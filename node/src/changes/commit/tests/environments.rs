//! Promotion between two sources, the gate before production, freezes, and the authors of changes.

use super::{
    Applied, Files, Fleet, Rejected, Waiting, deployment, package, region, shop, source, yaml,
};
use crate::changes::PastCommit;
use model::{Caller, Command, CommitInfo, ObjectKind, ReleaseCommand, ReleaseKey, Role};
use node_core::testing::{digest, name};

#[tokio::test]
async fn two_sources_share_a_package_version_only_with_equal_content() {
    let fleet = Fleet::start().await;
    fleet.node.decide_as(Caller::System, source("staging", &[])).await;
    let staged = |image: u8| -> Files {
        let own = deployment("staged", "package: shop, version: '1'", "lab");
        vec![("shop.yaml", yaml(&[&own, &package("1", "container", &digest(image).to_string())]))]
    };
    assert_eq!(fleet.finish(fleet.fetch("staging", "a", &staged(1))).await.unwrap(), Applied);
    fleet.expect("b", &shop(1, "store"), Applied).await;
    assert_eq!(fleet.progress().inventory.len(), 2);
    assert_eq!(fleet.finish(fleet.fetch("staging", "c", &staged(2))).await.unwrap(), Rejected);
}

#[tokio::test]
async fn version_that_the_gate_rejects_can_be_certified_and_the_commit_proceeds() {
    let fleet = Fleet::start().await;
    fleet.node.decide_as(Caller::System, source("stores", &[Role::Admin])).await;
    let gate = yaml(&[
        "kind: Product, metadata: {name: shop}, spec: {}",
        "kind: Cluster, metadata: {name: east, labels: {tier: store}}, spec: {environment: production}",
    ]);
    let files = [shop(1, "store"), vec![("gate.yaml", gate)]].concat();
    fleet.expect("a", &files, Rejected).await;
    assert_eq!(
        (fleet.errors()[0].reason.as_str(), fleet.shop().is_some()),
        ("NOT_CERTIFIED", false)
    );
    let revision = fleet.state().globals.revision;
    fleet.expect("a", &files, Rejected).await;
    assert_eq!(fleet.state().globals.revision, revision, "nothing new enters the log");

    let key = ReleaseKey::new(&name("acme"), &name("shop"), "1");
    let submit = ReleaseCommand::Submit { key: key.clone(), from_versions: Vec::new() };
    fleet.node.decide(Command::Release(submit.into())).await;
    let seen = fleet.state().releases.get(&key).unwrap().revision;
    let (reason, statement) = ("passed".to_owned(), "signed".to_owned());
    let certify = ReleaseCommand::Certify { key, reason, overrides: true, seen, statement };
    fleet.node.decide(Command::Release(certify.into())).await;
    fleet.expect("a", &files, Applied).await;
}

#[tokio::test]
async fn reverted_freeze_waits_for_an_approval_and_a_released_resource_is_named() {
    let fleet = Fleet::start().await;
    let freeze = yaml(&["kind: Window, metadata: {name: stocktaking}, \
         spec: {freeze: true, start: '2020-01-01T00:00', end: '2020-01-08T00:00'}"]);
    let files = [shop(1, "store"), region(), vec![("freeze.yaml", freeze)]].concat();
    fleet.expect("a", &files, Applied).await;
    fleet.expect("b", &shop(1, "store"), Waiting).await;
    let plan = fleet.approve("b", &shop(1, "store"), false).await;
    assert_eq!(plan.removals[0].text, "window stocktaking is deleted, which ends its freeze");
    fleet.expect("b", &shop(1, "store"), Applied).await;
    assert!(
        fleet.state().object(&name("acme"), ObjectKind::Window, &name("stocktaking")).is_none()
    );
    let warnings = fleet.progress().commits.remove(0).warnings;
    assert!(warnings.iter().any(|own| own.code == "RELEASED" && own.resource.ends_with("/west")));
}

#[tokio::test]
async fn history_names_the_commit_that_changed_the_manifest() {
    let fleet = Fleet::start().await;
    fleet.expect("a", &shop(1, "store"), Applied).await;
    let past = |id: &str, author: &str, file: &str| {
        let (id, subject, author) = (id.repeat(40), "Edit".to_owned(), author.to_owned());
        let info = CommitInfo { id, subject, author, ..Default::default() };
        PastCommit { info, files: vec![file.to_owned()], follows_applied: false }
    };
    let mut commit = fleet.fetch("stores", "c", &shop(2, "store"));
    commit.history = vec![past("c", "Carol", "README.md"), past("b", "Bob", "shop.yaml")];
    assert_eq!(fleet.finish(commit).await.unwrap(), Applied);
    assert_eq!(fleet.shop().unwrap().note.reason, "bbbbbbb Edit (Bob)");
    let causes = fleet.progress().commits.remove(0).info.causes.0;
    assert_eq!((causes.len(), causes[0].resources.len()), (1, 2));

    // After a force push, the history does not lead to the applied commit.
    for (id, version, follows_applied, blames_bob) in [("d", 1, false, false), ("e", 2, true, true)]
    {
        let mut commit = fleet.fetch("stores", id, &shop(version, "store"));
        let older = PastCommit { follows_applied, ..past("b", "Bob", "shop.yaml") };
        commit.history = vec![past(id, "Dan", "shop.yaml"), older];
        assert_eq!(fleet.finish(commit).await.unwrap(), Applied);
        assert_eq!(fleet.shop().unwrap().note.reason.contains("Bob"), blames_bob);
    }

    let mut commit = fleet.fetch("stores", "f", &shop(1, "store"));
    commit.history = PastCommit::unread();
    assert_eq!(fleet.finish(commit).await.unwrap(), Applied);
    assert_eq!(fleet.shop().unwrap().note.reason, "fffffff or an earlier commit");
}

#[tokio::test]
async fn rejected_commit_does_not_put_the_running_version_behind_the_gate() {
    let fleet = Fleet::start().await;
    fleet.node.decide_as(Caller::System, source("stores", &[Role::Admin])).await;
    let east = "kind: Cluster, metadata: {name: east, labels: {tier: store}}, spec: {environment: production}";
    fleet
        .expect("a", &[shop(1, "store"), vec![("gate.yaml", yaml(&[east]))]].concat(), Applied)
        .await;
    let gate = yaml(&[east, "kind: Product, metadata: {name: shop}, spec: {}"]);
    fleet.expect("b", &[shop(2, "store"), vec![("gate.yaml", gate)]].concat(), Rejected).await;
    assert!(fleet.state().object(&name("acme"), ObjectKind::Product, &name("shop")).is_none());
    let error = fleet.errors().remove(0);
    assert!(error.remedy.starts_with("create products/shop first"), "{error:?}");
    assert!(error.message.contains("stored already: packages/shop"), "{error:?}");
}

#[tokio::test]
async fn deployment_that_pins_a_version_from_content_gets_a_warning() {
    let fleet = Fleet::start().await;
    fleet.expect("a", &shop(1, "store"), Applied).await;
    for (id, version, warns) in [("b", "1", true), ("c", "${content.version}", false)] {
        let own = deployment("shop", &format!("package: shop, version: '{version}'"), "store");
        let package = package("${content.version}", "container", &digest(2).to_string());
        fleet.expect(id, &vec![("shop.yaml", yaml(&[&own, &package]))], Applied).await;
        let warnings = fleet.progress().commits.remove(0).warnings;
        assert_eq!(warnings.iter().any(|own| own.code == "PINNED_VERSION"), warns, "{warnings:?}");
    }
}
