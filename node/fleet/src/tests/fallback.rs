//! A site whose host has restored the version before an update is not down.

use super::plans::connect;
use crate::testing::{Fleet, shop};
use api::v1::{self, Health};
use model::{AlertSeverity, Caller, Command, JobError, OnFailure, Phase, Report, Revision};
use node_core::testing::{deployment, digest, name, package, spec};

impl Fleet {
    /// Begins an update, and lets its first wave run. Returns the revision of the spec before.
    fn begin_update(&mut self, on_failure: OnFailure) -> Revision {
        let before = self.state.deployment(&self.tenant, &name("shop")).unwrap().workload_revision;
        let mut update = shop("two");
        let Command::ApplyDeployment { spec, .. } = &mut update else { unreachable!() };
        spec.strategy.on_failure.0 = on_failure;
        self.user(update);
        self.settle(|_| false);
        before
    }

    /// Lets the host of `c01` report that it has returned to a spec.
    fn fall_back(&mut self, spec_revision: Revision, is_ready: bool) {
        let (tenant, host) = (self.tenant.clone(), name("h01"));
        let (key, job) = self.state.jobs_on(&tenant, &host).next().unwrap();
        let (reason, text) = ("CRASHED".to_owned(), "exit code 1".to_owned());
        let report = Report {
            key: key.clone(),
            assignment: job.placements[0].assignment,
            order: job.placements[0].scheduled.revision,
            phase: Phase::Failed,
            spec_revision,
            image: job.workload.image,
            restarts: 3,
            data_left_behind: false,
            still_ready: is_ready.into(),
            ready_on_other_ports: false.into(),
            download: None.into(),
            completed: false.into(),
            error: Some(JobError { reason, text, retryable: false, attempt: 3 }),
        };
        let first = self.state.next_report(&tenant, &host);
        let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
        self.must(
            caller,
            Command::ReportJobs { tenant: tenant.clone(), host, first, items: vec![report] },
        );
        self.must(Caller::System, Command::AdvanceRollout { tenant, deployment: name("shop") });
    }

    /// Gives `c01` the orders of a version with a group of these applications. A failure pauses the update.
    fn order_group(&mut self, version: &str, members: [&str; 2]) {
        let mut command = package("acme", "shop", digest(1));
        let Command::ApplyPackage { version: stored, applications, .. } = &mut command else {
            unreachable!()
        };
        *stored = version.to_owned();
        let mut template = applications.remove(0);
        template.process.group.0 = Some(name("shop"));
        applications.extend(
            members.map(|member| model::Application { name: name(member), ..template.clone() }),
        );
        self.user(command);
        let mut wanted =
            model::DeploymentSpec { version: version.to_owned(), ..spec("shop", "c01") };
        wanted.strategy.on_failure.0 = OnFailure::Pause;
        self.user(deployment("acme", "shop", wanted));
        for _ in 0..3 {
            self.let_pass(1);
            let keys = model::expected_jobs(&self.state, &self.tenant, &name("shop"));
            self.must(Caller::System, Command::SyncJobs { keys });
            let plan = planner::place(&self.state, &self.tenant, &name("c01"));
            plan.commands.into_iter().for_each(|command| self.must(Caller::System, command));
        }
    }

    fn let_pass(&mut self, ms: u64) {
        let tenant = self.tenant.clone();
        self.now = self.now.plus_ms(ms);
        self.must(Caller::System, Command::AdvanceTime { tenant: tenant.clone() });
        self.must(Caller::System, Command::AdvanceRollout { tenant, deployment: name("shop") });
    }

    /// Lets the host of `c01` report on the order of one application, with the error that an agent gives in this phase.
    fn report_member(&mut self, application: &str, phase: Phase, is_ready: bool) {
        let (tenant, host) = (self.tenant.clone(), name("h01"));
        let jobs = Vec::from_iter(self.state.jobs_on(&tenant, &host));
        let (key, job) =
            jobs.into_iter().find(|(key, _)| key.application.as_str() == application).unwrap();
        let copy = &job.placements[0];
        let (reason, attempt) =
            if phase == Phase::Failed { ("CRASHED", 3) } else { ("WAITING", 0) };
        let (reason, text) = (reason.to_owned(), "as the test says".to_owned());
        let error = JobError { reason, text, retryable: attempt == 0, attempt };
        let report = Report {
            key: key.clone(),
            assignment: copy.assignment,
            order: copy.scheduled.revision,
            phase,
            spec_revision: copy.scheduled.workload.spec_revision,
            image: copy.scheduled.workload.image,
            restarts: 0,
            data_left_behind: false,
            still_ready: is_ready.into(),
            ready_on_other_ports: false.into(),
            download: None.into(),
            completed: false.into(),
            error: (phase != Phase::Running).then_some(error),
        };
        let first = self.state.next_report(&tenant, &host);
        let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
        self.must(caller, Command::ReportJobs { tenant, host, first, items: vec![report] });
    }

    /// The first row of a list. Clusters, targets and jobs are those of `c01`.
    fn first_row(&self, kind: &str) -> v1::FleetRow {
        let asked = v1::ListFleetRequest { kind: kind.to_owned(), ..Default::default() };
        self.view().list(&asked).unwrap().rows.remove(0)
    }

