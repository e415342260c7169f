//! The guard's main loop: one thread, one `poll`, one state.
//!
//! It handles events of the job, output, requests, signals and deadlines, and decides when the job
//! must end. The exit reports the first cause.

use std::io::{self, Read};
use std::os::fd::AsFd;
use std::path::PathBuf;

use nix::poll::PollTimeout;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::timerfd::{ClockId, TimerFd, TimerFlags};

use crate::container::ContainerFolder;
use crate::control::{ControlSocket, GuardRequest};
use crate::exit_file;
use crate::files::{self, LeaseFile};
use crate::health::HealthProbes;
use crate::init::InitEvent;
use crate::logs::{LogStream, RotatedLog};
use crate::network::lasting::LastingAddress;
use crate::running_job::{LaunchedJob, announce, arm, copy, drain, readable};
use crate::spec::{JobSpec, OnDisconnect};
use crate::state::{ExitReason, GuardPhase, JobExit, JobState};

mod launch;
mod pause;
mod readiness;

/// Time for a job that ends with its guard to end after the kill, in ms.
const ABANDON_MS: u64 = 300;

struct Stopping {
    exit: JobExit,
    kill_at_ms: u64,
    killed: bool,
}

/// Supervises one job.
pub(crate) struct Supervisor {
    dir: PathBuf,
    spec: JobSpec,
    state: JobState,
    control: ControlSocket,
    signals: SignalFd,
    timer: TimerFd,
    stdout: RotatedLog,
    stderr: RotatedLog,
    events: Vec<u8>,
    alive: usize,
    /// End of the newest lease from the socket or the file.
    lease_ms: u64,
    stopping: Option<Stopping>,
    /// Health probes, once all modules have started.
    health: Option<HealthProbes>,
    pause: Option<pause::Pause>,
    address: Option<LastingAddress>,
}

