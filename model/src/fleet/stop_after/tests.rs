//! Each way to another copy waits for `stopAfter`.

use super::*;
use crate::{
    AgentCapabilities, Caller, ClusterSpec, Command, DeploymentSpec, Digest, Draft, DriverKind,
    FEATURE_LEVEL_MAX, HostProfile, JobAssignment, JobKey, NodeId, Phase, Rejection, Report,
    Resources, Revision, Slot, Stamp, Targets, Timestamp, TokenKind, invariants, is_evictable,
};
use std::collections::BTreeMap;

const HOUR_MS: u64 = 3_600_000;

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn draft(text: &str) -> Draft {
    let (labels, annotations) = Default::default();
    Draft { name: name(text), labels, annotations, if_revision: None }
}

fn key() -> JobKey {
    JobKey {
        tenant: name("acme"),
        deployment: name("shop"),
        cluster: name("north"),
        application: name("web"),
        slot: Slot::Partition(0),
    }
}

fn application(stop_after_ms: u64) -> Application {
    let mut application = Application {
        name: name("web"),
        version: "1.0".to_owned(),
        driver: DriverKind::Exec,
        num_partitions: 1,
        artifacts: BTreeMap::from([(name("main"), Digest([7; 32]))]),
        limits: Resources { cpu_millis: 100, memory_bytes: 64 << 20 },
        on_disconnect: OnDisconnect::Stop,
        stop_grace_ms: 2_000,
        env: BTreeMap::new(),
        zones: Vec::new(),
        serving: Default::default(),
        process: Default::default(),
    };
    application.process.stop_after_ms.0 = stop_after_ms;
    application
}

/// A cluster whose only host has one `stop` job.
struct Site(State);

impl Site {
    fn new(stop_after_ms: u64) -> Self {
        let mut site = Self(State::default());
        site.0.globals.feature_level = FEATURE_LEVEL_MAX;
        site.must(Command::ApplyNode {
            id: NodeId(1),
            peer_addr: "127.0.0.1:7401".to_owned(),
            client_addr: "127.0.0.1:7400".to_owned(),
            feature_level_max: FEATURE_LEVEL_MAX,
        });
        site.must(Command::ApplyTenant { draft: draft("acme"), display_name: "Acme".to_owned() });
        site.must(Command::CreateToken {
            id: name("join"),
            kind: TokenKind::Agent { rules: Default::default(), tenant: name("acme") },
            secret_hash: "ab".repeat(32),
            expires_at: Timestamp(2 * HOUR_MS),
            uses: 5,
        });
        site.join(1).unwrap();
        site.connect();
        let spec = ClusterSpec::of([name("edge")].into());
        site.must(Command::ApplyCluster { tenant: name("acme"), draft: draft("north"), spec });
        site.must(Command::RegisterImage {
            tenant: name("acme"),
            digest: Digest([7; 32]),
            size_bytes: 4 << 20,
            application: Box::new(application(0)),
            parts: Default::default(),
        });
        site.deploy(stop_after_ms);
        let seen = site.0.jobs.get(&key()).unwrap().revision;
        site.must(Command::AssignJobs {
            items: vec![JobAssignment { key: key(), host: name("edge"), seen }],
        });
        assert!(site.copy().is_some());
        site
    }

    fn apply(&mut self, command: Command) -> Result<(), Rejection> {
        let stamp = Stamp {
            time: Timestamp(HOUR_MS),
            feature_level: FEATURE_LEVEL_MAX,
            caller: Caller::System,
            request_id: None,
        };
        let result = self.0.apply(&stamp, &command).outcome.result;
        assert!(invariants::check(&self.0).is_empty(), "after {command:?}");
        result.map(|_| ())
    }

    fn must(&mut self, command: Command) {
        self.apply(command).unwrap();
    }

    fn join(&mut self, machine: u8) -> Result<(), Rejection> {
        self.apply(Command::UseToken {
            id: name("join"),
            secret_hash: "ab".repeat(32),
            host: Some(name("edge")),
            key: Digest([machine; 32]),
            machine: Default::default(),
        })
    }

    fn connect(&mut self) {
        let profile = HostProfile {
            capacity: Resources { cpu_millis: 4_000, memory_bytes: 8 << 30 },
            drivers: [DriverKind::Exec].into(),
            fenced: true,
            agent: AgentCapabilities { feature_level: FEATURE_LEVEL_MAX, ..Default::default() }
                .into(),
            ..HostProfile::default()
        };
        self.must(Command::ConnectHost {
            tenant: name("acme"),
            host: name("edge"),
            node: NodeId(1),
            agent_key: Digest([1; 32]),
            profile: Box::new(profile),
        });
    }

    fn lose(&mut self) {
        let (tenant, host) = (name("acme"), name("edge"));
        let session = self.0.host(&tenant, &host).unwrap().contact.session();
        self.must(Command::LoseHost { tenant, host, session, lease_ms: Default::default() });
    }

