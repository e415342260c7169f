//! Pauses of running jobs, and the backups that need them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use agent::backups::LocalBackups;
use agent::backups::{CaptureMethod, CaptureRequest, DataOwner, DiskBackups, JobProgram};
use agent::driver::conformance::{must, name, until};
use agent::driver::{CommandSpec, Driver, DriverKind, ExitReason, GuardPhase, JobId, JobSpec};
use agent::drivers::guarded::{GuardedConfig, GuardedDriver};
use guard::pause::{JobPause, PauseError};
use guard::spec::OnDisconnect;
use model::{BackupCause, DumpFiles, Name, Probe, ProbeCheck};
use tokio::time::sleep;

use crate::container;
use crate::fixture::{GuardedFixture, gone, is_root, wait};

const DATA: &str = "data/acme/shop/north/till/2@1-0";

/// The lengths of the files in a folder.
fn lengths(folder: &Path) -> Vec<(PathBuf, u64)> {
    let files = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut all = Vec::from_iter(files.map(|file| (file.path(), file.metadata().unwrap().len())));
    all.sort();
    all
}

/// Waits until a folder has this many files, and all grow.
async fn all_grow(folder: &Path, count: usize) {
    wait("the files", || lengths(folder).len() == count).await;
    let before = lengths(folder);
    wait("writes", || lengths(folder).iter().zip(&before).all(|(now, then)| now.1 > then.1)).await;
}

async fn stands_still(folder: &Path, before: &[(PathBuf, u64)]) {
    // The jobs write every millisecond.
    sleep(Duration::from_millis(150)).await;
    assert_eq!(lengths(folder), before);
}

fn paused(fixture: &GuardedFixture, job: &JobId, limit_ms: u64) -> JobPause {
    let pause = JobPause::request(&fixture.job_dir(job), limit_ms).unwrap();
    pause.wait().map(|()| pause).unwrap()
}

async fn pause_stops_processes_and_commands(fixture: &GuardedFixture, spec: JobSpec) {
    let (job, is_container) = (name("paused"), spec.driver == DriverKind::Container);
    let folder = spec.data_dir.join(if is_container { "data" } else { "" });
    let program = if is_container { "/job".into() } else { std::env::current_exe().unwrap() };
    let command = async |file: &str| {
        let command = [program.to_str().unwrap(), "job", "count", file].map(String::from).into();
        must(
            fixture.driver.exec(&job, &CommandSpec { command, user: String::new() }, None).await,
            "exec",
        )
    };
    fixture.up(&job, spec).await;
    let _early = command("early").await;
    all_grow(&folder, 4).await;
    let pause = paused(fixture, &job, 20_000);
    let before = lengths(&folder);
    let _late = command("late").await;
    let second = JobPause::request(&fixture.job_dir(&job), 20_000).unwrap().wait();
    assert!(matches!(second, Err(PauseError::Ended)), "{second:?}");
    stands_still(&folder, &before).await;
    assert!(pause.holds());
    // As when the agent dies.
    drop(pause);
    all_grow(&folder, 5).await;
    assert_eq!(fixture.stdout(&job).await, "", "a parent has seen its child stop");
    must(fixture.driver.stop(&job, 0).await, "stop");
}

pub(crate) async fn program_stands_still_with_its_children_and_commands() {
    let fixture = GuardedFixture::open(DriverKind::Exec).await;
    pause_stops_processes_and_commands(&fixture, fixture.exec(&["count", "a", "b", "c"])).await;
}

pub(crate) async fn container_stands_still_with_its_children_and_commands() {
    let Some(fixture) = container::open().await else { return };
    let spec = container::job(&fixture, &["count", "a", "b", "c"], serde_json::Value::Null);
    pause_stops_processes_and_commands(&fixture, spec).await;
}

