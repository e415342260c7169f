//! Test fixture: an agent's directory, a driver, jobs, and helpers that read /proc.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use agent::driver::conformance::{DriverFixture, TestBehaviour, must, spec};
use agent::driver::{
    Driver, DriverKind, JobId, JobSpec, JobState, LogPosition, LogStream, Winsize,
};
use agent::drivers::guarded::{GuardedConfig, GuardedDriver};
use futures::FutureExt;
use futures::future::BoxFuture;
use guard::spec::ModuleSpec;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, sleep};

/// An agent's directory with a driver. Dropping it kills the remaining jobs.
pub(crate) struct GuardedFixture {
    root: tempfile::TempDir,
    pub(crate) driver: Arc<GuardedDriver>,
    kind: DriverKind,
}

impl GuardedFixture {
    pub(crate) async fn open(kind: DriverKind) -> Self {
        let root = tempfile::tempdir().unwrap();
        let driver = open(root.path()).await;
        Self { root, driver, kind }
    }

    /// For exec jobs, in a directory of this name below `outer`.
    pub(crate) async fn open_in(outer: &Path, name: &str) -> Self {
        let root = tempfile::Builder::new().prefix(name).rand_bytes(0).tempdir_in(outer).unwrap();
        let driver = open(root.path()).await;
        Self { root, driver, kind: DriverKind::Exec }
    }

    /// Lets containers use everything of the host.
    pub(crate) async fn offer_all(&mut self) {
        let mut config = GuardedConfig::new(self.root.path().to_owned());
        (config.containers.host_paths, config.containers.privileged) = (vec!["/".into()], true);
        config.executables.allow_root = true;
        self.driver = Arc::new(must(GuardedDriver::open(config).await, "open the driver"));
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    pub(crate) fn job_dir(&self, job: &JobId) -> PathBuf {
        self.path("jobs").join(job.as_str())
    }

    /// An exec job of this binary.
    pub(crate) fn exec(&self, words: &[&str]) -> JobSpec {
        let mut spec = self.plain(DriverKind::Exec, std::env::current_exe().unwrap());
        spec.modules[0].args =
            std::iter::once("job").chain(words.iter().copied()).map(str::to_owned).collect();
        spec
    }

    fn container(&self, words: &[&str]) -> JobSpec {
        crate::container::job(self, words, serde_json::Value::Null)
    }

    /// A wasm job from a module in text format.
    pub(crate) fn wasm(&self, text: &str) -> JobSpec {
        let bytes = wat::parse_str(text).unwrap();
        let name = bytes
            .iter()
            .fold(0_u64, |sum, byte| sum.wrapping_mul(31).wrapping_add(u64::from(*byte)));
        let path = self.path(&format!("{name:x}.wasm"));
        fs::write(&path, bytes).unwrap();
        self.plain(DriverKind::Wasm, path)
    }

    pub(crate) fn plain(&self, driver: DriverKind, path: PathBuf) -> JobSpec {
        JobSpec {
            slot: "partition 2".into(),
            partition: Some(2),
            num_partitions: 5,
            driver,
            modules: vec![ModuleSpec {
                name: "main".into(),
                path,
                env: vec![("COLOUR".into(), "green".into())],
                ..ModuleSpec::default()
            }],
            data_dir: self.path("data"),
            stop_grace_ms: 5_000,
            ..spec("till", 1)
        }
    }

    pub(crate) async fn up(&self, job: &JobId, spec: JobSpec) -> JobState {
        must(self.driver.prepare(job, spec).await, "prepare");
        must(self.driver.start(job, &[]).await, "start")
    }

    /// The kept part of stdout.
    pub(crate) async fn stdout(&self, job: &JobId) -> String {
        let (mut position, mut text) = (LogPosition::default(), Vec::new());
        loop {
            let read = self.driver.logs(job, LogStream::Stdout, position, 1 << 20).await;
            let chunk = must(read, "logs");
            if chunk.bytes.is_empty() {
                return String::from_utf8(text).unwrap();
            }
            text.extend(chunk.bytes);
            position = chunk.next;
        }
    }

    /// Runs a command in a job. Returns its output and its exit code.
    pub(crate) async fn command(
        &self,
        job: &JobId,
        words: &[&str],
        terminal: Option<Winsize>,
    ) -> (String, Option<i32>) {
        let command = words.iter().map(|word| (*word).to_owned()).collect();
        let words = agent::driver::CommandSpec { command, user: String::new() };
        let mut command = must(self.driver.exec(job, &words, terminal).await, "exec");
        drop(command.input);
        let mut said = Vec::new();
        for (_, output) in &mut command.outputs {
            // A terminal ends with an error.
            let _ = output.read_to_end(&mut said).await;
        }
        let ended = command.process.wait().await.unwrap();
        (String::from_utf8(said).unwrap(), ended.code())
    }

    pub(crate) async fn until_stdout(&self, job: &JobId, wanted: &str) {
        let begun = Instant::now();
        while !self.stdout(job).await.contains(wanted) {
            assert!(begun.elapsed() < Duration::from_secs(20), "no {wanted:?} in the log of {job}");
            sleep(Duration::from_millis(10)).await;
        }
    }
}

impl Drop for GuardedFixture {
    /// Kills the guards, and with them their jobs, so that a failed test leaves no process behind.
    fn drop(&mut self) {
        for entry in fs::read_dir(self.path("jobs")).into_iter().flatten().flatten() {
            let state = fs::read(entry.path().join("state.json")).unwrap_or_default();
            if let Ok(state) = serde_json::from_slice::<JobState>(&state)
                && state.exit.is_none()
                && cmdline(state.guard_pid).contains(&entry.path().display().to_string())
            {
                let _ = kill(Pid::from_raw(state.guard_pid.cast_signed()), Signal::SIGKILL);
            }
        }
    }
}

async fn open(root: &Path) -> Arc<GuardedDriver> {
    let mut config = GuardedConfig::new(root.to_owned());
    config.containers.host_paths =
        vec![root.join("shared").display().to_string(), "/dev/null".into()];
    config.executables.allow_root = true;
    Arc::new(must(GuardedDriver::open(config).await, "open the driver"))
}

impl DriverFixture for GuardedFixture {
    fn driver(&self) -> Arc<dyn Driver> {
        self.driver.clone()
    }

