//! The pace of one alert, over hours and hundreds of sites.

use super::{MINUTE, NOTHING};
use crate::alerts::pace::{Moment, Sighting, Step, Watch};
use api::convert::alert::content_of;
use model::{Alert, AlertHealth, AlertNotice, Revision, Timestamp};
use node_core::config::AlertsConfig;
use node_fleet::Case;

/// Runs an alert with `for: 5m`. `down` gives the sites that are down in a minute, each with the minute of its loss.
/// Returns the minute of each step, with the number of announced cases.
fn story(minutes: u64, new_owners: &[u64], down: impl Fn(u64) -> Vec<(u64, u64)>) -> Vec<String> {
    let (config, mut watch) = (AlertsConfig::default(), Watch::default());
    let (mut row, mut lines) = (None::<Alert>, Vec::new());
    for minute in 0..minutes {
        if new_owners.contains(&minute) {
            watch = Watch::default();
        }
        let cases: Vec<_> = down(minute).into_iter().map(case).collect();
        let seen = Sighting { visible: cases.iter().collect(), ..Default::default() };
        let now = Timestamp(minute * MINUTE);
        let moment = Moment { now, elapsed_ms: MINUTE, for_ms: 5 * MINUTE, config: &config };
        match watch.observe(row.as_ref(), &seen, moment) {
            Some(Step::Announce { pause_ms }) => {
                lines.push(format!("{minute}: {}", cases.len()));
                row = Some(announced(&cases, now, pause_ms));
            }
            Some(Step::Resolve) => {
                lines.push(format!("{minute}: resolved"));
                row.as_mut().unwrap().last.resolved_at = Some(now);
            }
            Some(Step::Forget) => {
                lines.push(format!("{minute}: forgotten"));
                row = None;
            }
            None => {}
        }
    }
    lines
}

fn case((site, minute): (u64, u64)) -> Case {
    Case {
        name: format!("site-{site}"),
        problem: "lost".to_owned(),
        health: AlertHealth::Lost,
        since: Timestamp(minute * MINUTE),
        place: Default::default(),
    }
}

fn announced(cases: &[Case], now: Timestamp, pause_ms: u64) -> Alert {
    let last = AlertNotice {
        cause: "lost".to_owned(),
        sequence: Revision(1),
        content: content_of(Default::default(), AlertHealth::Lost),
        fired_at: now,
        resolved_at: None,
    };
    Alert {
        last,
        announced_at: now,
        count: u32::try_from(cases.len()).unwrap(),
        newest: cases.iter().map(|case| case.since).max().unwrap(),
        pause_ms,
        delivered: Revision(1),
        waiting: Vec::new(),
    }
}

/// The sites that are down at `minute`, of those that are lost for good at these minutes.
fn lost_at(losses: impl IntoIterator<Item = u64>, minute: u64) -> Vec<(u64, u64)> {
    (0..).zip(losses).filter(|(_, at)| *at <= minute).collect()
}

#[test]
fn three_hundred_sites_that_fail_within_minutes_make_one_message() {
    let down = |minute| lost_at((0..300).map(|site| site / 100), minute);
    assert_eq!(story(60, &[30], down), ["5: 300"]);
}

#[test]
fn a_short_outage_makes_no_message() {
    assert_eq!(story(60, &[], |minute| Vec::from_iter((minute < 4).then_some((1, 0)))), NOTHING);
}

#[test]
fn a_flapping_site_counts_in_total_and_does_not_flood() {
    let flaps = |down: u64, period: u64| {
        move |minute: u64| {
            Vec::from_iter((minute % period < down).then_some((1, minute - minute % period)))
        }
    };
    assert_eq!(story(600, &[], flaps(2, 6)), ["13: 1"]);
    // It is up for longer than the clear time, which doubles when it returns.
    assert_eq!(story(600, &[], flaps(7, 20)), ["5: 1", "16: resolved", "24: 1"]);
}

#[test]
fn an_old_outage_hides_no_new_one() {
    let down = |minute| lost_at([0, 0, 0, 500], minute);
    assert_eq!(story(600, &[], down), ["5: 3", "505: 4"]);
    assert_eq!(story(600, &[502], down), ["5: 3", "507: 4"]);
    // The state does not say when a host began to report a problem.
    let undated = |minute| down(minute).into_iter().map(|(site, _)| (site, 0)).collect();
    assert_eq!(story(600, &[502], undated), ["5: 3", "507: 4"]);
}

#[test]
fn pauses_double_unless_the_count_does() {
    let trickle = |minute| lost_at([0; 100].into_iter().chain((1..50).map(|n| n * 10)), minute);
    assert_eq!(story(240, &[], trickle), ["5: 100", "20: 102", "50: 105", "110: 111", "230: 123"]);
    assert_eq!(story(20, &[], |minute| lost_at([0, 0, 7, 7], minute)), ["5: 2", "12: 4"]);
}

#[test]
fn a_new_owner_waits_for_the_clear_time_and_a_resolved_alert_is_forgotten() {
    let down = |minute| Vec::from_iter((minute < 20).then_some((1, 0)));
    assert_eq!(story(60, &[], down), ["5: 1", "29: resolved"]);
    assert_eq!(story(1_500, &[25], down), ["5: 1", "35: resolved", "1475: forgotten"]);
}

#[test]
fn short_outages_of_other_sites_do_not_keep_an_alert_firing() {
    let down = |minute| if minute < 20 { vec![(0, 0)] } else { vec![(minute, minute)] };
    assert_eq!(story(60, &[], down), ["5: 1", "29: resolved"]);
}
