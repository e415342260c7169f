//! Tests WASI modules under guards. `module` writes them in text format.

use agent::driver::conformance::{self, TestBehaviour, must, name, reason, until};
use agent::driver::{Driver, DriverKind, ExitReason, GuardPhase};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::time::Instant;

use crate::exec::exited;
use crate::fixture::{FrozenThreads, GuardedFixture, gone, own_memory_kib, threads};

/// A module with the imports and helper functions that the tests need.
pub(crate) fn text(start: &str) -> String {
    format!(
        r#"(module
  (import "wasi_snapshot_preview1" "fd_write" (func $fd_write (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_read" (func $fd_read (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
  (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "environ_sizes_get" (func $env_sizes (param i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "environ_get" (func $env (param i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "path_open"
    (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (data (i32.const 100) "ready\n")
  (data (i32.const 120) "count")
  (func $write (param $fd i32) (param $at i32) (param $length i32)
    (i32.store (i32.const 0) (local.get $at))
    (i32.store (i32.const 4) (local.get $length))
    (drop (call $fd_write (local.get $fd) (i32.const 0) (i32.const 1) (i32.const 20))))
  (func $ready (call $write (i32.const 1) (i32.const 100) (i32.const 6)))
  (func $listen
    (i32.store (i32.const 0) (i32.const 200))
    (i32.store (i32.const 4) (i32.const 64))
    (drop (call $fd_read (i32.const 0) (i32.const 0) (i32.const 1) (i32.const 20))))
  ;; one subscription at 304: clock 1, so many nanoseconds from now
  (func $sleep (param $nanoseconds i64)
    (i32.store (i32.const 320) (i32.const 1))
    (i64.store (i32.const 328) (local.get $nanoseconds))
    (drop (call $poll (i32.const 304) (i32.const 400) (i32.const 1) (i32.const 20))))
  (func $environment
    (drop (call $env_sizes (i32.const 500) (i32.const 504)))
    (drop (call $env (i32.const 1024) (i32.const 4096)))
    (call $write (i32.const 1) (i32.const 4096) (i32.load (i32.const 504))))
  ;; writes into the file `count` of the first preopened directory
  (func $keep
    (drop (call $open (i32.const 3) (i32.const 0) (i32.const 120) (i32.const 5) (i32.const 1)
      (i64.const 64) (i64.const 0) (i32.const 0) (i32.const 24)))
    (call $write (i32.load (i32.const 24)) (i32.const 100) (i32.const 6)))
  (func (export "_start") {start}))"#
    )
}

/// The modules of the conformance suite.
pub(crate) fn module(behaviour: TestBehaviour) -> String {
    match behaviour {
        TestBehaviour::RunsUntilStopped => text("(call $ready) (call $listen)"),
        TestBehaviour::IgnoresStop => {
            text("(call $ready) (call $listen) (loop (call $sleep (i64.const 1000000)) (br 0))")
        }
        TestBehaviour::EndsWith(code) => text(&format!("(call $exit (i32.const {code}))")),
        TestBehaviour::CannotStart => {
            r#"(module (import "nobody" "knows" (func)) (func (export "_start")))"#.to_owned()
        }
    }
}

pub(crate) async fn wasm_driver_passes_conformance() {
    conformance::run(&mut GuardedFixture::open(DriverKind::Wasm).await).await;
}

pub(crate) async fn module_gets_its_environment() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Wasm).await, name("env"));
    fixture.up(&job, fixture.wasm(&text("(call $environment) (call $keep)"))).await;
    let state = until(&*fixture.driver, &job, "end", exited).await;
    assert_eq!(reason(&state), Some(ExitReason::Completed), "{state:?}");
    let said = fixture.stdout(&job).await;
    for line in [
        "COLOUR=green",
        "MUSTER_APP=till",
        "MUSTER_DATA_DIR=/data",
        "MUSTER_DEPLOYMENT=shop",
        "MUSTER_NUM_PARTITIONS=5",
        "MUSTER_PARTITION=2",
        "MUSTER_TENANT=acme",
    ] {
        assert!(said.split('\0').any(|said| said == line), "no {line} in {said:?}");
    }
    assert_eq!(std::fs::read(fixture.path("data/count")).unwrap(), b"ready\n");
}

pub(crate) async fn computing_and_sleeping_modules_end_at_once() {
    let fixture = GuardedFixture::open(DriverKind::Wasm).await;
    let sleeps = "(call $ready) (loop (call $sleep (i64.const 3600000000000)) (br 0))";
    let computes = "(call $ready) (loop (br 0))";
    let listens = "(call $ready) (call $listen) (loop (br 0))";
    for (job, start, grace_ms) in
        [("sleeps", sleeps, 60_000), ("computes", computes, 60_000), ("listens", listens, 300)]
    {
        let job = name(job);
        fixture.up(&job, fixture.wasm(&text(start))).await;
        fixture.until_stdout(&job, "ready").await;
        let begun = Instant::now();
        let state = must(fixture.driver.stop(&job, grace_ms).await, "stop");
        assert_eq!(reason(&state), Some(ExitReason::Stopped), "{state:?}");
        let took = begun.elapsed().as_millis();
        println!("{job} ended after {took} ms");
        assert!(took < 2_000, "{job} took {took} ms");
    }
}

/// The guard's lock is released only when its last thread has ended.
pub(crate) async fn no_start_while_a_thread_of_an_earlier_copy_lives() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Wasm).await, name("thread"));
    let state = fixture.up(&job, fixture.wasm(&text("(call $ready) (loop (br 0))"))).await;
    fixture.until_stdout(&job, "ready").await;
    let mut modules = threads(state.guard_pid);
    modules.retain(|thread| *thread != state.guard_pid);
    let Some(held) = FrozenThreads::hold(&modules).await else { return };
    kill(Pid::from_raw(state.guard_pid.cast_signed()), Signal::SIGKILL).unwrap();
    gone(&[state.guard_pid]).await;
    assert!(fixture.driver.start(&job, &[]).await.is_err_and(|error| error.is_transient()));
    drop(held);
    let state = must(fixture.driver.start(&job, &[]).await, "start");
    assert_eq!((state.phase, state.restarts), (GuardPhase::Running, 1));
    must(fixture.driver.stop(&job, 0).await, "stop");
}

pub(crate) async fn module_over_its_memory_limit_reports_oom() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Wasm).await, name("hog"));
    let mut spec = fixture.wasm(&text("(loop (drop (memory.grow (i32.const 16))) (br 0))"));
    spec.limits.memory_bytes = Some(8 << 20);
    fixture.up(&job, spec).await;
    let state = until(&*fixture.driver, &job, "be ended for memory", exited).await;
    assert_eq!(reason(&state), Some(ExitReason::Oom), "{state:?}");
}

