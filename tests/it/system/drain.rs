//! A drain takes a job's data to another host, through a control node.

use super::{
    volume_restore::{data_folder, till},
    waits::muster,
};
use crate::{BINARY, acme_of};
use std::fs;
use tests::{Cluster, ClusterSettings, until, until_some};

/// It writes while it stops, which is after the first copy.
const DIARY: &str = r#"#!/bin/sh
cd "$MUSTER_DATA_DIR"
trap 'echo stop >>runs; exit 0' TERM
echo start >>runs
while :; do
    sleep 1 &
    wait
done
"#;

/// Two and a half MiB, which a plan rounds up.
const PICTURE_BYTES: usize = 5 << 19;

fn file(cluster: &Cluster, agent: usize, name: &str) -> Option<Vec<u8>> {
    fs::read(data_folder(cluster, agent)?.join(name)).ok()
}

#[test]
fn drained_job_has_its_files_on_the_new_host() {
    let mut cluster = acme_of(BINARY, ClusterSettings::steady(1), 1);
    let image = till(cluster.root(), DIARY);
    muster(&cluster, &format!("deploy {} --name shop --cluster north --wait=5m", image.display()))
        .ok();
    let folder = until_some("the job has a data folder", 60, || data_folder(&cluster, 0));
    let picture: Vec<u8> = (1..=251).cycle().take(PICTURE_BYTES).collect();
    fs::write(folder.join("picture"), &picture).unwrap();
    // The files arrive as root's, and the job has to write to them.
    cluster.add_agent("acme", "h2", &["--set=executables.user=nobody"]);
    muster(&cluster, "cluster add-host north h2").ok();

    let plan = until_some("the plan has the size of the volume", 60, || {
        let tried = muster(&cluster, "drain h1 --dry-run");
        let plan = tried.stderr.clone() + &tried.ok();
        (plan.contains("this copies") && !plan.contains("at least")).then_some(plan)
    });
    assert!(plan.contains("this copies 3 MiB through a control node: shop/north/till/0"), "{plan}");
    assert!(plan.contains("jobs: 1 move to another host") && !plan.contains("stays on"), "{plan}");

    muster(&cluster, "drain h1 --wait=5m").ok();
    assert_eq!(cluster.guard_pids(1).len(), 1, "the wait has ended before the job's start");
    assert!(
        file(&cluster, 1, "picture").is_some_and(|found| found == picture),
        "the picture differs"
    );
    let left = file(&cluster, 0, "runs").unwrap();
    assert!(left.ends_with(b"start\nstop\n"), "{}", String::from_utf8_lossy(&left));
    let continued = [left.as_slice(), b"start\n".as_slice()].concat();
    until("the job continues after its last write", 30, || {
        file(&cluster, 1, "runs").as_ref() == Some(&continued)
    });
    until("the old copy is left behind", 30, || {
        let volumes = muster(&cluster, "get volumes").ok();
        let has = |host: &str, state: &str| {
            volumes.lines().any(|line| line.contains(host) && line.contains(state))
        };
        has("h1", "left behind") && has("h2", "in use")
    });
    let said = muster(&cluster, "status").stdout + &muster(&cluster, "get jobs").ok();
    assert!(!said.contains("lacks the data") && !said.contains("its data is on"), "{said}");
}
