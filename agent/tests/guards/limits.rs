//! Limits of processes, OOM kills that a job survives, and the filter of system calls.

use agent::driver::conformance::{must, name};
use agent::driver::{Driver, DriverKind, GuardPhase, JobSpec};

use crate::fixture::{GuardedFixture, is_root};

fn shell(fixture: &GuardedFixture, script: &str) -> JobSpec {
    let mut spec = fixture.plain(DriverKind::Exec, "/bin/sh".into());
    spec.modules[0].args = vec!["-c".to_owned(), format!("{script}; exec sleep 1000")];
    spec
}

pub(crate) async fn job_and_its_commands_are_filtered() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("filtered"));
    let script = "linux32 true && ! linux32 -R true && echo filtered";
    fixture.up(&job, shell(&fixture, script)).await;
    fixture.until_stdout(&job, "filtered").await;
    let (said, code) = fixture.command(&job, &["/bin/sh", "-c", script], None).await;
    assert_eq!(code, Some(0), "{said}");
    must(fixture.driver.stop(&job, 0).await, "stop");
}

pub(crate) async fn job_survives_a_child_at_its_limits() {
    if !prerequisites::require(is_root(), "run as root") {
        return;
    }
    let fixture = GuardedFixture::open(DriverKind::Exec).await;
    for (job, pids_limit, child) in [
        ("memory", 0, "dd if=/dev/zero of=/dev/null bs=100M count=1"),
        ("processes", 4, "sh -c 'for n in 1 2 3 4 5 6; do sleep 1000 & done'"),
    ] {
        let (job, mut spec) = (name(job), shell(&fixture, &format!("{child} || echo limited")));
        spec.limits.memory_bytes = Some(32 << 20);
        spec.process.container.pids_limit.0 = pids_limit;
        spec.process.container.pack_for_host();
        assert!(fixture.up(&job, spec).await.isolation.pids_limited);
        fixture.until_stdout(&job, "limited").await;
        assert_eq!(must(fixture.driver.probe(&job).await, "probe").phase, GuardPhase::Running);
        must(fixture.driver.stop(&job, 0).await, "stop");
    }
}
