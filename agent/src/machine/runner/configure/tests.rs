//! Changes of files in a temporary folder. The file `boot` stands for the boot, and `calls` lists the commands.

mod way_back;

use crate::{
    AgentConfig,
    config::{MachineConfig, ManagedSettings},
    images::FakeImages,
    machine::{
        Handover, OperationOrder, OperationOutput, OperationRunner, edited_files,
        host_config::{Change, ConfigTrial, hold},
        managed_settings, recover_config,
    },
};
use api::v1::{HostConfigOrder, HostFileOrder, HostRunState};
use model::{HostAction, Name};
use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt, symlink},
    path::PathBuf,
    sync::Arc,
};

struct Machine {
    root: tempfile::TempDir,
    config: AgentConfig,
    run: u64,
    order: HostConfigOrder,
    in_contact: bool,
    /// The round trip of a host with `stop` jobs, in ms. Its lease is renewed only before a change.
    trip_ms: Option<u64>,
    ready: BTreeSet<String>,
    unready: BTreeSet<String>,
    /// Time is simulated from the report with this text.
    hurries_at: &'static str,
    found: OperationOutput,
}

impl Machine {
    /// It has the file `old` and the link `link`.
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let mut config = AgentConfig::new(root.path().join("data"));
        fs::create_dir(&config.data).unwrap();
        config.machine = MachineConfig {
            managed: true,
            reboot_command: format!(
                "cd {}; echo reboot >>calls; echo x >>boot",
                root.path().display()
            ),
            boot_id_file: root.path().join("boot"),
            ..MachineConfig::default()
        };
        for (name, text) in [("boot", "x"), ("calls", ""), ("old", "original")] {
            fs::write(root.path().join(name), text).unwrap();
        }
        fs::set_permissions(root.path().join("old"), fs::Permissions::from_mode(0o640)).unwrap();
        symlink("elsewhere", root.path().join("link")).unwrap();
        Self {
            root,
            config,
            run: 0,
            order: HostConfigOrder::default(),
            in_contact: true,
            trip_ms: None,
            ready: BTreeSet::new(),
            unready: BTreeSet::new(),
            hurries_at: "on trial",
            found: OperationOutput::default(),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn calls(&self) -> String {
        Vec::from_iter(self.read("calls").lines()).join(" ")
    }

    /// Orders a version whose files, setting and reload all have its stamp as their text.
    fn order(&mut self, stamp: &str, names: &[&str]) {
        let file = |name: &&str| HostFileOrder {
            path: self.path(name).display().to_string(),
            content: stamp.as_bytes().to_vec().into(),
            mode: 0o664,
            owner: String::new(),
        };
        let order = HostConfigOrder {
            name: "tills".to_owned(),
            stamp: stamp.to_owned(),
            settings: [("network.address".to_owned(), stamp.to_owned())].into(),
            files: names.iter().map(file).collect(),
            reload: format!("echo {stamp} >>{}", self.path("calls").display()),
            ..HostConfigOrder::default()
        };
        (self.run, self.order) = (self.run + 1, order);
    }

    /// Runs one start of the agent. Returns the last text of the run, or `None` at a restart.
    async fn start(&mut self) -> Option<String> {
        recover_config(&self.config.data, &self.config.machine);
        let images = (Arc::new(FakeImages::default()) as _, Name::new("acme").unwrap());
        let (runner, mut link) =
            OperationRunner::new(self.config.machine.clone(), &self.config.data, images);
        let order = OperationOrder { id: self.run, action: HostAction::Configure, is_late: false };
        link.situation.send_modify(|now| {
            (now.order, now.in_contact) = (self.in_contact.then_some(order), self.in_contact);
            (now.ready, now.unready) = (self.ready.clone(), self.unready.clone());
            (now.config, now.round_trip_ms) = (Some(self.order.clone()), self.trip_ms.unwrap_or(0));
            now.stops_at_ms = self.stops_in(70_000);
        });
        let mut runner = runner.with_layer(&self.config);
        let mut work = Box::pin(runner.follow_orders());
        let mut is_paused = false;
        let ending = loop {
            tokio::select! {
                biased;
                handover = &mut work => {
                    assert!(matches!(handover, Handover::Restart));
                    break None;
                }
                _ = link.findings.changed() => {}
            }
            let Some(report) = link.findings.borrow().report.clone() else { continue };
            if report.state() != HostRunState::Running {
                break Some(report.text);
            }
            if report.text == super::lease::AWAITS_RENEWAL {
                link.situation.send_modify(|now| now.stops_at_ms = self.stops_in(75_000));
            }
            let hurries = report.text == self.hurries_at;
            match (std::mem::replace(&mut is_paused, hurries), hurries) {
                (false, true) => tokio::time::pause(),
                (true, false) => tokio::time::resume(),
                _ => {}
            }
        };
        if is_paused {
            tokio::time::resume();
        }
        self.found = link.findings.borrow().clone();
        ending
    }

    async fn finish(&mut self) -> String {
        for _ in 0..8 {
            if let Some(text) = self.start().await {
                return text;
            }
        }
        panic!("the agent keeps restarting");
    }

    fn stamp(&self) -> Option<&str> {
        self.found.configs.as_ref().unwrap().get("tills").map(String::as_str)
    }

    fn setting(&self) -> Option<String> {
        managed_settings(&self.config.data).settings.remove("network.address")
    }

    fn mode(&self, name: &str) -> u32 {
        fs::metadata(self.path(name)).unwrap().mode() & 0o777
    }

    fn assert_original(&self) {
        assert_eq!((self.read("old").as_str(), self.mode("old")), ("original", 0o640));
        assert_eq!(fs::read_link(self.path("link")).unwrap(), PathBuf::from("elsewhere"));
        assert!(!self.path("a/b/new").exists() && self.setting().is_none());
    }
}

const ALL: [&str; 3] = ["old", "link", "a/b/new"];

#[tokio::test]
async fn removal_restores_the_originals_of_the_first_version() {
    let mut machine = Machine::new();
    for stamp in ["1", "2"] {
        machine.order(stamp, &ALL);
        assert_eq!(machine.finish().await, "configured");
        assert_eq!((machine.stamp(), machine.setting().as_deref()), (Some(stamp), Some(stamp)));
        assert!(ALL.iter().all(|name| machine.read(name) == stamp && machine.mode(name) == 0o664));
    }
    assert_eq!([machine.mode("a/b"), machine.mode("data/config/held.json")], [0o755, 0o600]);
    (machine.run, machine.order.stamp) = (9, "3".to_owned());
    assert_eq!(machine.start().await.unwrap(), "already configured");
    assert_eq!(machine.stamp(), Some("3"));
    machine.order("", &[]);
    assert_eq!(machine.finish().await, "removed");
    machine.assert_original();
    assert_eq!((machine.stamp(), machine.calls().as_str()), (None, "1 2 2"));
}

#[tokio::test]
async fn contact_before_the_restart_or_a_late_reload_proves_nothing() {
    for good_starts in [1, 2] {
        let mut machine = Machine::new();
        machine.order("1", &ALL);
        for _ in 0..good_starts {
            assert_eq!(machine.start().await, None);
        }
        assert_eq!(machine.setting().unwrap(), "1");
        machine.in_contact = false;
        assert_eq!(machine.start().await, None);
        machine.assert_original();
        assert!(!machine.path("a").exists());
        machine.in_contact = true;
        let text = machine.finish().await;
        assert_eq!(text, "reverted, because it had no contact with the control plane");
        assert_eq!((machine.stamp(), machine.calls().as_str()), (None, "1 1"));
    }
}

#[tokio::test]
async fn only_jobs_that_were_ready_have_to_come_back() {
    let mut machine = Machine::new();
    for (stamp, unready, text) in
        [("1", "new", "configured"), ("2", "shop", "reverted, because job shop did not come back")]
    {
        (machine.ready, machine.unready) = (["shop".to_owned()].into(), BTreeSet::new());
        machine.order(stamp, &ALL);
        assert_eq!(machine.start().await, None);
        machine.unready.insert(unready.to_owned());
        assert_eq!(machine.finish().await, text);
        assert_eq!((machine.stamp(), machine.read("old").as_str()), (Some("1"), "1"));
    }
    assert_eq!(machine.calls(), "1 2 1");
}

#[tokio::test]
async fn power_cut_reverts_before_anything_connects_unless_the_change_is_committed() {
    for step in ["recorded", "written", "applied", "given up", "committed"] {
        let mut machine = Machine::new();
        let data = machine.config.data.clone();
        machine.order("1", &ALL);
        if matches!(step, "recorded" | "written") {
            let mut change = Change::of(&data, &machine.order).unwrap();
            change.trial.run = machine.run;
            change.trial.save(&data).unwrap();
            if step == "written" {
                change.write().unwrap();
            }
        } else {
            assert_eq!(machine.start().await, None);
        }
        let mut trial = ConfigTrial::load(&data).unwrap();
        match step {
            "given up" => trial.give_up(&data, "the machine restarted during the trial"),
            "committed" => hold(&data, "tills", trial.next.as_ref()).unwrap(),
            _ => {}
        }
        fs::write(machine.path("boot"), "another").unwrap();
        recover_config(&data, &machine.config.machine);
        if step == "committed" {
            assert_eq!(machine.finish().await, "configured");
            assert_eq!(machine.read("old"), "1");
        } else {
            machine.assert_original();
            let text = machine.finish().await;
            assert_eq!(text, "reverted, because the machine restarted during the trial", "{step}");
        }
    }
}

#[tokio::test]
async fn revert_that_fails_for_one_file_reloads_the_others() {
    let mut machine = Machine::new();
    machine.order("1", &ALL);
    assert_eq!(machine.start().await, None);
    fs::remove_file(machine.path("link")).unwrap();
    fs::create_dir(machine.path("link")).unwrap();
    fs::write(machine.path("boot"), "another").unwrap();
    assert!(machine.finish().await.contains("cannot be reverted"));
    assert_eq!([machine.read("old"), machine.calls()], ["original", "1 1"]);
}

#[tokio::test]
async fn change_reboots_once_and_its_revert_once_more() {
    let mut machine = Machine::new();
    machine.order("1", &ALL);
    machine.order.reboot = true;
    assert_eq!(machine.finish().await, "configured");
    machine.order("2", &ALL);
    machine.order.reboot = true;
    assert_eq!(machine.start().await, None);
    machine.in_contact = false;
    assert_eq!([machine.start().await, machine.start().await], [None, None]);
    machine.in_contact = true;
    assert!(machine.finish().await.starts_with("reverted, because it had no contact"));
    assert_eq!(machine.calls(), "1 reboot 2 reboot 1 reboot");

    machine.config.machine.reboot_command = "false".to_owned();
    machine.order("3", &ALL);
    machine.order.reboot = true;
    assert_eq!(machine.finish().await, "reverted, because the machine did not reboot");
}

#[tokio::test]
async fn failing_reload_reverts_and_quotes_no_secret() {
    for (reload, has_secrets, reason) in [
        ("echo hush; exit 3", false, "reload ended with exit status: 3: hush"),
        ("echo hush; exit 3", true, "reload ended with exit status: 3"),
        ("sleep 600", false, "reload did not end in time"),
    ] {
        let mut machine = Machine::new();
        machine.order("1", &ALL);
        (machine.order.reload, machine.order.has_secrets) = (reload.to_owned(), has_secrets);
        if reload.starts_with("sleep") {
            machine.hurries_at = "reloading";
        }
        assert_eq!(machine.finish().await, format!("reverted, because {reason}"));
        machine.assert_original();
    }
}

#[tokio::test]
async fn order_that_cannot_work_changes_nothing() {
    let mut machine = Machine::new();
    let check = |managed: &ManagedSettings| {
        let is_wrong = managed.settings["network.address"] == "wrong";
        if is_wrong { Err("a setting is invalid".to_owned()) } else { Ok(()) }
    };
    machine.config.managed.check = Some(Arc::new(check));
    machine.config.machine.reboot_command.clear();
    for (stamp, name, reason) in [
        ("1", "calls/below", "Not a directory"),
        ("1", "data", "not a regular file"),
        ("1", "data/more/file", "the agent's folder"),
        ("wrong", "new", "a setting is invalid"),
        ("owner", "new", "there is no user no-such-user"),
        ("reboot", "new", "host.allow_reboot"),
    ] {
        machine.order(stamp, &["old", name]);
        machine.order.reboot = stamp == "reboot";
        if stamp == "owner" {
            machine.order.files[1].owner = "no-such-user".to_owned();
        }
        let text = machine.start().await.unwrap();
        assert!(text.starts_with("nothing was changed: ") && text.contains(reason), "{text}");
    }
    machine.config.machine.managed = false;
    machine.order("1", &ALL);
    assert!(machine.start().await.unwrap().contains("host.managed"));
    machine.assert_original();
    assert!(machine.calls().is_empty() && machine.found.configs.is_none());
}

#[tokio::test]
async fn local_edit_is_a_problem_and_is_never_overwritten() {
    let mut machine = Machine::new();
    machine.order("1", &["old"]);
    assert_eq!(machine.finish().await, "configured");
    fs::write(machine.path("old"), "mine").unwrap();
    assert_eq!(edited_files(&machine.config.data), [machine.path("old")]);
    machine.order("2", &["old"]);
    assert!(machine.finish().await.contains("it was edited on the host"));
    assert!(machine.found.problems.contains_key(super::EDITED));
    machine.order("", &[]);
    assert_eq!(machine.finish().await, "removed");
    assert_eq!([machine.read("old"), machine.read("old.muster-original")], ["mine", "original"]);
    assert!(machine.found.problems.is_empty());
}

#[tokio::test]
async fn configurations_unite_their_lists_and_share_equal_files() {
    let mut machine = Machine::new();
    for (name, list) in [("first", "['a',]"), ("second", "['b']")] {
        machine.order("1", &["old"]);
        machine.order.name = name.to_owned();
        machine.order.settings.insert("forward.allow".to_owned(), list.to_owned());
        assert_eq!(machine.finish().await, "configured");
    }
    assert_eq!(managed_settings(&machine.config.data).settings["forward.allow"], "['a', 'b']");
    machine.order("2", &["old"]);
    assert!(machine.finish().await.contains("the configuration first has another text"));
    for (name, text) in [("first", "1"), ("second", "original")] {
        machine.order("", &[]);
        machine.order.name = name.to_owned();
        assert_eq!(machine.finish().await, "removed");
        assert_eq!(machine.read("old"), text);
    }
}
