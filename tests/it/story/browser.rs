//! Runs the Python scripts of `tests/browser`, which drive Chromium.

use super::Steps;
use crate::BINARY;
use std::{
    io::{BufRead, BufReader},
    process::{Command, Stdio},
};
use tests::Cluster;

/// Whether Python has these modules, which are separated by commas.
pub(super) fn require_python(modules: &str) -> bool {
    let imported = Command::new("python3").args(["-c", &format!("import {modules}")]).output();
    prerequisites::require(
        imported.is_ok_and(|output| output.status.success()),
        "pip install -r tests/browser/requirements.txt",
    )
}

/// Whether Chromium, Playwright and these other programs are installed.
pub(super) fn require(programs: &[&str]) -> bool {
    prerequisites::require_programs(&[&["chromium"], programs].concat())
        && require_python("playwright, axe_playwright_python")
}

/// The command for a script, whose CLI calls go to the first node as the first operator.
pub(super) fn script(cluster: &Cluster, file: &str) -> Command {
    let mut script = Command::new("python3");
    script
        .args(["-B", file])
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/browser"))
        .env("MUSTER", BINARY)
        .env("MUSTER_SERVER", cluster.client_addr(0))
        .env("MUSTER_IDENTITY", cluster.nodes[0].folder.join("admin"));
    script
}

/// Runs a script that must succeed. Each line of its output is a step.
pub(super) fn run(mut script: Command, steps: &mut Steps) {
    let mut script = script.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
    for line in BufReader::new(script.stdout.take().unwrap()).lines() {
        steps.done(&line.unwrap());
    }
    assert!(script.wait().unwrap().success(), "the script has failed");
}
