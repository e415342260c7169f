//! The views of a limited reader do not depend on other sites, and those of a deployer are the real ones.

use super::*;
use crate::FleetView;
use model::{Labels, RoleLimit, RoleLimits, State};

fn narrowed(fleet: &Fleet, limit: RoleLimit) -> State {
    fleet.state.narrowed(&fleet.tenant, &RoleLimits::from_iter([limit]))
}

fn in_region(fleet: &Fleet, region: &str) -> State {
    let selector = Labels::from([("region".to_owned(), region.to_owned())]).into();
    narrowed(fleet, RoleLimit { selector, ..RoleLimit::default() })
}

fn views(fleet: &Fleet, state: &State) -> (v1::FleetSummary, v1::RolloutReport) {
    let view = FleetView::new(state, &fleet.tenant, fleet.now);
    let row = state.deployment(&fleet.tenant, &name("shop")).unwrap();
    let report = view.rollout(&Schema::load().unwrap(), row);
    (
        v1::FleetSummary { revision: 0, ..view.summary(None) },
        v1::RolloutReport { revision: 0, ..report },
    )
}

/// A fleet whose update has reached the first wave, which is in the north, and may have failed there.
fn updated(crashes: bool) -> Fleet {
    let mut fleet = Fleet::running();
    fleet.crashed = model::Phase::Failed;
    fleet.user(shop("two"));
    fleet.settle(|_| crashes);
    if crashes {
        fleet.settle(|_| true);
    }
    fleet
}

#[test]
fn a_failure_on_hidden_sites_changes_no_view() {
    let mut failed = updated(true);
    let row = failed.state.deployment(&failed.tenant, &name("shop")).unwrap();
    assert!(row.rollout.as_ref().unwrap().has_failed());
    failed.lose("h02", 0);
    let mut waiting = Fleet::running();
    waiting.user(shop("two"));
    waiting.now = failed.now;
    let south = views(&failed, &in_region(&failed, "south"));
    assert_eq!(south, views(&waiting, &in_region(&waiting, "south")));
    assert_eq!((south.0.hosts, south.0.problems_total), (6, 0));
    let (north, _) = views(&failed, &in_region(&failed, "north"));
    assert!(north.problems.iter().any(|problem| problem.id == "held/shop"), "{north:?}");
}

#[test]
fn an_update_that_failed_elsewhere_has_not_arrived_and_has_no_waves() {
    let fleet = updated(true);
    let south = in_region(&fleet, "south");
    let row = south.deployment(&fleet.tenant, &name("shop")).unwrap();
    let view = FleetView::new(&south, &fleet.tenant, fleet.now);
    let verdict = view.judge(row, None, &v1::AwaitedChange::default()).verdict.unwrap();
    assert!(verdict.text.ends_with("has not reached your clusters"), "{verdict:?}");
    let (_, report) = views(&fleet, &south);
    assert_eq!(Vec::from_iter(report.waves.iter().map(|wave| wave.number)), [0]);
    assert_eq!(report.progress.unwrap().waves, 0);
}

#[test]
fn a_limit_to_a_deployment_gives_its_real_rollout() {
    for fleet in [Fleet::running(), updated(false), updated(true)] {
        let deployments = [name("shop")].into();
        let state = narrowed(&fleet, RoleLimit { deployments, ..RoleLimit::default() });
        assert_eq!(views(&fleet, &state), views(&fleet, &fleet.state));
    }
}
