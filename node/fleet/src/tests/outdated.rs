//! Hosts whose agents get no orders.

use super::*;
use api::v1::{Health, VerdictState};
use model::{FEATURE_LEVEL_MIN, NodeId};

pub(super) fn connect(fleet: &mut Fleet, number: u8, level: u32) {
    let mut profile = Box::new(profile());
    profile.agent.feature_level = level;
    let (tenant, host, node) = (name("acme"), name(&format!("h{number:02}")), NodeId(1));
    let agent_key = node_core::testing::digest(number);
    fleet.must(Caller::Node(node), Command::ConnectHost { tenant, host, node, agent_key, profile });
}

fn problem(fleet: &Fleet) -> Option<v1::Problem> {
    fleet.view().summary(None).problems.into_iter().find(|found| found.id == "hosts/outdated")
}

#[test]
fn outdated_agents_are_one_problem_until_they_are_upgraded() {
    let mut fleet = Fleet::running();
    connect(&mut fleet, 3, FEATURE_LEVEL_MIN - 1);
    let found = problem(&fleet).unwrap();
    assert_eq!(found.title, "Host h03 has an outdated agent");
    assert!(found.text.contains("`muster host upgrade h03 --to "), "{}", found.text);
    assert!(found.text.contains("`muster host add`"), "{}", found.text);
    assert_eq!(found.examples[0].health(), Health::Degraded);
    assert_eq!(found.examples[0].detail, "its agent is outdated");

    connect(&mut fleet, 4, 0);
    assert_eq!(problem(&fleet).unwrap().title, "2 hosts have outdated agents");
    // The loss of contact explains more, but does not end the alert.
    fleet.lose("h04", 0);
    let causes = fleet.view().causes();
    assert_eq!(causes.present["hosts/outdated"].len(), 1);
    assert_eq!(causes.hidden("hosts/outdated").count(), 1);

    connect(&mut fleet, 3, FEATURE_LEVEL_MIN);
    assert_eq!(problem(&fleet), None);
}

#[test]
fn wait_names_the_hosts_that_get_no_changes() {
    let mut fleet = Fleet::running();
    let judge = |fleet: &Fleet| {
        let row = fleet.state.deployment(&fleet.tenant, &name("shop")).unwrap();
        fleet.view().judge(row, None, &Default::default())
    };
    assert_eq!(judge(&fleet).data_warning, None);
    connect(&mut fleet, 12, FEATURE_LEVEL_MIN - 1);
    let note =
        "host h12 has an outdated agent, and gets no changes until you run `muster host upgrade`";
    assert_eq!(judge(&fleet).data_warning.as_deref(), Some(note));
    fleet.user(shop("two"));
    let verdict = judge(&fleet).verdict.unwrap();
    assert!(
        verdict.state() == VerdictState::Working && verdict.text.ends_with(note),
        "{verdict:?}"
    );
}
