//! Two fleets that differ only in rows whose names begin with `covert`.
//!
//! Both have the sites `meyer-1`, `meyer-2` and `huber-1`, the deployment `shop` on all three, and `menuboard` on two.
//! Each shared step begins at a round revision, so that uids and assignments are equal too.

use crate::alerts::evaluate::Evaluator;
use api::v1;
use model::{
    AlertHealth, Caller, ClusterOverride, ClusterSpec, Command, DeploymentSpec, JobError, JobKey,
    NodeId, Notifier, NotifierType, ObjectSpec, Override, Phase, Report, Revision, Silence, State,
    Targets, Timestamp, TokenKind, Value, VolumeCommand, VolumeKey, Window, WindowScope,
    WindowTimes,
};
use node_core::{
    config::AlertsConfig,
    testing::{
        deployment, digest, draft, image, name, newest_state, package, profile, spec, tenant,
    },
};
use node_fleet::testing::Fleet;

/// The revision of both fleets, where the journals of their nodes begin.
pub(super) const BUILT: u64 = 100_000;
/// The first part of the hidden names in each fleet. Requests use only the first.
pub(super) const TWINS: [&str; 2] = ["covert-ant", "covert-bee"];

/// The kinds of limits that all callers of a pair of fleets have.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Hiding {
    /// `shop` runs on hidden sites too.
    Sites,
    /// Hidden deployments run on permitted hosts too.
    Deployments,
    Both,
}

pub(super) fn build(twin: &str, hiding: Hiding) -> State {
    let mut fleet = Builder::new();
    let is_large = twin == TWINS[0];
    let hidden = |count: usize| Vec::from_iter((1..=count).map(|at| format!("{twin}-{at}")));
    let sites = hidden(if is_large { 3 } else { 1 });
    let sites = Vec::from_iter(sites.iter().map(String::as_str));
    for (site, franchise) in [("meyer-1", "meyer"), ("meyer-2", "meyer"), ("huber-1", "huber")] {
        fleet.add_site(site, &["a"], [("franchise", franchise), ("kind", "shop"), ("ring", "one")]);
    }
    let has_shop = hiding != Hiding::Deployments;
    for site in &sites {
        let (hosts, kind) =
            (&["a", "b"][..if is_large { 1 } else { 2 }], if has_shop { "shop" } else { twin });
        fleet.add_site(site, hosts, [("franchise", twin), ("kind", kind), (twin, "one")]);
    }

    let shops = Targets::Selector([("kind".to_owned(), "shop".to_owned())].into());
    let mut overrides = vec![mode(&["meyer-2"], "night")];
    if has_shop {
        overrides = vec![mode(&["meyer-2", sites[0]], "night"), mode(&sites, twin)];
    }
    fleet.deploy("shop", shops, overrides);
    fleet.deploy("menuboard", listed(&["meyer-1", "huber-1"]), Vec::new());
    let shared = if hiding == Hiding::Sites { vec!["huber-1"] } else { vec!["meyer-1", "huber-1"] };
    let (everywhere, second) = ([&sites[..], &shared[..]].concat(), format!("{twin}-tool"));
    for deployment in [twin, &second].into_iter().take(if is_large { 2 } else { 1 }) {
        fleet.deploy(deployment, listed(&everywhere), vec![mode(&sites[..1], twin)]);
    }
    fleet.pass(11_000);

    fleet.add_volume("shop", "meyer-1");
    fleet.add_volume(twin, shared[0]);
    for site in sites.iter().step_by(2) {
        fleet.customize(if has_shop { "shop" } else { twin }, site);
    }
    if is_large {
        // The same cause as on a permitted site, but earlier.
        fleet.report(|key| key.cluster.as_str() == sites[1], Phase::Failing);
        fleet.report(|key| key.deployment.as_str() == twin, Phase::Failing);
        fleet.0.lose(&format!("{}-a", sites[2]), 0);
    }
    fleet.pass(60_000);
    fleet.report(|key| key.cluster.as_str() == "meyer-2", Phase::Failing);
    fleet.announce();
    fleet.0.state.globals.revision = Revision(BUILT);
    fleet.0.state
}

fn listed(clusters: &[&str]) -> Targets {
    Targets::Clusters(clusters.iter().map(|cluster| name(cluster)).collect())
}

fn mode(clusters: &[&str], mode: &str) -> ClusterOverride {
    let env = [("MODE".to_owned(), Value::Literal(mode.to_owned()))].into();
    ClusterOverride {
        clusters: listed(clusters),
        overrides: [(name("web"), Override { env, ..Default::default() })].into(),
        profile: Default::default(),
        parameters: Default::default(),
    }
}

struct Builder(Fleet);

impl Builder {
    fn new() -> Self {
        let mut fleet = Fleet {
            state: newest_state(),
            tenant: name("acme"),
            now: Timestamp(1_800_000_000_000),
            crashed: Phase::Failing,
            reason: "CRASHED",
            changed: Vec::new(),
        };
        fleet.user(tenant("acme"));
        fleet.must(Caller::Node(NodeId(1)), image("acme", digest(1)));
        Self(fleet)
    }

    /// Skips the revisions that hidden rows may have taken.
    fn align(&mut self) {
        let revision = &mut self.0.state.globals.revision;
        *revision = Revision((revision.0 / 1_000 + 1) * 1_000);
    }

