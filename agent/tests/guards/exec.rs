//! Native executables under guards.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use agent::driver::conformance::{self, must, name, reason, until};
use agent::driver::{
    Cause, Driver, DriverError, DriverKind, ExitReason, GuardPhase, JobState, SecretVariable,
};
use guard::cgroup::{Cgroups, Controller};
use guard::files::{SPEC, read_json, write_json};
use guard::spec::{JobSpec, LogLimits, OnDisconnect};
use model::{Probe, ProbeCheck};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::fixture::{
    FrozenThreads, GuardedFixture, gone, is_alive, is_root, marked, own_memory_kib, parent,
    threads, wait, without,
};

pub(crate) fn exited(state: &JobState) -> bool {
    state.phase == GuardPhase::Exited
}

pub(crate) async fn exec_driver_passes_conformance() {
    conformance::run(&mut GuardedFixture::open(DriverKind::Exec).await).await;
}

/// Process ids of the complete process tree: the job, a child, an orphan and one in its own
/// session.
async fn family(mark: &str) -> Vec<u32> {
    // The member with a session of its own comes last, after the middle generation has exited.
    let is_last = |pid: &u32| {
        let words = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        words.contains("member\0session")
    };
    // Not read again: a process has no command line while it starts its program.
    let found = std::sync::OnceLock::new();
    wait("a family of four", || {
        marked(mark).iter().any(is_last)
            && Some(marked(mark))
                .filter(|all| all.len() == 4)
                .is_some_and(|all| found.set(all).is_ok())
    })
    .await;
    found.into_inner().unwrap()
}

pub(crate) async fn stop_ends_the_whole_process_tree() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("family"));
    let mark = format!("stop-{}", std::process::id());
    fixture.up(&job, fixture.exec(&["family", &mark])).await;
    let pids = family(&mark).await;
    let state = must(fixture.driver.stop(&job, 200).await, "stop");
    assert!(state.exit.as_ref().is_some_and(|exit| exit.killed), "{state:?}");
    assert_eq!(marked(&mark), Vec::<u32>::new(), "of {pids:?}");
}

pub(crate) async fn killed_guard_ends_the_whole_process_tree() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("family"));
    let mark = format!("kill-{}", std::process::id());
    let state = fixture.up(&job, fixture.exec(&["family", &mark])).await;
    let pids = family(&mark).await;
    assert!(state.pids.iter().all(|pid| pids.contains(pid)), "{state:?} {pids:?}");
    kill(Pid::from_raw(state.guard_pid.cast_signed()), Signal::SIGKILL).unwrap();
    gone(&pids).await;
    let state = must(fixture.driver.probe(&job).await, "probe");
    assert_eq!(reason(&state), Some(ExitReason::GuardLost));
}

/// Whether an operation failed because the job is still running.
fn is_up<T>(answer: Result<T, DriverError>) -> bool {
    let cause = answer.err().filter(DriverError::is_transient).map(|error| error.cause());
    matches!(cause, Some(Cause::Guard | Cause::Running))
}

