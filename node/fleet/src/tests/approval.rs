//! An update waits for a person, or for a busy application.

use super::{
    intent::{BROKEN, Sites, clusters},
    verdict::{assert_verdict, finish, running},
};
use api::v1::{
    VerdictState::{Done, Failed, NeedsPerson, Working},
    WaitGoal::{Canary, Update},
};
use model::{Command, Wave, WaveClusters};

impl Sites {
    /// Version 3 waits for approval on `c02`.
    fn with_canary() -> (Self, u64) {
        let mut sites = Self::running();
        let revision = sites.deploy_canary("3", "c02").unwrap();
        assert_verdict(&sites, (Canary, revision), Working, "");
        finish(&mut sites);
        assert_eq!(running(&sites), ["2 0", "3 0", "2 0"]);
        (sites, revision)
    }

    fn promote_newest(&mut self) {
        self.promote(self.row().meta.generation, false).unwrap();
        finish(self);
    }

    fn host_on(&self, cluster: &str) -> String {
        let mut jobs = self.fleet.state.jobs_in(&self.fleet.tenant, &cluster.parse().unwrap());
        jobs.next().unwrap().1.placements[0].host.to_string()
    }

    fn hurry(&mut self) {
        let (tenant, deployment) = (self.fleet.tenant.clone(), self.row().meta.name.clone());
        let now = model::InfrastructureCommand::UpdateNow { tenant, deployment };
        self.attempt(&Command::Infrastructure(Box::new(now))).unwrap();
    }

    fn pass_a_day(&mut self) {
        self.step();
        self.fleet.now = self.fleet.now.plus_ms(86_400_000);
        finish(self);
    }
}

#[test]
fn canary_waits_for_its_promotion_and_the_next_update_has_none() {
    let (mut sites, revision) = Sites::with_canary();
    sites.pass_a_day();
    assert_eq!(running(&sites), ["2 0", "3 0", "2 0"]);
    let words = "is on c02, and waits for approval before it goes to 2 more clusters";
    assert_verdict(&sites, (Canary, revision), Done, words);
    assert_verdict(&sites, (Update, revision), NeedsPerson, words);
    assert!(sites.fleet.present_problems()[0].title.contains("waits for approval"));
    sites.promote_newest();
    assert_eq!(running(&sites), ["3 0"; 3]);
    assert_verdict(&sites, (Update, revision), Done, "");
    sites.deploy("4");
    finish(&mut sites);
    assert_eq!(running(&sites), ["4 0"; 3]);
}

#[test]
fn correction_keeps_the_canary_and_needs_its_own_promotion() {
    let (mut sites, _) = Sites::with_canary();
    let seen = sites.row().meta.generation;
    sites.deploy("4");
    assert!(sites.promote(seen + 1, false).unwrap_err().contains("not wait for approval yet"));
    finish(&mut sites);
    assert!(sites.promote(seen, true).unwrap_err().contains("has generation 3 (shop@4), not 2"));
    assert_eq!(running(&sites), ["2 0", "4 0", "2 0"]);
    sites.promote_newest();
    assert_eq!(running(&sites), ["4 0"; 3]);
}

#[test]
fn stopped_canary_proves_nothing() {
    let (mut sites, _) = Sites::with_canary();
    sites.change(|spec| spec.stopped_on.0.clusters = ["c02".parse().unwrap()].into());
    finish(&mut sites);
    assert!(sites.promote(2, false).unwrap_err().contains("untried"));
    let revision = sites.deploy("4");
    finish(&mut sites);
    assert_verdict(&sites, (Canary, revision), NeedsPerson, "untried");
    sites.change(|spec| spec.stopped_on.0.clusters.clear());
    assert!(sites.promote(sites.row().meta.generation, false).is_err());
    finish(&mut sites);
    assert_eq!(running(&sites), ["2 0", "4 0", "2 0"]);
    sites.promote_newest();
    assert_eq!(running(&sites), ["4 0"; 3]);
}

#[test]
fn failed_canary_falls_back_without_approval_and_its_correction_is_a_canary_again() {
    let mut sites = Sites::running();
    let revision = sites.deploy_canary(BROKEN, "c02").unwrap();
    finish(&mut sites);
    assert_eq!(running(&sites), ["2 0"; 3]);
    assert_verdict(&sites, (Canary, revision), Failed, "c02");
    sites.promote(sites.row().meta.generation, true).unwrap_err();
    sites.deploy("3");
    finish(&mut sites);
    assert_eq!(running(&sites), ["2 0", "3 0", "2 0"]);
}

