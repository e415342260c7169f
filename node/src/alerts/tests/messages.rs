//! The identity, start, severity and link of incidents, also across an upgrade.

use super::{DISK, MINUTE, NOTHING, Owner, mail};
use crate::alerts::list::{list, present_cases};
use api::v1::{self, AlertState};
use model::{AlertSeverity, Component, Notifier, Silence, Timestamp};
use node_fleet::testing::shop;

fn incidents(owner: &Owner, key: &str) -> Vec<v1::AlertIncident> {
    let asked = v1::ListAlertsRequest { key: key.to_owned(), ..Default::default() };
    let alerts = list(owner.fleet.view(), &asked).unwrap().alerts;
    alerts.into_iter().flat_map(|alert| alert.incidents).collect()
}

#[test]
fn each_incident_has_all_its_names_its_true_start_and_its_own_link() {
    let mut owner = Owner::new(mail());
    let began = owner.fleet.now;
    (1..=7).for_each(|number| owner.fleet.lose(&format!("h{number:02}"), 0));
    assert_eq!(owner.run(6), ["lost: 7 clusters are out of contact"]);
    owner.fleet.lose("h08", 0);
    assert_eq!(owner.run(6), ["lost: c08 is out of contact"]);
    let [first, later] = &owner.alerts()[..] else { panic!("{:?}", owner.alerts()) };
    assert_eq!((first.examples.len(), first.began_at), (7, began));
    assert_eq!(
        (later.examples.join(","), later.began_at),
        ("c08".to_owned(), began.plus_ms(6 * MINUTE))
    );
    assert_ne!(first.incident, later.incident);
    assert_eq!(later.link, format!("#/acme/alerts?key=lost&incident={}", later.incident));
    assert_eq!(incidents(&owner, "lost")[0].id, later.incident);
}

#[test]
fn severity_follows_the_harm_and_a_problem_without_a_date_has_an_age() {
    let mut owner = Owner::new(mail());
    owner.connect(1, Some(DISK));
    let began = owner.fleet.now.plus_ms(MINUTE / 2);
    owner.run(6);
    owner.connect(1, Some(Component::DISK_FULL));
    owner.run(11);
    let all: Vec<_> =
        owner.alerts().iter().map(|alert| (alert.severity, alert.is_firing())).collect();
    assert_eq!(all, [(AlertSeverity::Warning, false), (AlertSeverity::Critical, true)]);
    assert_eq!(owner.alerts()[0].began_at, began);
    assert!(owner.alerts()[0].link.contains("key=hosts/a%20disk%20is"));
}

#[test]
fn an_alert_of_an_earlier_release_keeps_its_labels_and_is_not_announced_again() {
    let mut owner = Owner::new(mail());
    (1..=7).for_each(|number| owner.connect(number, Some(Component::DISK_FULL)));
    assert_eq!(owner.run(6), ["hosts/the disk is full: 7 hosts report that the disk is full"]);

    // Earlier releases stored no incident, no cases and no start for it.
    let (mut key, mut row) = owner
        .fleet
        .state
        .alerts
        .iter()
        .next()
        .map(|(key, row)| (key.clone(), row.clone()))
        .unwrap();
    owner.fleet.state.alerts.remove(&key);
    (row.last.content.incident, row.members) = Default::default();
    row.last.content.since = Timestamp(0);
    key.cause = row.last.row_name();
    owner.fleet.state.alerts.put(key, row);
    let before = owner.alerts().remove(0);
    assert_eq!((before.incident.as_str(), before.severity), ("", AlertSeverity::Warning));
    owner.change();
    // An upgrade makes all agents connect again.
    (1..=7).for_each(|number| owner.connect(number, Some(Component::DISK_FULL)));
    assert_eq!(owner.run(20), NOTHING);
    assert_eq!(owner.alerts(), std::slice::from_ref(&before));
    owner.connect(8, Some(Component::DISK_FULL));
    assert_eq!(owner.run(6), ["hosts/the disk is full: Host h08 reports that the disk is full"]);
    (1..=7).for_each(|number| owner.connect(number, None));
    assert_eq!(owner.run(11), ["hosts/the disk is full resolved"]);
    let ended = incidents(&owner, "hosts").pop().unwrap();
    assert_eq!(ended.since, api::convert::time_to_proto(before.began_at));
}

#[test]
fn a_silence_of_the_present_cases_or_of_an_incident_covers_no_other() {
    let mut owner = Owner::new(mail());
    owner.fleet.lose("h01", 0);
    owner.run(6);
    owner.fleet.lose("h02", 0);
    let id = incidents(&owner, "lost").remove(0).id;
    let cases = |asked: (&str, &str)| {
        present_cases(owner.fleet.view(), asked).map_err(|rejection| rejection.field)
    };
    assert_eq!(cases(("", &id)), Ok(("lost".to_owned(), ["c01".to_owned()].into())));
    assert_eq!(cases(("", "0123456789")), Err("incident".to_owned()));
    assert_eq!(cases(("hosts", "")), Err("present".to_owned()));
    let (alert, cases) = cases(("lost", "")).unwrap();
    owner.silence(60, Silence { alert, cases: cases.into(), ..Default::default() });
    owner.fleet.lose("h03", 0);
    assert_eq!(owner.run(20), ["lost: c03 is out of contact"]);
    let states: Vec<_> = incidents(&owner, "lost").iter().map(v1::AlertIncident::state).collect();
    assert_eq!(states, [AlertState::Firing, AlertState::Silenced]);
}

#[test]
fn a_second_failed_update_is_announced_while_the_first_still_fires() {
    let mut owner = Owner::new(Notifier { for_ms: 0, ..mail() });
    owner.fleet.crashed = model::Phase::Failed;
    for mode in ["two", "three"] {
        owner.fleet.user(shop(mode));
        (0..3).for_each(|_| owner.fleet.settle(|_| true));
        let lines = owner.run(2);
        assert!(lines.iter().any(|line| line.contains("rolled back")), "{mode}: {lines:?}");
    }
}
