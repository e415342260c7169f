//! A site whose host has restored the version before an update is not down.

use crate::testing::{Fleet, shop};
use api::v1::{self, Health};
use model::{AlertSeverity, Caller, Command, JobError, OnFailure, Phase, Report, Revision};
use node_core::testing::name;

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