    fn spec(&self, behaviour: TestBehaviour, assignment: u64) -> JobSpec {
        let spec = match (self.kind, behaviour) {
            (DriverKind::Exec, TestBehaviour::RunsUntilStopped) => self.exec(&["run"]),
            (DriverKind::Exec, TestBehaviour::IgnoresStop) => self.exec(&["ignore"]),
            (DriverKind::Exec, TestBehaviour::EndsWith(code)) => {
                self.exec(&["end", &code.to_string()])
            }
            (DriverKind::Exec, TestBehaviour::CannotStart) => {
                let path = self.path("not-a-program");
                fs::write(&path, "neither ELF nor executable").unwrap();
                self.plain(DriverKind::Exec, path)
            }
            (DriverKind::Container, TestBehaviour::RunsUntilStopped) => self.container(&["run"]),
            (DriverKind::Container, TestBehaviour::IgnoresStop) => self.container(&["ignore"]),
            (DriverKind::Container, TestBehaviour::EndsWith(code)) => {
                self.container(&["end", &code.to_string()])
            }
            (DriverKind::Container, TestBehaviour::CannotStart) => crate::container::job(
                self,
                &["x"],
                serde_json::json!({"Entrypoint": ["/etc/passwd"]}),
            ),
            (DriverKind::Helm, _) => panic!("charts have no guard"),
            (DriverKind::Wasm, behaviour) => self.wasm(&crate::wasm::module(behaviour)),
        };
        JobSpec { assignment, ..spec }
    }

    fn restart_agent(&mut self) -> BoxFuture<'_, ()> {
        async move { self.driver = open(self.root.path()).await }.boxed()
    }

    fn kill_guard<'a>(&'a self, _job: &'a JobId, state: &'a JobState) -> BoxFuture<'a, ()> {
        async move {
            kill(Pid::from_raw(state.guard_pid.cast_signed()), Signal::SIGKILL).unwrap();
            gone(&[state.guard_pid]).await;
        }
        .boxed()
    }
}

