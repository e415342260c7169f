//! Guards that announce the changes of their jobs.

use std::fs;

use agent::driver::conformance::{must, name, until};
use agent::driver::{Driver, DriverKind, GuardPhase, JobSpec, JobState};
use agent::drivers::guarded::{GuardedConfig, GuardedDriver};
use model::{Probe, ProbeCheck};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::fixture::GuardedFixture;

/// A job that is ready while its data has the file `ready`.
fn ready_by_file(fixture: &GuardedFixture) -> JobSpec {
    let mut spec = fixture.exec(&["run"]);
    let command = ["/bin/sh", "-c", "test -e ready"].map(str::to_owned).to_vec();
    let probe = Probe::new(ProbeCheck::Exec { command });
    spec.probes.readiness = Some(Probe { period_seconds: 1, failure_threshold: 1, ..probe });
    spec
}

pub(crate) async fn changes_of_readiness_are_announced() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("watched"));
    fixture.up(&job, ready_by_file(&fixture)).await;
    let watcher = fixture.driver.watcher().unwrap();
    let mut watch = watcher.open(&job).await.expect("a confirmation");
    for is_ready in [true, false] {
        let file = fixture.path("data/ready");
        let changed = if is_ready { fs::write(file, "") } else { fs::remove_file(file) };
        changed.unwrap();
        // Without a notice, the test runs into its timeout.
        while must(fixture.driver.probe(&job).await, "probe").unready.is_none() != is_ready {
            watch = watch.changed().await.expect("a notice");
        }
    }
    must(fixture.driver.stop(&job, 0).await, "stop");
    assert!(watcher.open(&job).await.is_none(), "a job that has ended has no guard");
}

/// As with a full disk.
pub(crate) async fn readiness_changes_without_the_state_file() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("unwritten"));
    let (driver, dir) = (fixture.driver.clone(), fixture.job_dir(&job));
    fixture.up(&job, ready_by_file(&fixture)).await;
    let has_failed =
        |state: &JobState| state.unready.as_ref().is_some_and(|why| why.contains("test -e"));
    let before = until(&*driver, &job, "a probe that fails", has_failed).await;
    // A folder in place of the guard's temporary file makes each write fail.
    let temporary = dir.join(format!(".state.json.{}", before.guard_pid));
    fs::create_dir(&temporary).unwrap();
    fs::write(fixture.path("data/ready"), "").unwrap();
    let has_changed = |state: &JobState| state.unready.is_none() || state.exit.is_some();
    let after = until(&*driver, &job, "a probe that succeeds", has_changed).await;
    assert_eq!(after.phase, GuardPhase::Running, "{after:?}");
    let written: JobState = guard::files::read_json(&dir.join(guard::files::STATE)).unwrap();
    assert_eq!(written.unready, before.unready, "the write has failed");
    fs::remove_dir(temporary).unwrap();
    must(driver.stop(&job, 0).await, "stop");
}

pub(crate) async fn probes_end_a_hanging_guard() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("silent"));
    let state = fixture.up(&job, fixture.exec(&["run"])).await;
    let mut config = GuardedConfig::new(fixture.path("jobs").parent().unwrap().to_owned());
    config.limits.answer_ms_max = 100;
    let impatient = must(GuardedDriver::open(config).await, "open the driver");
    kill(Pid::from_raw(state.guard_pid.cast_signed()), Signal::SIGSTOP).unwrap();
    assert!(impatient.probe(&job).await.is_err(), "one probe kills nothing");
    while impatient.probe(&job).await.is_err() {}
    assert_eq!(must(fixture.driver.probe(&job).await, "probe").phase, GuardPhase::Exited);
}
