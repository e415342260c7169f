//! Pinned sites, with agents that remember what they have really started.

use super::intent::{BROKEN, Sites, clusters};
use crate::rollback;
use api::v1::{self, VerdictReason, VerdictState, WaitGoal};
use model::{
    Command, DeploymentCluster, ObjectSpec, Revision, UpdateCopies, UpdateCopy, Window,
    WindowScope, WindowTimes,
};
use node_core::testing::{draft, name};

const SHOP: &str = "tenants/acme/deployments/shop";

pub(super) fn request(cluster: &str, roll_back: bool) -> v1::PinRequest {
    let (resource, cluster) = (SHOP.to_owned(), cluster.to_owned());
    v1::PinRequest { resource, cluster, roll_back, ..Default::default() }
}

impl Sites {
    pub(super) fn pin(&mut self, asked: &v1::PinRequest) -> Result<u64, String> {
        let command = rollback::pin(&self.fleet.state, asked).map_err(|error| error.message)?;
        self.attempt(&command)
    }

    pub(super) fn unpin(&mut self, cluster: &str) -> Result<u64, String> {
        let (resource, cluster) = (SHOP.to_owned(), cluster.to_owned());
        let asked = v1::UnpinRequest { resource, cluster, ..Default::default() };
        self.attempt(&rollback::unpin(&self.fleet.state, &asked).unwrap())
    }

    pub(super) fn verdict_on(&self, cluster: &str, goal: WaitGoal, revision: u64) -> v1::Verdict {
        let (goal, cluster) = (goal.into(), cluster.to_owned());
        let change = v1::AwaitedChange { revision, goal, cluster, with_data: false };
        self.fleet.view().judge(self.row(), None, &change).verdict.unwrap()
    }

    pub(super) fn come_to_rest(&mut self) {
        (0..12).for_each(|_| self.step());
    }

    pub(super) fn update_to(&mut self, version: &str) -> u64 {
        let revision = self.deploy(version);
        self.come_to_rest();
        revision
    }

    /// Version 3 runs, and `c01` has been rolled back to 2.
    pub(super) fn with_pin() -> Self {
        let mut sites = Self::running();
        sites.update_to("3");
        sites.pin(&request("c01", true)).unwrap();
        sites.come_to_rest();
        sites
    }

    /// The version and the password of each process, as in `2/0 3/0 3/0`.
    pub(super) fn versions_and_passwords(&self) -> String {
        let all = self.processes.values();
        let all = all.map(|process| format!("{}/{}", process.workload.version, process.password));
        Vec::from_iter(all).join(" ")
    }

    pub(super) fn pinned_part(&self) -> &DeploymentCluster {
        self.fleet.state.target(&name("acme"), self.row(), &name("c01")).unwrap()
    }

    fn pinned_revision(&self) -> Revision {
        self.row().revision_on(self.pinned_part())
    }

    /// A window is closed until its times are known.
    pub(super) fn close_window_of(&mut self, cluster: &str) {
        let times = WindowTimes::Repeated { cron: "0 2 * * *".to_owned(), duration_ms: 3_600_000 };
        let place = WindowScope::Cluster(name(cluster));
        let window = Window { place, times, time_zone: String::new(), freeze: false };
        let spec = Box::new(ObjectSpec::Window(window));
        self.fleet.user(Command::ApplyObject { tenant: name("acme"), draft: draft("night"), spec });
    }

    fn pause_update(&mut self) {
        let (tenant, deployment) = (name("acme"), name("shop"));
        self.fleet.user(Command::PauseRollout { tenant, deployment, paused: true });
    }
}

#[test]
fn a_pin_outlasts_updates_rollbacks_and_the_history() {
    let mut sites = Sites::with_pin();
    assert_eq!(sites.versions_and_passwords(), "2/0 3/0 3/0");
    let since = sites.processes.values().next().unwrap().since;
    for version in ["4", "5"].repeat(11).into_iter().chain([BROKEN]) {
        sites.update_to(version);
    }
    sites.roll_back(0, false).unwrap();
    sites.come_to_rest();
    assert_eq!(sites.versions_and_passwords(), "2/0 5/0 5/0");
    assert_eq!(sites.processes.values().next().unwrap().since, since);
    assert_eq!(sites.verdict(WaitGoal::Update, 0).state(), VerdictState::Done);

    let revision = sites.unpin("c01").unwrap();
    assert_eq!(sites.verdict_on("c01", WaitGoal::Update, revision).state(), VerdictState::Working);
    sites.come_to_rest();
    assert_eq!(sites.versions_and_passwords(), "5/0 5/0 5/0");
    assert_eq!(sites.verdict_on("c01", WaitGoal::Update, revision).state(), VerdictState::Done);
    assert_eq!(sites.row().specs().count(), 1);
}

