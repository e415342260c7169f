//! The fake driver passes the conformance suite, in simulated time.

use guard::spec::OnDisconnect;

use super::*;
use crate::driver::conformance::{self, DriverFixture, TestBehaviour, must, name, spec};
use crate::driver::{Cause, ExitReason};

struct FakeFixture {
    host: FakeHost,
    driver: Arc<FakeDriver>,
}

impl DriverFixture for FakeFixture {
    fn driver(&self) -> Arc<dyn Driver> {
        self.driver.clone()
    }

    fn spec(&self, behaviour: TestBehaviour, assignment: u64) -> JobSpec {
        let ready = JobScript { output: b"ready\n".to_vec(), start_ms: 5, ..JobScript::default() };
        let (app, script) = match behaviour {
            TestBehaviour::RunsUntilStopped => {
                ("runs".to_owned(), JobScript { stop_ms: 20, ..ready })
            }
            TestBehaviour::IgnoresStop => {
                ("ignores".to_owned(), JobScript { stop_ms: u64::MAX, ..ready })
            }
            TestBehaviour::EndsWith(code) => {
                (format!("ends-{code}"), JobScript { ends_after: Some((3, code.into())), ..ready })
            }
            TestBehaviour::CannotStart => {
                ("cannot".to_owned(), JobScript { cannot_start: true, ..ready })
            }
        };
        self.host.script(app.clone(), script);
        spec(&app, assignment)
    }

    fn restart_agent(&mut self) -> BoxFuture<'_, ()> {
        self.driver = Arc::new(self.host.driver());
        futures::future::ready(()).boxed()
    }

    fn kill_guard<'a>(&'a self, job: &'a JobId, _state: &'a JobState) -> BoxFuture<'a, ()> {
        assert!(self.host.kill_guard(job));
        futures::future::ready(()).boxed()
    }
}

#[tokio::test(start_paused = true)]
async fn fake_driver_passes_conformance() {
    let host = FakeHost::new();
    let driver = Arc::new(host.driver());
    conformance::run(&mut FakeFixture { host, driver }).await;
}

#[tokio::test(start_paused = true)]
async fn restarted_host_loses_jobs_and_lease() {
    let host = FakeHost::new();
    let (driver, job) = (host.driver(), name("a"));
    sleep(Duration::from_secs(100)).await;
    must(driver.renew(driver.boottime_ms() + 60_000).await, "renew");
    let fenced = JobSpec { on_disconnect: OnDisconnect::Stop, ..spec("runs", 1) };
    must(driver.prepare(&job, fenced).await, "prepare");
    must(driver.start(&job, &[]).await, "start");
    assert_eq!(host.running().len(), 1);
    host.restart();
    assert!(host.running().is_empty());
    let state = must(driver.probe(&job).await, "probe");
    assert_eq!(state.exit.map(|exit| exit.reason), Some(ExitReason::GuardLost));
    let rejected = driver.start(&job, &[]).await;
    assert_eq!(rejected.err().map(|error| error.cause()), Some(Cause::Lease));
}

#[test]
fn stop_after_moves_the_bound_of_a_lease() {
    let mut job = JobSpec {
        on_disconnect: OnDisconnect::Stop,
        stop_grace_ms: 2_000,
        kill_margin_ms: 500,
        ..spec("runs", 1)
    };
    assert_eq!(job.lease_bound(20_000), Some(17_500));
    job.process.stop_after_ms.0 = 60_000;
    assert_eq!(job.lease_bound(20_000), Some(77_500));
    assert_eq!(job.lease_bound(0), Some(0), "without a lease in this boot nothing runs");
}
