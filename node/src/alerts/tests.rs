//! Alerts of a small fleet, from its problems to the rows in the log. Time is a number here.

mod changes;
mod delivery;
mod incidents;
mod messages;
mod silences;

use super::{evaluate::Evaluator, list::list, message::Alert};
use api::v1::{self, AlertState};
use model::{
    AlertChange, AlertCommand, AlertHealth, Caller, Command, Component, DeliveryStep, HostProfile,
    NodeId, Notifier, NotifierType, ObjectKind, ObjectSpec, Silence,
};
use node_core::{
    config::AlertsConfig,
    testing::{digest, draft, name},
};
use node_fleet::testing::{Fleet, shop};

const MINUTE: u64 = 60_000;
const NOTHING: [&str; 0] = [];
const DISK: &str = "a disk is nearly full";

fn mail() -> Notifier {
    Notifier {
        kind: NotifierType::Mail,
        secret: None,
        to: vec!["ops@example.com".to_owned()],
        selector: Default::default(),
        health: AlertHealth::ALL.into(),
        for_ms: 5 * MINUTE,
        control_plane: Default::default(),
        heartbeat: Default::default(),
        log_lines: Default::default(),
    }
}

fn apply(object: &str, spec: ObjectSpec) -> Command {
    Command::ApplyObject { tenant: name("acme"), draft: draft(object), spec: Box::new(spec) }
}

fn profile(problem: Option<&str>) -> Box<HostProfile> {
    let mut profile = node_core::testing::profile();
    profile.facts.components.extend(problem.map(|text| Component {
        kind: Component::PROBLEM.to_owned(),
        name: text.to_owned(),
        detail: String::new(),
    }));
    Box::new(profile)
}

fn connect(number: u8, problem: Option<&str>) -> Command {
    Command::ConnectHost {
        tenant: name("acme"),
        host: name(&format!("h{number:02}")),
        node: NodeId(1),
        agent_key: digest(number),
        profile: profile(problem),
    }
}

/// A fleet with a notifier `ops`, and the memory of its owner.
struct Owner {
    fleet: Fleet,
    evaluator: Evaluator,
}

impl Owner {
    fn new(notifier: Notifier) -> Self {
        let mut fleet = Fleet::running();
        fleet.user(apply("ops", ObjectSpec::Notifier(notifier)));
        Self { fleet, evaluator: Evaluator::default() }
    }

    /// Another node takes over, or all nodes restart.
    fn change(&mut self) {
        self.evaluator = Evaluator::default();
    }

    fn connect(&mut self, number: u8, problem: Option<&str>) {
        self.fleet.must(Caller::Node(NodeId(1)), connect(number, problem));
    }

    fn silence(&mut self, minutes: u64, silence: Silence) {
        let (until, reason) = (Some(self.fleet.now.plus_ms(minutes * MINUTE)), "work".to_owned());
        self.fleet.user(apply("quiet", ObjectSpec::Silence(Silence { until, reason, ..silence })));
    }

    /// Evaluates every 30 s, and returns a line for each change that was recorded.
    fn run(&mut self, minutes: u64) -> Vec<String> {
        let mut lines = Vec::new();
        for _ in 0..2 * minutes {
            self.fleet.now = self.fleet.now.plus_ms(MINUTE / 2);
            for command in self.evaluator.evaluate(self.fleet.view(), &AlertsConfig::default()) {
                if let AlertCommand::Step { step: DeliveryStep::Record { changes, .. }, .. } =
                    &command
                {
                    lines.extend(changes.iter().filter_map(|(row, change)| {
                        let key = row.split('#').next()?;
                        match change {
                            AlertChange::Announce(news) => {
                                Some(format!("{key}: {}", news.content.title))
                            }
                            AlertChange::Resolve | AlertChange::ResolveWith(_) => {
                                Some(format!("{key} resolved"))
                            }
                            AlertChange::Forget | AlertChange::SetMembers(_) => None,
                        }
                    }));
                }
                self.fleet.must(Caller::System, command.into());
            }
        }
        lines
    }

    /// The last message about each incident, the oldest first.
    fn alerts(&self) -> Vec<Alert> {
        let mut rows: Vec<_> = self.fleet.state.alerts.iter().map(|(_, row)| &row.last).collect();
        rows.sort_by_key(|notice| notice.fired_at);
        rows.into_iter().map(|notice| Alert::of(&self.fleet.tenant, notice)).collect()
    }

