//! Announced alerts whose notifiers or sites change.

use super::{NOTHING, Owner, apply, mail};
use crate::alerts::list::list;
use api::v1::{self, AlertState};
use model::{AlertHealth, Notifier, ObjectSpec, Silence};
use node_fleet::testing::shop;

/// `shop` crashes on `c03`, and that has been announced.
fn crashing() -> Owner {
    let mut owner = Owner::new(mail());
    owner.fleet.settle(|cluster| cluster.meta.name.as_str() == "c03");
    assert_eq!(owner.run(6).len(), 1);
    owner
}

fn listed(owner: &Owner, first_part: &str) -> v1::Alert {
    let alerts = list(owner.fleet.view(), &Default::default()).unwrap().alerts;
    alerts.into_iter().find(|alert| alert.key.starts_with(first_part)).unwrap()
}

#[test]
fn a_case_that_is_no_longer_covered_is_resolved_only_when_it_ends() {
    let selector = [("region".to_owned(), "none".to_owned())].into();
    let health = [AlertHealth::Lost].into();
    for notifier in [Notifier { selector, ..mail() }, Notifier { health, ..mail() }] {
        let mut owner = crashing();
        owner.fleet.user(apply("ops", ObjectSpec::Notifier(notifier)));
        assert_eq!(owner.run(15), NOTHING);
        owner.change();
        assert_eq!(owner.run(15), NOTHING);
        owner.fleet.settle(|_| false);
        assert_eq!(owner.run(11), ["jobs/shop/web/CRASHED resolved"]);
    }
}

#[test]
fn a_silenced_alert_stays_silenced_while_its_site_is_lost() {
    let mut owner = crashing();
    owner.silence(60, Silence { alert: "jobs/shop".to_owned(), ..Default::default() });
    owner.fleet.lose("h03", 0);
    let alert = listed(&owner, "jobs/");
    assert_eq!(alert.state(), AlertState::Silenced);
    assert_eq!(alert.silenced_by, ["silences/quiet"]);
}

#[test]
fn a_failed_update_keeps_its_age_and_has_a_case() {
    let mut owner = Owner::new(Notifier { for_ms: 0, ..mail() });
    owner.fleet.user(shop("two"));
    owner.fleet.settle(|_| true);
    owner.run(1);
    let began = listed(&owner, "update/").problem.unwrap().since.unwrap();
    owner.run(1);
    owner.fleet.crashed = model::Phase::Failed;
    (0..2).for_each(|_| owner.fleet.settle(|_| true));
    let problem = listed(&owner, "update/").problem.unwrap();
    assert!(problem.since.unwrap().seconds <= began.seconds && problem.cases > 0, "{problem:?}");
}

#[test]
fn a_crash_names_the_command_for_its_last_lines() {
    assert_eq!(crashing().alerts()[0].logs_command, "muster logs shop --previous");
}
