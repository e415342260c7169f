//! The incidents of one cause, over hours and thousands of sites.

use super::{MINUTE, NOTHING, Owner, mail};
use crate::alerts::{
    evaluate::{announcement, rows_by_cause},
    incidents::{FIRING_KEPT, Moment, Sighting, Watch, case_id},
};
use api::v1;
use model::{
    AlertChange, AlertCommand, AlertHealth, AlertSeverity, Caller, DeliveryStep, ObjectKind,
    Timestamp,
};
use node_core::{config::AlertsConfig, testing::name};
use node_fleet::{Case, Place, testing::Fleet};
use std::collections::BTreeSet;

/// The rows of the cause `lost`, which is evaluated once a minute.
struct Story {
    fleet: Fleet,
    is_crowded: bool,
    new_owners: Vec<u64>,
}

fn story(new_owners: &[u64]) -> Story {
    Story { fleet: Owner::new(mail()).fleet, is_crowded: false, new_owners: new_owners.to_vec() }
}

impl Story {
    /// `down` gives the cases of a minute. Returns the minute of each message, with the number of announced cases.
    fn run(&mut self, minutes: u64, down: impl Fn(u64) -> Vec<Case>) -> Vec<String> {
        let (config, mut watch, mut lines) =
            (AlertsConfig::default(), Watch::default(), Vec::new());
        for minute in 0..minutes {
            let (mut elapsed_ms, for_ms, is_crowded) = (MINUTE, 5 * MINUTE, self.is_crowded);
            if self.new_owners.contains(&minute) {
                (watch, elapsed_ms) = (Watch::default(), 0);
            }
            let (cases, ops, now) = (down(minute), name("ops"), Timestamp(minute * MINUTE));
            let seen = Sighting { visible: cases.iter().collect(), ..Default::default() };
            let moment = Moment { now, elapsed_ms, for_ms, is_crowded, config: &config };
            let rows = rows_by_cause(self.fleet.view(), &ops).remove("lost").unwrap_or_default();
            let (mut changes, news) = watch.observe(&rows, &seen, moment);
            lines.extend(changes.iter().filter_map(|(_, change)| match change {
                AlertChange::Resolve => Some(format!("{minute}: resolved")),
                AlertChange::ResolveWith(text) if text.contains("warning") => {
                    Some(format!("{minute}: improved"))
                }
                _ => None,
            }));
            if let Some(news) = news {
                lines.push(format!("{minute}: {}", news.fresh.len()));
                let example =
                    v1::FleetRow { name: news.fresh[0].name.clone(), ..Default::default() };
                let problem = v1::Problem { examples: vec![example], ..Default::default() };
                let found = announcement("lost", (problem, &news.fresh[..]), &news).unwrap();
                changes.push(("lost".to_owned(), AlertChange::Announce(Box::new(found))));
            }
            let seen = self.fleet.state.delivery(&name("acme"), &ops).map(|row| row.recorded);
            self.step(DeliveryStep::Record { seen: seen.unwrap_or_default(), at: now, changes });
        }
        lines
    }

    fn step(&mut self, step: DeliveryStep) {
        let (tenant, notifier) = (name("acme"), name("ops"));
        let at = (tenant.clone(), ObjectKind::Notifier, notifier.clone());
        let uid = self.fleet.state.objects.get(&at).unwrap().meta.uid;
        self.fleet.must(Caller::System, AlertCommand::Step { tenant, notifier, uid, step }.into());
    }

    /// The ids that each firing row lists.
    fn members(&self) -> Vec<Vec<u64>> {
        let firing = self.fleet.state.alerts.iter().filter(|(_, row)| row.is_firing());
        firing.map(|(_, row)| row.members.to_vec()).collect()
    }
}

/// A site that has been lost since a minute.
fn case(site: u64, minute: u64) -> Case {
    Case {
        name: format!("site-{site}"),
        problem: "lost".to_owned(),
        health: AlertHealth::Lost,
        severity: AlertSeverity::Critical,
        since: Timestamp(minute * MINUTE),
        is_dated: true,
        place: Place { cluster: Some(name("any")), ..Default::default() },
    }
}

/// The sites that are down at `minute`, of those that are lost for good at these minutes.
fn lost_at(losses: impl IntoIterator<Item = u64>, minute: u64) -> Vec<Case> {
    (0..).zip(losses).filter(|(_, at)| *at <= minute).map(|(site, at)| case(site, at)).collect()
}

#[test]
fn ten_thousand_sites_are_one_small_row_that_hides_no_later_one_from_a_new_owner() {
    let mut story = story(&[8]);
    let losses = || (0..10_000).map(|site| 2 + site / 4_000).chain([8]);
    assert_eq!(story.run(15, |minute| lost_at(losses(), minute)), ["7: 10000", "13: 1"]);
    assert_eq!(story.members().concat(), [case_id("site-10000")]);
}

