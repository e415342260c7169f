//! A job that exceeds its memory limit is killed, and its reason says so.

use crate::{acme, images};
use tests::until;

#[test]
fn an_exec_job_over_its_memory_dies_with_reason_oom() {
    if !prerequisites::require(nix::unistd::Uid::effective().is_root(), "run as root") {
        return;
    }
    let cluster = acme(1, 1);
    let image = images::hog(cluster.root());
    let words = ["-t", "acme", "deploy", image.to_str().unwrap(), "--name", "hog"];
    let flags = ["--cluster", "north", "--replicas", "1", "--memory", "32MiB"];
    cluster.cli(&[&words[..], &flags[..]].concat()).ok();
    until("the job is reported as out of memory", 60, || {
        let list = cluster.cli(&["-t", "acme", "get", "jobs", "-o", "json"]).json();
        list["items"][0]["placements"][0]["current"]["error"]["reason"] == "OOM"
    });
}