    fn deploy(&mut self, stop_after_ms: u64) {
        let version = stop_after_ms.to_string();
        self.must(Command::ApplyPackage {
            catalog: Default::default(),
            tenant: name("acme"),
            draft: draft("shop"),
            version: version.clone(),
            applications: vec![application(stop_after_ms)],
        });
        let spec = Box::new(DeploymentSpec::new(
            name("shop"),
            version,
            Targets::Clusters([name("north")].into()),
        ));
        self.must(Command::ApplyDeployment { tenant: name("acme"), draft: draft("shop"), spec });
        self.sync();
    }

    fn sync(&mut self) {
        self.must(Command::SyncJobs { keys: vec![key()] });
    }

    fn report(&mut self, spec_revision: Revision) {
        let (tenant, host, copy) = (name("acme"), name("edge"), self.copy().unwrap());
        let items = vec![Report {
            key: key(),
            assignment: copy.assignment,
            order: copy.scheduled.revision,
            phase: Phase::Running,
            spec_revision,
            image: copy.scheduled.workload.image,
            restarts: 0,
            data_left_behind: false,
            still_ready: false.into(),
            ready_on_other_ports: false.into(),
            download: None.into(),
            completed: false.into(),
            error: None,
        }];
        let first = self.0.next_report(&tenant, &host);
        self.must(Command::ReportJobs { tenant, host, first, items });
    }

    fn copy(&self) -> Option<&Placement> {
        self.0.jobs.get(&key())?.placements.first()
    }

    fn is_evictable(&self) -> bool {
        is_evictable(&self.0, &name("acme"), self.copy().unwrap())
    }

    fn wait(&self) -> StopWait {
        self.0.next_stop_wait(&name("acme"), &name("edge")).unwrap()
    }

    fn end_wait(&mut self) {
        let wait = Box::new(self.wait());
        self.must(Command::EndStopWait(wait));
    }
}

#[test]
fn a_job_without_stop_after_is_evicted_at_the_loss() {
    let mut site = Site::new(0);
    site.lose();
    assert!(site.is_evictable());
}

#[test]
fn eviction_and_another_machine_wait_for_the_whole_time() {
    let mut site = Site::new(HOUR_MS);
    site.lose();
    let early = StopWait { waited_ms: HOUR_MS - 1, ..site.wait() };
    site.must(Command::EndStopWait(Box::new(early)));
    assert!(!site.is_evictable());
    assert!(site.join(2).is_err());
    site.end_wait();
    assert!(site.is_evictable());
    site.join(2).unwrap();
}

#[test]
fn a_wait_counts_for_one_loss_only() {
    let mut site = Site::new(HOUR_MS);
    site.lose();
    let earlier = site.wait();
    site.end_wait();
    site.connect();
    site.lose();
    assert!(site.apply(Command::EndStopWait(Box::new(earlier))).is_err());
    assert!(!site.is_evictable());
}

#[test]
fn an_update_does_not_shorten_the_wait() {
    let mut site = Site::new(HOUR_MS);
    site.lose();
    site.deploy(0);
    assert_eq!(site.wait().waited_ms, HOUR_MS);
    assert!(!site.is_evictable());
}

#[test]
fn forced_deletions_and_distrust_wait() {
    let (tenant, host) = (name("acme"), name("edge"));
    for command in [
        Command::DeleteDeployment { tenant: tenant.clone(), deployment: name("shop"), force: true },
        Command::DeleteHost { tenant: tenant.clone(), host: host.clone(), force: true },
        Command::DistrustHost { tenant, host, reason: "stolen".to_owned() },
    ] {
        let mut site = Site::new(HOUR_MS);
        site.lose();
        site.must(command.clone());
        site.sync();
        assert!(site.copy().is_some(), "{command:?}");
        site.end_wait();
        site.sync();
        assert!(site.copy().is_none(), "{command:?}");
    }
}

#[test]
fn a_new_history_waits_a_day_or_for_an_operator() {
    let mut site = Site::new(0);
    site.0.begin_history(Revision(1_000));
    site.lose();
    assert_eq!(site.wait().waited_ms, STOP_AFTER_MAX_MS);
    assert!(!site.is_evictable());
    site.must(Command::DeclareHostLost { tenant: name("acme"), host: name("edge"), lost: true });
    assert!(site.is_evictable());
}

#[test]
fn only_a_report_of_the_known_spec_confirms_a_copy() {
    let mut site = Site::new(0);
    site.0.begin_history(Revision(1_000));
    site.report(Revision(900));
    assert_eq!(site.copy().unwrap().stop_after_ms(), STOP_AFTER_MAX_MS);
    let known = site.copy().unwrap().scheduled.workload.spec_revision;
    site.report(known);
    site.lose();
    assert!(site.is_evictable());
}

#[test]
fn stop_after_is_at_most_a_day_and_needs_stop() {
    assert!(check(&application(STOP_AFTER_MAX_MS), "stop_after").is_ok());
    assert!(check(&application(STOP_AFTER_MAX_MS + 1), "stop_after").is_err());
    let kept = Application { on_disconnect: OnDisconnect::KeepRunning, ..application(1) };
    assert!(check(&kept, "stop_after").is_err());
}
