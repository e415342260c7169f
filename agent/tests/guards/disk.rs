//! Guards spare the disk, and cope with a full one.

use std::fs;

use agent::driver::conformance::{DriverFixture, must, name};
use agent::driver::{Driver, DriverKind, ExitReason};
use guard::files::{LeaseFile, boot_id, boottime_ms};
use guard::spec::OnDisconnect;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::fixture::GuardedFixture;

pub(crate) async fn lease_is_written_only_for_a_guard_that_starts_or_is_silent() {
    let (mut fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("spared"));
    let mut spec = fixture.exec(&["run"]);
    spec.on_disconnect = OnDisconnect::Stop;
    let (path, first) = (fixture.path("lease.json"), boottime_ms() + 600_000);
    let written = || LeaseFile::deadline(&path, &boot_id());
    must(fixture.driver.renew(first).await, "renew");
    assert_eq!(written(), 0);
    let guard = Pid::from_raw(fixture.up(&job, spec).await.guard_pid.cast_signed());
    assert_eq!(written(), first);
    fixture.restart_agent().await;
    // On a busy machine the guard may answer late.
    let mut is_spared = false;
    for deadline in first + 1..first + 20 {
        must(fixture.driver.renew(deadline).await, "renew");
        is_spared |= written() < deadline;
    }
    assert!(is_spared);
    kill(guard, Signal::SIGSTOP).unwrap();
    must(fixture.driver.renew(first + 20).await, "renew for a silent guard");
    kill(guard, Signal::SIGCONT).unwrap();
    assert_eq!(written(), first + 20);
    must(fixture.driver.stop(&job, 0).await, "stop");
}

pub(crate) async fn exit_is_recorded_without_a_new_file() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("recorded"));
    let guard = fixture.up(&job, fixture.exec(&["run"])).await.guard_pid;
    // A folder in place of the guard's temporary file makes each ordinary write fail.
    fs::create_dir(fixture.job_dir(&job).join(format!(".state.json.{guard}"))).unwrap();
    let state = must(fixture.driver.stop(&job, 0).await, "stop");
    assert_eq!(state.exit.map(|exit| exit.reason), Some(ExitReason::Stopped));
}
