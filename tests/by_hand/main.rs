//! `cargo it`: runs whole-system tests by hand. Arguments go to the test binary unchanged, except `--minutes
//! N`: then the selected tests run one after the other for that long, and print what they measure. `--release`
//! tests the optimised build.

use anyhow::{Context as _, bail};
use std::{os::unix::process::CommandExt as _, process::Command};

/// Environment variables for the duration of long tests, in seconds.
const LENGTHS: [&str; 3] =
    ["MUSTER_JEPSEN_SECONDS", "MUSTER_QUIET_SECONDS", "MUSTER_OVERLOAD_SECONDS"];

fn main() -> anyhow::Result<()> {
    let cargo = std::env::var_os("CARGO").context("run it as `cargo it`")?;
    let mut tests = Command::new(cargo);
    let given: Vec<String> = std::env::args().skip(1).filter(|word| word != "--").collect();
    let (profile, given): (Vec<_>, Vec<_>) =
        given.into_iter().partition(|word| word == "--release");
    tests.arg("test").args(profile).args(["--test", "it", "--"]);
    // Removes the variables that cargo sets for this program: some dependencies' build scripts read them and
    // would run again.
    for (name, _) in std::env::vars_os() {
        let name = name.to_string_lossy();
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            tests.env_remove(&*name);
        }
    }
    let is_shown = given.iter().any(|word| word == "--nocapture");
    // Stories and long runs print what they do.
    let prints = given.iter().any(|word| word.starts_with("story") || word == "--minutes");
    let mut words = given.into_iter();
    while let Some(word) = words.next() {
        if word != "--minutes" {
            tests.arg(word);
            continue;
        }
        let minutes = words.next().and_then(|text| text.parse::<u64>().ok());
        let Some(minutes) = minutes.filter(|minutes| *minutes > 0) else {
            bail!(
                "--minutes takes a whole number above 0, as in `cargo it -- jepsen --minutes 30`"
            );
        };
        let seconds = minutes.saturating_mul(60).to_string();
        tests.envs(LENGTHS.map(|name| (name, &seconds)));
        tests.args(["--test-threads", "1"]);
    }
    if prints && !is_shown {
        tests.arg("--nocapture");
    }
    Err(tests.exec()).context("could not run cargo")
}
