//! A wait is about its own change, and a rollback keeps the changes beside the update.

use super::intent::{BROKEN, Sites, clusters};
use api::v1::{
    VerdictState::{self, Done, Failed, Working},
    WaitGoal::{self, Run, Stop, Update},
};
use model::{Wave, WaveClusters};
use node_core::testing::{digest, draft, name, package};

#[track_caller]
pub(super) fn assert_verdict(
    sites: &Sites,
    change: (WaitGoal, u64),
    state: VerdictState,
    words: &str,
) {
    let verdict = sites.verdict(change.0, change.1);
    assert!(verdict.state() == state && verdict.text.contains(words), "{verdict:?}");
}

pub(super) fn finish(sites: &mut Sites) {
    (0..15).for_each(|_| sites.step());
}

/// The version and the password of each process.
pub(super) fn running(sites: &Sites) -> Vec<String> {
    let all = sites.processes.values();
    all.map(|own| format!("{} {}", own.workload.version, own.password)).collect()
}

#[test]
fn update_that_is_rolled_back_or_replaced_fails_and_names_the_later_change() {
    let mut sites = Sites::running();
    let third = sites.deploy("3");
    let fourth = sites.deploy("4");
    let repeated = sites.deploy("4");
    assert_verdict(&sites, (Update, third), Failed, "replaced by operator:ann with generation 3");
    sites.roll_back(0, false).unwrap();
    finish(&mut sites);
    assert_verdict(&sites, (Update, 0), Done, "");
    for revision in [fourth, repeated] {
        let words = "rolled back by operator:bob with generation 4 (shop@2";
        assert_verdict(&sites, (Update, revision), Failed, words);
    }
}

#[test]
fn later_change_that_keeps_an_update_does_not_fail_it() {
    let mut sites = Sites::running();
    let own = (Update, sites.deploy("3"));
    sites.change(|spec| spec.targets = clusters(&[1, 2, 3, 4]));
    sites.set_password(1);
    let scale = (Run, sites.scale(2));
    assert_verdict(&sites, own, Working, "");
    finish(&mut sites);
    assert_verdict(&sites, own, Done, "");
    sites.deploy("4");
    finish(&mut sites);
    assert_verdict(&sites, own, Done, "");
    assert_verdict(&sites, scale, Done, "");
    assert_verdict(&sites, (Update, u64::MAX), Working, "has not reached revision");
}

#[test]
fn scale_targets_and_stop_fail_only_if_they_are_undone() {
    let mut sites = Sites::running();
    sites.deploy("3");
    let scale = (Run, sites.scale(2));
    sites.roll_back(0, false).unwrap();
    assert_verdict(&sites, scale, Working, "");
    sites.scale(1);
    assert_verdict(&sites, scale, Failed, "replaced");

    let targets = (Update, sites.change(|spec| spec.targets = clusters(&[1, 4])));
    sites.change(|spec| spec.targets = clusters(&[1, 4, 5]));
    assert_verdict(&sites, targets, Working, "");
    sites.change(|spec| spec.targets = clusters(&[1]));
    assert_verdict(&sites, targets, Failed, "replaced");

    let stop = (Stop, sites.change(|spec| spec.stopped.0 = true));
    assert_verdict(&sites, stop, Working, "yet to stop on host h01");
    finish(&mut sites);
    assert_verdict(&sites, stop, Done, "");
    sites.change(|spec| spec.stopped.0 = false);
    assert_verdict(&sites, stop, Failed, "started again by operator:ann");
}

#[test]
fn rollback_keeps_targets_and_waves_unless_it_is_asked_for_the_targets() {
    let mut sites = Sites::running();
    let waves = vec![Wave::new(WaveClusters::Count(2), 0)];
    sites.change(|spec| {
        (spec.version, spec.targets) = ("3".to_owned(), clusters(&[1, 2]));
        spec.strategy.waves.0.clone_from(&waves);
    });
    assert_eq!(sites.roll_back(0, false).unwrap().1.first().unwrap(), "TARGETS_KEPT");
    assert_eq!(sites.row().spec.targets, clusters(&[1, 2]));
    sites.roll_back(1, true).unwrap();
    assert_eq!(sites.row().spec.targets, clusters(&[1, 2, 3]));
    assert_eq!(*sites.row().spec.strategy.waves, waves);
}

#[test]
fn rollback_leaves_the_update_at_once_although_a_secret_continues_in_waves() {
    let mut sites = Sites::running();
    let waves = [1, 1].map(|n| Wave::new(WaveClusters::Count(n), 600_000));
    sites.change(|spec| spec.strategy.waves.0 = waves.into());
    sites.set_password(1);
    sites.deploy("3");
    (0..70).for_each(|_| sites.step());
    assert_eq!(running(&sites), ["3 1", "3 1", "2 0"]);
    sites.roll_back(0, false).unwrap();
    (0..3).for_each(|_| sites.step());
    assert_eq!(running(&sites), ["2 1", "2 1", "2 0"]);
}

