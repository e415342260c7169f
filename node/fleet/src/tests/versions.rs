//! Rows name the versions that hosts report, whatever the spec asks for.

use crate::testing::{Fleet, shop};
use api::v1;
use model::{Application, Caller, Command, Phase, Report, Revision};
use node_core::testing::{application, digest, draft, image, name};

impl Fleet {
    /// The versions that the first row of a list runs. Jobs and targets are those of `c01`.
    fn versions(&self, kind: &str) -> String {
        let asked = v1::ListFleetRequest { kind: kind.to_owned(), ..Default::default() };
        let row = self.view().list(&asked).unwrap().rows.remove(0);
        let all = row.running.iter().map(|(version, jobs)| format!("{version}={jobs}"));
        all.collect::<Vec<_>>().join(" ")
    }

    /// Stores a version of the package and deploys it. Returns the revision of the spec before.
    fn update_to(&mut self, version: &str, content: u8) -> Revision {
        let own = Application { version: format!("{version}.0"), ..application(digest(content)) };
        self.deploy_package(version, draft("shop"), own)
    }

    /// Deploys a Compose project whose service has the image `box:TAG`.
    fn update_project(&mut self, tag: &str, content: u8) -> Revision {
        let (mut package, names) = (draft("shop"), format!(r#"{{"web": "box:{tag}"}}"#));
        package.annotations.insert("muster/compose-images".to_owned(), names);
        let before = self.deploy_package(
            &format!("compose-{content:012}"),
            package,
            application(digest(content)),
        );
        (0..4).for_each(|_| self.settle(|_| false));
        before
    }

    fn deploy_package(&mut self, version: &str, draft: model::Draft, own: Application) -> Revision {
        let before = self.state.deployment(&self.tenant, &name("shop")).unwrap().workload_revision;
        self.user(Command::ApplyPackage {
            catalog: Default::default(),
            tenant: name("acme"),
            draft,
            version: version.to_owned(),
            applications: vec![own],
        });
        let mut command = shop(version);
        let Command::ApplyDeployment { spec, .. } = &mut command else { unreachable!() };
        version.clone_into(&mut spec.version);
        self.user(command);
        before
    }

    /// Lets the host of `c01` report a spec and its image.
    fn report_spec(&mut self, phase: Phase, spec_revision: Revision, content: u8) {
        let (tenant, host) = (self.tenant.clone(), name("h01"));
        let (key, job) = self.state.jobs_on(&tenant, &host).next().unwrap();
        let report = Report {
            key: key.clone(),
            assignment: job.placements[0].assignment,
            order: job.placements[0].scheduled.revision,
            phase,
            spec_revision,
            image: digest(content),
            restarts: 0,
            data_left_behind: false,
            still_ready: false.into(),
            ready_on_other_ports: false.into(),
            download: None.into(),
            completed: false.into(),
            error: None,
        };
        let first = self.state.next_report(&tenant, &host);
        self.must(
            Caller::Agent { tenant: tenant.clone(), host: host.clone() },
            Command::ReportJobs { tenant, host, first, items: vec![report] },
        );
    }
}

#[test]
fn an_update_counts_only_where_it_has_started() {
    let mut fleet = Fleet::running();
    assert_eq!(fleet.versions("deployments"), "shop@1=12");
    let before = fleet.update_to("2", 1);
    assert_eq!(fleet.versions("deployments"), "shop@1=12");
    fleet.settle(|_| false);
    assert_eq!(fleet.versions("deployments"), "shop@1=10 shop@2=2");
    assert_eq!([fleet.versions("targets"), fleet.versions("jobs")], ["shop@2=1", "2.0=1"]);

    let newest = fleet.state.deployment(&fleet.tenant, &name("shop")).unwrap().workload_revision;
    fleet.report_spec(Phase::Failing, newest, 1);
    assert_eq!(fleet.versions("jobs"), "");
    // The host has returned to the version before.
    fleet.report_spec(Phase::Failed, before, 1);
    assert_eq!([fleet.versions("targets"), fleet.versions("jobs")], ["shop@1=1", "1=1"]);
    assert_eq!(fleet.versions("deployments"), "shop@1=11 shop@2=1");
}

#[test]
fn a_version_from_before_the_last_rollout_is_named_only_if_it_is_certain() {
    let mut fleet = Fleet::running();
    fleet.must(Caller::Node(model::NodeId(1)), image("acme", digest(2)));
    let [first, second, _] = [("2", 1), ("3", 2), ("4", 2)].map(|(version, content)| {
        let before = fleet.update_to(version, content);
        (0..4).for_each(|_| fleet.settle(|_| false));
        before
    });
    assert_eq!(fleet.versions("deployments"), "shop@4=12");
    fleet.report_spec(Phase::Downloading, first, 1);
    assert_eq!(fleet.versions("deployments"), "shop@1=1 shop@4=11");
    assert_eq!(fleet.versions("jobs"), "1=1");
    // Two packages had this image at that revision.
    fleet.report_spec(Phase::Downloading, second, 1);
    assert_eq!(fleet.versions("deployments"), "=1 shop@4=11");
}

#[test]
fn a_compose_job_runs_another_version_only_if_it_is_behind() {
    for (tag, behind) in [("2.6", "2.5=1"), ("2.5", "=1")] {
        let mut fleet = Fleet::running();
        for content in [2, 3] {
            fleet.must(Caller::Node(model::NodeId(1)), image("acme", digest(content)));
        }
        fleet.update_project("2.5", 2);
        assert_eq!(fleet.versions("jobs"), "2.5=1");
        let before = fleet.update_project(tag, 3);
        assert_eq!(fleet.versions("jobs"), format!("{tag}=1"));
        fleet.report_spec(Phase::Downloading, before, 2);
        assert_eq!(fleet.versions("jobs"), behind);
    }
}
