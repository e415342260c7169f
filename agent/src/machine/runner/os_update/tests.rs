//! Updates and trials with commands that only change files. The file `available` has the list of updates.

use crate::{
    config::MachineConfig,
    images::FakeImages,
    machine::{Handover, OperationHandle, OperationOrder, OperationRunner, tests::reaches},
    reconcile::Idleness,
};
use api::v1::HostRunState::{Failed, Running, Succeeded};
use model::{HostAction, Name};
use std::{fs, sync::Arc, time::Duration};
use tokio::task::JoinSet;

const ORDER: Option<OperationOrder> =
    Some(OperationOrder { id: 7, action: HostAction::Update, is_late: false });

struct Machine {
    root: tempfile::TempDir,
    config: MachineConfig,
    agent: JoinSet<Handover>,
}

impl Machine {
    /// Its reboot is over at once, and the agent outlives it.
    fn with(update: &str) -> Self {
        let root = tempfile::tempdir().unwrap();
        let inside = |command: &str| format!("cd {}; {command}", root.path().display());
        let config = MachineConfig {
            check_command: inside("cat available"),
            update_command: inside(update),
            reboot_command: inside("echo reboot >>calls; rm -f required; echo . >>boot"),
            reboot_required_file: root.path().join("required"),
            boot_id_file: root.path().join("boot"),
            ..MachineConfig::default()
        };
        let machine = Self { root, config, agent: JoinSet::new() };
        [("boot", "."), ("available", "tls\nkernel\n"), ("calls", ""), ("vmlinuz-1", "")]
            .into_iter()
            .for_each(|(name, text)| machine.write(name, text));
        machine
    }

    /// It has two slots, and has asked for the reboot into the new one.
    async fn about_to_try(reboot_ms: u64) -> Self {
        let mut machine = Self::with("true");
        let calls = machine.root.path().join("calls");
        machine.config.commit_command = format!("echo commit >>{}", calls.display());
        machine.config.reboot_command = format!("echo reboot >>{}", calls.display());
        let _link = machine.start(true);
        machine.has_called("commit reboot").await;
        machine.config.reboot_ms = reboot_ms;
        machine
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.root.path().join(name), text).unwrap();
    }

    fn start(&mut self, in_contact: bool) -> OperationHandle {
        let images = (Arc::new(FakeImages::default()) as _, Name::new("acme").unwrap());
        let (mut runner, link) =
            OperationRunner::new(self.config.clone(), self.root.path(), images);
        runner.kernels = self.root.path().to_owned();
        link.situation.send_modify(|now| {
            (now.order, now.in_contact) = (ORDER.filter(|_| in_contact), in_contact)
        });
        self.agent.spawn(runner.run());
        link
    }

    async fn boot(&mut self, id: &str, in_contact: bool) -> OperationHandle {
        self.agent.shutdown().await;
        self.write("boot", id);
        self.start(in_contact)
    }

    fn calls(&self) -> String {
        let text = fs::read_to_string(self.root.path().join("calls")).unwrap();
        Vec::from_iter(text.lines()).join(" ")
    }

    async fn has_called(&self, wanted: &str) {
        let called = async {
            while self.calls() != wanted {
                tokio::task::yield_now().await;
            }
        };
        let is_in_time = tokio::time::timeout(Duration::from_secs(60), called).await.is_ok();
        assert!(is_in_time, "{}", self.calls());
    }
}

#[tokio::test]
async fn the_list_of_updates_decides_and_not_the_exit_code() {
    for (update, state, text) in [
        (": >available", Succeeded, "updated"),
        ("echo kernel >available", Succeeded, "still lists 1"),
        ("true", Failed, "without effect: host.check_command still lists tls, kernel"),
        ("echo newer >>available", Failed, "without effect"),
        ("touch required", Failed, "may have started its previous system"),
        (": >available; touch vmlinuz-2", Succeeded, "updated and rebooted"),
        ("rm available", Failed, "the result is unknown"),
    ] {
        let mut machine = Machine::with(update);
        reaches(&mut machine.start(true), state, text).await;
    }
}

#[tokio::test]
async fn update_that_nothing_could_check_does_not_begin() {
    let mut machine = Machine::with("echo update >>calls");
    machine.config.check_command.clear();
    reaches(&mut machine.start(true), Failed, "set host.check_command").await;
    assert_eq!(machine.calls(), "");
}