/// The other tests use the method that this host prefers.
pub(crate) async fn freezer_and_signals_both_work() {
    let has_both =
        is_root() && fs::read_to_string("/proc/filesystems").unwrap().contains("cgroup2");
    if !prerequisites::require(has_both, "run as root, on a kernel with cgroup v2") {
        return;
    }
    for mount in ["true", "mount -t cgroup2 none /sys/fs/cgroup"] {
        let script = format!("umount -l /sys/fs/cgroup && {mount} && exec \"$0\" stands_still");
        let mut run = Command::new("unshare");
        run.args(["--mount", "--propagation", "private", "sh", "-c", &script]);
        let output = run.arg(std::env::current_exe().unwrap()).output().unwrap();
        assert!(output.status.success(), "{mount}: {output:?}");
    }
}

pub(crate) async fn module_is_paused_between_two_writes() {
    let fixture = GuardedFixture::open(DriverKind::Wasm).await;
    let (job, folder) = (name("module"), fixture.path("data"));
    let writes = "(call $keep) (loop (call $write (i32.load (i32.const 24)) (i32.const 100) (i32.const 6)) (br 0))";
    let mut spec = fixture.wasm(&crate::wasm::text(writes));
    spec.modules.extend(fixture.wasm(&crate::wasm::text("(loop (br 0))")).modules);
    fixture.up(&job, spec).await;
    for _again in 0..2 {
        all_grow(&folder, 1).await;
        let _pause = paused(&fixture, &job, 20_000);
        stands_still(&folder, &lengths(&folder)).await;
    }
    let _pause = paused(&fixture, &job, 20_000);
    must(fixture.driver.stop(&job, 0).await, "stop");
}

pub(crate) async fn pause_ends_by_itself_and_fails_no_probe() {
    let fixture = GuardedFixture::open(DriverKind::Exec).await;
    let (job, folder, mut spec) =
        (name("probed"), fixture.path("data"), fixture.exec(&["count", "a"]));
    // The pause begins during its first check, and outlasts its timeout.
    let command = ["sh", "-c", "echo >> checks; sleep 0.3"].map(String::from).into();
    let probe = Probe::new(ProbeCheck::Exec { command });
    spec.probes.liveness =
        Some(Probe { period_seconds: 1, timeout_seconds: 2, failure_threshold: 1, ..probe });
    fixture.up(&job, spec).await;
    wait("a check", || lengths(&folder).len() == 2).await;
    let pause = paused(&fixture, &job, 2_500);
    wait("the end of the pause", || !pause.holds()).await;
    all_grow(&folder, 2).await;
    assert_eq!(must(fixture.driver.probe(&job).await, "probe").phase, GuardPhase::Running);
}

pub(crate) async fn stop_lease_and_kill_outrank_a_pause() {
    let (fixture, job) = (GuardedFixture::open(DriverKind::Exec).await, name("outranked"));
    fixture.up(&job, fixture.exec(&["run"])).await;
    let pause = paused(&fixture, &job, 30_000);
    let exit = must(fixture.driver.stop(&job, 10_000).await, "stop").exit.unwrap();
    assert!(!exit.killed && !pause.holds(), "{exit:?}");

    let state = fixture.up(&job, fixture.exec(&["run"])).await;
    let pause = paused(&fixture, &job, 30_000);
    agent::driver::conformance::DriverFixture::kill_guard(&fixture, &job, &state).await;
    gone(&state.pids).await;
    assert!(!pause.holds());

    let (job, spec) = (name("leased"), fixture.exec(&["run"]));
    must(fixture.driver.renew(fixture.driver.boottime_ms() + 3_000).await, "renew");
    fixture
        .up(&job, JobSpec { on_disconnect: OnDisconnect::Stop, stop_grace_ms: 200, ..spec })
        .await;
    let pause = paused(&fixture, &job, 30_000);
    let state = until(&*fixture.driver, &job, "end", |state| state.exit.is_some()).await;
    assert!(state.exit.unwrap().reason == ExitReason::LeaseExpired && !pause.holds());
}