#[test]
fn an_announcement_waits_one_minute_for_cases_that_keep_arriving() {
    assert_eq!(story(&[]).run(21, |minute| lost_at(0..30, minute)), ["6: 7", "13: 7", "20: 7"]);
}

#[test]
fn a_flapping_site_counts_in_total_does_not_flood_and_its_recovery_is_sent() {
    let flaps = |down: u64, period: u64| {
        move |minute: u64| {
            let is_down = minute < 200 && minute % period < down;
            Vec::from_iter(is_down.then(|| case(1, minute - minute % period)))
        }
    };
    assert_eq!(story(&[]).run(60, flaps(4, 60)), NOTHING);
    assert_eq!(story(&[100]).run(240, flaps(2, 6)), ["13: 1", "209: resolved"]);
    // It is up for longer than the clear time, which doubles when it returns.
    let lines = story(&[]).run(240, flaps(7, 20));
    assert_eq!(lines, ["5: 1", "16: resolved", "25: 1", "206: resolved"]);
}

#[test]
fn a_later_case_fires_and_ends_by_itself() {
    let down = |minute| lost_at([0, 0, if minute < 60 { 30 } else { 999 }], minute);
    assert_eq!(story(&[]).run(90, down), ["5: 2", "35: 1", "69: resolved"]);
    // The state does not say when a host began to report a problem.
    let undated = |minute| {
        down(minute)
            .into_iter()
            .map(|case| Case { since: Timestamp(0), is_dated: false, ..case })
            .collect()
    };
    assert_eq!(story(&[32, 65]).run(90, undated), ["5: 2", "37: 1", "75: resolved"]);
}

#[test]
fn a_case_that_has_left_its_incident_is_news_again_also_for_a_new_owner() {
    let down = |minute| lost_at([0, if minute < 10 { 0 } else { 60 }], minute);
    assert_eq!(story(&[62]).run(90, down), ["5: 2", "65: 1"]);
}

#[test]
fn a_case_that_gets_worse_is_a_second_incident_until_it_improves() {
    let down = |minute: u64| {
        let is_worse = minute == 10 || (30..40).contains(&minute);
        let severity = if is_worse { AlertSeverity::Critical } else { AlertSeverity::Warning };
        Vec::from_iter((minute < 50).then(|| Case { severity, ..case(1, 0) }))
    };
    assert_eq!(story(&[]).run(70, down), ["5: 1", "35: 1", "49: improved", "59: resolved"]);
}

#[test]
fn a_critical_case_that_has_improved_is_a_warning_and_hides_no_relapse() {
    let down = |minute: u64| {
        let is_milder = (10..40).contains(&minute);
        let severity = if is_milder { AlertSeverity::Warning } else { AlertSeverity::Critical };
        vec![Case { severity, ..case(1, 0) }]
    };
    assert_eq!(story(&[]).run(50, down), ["5: 1", "19: improved", "25: 1", "45: 1"]);
}

#[test]
fn short_outages_of_other_sites_do_not_keep_an_incident_firing() {
    let down = |minute| vec![if minute < 20 { case(0, 0) } else { case(minute, minute) }];
    assert_eq!(story(&[]).run(60, down), ["5: 1", "29: resolved"]);
}

#[test]
fn a_crowded_notifier_joins_old_incidents_and_loses_no_case() {
    let mut story = Story { is_crowded: true, ..story(&[]) };
    let lines = story.run(130, |minute| lost_at((0..12).map(|site| site * 10), minute));
    assert_eq!(lines, Vec::from_iter((0..12).map(|site| format!("{}: 1", site * 10 + 5))));
    let members = story.members();
    assert_eq!((members.len(), BTreeSet::from_iter(members.concat()).len()), (FIRING_KEPT, 12));
}

#[test]
fn owners_that_change_more_often_than_for_announce_a_case() {
    assert_eq!(story(&[3, 6, 9]).run(12, |minute| lost_at([0], minute)), ["5: 1"]);
}

#[test]
fn a_short_critical_case_does_not_raise_the_severity_of_a_warning() {
    let down = |minute: u64| {
        let warning = Case { severity: AlertSeverity::Warning, ..case(0, 0) };
        [warning].into_iter().chain((minute == 5).then(|| case(1, 5))).collect()
    };
    assert_eq!(story(&[]).run(12, down), ["5: 1"]);
}

#[test]
fn incidents_that_ended_while_the_receiver_was_away_do_not_delay_a_firing_one() {
    let mut story = story(&[]);
    story.run(61 * 20 - 10, |minute| {
        Vec::from_iter((minute % 20 < 6).then(|| case(minute / 20, minute)))
    });
    story.step(DeliveryStep::Batch { seen: None });
    let delivery = story.fleet.state.delivery(&name("acme"), &name("ops")).unwrap();
    let first = &delivery.batch.as_ref().unwrap().notices[0];
    assert_eq!(first.content.examples[0].name, "site-60");
}
