//! The test suite for all drivers. It defines the meaning of the contract in `driver`.
//!
//! A [`DriverFixture`] provides a driver, jobs with known behaviour, and accidents: an agent's
//! restart and a killed guard. The real driver runs the suite with real processes, the fake one in
//! simulated time. If their behaviour differs, one of them has a bug.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use guard::spec::{LogLimits, ModuleSpec, OnDisconnect};
use tokio::time::{Instant, sleep, timeout};

use crate::driver::{
    Cause, Driver, DriverError, DriverKind, ExitReason, GuardPhase, GuardWatch, JobId, JobSpec,
    JobState, LogPosition, LogStream,
};

/// Behaviour of a test job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TestBehaviour {
    /// Writes `ready` and a line end to stdout, then runs until it is asked to stop.
    RunsUntilStopped,
    /// The same, but it ignores the stop request.
    IgnoresStop,
    /// Ends at once with this code.
    EndsWith(u8),
    /// Its program cannot be executed.
    CannotStart,
}

/// A driver with jobs and accidents for the suite.
pub trait DriverFixture: Send {
    /// The agent's current driver.
    fn driver(&self) -> Arc<dyn Driver>;
    /// A job with this behaviour. Equal arguments give equal specifications.
    fn spec(&self, behaviour: TestBehaviour, assignment: u64) -> JobSpec;
    /// Ends the agent and starts it again.
    fn restart_agent(&mut self) -> BoxFuture<'_, ()>;
    /// Kills the guard of a job in this state, and waits until it is dead.
    fn kill_guard<'a>(&'a self, job: &'a JobId, state: &'a JobState) -> BoxFuture<'a, ()>;
}

const PATIENCE: Duration = Duration::from_secs(30);
const LOOK: Duration = Duration::from_millis(10);
const GRACE_MS: u64 = 10_000;

/// Runs the whole suite.
pub async fn run(fixture: &mut dyn DriverFixture) {
    job_lifecycle(fixture).await;
    exit_of_a_job_is_reported(fixture).await;
    job_that_ignores_the_stop_is_killed(fixture).await;
    errors_have_causes(fixture).await;
    jobs_survive_a_restart_of_the_agent(fixture).await;
    killed_guard_is_reported_and_replaced(fixture).await;
    stop_job_ends_with_the_lease(fixture).await;
}

/// The answer. Panics with `what` on an error.
pub fn must<T>(answer: Result<T, DriverError>, what: &str) -> T {
    answer.unwrap_or_else(|error| panic!("{what}: {error:?}"))
}

/// Parses a job's name, or panics.
pub fn name(text: &str) -> JobId {
    JobId::new(text).unwrap_or_else(|error| panic!("{error}"))
}

/// A job of one module.
pub fn spec(app: &str, assignment: u64) -> JobSpec {
    JobSpec {
        tenant: "acme".into(),
        deployment: "shop".into(),
        app: app.into(),
        slot: "partition 0".into(),
        partition: Some(0),
        num_partitions: 1,
        assignment,
        driver: DriverKind::Exec,
        modules: vec![ModuleSpec {
            name: "main".into(),
            path: "/bin/true".into(),
            ..ModuleSpec::default()
        }],
        data_dir: "/data".into(),
        limits: Default::default(),
        on_disconnect: OnDisconnect::KeepRunning,
        stop_grace_ms: 1_000,
        kill_margin_ms: 500,
        times: Default::default(),
        chart_step: None,
        pod_images: Vec::new(),
        logs: LogLimits::default(),
        lease: Default::default(),
        cgroup: String::new(),
        ports: Vec::new(),
        published: Vec::new(),
        default_subnet: String::new(),
        account: String::new(),
        probes: model::Probes::default(),
        process: model::Process::default(),
        has_secrets: false,
        secret_files: Vec::new(),
        workload_id: String::new(),
        stateless: false,
        gives_way: false,
        input: None,
    }
}

/// Probes until the state matches. Panics after 30 s.
pub async fn until(
    driver: &dyn Driver,
    job: &JobId,
    what: &str,
    wanted: impl Fn(&JobState) -> bool,
) -> JobState {
    let begun = Instant::now();
    loop {
        let state = must(driver.probe(job).await, what);
        if wanted(&state) {
            return state;
        }
        assert!(begun.elapsed() < PATIENCE, "{what}: still {state:?}");
        sleep(LOOK).await;
    }
}

/// Watches a running job; `None` if the driver announces nothing.
async fn watch_of(driver: &dyn Driver, job: &JobId) -> Option<GuardWatch> {
    let watcher = driver.watcher()?;
    let watch = watcher.open(job).await;
    assert!(watch.is_some(), "the guard of {job} confirms a watch");
    watch
}

/// Panics unless a watch ends within 30 s.
async fn until_closed(mut watch: Option<GuardWatch>) {
    while let Some(open) = watch {
        let Ok(next) = timeout(PATIENCE, open.changed()).await else {
            panic!("the end of a guard was not announced");
        };
        watch = next;
    }
}