    /// Gives `h01` a run of the operation `reboot`.
    fn add_run(&mut self, state: model::HostRunState) {
        let at = (name("acme"), name("h01"));
        let mut host = self.fleet.state.hosts.get(&at).unwrap().clone();
        host.runs.0.push(model::HostRun {
            operation: name("reboot"),
            uid: Default::default(),
            action: model::HostAction::Reboot,
            state,
            since: self.fleet.now,
            id: Default::default(),
            text: String::new(),
            check: Default::default(),
            is_orphaned: None.into(),
            advanced_at: None.into(),
        });
        self.fleet.state.hosts.put(at, host);
    }

    fn listed(&self) -> Vec<(String, AlertState)> {
        let alerts = list(self.fleet.view(), &v1::ListAlertsRequest::default()).unwrap().alerts;
        alerts.into_iter().map(|alert| (alert.key.clone(), alert.state())).collect()
    }
}

#[test]
fn a_failed_installation_is_one_alert_and_writes_nothing_while_it_lasts() {
    let mut owner = Owner::new(mail());
    owner.fleet.settle(|_| true);
    assert_eq!(owner.run(4), NOTHING);
    assert_eq!(owner.listed(), [("jobs/shop/web/CRASHED".to_owned(), AlertState::Pending)]);
    assert_eq!(owner.run(2), ["jobs/shop/web/CRASHED: shop 1 crashes on 12 clusters"]);
    let revision = owner.fleet.state.globals.revision;
    owner.run(30);
    owner.change();
    owner.run(30);
    assert_eq!(owner.fleet.state.globals.revision, revision);
    owner.fleet.settle(|_| false);
    assert_eq!(owner.run(9), NOTHING);
    assert_eq!(owner.run(2), ["jobs/shop/web/CRASHED resolved"]);
    assert_eq!(owner.listed(), [("jobs/shop/web/CRASHED".to_owned(), AlertState::Resolved)]);
}

#[test]
fn a_failed_update_and_its_rollback_are_one_alert() {
    let mut owner = Owner::new(Notifier { for_ms: 0, ..mail() });
    owner.fleet.user(shop("two"));
    owner.fleet.settle(|_| true);
    let mut lines = owner.run(1);
    owner.fleet.crashed = model::Phase::Failed;
    (0..2).for_each(|_| owner.fleet.settle(|_| true));
    lines.extend(owner.run(30));
    assert_eq!(
        lines,
        [
            "update/shop: shop 1 crashes on c01 and c02",
            "update/shop: The new settings of shop failed, and were rolled back"
        ]
    );
}

#[test]
fn a_lost_site_resolves_no_other_alert_even_with_a_new_owner() {
    let mut owner = Owner::new(mail());
    owner.fleet.settle(|cluster| cluster.meta.name.as_str() == "c03");
    owner.connect(3, Some(DISK));
    assert_eq!(owner.run(6).len(), 2);
    owner.fleet.lose("h03", 0);
    owner.change();
    assert_eq!(owner.run(60), ["lost: c03 is out of contact"]);
    owner.change();
    assert_eq!(owner.run(60), NOTHING);
    owner.connect(3, None);
    owner.fleet.settle(|_| false);
    assert_eq!(
        owner.run(11),
        [
            format!("hosts/{DISK} resolved").as_str(),
            "jobs/shop/web/CRASHED resolved",
            "lost resolved"
        ]
    );
}

#[test]
fn a_site_that_was_lost_before_an_alert_does_not_keep_it_firing() {
    let mut owner = Owner::new(Notifier { health: [AlertHealth::Degraded].into(), ..mail() });
    owner.connect(1, Some(DISK));
    owner.fleet.lose("h01", 0);
    owner.connect(2, Some(DISK));
    assert_eq!(owner.run(6), [format!("hosts/{DISK}: Host h02 reports that {DISK}")]);
    owner.connect(2, None);
    assert_eq!(owner.run(11), [format!("hosts/{DISK} resolved")]);
}

#[test]
fn each_cause_of_a_failing_log_sink_is_one_alert_that_outlasts_a_lost_host() {
    let mut owner = Owner::new(Notifier { health: [AlertHealth::Degraded].into(), ..mail() });
    let sink = model::LogSink::problem_prefix(&name(&"s".repeat(60)));
    let [away, login] =
        ["cannot be reached", "refuses the login"].map(|cause| format!("{sink}the server {cause}"));
    owner.connect(1, Some(away.as_str()));
    owner.connect(2, Some(login.as_str()));
    assert_eq!(owner.run(6).len(), 2);
    owner.fleet.lose("h01", 0);
    owner.connect(2, None);
    assert_eq!(owner.run(30), [format!("hosts/{login} resolved")]);
}

