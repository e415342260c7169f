//! The operator with commands that only change files.

use super::*;
use crate::images::{FakeImages, HostImages, StoredImages};
use crate::{AgentConfig, ControlNodePool, config::MachineConfig};
use std::{fs, path::Path, sync::Arc};
use storage::disk::real::{RealDisk, RealDiskConfig};
use tokio::task::JoinSet;
use v1::HostRunState::{Failed, Running, Skipped, Succeeded};

/// An operator that has the order, and whose commands act on files of `root`.
fn start(
    root: &Path,
    action: HostAction,
    [reboot, update]: [&str; 2],
) -> (OperationHandle, JoinSet<Handover>) {
    let inside = |command: &str| {
        if command.is_empty() { String::new() } else { format!("cd {}; {command}", root.display()) }
    };
    let config = MachineConfig {
        reboot_command: inside(reboot),
        update_command: inside(update),
        check_command: inside("true"),
        reboot_required_file: root.join("required"),
        boot_id_file: root.join("boot"),
        ..MachineConfig::default()
    };
    start_with(config, root, action, Arc::new(FakeImages::default()))
}

fn start_with(
    config: MachineConfig,
    root: &Path,
    action: HostAction,
    images: Arc<dyn HostImages>,
) -> (OperationHandle, JoinSet<Handover>) {
    let (operator, link) =
        OperationRunner::new(config, root, (images, model::Name::new("acme").unwrap()));
    link.situation.send_modify(|now| {
        (now.order, now.in_contact) = (Some(OperationOrder { id: 7, action, is_late: false }), true)
    });
    let mut task = JoinSet::new();
    task.spawn(operator.run());
    (link, task)
}

fn machine() -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    fs::write(root.path().join("boot"), "first").unwrap();
    root
}

pub(super) async fn reaches(link: &mut OperationHandle, state: v1::HostRunState, text: &str) {
    let is_it = |found: &OperationOutput| {
        found
            .report
            .as_ref()
            .is_some_and(|report| report.state() == state && report.text.contains(text))
    };
    let is_reached =
        tokio::time::timeout(std::time::Duration::from_secs(60), link.findings.wait_for(is_it))
            .await
            .is_ok();
    assert!(is_reached, "{:?}", link.findings.borrow());
}

#[tokio::test]
async fn nothing_is_allowed_by_default() {
    for action in
        [HostAction::Reboot, HostAction::Update, HostAction::Upgrade(model::Digest([0; 32]))]
    {
        let root = machine();
        let (mut link, _task) = start(root.path(), action, ["", ""]);
        reaches(&mut link, Skipped, "does not allow").await;
    }
}

#[tokio::test]
async fn only_a_new_host_takes_the_programs_of_an_admin_by_default() {
    for (is_new, has_admins_program, allow_upgrade, is_allowed) in [
        (true, true, None, true),
        (true, true, Some(false), false),
        (true, false, None, false),
        (false, true, None, false),
    ] {
        let root = machine();
        if is_new {
            note_new_host(&AgentConfig::new(root.path().to_owned()));
        }
        let config = MachineConfig { allow_upgrade, ..MachineConfig::default() };
        let action = HostAction::Upgrade(model::Digest([0; 32]));
        let (mut link, _task) =
            start_with(config, root.path(), action, Arc::new(FakeImages::default()));
        link.situation.send_modify(|now| now.has_admins_program = has_admins_program);
        let first = link.findings.wait_for(|found| found.report.is_some()).await.unwrap();
        let is_skipped = first.report.as_ref().is_some_and(|report| report.state() == Skipped);
        assert_eq!(is_skipped, !is_allowed, "{:?}", first.report);
    }
}

#[tokio::test]
async fn update_goes_on_after_its_reboot_and_waits_for_the_jobs() {
    let root = machine();
    let commands = ["echo reboot >>calls", "echo update >>calls; touch required"];
    let calls = || fs::read_to_string(root.path().join("calls")).unwrap();
    let (mut link, mut task) = start(root.path(), HostAction::Update, commands);
    reaches(&mut link, Running, "rebooting").await;
    while !calls().contains("reboot") {
        tokio::task::yield_now().await;
    }
    task.shutdown().await;
    fs::write(root.path().join("boot"), "second").unwrap();
    fs::remove_file(root.path().join("required")).unwrap();
    let (mut link, _task) = start(root.path(), HostAction::Update, commands);
    link.situation.send_modify(|now| now.unready = ["shop".to_owned()].into());
    reaches(&mut link, Running, "waiting for its jobs").await;
    link.situation.send_modify(|now| now.unready.clear());
    reaches(&mut link, Succeeded, "updated and rebooted").await;
    let (mut link, _task) = start(root.path(), HostAction::Update, commands);
    reaches(&mut link, Succeeded, "updated and rebooted").await;
    assert_eq!(calls(), "update\nreboot\n");
}

#[tokio::test]
async fn failing_command_is_tried_three_times() {
    let root = machine();
    let (mut link, _task) =
        start(root.path(), HostAction::Update, ["", "echo . >>calls; echo no space >&2; exit 100"]);
    reaches(&mut link, Failed, "exit status: 100: no space").await;
    assert_eq!(fs::read_to_string(root.path().join("calls")).unwrap().lines().count(), 3);
}

#[tokio::test]
async fn order_that_comes_after_its_window_does_not_begin() {
    let root = machine();
    let (mut link, _task) = start(root.path(), HostAction::Reboot, ["touch rebooted", ""]);
    link.situation.send_modify(|now| {
        now.order = now.order.map(|order| OperationOrder { is_late: true, ..order })
    });
    reaches(&mut link, Skipped, "after its window").await;
    assert!(!root.path().join("rebooted").exists());
}

#[tokio::test]
async fn upgrade_waits_for_its_link_until_it_is_deleted() {
    let root = machine();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let dial = |addr: &str| {
        let (tcp, wire) = (api::Tcp::default(), Default::default());
        api::network::channel(&tcp, addr, api::network::plain, wire).map(api::network::rpc_channel)
    };
    let known = vec![silent.local_addr().unwrap().to_string()];
    let nodes = Arc::new(ControlNodePool::with_dial(dial, (known, 1)));
    let disk = RealDisk::start(&RealDiskConfig::new()).unwrap();
    let images = StoredImages::open(disk, &AgentConfig::new(root.path().to_owned()), nodes).await;
    let (images, program) = (Arc::new(images.unwrap()), model::Digest([1; 32]));
    let config = MachineConfig { allow_upgrade: Some(true), ..MachineConfig::default() };
    let (mut link, _task) =
        start_with(config, root.path(), HostAction::Upgrade(program), images.clone());
    reaches(&mut link, Running, "downloading").await;
    link.situation.send_modify(|now| now.order = None);
    reaches(&mut link, Skipped, "deleted").await;
    assert_eq!(images.progress(program), None);
}
