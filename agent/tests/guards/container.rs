//! Container images under guards. The image has this binary and its libraries.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;

use agent::driver::conformance::{self, must, name, until};
use agent::driver::{Driver, DriverKind, ExitReason, GuardPhase, JobSpec, SecretVariable};
use serde_json::json;

use crate::fixture::{GuardedFixture, gone, is_root};

/// The folder of the layer that all test images have.
const LAYER: &str = "base";

/// A container job of this binary. `more` has further fields of the image's configuration.
pub(crate) fn job(fixture: &GuardedFixture, words: &[&str], more: serde_json::Value) -> JobSpec {
    let layer = fixture.path("layers").join(LAYER);
    if !layer.exists() {
        fill(&layer);
    }
    let command: Vec<&str> = ["/job", "job"].into_iter().chain(words.iter().copied()).collect();
    let mut process =
        json!({"Entrypoint": command, "Env": ["LD_LIBRARY_PATH=/lib64", "COLOUR=red"]});
    for (field, value) in more.as_object().into_iter().flatten() {
        process[field] = value.clone();
    }
    let path = fixture.path(&format!("image-{}.json", words.join("-").replace('/', "")));
    fs::write(&path, json!({"layers": [LAYER], "process": process}).to_string()).unwrap();
    fixture.plain(DriverKind::Container, path)
}

fn fill(layer: &Path) {
    for folder in ["lib64", "etc", "data", "www"] {
        fs::create_dir_all(layer.join(folder)).unwrap();
    }
    symlink("lib64", layer.join("lib")).unwrap();
    fs::copy(std::env::current_exe().unwrap(), layer.join("job")).unwrap();
    // The libraries that this process has loaded, the loader among them.
    let maps = fs::read_to_string("/proc/self/maps").unwrap();
    for path in maps.lines().filter_map(|line| line.split_whitespace().nth(5)) {
        let path = Path::new(path);
        let to = layer.join("lib64").join(path.file_name().unwrap_or_default());
        if path.to_string_lossy().contains(".so") && !to.exists() {
            fs::copy(path, to).unwrap();
        }
    }
    fs::write(layer.join("etc/passwd"), "root:x:0:0::/:/x\nweb:x:33:33::/www:/x\n").unwrap();
    fs::write(layer.join("data/first"), "from the image").unwrap();
    fs::set_permissions(layer, PermissionsExt::from_mode(0o755)).unwrap();
}

pub(crate) async fn open() -> Option<GuardedFixture> {
    let fixture = GuardedFixture::open(DriverKind::Container).await;
    let kinds: Vec<_> =
        fixture.driver.capabilities().iter().map(|capability| capability.kind).collect();
    let shortfalls = &fixture.driver.capabilities()[0].isolation.shortfalls;
    let needs = format!("run on a host that can run containers: {shortfalls:?}");
    prerequisites::require(kinds.contains(&DriverKind::Container), &needs).then_some(fixture)
}

pub(crate) async fn container_driver_passes_conformance() {
    if let Some(mut fixture) = open().await {
        conformance::run(&mut fixture).await;
    }
}

/// The output of a job that ends by itself.
pub(crate) async fn said(
    fixture: &GuardedFixture,
    spec: JobSpec,
    secrets: &[SecretVariable],
) -> String {
    let job = name("said");
    must(fixture.driver.prepare(&job, spec).await, "prepare");
    must(fixture.driver.start(&job, secrets).await, "start");
    let state =
        until(&*fixture.driver, &job, "end", |state| state.phase == GuardPhase::Exited).await;
    let said = fixture.stdout(&job).await;
    let exit = state.exit.unwrap();
    assert_eq!(exit.reason, ExitReason::Completed, "{exit:?} {said}");
    said
}

