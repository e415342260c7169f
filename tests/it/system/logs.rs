//! `muster logs` of a deployment: the lines of all copies by time, from the newest ones to jobs that start later.

use crate::{BINARY, acme};
use std::{
    collections::BTreeSet,
    fs::{self, File},
    process::{Command, Stdio},
};
use tests::{CommandOutput, until};

const IMAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/ticker-exec/image");

#[test]
fn logs_of_all_copies_are_merged_and_followed_until_the_deployment_is_deleted() {
    let mut cluster = acme(1, 2);
    cluster.add_agent("acme", "h3", &[]);
    let run = |words: &[&str]| cluster.cli(&[&["-t", "acme"], words].concat());
    let deploy = ["deploy", IMAGE, "--name", "talk", "--replicas", "2", "--wait=5m"];
    run(&[&deploy[..], &["--cluster", "north"]].concat()).ok();
    let logs = |flags: &[&str]| -> Vec<String> {
        let text = run(&[&["logs"], flags].concat()).ok();
        text.lines().map(str::to_owned).collect()
    };
    let job = |line: &String| line.split(' ').next().unwrap().to_owned();
    let both = ["[talk/north/ticker-exec/0]", "[talk/north/ticker-exec/1]"].map(str::to_owned);
    until("both copies have written for a while", 30, || {
        let all = logs(&["deployment/talk"]);
        both.iter().all(|name| all.iter().filter(|line| job(line) == *name).count() > 3)
    });
    let all = logs(&["talk", "--timestamps"]);
    let times: Vec<_> = all.iter().map(|line| line.split(' ').nth(1).unwrap()).collect();
    assert!(times.is_sorted() && times[0].ends_with('Z'), "{all:?}");
    let newest = logs(&["talk/north", "--tail", "4"]);
    assert_eq!(newest.len(), 4);
    assert_eq!(newest.iter().map(job).collect::<BTreeSet<_>>(), both.clone().into(), "{newest:?}");
    assert_eq!(logs(&["talk", "--since", "1h", "--stderr"]), [""; 0]);
    let one = logs(&["talk/north/ticker-exec/1", "--tail", "1"]);
    assert!(one.len() == 1 && one[0].starts_with("partition 1 of 2"), "{one:?}");

    let first = logs(&["talk", "--grep", "PARTITION 1 OF", "--until", times[times.len() - 1]]);
    assert!(!first.is_empty() && first.iter().all(|line| job(line) == both[1]), "{first:?}");
    assert_eq!(logs(&["talk", "--grep", "partition 0", "--tail", "2"]).len(), 2);
    assert_eq!(logs(&["talk", "--until", times[0]]), [""; 0]);

    let (out, err) = (cluster.root().join("out"), cluster.root().join("err"));
    let mut follower = Command::new(BINARY)
        .args(["-t", "acme", "logs", "talk", "-f", "--tail", "1"])
        .env("MUSTER_IDENTITY", cluster.nodes[0].folder.join("admin"))
        .env("MUSTER_SERVER", cluster.client_addr(0))
        .stdin(Stdio::null())
        .stdout(File::create(&out).unwrap())
        .stderr(File::create(&err).unwrap())
        .spawn()
        .unwrap();
    run(&["cluster", "create", "south", "--members", "h3"]).ok();
    run(&[&deploy[..], &["--cluster", "north", "--cluster", "south"]].concat()).ok();
    until("the new jobs are read too", 30, || {
        let text = fs::read_to_string(&out).unwrap();
        text.contains("[talk/south/ticker-exec/0]") && text.contains("[talk/south/ticker-exec/1]")
    });
    run(&["delete", "deployment", "talk"]).ok();
    until("the follower ends", 60, || follower.try_wait().unwrap().is_some());
    let mut ended = CommandOutput::of(&follower.wait_with_output().unwrap());
    ended.stderr = fs::read_to_string(&err).unwrap();
    // The shells of the jobs may say that they are terminated.
    let last = "muster: talk was deleted: its log ends here\n";
    assert!(ended.code == 0 && ended.stderr.ends_with(last), "{ended:?}");
}
