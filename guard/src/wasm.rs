//! Runs WASI preview 1 command modules inside the guard, each on its own thread.
//!
//! Each module has a small single-threaded runtime, as wasmtime's WASI requires. A sleeping module
//! and a computing one, which yields at the engine's next epoch, can both be dropped or paused within
//! milliseconds. File operations use helper threads, because blocking in place would make sleeps
//! uninterruptible.
//!
//! WASI preview 1 has no signals. A module notices a graceful stop only by the end of its standard
//! input. A module that has never read it is ended at once, between two host calls, as by a power
//! cut. All modules of a job share one memory limit; exceeding it ends the job with reason OOM.

use std::fs::File;
use std::io::{self, PipeWriter, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tokio::io::AsyncRead;
use tokio::sync::watch;
use wasmtime::{Engine, InstancePre, Linker, ResourceLimiter, Store, Trap};
use wasmtime_wasi::cli::{IsTerminal, OutputFile, StdinStream};
use wasmtime_wasi::p1::{self, WasiP1Ctx};
use wasmtime_wasi::p2::{InputStream, Pollable, StreamError, StreamResult};
use wasmtime_wasi::{FsPerms, I32Exit, WasiCtxBuilder, async_trait};

use crate::cgroup::{Cgroups, JobCgroup, join_measured};
use crate::init::InitEvent;
use crate::running_job::{LaunchedJob, RunningJob};
use crate::spec::{JobLimits, JobSpec, ModuleSpec};
use crate::state::{Containment, Isolation};
use crate::wasm_cache::{engine, load, one_line};

/// The job's modules, each on its own thread.
struct WasmJob {
    engine: Engine,
    /// Ends the modules' standard input.
    stop: watch::Sender<bool>,
    /// Drops modules inside a host call.
    kill: watch::Sender<bool>,
    /// Keeps modules from going on.
    pause: watch::Sender<bool>,
    /// The number of modules that have neither ended nor paused.
    active: Arc<AtomicUsize>,
    /// Whether a module has read its standard input.
    listens: Arc<AtomicBool>,
    cgroup: JobCgroup,
    /// Keeps the output pipes open as long as the job.
    _outputs: (PipeWriter, PipeWriter),
}

/// State shared by the threads of a job.
#[derive(Clone)]
struct JobShared {
    engine: Engine,
    stop: watch::Receiver<bool>,
    kill: watch::Receiver<bool>,
    pause: watch::Receiver<bool>,
    active: Arc<AtomicUsize>,
    listens: Arc<AtomicBool>,
    memory: Arc<MemoryBudget>,
    alive: Arc<AtomicUsize>,
    events: Arc<Mutex<UnixStream>>,
}

/// The memory limit shared by all modules of a job.
struct MemoryBudget {
    bytes_max: u64,
    used: AtomicU64,
}

/// State of one module's store.
struct ModuleHost {
    wasi: WasiP1Ctx,
    memory: Arc<MemoryBudget>,
    oom: bool,
}

/// Loads all modules, then starts them. Errors: a module cannot be loaded or linked.
pub(crate) fn launch(
    dir: &Path,
    spec: &JobSpec,
    isolation: &mut Isolation,
) -> io::Result<LaunchedJob> {
    isolation.containment = Containment::Sandbox;
    isolation.memory_limited = spec.limits.memory_bytes.is_some();
    isolation.shortfalls.extend(crate::seccomp::protect_host());
    let cgroup = limit_processor(dir, spec, isolation);
    let engine = engine().map_err(other)?;
    let mut ready = Vec::new();
    for module in &spec.modules {
        ready.push((module.clone(), link(&engine, module)?));
    }
    let (events, theirs) = UnixStream::pair()?;
    let (stdout, stdout_end) = io::pipe()?;
    let (stderr, stderr_end) = io::pipe()?;
    let (stop, stopped) = watch::channel(false);
    let (kill, killed) = watch::channel(false);
    let (pause, paused) = watch::channel(false);
    let active = Arc::new(AtomicUsize::new(ready.len()));
    let listens = Arc::new(AtomicBool::new(false));
    let shared = JobShared {
        engine: engine.clone(),
        stop: stopped,
        kill: killed,
        pause: paused,
        active: active.clone(),
        listens: listens.clone(),
        memory: Arc::new(MemoryBudget {
            bytes_max: spec.limits.memory_bytes.unwrap_or(u64::MAX),
            used: AtomicU64::new(0),
        }),
        alive: Arc::new(AtomicUsize::new(ready.len())),
        events: Arc::new(Mutex::new(theirs)),
    };
    shared.tell(&InitEvent::Started);
    for (index, (module, linked)) in ready.into_iter().enumerate() {
        let outputs = (stdout_end.try_clone()?, stderr_end.try_clone()?);
        let wasi = wasi(spec, &module, outputs, &shared)?;
        let host = ModuleHost { wasi, memory: shared.memory.clone(), oom: false };
        start(index, linked, host, shared.clone());
    }
    let outputs = (stdout_end, stderr_end);
    let job = WasmJob { engine, stop, kill, pause, active, listens, cgroup, _outputs: outputs };
    Ok(LaunchedJob { job: Box::new(job), events, stdout, stderr })
}

fn other(error: wasmtime::Error) -> io::Error {
    io::Error::other(one_line(&error))
}

/// The store limits memory. The kernel limits the processor time of this whole process, and counts what it uses.
fn limit_processor(dir: &Path, spec: &JobSpec, isolation: &mut Isolation) -> JobCgroup {
    let limits = JobLimits { cpu_millis: spec.limits.cpu_millis, ..JobLimits::default() };
    let name = dir.file_name().unwrap_or_default().to_string_lossy();
    let cgroup = Cgroups::detect().for_job(spec, &name, &limits, isolation);
    join_measured(&cgroup.measured_files());
    for file in cgroup.procs_files() {
        if let Err(error) = std::fs::write(file, "0") {
            isolation.cpu_limited = false;
            isolation.shortfalls.push(format!("the cpu limit is not enforced: {error}"));
        }
    }
    cgroup
}

fn link(engine: &Engine, module: &ModuleSpec) -> io::Result<InstancePre<ModuleHost>> {
    let code = module
        .compiled
        .as_deref()
        .ok_or_else(|| io::Error::other(format!("the module {} was not compiled", module.name)))?;
    let loaded = load(engine, code)?;
    let mut linker = Linker::new(engine);
    p1::add_to_linker_async(&mut linker, |host: &mut ModuleHost| &mut host.wasi).map_err(other)?;
    linker.instantiate_pre(&loaded).map_err(other)
}

/// The module's surroundings: data, static files, environment and output.
fn wasi(
    spec: &JobSpec,
    module: &ModuleSpec,
    (stdout, stderr): (PipeWriter, PipeWriter),
    shared: &JobShared,
) -> io::Result<WasiP1Ctx> {
    let mut builder = WasiCtxBuilder::new();
    builder
        .stdin(Stdin { listens: shared.listens.clone(), stop: shared.stop.clone() })
        .stdout(OutputFile::new(File::from(OwnedFd::from(stdout))))
        .stderr(OutputFile::new(File::from(OwnedFd::from(stderr))))
        .arg(&module.name)
        .args(&module.args)
        .envs(&module.env)
        .envs(&spec.environment("/data"));
    builder.preopened_dir(&spec.data_dir, "/data", FsPerms::ReadWrite).map_err(other)?;
    if let Some(folder) = &module.static_dir {
        builder.preopened_dir(folder, "/static", FsPerms::ReadOnly).map_err(other)?;
    }
    let seen = |name: &str| format!("/templates/{name}");
    builder.envs(&module.template_variables(|name, _| seen(name)));
    for (name, folder) in &module.templates {
        builder.preopened_dir(folder, seen(name), FsPerms::ReadOnly).map_err(other)?;
    }
    Ok(builder.build_p1())
}

#[expect(clippy::disallowed_methods, reason = "a module computes as long as it likes")]
fn start(index: usize, linked: InstancePre<ModuleHost>, host: ModuleHost, shared: JobShared) {
    std::thread::spawn(move || {
        let ended = run(index, &linked, host, &shared);
        shared.active.fetch_sub(1, Ordering::SeqCst);
        shared.tell(&ended);
        if shared.alive.fetch_sub(1, Ordering::SeqCst) == 1 {
            shared.tell(&InitEvent::Empty);
        }
    });
}

fn run(
    module: usize,
    linked: &InstancePre<ModuleHost>,
    host: ModuleHost,
    shared: &JobShared,
) -> InitEvent {
    let ended = |code, oom, message| InitEvent::Ended { module, code, signal: None, oom, message };
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = match builder.enable_all().max_blocking_threads(1).build() {
        Ok(runtime) => runtime,
        Err(error) => return ended(None, false, format!("no runtime for the module: {error}")),
    };
    let mut store = Store::new(&shared.engine, host);
    store.limiter(|host| host);
    store.set_epoch_deadline(1);
    store.epoch_deadline_async_yield_and_update(1);
    let (mut kill, mut pause) = (shared.kill.clone(), shared.pause.clone());
    let outcome = runtime.block_on(async {
        let call = async {
            let instance = linked.instantiate_async(&mut store).await?;
            let start = instance.get_typed_func::<(), ()>(&mut store, "_start")?;
            start.call_async(&mut store, ()).await
        };
        let pausable = async {
            let mut call = std::pin::pin!(call);
            loop {
                tokio::select! {
                    biased;
                    _ = pause.wait_for(|pause| *pause) => {}
                    outcome = &mut call => return outcome,
                }
                // The one helper thread gets to this after the file operation in progress.
                drop(runtime.spawn_blocking(|| ()).await);
                shared.active.fetch_sub(1, Ordering::SeqCst);
                drop(pause.wait_for(|pause| !*pause).await);
                shared.active.fetch_add(1, Ordering::SeqCst);
            }
        };
        tokio::select! {
            biased;
            _ = kill.wait_for(|kill| *kill) => Err(Trap::Interrupt.into()),
            outcome = pausable => outcome,
        }
    });
    let oom = store.data().oom;
    match outcome {
        Ok(()) => ended(Some(0), oom, String::new()),
        Err(error) => match error.downcast_ref::<I32Exit>() {
            Some(exit) => ended(Some(exit.0), oom, String::new()),
            None => ended(None, oom, one_line(&error)),
        },
    }
}

impl JobShared {
    fn tell(&self, events: &InitEvent) {
        let Ok(mut line) = serde_json::to_vec(events) else { return };
        line.push(b'\n');
        let mut events = storage::lock(&self.events);
        // The reader is this process's main thread, so it exists.
        drop(events.write_all(&line));
    }
}

impl RunningJob for WasmJob {
    fn ask_to_stop(&mut self) -> bool {
        self.stop.send_replace(true);
        self.listens.load(Ordering::SeqCst)
    }

    fn kill(&mut self) {
        self.kill.send_replace(true);
        self.engine.increment_epoch();
    }

    fn freeze(&mut self) -> io::Result<bool> {
        self.pause.send_replace(true);
        self.engine.increment_epoch();
        Ok(self.active.load(Ordering::SeqCst) == 0)
    }

    fn thaw(&mut self) {
        self.pause.send_replace(false);
    }

    fn pids(&self) -> Vec<u32> {
        Vec::new()
    }

    fn oom_cause(&self) -> Option<&'static str> {
        None
    }

    fn finish(&mut self) {
        for file in self.cgroup.home_files() {
            // Leave the group, so that it can be removed.
            drop(std::fs::write(file, "0"));
        }
        self.cgroup.remove_empty();
    }

    fn dies_with_guard(&self) -> bool {
        true
    }
}