/// The job has no limits, so no control group could reveal its processes.
pub(crate) async fn no_start_while_an_earlier_copy_runs() {
    let (mut fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("late"));
    let mark = format!("late-{}", std::process::id());
    let spec = fixture.exec(&["family", &mark]);
    let state = fixture.up(&job, spec.clone()).await;
    let pids = family(&mark).await;
    // The process that kills the tree after the guard's death gets no processor time, as on a busy
    // host.
    let Some(held) = FrozenThreads::hold(&threads(parent(state.pids[0]))).await else { return };
    kill(Pid::from_raw(state.guard_pid.cast_signed()), Signal::SIGKILL).unwrap();
    gone(&[state.guard_pid]).await;
    conformance::DriverFixture::restart_agent(&mut fixture).await;
    let driver = fixture.driver.clone();
    let all = tokio::join!(driver.start(&job, &[]), driver.probe(&job), driver.stop(&job, 0));
    assert_eq!(marked(&mark), pids, "there is one copy");
    assert!(is_up(all.0), "it is not started");
    assert!(is_up(all.1), "it is not said to be over");
    assert!(is_up(all.2), "it is not said to be stopped");
    let mut other = spec;
    other.assignment += 1;
    assert!(is_up(fixture.driver.prepare(&job, other).await), "nothing is put in its place");
    assert!(is_up(fixture.driver.remove(&job).await), "it is not forgotten");
    // A guard that starts by itself does not start a second copy either.
    let mut second = Command::new(std::env::current_exe().unwrap());
    let output = second.args(["guard", "--dir"]).arg(fixture.job_dir(&job)).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains("an earlier start of the job"), "{said}");
    assert!(pids.iter().all(|pid| is_alive(*pid)), "all of it ran all the time");
    drop(held);
    let state = must(fixture.driver.probe(&job).await, "probe");
    assert_eq!(reason(&state), Some(ExitReason::GuardLost));
    assert_eq!(marked(&mark), Vec::<u32>::new(), "nothing of {pids:?} is left");
    must(fixture.driver.start(&job, &[]).await, "start");
    family(&mark).await;
    must(fixture.driver.stop(&job, 0).await, "stop");
}

/// The same test for kernels without a freezer. Another job's process plays the lingering init
/// process.
pub(crate) async fn start_waits_for_the_previous_init_process() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("first"));
    let mut state = fixture.up(&job, fixture.exec(&["run"])).await;
    let path = fixture.job_dir(&job).join("first.json");
    let noted = |path: &Path| -> serde_json::Value {
        serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
    };
    assert_eq!(noted(&path)["pid"], parent(state.pids[0]), "it is noted");
    let other = name("other");
    state.pids = fixture.up(&other, fixture.exec(&["run"])).await.pids;
    let lingers = noted(&fixture.job_dir(&other).join("first.json"));
    kill(Pid::from_raw(state.guard_pid.cast_signed()), Signal::SIGKILL).unwrap();
    gone(&[state.guard_pid]).await;
    std::fs::write(&path, lingers.to_string()).unwrap();
    let all = tokio::join!(fixture.driver.start(&job, &[]), fixture.driver.probe(&job));
    assert!(is_up(all.0), "it is not started");
    assert!(is_up(all.1), "it is not said to be over");
    must(fixture.driver.stop(&other, 200).await, "stop");
    must(fixture.driver.start(&job, &[]).await, "start");
    must(fixture.driver.stop(&job, 200).await, "stop");
}

/// Without namespaces the init process finds its descendants as their parent, and drivers wait for
/// it.
pub(crate) async fn process_tree_dies_with_its_guard_without_namespaces() {
    let without = |words: &[&str]| without("max_pid_namespaces", words);
    let (able, said) = without(&["guard", "--isolation", "muster-refused", "/tmp"]);
    if !prerequisites::require(able, "install unshare, and allow user namespaces") {
        return;
    }
    assert!(said.contains("\"process_group\""), "{said}");
    let (done, said) = without(&["whole_process_tree"]);
    assert!(done && said.contains("0 failed"), "{said}");
}

