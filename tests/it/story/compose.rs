//! The Compose file of `examples/compose`, with nginx, Python, PostgreSQL and mosquitto, on three sites.

use super::{
    Steps,
    containers::{Registry, output},
    web::{add_host, run},
};
use crate::BINARY;
use std::{
    collections::BTreeMap,
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};
use tests::{Cluster, ClusterSettings, CommandOutput, until, until_some};

const SITES: [&str; 3] = ["east", "north", "west"];
pub(super) const PASSWORDS: [&str; 2] = ["first-horse-battery", "second-horse-battery"];
/// The published port of the second deployment. The hosts choose those of the first.
const SECOND_PORT: &str = "23580";

pub(super) struct Story {
    pub(super) cluster: Cluster,
    pub(super) steps: Steps,
    pub(super) project: PathBuf,
    /// The number of rows that each site must have.
    pub(super) readings: usize,
}

impl Story {
    /// A control node with the images, and a copy of the project. `None` if a prerequisite is missing.
    pub(super) fn begin(name: &'static str) -> Option<Self> {
        Self::begin_with(name, BINARY)
    }

    /// The same, with another program as the control node and the CLI.
    pub(super) fn begin_with(name: &'static str, binary: &str) -> Option<Self> {
        let images = env::var_os("MUSTER_COMPOSE_IMAGES").map(PathBuf::from).unwrap_or_default();
        let remedy =
            "run as root, with MUSTER_COMPOSE_IMAGES as the folder of examples/compose/images.sh";
        let is_ready = images.join("postgres").is_dir() && nix::unistd::getuid().is_root();
        if !prerequisites::require_programs(&["skopeo", "curl", "pgrep"])
            || !prerequisites::require(is_ready, remedy)
        {
            return None;
        }
        let mut steps = Steps::begin(name);
        let cluster = Cluster::start(binary, ClusterSettings::steady(1));
        cluster.cli(&["tenant", "create", "acme"]).ok();
        let registry = Registry::of(&cluster);
        for name in ["nginx", "python", "postgres", "mosquitto"] {
            registry.push(&cluster, &images.join(name), &format!("acme/{name}:debian"));
        }
        let (example, project) = (
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/compose"),
            cluster.root().join("project"),
        );
        output("cp", &["-r", example.to_str().unwrap(), project.to_str().unwrap()]);
        steps.done("four images of Debian's packages");
        Some(Self { cluster, steps, project, readings: 0 })
    }

    pub(super) fn add_site(&mut self, site: &str) {
        add_host(&mut self.cluster, site);
        run(&self.cluster, &["cluster", "create", site, "--members", site]).ok();
    }

    /// Writes `.env`, and deploys the file.
    pub(super) fn deploy(&self, variables: [&str; 3], flags: &[&str]) -> CommandOutput {
        let [release, password, port] = variables;
        let text = format!("DB_PASSWORD={password}\nHTTP_PORT={port}\n");
        fs::write(self.project.join(".env"), text).unwrap();
        let file = self.project.join("compose.yaml");
        let release = format!("--var=RELEASE={release}");
        run(&self.cluster, &[&["deploy", file.to_str().unwrap(), &release], flags].concat())
    }

    /// The published port of the proxy on each site.
    pub(super) fn addresses(&self) -> Vec<String> {
        let listed = run(&self.cluster, &["get", "endpoints", "readings", "-o", "json"]).json();
        let endpoints = listed["items"].as_array().unwrap().iter();
        let addresses: Vec<_> =
            endpoints.map(|endpoint| endpoint["address"].as_str().unwrap().to_owned()).collect();
        assert_eq!(addresses.len(), self.cluster.agents.len(), "{listed}");
        addresses
    }

    /// Checks that each site has all its rows, adds one by way of the broker, and ends a step.
    pub(super) fn has_rows(&mut self, addresses: &[String], release: &str, step: &str) {
        for address in addresses {
            let expected = |count| format!("release {release}: {count} readings");
            assert_eq!(page(address), expected(self.readings), "after: {step}");
            output("curl", &["-fsS", "--noproxy", "*", "-d", "21.5", address]);
            until("the reading is stored", 60, || page(address) == expected(self.readings + 1));
        }
        self.readings += 1;
        self.steps.done(step);
    }

    /// The jobs that have other processes than before.
    pub(super) fn restarted(&self, before: &BTreeMap<String, String>) -> Vec<String> {
        let now = self.cluster.job_pids(0).into_iter();
        now.filter(|(job, pids)| before.get(job) != Some(pids)).map(|(job, _)| job).collect()
    }

    fn first_deployment(&mut self) -> Vec<String> {
        let targets = ["--cluster", "east", "--cluster", "north", "--cluster", "west"];
        let variables = ["1", PASSWORDS[0], ""];
        let plan = self.deploy(variables, &[&targets[..], &["--dry-run"]].concat());
        let said = format!("{}{}", plan.stdout, plan.stderr);
        assert!(
            plan.code == 0 && said.contains("broker-data") && said.contains("nginx.conf"),
            "{said}"
        );
        assert!(!run(&self.cluster, &["secret", "list"]).ok().contains("readings"));
        self.deploy(variables, &targets).ok();
        let second = ["--name", "second", "--cluster", "east", "--wait=5m"];
        self.deploy(["other", PASSWORDS[1], SECOND_PORT], &second).ok();
        run(&self.cluster, &["status", "readings", "--wait=5m"]).ok();
        let addresses = self.addresses();
        self.has_rows(&addresses, "1", "the file runs on three sites");
        assert_eq!(page(&format!("127.0.0.1:{SECOND_PORT}")), "release other: 0 readings");
        assert!(run(&self.cluster, &["get", "jobs"]).ok().contains("COMPLETED"));
        let volumes = run(&self.cluster, &["get", "volumes"]).ok();
        assert!(volumes.contains("east/broker-data") && !volumes.contains("nginx"), "{volumes}");
        let script = ["exec", "readings/east/proxy/0", "--", "wget", "-qO-", "http://api/"];
        assert_eq!(run(&self.cluster, &script).ok(), "release 1: 1 readings\n");
        self.steps.done("a second deployment on one host has its own port and database");
        addresses
    }

