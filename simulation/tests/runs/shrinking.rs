//! `--shrink` shrinks a planted bug, and the command that it prints reproduces the violation.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

use simulation::NumberList;
use std::process::{Command, Output};

fn sim(arguments: &[&str]) -> (Output, String) {
    let out = Command::new(env!("CARGO_BIN_EXE_muster-sim")).args(arguments).output().unwrap();
    let text = String::from_utf8_lossy(&out.stdout).into_owned();
    (out, text)
}

fn after<'a>(text: &'a str, word: &str) -> &'a str {
    let line = text.lines().find_map(|line| line.strip_prefix(word));
    line.unwrap_or_else(|| panic!("no {word:?} in {text}"))
}

fn flag(command: &str, flag: &str) -> Option<String> {
    let mut words = command.split_whitespace();
    words.find(|word| *word == flag)?;
    words.next().map(str::to_owned)
}

/// Shrinks a violation, reproduces it, and returns the printed command.
fn shrunk(arguments: &[&str], oracle: &str) -> String {
    let (out, text) = sim(&[arguments, &["--shrink"]].concat());
    assert_eq!(out.status.code(), Some(1), "{text}");
    assert!(after(&text, "violation of ").starts_with(oracle), "{text}");
    assert!(!out.stderr.is_empty(), "progress was printed");
    let command = after(&text, "SHRUNK: cargo sim -- ").strip_suffix(" --trace f").unwrap();
    let (out, again) = sim(&command.split_whitespace().collect::<Vec<_>>());
    assert_eq!(out.status.code(), Some(1), "{command}: {again}");
    assert!(after(&again, "violation of ").starts_with(oracle), "{command}: {again}");
    command.to_owned()
}

#[test]
fn model_run_is_left_with_little() {
    // One host out of contact is enough to show guards that ignore their deadline.
    let asked = "--level model --plant guard-ignores-deadline --from 21 --seeds 200";
    let asked: Vec<&str> = asked.split(' ').collect();
    let command = shrunk(&asked, "exclusive");
    let faults = flag(&command, "--only-faults").unwrap();
    assert!(faults.parse::<NumberList>().unwrap().0.len() <= 8, "{command}");
    let steps: u64 = flag(&command, "--steps").unwrap().parse().unwrap();
    assert!(steps < 1_000, "{command}");
}

#[test]
fn full_run_is_left_with_little() {
    let asked =
        "--level full --plant stale-reads --seeds 20 --seconds 10 --hosts 8 --shrink-runs 60";
    let command = shrunk(&asked.split_whitespace().collect::<Vec<_>>(), "linearizability");
    let seconds: u64 = flag(&command, "--seconds").unwrap().parse().unwrap();
    // So short a run may have no fault at all: then the command names none.
    let faults = flag(&command, "--only-faults").unwrap_or_else(|| "none".to_owned());
    assert!(seconds < 10 && faults.split(',').count() <= 4 && !faults.contains('-'), "{command}");
}

#[test]
fn runs_are_bounded_and_what_was_found_is_said() {
    let asked = "--level model --plant guard-ignores-deadline --from 21 --seeds 200 --shrink --shrink-runs 3";
    let (_, text) = sim(&asked.split_whitespace().collect::<Vec<_>>());
    assert!(
        after(&text, "after 3 runs this is left").starts_with("; --shrink-runs is used up"),
        "{text}"
    );
    after(&text, "SHRUNK: cargo sim -- --level model --seed ");
}

#[test]
fn a_sweep_that_finds_something_says_how_to_shrink_it() {
    let asked = "--level model --plant guard-ignores-deadline --from 21 --seeds 200";
    let (_, text) = sim(&asked.split_whitespace().collect::<Vec<_>>());
    assert!(
        after(&text, "SHRINK: cargo sim -- ").ends_with(" --plant guard-ignores-deadline --shrink"),
        "{text}"
    );
}