pub(crate) async fn container_sees_its_image_and_its_own_data_only() {
    let Some(fixture) = open().await else { return };
    let more = json!({"User": "web", "WorkingDir": "/www", "Volumes": {"/data": {}}});
    let said = said(&fixture, job(&fixture, &["look"], more), &[]).await;
    let user = if is_root() { "uid=33 gid=33 groups=33" } else { "uid=33 gid=33" };
    for line in [
        "COLOUR=green",
        "HOME=/www",
        "MUSTER_DATA_DIR=/muster",
        "cwd=/www",
        "/: .dockerenv data dev etc job lib lib64 muster muster-routes proc sys www",
        "/data: first",
        "capabilities=0000000000000400",
        "mount: EPERM",
    ] {
        assert!(said.lines().any(|printed| printed == line), "no {line} in {said}");
    }
    assert!(said.contains(user), "{said}");
    assert!(fixture.path("data/volumes/data/first").is_file());
}

pub(crate) async fn container_has_a_terminal_or_an_open_input() {
    let Some(fixture) = open().await else { return };
    for (tty, stdin_open, expected) in [
        (true, false, "/dev/pts/0 open"),
        (false, true, "pipe open"),
        (false, false, "/dev/null ended"),
    ] {
        let mut spec = job(&fixture, &["streams"], json!({"User": "web"}));
        let options = &mut spec.process.container.0;
        (options.tty.0, options.stdin_open.0, options.without_init) = (tty, stdin_open, true);
        options.pack_for_host();
        let said = said(&fixture, spec, &[]).await;
        // More than a terminal buffers, up to the last byte.
        let whole = format!("{expected}\n{}end", "line\n".repeat(5_000));
        assert!(said.ends_with(&whole), "{expected}: {} bytes, {said:.99}", said.len());
    }
}

pub(crate) async fn container_gets_its_secrets() {
    let Some(fixture) = open().await else { return };
    let secret = |name: &str, value: &str, file| SecretVariable {
        name: name.into(),
        value: value.into(),
        file,
        path: String::new(),
    };
    let secrets = [secret("PASSWORD", "marker-1", false), secret("KEY", "marker-2", true)];
    let spec = job(&fixture, &["say", "PASSWORD", "@KEY"], json!({"User": "33"}));
    assert_eq!(said(&fixture, spec, &secrets).await, "marker-1\nmarker-2\n");
}

pub(crate) async fn container_dies_with_its_guard() {
    let Some(fixture) = open().await else { return };
    let job_name = name("dies");
    let state = fixture.up(&job_name, job(&fixture, &["ignore"], json!({}))).await;
    let guard = nix::unistd::Pid::from_raw(state.guard_pid.cast_signed());
    nix::sys::signal::kill(guard, nix::sys::signal::Signal::SIGKILL).unwrap();
    gone(&state.pids).await;
    // The kernel may still be ending its first process.
    let state = |state: &agent::driver::JobState| state.phase == GuardPhase::Exited;
    until(&*fixture.driver, &job_name, "the end", state).await;
    while let Err(error) = fixture.driver.remove(&job_name).await {
        assert!(error.cause() == agent::driver::Cause::Running, "{error:?}");
        tokio::task::yield_now().await;
    }
    assert!(!fixture.job_dir(&job_name).exists());
}

pub(crate) async fn container_gets_its_volumes() {
    let Some(fixture) = open().await else { return };
    let shared = fixture.path("shared");
    fs::create_dir_all(&shared).unwrap();
    fs::write(shared.join("film"), "").unwrap();
    let mut spec = job(&fixture, &["look"], json!({"User": "web"}));
    let volume = |path: &str, host_path: &str, read_only| model::Volume {
        path: path.into(),
        host_path: host_path.into(),
        read_only,
        ..Default::default()
    };
    let shared = shared.display().to_string();
    spec.process.volumes.0 = vec![volume("/data", &shared, true), volume("/kept/here", "", false)];
    spec.process.devices.0 = vec!["/dev/null".into()];
    let said = said(&fixture, spec, &[]).await;
    assert!(said.lines().any(|line| line == "/data: film"), "{said}");
    let kept = fs::metadata(fixture.path("data/volumes/kept+here")).unwrap();
    assert!(kept.is_dir() && (kept.uid() == 33 || !is_root()), "the program may write there");
}