#[test]
fn a_repeated_rollback_goes_back_once_and_its_wait_needs_the_earlier_version() {
    let mut sites = Sites::running();
    sites.update_to("3");
    sites.update_to("4");
    for _ in 0..2 {
        let revision = sites.pin(&request("c01", true)).unwrap();
        assert_eq!(sites.verdict_on("c01", WaitGoal::Pin, revision).state(), VerdictState::Working);
    }
    sites.come_to_rest();
    assert_eq!(sites.versions_and_passwords(), "3/0 4/0 4/0");
    assert_eq!(sites.verdict_on("c01", WaitGoal::Pin, 0).state(), VerdictState::Done);
    let forward =
        v1::PinRequest { generation: sites.row().meta.generation, ..request("c01", true) };
    assert!(sites.pin(&forward).unwrap_err().contains("is later than"));
}

#[test]
fn a_changed_secret_reaches_each_pinned_version_before_its_wait_ends() {
    let mut sites = Sites::with_pin();
    sites.pin(&request("c02", false)).unwrap();
    sites.update_to("4");
    sites.set_password(1);
    while sites.verdict(WaitGoal::Run, 0).state() != VerdictState::Done {
        assert!(sites.fleet.now.0 < 10_000_000, "{:?}", sites.verdict(WaitGoal::Run, 0));
        sites.step();
    }
    assert_eq!(sites.versions_and_passwords(), "2/1 3/1 4/1");
    sites.come_to_rest();
    assert!(sites.fleet.state.previous_values(&name("acme"), &name("db")).is_empty());
}

#[test]
fn a_changed_secret_reaches_both_versions_of_a_paused_update() {
    let mut sites = Sites::running();
    sites.deploy("3");
    sites.pause_update();
    sites.come_to_rest();
    sites.set_password(1);
    sites.come_to_rest();
    assert_eq!(sites.versions_and_passwords(), "3/1 2/1 2/1");
}

#[test]
fn revisions_of_a_site_only_grow_so_that_its_host_asks_the_idle_probe() {
    let mut sites = Sites::running();
    sites.update_to("8");
    sites.update_to("3");
    let is_urgent = |sites: &Sites| {
        let orders = sites.fleet.state.orders(&name("acme"), &name("h01"));
        orders.iter().any(|order| *order.rules.is_urgent)
    };
    let mut revisions = vec![sites.pinned_revision()];
    sites.pin(&request("c01", true)).unwrap();
    sites.step();
    assert!(is_urgent(&sites), "a rollback asks no idle probe");
    revisions.push(sites.pinned_revision());
    sites.set_password(1);
    sites.come_to_rest();
    assert!(!is_urgent(&sites));
    revisions.push(sites.pinned_revision());
    sites.unpin("c01").unwrap();
    sites.come_to_rest();
    revisions.push(sites.pinned_revision());
    assert!(revisions.is_sorted_by(|earlier, later| earlier < later), "{revisions:?}");
}

#[test]
fn data_written_under_a_pin_belongs_to_the_pinned_version() {
    let mut sites = Sites::with_pin();
    let (written_by, pinned) = (sites.pinned_revision(), sites.row().spec_on(sites.pinned_part()));
    let (pinned, bad) = (pinned.clone(), sites.row().spec.clone());
    sites.update_to("4");
    sites.unpin("c01").unwrap();
    sites.come_to_rest();
    let copy = UpdateCopy { written_by, before: sites.pinned_revision(), ..Default::default() };
    let (row, part) = (sites.row(), Some(sites.pinned_part()));
    assert_eq!(copy.spec(row, part).version, "2");
    let copies = UpdateCopies { copies: vec![copy], ..Default::default() };
    assert!(copies.for_rollback(row, part, &pinned).is_some());
    assert!(copies.for_rollback(row, part, &bad).is_none());
}

#[test]
fn a_pinned_site_keeps_its_labels_past_the_end_of_other_rollouts() {
    let mut sites = Sites::with_pin();
    let is_old =
        |sites: &Sites| sites.processes.values().next().unwrap().workload.env.contains_key("OLD");
    sites.label(true);
    assert!(sites.row().rollout.is_none());
    sites.update_to("4");
    sites.set_password(1);
    sites.come_to_rest();
    assert!(!is_old(&sites) && sites.pinned_part().status.text.contains("changed labels wait"));
    sites.unpin("c01").unwrap();
    sites.come_to_rest();
    assert!(is_old(&sites));
}

