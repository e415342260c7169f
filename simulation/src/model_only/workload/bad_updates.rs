//! A run in which a group gets random updates, many of them bad, while its hosts lose their links, agents and power.

use super::{breaking_change::deployment, cluster_of, features::TENANT, package_of};
use crate::{
    model_only::{
        network::LinkDirection,
        settings::ModelSettings,
        simulation::ModelSimulation,
        steps::{CRASHES, CRASHES_LATE, NEVER_READY, NO_IMAGE, NO_START},
    },
    names::{draft, name},
    oracle::fallback,
};
use model::{
    Application, Command, Digest, DriverKind, StartCondition, Strategy, Targets, Volume, Wave,
    WaveClusters,
};

/// The clusters, each with the host of its position.
const STORES: [&str; 2] = ["north", "south"];
const UPDATES: u32 = 5;
const IMAGES: u8 = 12;
/// The last bytes of a good image and of the bad ones.
const KINDS: [u8; 5] = [0, NO_IMAGE, NO_START, CRASHES, NEVER_READY];
const DEADLINE_MS: u64 = 60_000;
/// The time in which a host has to recover: the deadline for each of two replicas, and the starts.
const BOUND_MS: u64 = 2 * DEADLINE_MS + 40_000;

impl ModelSimulation {
    /// Runs the updates and their faults. The last version is good, so that everything can converge.
    pub(crate) fn run_bad_updates(&mut self) {
        let own = STORES.iter().zip(&self.hosts);
        let own: Vec<_> =
            own.map(|(store, host)| cluster_of(store, [host.at.1.clone()].into())).collect();
        for command in
            STORES.map(|store| cluster_of(store, Default::default())).into_iter().chain(own)
        {
            self.found_one(model::Caller::System, command);
        }
        for (number, kind) in (0..IMAGES).flat_map(|number| KINDS.map(|kind| (number, kind))) {
            self.found_one(model::Caller::System, registration(number, kind));
        }
        self.found_one(model::Caller::System, registration(0, CRASHES_LATE));
        self.run_for(15_000);
        let mut good = Vec::new();
        self.deploy_group(false, &mut good);
        self.expect_one_of(&good);
        for _ in 0..UPDATES {
            for _ in 0..self.rng.range(1, 2) {
                let is_bad = self.rng.permille(700);
                self.deploy_group(is_bad, &mut good);
                self.run_a_moment();
            }
            for _ in 0..4 {
                self.strike_a_store();
                self.run_a_moment();
            }
            self.expect_one_of(&good);
            self.network.mend_all();
            self.run_for(DEADLINE_MS);
            self.expect_one_of(&good);
        }
        good.clear();
        self.deploy_group(false, &mut good);
        self.expect_one_of(&good);
        self.run_late_crash(&good);
        good.clear();
        self.deploy_group(false, &mut good);
        self.expect_one_of(&good);
    }

    /// One member gets an image that crashes on probation. The stores have to return, with or without their links.
    fn run_late_crash(&mut self, good: &[Vec<Application>]) {
        let Some(mut applications) = good.last().cloned() else { return };
        let broken = self.rng.index(applications.len());
        applications[broken].artifacts = image(0, CRASHES_LATE).1.artifacts;
        self.deploy_applications(applications);
        self.run_for(DEADLINE_MS);
        self.strike_a_store();
        self.run_for(BOUND_MS);
        self.expect_one_of(good);
        self.network.mend_all();
        self.expect_one_of(good);
    }

    fn run_for(&mut self, ms: u64) {
        self.run_steps(ms / ModelSettings::STEP_MS);
    }

    fn run_a_moment(&mut self) {
        let ms = self.rng.range(0, 2_500);
        self.run_for(ms);
    }

    fn expect_one_of(&mut self, versions: &[Vec<Application>]) {
        self.run_for(BOUND_MS);
        for host in 0..STORES.len() {
            self.hosts[host].machine.settle(self.now);
            let found = fallback::runs_one_of(&self.hosts[host].machine, versions);
            self.judge("fallback", found.map_err(|problem| format!("host {host}: {problem}")));
        }
    }