    fn updates(&mut self, addresses: &[String]) {
        let before = self.cluster.job_pids(0);
        self.deploy(["2", PASSWORDS[0], ""], &["--wait=5m"]).ok();
        let restarted = self.restarted(&before);
        assert!(restarted.len() == 1 && restarted[0].contains("api"), "{restarted:?}");
        self.has_rows(addresses, "2", "an update restarts only the changed service");

        // The database keeps the password of its first start, so the schema cannot log in.
        let failed = self.deploy(["3", PASSWORDS[1], ""], &["--wait=5m"]);
        assert_eq!(failed.code, 4, "{}{}", failed.stdout, failed.stderr);
        until("all jobs of the earlier version run", 120, || {
            let listed = run(&self.cluster, &["get", "jobs", "--deployment", "readings"]).ok();
            listed.matches("RUNNING").count() == 4 * SITES.len()
                && listed.matches("COMPLETED").count() == SITES.len()
        });
        self.has_rows(
            addresses,
            "2",
            "a failed update returns to the earlier version and password",
        );
    }

    /// A local `docker compose up` has meanwhile left files in the folder that was missing at the first deploy.
    fn second_is_deleted_and_deployed(&mut self) {
        let variables = ["other", PASSWORDS[1], SECOND_PORT];
        let plan = self.deploy(
            variables,
            &["--name", "second", "--host-selector", "camera=true", "--dry-run"],
        );
        let said = format!("{}{}", plan.stdout, plan.stderr);
        assert!(said.contains("without the label camera=true"), "{said}");

        run(&self.cluster, &["delete", "deployment", "second"]).ok();
        until("the deployment is gone", 60, || {
            run(&self.cluster, &["get", "deployment", "second"]).code != 0
        });
        fs::create_dir(self.project.join("broker-data")).unwrap();
        fs::write(self.project.join("broker-data/state"), "of a laptop").unwrap();
        let said = self.deploy(variables, &["--name", "second", "--cluster", "east"]).ok();
        assert!(said.contains("./broker-data is the volume"), "{said}");
        assert_eq!(page(&format!("127.0.0.1:{SECOND_PORT}")), "release other: 0 readings");
        self.steps.done("a path stays a volume through delete and deploy");
    }

    fn no_password_is_shown(&self) {
        let file = self.project.join("compose.yaml");
        for words in [
            &["get", "packages", "-o", "yaml"][..],
            &["get", "deployments", "-o", "json"],
            &["get", "jobs", "-o", "json"],
            &["get", "events", "-o", "json"],
            &["convert", file.to_str().unwrap()],
        ] {
            let text = run(&self.cluster, words).ok();
            assert!(!text.is_empty() && !text.contains("horse"), "{words:?}: {text}");
        }
        assert!(!self.cluster.node_log(0).contains("horse"));
    }

    fn reboot(&mut self, addresses: &[String]) {
        let before = self.cluster.job_pids(0);
        self.cluster.kill_agent(0);
        self.has_rows(addresses, "2", "the network works without its agent");
        assert_eq!(self.restarted(&before), [""; 0]);

        self.cluster.kill_node(0);
        self.cluster.start_agent(0);
        self.cluster.lose_host(0);
        // The guards of the networks end by themselves, so the next start begins with nothing.
        let networks = self.cluster.agents[0].folder.join("networks");
        let pattern = format!("guard --network {}", networks.display());
        until("no process of the site is left", 30, || {
            !Command::new("pgrep").args(["-f", &pattern]).output().unwrap().status.success()
        });
        until("the site is down", 30, || answer(&addresses[0]).is_none());
        self.cluster.start_agent(0);
        self.has_rows(addresses, "2", "a reboot without a link");
        assert_eq!(page(&format!("127.0.0.1:{SECOND_PORT}")), "release other: 0 readings");
    }
}

/// The answer of a site, if it is a success.
pub(super) fn answer(address: &str) -> Option<String> {
    let curl =
        Command::new("curl").args(["-fsm", "10", "--noproxy", "*", address]).output().unwrap();
    curl.status.success().then(|| String::from_utf8_lossy(&curl.stdout).trim().to_owned())
}

fn page(address: &str) -> String {
    until_some("the site answers", 60, || answer(address))
}

#[test]
fn stack_keeps_its_rows_on_three_sites() {
    let Some(mut story) = Story::begin("compose") else { return };
    SITES.into_iter().for_each(|site| story.add_site(site));
    let addresses = story.first_deployment();
    story.updates(&addresses);
    story.second_is_deleted_and_deployed();
    story.no_password_is_shown();
    story.reboot(&addresses);
}
