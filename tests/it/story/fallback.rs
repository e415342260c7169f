//! The stack of `examples/compose` gets an update that never turns healthy, and its host returns to the version before
//! without a link.

use super::{
    compose::{PASSWORDS, Story, answer},
    web::run,
};
use std::{fs, process::Command};
use tests::{CommandOutput, Faults, free_addr, until};

/// Renames the database, and lets the API's health check ask a closed port. The start period leaves time to cut the link.
const EDITS: [(&str, &str); 4] = [
    (" db:\n", " store:\n"),
    ("@db/", "@store/"),
    ("\"db\"", "\"store\""),
    ("http://127.0.0.1/\n", "http://127.0.0.1:81/\n      start_period: 45s\n      retries: 3\n"),
];
/// Far below the progress deadline, so that only the health check can cause the fallback.
const FALLBACK_S: u64 = 240;

/// Deploys the update, and stores a row through its renamed database.
fn start_bad_update(story: &mut Story) {
    let file = story.project.join("compose.yaml");
    let text = EDITS.into_iter().fold(fs::read_to_string(&file).unwrap(), |text, (old, new)| {
        assert!(text.contains(old), "the example has no {old:?}");
        text.replace(old, new)
    });
    fs::write(file, text).unwrap();
    story.deploy(["2", PASSWORDS[0], ""], &["--allow-removal", "service"]).ok();

    let ask = |flags: &[&str]| {
        let wget = ["exec", "readings/east/api/0", "--", "wget", "-qO-"];
        run(&story.cluster, &[&wget[..], flags, &["http://127.0.0.1/"]].concat())
    };
    let has = |count: usize| ask(&[]).stdout == format!("release 2: {count} readings\n");
    until("the new version has the rows", 180, || has(story.readings));
    ask(&["--post-data", "21.5"]).ok();
    until("the new version stores a row", 30, || has(story.readings + 1));
    story.readings += 1;
    story.steps.done("an unhealthy update has started, and has written to its renamed database");
}

/// Runs the commands of a technician on the host.
fn work_on_site(story: &Story) {
    let local = |verb: &str, words: &[&str]| {
        let mut command = Command::new(crate::BINARY);
        command.args(["agent", verb, "--data"]).arg(&story.cluster.agents[0].folder);
        CommandOutput::of(&command.args(words).output().unwrap())
    };
    let status = local("status", &[]).ok();
    assert!(status.contains("readings/east/api/0") && !status.contains("in contact"), "{status}");
    let log = local("logs", &["readings/db"]);
    assert!(log.code == 0 && log.stderr.contains("ready to accept connections"), "{log:?}");
    let ran = local("exec", &["api/0", "sh", "-c", "echo inside; exit 7"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (7, "inside\n"), "{ran:?}");
    let before = story.cluster.guard_pids(0);
    local("restart", &["api/0"]).ok();
    assert_ne!(story.cluster.guard_pids(0), before);
}

#[test]
fn a_host_without_a_link_restores_its_stack() {
    let Some(faults) = Faults::build(2) else { return };
    let Some(mut story) = Story::begin("fallback") else { return };
    // The agent is the first machine of this network, and listens nowhere.
    faults.connect(&[free_addr(), story.cluster.client_addr(0)]);
    story.cluster.set_env(faults.env(0, None));
    story.add_site("east");
    story.deploy(["1", PASSWORDS[0], ""], &["--cluster", "east", "--wait=5m"]).ok();
    let addresses = story.addresses();
    story.has_rows(&addresses, "1", "the stack runs");

    start_bad_update(&mut story);
    faults.network().part(&[0], &[1]);
    story.cluster.kill_agent(0);
    let is_back = || answer(&addresses[0]).is_some_and(|page| page.starts_with("release 1:"));
    assert!(!is_back(), "the host fell back before it lost its link");
    story.cluster.start_agent(0);
    until("the host is lost", 60, || story.cluster.contacts("acme", &[0]).is_empty());
    story.steps.done("the host has lost its link, and its agent was killed and restarted");

    until("the version before serves again", FALLBACK_S, is_back);
    story.has_rows(&addresses, "1", "the version before serves all rows, without a link");
    work_on_site(&story);
    until("a restart on the host keeps the version before", 60, is_back);
    assert!(story.cluster.contacts("acme", &[0]).is_empty());

    let before = story.cluster.job_pids(0);
    faults.network().heal();
    until("the rollout is held, and control counts all jobs as running", 180, || {
        let found = run(&story.cluster, &["get", "deployment", "readings", "-o", "json"]).json();
        let jobs = run(&story.cluster, &["get", "jobs", "--deployment", "readings"]).ok();
        found["rollout"]["phase"] == "HELD"
            && found["counts"]["running"] == found["counts"]["total"]
            && !jobs.contains("/store/")
    });
    // Control's own rollback may run the one-time service again.
    let restarted = story.restarted(&before);
    assert!(restarted.iter().all(|job| job.contains("schema")), "{restarted:?}");
    story.has_rows(
        &addresses,
        "1",
        "the link is back: the rollout is held, and the stack serves on",
    );
}