    fn add_site(&mut self, site: &str, hosts: &[&str], labels: [(&str, &str); 3]) {
        let hosts = Vec::from_iter(hosts.iter().map(|host| name(&format!("{site}-{host}"))));
        let (tenant, node, fleet) = (name("acme"), NodeId(1), &mut self.0);
        for host in &hosts {
            let key = digest(u8::try_from(fleet.state.hosts.len() + 1).unwrap());
            let (draft, site) = (draft(host.as_str()), Some(name(site)));
            fleet.user(Command::ApplyHost { tenant: tenant.clone(), draft, site, zone: None });
            fleet.user(Command::CreateToken {
                id: host.clone(),
                kind: TokenKind::Agent { rules: Default::default(), tenant: tenant.clone() },
                secret_hash: "0".repeat(64),
                expires_at: fleet.now.plus_ms(60_000),
                uses: 1,
            });
            let (id, secret_hash, machine) = (host.clone(), "0".repeat(64), Default::default());
            let join =
                Command::UseToken { id, secret_hash, host: Some(host.clone()), key, machine };
            fleet.must(Caller::System, join);
            let (tenant, host, profile) = (tenant.clone(), host.clone(), Box::new(profile()));
            let connect = Command::ConnectHost { tenant, host, node, agent_key: key, profile };
            fleet.must(Caller::Node(node), connect);
        }
        let mut draft = draft(site);
        draft.labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let spec = ClusterSpec::of(hosts.into_iter().collect());
        fleet.user(Command::ApplyCluster { tenant, draft, spec });
    }

    /// Runs a package of the deployment's name.
    fn deploy(&mut self, own: &str, targets: Targets, overrides: Vec<ClusterOverride>) {
        if !own.starts_with("covert") {
            self.align();
        }
        let (tenant, on_clusters) = (name("acme"), overrides.into());
        self.0.user(package("acme", own, digest(1)));
        let spec = DeploymentSpec { targets, on_clusters, ..spec(own, own) };
        self.0.user(deployment("acme", own, spec));
        // Hidden sites sort first, and take their turn last.
        for key in model::expected_jobs(&self.0.state, &tenant, &name(own)).into_iter().rev() {
            self.0.must(Caller::System, Command::SyncJobs { keys: vec![key.clone()] });
            for command in planner::place(&self.0.state, &tenant, &key.cluster).commands {
                self.0.must(Caller::System, command);
            }
            self.report(|other| *other == key, Phase::Running);
        }
    }

    fn report(&mut self, is_meant: impl Fn(&JobKey) -> bool, phase: Phase) {
        let before = self.0.state.clone();
        for (key, job) in before.jobs.iter().filter(|(key, _)| is_meant(key)) {
            let (copy, reason, text) = (&job.placements[0], "CRASHED".into(), "exit code 1".into());
            let report = Report {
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
                error: (phase == Phase::Failing).then_some(JobError {
                    reason,
                    text,
                    retryable: true,
                    attempt: 1,
                }),
            };
            let (tenant, host) = (key.tenant.clone(), copy.host.clone());
            let first = self.0.state.next_report(&tenant, &host);
            let agent = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
            self.0.must(agent, Command::ReportJobs { tenant, host, first, items: vec![report] });
        }
    }

    fn pass(&mut self, ms: u64) {
        self.align();
        self.0.now = self.0.now.plus_ms(ms);
        self.0.must(Caller::System, Command::AdvanceTime { tenant: name("acme") });
    }

    fn add_volume(&mut self, deployment: &str, site: &str) {
        let (text, host) = (format!("{deployment}/{site}/web/0"), name(&format!("{site}-a")));
        let key = VolumeKey::parse(&name("acme"), &text, &host).unwrap();
        self.0.user(Command::Volume(Box::new(VolumeCommand::Imported(key))));
    }

    fn add_object(&mut self, object: &str, spec: ObjectSpec) {
        let (tenant, draft) = (name("acme"), draft(object));
        self.0.user(Command::ApplyObject { tenant, draft, spec: Box::new(spec) });
    }

    /// Gives a site a pin, a volume, a window and a silence.
    fn customize(&mut self, deployment: &str, site: &str) {
        let (resource, cluster) = (format!("tenants/acme/deployments/{deployment}"), site.into());
        let asked = v1::PinRequest { resource, cluster, ..Default::default() };
        let pin = node_fleet::rollback::pin(&self.0.state, &asked).unwrap();
        self.0.user(pin);
        self.add_volume(deployment, site);
        let times = WindowTimes::Repeated { cron: "0 2 * * *".to_owned(), duration_ms: 3_600_000 };
        let place = WindowScope::Cluster(name(site));
        let window = Window { place, times, time_zone: String::new(), freeze: false };
        self.add_object(site, ObjectSpec::Window(window));
        let (cluster, until) = (Some(name(site)), Some(self.0.now.plus_ms(3_600_000)));
        let silence = Silence { cluster, until, reason: site.to_owned(), ..Default::default() };
        self.add_object(site, ObjectSpec::Silence(silence));
    }

    /// Stores the alerts of a notifier. The test's node sends none.
    fn announce(&mut self) {
        let notifier = Notifier {
            kind: NotifierType::Mail,
            secret: None,
            to: vec!["ops@example.com".to_owned()],
            selector: Default::default(),
            health: AlertHealth::ALL.into(),
            for_ms: 60_000,
            control_plane: Default::default(),
            heartbeat: Default::default(),
            log_lines: Default::default(),
        };
        self.add_object("ops", ObjectSpec::Notifier(notifier));
        let mut evaluator = Evaluator::default();
        for _ in 0..12 {
            self.pass(30_000);
            for command in evaluator.evaluate(self.0.view(), &AlertsConfig::default()) {
                self.0.must(Caller::System, command.into());
            }
        }
        assert!(self.0.state.alerts.iter().next().is_some(), "no alert has fired");
    }
}
