//! Jobs that keep failing and links that keep breaking, from the reports to the problems and the rollout.

use crate::testing::{Fleet, shop};
use api::v1::{self, Health};
use model::{Caller, Command, JobError, NodeId, Phase, Report, RolloutPhase};
use node_core::testing::{digest, name};

const MINUTE_MS: u64 = 60_000;

/// The phases that an agent reports, each with the reason and attempt of its error.
type Reports<'a> = &'a [(Phase, Option<(&'a str, u32)>)];

const CRASH: Reports<'_> = &[
    (Phase::Failing, Some(("CRASHED", 1))),
    (Phase::Running, Some(("CRASHED", 1))),
    (Phase::Running, None),
];

impl Fleet {
    /// Lets the job of c01 report after a pause, and waits for the anti-flap time.
    fn play(&mut self, pause_ms: u64, reports: Reports<'_>) {
        self.now = self.now.plus_ms(pause_ms);
        let (tenant, host, cluster) = (name("acme"), name("h01"), name("c01"));
        let (key, job) = self.state.jobs_in(&tenant, &cluster).next().unwrap();
        let copy = &job.placements[0];
        let report = |&(phase, error): &(Phase, Option<(&str, u32)>)| Report {
            key: key.clone(),
            assignment: copy.assignment,
            order: copy.scheduled.revision,
            phase,
            spec_revision: copy.scheduled.workload.spec_revision,
            image: copy.scheduled.workload.image,
            restarts: 0,
            data_left_behind: false,
            still_ready: false.into(),
            ready_on_other_ports: false.into(),
            download: None.into(),
            completed: false.into(),
            error: error.map(|(reason, attempt)| JobError {
                reason: reason.to_owned(),
                text: "it broke; next attempt in 1.0 s".to_owned(),
                retryable: true,
                attempt,
            }),
        };
        let items: Vec<_> = reports.iter().map(report).collect();
        let first = self.state.next_report(&tenant, &host);
        let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
        self.must(caller, Command::ReportJobs { tenant: tenant.clone(), host, first, items });
        self.now = self.now.plus_ms(11_000);
        self.must(Caller::System, Command::AdvanceTime { tenant });
    }

    fn crash_thrice(&mut self) {
        (0..3).for_each(|_| self.play(2 * MINUTE_MS, CRASH));
    }

    fn reconnect(&mut self) {
        let (tenant, host) = (name("acme"), name("h01"));
        let profile = Box::new(self.state.host(&tenant, &host).unwrap().profile());
        let (node, agent_key) = (NodeId(1), digest(1));
        self.must(
            Caller::Node(node),
            Command::ConnectHost { tenant, host, node, agent_key, profile },
        );
    }

    pub(super) fn present_problems(&self) -> Vec<v1::Problem> {
        self.view().summary(None).problems
    }

    fn rollout_phase(&self) -> Option<RolloutPhase> {
        let row = self.state.deployment(&self.tenant, &name("shop")).unwrap();
        row.rollout.as_ref().map(|rollout| rollout.phase)
    }

    fn advance_rollout(&mut self) {
        let command = Command::AdvanceRollout { tenant: name("acme"), deployment: name("shop") };
        self.must(Caller::System, command);
    }
}

#[test]
fn each_kind_of_failure_is_a_problem_until_it_has_stayed_away() {
    use Phase::{Failing, Running, Starting, Stopping};
    let unready = (Starting, Some(("UNREADY", 0)));
    let kinds: [(&str, Reports<'_>); 5] = [
        ("keeps crashing", CRASH),
        ("keeps running out of memory", &[(Failing, Some(("OOM", 1))), (Running, None)]),
        ("keeps failing its readiness check", &[unready, (Running, None)]),
        (
            "keeps failing its health check",
            &[(Stopping, None), (Failing, Some(("UNHEALTHY", 1))), unready, (Running, None)],
        ),
        (
            "keeps failing its health check",
            &[unready, (Stopping, None), (Failing, Some(("UNHEALTHY", 1))), (Running, None)],
        ),
    ];
    for (verb, reports) in kinds {
        let mut fleet = Fleet::running();
        let began = fleet.now.plus_ms(10 * MINUTE_MS);
        (0..2).for_each(|_| fleet.play(10 * MINUTE_MS, reports));
        assert!(fleet.present_problems().is_empty(), "{verb}");
        fleet.play(10 * MINUTE_MS, reports);
        fleet.now = fleet.now.plus_ms(30 * MINUTE_MS);
        let [problem] = &fleet.present_problems()[..] else { panic!("{verb}") };
        assert_eq!(problem.title, format!("shop 1 {verb} on c01"));
        let asked = v1::ListFleetRequest { kind: "deployments".into(), ..Default::default() };
        let detail = fleet.view().list(&asked).unwrap().rows.remove(0).detail;
        assert!(detail.ends_with(&format!("keeps failing with {}", problem.reason)), "{detail}");
        assert_eq!(problem.text, "it broke (3 times so far)");
        assert_eq!(
            (problem.health(), problem.since),
            (Health::Degraded, api::convert::time_to_proto(began))
        );
        assert_eq!(problem.examples[0].last_failure.as_ref().unwrap().count, 3);
        assert_eq!(fleet.view().of_clusters()[0].1, Health::Degraded);
        fleet.now = fleet.now.plus_ms(MINUTE_MS);
        assert!(fleet.present_problems().is_empty(), "{verb}");
    }
}

#[test]
fn health_is_steady_unless_the_job_stays_down() {
    let mut fleet = Fleet::running();
    fleet.crash_thrice();
    fleet.play(MINUTE_MS, &CRASH[..1]);
    assert_eq!(fleet.present_problems()[0].health(), Health::Degraded);
    fleet.now = fleet.now.plus_ms(MINUTE_MS);
    assert_eq!(fleet.present_problems()[0].health(), Health::Failing);
}

#[test]
fn reboots_restarts_and_a_slow_start_do_not_add_up() {
    use Phase::{Failing, Running, Starting, Stopping};
    let mut fleet = Fleet::running();
    for _ in 0..3 {
        fleet.reconnect();
        let (reboot, too_early) = (Some(("GUARD_LOST", 1)), Some(("CRASHED", 2)));
        fleet.play(MINUTE_MS, &[(Running, reboot), (Failing, too_early), (Running, None)]);
        fleet.play(
            MINUTE_MS,
            &[(Stopping, None), (Starting, Some(("UNREADY", 0))), (Running, None)],
        );
    }
    let starts = [1, 2, 3, 4].map(|attempt| (Failing, Some(("CRASHED", attempt))));
    fleet.play(MINUTE_MS, &[&starts[..], &[(Running, None)]].concat());
    assert_eq!(fleet.present_problems(), []);
}

#[test]
fn crashes_count_when_a_host_returns_and_do_not_end_while_it_is_away() {
    let mut fleet = Fleet::running();
    fleet.lose("h01", 0);
    fleet.reconnect();
    fleet.play(0, &CRASH.repeat(5));
    assert_eq!(fleet.present_problems()[0].text, "it broke (5 times so far)");
    fleet.lose("h01", 0);
    fleet.now = fleet.now.plus_ms(120 * MINUTE_MS);
    assert_eq!(fleet.view().causes().hidden("jobs/shop/web/CRASHED").count(), 1);
}

#[test]
fn rollout_halts_for_new_crashes_in_an_earlier_wave_also_after_a_failed_correction() {
    let mut fleet = Fleet::running();
    for mode in ["two", "three"] {
        fleet.user(shop(mode));
        fleet.settle(|_| false);
        fleet.crash_thrice();
        fleet.advance_rollout();
        assert_eq!(fleet.rollout_phase(), Some(RolloutPhase::Held), "{mode}");
        fleet.settle(|_| false);
        let [problem] = &fleet.present_problems()[..] else { panic!("{mode}") };
        assert!(
            problem.text.ends_with("has failed 3 times since the update: CRASHED: it broke"),
            "{problem:?}"
        );
    }
}

#[test]
fn rollout_goes_on_after_late_reports_or_crashes_on_one_of_many_clusters() {
    let late = CRASH.repeat(3);
    for (wave, times, reports) in [(2, 1, &late[..]), (11, 3, CRASH)] {
        let (mut fleet, mut update) = (Fleet::running(), shop("two"));
        let Command::ApplyDeployment { spec, .. } = &mut update else { unreachable!() };
        spec.strategy.waves.0 =
            vec![model::Wave::new(model::WaveClusters::Count(wave), 60 * MINUTE_MS)];
        fleet.user(update);
        fleet.settle(|_| false);
        (0..times).for_each(|_| fleet.play(2 * MINUTE_MS, reports));
        fleet.advance_rollout();
        assert!(matches!(fleet.rollout_phase(), Some(RolloutPhase::Soaking(_))), "{reports:?}");
        assert_eq!(fleet.present_problems()[0].health(), Health::Degraded);
    }
}

const UNREADY: Reports<'_> = &[(Phase::Starting, Some(("UNREADY", 0)))];
const READY: Reports<'_> = &[(Phase::Running, None)];

impl Fleet {
    /// A fleet whose first wave has this many clusters, and is watched for a day.
    fn soaking(clusters: u32, on_failure: model::OnFailure) -> Self {
        let (mut fleet, mut update) = (Self::running(), shop("two"));
        let Command::ApplyDeployment { spec, .. } = &mut update else { unreachable!() };
        let clusters = model::WaveClusters::Count(clusters);
        spec.strategy.waves.0 = vec![model::Wave::new(clusters, 24 * 60 * MINUTE_MS)];
        spec.strategy.on_failure.0 = on_failure;
        fleet.user(update);
        fleet.settle(|_| false);
        fleet
    }

    /// Lets the job of c01 go down after two hours, and return. The rollout takes a step after each.
    fn interrupt(&mut self, down: Reports<'_>) {
        for (pause_ms, reports) in [(120 * MINUTE_MS, down), (0, READY)] {
            self.play(pause_ms, reports);
            self.advance_rollout();
        }
    }

    fn is_soaking(&self) -> bool {
        matches!(self.rollout_phase(), Some(RolloutPhase::Soaking(_)))
    }
}

#[test]
fn flapping_probe_fails_the_update() {
    let mut fleet = Fleet::soaking(10, model::OnFailure::Rollback);
    (0..2).for_each(|_| fleet.interrupt(UNREADY));
    assert!(fleet.is_soaking());
    fleet.interrupt(UNREADY);
    assert_eq!(fleet.rollout_phase(), Some(RolloutPhase::Held));
}

#[test]
fn large_wave_neither_fails_nor_waits_for_one_flapping_cluster() {
    let mut fleet = Fleet::soaking(11, model::OnFailure::Rollback);
    (0..3).for_each(|_| fleet.interrupt(UNREADY));
    let soaking = fleet.rollout_phase();
    fleet.interrupt(UNREADY);
    assert!(fleet.is_soaking() && fleet.rollout_phase() == soaking);
}

#[test]
fn reboots_restarts_and_lost_contact_are_no_flapping() {
    let mut fleet = Fleet::soaking(10, model::OnFailure::Rollback);
    for _ in 0..3 {
        fleet.interrupt(&[(Phase::Stopping, None), UNREADY[0]]);
        for first_report in [&[(Phase::Starting, Some(("GUARD_LOST", 1)))][..], UNREADY] {
            fleet.lose("h01", 0);
            fleet.reconnect();
            fleet.interrupt(first_report);
        }
    }
    assert!(fleet.is_soaking());
}

#[test]
fn resumed_update_no_longer_waits_for_the_flapping_cluster() {
    let mut fleet = Fleet::soaking(10, model::OnFailure::Pause);
    (0..3).for_each(|_| fleet.interrupt(UNREADY));
    assert_eq!(fleet.rollout_phase(), Some(RolloutPhase::Paused));
    fleet.user(Command::PauseRollout {
        tenant: name("acme"),
        deployment: name("shop"),
        paused: false,
    });
    fleet.advance_rollout();
    fleet.interrupt(UNREADY);
    assert!(fleet.is_soaking());
}

#[test]
fn rollout_goes_on_if_the_job_crashed_as_often_before() {
    let mut fleet = Fleet::running();
    fleet.crash_thrice();
    fleet.user(shop("two"));
    fleet.settle(|_| false);
    fleet.play(2 * MINUTE_MS, CRASH);
    let keys = Vec::from_iter(fleet.view().causes().present.into_keys());
    assert_eq!(keys, ["jobs/shop/web/CRASHED"], "its first crash brings the problem back");
    fleet.crash_thrice();
    (0..3).for_each(|_| fleet.settle(|_| false));
    assert_eq!(fleet.rollout_phase(), None);
    assert_eq!(fleet.present_problems()[0].rollback_to, None);
}

#[test]
fn problem_names_the_finished_update_and_ends_with_its_rollback() {
    let mut fleet = Fleet::running();
    fleet.user(shop("two"));
    (0..4).for_each(|_| fleet.settle(|_| false));
    fleet.crash_thrice();
    let mut restart = shop("two");
    let Command::ApplyDeployment { spec, .. } = &mut restart else { unreachable!() };
    spec.restarts.0 = 1;
    fleet.user(restart);
    (0..4).for_each(|_| fleet.settle(|_| false));
    fleet.play(MINUTE_MS, CRASH);
    let problem = fleet.present_problems().remove(0);
    let text = "it broke (4 times so far). This began after the update to shop@1 (generation 3); \
        `muster rollback shop` takes it back.";
    assert_eq!((problem.text.as_str(), problem.rollback_to), (text, Some(1)));
    fleet.user(shop("one"));
    (0..4).for_each(|_| fleet.settle(|_| false));
    assert_eq!(fleet.present_problems(), []);
}

#[test]
fn problem_names_the_update_after_which_a_job_no_longer_starts() {
    let mut fleet = Fleet::running();
    fleet.user(shop("two"));
    (0..4).for_each(|_| fleet.settle(|_| false));
    let starts = [1, 2, 3].map(|attempt| (Phase::Failing, Some(("CRASHED", attempt))));
    fleet.play(MINUTE_MS, &starts);
    assert_eq!(fleet.present_problems()[0].rollback_to, Some(1));
}

#[test]
fn flapping_link_is_one_case_from_its_first_outage() {
    let mut fleet = Fleet::running();
    let began = fleet.now.plus_ms(5 * MINUTE_MS);
    for _ in 0..3 {
        assert_eq!(fleet.present_problems(), []);
        fleet.lose("h01", 5 * MINUTE_MS);
        fleet.reconnect();
    }
    let problem = fleet.present_problems().remove(0);
    assert_eq!(problem.title, "Host h01 keeps losing contact");
    assert_eq!(problem.since, api::convert::time_to_proto(began));
    fleet.lose("h01", 5 * MINUTE_MS);
    assert!(fleet.view().causes().present.contains_key("hosts/flapping"));
    fleet.now = fleet.now.plus_ms(16 * MINUTE_MS);
    assert_eq!(fleet.view().causes().hidden("hosts/flapping").count(), 1);
    fleet.reconnect();
    assert_eq!(fleet.present_problems(), []);
}

#[test]
fn a_problem_is_as_old_as_its_present_failure() {
    let mut fleet = Fleet::running();
    fleet.play(600 * MINUTE_MS, CRASH);
    let failed_at = fleet.now.plus_ms(600 * MINUTE_MS);
    fleet.play(600 * MINUTE_MS, &[(Phase::Failing, Some(("CRASHED", 1)))]);
    fleet.play(MINUTE_MS, &[(Phase::Starting, None), (Phase::Failing, Some(("CRASHED", 2)))]);
    assert_eq!(fleet.present_problems()[0].since, api::convert::time_to_proto(failed_at));
}

#[test]
fn only_replica_is_critical_also_between_its_crashes() {
    let mut fleet = Fleet::running();
    fleet.crash_thrice();
    let cases = fleet.view().causes().present.into_values().flatten();
    let found: Vec<_> = cases.map(|case| (case.health, case.severity)).collect();
    assert_eq!(found, [(model::AlertHealth::Degraded, model::AlertSeverity::Critical)]);
}

#[test]
fn running_chart_that_misses_the_mirror_is_a_problem() {
    let mut fleet = Fleet::running();
    fleet.play(MINUTE_MS, &[(Phase::Running, Some((model::NO_MIRROR, 0)))]);
    let problems = fleet.view().summary(None).problems;
    let [problem] = &problems[..] else { panic!("{problems:?}") };
    assert_eq!(problem.title, "shop 1 does not use the mirror on c01");
    assert_eq!(problem.health(), Health::Degraded);
}