impl Supervisor {
    /// Opens everything that the loop polls. The caller holds the job's lock.
    pub(crate) fn new(dir: PathBuf, spec: JobSpec, state: JobState) -> io::Result<Self> {
        let mask = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP]);
        mask.thread_block()?;
        let flags = SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK;
        let timer_flags = TimerFlags::TFD_CLOEXEC | TimerFlags::TFD_NONBLOCK;
        Ok(Self {
            control: ControlSocket::open(&dir)?,
            signals: SignalFd::with_flags(&mask, flags)?,
            timer: TimerFd::new(ClockId::CLOCK_BOOTTIME, timer_flags)?,
            stdout: RotatedLog::open(&dir, LogStream::Stdout, &spec.logs)?,
            stderr: RotatedLog::open(&dir, LogStream::Stderr, &spec.logs)?,
            events: Vec::new(),
            alive: spec.modules.len(),
            lease_ms: 0,
            stopping: None,
            health: None,
            pause: None,
            address: None,
            dir,
            spec,
            state,
        })
    }

    /// Runs the job to its end. Errors: its state could not be written.
    pub(crate) fn run(&mut self) -> io::Result<()> {
        exit_file::reserve(&self.dir)?;
        self.publish()?;
        let ended = match self.launch() {
            Ok(mut launched) => self.supervise(&mut launched),
            Err(exit) => self.end(exit),
        };
        let answer = self.answer();
        self.control.answer_all(&answer);
        ended
    }

    /// When the job must begin to stop for its lease to be enough. `None` without such a limit.
    fn lease_bound(&mut self) -> Option<u64> {
        self.lease_deadline().and_then(|deadline| self.spec.lease_bound(deadline))
    }

    fn lease_deadline(&mut self) -> Option<u64> {
        if self.spec.on_disconnect != OnDisconnect::Stop {
            return None;
        }
        // A lease that was read holds to its end, whatever becomes of the file.
        let written = LeaseFile::deadline(&self.spec.lease, &self.state.boot_id);
        self.lease_ms = self.lease_ms.max(written);
        Some(self.lease_ms)
    }

    fn supervise(&mut self, launched: &mut LaunchedJob) -> io::Result<()> {
        while let Some(wake_at) = self.keep_deadlines(launched) {
            // A paused job cannot answer its probes.
            let health_at =
                self.keep_pause(launched).unwrap_or_else(|| self.check_health(launched));
            arm(&self.timer, wake_at.min(self.control.wake_at_ms()).min(health_at))?;
            if self.wait(launched)? {
                break;
            }
        }
        self.end_pause(launched);
        if self.stopping.as_ref().is_none_or(|stopping| !stopping.killed) {
            // At most the init process is left.
            launched.job.kill();
        }
        let oom = launched.job.oom_cause();
        launched.job.finish();
        drain(&mut launched.stdout, &mut self.stdout);
        drain(&mut launched.stderr, &mut self.stderr);
        let mut exit = match self.stopping.take() {
            Some(stopping) => {
                JobExit { killed: stopping.killed || stopping.exit.killed, ..stopping.exit }
            }
            None => JobExit::because(ExitReason::Crashed, "the job's init process was killed"),
        };
        if let (Some(cause), ExitReason::Crashed) = (oom, exit.reason) {
            exit.reason = ExitReason::Oom;
            exit.message = format!("{}; {cause}", exit.message);
        }
        if exit.reason == ExitReason::Completed {
            ContainerFolder::of(&self.dir).clear_tmp();
        }
        self.end(exit)
    }

    /// Acts on due deadlines. Returns the next one, or `None` when there is nothing left to wait
    /// for.
    fn keep_deadlines(&mut self, launched: &mut LaunchedJob) -> Option<u64> {
        let now = files::boottime_ms();
        if self.stopping.is_none()
            && let Some(stop_at) = self.lease_bound()
        {
            if now < stop_at {
                return Some(stop_at);
            }
            let exit =
                JobExit::because(ExitReason::LeaseExpired, "the host's lease was not renewed");
            self.stop(launched, exit, self.spec.stop_grace_ms);
        }
        let Some(stopping) = &mut self.stopping else { return Some(u64::MAX) };
        if stopping.killed {
            let abandon_at = stopping.kill_at_ms.saturating_add(ABANDON_MS);
            if !launched.job.dies_with_guard() {
                return Some(u64::MAX);
            }
            return (now < abandon_at).then_some(abandon_at);
        }
        if now >= stopping.kill_at_ms {
            stopping.killed = true;
            stopping.kill_at_ms = now;
            launched.job.kill();
        }
        Some(stopping.kill_at_ms.saturating_add(if stopping.killed { ABANDON_MS } else { 0 }))
    }

    /// Starts to stop the job, or moves the kill forward if a stop is in progress.
    fn stop(&mut self, launched: &mut LaunchedJob, exit: JobExit, grace_ms: u64) {
        self.end_pause(launched);
        let now = files::boottime_ms();
        let mut kill_at_ms = now.saturating_add(grace_ms);
        if let Some(deadline) = self.lease_deadline() {
            kill_at_ms = kill_at_ms
                .min(self.spec.ends_by(deadline).saturating_sub(self.spec.kill_margin_ms));
        }
        match &mut self.stopping {
            Some(stopping) if stopping.killed => {}
            Some(stopping) => stopping.kill_at_ms = stopping.kill_at_ms.min(kill_at_ms),
            None => {
                let heard = kill_at_ms > now && launched.job.ask_to_stop();
                let kill_at_ms = if heard { kill_at_ms } else { now };
                self.stopping = Some(Stopping { exit, kill_at_ms, killed: false });
                self.state.unready = self.health.take().and_then(|health| health.never_ready());
                self.state.phase = GuardPhase::Stopping;
                // An error does not matter here: the exit is written again later.
                drop(self.publish());
            }
        }
    }

    /// Waits for one event and handles it. Returns `true` when all processes have ended.
    fn wait(&mut self, launched: &mut LaunchedJob) -> io::Result<bool> {
        let network = launched.job.network().filter(|_| self.stopping.is_none());
        let fixed = [
            launched.events.as_fd(),
            launched.stdout.as_fd(),
            launched.stderr.as_fd(),
            self.signals.as_fd(),
            self.timer.as_fd(),
        ];
        let others = match &self.pause {
            Some(pause) => vec![pause.client.as_fd()],
            None => self.health.iter().flat_map(HealthProbes::fds).collect(),
        };
        let fds = fixed.into_iter().chain(network).chain(self.control.fds()).chain(others);
        let address = self.address.as_ref().map(LastingAddress::fd);
        let ready = readable(&fds.chain(address).collect::<Vec<_>>(), PollTimeout::NONE)?;
        let is_ready = |number: usize| ready.get(number).copied().unwrap_or(false);
        if network.is_some() && is_ready(5) {
            self.hear_network(launched);
        }
        if self.address.is_some() && ready.last() == Some(&true) {
            self.hear_address(launched);
        }
        if is_ready(1) {
            copy(&mut launched.stdout, &mut self.stdout);
        }
        if is_ready(2) {
            copy(&mut launched.stderr, &mut self.stderr);
        }
        if is_ready(3)
            && let Ok(Some(signal)) = self.signals.read_signal()
        {
            let message = format!("the guard received signal {}", signal.ssi_signo);
            let exit = JobExit::because(ExitReason::Stopped, message);
            self.stop(launched, exit, self.spec.stop_grace_ms);
        }
        if is_ready(4) {
            // Clears the timer. Deadlines are checked before every wait.
            let _ = self.timer.wait();
        }
        for (number, request) in self.control.requests(files::boottime_ms()) {
            match request {
                GuardRequest::Status | GuardRequest::Lease { .. } => {
                    if let GuardRequest::Lease { deadline_boot_ms } = request {
                        self.lease_ms = self.lease_ms.max(deadline_boot_ms);
                    }
                    self.state.pids = launched.job.pids();
                    let answer = self.answer();
                    self.control.answer(number, &answer);
                }
                GuardRequest::Pause { limit_ms } => self.begin_pause(launched, number, limit_ms),
                GuardRequest::Idle => {
                    let both = self.control.take(number).zip(self.health.as_mut());
                    both.into_iter().for_each(|(client, health)| health.ask_idle(client));
                }
                GuardRequest::Plan => {
                    self.admit_command(launched, number);
                    self.control.answer(number, launched.plan(&self.state.isolation));
                }
                GuardRequest::Stop { grace_ms } => {
                    self.control.keep(number);
                    let exit = JobExit::because(ExitReason::Stopped, "it was told to stop");
                    self.stop(launched, exit, grace_ms);
                }
            }
        }
        if is_ready(0) { self.hear(launched) } else { Ok(false) }
    }

    fn hear_network(&mut self, launched: &mut LaunchedJob) {
        if let Some(notes) = launched.job.read_network_notes() {
            return self.stderr.append(&notes, files::wall_ms());
        }
        let exit = JobExit::because(ExitReason::GuardLost, "the guard of its network died");
        self.stop(launched, exit, self.spec.stop_grace_ms);
    }

    /// Reads events of the job. Returns `true` when all processes have ended.
    fn hear(&mut self, launched: &mut LaunchedJob) -> io::Result<bool> {
        let mut buffer = vec![0; 4 << 10];
        let count = match launched.events.read(&mut buffer) {
            Ok(count) => count,
            // The init process was killed before it read all data.
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => 0,
            Err(error) => return Err(error),
        };
        self.events.extend_from_slice(&buffer[..count]);
        while let Some(end) = self.events.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = self.events.drain(..=end).collect();
            if self.take(launched, serde_json::from_slice(&line)?)? {
                return Ok(true);
            }
        }
        Ok(count == 0)
    }

    fn take(&mut self, launched: &mut LaunchedJob, event: InitEvent) -> io::Result<bool> {
        match event {
            InitEvent::Shortfall(message) => self.state.isolation.shortfalls.push(message),
            InitEvent::Started => {
                if self.stopping.is_none() {
                    self.state.phase = GuardPhase::Running;
                    let (probes, period_ms) = (&self.spec.probes, self.spec.times.start_period_ms);
                    self.health = Some(HealthProbes::new(probes, period_ms, files::boottime_ms()));
                    self.judge(files::boottime_ms());
                }
                self.state.pids = launched.job.pids();
                drop(self.publish());
                announce();
            }
            InitEvent::StartFailed { module, message } => {
                let mut exit = JobExit::because(ExitReason::StartFailed, message);
                exit.module = Some(module).filter(|module| !module.is_empty());
                self.stop(launched, exit, 0);
            }
            InitEvent::Ended { module, code, signal, oom, message } => {
                self.alive = self.alive.saturating_sub(1);
                let module = self.spec.modules.get(module).map(|module| module.name.clone());
                self.ended(
                    launched,
                    JobExit {
                        reason: ExitReason::of(code, oom),
                        code,
                        signal,
                        module,
                        killed: false,
                        message,
                    },
                );
            }
            InitEvent::Checked { id, failure } => {
                if let Some(health) = &mut self.health {
                    health.command_ended(id, failure.map_or(Ok(()), Err));
                }
            }
            InitEvent::Empty => return Ok(true),
        }
        Ok(false)
    }

    /// Handles a module's end. The first failed module ends the job, or the last completed one.
    fn ended(&mut self, launched: &mut LaunchedJob, exit: JobExit) {
        if let Some(stopping) = &mut self.stopping {
            if stopping.exit.module.is_none() && stopping.exit.code.is_none() {
                stopping.exit.code = exit.code;
                stopping.exit.signal = exit.signal;
            }
            return;
        }
        if exit.reason == ExitReason::Completed && self.alive > 0 {
            return;
        }
        self.stop(launched, exit.explained(), self.spec.stop_grace_ms);
    }

    fn end(&mut self, exit: JobExit) -> io::Result<()> {
        // The address goes before the exit is reported, because the next copy may start then.
        self.address = None;
        self.state.phase = GuardPhase::Exited;
        self.state.pids.clear();
        self.state.exit = Some(exit);
        self.control.note_change(self.state.phase, files::boottime_ms());
        exit_file::write(&self.dir, &self.state).or_else(|_| self.publish())
    }

    fn answer(&self) -> String {
        serde_json::to_string(&self.state).unwrap_or_default()
    }

    fn publish(&mut self) -> io::Result<()> {
        self.control.note_change(self.state.phase, files::boottime_ms());
        files::write_json(&self.dir.join(files::STATE), &self.state)
    }
}