#[tokio::test]
async fn update_that_an_earlier_release_began_without_a_check_gets_its_reboot() {
    for (progress, calls) in
        [(r#""is_updated": true"#, "reboot"), (r#""kernels": []"#, "update reboot")]
    {
        let mut machine = Machine::with("echo update >>calls");
        machine.config.check_command.clear();
        machine.write("operation.json", &format!(r#"{{"id": 7, "has_begun": true, {progress}}}"#));
        machine.write("required", "");
        reaches(&mut machine.start(true), Failed, "rebooted, but the result is unknown").await;
        assert_eq!(machine.calls(), calls);
    }
}

#[tokio::test]
async fn earlier_packaged_commands_are_a_problem() {
    let mut machine = Machine::with("true");
    assert!(super::correct_commands(&mut machine.config).is_none());
    machine.config.update_command = "apt-get update -qq && apt-get upgrade".to_owned();
    let (_, detail) = super::correct_commands(&mut machine.config).unwrap();
    assert!(machine.config.update_command.contains("Error-Mode=any && apt-get upgrade"));
    assert!(detail.len() <= model::limits::FACT_MAX_BYTES);
}

#[test]
fn built_in_commands_need_consent_and_yield_to_typed_ones() {
    for (is_allowed, [update, check], expected) in [
        (false, ["", ""], ["", "", ""]),
        (true, ["", ""], ["reboot_machine", "install_updates", "list_updates"]),
        (false, ["apt", "apt"], ["", "install_updates", "list_updates"]),
        (
            false,
            [super::PACKAGED_UPDATE, super::PACKAGED_CHECK],
            ["", "install_updates", "list_updates"],
        ),
        (true, ["", "mine"], ["reboot_machine", "install_updates", "mine"]),
        (true, ["dnf upgrade", ""], ["reboot_machine", "dnf upgrade", ""]),
    ] {
        let mut config = MachineConfig {
            allow_reboot: is_allowed,
            allow_os_update: is_allowed,
            update_command: update.to_owned(),
            check_command: check.to_owned(),
            ..MachineConfig::default()
        };
        super::use_built_in_commands(&mut config);
        let commands = [&config.reboot_command, &config.update_command, &config.check_command];
        assert_eq!(commands.map(|command| command.lines().next_back().unwrap_or("")), expected);
    }
}

#[tokio::test]
async fn new_system_is_committed_when_its_jobs_are_back() {
    let mut machine = Machine::about_to_try(30_000).await;
    machine.write("available", "");
    let mut link = machine.boot("new", true).await;
    reaches(&mut link, Succeeded, "updated and rebooted").await;
    assert_eq!(machine.calls(), "commit reboot commit");
    let _link = machine.boot("ordinary", false).await;
    machine.has_called("commit reboot commit commit").await;
}

#[tokio::test]
async fn failing_system_is_given_up_with_one_reboot() {
    for (in_contact, reason) in [(false, "it had no contact"), (true, "job shop did not come back")]
    {
        let mut machine = Machine::about_to_try(1_000).await;
        let link = machine.boot("new", in_contact).await;
        link.situation.send_modify(|now| now.unready = ["shop".to_owned()].into());
        machine.has_called("commit reboot reboot").await;
        // The previous system has no contact either, and stays.
        let mut link = machine.boot("previous", false).await;
        machine.has_called("commit reboot reboot commit").await;
        link.situation.send_modify(|now| (now.order, now.in_contact) = (ORDER, true));
        reaches(&mut link, Failed, reason).await;
    }
}

#[tokio::test]
async fn power_cut_during_the_installation_commits_no_untried_system() {
    let mut machine = Machine::with("echo install >>calls; touch required; exec sleep 3");
    let calls = machine.root.path().join("calls");
    (machine.config.commit_command, machine.config.reboot_ms) =
        (format!("echo commit >>{}", calls.display()), 100);
    let _link = machine.start(true);
    machine.has_called("commit install").await;
    let _link = machine.boot("new", false).await;
    machine.has_called("commit install reboot commit").await;
}

#[tokio::test]
async fn damaged_record_of_a_trial_commits_no_untried_system() {
    let mut machine = Machine::about_to_try(100).await;
    machine.write("trial.json", "{\"run\":");
    let _link = machine.boot("new", false).await;
    machine.has_called("commit reboot reboot").await;
}

#[tokio::test]
async fn busy_application_defers_the_installation_and_the_reboot() {
    let mut machine = Machine::with(": >available; echo install >>calls; touch required");
    let mut link = machine.start(true);
    link.situation.send_modify(|now| now.has_idle_probes = true);
    let mut last = None;
    for (calls, answer) in
        [("", Idleness::Idle), ("install", Idleness::Overdue(Name::new("till").unwrap()))]
    {
        let asked =
            link.findings.wait_for(|found| found.asks_since.is_some() && found.asks_since != last);
        last = asked.await.unwrap().asks_since;
        let busy = Idleness::Busy(format!("busy after [{calls}]"));
        link.situation.send_modify(|now| now.idleness = last.zip(Some(busy)));
        reaches(&mut link, Running, &format!("busy after [{calls}]")).await;
        assert_eq!(machine.calls(), calls);
        link.situation.send_modify(|now| now.idleness = last.zip(Some(answer)));
    }
    reaches(&mut link, Succeeded, "rebooted; application till was still busy").await;
}

#[tokio::test]
async fn run_without_updates_leaves_an_installed_system_on_trial() {
    let mut machine = Machine::about_to_try(1_000).await;
    machine.agent.shutdown().await;
    machine.write("available", "");
    fs::remove_file(machine.root.path().join("operation.json")).unwrap();
    reaches(&mut machine.start(true), Succeeded, "updated").await;
    let _link = machine.boot("new", false).await;
    machine.has_called("commit reboot reboot").await;
}
