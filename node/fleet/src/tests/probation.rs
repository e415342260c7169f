//! Updates that crash after their wait has ended.

use super::{intent::Sites, outdated::connect, pins::request};
use api::v1::{self, VerdictState, WaitGoal};
use model::{Command, ObjectSpec, SealedValue, Secret, Value};
use node_core::testing::{digest, draft, name};

impl Sites {
    /// The last line of a wait; empty without one.
    fn probation_line(&self, goal: WaitGoal, cluster: &str) -> String {
        let (goal, cluster) = (goal.into(), cluster.to_owned());
        let change = v1::AwaitedChange { goal, cluster, ..Default::default() };
        let progress = self.fleet.view().judge(self.row(), None, &change);
        assert_eq!(progress.verdict.unwrap().state(), VerdictState::Done);
        progress.probation.unwrap_or_default()
    }

    fn all_run(&self, version: &str) -> bool {
        self.processes.len() >= 3
            && self.processes.values().all(|own| own.workload.version == version)
    }
}

#[test]
fn update_is_taken_back_after_a_change_that_keeps_its_version() {
    let changes: [fn(&mut Sites); 4] = [
        |sites| assert!(sites.restart()),
        |sites| sites.set_password(1),
        |sites| _ = sites.scale(2),
        |sites| {
            // Its first wave begins only with the next step.
            sites.label(true);
            sites.step();
        },
    ];
    for (number, change) in changes.into_iter().enumerate() {
        for steps in [1, 12] {
            let mut sites = Sites::running();
            sites.update_to("3");
            change(&mut sites);
            (0..steps).for_each(|_| sites.step());
            assert!(sites.regress("c01", "3"));
            sites.come_to_rest();
            assert!(sites.all_run("2"), "change {number}, {steps} steps");
            assert_eq!(sites.verdict(WaitGoal::Update, 0).state(), VerdictState::Failed);
        }
    }
}

#[test]
fn new_password_continues_the_probation_but_no_site_is_taken_back_to_the_old_one() {
    let mut sites = Sites::running();
    let sealed = |number| SealedValue { key: 1, digest: digest(number), sealed: vec![number] };
    let values = [("first".to_owned(), sealed(1)), ("second".to_owned(), sealed(2))].into();
    let spec = Box::new(ObjectSpec::Secret(Secret { values, memory_only: false }));
    sites.fleet.user(Command::ApplyObject { tenant: name("acme"), draft: draft("env"), spec });
    for key in ["first", "second"] {
        sites.change(|spec| {
            let (file, path) = Default::default();
            let value = Value::SecretRef { name: name("env"), key: key.to_owned(), file, path };
            spec.overrides.entry(name("web")).or_default().env.insert("TOKEN".to_owned(), value);
            spec.version = "3".to_owned();
        });
        sites.come_to_rest();
    }
    let line = sites.probation_line(WaitGoal::Update, "");
    assert!(line.contains("on probation") && !line.contains("10 min"), "{line}");
    assert!(sites.regress("c01", "3"));
    sites.come_to_rest();
    assert_eq!(sites.versions_and_passwords(), "3/0 3/0");
    assert_eq!(sites.verdict(WaitGoal::Update, 0).state(), VerdictState::Failed);
}

#[test]
fn wait_promises_a_fallback_only_where_there_is_one() {
    let mut sites = Sites::running();
    sites.come_to_rest();
    assert_eq!(sites.probation_line(WaitGoal::Update, ""), "");
    sites.update_to("3");
    let line = sites.probation_line(WaitGoal::Update, "");
    assert!(line.ends_with("returns to the earlier version"), "{line}");

    connect(&mut sites.fleet, 1, 17);
    sites.come_to_rest();
    let line = sites.probation_line(WaitGoal::Update, "");
    assert!(line.contains("no probation on host h01"), "{line}");

    // An unprivileged executable changes only under an agent that can drop root.
    connect(&mut sites.fleet, 1, 18);
    sites.pin(&request("c01", true)).unwrap();
    sites.come_to_rest();
    connect(&mut sites.fleet, 1, 17);
    assert_eq!(sites.probation_line(WaitGoal::Pin, "c01"), "");
    assert!(!sites.probation_line(WaitGoal::Update, "").contains("h01"));
    connect(&mut sites.fleet, 1, 18);
    sites.roll_back(0, false).unwrap();
    sites.come_to_rest();
    assert_eq!(sites.probation_line(WaitGoal::Update, ""), "");
}

#[test]
fn site_that_falls_back_after_its_unpin_is_pinned_again() {
    let mut sites = Sites::with_pin();
    let pinned = sites.processes.values().next().unwrap().workload.clone();
    let revision = sites.unpin("c01").unwrap();
    sites.come_to_rest();
    assert!(sites.row().pins.is_empty());
    let line = sites.probation_line(WaitGoal::Update, "c01");
    assert!(line.ends_with("c01 returns to its pin"), "{line}");

    sites.fall_back_to(&pinned);
    sites.come_to_rest();
    assert_eq!(sites.versions_and_passwords(), "2/0 3/0 3/0");
    assert!(sites.row().pins.of(&name("c01")).unwrap().failure.contains("crashed 3 times"));
    assert_eq!(sites.verdict_on("c01", WaitGoal::Update, revision).state(), VerdictState::Failed);
    assert_eq!(sites.verdict(WaitGoal::Update, 0).state(), VerdictState::Failed);
    let revision = sites.update_to("4");
    assert_eq!(sites.verdict(WaitGoal::Update, revision).state(), VerdictState::Done);
}