    fn assert_site(&self, health: Health, running: u64) {
        for kind in ["clusters", "targets", "jobs"] {
            assert_eq!(self.first_row(kind).health(), health, "{kind}");
        }
        assert_eq!(self.first_row("targets").ready, Some(running));
        let earlier = self.view().summary(None).jobs.unwrap().running_earlier;
        assert_eq!(earlier.unwrap_or(0), running);
    }
}

#[test]
fn a_site_that_falls_back_in_a_wave_runs_and_its_wave_has_failed() {
    for (on_failure, health) in
        [(OnFailure::Pause, Health::Degraded), (OnFailure::Rollback, Health::Failing)]
    {
        let mut fleet = Fleet::running();
        let before = fleet.begin_update(on_failure);
        fleet.fall_back(before, true);
        fleet.assert_site(Health::Degraded, 1);
        assert_eq!(fleet.first_row("deployments").health(), health, "{on_failure:?}");
        let row = fleet.first_row("deployments");
        assert!(row.detail.contains("partitions running"), "programs see the stored text");
        let running = format!("{} of 12 replicas running", row.ready());
        assert!(row.shown_detail().ends_with(&running), "{row:?}");
        assert_eq!(fleet.report().waves[0].result, "failed");
    }
}

#[test]
fn a_site_that_falls_back_after_the_rollout_runs_only_while_it_is_ready_and_in_contact() {
    let mut fleet = Fleet::running();
    let before = fleet.begin_update(OnFailure::Rollback);
    (0..3).for_each(|_| fleet.settle(|_| false));
    let severities = |fleet: &Fleet| {
        Vec::from_iter(
            fleet.view().causes().present.into_values().flatten().map(|case| case.severity),
        )
    };
    fleet.fall_back(before, true);
    fleet.assert_site(Health::Degraded, 1);
    let row = fleet.first_row("deployments");
    assert_eq!((row.health(), row.ready), (Health::Degraded, Some(12)));
    assert_eq!(fleet.present_problems()[0].text, "exit code 1; the earlier version runs");
    assert_eq!(severities(&fleet), [AlertSeverity::Warning]);

    fleet.fall_back(before, false);
    fleet.assert_site(Health::Failing, 0);
    assert_eq!(severities(&fleet), [AlertSeverity::Critical]);

    fleet.fall_back(before, true);
    fleet.lose("h01", 0);
    fleet.assert_site(Health::Lost, 0);
}

/// A fleet whose site runs `store` and `web`, and has the orders of an update to these applications.
fn updating_group(members: [&str; 2]) -> Fleet {
    let mut fleet = Fleet::connected();
    connect(&mut fleet, 1);
    fleet.order_group("2", ["store", "web"]);
    fleet.report_member("store", Phase::Running, false);
    fleet.report_member("web", Phase::Running, false);
    fleet.let_pass(11_000);
    fleet.order_group("3", members);
    fleet
}

/// The health of the site, and the number of its two jobs that count as running.
fn group_site(fleet: &Fleet) -> (Health, u64) {
    let row = fleet.first_row("targets");
    assert_eq!(row.total(), 2);
    for kind in ["clusters", "deployments"] {
        assert_eq!(fleet.first_row(kind).health(), row.health(), "{kind}");
    }
    (row.health(), row.ready())
}

#[test]
fn copies_on_standby_serve_for_renamed_applications_while_they_are_ready() {
    let mut fleet = updating_group(["db", "front"]);
    fleet.report_member("store", Phase::Stopping, true);
    fleet.report_member("web", Phase::Stopping, true);
    fleet.report_member("db", Phase::Failed, false);
    fleet.report_member("front", Phase::Accepted, false);
    fleet.let_pass(61_000);
    assert_eq!(group_site(&fleet), (Health::Degraded, 2));
    let cases = fleet.view().causes().present.into_values().flatten();
    for case in cases.filter(|case| case.problem.starts_with("jobs/")) {
        assert_eq!(case.severity, AlertSeverity::Warning, "{}", case.problem);
    }

    fleet.report_member("store", Phase::Stopping, false);
    assert_eq!(group_site(&fleet), (Health::Failing, 1));
}

#[test]
fn a_copy_on_standby_does_not_serve_for_an_application_of_its_own_version() {
    let mut fleet = updating_group(["db", "web"]);
    fleet.report_member("store", Phase::Stopping, true);
    fleet.report_member("db", Phase::Accepted, false);
    fleet.report_member("web", Phase::Failed, false);
    fleet.let_pass(61_000);
    assert_eq!(group_site(&fleet), (Health::Failing, 1));
}

#[test]
fn a_wait_says_that_the_earlier_version_keeps_running_only_if_it_is_ready() {
    for is_ready in [true, false] {
        let mut fleet = Fleet::running();
        let before = fleet.begin_update(OnFailure::Rollback);
        fleet.fall_back(before, is_ready);
        let row = fleet.state.deployment(&fleet.tenant, &name("shop")).unwrap();
        let change = v1::AwaitedChange { goal: v1::WaitGoal::Run.into(), ..Default::default() };
        let text = fleet.view().judge(row, None, &change).verdict.unwrap().text;
        let runs = fleet.first_row("deployments").ready() == 12;
        assert!(text.contains("rolled back") && (is_ready || !runs), "{text}");
        assert_eq!(text.contains("keeps running"), runs, "{text}");
    }
}
