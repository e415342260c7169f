//! A `stop` job with `stopAfter` outlives its host's lease, and still runs only once.

use crate::{acme, images, system::loss::hosts};
use std::{fs, time::Duration};
use tests::{Cluster, Ticks, until};
use tokio::time::Instant;

const STOP_AFTER: Duration = Duration::from_secs(20);

fn is_lost(cluster: &Cluster) -> bool {
    !cluster.contacts("acme", &[0]).contains_key("h1")
}

#[test]
fn job_outlives_the_lease_and_moves_only_after_its_stop_after() {
    let mut cluster = acme(1, 2);
    let (image, folder) = (images::ticker(cluster.root(), "1.0.0"), cluster.root().join("ticks"));
    fs::create_dir(&folder).unwrap();
    let env = format!("TICKS={}", folder.display());
    let deploy = ["-t", "acme", "deploy", image.to_str().unwrap(), "--name", "till", "--env", &env];
    cluster
        .cli(&[&deploy[..], &["--cluster", "north", "--stop-after", "20s", "--wait=5m"]].concat())
        .ok();
    let exported = cluster.cli(&["-t", "acme", "get", "packages", "-o", "yaml"]).ok();
    assert!(exported.contains("stopAfter: 20000ms"), "{exported}");
    let (placed, processes) = (hosts(&cluster, "till"), cluster.job_pids(0));
    assert!(placed.values().any(|host| host == "h1"), "{placed:?}");

    cluster.kill_agent(0);
    let began = Instant::now();
    until("the host is lost", 30, || is_lost(&cluster));
    assert_eq!(cluster.job_pids(0), processes, "the jobs run without a lease");
    let status = cluster.cli(&["-t", "acme", "status"]);
    assert!(status.stdout.contains("may still run stop jobs"), "{status:?}");
    let plan = cluster.cli(&["-t", "acme", "host", "declare-lost", "h1", "--dry-run"]);
    assert!(plan.stderr.contains("may still run"), "{plan:?}");

    until("all partitions run on the other host", 90, || {
        let now = hosts(&cluster, "till");
        now.len() == 4 && now.values().all(|host| host == "h2")
    });
    assert!(began.elapsed() > STOP_AFTER);
    assert_eq!(Ticks::read(&folder).overlaps(), [], "no partition ran twice at once");
}

#[test]
fn plan_warns_of_a_stop_job_that_no_other_host_could_take() {
    let cluster = acme(1, 1);
    let image = images::ticker(cluster.root(), "1.0.0");
    let deploy = ["-t", "acme", "deploy", image.to_str().unwrap(), "--cluster", "north"];
    let warns = |flags: &[&str]| {
        let answer = cluster.cli(&[&deploy[..], flags].concat());
        assert_eq!(answer.code, 0, "{answer:?}");
        answer.stderr.contains("set stopAfter")
    };
    assert!(warns(&["--dry-run"]));
    assert!(!warns(&["--stop-after", "1h"]));
}