#[test]
fn a_site_returns_to_its_pin_if_the_unpin_fails() {
    let mut sites = Sites::with_pin();
    sites.change(|spec| spec.targets = clusters(&[1]));
    let revision = sites.update_to(BROKEN);
    assert_eq!(sites.verdict(WaitGoal::Update, revision).reason(), VerdictReason::Pinned);
    assert_eq!(sites.row().note.ran_at, None);
    let revision = sites.unpin("c01").unwrap();
    sites.come_to_rest();
    assert_eq!(sites.versions_and_passwords(), "2/0");
    assert_eq!(sites.verdict_on("c01", WaitGoal::Update, revision).state(), VerdictState::Failed);
}

#[test]
fn a_pin_retries_no_failed_update_and_survives_the_loss_of_its_target() {
    let mut sites = Sites::with_pin();
    sites.update_to(BROKEN);
    let held = sites.row().rollout.clone();
    sites.pin(&request("c03", false)).unwrap();
    assert!(sites.unpin("c01").unwrap_err().contains("has failed"));
    assert_eq!(sites.row().rollout, held);
    for targets in [&[2, 3][..], &[1, 2, 3]] {
        sites.change(|spec| spec.targets = clusters(targets));
        sites.come_to_rest();
    }
    assert_eq!(sites.versions_and_passwords(), "2/0 3/0 3/0");
}

#[test]
fn restarts_and_replicas_reach_a_pinned_site() {
    let mut sites = Sites::with_pin();
    let asked = sites.fleet.now;
    assert!(sites.restart());
    sites.scale(2);
    sites.come_to_rest();
    assert_eq!(sites.versions_and_passwords(), "2/0 2/0 3/0 3/0 3/0 3/0");
    assert!(sites.processes.values().all(|process| process.since > asked));
}

#[test]
fn a_secret_that_has_failed_with_its_update_reaches_no_pin() {
    let mut sites = Sites::with_pin();
    let spec = model::DeploymentSpec { version: BROKEN.to_owned(), ..sites.row().spec.clone() };
    let update = node_core::testing::deployment("acme", "shop", spec);
    sites.fleet.user(Command::Batch(vec![Sites::password(1), update]));
    sites.come_to_rest();
    assert_eq!(sites.versions_and_passwords(), "2/0 3/0 3/0");
    assert!(sites.pin(&request("c03", false)).unwrap_err().contains("changed secret"));
}

#[test]
fn a_site_is_not_pinned_to_an_update_that_it_does_not_run() {
    let mut sites = Sites::running();
    sites.busy = Some("c01");
    sites.update_to("3");
    assert!(sites.pin(&request("c01", false)).unwrap_err().contains("does not run"));
    sites.pin(&request("c01", true)).unwrap();
    assert!(sites.deploy_canary("4", "c01").unwrap_err().contains("is pinned"));
}

#[test]
fn a_pin_stays_as_the_way_back_until_its_site_has_run_the_update() {
    let mut sites = Sites::with_pin();
    sites.change(|spec| spec.stopped_on.0.clusters.extend([name("c01")]));
    sites.unpin("c01").unwrap();
    sites.come_to_rest();
    assert!(!sites.row().pins.is_empty());
    sites.change(|spec| spec.stopped_on.0.clusters.clear());
    sites.come_to_rest();
    assert!(sites.row().pins.is_empty());
    assert_eq!(sites.versions_and_passwords(), "3/0 3/0 3/0");
}

#[test]
fn a_site_whose_unpin_waits_gets_a_secret_and_then_a_later_revision() {
    let mut sites = Sites::with_pin();
    sites.deploy_canary("4", "c02").unwrap();
    sites.unpin("c01").unwrap();
    sites.set_password(1);
    sites.come_to_rest();
    assert_eq!(sites.versions_and_passwords(), "2/1 4/1 3/1");
    let written_by = sites.pinned_revision();
    sites.promote(sites.row().meta.generation, false).unwrap();
    sites.come_to_rest();
    assert!(sites.pinned_revision() > written_by);
    let copy = UpdateCopy { written_by, ..Default::default() };
    assert_eq!(copy.spec(sites.row(), Some(sites.pinned_part())).version, "2");
}

#[test]
fn a_rollback_resumes_the_update_that_waits_for_a_window() {
    for later in [BROKEN, "4"] {
        let mut sites = Sites::running();
        sites.close_window_of("c03");
        sites.update_to("3");
        assert_eq!(sites.versions_and_passwords(), "3/0 3/0 2/0");
        sites.update_to(later);
        assert_eq!(sites.roll_back(0, false).unwrap().0.package, "shop@3");
        sites.step();
        sites.step();
        assert_eq!(sites.versions_and_passwords(), "3/0 3/0 2/0", "after version {later}");
        sites.come_to_rest();
        assert_eq!(sites.versions_and_passwords(), "3/0 3/0 2/0", "after version {later}");
    }
}
