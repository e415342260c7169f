//! Guards that announce the changes of their jobs.

use std::fs;

use agent::driver::conformance::{must, name};
use agent::driver::{Driver, DriverKind};
use model::{Probe, ProbeCheck};

use crate::fixture::GuardedFixture;

pub(crate) async fn changes_of_readiness_are_announced() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("watched"));
    let mut spec = fixture.exec(&["run"]);
    let command = ["/bin/sh", "-c", "test -e ready"].map(str::to_owned).to_vec();
    let probe = Probe::new(ProbeCheck::Exec { command });
    spec.probes.readiness = Some(Probe { period_seconds: 1, failure_threshold: 1, ..probe });
    fixture.up(&job, spec).await;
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
