//! The incidents of one cause, over hours and thousands of sites.

use super::{MINUTE, NOTHING, Owner, mail};
use crate::alerts::{
    evaluate::{announcement, rows_by_cause},
    incidents::{FIRING_MAX, Moment, Sighting, Watch, case_id},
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
    for_ms: u64,
    new_owners: Vec<u64>,
}

fn story(new_owners: &[u64]) -> Story {
    Story { fleet: Owner::new(mail()).fleet, for_ms: 5 * MINUTE, new_owners: new_owners.to_vec() }
}

impl Story {
    /// `down` gives the cases of a minute. Returns the minute of each message, with the number of announced cases.
    fn run(&mut self, minutes: u64, down: impl Fn(u64) -> Vec<Case>) -> Vec<String> {
        let (config, mut watch, mut lines) =
            (AlertsConfig::default(), Watch::default(), Vec::new());
        for minute in 0..minutes {
            if self.new_owners.contains(&minute) {
                watch = Watch::default();
            }
            let (cases, ops, now) = (down(minute), name("ops"), Timestamp(minute * MINUTE));
            let seen = Sighting { visible: cases.iter().collect(), ..Default::default() };
            let (elapsed_ms, for_ms) = (MINUTE, self.for_ms);
            let moment = Moment { now, elapsed_ms, for_ms, has_incidents: true, config: &config };
            let rows = rows_by_cause(self.fleet.view(), &ops).remove("lost").unwrap_or_default();
            let (mut changes, news) = watch.observe(&rows, &seen, moment);
            let ended = changes.iter().filter(|(_, change)| *change == AlertChange::Resolve);
            lines.extend(ended.map(|_| format!("{minute}: resolved")));
            if let Some(news) = news {
                lines.push(format!("{minute}: {}", news.fresh.len()));
                let example =
                    v1::FleetRow { name: news.fresh[0].name.clone(), ..Default::default() };
                let problem = v1::Problem { examples: vec![example], ..Default::default() };
                let found =
                    announcement("lost", (problem, &news.fresh[..]), &news, moment).unwrap();
                changes.push(("lost".to_owned(), AlertChange::Announce(Box::new(found))));
            }
            self.record(now, changes);
        }
        lines
    }

    fn record(&mut self, at: Timestamp, changes: Vec<(String, AlertChange)>) {
        let (state, tenant, notifier) = (&self.fleet.state, name("acme"), name("ops"));
        let row = state.objects.get(&(tenant.clone(), ObjectKind::Notifier, notifier.clone()));
        let seen = state.delivery(&tenant, &notifier).map(|row| row.recorded).unwrap_or_default();
        let (uid, step) = (row.unwrap().meta.uid, DeliveryStep::Record { seen, at, changes });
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
    assert_eq!(story(&[62]).run(90, down), ["5: 2", "67: 1"]);
}

#[test]
fn a_case_that_gets_worse_is_a_second_incident() {
    let down = |minute: u64| {
        let is_worse = minute == 10 || (30..40).contains(&minute);
        let severity = if is_worse { AlertSeverity::Critical } else { AlertSeverity::Warning };
        Vec::from_iter((minute < 50).then(|| Case { severity, ..case(1, 0) }))
    };
    assert_eq!(story(&[]).run(70, down), ["5: 1", "35: 1", "59: resolved", "59: resolved"]);
}

#[test]
fn short_outages_of_other_sites_do_not_keep_an_incident_firing() {
    let down = |minute| vec![if minute < 20 { case(0, 0) } else { case(minute, minute) }];
    assert_eq!(story(&[]).run(60, down), ["5: 1", "29: resolved"]);
}

#[test]
fn a_trickle_of_sites_that_stay_away_has_few_open_rows_and_loses_no_case() {
    let (mut story, sites) = (Story { for_ms: 0, ..story(&[]) }, FIRING_MAX + 4);
    let lines = story.run(sites as u64 + 2, |minute| lost_at(0..sites as u64, minute));
    assert!(lines.len() == sites && lines.iter().all(|line| line.ends_with(": 1")));
    let members = story.members();
    assert_eq!(members.len(), FIRING_MAX);
    assert_eq!(BTreeSet::from_iter(members.concat()).len(), sites);
}