pub(crate) async fn lease_end_stops_a_job_without_an_agent() {
    let (mut fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("fenced"));
    let mark = format!("lease-{}", std::process::id());
    let mut spec = fixture.exec(&["family", &mark]);
    spec.on_disconnect = OnDisconnect::Stop;
    spec.stop_grace_ms = 200;
    spec.kill_margin_ms = 300;
    let deadline = fixture.driver.boottime_ms() + 3_000;
    must(fixture.driver.renew(deadline).await, "renew");
    fixture.up(&job, spec).await;
    // Watchers that never read, like those of a stopped agent, and more than a guard keeps.
    let (watcher, mut unread) = (fixture.driver.watcher().unwrap(), Vec::new());
    for _ in 0..10 {
        unread.push(watcher.open(&job).await);
    }
    family(&mark).await;
    // From here on only the guard acts. The test just reads /proc.
    let driver = fixture.driver.clone();
    wait("the lease's end", || {
        let now = driver.boottime_ms();
        let alive = marked(&mark).len();
        assert!(
            alive == 0 || now <= deadline,
            "{alive} alive {} ms late",
            now.saturating_sub(deadline)
        );
        alive == 0 && now > deadline
    })
    .await;
    assert!(unread.iter().any(Option::is_some), "the guard had watchers");
    conformance::DriverFixture::restart_agent(&mut fixture).await;
    let state = must(fixture.driver.probe(&job).await, "probe");
    assert_eq!(reason(&state), Some(ExitReason::LeaseExpired), "{state:?}");
}

pub(crate) async fn job_gets_its_grace_at_the_end_of_its_stop_after() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("longer"));
    let mut spec = fixture.exec(&["run"]);
    spec.on_disconnect = OnDisconnect::Stop;
    (spec.stop_grace_ms, spec.kill_margin_ms) = (3_000, 300);
    spec.process.stop_after_ms.0 = 5_000;
    let driver = fixture.driver.clone();
    let deadline = driver.boottime_ms() + 6_000;
    must(driver.renew(deadline).await, "renew");
    let running = fixture.up(&job, spec).await;
    gone(&[running.guard_pid]).await;
    assert!(driver.boottime_ms() > deadline + 1_000, "it outlives the lease");
    let state = must(driver.probe(&job).await, "probe");
    assert_eq!(reason(&state), Some(ExitReason::LeaseExpired), "{state:?}");
    assert!(state.exit.as_ref().is_some_and(|exit| !exit.killed), "{state:?}");
}

/// As with a full disk.
pub(crate) async fn lease_reaches_guards_without_the_file() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("told"));
    let mut spec = fixture.exec(&["run"]);
    spec.on_disconnect = OnDisconnect::Stop;
    (spec.stop_grace_ms, spec.kill_margin_ms) = (200, 300);
    let driver = fixture.driver.clone();
    let first = driver.boottime_ms() + 3_000;
    must(driver.renew(first).await, "renew");
    fixture.up(&job, spec).await;
    // A folder in place of the file cannot be replaced.
    std::fs::remove_file(fixture.path("lease.json")).unwrap();
    std::fs::create_dir_all(fixture.path("lease.json/x")).unwrap();
    // It fails if the guard answers late, but the request still arrives.
    drop(driver.renew(first + 60_000).await);
    wait("the first lease's end", || driver.boottime_ms() > first).await;
    let state = must(driver.probe(&job).await, "probe");
    assert_eq!(state.phase, GuardPhase::Running, "{state:?}");
    must(driver.stop(&job, 0).await, "stop");
}

/// As after a power cut.
pub(crate) async fn job_with_a_damaged_specification_is_prepared_again() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("damaged"));
    let (driver, spec) = (fixture.driver.clone(), fixture.exec(&["run"]));
    let before = fixture.up(&job, spec.clone()).await;
    std::fs::write(fixture.job_dir(&job).join("spec.json"), [0; 64]).unwrap();
    assert_eq!(must(driver.recover().await, "recover").len(), 0);
    assert_eq!(must(driver.probe(&job).await, "probe").guard_pid, before.guard_pid, "it runs on");
    let after = fixture.up(&job, spec).await;
    assert_ne!(after.guard_pid, before.guard_pid, "nobody knew what the first copy was");
    assert_eq!(must(driver.recover().await, "recover").len(), 1);
    must(driver.stop(&job, 0).await, "stop");
}