impl ResourceLimiter for ModuleHost {
    fn memory_growing(
        &mut self,
        current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        if maximum.is_some_and(|maximum| desired > maximum) {
            // The module's own maximum: `memory.grow` returns -1, and the module goes on.
            return Ok(false);
        }
        let wanted = (desired as u64).saturating_sub(current as u64);
        let fits =
            |used: u64| used.checked_add(wanted).filter(|after| *after <= self.memory.bytes_max);
        if self.memory.used.try_update(Ordering::SeqCst, Ordering::SeqCst, fits).is_ok() {
            return Ok(true);
        }
        self.oom = true;
        Err(wasmtime::format_err!("the job is over its memory limit"))
    }

    fn table_growing(
        &mut self,
        _current: usize,
        desired: usize,
        _maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        Ok(desired <= TABLE_ELEMENTS_MAX)
    }
}

/// Maximum size of a table. Tables are not part of linear memory.
const TABLE_ELEMENTS_MAX: usize = 1 << 20;

/// A standard input without data that ends when the job is asked to stop.
#[derive(Clone)]
struct Stdin {
    listens: Arc<AtomicBool>,
    stop: watch::Receiver<bool>,
}

impl IsTerminal for Stdin {
    fn is_terminal(&self) -> bool {
        false
    }
}

impl StdinStream for Stdin {
    fn async_stream(&self) -> Box<dyn AsyncRead + Send + Sync> {
        // Preview 1 uses only `p2_stream`.
        Box::new(tokio::io::empty())
    }

    fn p2_stream(&self) -> Box<dyn InputStream> {
        Box::new(self.clone())
    }
}

#[async_trait]
impl Pollable for Stdin {
    async fn ready(&mut self) {
        self.listens.store(true, Ordering::SeqCst);
        // The sender exists as long as this process.
        drop(self.stop.wait_for(|stop| *stop).await);
    }
}

impl InputStream for Stdin {
    fn read(&mut self, _size: usize) -> StreamResult<Bytes> {
        self.listens.store(true, Ordering::SeqCst);
        if *self.stop.borrow() { Err(StreamError::Closed) } else { Ok(Bytes::new()) }
    }
}