#[test]
fn failed_update_does_not_hold_the_secret_that_it_has_overtaken() {
    let mut sites = Sites::running();
    sites.set_password(1);
    let revision = sites.deploy(BROKEN);
    finish(&mut sites);
    assert_eq!(running(&sites), ["2 1"; 3]);
    assert_verdict(&sites, (Update, revision), Failed, "it had failed on cluster c01");
    assert!(sites.fleet.present_problems()[0].title.contains("failed, and was rolled back to 2"));
    assert!(!sites.fleet.view().judge(sites.row(), None, &Default::default()).done);
    assert_eq!(Vec::from_iter(sites.fleet.view().causes().present.into_keys()), ["update/shop"]);
    sites.scale(2);
    finish(&mut sites);
    assert_verdict(&sites, (Update, 0), Failed, "it was rolled back");
    assert_verdict(&sites, (Run, 0), Done, "");
    let generation = sites.row().meta.generation;
    assert_eq!(sites.roll_back(0, false).unwrap().0.generation, generation, "not further back");
    assert_verdict(&sites, (Update, 0), Done, "");
}

#[test]
fn hot_fix_outlasts_the_failed_file_that_has_removed_it() {
    let schema = api::json::Schema::load().unwrap();
    let deploy = |sites: &mut Sites, version: &str, variable: Option<&str>| {
        let value = api::v1::Value { value: Some(api::v1::value::Value::Literal("hot".into())) };
        let env = variable.map(|variable| (variable.to_owned(), value)).into_iter().collect();
        let (tenant, name) = ("acme".to_owned(), "shop".to_owned());
        let source = manifest::deploy::Source::Compose(name.parse().unwrap(), version.to_owned());
        let request = api::v1::DeployRequest { tenant, name, env, ..Default::default() };
        let changes = manifest::deploy::deploy(&schema, &sites.fleet.state, &request, &source);
        let documents = changes.unwrap().into_iter().map(|change| change.document).collect();
        sites.fleet.user(api::convert::draft::batch(documents).unwrap());
        let overrides = sites.row().spec.overrides.values();
        Vec::from_iter(overrides.flat_map(|changes| changes.env.keys().cloned())).join(" ")
    };
    for (has_failed, correction, overridden) in
        [(true, "2", "BUILD VERSION"), (false, "2", "BUILD VERSION"), (true, "3", "BUILD")]
    {
        let mut sites = Sites::running();
        assert_eq!(deploy(&mut sites, "2", Some("VERSION")), "VERSION");
        finish(&mut sites);
        assert_eq!(deploy(&mut sites, BROKEN, Some("BUILD")), "BUILD");
        if has_failed {
            finish(&mut sites);
        }
        assert_eq!(deploy(&mut sites, correction, None), overridden);
    }
}

#[test]
fn label_waits_for_a_held_update_only_if_that_holds_the_label() {
    let mut sites = Sites::running();
    sites.deploy(BROKEN);
    finish(&mut sites);
    let mut affected = |cluster: &str, scanner: &str| {
        let (tenant, mut draft) = (name("acme"), draft(cluster));
        let before = sites.fleet.state.clone();
        let spec = before.cluster(&tenant, &draft.name).unwrap().spec.clone();
        draft.labels.insert("scanner".to_owned(), scanner.to_owned());
        let commands = [model::Command::ApplyCluster { tenant, draft, spec }];
        sites.fleet.user(commands[0].clone());
        crate::affected::of_change([&before, &sites.fleet.state], &commands).deployments.len()
    };
    for _ in 0..2 {
        assert_eq!((affected("c01", "newer"), affected("c02", "old")), (0, 1));
    }
}

#[test]
fn secret_reaches_its_users_when_an_update_without_them_is_taken_back() {
    for is_rollback in [true, false] {
        let mut sites = Sites::running();
        let mut command = package("acme", "shop", digest(1));
        let model::Command::ApplyPackage { version, applications, .. } = &mut command else {
            unreachable!()
        };
        *version = "11".to_owned();
        applications[0].serving.copies = model::ReplicaMode::Stateless;
        sites.fleet.user(command);
        sites.deploy("11");
        sites.set_password(1);
        if is_rollback {
            sites.roll_back(0, false).unwrap();
        } else {
            sites.deploy("2");
        }
        finish(&mut sites);
        assert_eq!(running(&sites), ["2 1"; 3], "{is_rollback}");
    }
}

#[test]
fn secret_is_done_when_all_sites_have_it_although_an_update_waits_for_a_window() {
    let mut sites = Sites::running();
    sites.close_window_of("c03");
    sites.deploy("3");
    let held = sites.fleet.state.window_waits(&name("acme"), sites.row());
    assert_eq!(Vec::from_iter(held.iter().map(|(cluster, _)| cluster.as_str())), ["c03"]);
    finish(&mut sites);
    sites.set_password(1);
    let revision = sites.fleet.state.globals.revision.0;
    for _ in 0..30 {
        let is_done = sites.verdict(WaitGoal::Secret, revision).state() == Done;
        assert!(!is_done || running(&sites) == ["3 1", "3 1", "2 1"], "{:?}", running(&sites));
        sites.step();
    }
    assert_verdict(&sites, (WaitGoal::Secret, revision), Done, "");
    assert_verdict(&sites, (Update, 0), Working, "c03");
}

#[test]
fn rollback_is_done_when_no_site_has_the_later_version_although_an_update_waits_for_a_window() {
    let mut sites = Sites::running();
    sites.close_window_of("c03");
    sites.update_to("3");
    sites.update_to("4");
    sites.roll_back(0, false).unwrap();
    let revision = sites.fleet.state.globals.revision.0;
    assert_verdict(&sites, (WaitGoal::Rollback, revision), Working, "");
    finish(&mut sites);
    assert_eq!(running(&sites), ["3 0", "3 0", "2 0"]);
    assert_verdict(&sites, (WaitGoal::Rollback, revision), Done, "");
    assert_verdict(&sites, (Update, revision), Working, "c03");
}