#[test]
fn rollback_needs_no_approval_and_ends_the_canary() {
    let (mut sites, _) = Sites::with_canary();
    sites.set_password(1);
    finish(&mut sites);
    sites.roll_back(0, false).unwrap();
    finish(&mut sites);
    assert_eq!(running(&sites), ["2 1"; 3]);
    assert_verdict(&sites, (Update, 0), Done, "");
    sites.deploy("4");
    finish(&mut sites);
    assert_eq!(running(&sites), ["4 1"; 3]);
}

#[test]
fn changed_secret_restarts_each_site_at_its_version() {
    let (mut sites, revision) = Sites::with_canary();
    for password in [1, 2] {
        sites.set_password(password);
        finish(&mut sites);
        assert_eq!(running(&sites), [2, 3, 2].map(|version| format!("{version} {password}")));
        assert_verdict(&sites, (Update, revision), NeedsPerson, "is on c02");
    }
    sites.promote(2, false).unwrap();
    finish(&mut sites);
    assert_eq!(running(&sites), ["3 2"; 3]);
}

#[test]
fn rollback_proves_a_secret_that_the_stable_version_has_never_run_with() {
    let (mut sites, _) = Sites::with_canary();
    sites.busy = Some("c03");
    sites.promote_newest();
    sites.deploy("4");
    sites.busy = None;
    sites.set_password(1);
    finish(&mut sites);
    sites.change(|spec| spec.targets = clusters(&[1, 2, 3, 4]));
    finish(&mut sites);
    assert_eq!(running(&sites), ["3 1", "4 1", "3 1", "2 1"]);
    sites.roll_back(1, false).unwrap();
    assert!(sites.row().rollout.is_some(), "a failure of the secret would go unnoticed");
    finish(&mut sites);
    assert_eq!(running(&sites), ["2 1"; 4]);
}

#[test]
fn other_changes_do_not_pass_the_canary() {
    let (mut sites, _) = Sites::with_canary();
    sites.label(true);
    sites.restart();
    sites.change(|spec| spec.targets = clusters(&[1, 2, 3, 4]));
    finish(&mut sites);
    for is_stopped in [true, false] {
        sites.change(|spec| spec.stopped.0 = is_stopped);
        finish(&mut sites);
    }
    assert_eq!(running(&sites), ["2 0", "3 0", "2 0", "2 0"]);
}

#[test]
fn absent_canary_holds_the_update_and_only_force_promotes_it() {
    let mut sites = Sites::running();
    sites.fleet.lose(&sites.host_on("c02"), 0);
    let revision = sites.deploy_canary("3", "c01,c02").unwrap();
    sites.pass_a_day();
    assert_eq!(running(&sites), ["3 0", "2 0", "2 0"]);
    assert_ne!(sites.verdict(Canary, revision).state(), Done);
    sites.promote(2, false).unwrap_err();
    sites.promote(2, true).unwrap();
    finish(&mut sites);
    assert_eq!(running(&sites), ["3 0", "2 0", "3 0"]);
}

#[test]
fn service_counts_an_absent_host_as_not_updated() {
    let mut sites = Sites::running();
    sites.fleet.lose(&sites.host_on("c02"), 0);
    sites.deploy("3");
    sites.pass_a_day();
    assert_eq!(running(&sites), ["3 0", "2 0", "3 0"]);
    let view = crate::FleetView::new(&sites.fleet.state, &sites.fleet.tenant, sites.fleet.now);
    let [service] = &view.services(sites.row())[..] else { panic!("one application") };
    assert_eq!((service.outdated_clusters, service.clusters["healthy"]), (1, 2), "{service:?}");
}

#[test]
fn service_that_crashes_on_one_cluster_is_failing_there() {
    let mut sites = Sites::running();
    sites.change(|spec| {
        (spec.version, spec.strategy.on_failure.0) = (BROKEN.to_owned(), model::OnFailure::Pause);
    });
    finish(&mut sites);
    assert_eq!(running(&sites), ["2 0"; 2]);
    let [service] = &sites.fleet.view().services(sites.row())[..] else {
        panic!("one application")
    };
    assert_eq!((service.clusters["failing"], service.clusters["healthy"]), (1, 2), "{service:?}");
}

