//! However a job leaves its host, it never starts without its data unless somebody has consented.

use super::{
    come_to_rest,
    fixture::{TestEvent, TestState, draft, name, tenant},
};
use model::{
    Application, Command, Component, DeploymentSpec, Digest, DriverKind, Facts, HostProfile,
    HostState, MoveCommand, MoveProgress, MoveStep, Name, OnDisconnect, Resources, Targets, Volume,
    VolumeCommand, VolumeKey,
};
use proptest::{prelude::*, sample::select, test_runner::RngSeed};

/// An event on one host.
#[derive(Clone, Copy, Debug)]
enum Way {
    Drain,
    DrainWithoutData,
    Uncordon,
    Remove,
    Add,
    Lose,
    Return,
    Outdate,
    DeclareLost,
    Distrust,
    Delete,
    DeleteByForce,
    AcceptLoss,
    Stop,
    Start,
    Work,
}

#[rustfmt::skip]
const WAYS: &[Way] = {
    use Way::*;
    &[
        Drain, DrainWithoutData, Uncordon, Remove, Add, Lose, Lose, Lose, Return, Outdate, DeclareLost, Distrust,
        Delete, DeleteByForce, AcceptLoss, Stop, Start, Work, Work, Work,
    ]
};

/// The state, and the test's own record of the data.
struct Site {
    test: TestState,
    data_on: Name,
    may_fail_over: bool,
    is_accepted: bool,
}

fn volume(command: VolumeCommand) -> Command {
    Command::Volume(Box::new(command))
}

impl Site {
    fn new(on_disconnect: OnDisconnect, may_fail_over: bool) -> Self {
        let (mut test, image) = (TestState::new(), Digest([200; 32]));
        let known = test.state.package(&tenant(), &name("package-0"), "1.0.0").unwrap();
        let mut application = Application {
            driver: DriverKind::Container,
            num_partitions: 1,
            artifacts: [(name("main"), image)].into(),
            on_disconnect,
            ..known.applications[0].clone()
        };
        test.must(Command::RegisterImage {
            tenant: tenant(),
            digest: image,
            size_bytes: 1_000,
            application: Box::new(application.clone()),
            parts: Default::default(),
        });
        let data =
            Volume { path: "/data".into(), name: Some(name("data")).into(), ..Volume::default() };
        application.process.volumes.push(data);
        application.process.failover_without_data.0 = may_fail_over.then_some(true);
        test.must(Command::ApplyPackage {
            catalog: Default::default(),
            tenant: tenant(),
            draft: draft("db"),
            version: "1".to_owned(),
            applications: vec![application],
        });
        let mut site = Self { test, data_on: name("edge-0"), may_fail_over, is_accepted: false };
        site.act(Way::Return, &name("edge-0"));
        site.act(Way::Start, &name("edge-0"));
        site.work().unwrap();
        site.act(Way::Return, &name("edge-1"));
        site.act(Way::Return, &name("edge-2"));
        site
    }

    fn is_trusted(&self, host: &Name) -> bool {
        self.test.state.host(&tenant(), host).is_some_and(|row| row.state != HostState::Untrusted)
    }

    fn job_host(&self) -> Option<&Name> {
        let mut copies = self.test.state.jobs.iter().flat_map(|(_, job)| &job.placements);
        copies.rfind(|copy| copy.scheduled.active).map(|copy| &copy.host)
    }

    /// Rejections are part of the test.
    fn act(&mut self, way: Way, on: &Name) {
        let (tenant, host) = (tenant(), on.clone());
        let command = match way {
            Way::Drain | Way::DrainWithoutData | Way::Uncordon => {
                let drain = !matches!(way, Way::Uncordon);
                let without_data = matches!(way, Way::DrainWithoutData).into();
                Command::CordonHost {
                    tenant,
                    host,
                    cordoned: drain,
                    drain: drain.into(),
                    without_data,
                }
            }
            Way::Remove | Way::Add => {
                let mut spec =
                    self.test.state.cluster(&tenant, &name("north")).unwrap().spec.clone();
                spec.members.remove(on);
                spec.members.extend(matches!(way, Way::Add).then_some(host));
                Command::ApplyCluster { tenant, draft: draft("north"), spec }
            }
            Way::Return | Way::Outdate if self.is_trusted(on) => return self.connect(way, on),
            Way::Return | Way::Outdate | Way::Work => return,
            Way::Lose => return self.test.lose(on),
            Way::DeclareLost => Command::DeclareHostLost { tenant, host, lost: true },
            Way::Distrust => {
                self.test.apply(Command::DistrustHost {
                    tenant,
                    host,
                    reason: "stolen".to_owned(),
                });
                return self.test.lose(on);
            }
            Way::Delete | Way::DeleteByForce => {
                Command::DeleteHost { tenant, host, force: matches!(way, Way::DeleteByForce) }
            }
            Way::AcceptLoss => {
                let key = VolumeKey::parse(&tenant, "db/north/data", on).unwrap();
                let applied = self.test.apply(volume(VolumeCommand::AcceptLoss(key)));
                self.is_accepted |= !applied.events.is_empty() && *on == self.data_on;
                return;
            }
            Way::Stop | Way::Start => {
                let targets = Targets::Clusters([name("north")].into());
                let mut spec = DeploymentSpec::new(name("db"), "1".to_owned(), targets);
                spec.stopped.0 = matches!(way, Way::Stop);
                Command::ApplyDeployment { tenant, draft: draft("db"), spec: Box::new(spec) }
            }
        };
        self.test.apply(command);
    }