    fn strike_a_store(&mut self) {
        let (host, away_ms) = (self.rng.index(STORES.len()), self.rng.range(100, 5_000));
        match self.rng.below(4) {
            0 => self.reboot_for(host, away_ms),
            1 => self.crash_agent(host, away_ms),
            _ => {
                self.trace.line(self.now, || format!("host {host} loses its link"));
                for node in 0..self.nodes.len() {
                    self.network.block(LinkDirection::Up(host, node));
                    self.network.block(LinkDirection::Down(node, host));
                }
            }
        }
    }

    /// Deploys a database, perhaps a service and a proxy, each under one of two names and with an old or a new image.
    fn deploy_group(&mut self, is_bad: bool, good: &mut Vec<Vec<Application>>) {
        let mut names = vec![["db", "postgres"], ["api", "workers"], ["web", "proxy"]];
        if self.rng.permille(200) {
            names.remove(1);
        }
        let (broken, mut applications) = (self.rng.index(names.len()), Vec::<Application>::new());
        for (position, choice) in names.iter().enumerate() {
            let number =
                if self.rng.permille(500) { self.rng.index(IMAGES.into()) as u8 } else { 0 };
            let kind = if is_bad && position == broken { 1 + self.rng.index(4) } else { 0 };
            let own = choice[usize::from(self.rng.permille(300))];
            applications.push(member(&image(number, KINDS[kind]).1, own, applications.last()));
        }
        good.extend((!is_bad).then(|| applications.clone()));
        self.deploy_applications(applications);
    }

    fn deploy_applications(&mut self, applications: Vec<Application>) {
        let version = self.users.requests.len().to_string();
        let package = Command::ApplyPackage {
            catalog: Default::default(),
            tenant: name(TENANT),
            draft: draft("till"),
            version: version.clone(),
            applications,
        };
        self.ask_all([package, on_all_stores(&version)]);
    }

    fn ask_all(&mut self, commands: impl IntoIterator<Item = Command>) {
        for command in commands {
            let request = self.ask(command, true);
            while self.violation.is_none() && self.users.requests[request].answer.is_none() {
                self.run_steps(1);
            }
            if let Some(Err(why)) =
                self.users.requests[request].answer.clone().map(|own| own.result)
            {
                self.fail("scenario", why.message);
            }
        }
    }
}

fn registration(number: u8, kind: u8) -> Command {
    let (digest, application) = image(number, kind);
    let (tenant, application, parts) = (name(TENANT), Box::new(application), Default::default());
    Command::RegisterImage { tenant, digest, size_bytes: 1, application, parts }
}

fn image(number: u8, kind: u8) -> (Digest, Application) {
    let mut digest = Digest([1; 32]);
    (digest.0[0], digest.0[31]) = (number, kind);
    let [Command::RegisterImage { application, .. }, _] = package_of(TENANT, 1, 1) else {
        unreachable!("a package begins with its image")
    };
    let artifacts = [(name("main"), digest)].into();
    (digest, Application { driver: DriverKind::Container, artifacts, ..*application })
}

/// An application of the group. Together they fill most of a host, so that two versions do not fit side by side.
fn member(image: &Application, own: &str, needed: Option<&Application>) -> Application {
    let mut application = Application { name: name(own), num_partitions: 1, ..image.clone() };
    application.limits.cpu_millis = 390;
    application.process.group.0 = Some(name("stack"));
    let needed = needed.map(|other| (other.name.clone(), StartCondition::Healthy));
    application.process.depends_on.extend(needed);
    match own {
        "db" | "postgres" => {
            let (path, name) = ("/data".to_owned(), Some(name("tables")).into());
            application.process.volumes.push(Volume { path, name, ..Volume::default() });
        }
        "web" | "proxy" => application.serving.ports = [(name("http"), Some(80))].into(),
        "workers" => application.num_partitions = 2,
        _ => {}
    }
    application
}

fn on_all_stores(version: &str) -> Command {
    let mut strategy = Strategy::new(1);
    strategy.waves.push(Wave::new(WaveClusters::Percent(100), 0));
    strategy.progress_deadline_ms.0 = Some(DEADLINE_MS);
    let mut command = deployment(version, &strategy, 0);
    if let Command::ApplyDeployment { spec, .. } = &mut command {
        (spec.profile, spec.overrides, spec.on_clusters) = Default::default();
        spec.targets = Targets::Clusters(STORES.map(name).into());
    }
    command
}