/// Why the job has ended, if it has.
pub fn reason(state: &JobState) -> Option<ExitReason> {
    state.exit.as_ref().map(|exit| exit.reason)
}

fn cause<T: std::fmt::Debug>(answer: Result<T, DriverError>) -> Option<(Cause, bool)> {
    answer.err().map(|error| (error.cause(), error.is_transient()))
}

async fn job_lifecycle(fixture: &mut dyn DriverFixture) {
    let (driver, job) = (fixture.driver(), name("a"));
    let spec = fixture.spec(TestBehaviour::RunsUntilStopped, 1);
    assert_eq!(cause(driver.probe(&job).await), Some((Cause::Unknown, false)));
    assert_eq!(cause(driver.start(&job, &[]).await), Some((Cause::Unknown, false)));
    must(driver.prepare(&job, spec.clone()).await, "prepare");
    must(driver.prepare(&job, spec.clone()).await, "prepare again");
    assert_eq!(must(driver.probe(&job).await, "probe").phase, GuardPhase::Prepared);
    must(driver.stop(&job, GRACE_MS).await, "stop what never ran");

    let started = must(driver.start(&job, &[]).await, "start");
    assert_eq!(started.phase, GuardPhase::Running, "{started:?}");
    assert!(started.started_at_boot_ms <= driver.boottime_ms());
    let again = must(driver.start(&job, &[]).await, "start again");
    assert_eq!((again.guard_pid, again.pids), (started.guard_pid, started.pids), "left alone");
    must(driver.prepare(&job, spec).await, "prepare the same while it runs");
    let other = fixture.spec(TestBehaviour::RunsUntilStopped, 2);
    assert_eq!(cause(driver.prepare(&job, other).await), Some((Cause::Running, true)));
    assert_eq!(cause(driver.remove(&job).await), Some((Cause::Running, true)));
    the_log_is_readable(&*driver, &job).await;

    let stopped = must(driver.stop(&job, GRACE_MS).await, "stop");
    assert_eq!(stopped.phase, GuardPhase::Exited);
    assert_eq!(reason(&stopped), Some(ExitReason::Stopped), "{stopped:?}");
    assert!(stopped.exit.as_ref().is_some_and(|exit| !exit.killed), "{stopped:?}");
    assert_eq!(must(driver.stop(&job, GRACE_MS).await, "stop again"), stopped);
    must(driver.remove(&job).await, "remove");
    must(driver.remove(&job).await, "remove again");
    assert_eq!(cause(driver.probe(&job).await), Some((Cause::Unknown, false)));
}

async fn the_log_is_readable(driver: &dyn Driver, job: &JobId) {
    let (mut position, mut text) = (LogPosition::default(), Vec::<u8>::new());
    let begun = Instant::now();
    while text.as_slice() != b"ready\n" {
        let read = driver.logs(job, LogStream::Stdout, position, 4).await;
        let chunk = must(read, "logs");
        assert!(chunk.bytes.len() <= 4, "no more than asked for");
        text.extend(&chunk.bytes);
        position = chunk.next;
        assert!(begun.elapsed() < PATIENCE, "the log has only {text:?}");
        sleep(LOOK).await;
    }
}

async fn exit_of_a_job_is_reported(fixture: &mut dyn DriverFixture) {
    let (driver, job) = (fixture.driver(), name("b"));
    let exited = |state: &JobState| state.phase == GuardPhase::Exited;
    for (code, expected) in [(3, ExitReason::Crashed), (0, ExitReason::Completed)] {
        must(driver.prepare(&job, fixture.spec(TestBehaviour::EndsWith(code), 1)).await, "prepare");
        must(driver.start(&job, &[]).await, "start");
        let state = until(&*driver, &job, "end by itself", exited).await;
        assert_eq!(reason(&state), Some(expected), "{state:?}");
        assert_eq!(state.exit.as_ref().and_then(|exit| exit.code), Some(i32::from(code)));
        must(driver.start(&job, &[]).await, "start once more");
        let state = until(&*driver, &job, "end once more", exited).await;
        assert_eq!(state.restarts, 1, "{state:?}");
    }
    must(driver.remove(&job).await, "remove");
}

async fn job_that_ignores_the_stop_is_killed(fixture: &mut dyn DriverFixture) {
    let (driver, job) = (fixture.driver(), name("c"));
    must(driver.prepare(&job, fixture.spec(TestBehaviour::IgnoresStop, 1)).await, "prepare");
    must(driver.start(&job, &[]).await, "start");
    the_log_is_readable(&*driver, &job).await;
    let begun = driver.boottime_ms();
    let state = must(driver.stop(&job, 300).await, "stop");
    let took = driver.boottime_ms() - begun;
    assert_eq!(reason(&state), Some(ExitReason::Stopped), "{state:?}");
    assert!(state.exit.as_ref().is_some_and(|exit| exit.killed), "{state:?}");
    assert!((300..5_000).contains(&took), "killed after {took} ms");
    must(driver.remove(&job).await, "remove");
}