    fn connect(&mut self, way: Way, host: &Name) {
        if matches!(way, Way::Outdate) {
            let host = host.as_str().as_bytes()[5] - b'0';
            return self.test.apply_event(&TestEvent::Outdate { host });
        }
        let (kind, own) = (Component::MOVER.to_owned(), "1".to_owned());
        let components = vec![Component { kind, name: own, detail: String::new() }];
        let profile = HostProfile {
            facts: Facts { components, ..Facts::default() },
            capacity: Resources { cpu_millis: 1_000, memory_bytes: 8 << 30 },
            drivers: [DriverKind::Container].into(),
            fenced: true,
            agent: Default::default(),
        };
        self.test.connect_with(host, profile);
    }

    /// Lets control plan, and checks the host that the job has then.
    fn plan(&mut self) -> Result<(), TestCaseError> {
        come_to_rest(&mut self.test)?;
        let Some(host) = self.job_host().filter(|host| **host != self.data_on).cloned() else {
            return Ok(());
        };
        let old = self.test.state.host(&tenant(), &self.data_on);
        let has_consent = self.is_accepted
            || old.is_some_and(|row| *row.draining && !*row.sends_data)
            || self.may_fail_over && old.is_none_or(|row| !row.is_connected());
        prop_assert!(has_consent, "it starts on {host}, and its data is on {}", self.data_on);
        (self.data_on, self.is_accepted) = (host, false);
        Ok(())
    }

    /// Lets the agents carry out their orders and one step of each move.
    fn work(&mut self) -> Result<(), TestCaseError> {
        self.plan()?;
        for host in (0..4).map(|number| name(&format!("edge-{number}"))) {
            let row = self.test.state.host(&tenant(), &host).filter(|row| model::in_contact(row));
            let Some(row) = row else { continue };
            if let Some(own) = row.moves.iter().find(|own| own.actor() == Some(&host)).cloned() {
                let (stepped, progress) = (own.stepped, MoveProgress::Done(1));
                let report =
                    MoveCommand::Report { tenant: tenant(), host: host.clone(), stepped, progress };
                self.test.must(volume(VolumeCommand::Move(report)));
                let copy = VolumeKey::parse(&tenant(), "db/north/data", &own.to).unwrap();
                let is_placed = own.step == MoveStep::Place && own.from == self.data_on;
                if is_placed && self.test.state.is_current_copy(&copy) {
                    self.data_on = own.to.clone();
                }
            }
            if self.test.state.host(&tenant(), &host).is_some() {
                self.test.obey(&host, false);
            }
        }
        self.test.apply_event(&TestEvent::Tick { ms: 31_000 });
        self.plan()
    }

    /// Gives the cluster a further host, and takes the first way out that is open.
    fn recover(&mut self) -> Result<(), TestCaseError> {
        let (mut south, spare) = (
            self.test.state.cluster(&tenant(), &name("south")).unwrap().spec.members.clone(),
            name("edge-3"),
        );
        south.remove(&spare);
        self.test.set_members("south", south);
        self.act(Way::Add, &spare);
        self.act(Way::Start, &spare);
        for number in 0..4 {
            self.act(Way::Return, &name(&format!("edge-{number}")));
        }
        for _ in 0..16 {
            self.work()?;
            if !self.is_trusted(&self.data_on) {
                self.act(Way::AcceptLoss, &self.data_on.clone());
            }
        }
        Ok(())
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 600, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default()
    })]

    #[test]
    fn data_follows_or_the_job_waits(
        policy in select(&[OnDisconnect::KeepRunning, OnDisconnect::Stop, OnDisconnect::Replace][..]),
        may_fail_over in prop::bool::weighted(0.2),
        ways in prop::collection::vec((select(WAYS), 0..9_u8), 1..14),
    ) {
        let mut site = Site::new(policy, may_fail_over);
        prop_assert_eq!(site.job_host(), Some(&site.data_on));
        for (way, number) in ways {
            let host = if number < 3 { name(&format!("edge-{number}")) } else { site.data_on.clone() };
            site.act(way, &host);
            if matches!(way, Way::Work) { site.work()? } else { site.plan()? }
        }
        site.recover()?;
        let (state, host) = (&site.test.state, site.job_host());
        let row = host.and_then(|host| state.host(&tenant(), host));
        let is_member = |row: &model::Host| {
            !*row.draining
                && row.meta.deletion.is_none()
                && state.cluster_of(&tenant(), &row.meta.name).is_some()
        };
        prop_assert!(row.is_some_and(is_member), "it is on {host:?}: {:?}", state.jobs.iter().next());
    }
}
