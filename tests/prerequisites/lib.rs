//! Decides whether a test can run, when it needs a real part such as a program, root or a kernel feature.
//!
//! With `CI` set, a missing part fails the test. Otherwise the test is skipped, and `tests/run` ends with a list
//! of the skipped tests and what they need.

use std::{
    env,
    io::{self, Write},
    path::PathBuf,
    process::Command,
    thread,
};

/// Whether the test can run. `needs` says what to install or change if the part is not present.
///
/// # Panics
/// If the part is missing and `CI` is set.
#[must_use]
pub fn require(is_present: bool, needs: &str) -> bool {
    decide(is_present, needs, env::var_os("CI").is_some())
}

/// [`require`] for programs in `PATH`.
#[must_use]
pub fn require_programs(programs: &[&str]) -> bool {
    let is_missing = |program: &&str| Command::new(program).arg("--help").output().is_err();
    let missing: Vec<&str> = programs.iter().copied().filter(is_missing).collect();
    require(missing.is_empty(), &format!("install {}", missing.join(", ")))
}

/// The program of an earlier release, from the folder `MUSTER_OLD_PROGRAMS`.
pub fn old_program(commit: &str) -> Option<String> {
    let program =
        format!("{}/muster-{commit}", env::var("MUSTER_OLD_PROGRAMS").unwrap_or_default());
    let needs = format!(
        "build commit {commit} as muster-{commit}, and name its folder in MUSTER_OLD_PROGRAMS"
    );
    require(PathBuf::from(&program).is_file(), &needs).then_some(program)
}

fn decide(is_present: bool, needs: &str, must_run: bool) -> bool {
    if is_present {
        return true;
    }
    assert!(!must_run, "this test cannot run, and CI is set: {needs}");
    let line = format!("{}: {needs}\n", thread::current().name().unwrap_or("a test"));
    // Not `eprintln!`, whose output the test harness hides.
    let _ = write!(io::stderr(), "SKIPPED {line}");
    false
}

#[cfg(test)]
mod tests {
    #[test]
    #[should_panic(expected = "install helm")]
    fn missing_part_fails_the_test_in_ci() {
        assert!(super::decide(true, "install kubectl", true));
        super::decide(false, "install helm", true);
    }
}