#[test]
fn unsuitable_canary_changes_nothing() {
    let mut sites = Sites::running();
    for (canary, words) in [("c07", "does not run on"), ("", "matches no cluster")] {
        assert!(sites.deploy_canary("3", canary).unwrap_err().contains(words));
    }
    assert_eq!(sites.row().meta.generation, 1);
    sites.deploy("3");
    assert!(sites.deploy_canary("3", "c02").unwrap_err().contains("has begun without"));
}

#[test]
fn each_wave_with_approval_waits_in_each_update() {
    let mut sites = Sites::running();
    let wave = Wave { approval: true.into(), ..Wave::new(WaveClusters::Count(1), 0) };
    sites.change(|spec| spec.strategy.waves.0 = vec![wave.clone(), wave]);
    for (password, version) in [(1, "3"), (2, "4")] {
        sites.set_password(password);
        finish(&mut sites);
        assert_verdict(&sites, (Update, 0), Done, "");
        sites.deploy(version);
        finish(&mut sites);
        sites.set_password(password + 2);
        finish(&mut sites);
        assert!(running(&sites).iter().all(|own| own.ends_with(&(password + 2).to_string())));
        for updated in 1..=2 {
            let versions = running(&sites);
            assert_eq!(versions.iter().filter(|own| own.starts_with(version)).count(), updated);
            sites.promote_newest();
        }
        assert_verdict(&sites, (Update, 0), Done, "");
    }
}

#[test]
fn deferral_outlasts_the_deadline_and_is_no_success() {
    let mut sites = Sites::running();
    sites.busy = Some("c02");
    let revision = sites.deploy_canary("8", "c02").unwrap();
    sites.step();
    sites.pass_a_day();
    assert_eq!(running(&sites), ["2 0"; 3]);
    assert_verdict(&sites, (Canary, revision), Working, "cluster c02: waits for the till");
    sites.busy = None;
    finish(&mut sites);
    assert_verdict(&sites, (Canary, revision), Done, "is on c02");
}

impl Sites {
    /// The application of version 8 is busy on `c02`, where version 10 would remove it.
    fn with_busy_removal() -> (Self, u64) {
        let mut sites = Self::running();
        sites.deploy("8");
        finish(&mut sites);
        sites.busy = Some("c02");
        let revision = sites.change(|spec| {
            spec.version = "10".to_owned();
            spec.on_clusters.clear();
            spec.overrides.clear();
        });
        finish(&mut sites);
        sites.pass_a_day();
        assert_eq!(sites.versions_on("c02"), ["8"]);
        (sites, revision)
    }

    fn versions_on(&self, cluster: &str) -> Vec<&str> {
        let here = self.processes.iter().filter(|(key, _)| key.cluster.as_str() == cluster);
        let mut versions =
            Vec::from_iter(here.map(|(_, process)| process.workload.version.as_str()));
        versions.dedup();
        versions
    }
}

#[test]
fn busy_application_defers_its_removal_and_its_successor_keeps_its_deadline() {
    let (mut sites, revision) = Sites::with_busy_removal();
    assert_verdict(&sites, (Update, revision), Working, "cluster c02: waits for the till");
    let problems = sites.fleet.present_problems();
    assert!(problems.iter().all(|problem| !problem.title.contains("scheduled")), "{problems:?}");
    sites.busy = None;
    finish(&mut sites);
    assert_eq!(sites.versions_on("c02"), ["10"]);
    assert_verdict(&sites, (Update, revision), Done, "");
}

#[test]
fn freeze_holds_a_deferred_move() {
    let mut sites = Sites::running();
    (1..=12).for_each(|number| super::plans::connect_fenced(&mut sites.fleet, number, true));
    sites.deploy("8");
    finish(&mut sites);
    sites.busy = Some("c01");
    sites.deploy("12");
    finish(&mut sites);
    assert_verdict(&sites, (Update, 0), Working, "cluster c01: waits for the till");
    super::rollback::freeze(&mut sites.fleet);
    let (tenant, deployment) = (sites.fleet.tenant.clone(), sites.row().meta.name.clone());
    sites.fleet.must(model::Caller::System, Command::AdvanceRollout { tenant, deployment });
    sites.busy = None;
    let started = |sites: &Sites| Vec::from_iter(sites.processes.values().map(|job| job.since));
    let before = started(&sites);
    finish(&mut sites);
    assert_eq!(running(&sites), ["8 0"; 3]);
    assert_eq!(started(&sites), before);
    sites.hurry();
    sites.pass_a_day();
    assert_eq!(running(&sites), ["12 0"; 3]);
}

