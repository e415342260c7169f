//! The target of a rollback, and the words for its effect.

use super::plans::newest;
use crate::{
    labels, rollback,
    testing::{Fleet, shop},
};
use api::v1;
use model::{Command, ObjectSpec, Phase, Window, WindowScope, WindowTimes};
use node_core::testing::{draft, name};

fn request(generation: u64) -> v1::RollbackDeploymentRequest {
    let resource = "tenants/acme/deployments/shop".to_owned();
    v1::RollbackDeploymentRequest { resource, generation, ..Default::default() }
}

/// Rolls `shop` back, and returns the result and the warnings.
fn roll_back(fleet: &mut Fleet, generation: u64) -> (v1::RollbackResult, String) {
    let asked = request(generation);
    let (result, warnings) =
        rollback::effect(&fleet.state, &name("acme"), &name("shop"), &asked).unwrap();
    fleet.user(rollback::command(&fleet.state, &asked).unwrap());
    (result, warnings.into_iter().map(|warning| warning.message).collect())
}

fn finish(fleet: &mut Fleet) {
    (0..5).for_each(|_| fleet.settle(|_| false));
}

/// The fleet runs generation 2.
fn updated() -> Fleet {
    let mut fleet = newest();
    fleet.user(shop("two"));
    finish(&mut fleet);
    fleet
}

fn pause(fleet: &mut Fleet, paused: bool) {
    fleet.user(Command::PauseRollout { tenant: name("acme"), deployment: name("shop"), paused });
}

/// A freeze is in force until its times are known.
pub(super) fn freeze(fleet: &mut Fleet) {
    let (tenant, duration_ms) = (name("acme"), 3_600_000);
    let times = WindowTimes::Repeated { cron: "0 0 * * *".to_owned(), duration_ms };
    let window =
        Window { place: WindowScope::Tenant, times, time_zone: String::new(), freeze: true };
    let spec = Box::new(ObjectSpec::Window(window));
    fleet.user(Command::ApplyObject { tenant, draft: draft("sale"), spec });
}

#[test]
fn cancelling_a_frozen_correction_says_so_and_names_the_way_back() {
    let mut fleet = updated();
    freeze(&mut fleet);
    for running in [2, 4] {
        fleet.user(shop("three"));
        fleet.settle(|_| false);
        let (result, warning) = roll_back(&mut fleet, 0);
        assert!(result.only_cancels);
        assert_eq!(
            result.text,
            format!("the clusters stay on shop@1 with the settings of generation {running}")
        );
        assert!(warning.starts_with("this only cancels the waiting update"), "{warning}");
        assert!(warning.contains("`muster rollback shop --to 1`"), "{warning}");
    }
    // The cancelled correction never ran, so a rollback does not take it through the freeze.
    let (result, warning) = roll_back(&mut fleet, 0);
    assert_eq!(result.text, "the clusters will run shop@1 with the settings of generation 1");
    assert_eq!((result.only_cancels, warning.as_str()), (false, ""));
}

#[test]
fn cancelling_a_paused_correction_counts_the_clusters_that_never_got_it() {
    let mut fleet = updated();
    fleet.user(shop("three"));
    fleet.settle(|_| false);
    pause(&mut fleet, true);
    let (result, warning) = roll_back(&mut fleet, 2);
    assert!(!result.only_cancels && result.text.ends_with("already on 3 of 12"), "{result:?}");
    assert!(warning.contains("`muster rollback shop --to 1`"), "{warning}");
    assert_eq!(roll_back(&mut fleet, 0).0.generation, 1);
}

#[test]
fn a_generation_that_broke_after_its_rollout_is_skipped() {
    let mut fleet = updated();
    fleet.crashed = Phase::Failed;
    fleet.settle(|_| true);
    freeze(&mut fleet);
    fleet.user(shop("three"));
    assert_eq!(roll_back(&mut fleet, 0).0.generation, 1);
}

#[test]
fn a_failed_generation_is_skipped_unless_it_is_named() {
    // The rollout has failed, or an operator comes first while the jobs still crash.
    for crashed in [Phase::Failed, Phase::Failing] {
        let mut fleet = newest();
        fleet.crashed = crashed;
        fleet.user(shop("two"));
        fleet.settle(|_| true);
        assert_eq!(fleet.report().rollback_to, Some(1));
        for _ in 0..2 {
            assert_eq!(roll_back(&mut fleet, 0).1, "");
            fleet.settle(|_| false);
            assert_eq!(fleet.report().rollback_to, None);
            assert!(rollback::command(&fleet.state, &request(0)).is_err());
            let (_, warning) = roll_back(&mut fleet, 2);
            assert!(warning.contains("the settings that failed in generation 2"), "{warning}");
        }
        fleet.user(shop("three"));
        finish(&mut fleet);
        assert_eq!(roll_back(&mut fleet, 0).0.generation, 5);
    }
}

