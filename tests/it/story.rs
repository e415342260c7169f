//! Whole stories on real parts, one module each: `cargo it -- story::NAME` prints every step with its seconds.

mod api_changes;
mod browser;
mod catalog;
mod changes;
mod charts;
mod claims;
mod compose;
mod console;
mod containers;
mod daily_updates;
mod database;
mod developer;
mod disaster;
mod docker;
mod drain;
mod editor;
mod fallback;
mod forms;
mod franchise;
mod gitops;
mod holds;
mod infrastructure;
mod kubernetes;
mod like_docker;
mod links;
mod loss;
mod machine;
mod migrations;
mod npm;
mod observe;
mod pins;
mod pod_images;
mod readers;
mod rehearsals;
mod release;
mod remote;
mod replace;
mod restore;
mod routes;
mod secrets;
mod sign_on;
mod signatures;
mod site;
mod tasks;
mod upgrade;
mod web;
mod working_day;

use crate::BINARY;
use tests::{Cluster, ClusterSettings};
use tokio::time::Instant;

/// Prints the steps of a story, each with the seconds it took.
struct Steps {
    story: &'static str,
    last: Instant,
}

impl Steps {
    fn begin(story: &'static str) -> Self {
        Self { story, last: Instant::now() }
    }

    fn done(&mut self, step: &str) {
        let now = Instant::now();
        println!("{}: {:6.1} s  {step}", self.story, (now - self.last).as_secs_f64());
        self.last = now;
    }
}

/// Control nodes with the tenant `acme`, and no host.
fn tenant(nodes: usize) -> Cluster {
    let cluster = Cluster::start(BINARY, ClusterSettings::steady(nodes));
    cluster.cli(&["tenant", "create", "acme"]).ok();
    cluster
}

/// Whether this host of `acme` can run containers.
fn require_containers(cluster: &Cluster, host: &str) -> bool {
    let described = web::run(cluster, &["describe", "host", host]).ok();
    prerequisites::require(
        described.contains("container: "),
        "run on a host that can run containers",
    )
}