pub(crate) async fn job_over_its_memory_limit_reports_oom() {
    let can_limit = Cgroups::detect().version(Controller::Memory).is_some() && is_root();
    if !prerequisites::require(can_limit, "run as root, with the memory controller of cgroups") {
        return;
    }
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("hog"));
    let mut spec = fixture.exec(&["hog"]);
    spec.limits.memory_bytes = Some(64 << 20);
    let state = fixture.up(&job, spec).await;
    assert!(state.isolation.memory_limited, "{state:?}");
    let state = until(&*fixture.driver, &job, "be killed for memory", exited).await;
    assert_eq!(reason(&state), Some(ExitReason::Oom), "{state:?}");
    must(fixture.driver.remove(&job).await, "remove");
}

pub(crate) async fn job_without_limits_is_counted() {
    let can_count = Cgroups::detect().version(Controller::Memory).is_some() && is_root();
    if !prerequisites::require(can_count, "run as root, with the memory controller of cgroups") {
        return;
    }
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("counted"));
    let mut spec = fixture.plain(DriverKind::Exec, "/bin/sleep".into());
    (spec.modules[0].args, spec.limits) = (vec!["1000".to_owned()], Default::default());
    must(fixture.driver.prepare(&job, spec.clone()).await, "prepare");
    // An earlier release gave the parent group another name.
    let file = fixture.job_dir(&job).join(SPEC);
    let mut stored: JobSpec = read_json(&file).unwrap();
    stored.cgroup = format!("muster-{:08x}", std::process::id());
    write_json(&file, &stored).unwrap();
    fixture.up(&job, spec.clone()).await;
    let counters = Cgroups::detect().counters(&stored.cgroup, job.as_str());
    let has_figures = || counters.cpu_us().is_some() && counters.memory_bytes().is_some();
    wait("its figures", has_figures).await;
    must(fixture.driver.prepare(&job, spec).await, "prepare the running job");
    must(fixture.driver.stop(&job, 0).await, "stop");
    must(fixture.driver.remove(&job).await, "remove");
    assert_eq!((counters.cpu_us(), counters.memory_bytes()), (None, None));
}

pub(crate) async fn exit_shows_that_the_job_was_never_ready() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("usage"));
    let mut spec = fixture.exec(&["end", "0"]);
    let probe = Probe::new(ProbeCheck::Exec { command: vec!["/bin/false".to_owned()] });
    spec.probes.readiness = Some(probe);
    fixture.up(&job, spec).await;
    let state = until(&*fixture.driver, &job, "end", exited).await;
    assert!(reason(&state) == Some(ExitReason::Completed) && state.unready.is_some(), "{state:?}");
}

pub(crate) async fn logs_are_bounded() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("spam"));
    let mut spec = fixture.exec(&["spam"]);
    spec.logs = LogLimits { file_bytes_max: 100 << 10, files_max: 3 };
    fixture.up(&job, spec).await;
    let state = until(&*fixture.driver, &job, "write a megabyte and end", exited).await;
    assert_eq!(reason(&state), Some(ExitReason::Completed), "{state:?}");
    let files = std::fs::read_dir(fixture.job_dir(&job)).unwrap().flatten();
    let files = files.filter(|file| file.file_name().to_string_lossy().starts_with("stdout."));
    let logs =
        files.filter(|file| file.path().extension().is_none_or(|extension| extension != "times"));
    let sizes: Vec<u64> = logs.map(|file| file.metadata().unwrap().len()).collect();
    assert_eq!(sizes.len(), 3);
    assert!(sizes.iter().all(|size| *size <= 100 << 10), "{sizes:?}");
    let kept = fixture.stdout(&job).await;
    assert!(kept.len() > 200 << 10 && kept.ends_with("xx\n"), "the newest is kept");
}