#[test]
fn successor_that_fits_no_host_is_a_problem_beside_a_busy_application() {
    let mut sites = Sites::running();
    sites.deploy("8");
    finish(&mut sites);
    sites.busy = Some("c01");
    let limits = Some(model::Resources { cpu_millis: 64_000, memory_bytes: 1 << 20 });
    sites.change(|spec| {
        spec.version = "10".to_owned();
        spec.on_clusters.clear();
        spec.overrides =
            [("till".parse().unwrap(), model::Override { limits, ..Default::default() })].into();
    });
    finish(&mut sites);
    assert_eq!(sites.versions_on("c01"), ["8"]);
    let problems = sites.fleet.present_problems();
    assert!(problems.iter().any(|problem| problem.title.contains("scheduled")), "{problems:?}");
}

#[test]
fn host_that_missed_an_urgent_update_asks_no_idle_probe() {
    for is_late in [false, true] {
        let mut sites = Sites::running();
        sites.deploy("8");
        finish(&mut sites);
        let host = sites.host_on("c02");
        sites.fleet.lose(&host, 0);
        sites.set_password(1);
        if !is_late {
            sites.hurry();
        }
        sites.pass_a_day();
        assert!(sites.row().rollout.is_none());
        sites.busy = Some("c02");
        super::plans::connect(&mut sites.fleet, host[1..].parse().unwrap());
        finish(&mut sites);
        let is_urgent = |sites: &Sites| {
            *sites.fleet.state.orders(&sites.fleet.tenant, &host.parse().unwrap())[0]
                .rules
                .is_urgent
        };
        assert_eq!(is_urgent(&sites), !is_late);
        sites.hurry();
        assert!(is_urgent(&sites));
        sites.set_password(2);
        assert!(!is_urgent(&sites), "the next change asks again");
    }
}

#[test]
fn return_from_an_open_update_asks_no_application_that_it_removes() {
    let mut sites = Sites::running();
    sites.change(|spec| {
        spec.version = "10".to_owned();
        spec.on_clusters.clear();
        spec.overrides.clear();
    });
    finish(&mut sites);
    sites.deploy_canary("8", "c02").unwrap();
    finish(&mut sites);
    assert_eq!(sites.versions_on("c02"), ["8"]);
    sites.deploy("10");
    sites.busy = Some("c02");
    finish(&mut sites);
    assert_eq!(sites.versions_on("c02"), ["10"]);
}

#[test]
fn stop_of_the_deployment_ends_the_wait_of_a_removed_application() {
    let (mut sites, _) = Sites::with_busy_removal();
    sites.change(|spec| spec.stopped.0 = true);
    finish(&mut sites);
    assert!(sites.processes.is_empty());
}

#[test]
fn return_to_an_unpromoted_generation_stays_in_the_canary() {
    let (mut sites, _) = Sites::with_canary();
    sites.deploy("4");
    finish(&mut sites);
    sites.roll_back(2, false).unwrap();
    finish(&mut sites);
    assert_eq!(running(&sites), ["2 0", "3 0", "2 0"]);
    sites.promote(sites.row().meta.generation, false).unwrap();
    assert!(!*sites.row().rollout.as_ref().unwrap().now, "the promotion respects freezes");
}

#[test]
fn secret_in_the_same_command_waits_with_the_update() {
    let mut sites = Sites::running();
    let both = |sites: &Sites, version| {
        Command::Batch(vec![Sites::password(1), sites.canary(version, "c02")])
    };
    assert!(sites.attempt(&both(&sites, "2")).unwrap_err().contains("only secrets or replicas"));
    sites.attempt(&both(&sites, "3")).unwrap();
    for correction in ["3", "4"] {
        sites.deploy(correction);
        finish(&mut sites);
        assert_eq!(running(&sites), ["2 0", &format!("{correction} 1"), "2 0"]);
    }
    sites.promote_newest();
    assert_eq!(running(&sites), ["4 1"; 3]);
}