fn request(method: CaptureMethod) -> CaptureRequest {
    let [tenant, deployment, cluster] =
        ["acme", "shop", "north"].map(|own| Name::new(own).unwrap());
    let owner = DataOwner { tenant, deployment, cluster };
    CaptureRequest {
        set: "1".to_owned(),
        owner,
        method,
        required: Vec::new(),
        is_requested: false,
        has_folders: false,
        pass: agent::backups::CapturePass::Whole,
        base: None,
        bytes_max: None,
    }
}

/// A job that appends to the files `a` and `z` in turn, between which lies a large one.
async fn with_writer() -> GuardedFixture {
    let fixture = GuardedFixture::open(DriverKind::Exec).await;
    let spec = JobSpec { data_dir: fixture.path(DATA), ..fixture.exec(&["count", "a,z"]) };
    fixture.up(&name("writer"), spec).await;
    all_grow(&fixture.path(DATA), 2).await;
    fs::write(fixture.path(DATA).join("m"), vec![1; 32 << 20]).unwrap();
    fixture
}

pub(crate) async fn backup_is_of_one_instant_or_none() {
    let fixture = with_writer().await;
    let local = DiskBackups::of(&fixture.driver);
    let captured = local.capture(&request(CaptureMethod::Pause)).await.unwrap();
    let mut archive = tar::Archive::new(fs::File::open(&captured.archives[0].path).unwrap());
    let sizes = Vec::from_iter(archive.entries().unwrap().map(|entry| entry.unwrap().size()));
    assert!(sizes[1] - sizes[3] <= 1 && captured.paused_ms > 0, "{sizes:?}");

    let config = GuardedConfig { pause_ms_max: 1, ..GuardedConfig::new(fixture.path("")) };
    let hasty = DiskBackups::of(&must(GuardedDriver::open(config).await, "open"));
    for _again in 0..2 {
        let error = hasty.capture(&request(CaptureMethod::Pause)).await.unwrap_err();
        assert!(
            matches!(error.cause, BackupCause::PauseTooLong | BackupCause::CannotPause),
            "{error}"
        );
        assert!(hasty.sets().await.is_empty());
    }
    let program =
        JobProgram { application: None, command: vec!["echo".to_owned()], pod: String::new() };
    let dumped =
        hasty.capture(&request(CaptureMethod::Dump(program, DumpFiles::Paused))).await.unwrap();
    assert!(
        dumped.archives.len() == 1 && dumped.needs_dump && dumped.omission.is_some(),
        "{dumped:?}"
    );
    assert_eq!(hasty.capture(&request(CaptureMethod::Live)).await.unwrap().paused_ms, 0);
    fs::remove_file(fixture.path(DATA).join("m")).unwrap();
    all_grow(&fixture.path(DATA), 2).await;
}

pub(crate) async fn backup_of_a_host_folder_pauses_the_writers_of_other_deployments() {
    let Some(mut fixture) = container::open().await else { return };
    fixture.offer_all().await;
    let top = tempfile::tempdir().unwrap();
    let folder = top.path().join("uploads");
    fs::create_dir(&folder).and_then(|()| fs::write(folder.join("m"), vec![1; 32 << 20])).unwrap();
    let required = vec![format!("shop/north/till/2:{}", folder.display())];
    let request = CaptureRequest { required, ..request(CaptureMethod::Pause) };
    for (job, read_only) in [("reader", true), ("writer", false)] {
        let mut spec = container::job(&fixture, &["run"], serde_json::Value::Null);
        spec.data_dir = fixture.path(&DATA.replace("shop", job));
        let (path, host_path) = ("/www".to_owned(), top.path().display().to_string());
        spec.process.volumes.push(model::Volume {
            path,
            host_path,
            read_only,
            ..Default::default()
        });
        fixture.up(&name(job), spec).await;
        let request = CaptureRequest { set: job.to_owned(), ..request.clone() };
        let captured = DiskBackups::of(&fixture.driver).capture(&request).await.unwrap();
        assert_eq!(captured.paused_ms == 0, read_only, "{captured:?}");
    }
}