pub(crate) async fn second_guard_exits_with_an_error() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("one"));
    let before = fixture.up(&job, fixture.exec(&["run"])).await;
    let mut second = Command::new(std::env::current_exe().unwrap());
    let output = second.args(["guard", "--dir"]).arg(fixture.job_dir(&job)).output().unwrap();
    assert!(!output.status.success());
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains("another guard has locked the job"), "{said}");
    assert_eq!(must(fixture.driver.probe(&job).await, "probe"), before, "the first is undisturbed");
    must(fixture.driver.stop(&job, 1_000).await, "stop");
}

pub(crate) async fn stop_kills_a_hanging_guard() {
    let root = GuardedFixture::open(DriverKind::Exec).await;
    let (fixture, job) = (root, name("hung"));
    let state = fixture.up(&job, fixture.exec(&["run"])).await;
    kill(Pid::from_raw(state.guard_pid.cast_signed()), Signal::SIGSTOP).unwrap();
    let state = must(fixture.driver.stop(&job, 100).await, "stop");
    assert_eq!(reason(&state), Some(ExitReason::GuardLost), "{state:?}");
    gone(&state.pids).await;
}

pub(crate) async fn job_gets_its_environment() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("env"));
    fixture.up(&job, fixture.exec(&["env"])).await;
    let state = until(&*fixture.driver, &job, "end", exited).await;
    let said = fixture.stdout(&job).await;
    let data = std::fs::canonicalize(fixture.path("data")).unwrap();
    for line in [
        "COLOUR=green".to_owned(),
        "MUSTER_APP=till".to_owned(),
        "MUSTER_DEPLOYMENT=shop".to_owned(),
        "MUSTER_NUM_PARTITIONS=5".to_owned(),
        "MUSTER_PARTITION=2".to_owned(),
        "MUSTER_TENANT=acme".to_owned(),
        format!("MUSTER_DATA_DIR={}", data.display()),
        format!("cwd={}", data.display()),
    ] {
        assert!(said.lines().any(|said| said == line), "no {line} in {said}");
    }
    assert!(!said.contains("CARGO"), "the agent's environment is not the job's: {said}");
    let value = |key: &str| said.lines().find_map(|line| line.strip_prefix(key)).map(str::to_owned);
    // Some users may not mount their own /proc. Then the state must report it.
    let told = state.isolation.shortfalls.iter().any(|shortfall| shortfall.contains("/proc"));
    assert_eq!(value("pid=") == value("proc="), !told, "{said} {state:?}");
    must(fixture.driver.remove(&job).await, "remove");
    assert!(fixture.path("data/left-behind").is_file(), "data outlives the job");
}

pub(crate) async fn job_gets_its_secrets_and_no_file_has_them() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("secret"));
    let secret = |name: &str, value: &str, file| SecretVariable {
        name: name.into(),
        value: value.into(),
        file,
        path: String::new(),
    };
    let secrets =
        [secret("PASSWORD", "marker-1", false), secret("KEY", "marker-2\nand more", true)];
    let spec = fixture.exec(&["tell", "${env.COLOUR} ${env.PASSWORD}", "@KEY"]);
    must(fixture.driver.prepare(&job, spec).await, "prepare");
    must(fixture.driver.start(&job, &secrets).await, "start");
    until(&*fixture.driver, &job, "end", exited).await;
    assert_eq!(fixture.stdout(&job).await, "green marker-1\nmarker-2\nand more\n");
    let log = fixture.job_dir(&job).join("stdout.0");
    let found =
        Command::new("grep").args(["-rl", "marker-"]).arg(fixture.path("")).output().unwrap();
    let found = String::from_utf8(found.stdout).unwrap();
    assert!(found.lines().all(|path| Path::new(path) == log), "{found}");
}