pub(crate) async fn trapped_module_reports_a_crash() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Wasm).await, name("trap"));
    fixture.up(&job, fixture.wasm(&text("unreachable"))).await;
    let state = until(&*fixture.driver, &job, "crash", exited).await;
    let exit = state.exit.unwrap();
    assert_eq!((exit.reason, exit.code), (ExitReason::Crashed, None));
    assert!(exit.message.contains("unreachable"), "{exit:?}");
}

pub(crate) async fn undamaged_compiled_code_is_reused() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Wasm).await, name("cached"));
    let spec = fixture.wasm(&text("(call $ready)"));
    must(fixture.driver.prepare(&job, spec.clone()).await, "prepare");
    let cached = || {
        let files =
            std::fs::read_dir(fixture.path("cache")).unwrap().flatten().map(|file| file.path());
        files
            .filter(|path| path.extension().is_some_and(|kind| kind == "cwasm"))
            .collect::<Vec<_>>()
    };
    let code = cached();
    assert_eq!(code.len(), 1);
    let written = || std::fs::metadata(&code[0]).unwrap().modified().unwrap();
    let first = written();
    must(fixture.driver.prepare(&name("other"), spec.clone()).await, "prepare");
    assert_eq!((cached().len(), written()), (1, first), "compiled once for both");

    let mut bytes = std::fs::read(&code[0]).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&code[0], &bytes).unwrap();
    let rejected = fixture.driver.start(&job, &[]).await;
    assert!(format!("{rejected:?}").contains("is damaged"), "{rejected:?}");
    must(fixture.driver.prepare(&job, spec).await, "prepare compiles again");
    must(fixture.driver.start(&job, &[]).await, "start");
}

pub(crate) async fn wasm_guards_are_small() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Wasm).await, name("small"));
    let sleeps = "(call $ready) (loop (call $sleep (i64.const 3600000000000)) (br 0))";
    let state = fixture.up(&job, fixture.wasm(&text(sleeps))).await;
    fixture.until_stdout(&job, "ready").await;
    let guard = own_memory_kib(state.guard_pid);
    println!("wasm guard: {guard} KiB");
    assert!(guard < 4 << 10, "{guard} KiB");
    must(fixture.driver.stop(&job, 1_000).await, "stop");
}