pub(crate) async fn dump_stands_only_for_the_volumes_of_its_application() {
    let Some(fixture) = container::open().await else { return };
    for (application, volumes) in [("db", ["rows", "uploads"]), ("web", ["uploads", "pages"])] {
        let mut spec = container::job(&fixture, &["run"], serde_json::Value::Null);
        spec.data_dir = fixture.path(&DATA.replace("till", application));
        spec.process.volumes.extend(volumes.map(|own| model::Volume {
            path: format!("/{own}"),
            name: Some(Name::new(own).unwrap()).into(),
            ..Default::default()
        }));
        fixture.up(&name(application), spec).await;
    }
    must(fixture.driver.stop(&name("web"), 0).await, "stop");
    let command = ["/job", "job", "tell", "rows"].map(String::from).into();
    let program = JobProgram { application: Name::new("db").ok(), command, pod: String::new() };
    let both = request(CaptureMethod::Dump(program.clone(), DumpFiles::Paused));
    let captured = DiskBackups::of(&fixture.driver).capture(&both).await.unwrap();
    assert!(captured.archives.len() == 4 && !captured.needs_dump, "{captured:?}");
    assert_eq!(captured.dumped, ["shop/north/rows"]);
    let dump = request(CaptureMethod::Dump(program, DumpFiles::Omitted));
    let captured = DiskBackups::of(&fixture.driver).capture(&dump).await.unwrap();
    let files = captured.archives.iter().map(|local| local.path.file_name().unwrap());
    assert_eq!(Vec::from_iter(files), ["dump", "pages.tar", "uploads.tar"]);
    assert_eq!(captured.origins.len(), 3);

    // With two jobs, a dump would not say whose data it is.
    let mut spec = container::job(&fixture, &["run"], serde_json::Value::Null);
    spec.data_dir = fixture.path(&DATA.replace("till/2", "db/3"));
    fixture.up(&name("second"), spec).await;
    let (local, again) =
        (DiskBackups::of(&fixture.driver), CaptureRequest { set: "2".to_owned(), ..dump });
    let captured = local.capture(&again).await.unwrap();
    assert!(captured.archives.iter().all(|own| own.archive.volume.is_some()), "{captured:?}");
}

pub(crate) async fn dump_counts_only_if_its_command_succeeds() {
    let fixture = with_writer().await;
    let (local, owner) = (DiskBackups::of(&fixture.driver), request(CaptureMethod::Live).owner);
    let shell = |script: &str| JobProgram {
        application: None,
        command: ["sh", "-c", script].map(String::from).into(),
        pod: String::new(),
    };
    let dump = async |script| {
        local.capture(&request(CaptureMethod::Dump(shell(script), DumpFiles::Omitted))).await
    };
    for (script, message) in [
        ("echo half; echo no table >&2; exit 3", "ended with code 3: no table"),
        ("echo half; kill -9 $$", "ended with code 137"),
        ("true", "wrote nothing to its standard output"),
    ] {
        assert_eq!(dump(script).await.unwrap_err().message, format!("the dump command {message}"));
        assert!(local.sets().await.is_empty());
    }
    let captured = dump("head -c 1000000 m").await.unwrap();
    let [only] = &captured.archives[..] else { panic!("{captured:?}") };
    assert_eq!((only.archive.bytes, captured.origins.len()), (1_000_000, 1));
    local.load(&owner, &shell("tee loaded"), &only.path).await.unwrap();
    assert_eq!(fs::metadata(fixture.path(DATA).join("loaded")).unwrap().len(), 1_000_000);
    let error = local.load(&owner, &shell("head -c 1"), &only.path).await.unwrap_err();
    assert!(error.message.contains("before it had read the whole dump"), "{error}");
    must(fixture.driver.stop(&name("writer"), 0).await, "stop");
    assert_eq!(dump("echo").await.unwrap_err().cause, BackupCause::NotRunning);
}