pub(crate) async fn remove_data_deletes_only_the_folder_of_a_stateless_job() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("gone"));
    let mut spec = fixture.exec(&["run"]);
    let data = fixture.path("data");
    spec.data_dir = data.join("acme/shop/north/web/0");
    spec.stateless = true;
    let other = data.join("acme/shop/north/web/1");
    std::fs::create_dir_all(&other).unwrap();
    fixture.up(&job, spec.clone()).await;
    let outside = fixture.path("precious");
    std::fs::create_dir_all(&outside).unwrap();
    std::os::unix::fs::symlink(&outside, spec.data_dir.join("link")).unwrap();
    std::fs::write(outside.join("file"), "x").unwrap();
    must(fixture.driver.stop(&job, 200).await, "stop");
    must(fixture.driver.remove(&job).await, "remove");
    assert!(spec.data_dir.is_dir(), "data outlives the job");

    let above = data.join("acme/../../precious");
    for dir in [&outside, &data, &above] {
        let rejected = fixture.driver.remove_data(dir).await;
        assert!(rejected.is_err_and(|error| !error.is_transient()), "{}", dir.display());
    }
    must(fixture.driver.remove_data(&spec.data_dir).await, "delete the data");
    must(fixture.driver.remove_data(&spec.data_dir).await, "delete the data again");
    assert!(!spec.data_dir.exists() && other.is_dir() && outside.join("file").is_file());
    must(fixture.driver.remove_data(&other).await, "delete a folder that may be a volume");
    assert!(other.is_dir(), "only control deletes a volume");
}

pub(crate) async fn data_goes_to_the_next_deployment_of_its_name() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("kept"));
    let data = fixture.path("data/acme/shop/north/web");
    std::fs::create_dir_all(data.join("0")).unwrap();
    std::fs::write(data.join("0/file"), "kept").unwrap();
    let mut spec = fixture.exec(&["run"]);
    for owner in ["0@41-0", "0@77-0", "0@41-0"] {
        spec.data_dir = data.join(owner);
        fixture.up(&job, spec.clone()).await;
        assert!(spec.data_dir.join("file").is_file(), "{owner}");
        assert!(!data.join("0").exists());
        must(fixture.driver.stop(&job, 200).await, "stop");
    }
}

pub(crate) async fn first_failed_module_ends_the_job() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("two"));
    let mut spec = fixture.exec(&["run"]);
    let mut failing = fixture.exec(&["end", "9"]).modules.remove(0);
    failing.name = "failing".into();
    spec.modules.push(failing);
    fixture.up(&job, spec).await;
    let state = until(&*fixture.driver, &job, "end as a whole", exited).await;
    let exit = state.exit.unwrap();
    assert_eq!(
        (exit.reason, exit.code, exit.module.as_deref()),
        (ExitReason::Crashed, Some(9), Some("failing"))
    );
}

pub(crate) async fn guards_are_small() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("small"));
    let state = fixture.up(&job, fixture.exec(&["run"])).await;
    let (guard, init) = (own_memory_kib(state.guard_pid), own_memory_kib(parent(state.pids[0])));
    println!("exec guard: {guard} KiB; its init: {init} KiB");
    assert!(guard < 3 << 10 && init < 3 << 10, "guard {guard} KiB, init {init} KiB");
    must(fixture.driver.stop(&job, Duration::from_secs(5).as_millis() as u64).await, "stop");
}

pub(crate) async fn stateless_program_leaves_the_volumes_of_a_container_before_it() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("after"));
    let mut spec = fixture.exec(&["run"]);
    (spec.data_dir, spec.stateless) = (fixture.path("data/acme/shop/north/web/0@41-0"), true);
    let rows = spec.data_dir.join("volumes/data/rows");
    std::fs::create_dir_all(rows.parent().unwrap()).unwrap();
    std::fs::create_dir(spec.data_dir.join("data")).unwrap();
    std::fs::write(&rows, "kept").unwrap();
    fixture.up(&job, spec.clone()).await;
    must(fixture.driver.stop(&job, 200).await, "stop");
    must(fixture.driver.remove(&job).await, "remove");
    must(fixture.driver.remove_data(&spec.data_dir).await, "clean up");
    assert!(rows.is_file());
}