#[test]
fn settings_that_worked_after_a_failure_count_although_a_site_is_absent() {
    let mut fleet = newest();
    fleet.lose("h12", 0);
    fleet.crashed = Phase::Failed;
    fleet.user(shop("two"));
    fleet.settle(|_| true);
    fleet.settle(|_| false);
    pause(&mut fleet, false);
    finish(&mut fleet);
    let note = &fleet.state.deployment(&name("acme"), &name("shop")).unwrap().note;
    assert!(note.ran_at.is_none() && !note.failure.is_empty(), "{note:?}");
    fleet.user(shop("three"));
    finish(&mut fleet);
    let (result, warning) = roll_back(&mut fleet, 0);
    assert_eq!((result.generation, warning.as_str()), (2, ""));
}

#[test]
fn a_held_restart_neither_blames_its_version_nor_leads_to_an_older_one() {
    let mut fleet = updated();
    let mut restart = shop("two");
    let Command::ApplyDeployment { spec, .. } = &mut restart else { unreachable!() };
    spec.restarts.0 = 1;
    fleet.user(restart);
    fleet.crashed = Phase::Failed;
    fleet.settle(|_| true);
    fleet.settle(|_| false);
    let rejection = rollback::command(&fleet.state, &request(0)).unwrap_err();
    assert!(rejection.message.contains("a restart or a changed secret"), "{rejection:?}");
    assert!(rollback::command(&fleet.state, &request(2)).is_ok());
    assert_eq!(roll_back(&mut fleet, 1).0.generation, 1);
    let results: Vec<_> = fleet.report().generations.into_iter().map(|own| own.result).collect();
    assert_eq!(results, ["in progress", "failed", "ran", "ran"]);
}

#[test]
fn a_label_that_waits_names_the_freeze() {
    let mut fleet = newest();
    fleet.user(shop("${cluster.labels.scanner}"));
    finish(&mut fleet);
    freeze(&mut fleet);
    let (tenant, mut draft) = (name("acme"), draft("c01"));
    let cluster = fleet.state.cluster(&tenant, &draft.name).unwrap().clone();
    draft.labels = cluster.meta.labels;
    draft.labels.insert("scanner".to_owned(), "other".to_owned());
    let commands = [Command::ApplyCluster { tenant, draft, spec: cluster.spec }];
    fleet.user(commands[0].clone());
    let warnings = labels::waits([&fleet.state; 2], &commands);
    assert!(warnings[0].message.contains("sale"), "{warnings:?}");
    let mut urgent = commands[0].clone();
    api::convert::command::add_now(&mut urgent);
    fleet.user(urgent);
    assert!(labels::waits([&fleet.state; 2], &commands).is_empty());
}

#[test]
fn a_label_that_brings_a_cluster_to_the_gate_waits() {
    let mut fleet = newest();
    let policy = model::Policy { all_packages: true, ..Default::default() };
    let (tenant, spec) = (name("acme"), Box::new(ObjectSpec::Policy(policy)));
    fleet.user(Command::ApplyObject { tenant, draft: draft("production"), spec });
    let mut label = |key: &str, value: &str| {
        let (tenant, mut draft, before) = (name("acme"), draft("live"), fleet.state.clone());
        let mut spec = model::ClusterSpec::of(Default::default());
        spec.environment = Some(name(model::PRODUCTION));
        draft.labels.insert(key.to_owned(), value.to_owned());
        let commands = [Command::ApplyCluster { tenant, draft, spec }];
        fleet.user(commands[0].clone());
        labels::waits([&before, &fleet.state], &commands)
    };
    assert_eq!(label("kind", "office"), []);
    assert!(label("kind", "shop")[0].message.contains("waits for the certification"));
}

#[test]
fn a_rollback_does_not_overwrite_a_stop_that_comes_first() {
    let mut sites = super::intent::Sites::running();
    sites.deploy("3");
    let command = rollback::command(&sites.fleet.state, &request(0)).unwrap();
    sites.change(|spec| spec.stopped.0 = true);
    let outcome = sites.fleet.apply(model::Caller::Operator(name("bob")), &command);
    assert_eq!(outcome.result.unwrap_err().code, "CONFLICT");
}