#[test]
fn more_than_fifty_problems_are_announced() {
    let mut owner = Owner::new(mail());
    for number in 1..=12 {
        let mut profile = profile(None);
        profile.facts.components.extend((0..5).map(|part| Component {
            kind: Component::PROBLEM.to_owned(),
            name: format!("part {number}-{part} is broken"),
            detail: String::new(),
        }));
        let (tenant, host) = (name("acme"), name(&format!("h{number:02}")));
        owner.fleet.must(Caller::System, Command::ReportHost { tenant, host, profile });
    }
    assert_eq!(owner.run(6).len(), 60);
}

#[test]
fn a_message_names_only_the_cases_that_are_selected_and_not_silenced() {
    let selector = [("region".to_owned(), "north".to_owned())].into();
    let mut owner = Owner::new(Notifier { selector, ..mail() });
    owner.silence(60, Silence { host: Some(name("h02")), ..Default::default() });
    ["h01", "h02", "h03", "h07"].into_iter().for_each(|host| owner.fleet.lose(host, 0));
    assert_eq!(owner.run(59), ["lost: c01 and c03 are out of contact"]);
    assert_eq!(owner.run(7), ["lost: c02 is out of contact"]);
}

#[test]
fn a_silence_sends_no_resolution_and_hides_none() {
    let mut owner = Owner::new(mail());
    owner.fleet.lose("h01", 0);
    assert_eq!(owner.run(6).len(), 1);
    owner.silence(600, Silence { alert: "lost".to_owned(), ..Default::default() });
    assert_eq!(owner.run(30), NOTHING);
    owner.change();
    assert_eq!(owner.run(30), NOTHING);
    assert_eq!(owner.listed(), [("lost".to_owned(), AlertState::Silenced)]);
    owner.connect(1, None);
    owner.fleet.settle(|_| false);
    assert_eq!(owner.run(11), ["lost resolved"]);

    let has_silence = |owner: &Owner| owner.fleet.state.silences(&name("acme")).count() == 1;
    owner.fleet.now = owner.fleet.now.plus_ms(7 * 24 * 60 * MINUTE);
    owner.run(1);
    assert!(has_silence(&owner));
    owner.fleet.now = owner.fleet.now.plus_ms(600 * MINUTE);
    owner.run(1);
    assert!(!has_silence(&owner));
}

#[test]
fn an_operation_silences_its_host_for_an_hour() {
    let mut owner = Owner::new(mail());
    owner.fleet.lose("h01", 0);
    owner.add_run(model::HostRunState::Running);
    assert_eq!(owner.run(59), NOTHING);
    let alerts = list(owner.fleet.view(), &Default::default()).unwrap().alerts;
    assert_eq!(alerts[0].silenced_by, ["operations/reboot"]);
    owner.fleet.now = owner.fleet.now.plus_ms(MINUTE);
    assert_eq!(owner.listed(), [("lost".to_owned(), AlertState::Pending)]);
}

#[test]
fn a_notifier_without_its_secret_is_a_problem_that_reaches_the_others() {
    let mut owner = Owner::new(mail());
    let (kind, secret) = (NotifierType::Slack, Some(name("chat")));
    let chat = Notifier { kind, secret, to: Vec::new(), ..mail() };
    owner.fleet.user(apply("chat", ObjectSpec::Notifier(chat)));
    assert_eq!(owner.fleet.view().summary(None).problems[0].id, "notifiers/chat");
    assert_eq!(owner.run(6), ["notifiers/chat: Notifier chat cannot send alerts"]);
}

#[test]
fn rows_end_with_their_notifier_and_alerts_are_listed_without_one() {
    let mut owner = Owner::new(Notifier { for_ms: 0, ..mail() });
    owner.fleet.lose("h01", 0);
    let config = AlertsConfig::default();
    let [first, second] = [(); 2].map(|()| {
        Command::from(Evaluator::default().evaluate(owner.fleet.view(), &config).remove(0))
    });
    owner.fleet.must(Caller::System, first.clone());
    let recorded = owner.fleet.state.rows_hash();
    owner.fleet.must(Caller::System, second);
    assert_eq!(owner.fleet.state.rows_hash(), recorded, "a second owner's step has no effect");

    let (tenant, kind) = (name("acme"), ObjectKind::Notifier);
    owner.fleet.user(Command::DeleteObject { tenant, kind, name: name("ops") });
    assert_eq!(owner.listed(), [("lost".to_owned(), AlertState::Firing)]);
    owner.fleet.user(apply("ops", ObjectSpec::Notifier(mail())));
    owner.fleet.must(Caller::System, first);
    assert!(owner.fleet.state.alerts.is_empty() && owner.fleet.state.deliveries.is_empty());
}