async fn errors_have_causes(fixture: &mut dyn DriverFixture) {
    let (driver, job) = (fixture.driver(), name("d"));
    must(driver.prepare(&job, fixture.spec(TestBehaviour::CannotStart, 1)).await, "prepare");
    assert_eq!(cause(driver.start(&job, &[]).await), Some((Cause::Program, false)));
    let state = must(driver.probe(&job).await, "probe");
    assert_eq!(reason(&state), Some(ExitReason::StartFailed), "{state:?}");
    let mut empty = fixture.spec(TestBehaviour::RunsUntilStopped, 1);
    empty.modules.clear();
    assert_eq!(cause(driver.prepare(&job, empty).await), Some((Cause::Spec, false)));
    must(driver.remove(&job).await, "remove");
}

async fn jobs_survive_a_restart_of_the_agent(fixture: &mut dyn DriverFixture) {
    let (up, down) = (name("e.up"), name("e.down"));
    let spec = fixture.spec(TestBehaviour::RunsUntilStopped, 7);
    let driver = fixture.driver();
    must(driver.prepare(&up, spec.clone()).await, "prepare");
    must(driver.prepare(&down, spec).await, "prepare");
    let started = must(driver.start(&up, &[]).await, "start");
    drop(driver);
    fixture.restart_agent().await;

    let driver = fixture.driver();
    let found = must(driver.recover().await, "recover");
    let names: Vec<_> = found.iter().map(|found| found.job.as_str()).collect();
    assert_eq!(names, ["e.down", "e.up"]);
    assert_eq!(found[0].state.phase, GuardPhase::Prepared);
    assert_eq!(found[1].spec.assignment, 7);
    assert_eq!(found[1].state, started, "the same guard, the same processes");
    let watch = watch_of(&*driver, &up).await;
    let stopped = must(driver.stop(&up, GRACE_MS).await, "stop");
    until_closed(watch).await;
    assert_eq!(reason(&stopped), Some(ExitReason::Stopped));
    must(driver.remove(&up).await, "remove");
    must(driver.remove(&down).await, "remove");
}

async fn killed_guard_is_reported_and_replaced(fixture: &mut dyn DriverFixture) {
    let (driver, job) = (fixture.driver(), name("f"));
    must(driver.prepare(&job, fixture.spec(TestBehaviour::RunsUntilStopped, 1)).await, "prepare");
    let first = must(driver.start(&job, &[]).await, "start");
    let watch = watch_of(&*driver, &job).await;
    fixture.kill_guard(&job, &first).await;
    until_closed(watch).await;
    let lost = must(driver.probe(&job).await, "probe");
    assert_eq!(reason(&lost), Some(ExitReason::GuardLost), "{lost:?}");
    let second = must(driver.start(&job, &[]).await, "start again");
    assert_eq!((second.phase, second.restarts), (GuardPhase::Running, 1));
    assert_ne!(second.guard_pid, first.guard_pid);
    must(driver.stop(&job, GRACE_MS).await, "stop");
    must(driver.remove(&job).await, "remove");
}

async fn stop_job_ends_with_the_lease(fixture: &mut dyn DriverFixture) {
    let (driver, fenced, free) = (fixture.driver(), name("g.fenced"), name("g.free"));
    let mut spec = fixture.spec(TestBehaviour::IgnoresStop, 1);
    must(driver.prepare(&free, spec.clone()).await, "prepare");
    must(driver.start(&free, &[]).await, "a job that keeps running needs no lease");
    spec.on_disconnect = OnDisconnect::Stop;
    spec.stop_grace_ms = 200;
    spec.kill_margin_ms = 300;
    must(driver.prepare(&fenced, spec).await, "prepare");
    assert_eq!(cause(driver.start(&fenced, &[]).await), Some((Cause::Lease, true)), "no lease yet");

    let first = driver.boottime_ms() + 2_000;
    must(driver.renew(first).await, "renew");
    must(driver.start(&fenced, &[]).await, "start under a lease");
    let last = driver.boottime_ms() + 4_000;
    must(driver.renew(last).await, "renew");
    must(driver.renew(first).await, "an older answer arrives late");
    until(&*driver, &fenced, "outlive the first deadline", |state| {
        assert_eq!(state.phase, GuardPhase::Running, "renewed and yet {state:?}");
        driver.boottime_ms() > first
    })
    .await;
    let state = until(&*driver, &fenced, "end with the lease", |state| {
        let exited = state.phase == GuardPhase::Exited;
        assert!(exited || driver.boottime_ms() <= last, "alive after the lease: {state:?}");
        exited
    })
    .await;
    assert_eq!(reason(&state), Some(ExitReason::LeaseExpired), "{state:?}");
    assert_eq!(must(driver.probe(&free).await, "probe").phase, GuardPhase::Running);
    assert_eq!(cause(driver.start(&fenced, &[]).await), Some((Cause::Lease, true)), "still none");
    must(driver.renew(driver.boottime_ms() + 60_000).await, "renew");
    must(driver.start(&fenced, &[]).await, "start when the lease is back");
    for job in [&fenced, &free] {
        must(driver.stop(job, 0).await, "stop");
        must(driver.remove(job).await, "remove");
    }
}