/// Process ids of all processes with `mark` in their arguments.
pub(crate) fn marked(mark: &str) -> Vec<u32> {
    let all = fs::read_dir("/proc").unwrap().flatten();
    let pids = all.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|pid| cmdline(*pid).split('\0').any(|word| word.ends_with(mark))).collect()
}

fn cmdline(pid: u32) -> String {
    String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default())
        .into_owned()
}

pub(crate) fn is_alive(pid: u32) -> bool {
    guard::process_stat(pid).is_ok_and(|stat| stat.state != 'Z')
}

/// The parent of a process.
pub(crate) fn parent(pid: u32) -> u32 {
    guard::process_stat(pid).unwrap().ppid.cast_unsigned()
}

/// All threads of a process, including the main one.
pub(crate) fn threads(pid: u32) -> Vec<u32> {
    let all = fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
    all.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

/// Frozen threads. Not even SIGKILL ends them before they thaw.
pub(crate) struct FrozenThreads(PathBuf);

impl FrozenThreads {
    /// Freezes threads with a version 1 freezer, whose frozen tasks cannot be killed. Prints a
    /// message and returns `None` if the host has none.
    pub(crate) async fn hold(threads: &[u32]) -> Option<Self> {
        let mounts = guard::mount_table::read().unwrap().into_iter();
        let freezer = mounts
            .filter(|mount| mount.kind == "cgroup" && mount.options.contains("freezer"))
            .map(|mount| mount.path.join(format!("muster-test-{}", threads[0])))
            .find(|dir| fs::create_dir(dir).is_ok());
        let needs = "run as root, with the freezer of cgroup v1";
        let dir = prerequisites::require(freezer.is_some(), needs).then_some(freezer)??;
        for thread in threads {
            fs::write(dir.join("tasks"), thread.to_string()).unwrap();
        }
        fs::write(dir.join("freezer.state"), "FROZEN").unwrap();
        let state = || fs::read_to_string(dir.join("freezer.state")).unwrap();
        wait("threads to freeze", || state().trim() == "FROZEN").await;
        Some(Self(dir))
    }
}

impl Drop for FrozenThreads {
    fn drop(&mut self) {
        fs::write(self.0.join("freezer.state"), "THAWED").unwrap();
        // The group is empty when the threads have ended.
        for _ in 0..1_000_000 {
            if fs::remove_dir(&self.0).is_ok() {
                break;
            }
            std::thread::yield_now();
        }
    }
}

/// Runs this binary without one kind of namespace, named by its limit in /proc/sys/user. Returns
/// whether it succeeded, and its output. Fails if the host does not support this.
pub(crate) fn without(limit: &str, words: &[&str]) -> (bool, String) {
    let without_limit = format!("echo 0 > /proc/sys/user/{limit} && exec \"$0\" \"$@\"");
    let mut command = Command::new("/usr/bin/unshare");
    command.args(["--user", "--map-root-user", "/bin/sh", "-c", &without_limit]);
    let output = command.arg(std::env::current_exe().unwrap()).args(words).output();
    let Ok(output) = output else { return (false, String::new()) };
    (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Waits until all these processes have ended.
pub(crate) async fn gone(pids: &[u32]) {
    wait("processes to vanish", || pids.iter().all(|pid| !is_alive(*pid))).await;
}

/// Waits for a condition that no driver reports.
pub(crate) async fn wait(what: &str, condition: impl Fn() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed() < Duration::from_secs(20), "still waiting for {what}");
        sleep(Duration::from_millis(5)).await;
    }
}

/// The memory of a process without mapped files, in KiB. Unlike the mapped code, it hardly depends on the build.
pub(crate) fn own_memory_kib(pid: u32) -> u64 {
    let text = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).unwrap();
    let line = text.lines().find(|line| line.starts_with("Anonymous:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse().unwrap()
}

pub(crate) fn is_root() -> bool {
    fs::metadata("/proc/self").unwrap().uid() == 0
}