#[test]
fn the_text_of_a_message_is_that_of_a_selected_case() {
    let selector = [("region".to_owned(), "south".to_owned())].into();
    let mut owner = Owner::new(Notifier { selector, ..mail() });
    owner.fleet.settle(|_| true);
    let (key, job) = owner.fleet.state.jobs.iter().next().unwrap();
    let (key, mut job) = (key.clone(), job.clone());
    assert_eq!(key.cluster.as_str(), "c01");
    job.placements[0].current.as_mut().unwrap().error.as_mut().unwrap().text = "north".to_owned();
    owner.fleet.state.jobs.put(key, job);
    assert_eq!(owner.run(6), ["jobs/shop/web/CRASHED: shop 1 crashes on 6 clusters"]);
    assert_eq!(owner.alerts()[0].text, "exit code 1");
}

#[test]
fn an_update_is_not_blamed_for_the_crashes_before_it() {
    let mut owner = Owner::new(Notifier { for_ms: 0, ..mail() });
    owner.fleet.settle(|_| true);
    assert_eq!(owner.run(1).len(), 1);
    owner.fleet.user(shop("two"));
    let (tenant, deployment) = (name("acme"), name("shop"));
    let keys = model::expected_jobs(&owner.fleet.state, &tenant, &deployment).into_iter().collect();
    owner.fleet.must(Caller::System, Command::AdvanceRollout { tenant, deployment });
    assert_eq!(owner.run(1), NOTHING);
    owner.fleet.must(Caller::System, Command::SyncJobs { keys });
    assert_eq!(owner.run(1), NOTHING);
}

#[test]
fn an_alert_is_not_resolved_by_a_worse_health_that_its_notifier_does_not_take() {
    let mut owner = Owner::new(mail());
    owner.fleet.settle(|_| true);
    assert_eq!(owner.run(6).len(), 1);
    let health = [AlertHealth::Degraded].into();
    owner.fleet.user(apply("ops", ObjectSpec::Notifier(Notifier { health, ..mail() })));
    assert_eq!(owner.run(30), NOTHING);
    owner.fleet.settle(|_| false);
    assert_eq!(owner.run(11), ["jobs/shop/web/CRASHED resolved"]);
}

#[test]
fn an_operation_that_cannot_begin_remains_a_case_of_its_lost_host() {
    let mut owner = Owner::new(mail());
    // The host is busy with one operation, so the other has to wait.
    owner.add_run(model::HostRunState::Running);
    let operation = model::Operation {
        action: model::HostAction::Update,
        hosts: [name("h01")].into(),
        selector: Default::default(),
        parallel: 1,
        repeat: false,
        now: true,
        soak_ms: Default::default(),
        version: Default::default(),
        delete_data: Default::default(),
        config: Default::default(),
    };
    owner.fleet.user(apply("patch", ObjectSpec::Operation(operation)));
    let at = (name("acme"), ObjectKind::Operation, name("patch"));
    let uid = owner.fleet.state.objects.get(&at).unwrap().meta.uid;
    owner.fleet.lose("h01", 0);
    let at = (name("acme"), name("h01"));
    let mut host = owner.fleet.state.hosts.get(&at).unwrap().clone();
    host.runs.0.retain(|run| run.uid != uid);
    let (operation, state) = (name("patch"), model::HostRunState::Waiting);
    let waiting = model::HostRun { operation, uid, state, ..host.runs[0].clone() };
    host.runs.0.push(waiting);
    owner.fleet.state.hosts.put(at, host);
    assert_eq!(owner.fleet.view().causes().hidden("operations/patch").count(), 1);
}

#[test]
fn a_notifier_at_its_limit_is_a_problem() {
    let mut owner = Owner::new(Notifier { for_ms: 0, ..mail() });
    owner.fleet.lose("h01", 0);
    owner.run(1);
    let (key, row) = owner.fleet.state.alerts.iter().next().unwrap();
    let (key, row) = (key.clone(), row.clone());
    let failure = |owner: &Owner| owner.fleet.view().failure_of_notifier(&name("ops"));
    assert_eq!(failure(&owner), None);
    for number in 1..model::ALERTS_MAX {
        let cause = format!("tasks/t{number}");
        owner.fleet.state.alerts.put(model::AlertKey { cause, ..key.clone() }, row.clone());
    }
    assert!(failure(&owner).unwrap().0.contains("limit of 2000 alerts"));
}
