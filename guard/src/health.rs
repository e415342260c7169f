//! Runs a job's health probes in the guard's loop, with the rules of Kubernetes.
//!
//! A check never blocks the loop for longer than [`CONNECT_MAX`]: the guard must be able to stop the job in
//! time. Commands run as processes of the job, so its limits apply to them.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use model::{Probe, ProbeCheck, ProbePort, Probes};

use crate::running_job::RunningJob;
use crate::state::Checks;

/// Longest time to connect. A program on this host accepts at once, or has too many clients.
const CONNECT_MAX: Duration = Duration::from_millis(50);
/// The answer's first line fits into this.
const ANSWER_BYTES_MAX: usize = 256;
/// A readiness probe with a longer period than this is repeated after [`FIRST_CHECKS_MS`] until it has succeeded once.
const LONG_PERIOD_SECONDS: u32 = 10;
const FIRST_CHECKS_MS: u64 = 2_000;

/// A check in progress.
enum Running {
    /// The answer to an HTTP request.
    Http { stream: TcpStream, answer: Vec<u8> },
    /// A process of the job, by the number of the check.
    Command { id: u64, ended: Option<Result<(), String>> },
}

/// One probe with its results so far.
struct ProbeRun {
    probe: Probe,
    running: Option<(Running, u64)>,
    next_at_ms: u64,
    /// Results in a row that were alike.
    row: u32,
    last: Option<bool>,
    /// The result after the thresholds; `None` before the first.
    result: Option<Result<(), String>>,
}

/// The probes of one job.
pub(crate) struct HealthProbes {
    startup: Option<ProbeRun>,
    readiness: Option<ProbeRun>,
    liveness: Option<ProbeRun>,
    /// It runs only on request, because an earlier answer says nothing about this moment.
    idle: Option<ProbeRun>,
    /// The clients that wait for its check.
    askers: Vec<UnixStream>,
    commands: u64,
    was_ready: bool,
    /// With a start period: a failed check of readiness that ends at this time or later counts against the job.
    counts_from_ms: Option<u64>,
    counted_failures: u32,
}

impl HealthProbes {
    /// Begins to watch a job that started at this time of CLOCK_BOOTTIME.
    pub(crate) fn new(probes: &Probes, start_period_ms: u64, started_at_ms: u64) -> Self {
        let run = |probe: &Option<Probe>| {
            let probe = probe.clone()?;
            let delay_ms = u64::from(probe.initial_delay_seconds) * 1_000;
            let next_at_ms = started_at_ms.saturating_add(delay_ms);
            Some(ProbeRun { probe, running: None, next_at_ms, row: 0, last: None, result: None })
        };
        let once = |probe: Probe| Probe { success_threshold: 1, failure_threshold: 1, ..probe };
        let idle = run(&probes.idle.as_deref().cloned().map(once));
        Self {
            idle: idle.map(|run| ProbeRun { next_at_ms: u64::MAX, ..run }),
            askers: Vec::new(),
            startup: run(&probes.startup),
            readiness: run(&probes.readiness),
            liveness: run(&probes.liveness),
            commands: 0,
            was_ready: false,
            // Docker's first check that counts can come a whole period after the start period.
            counts_from_ms: run(&probes.readiness).filter(|_| start_period_ms > 0).map(|run| {
                started_at_ms.saturating_add(start_period_ms).saturating_add(run.period_ms())
            }),
            counted_failures: 0,
        }
    }

    /// A job is unhealthy if its readiness probe has failed after its start period, or after its first success.
    pub(crate) fn checks(&self) -> Checks {
        let Some(run) = self.counts_from_ms.and(self.readiness.as_ref()) else {
            return Checks::Passing;
        };
        let counts = self.was_ready || self.counted_failures >= run.probe.failure_threshold;
        match run.result {
            Some(Err(_)) if counts => Checks::Unhealthy,
            _ if run.last == Some(false) => Checks::Failing,
            _ => Checks::Passing,
        }
    }

    /// Why the job does not count as running; `None` if it does.
    pub(crate) fn unready(&self) -> Option<String> {
        let runs = [("startup", &self.startup), ("readiness", &self.readiness)];
        runs.into_iter().find_map(|(name, run)| match &run.as_ref()?.result {
            Some(Ok(())) => None,
            Some(Err(why)) => Some(why.clone()),
            None => Some(format!("its {name} probe has not succeeded yet")),
        })
    }

    /// [`Self::unready`], unless the job has been ready at some time.
    pub(crate) fn never_ready(&self) -> Option<String> {
        self.unready().filter(|_| !self.was_ready)
    }

    /// Descriptors to poll.
    pub(crate) fn fds(&self) -> Vec<BorrowedFd<'_>> {
        let runs =
            [&self.startup, &self.readiness, &self.liveness, &self.idle].into_iter().flatten();
        let running = runs.filter_map(|run| match &run.running {
            Some((Running::Http { stream, .. }, _)) => Some(stream.as_fd()),
            _ => None,
        });
        running.collect()
    }

    /// When the next check begins or must have ended.
    pub(crate) fn wake_at_ms(&self) -> u64 {
        let wake = |run: &ProbeRun| run.running.as_ref().map_or(run.next_at_ms, |(_, ends)| *ends);
        self.active().chain(&self.idle).map(wake).min().unwrap_or(u64::MAX)
    }

    /// The probes that run now: only the startup probe until it has succeeded.
    fn active(&self) -> impl Iterator<Item = &ProbeRun> {
        let starts = self.startup.as_ref().filter(|run| !matches!(run.result, Some(Ok(()))));
        let others = [&self.readiness, &self.liveness].into_iter().flatten();
        starts.into_iter().chain(others.filter(move |_| starts.is_none()))
    }

    /// Leaves the time of a pause out of all periods and timeouts.
    pub(crate) fn postpone(&mut self, by_ms: u64) {
        let runs = [&mut self.startup, &mut self.readiness, &mut self.liveness, &mut self.idle];
        let times = runs.into_iter().flatten().flat_map(|run| {
            run.running.as_mut().map(|(_, ends)| ends).into_iter().chain([&mut run.next_at_ms])
        });
        for time in times.chain(&mut self.counts_from_ms) {
            *time = time.saturating_add(by_ms);
        }
    }

    /// Notes the end of a command.
    pub(crate) fn command_ended(&mut self, id: u64, result: Result<(), String>) {
        let runs = [&mut self.startup, &mut self.readiness, &mut self.liveness, &mut self.idle];
        for run in runs.into_iter().flatten() {
            if let Some((Running::Command { id: own, ended }, _)) = &mut run.running
                && *own == id
            {
                *ended = Some(result);
                return;
            }
        }
    }

    /// Begins a check of the idle probe, unless one runs. Without that probe, the client's connection is closed.
    pub(crate) fn ask_idle(&mut self, client: UnixStream) {
        if let Some(idle) = &mut self.idle {
            idle.next_at_ms = 0;
            self.askers.push(client);
        }
    }

    fn advance_idle(&mut self, now_ms: u64, job: &mut dyn RunningJob) {
        let Some(idle) = &mut self.idle else { return };
        idle.advance(now_ms, job, &mut self.commands);
        idle.next_at_ms = u64::MAX;
        let Some(result) = idle.result.take() else { return };
        let line = serde_json::to_string(&result).unwrap_or_default() + "\n";
        // A client that has gone asks again.
        self.askers.drain(..).for_each(|mut client| drop(client.write_all(line.as_bytes())));
    }

    /// Begins and ends checks. Returns the reason if the job must be restarted.
    pub(crate) fn advance(&mut self, now_ms: u64, job: &mut dyn RunningJob) -> Option<String> {
        self.advance_idle(now_ms, job);
        if let Some(startup) = &mut self.startup
            && !matches!(startup.result, Some(Ok(())))
        {
            startup.advance(now_ms, job, &mut self.commands);
            return match &startup.result {
                Some(Err(why)) => Some(why.clone()),
                _ => None,
            };
        }
        if let Some(readiness) = &mut self.readiness {
            let before = (readiness.last, readiness.row);
            readiness.advance(now_ms, job, &mut self.commands);
            if before != (readiness.last, readiness.row)
                && readiness.last == Some(false)
                && self.counts_from_ms.is_some_and(|from| now_ms >= from)
            {
                self.counted_failures = self.counted_failures.saturating_add(1);
                // The extra checks before the first success must not shorten the time that the job has.
                self.counts_from_ms =
                    self.counts_from_ms.map(|from| from.saturating_add(readiness.period_ms()));
            }
            // A long period, as images have it, would delay every start by that much.
            self.was_ready |= matches!(readiness.result, Some(Ok(())));
            let is_long = readiness.probe.period_seconds > LONG_PERIOD_SECONDS;
            if is_long && !self.was_ready && readiness.last.is_some() {
                readiness.next_at_ms =
                    readiness.next_at_ms.min(now_ms.saturating_add(FIRST_CHECKS_MS));
            }
        }
        let liveness = self.liveness.as_mut()?;
        liveness.advance(now_ms, job, &mut self.commands);
        match &liveness.result {
            Some(Err(why)) => Some(why.clone()),
            _ => None,
        }
    }
}

impl ProbeRun {
    fn period_ms(&self) -> u64 {
        u64::from(self.probe.period_seconds) * 1_000
    }

    fn advance(&mut self, now_ms: u64, job: &mut dyn RunningJob, commands: &mut u64) {
        if self.running.is_none() && now_ms >= self.next_at_ms {
            self.next_at_ms = now_ms.saturating_add(self.period_ms());
            let ends = now_ms.saturating_add(u64::from(self.probe.timeout_seconds) * 1_000);
            match begin(&self.probe.check, job, commands) {
                Ok(Some(running)) => self.running = Some((running, ends)),
                Ok(None) => self.count(Ok(())),
                Err(why) => self.count(Err(why)),
            }
        }
        let Some((running, ends)) = &mut self.running else { return };
        let ended = match running {
            Running::Http { stream, answer } => read_status(stream, answer),
            Running::Command { ended, .. } => ended.take(),
        };
        let late = now_ms >= *ends;
        if ended.is_none()
            && late
            && let Running::Command { id, .. } = running
        {
            job.end_check(*id);
        }
        let timeout = self.probe.timeout_seconds;
        let ended = ended.or_else(|| late.then(|| Err(format!("no answer within {timeout} s"))));
        if let Some(ended) = ended {
            self.running = None;
            self.count(ended);
        }
    }

    /// Counts the result of a check. The probe's own result changes after as many alike as its threshold.
    fn count(&mut self, ended: Result<(), String>) {
        let passed = ended.is_ok();
        self.row = if self.last == Some(passed) { self.row.saturating_add(1) } else { 1 };
        self.last = Some(passed);
        let needed =
            if passed { self.probe.success_threshold } else { self.probe.failure_threshold };
        let changes = self.result.as_ref().map(Result::is_ok) != Some(passed);
        if self.row >= needed && changes {
            let check = describe(&self.probe.check);
            self.result = Some(ended.map_err(|why| format!("{check}: {why}")));
        }
    }
}

fn describe(check: &ProbeCheck) -> String {
    match check {
        ProbeCheck::HttpGet { path, port } => format!("GET :{}{path}", number(port)),
        ProbeCheck::TcpSocket { port } => format!("port {}", number(port)),
        ProbeCheck::Exec { command } => command.join(" "),
    }
}

/// The number of a port. Control has replaced names by numbers.
fn number(port: &ProbePort) -> u16 {
    match port {
        ProbePort::Number(number) => *number,
        ProbePort::Named(_) => 0,
    }
}

/// Begins a check. `None` if it has succeeded already.
fn begin(
    check: &ProbeCheck,
    job: &mut dyn RunningJob,
    commands: &mut u64,
) -> Result<Option<Running>, String> {
    let connect = |port: &ProbePort| {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, number(port)));
        TcpStream::connect_timeout(&address, CONNECT_MAX).map_err(|error| error.to_string())
    };
    match check {
        ProbeCheck::TcpSocket { port } => connect(port).map(|_| None),
        ProbeCheck::HttpGet { path, port } => {
            let mut stream = connect(port)?;
            let request = format!(
                "GET {path} HTTP/1.1\r\nHost: localhost:{}\r\nUser-Agent: muster-probe\r\nAccept: */*\r\nConnection: close\r\n\r\n",
                number(port)
            );
            let sent =
                stream.set_nonblocking(true).and_then(|()| stream.write_all(request.as_bytes()));
            sent.map_err(|error| error.to_string())?;
            Ok(Some(Running::Http { stream, answer: Vec::new() }))
        }
        ProbeCheck::Exec { command } => {
            *commands += 1;
            job.begin_check(*commands, command);
            Ok(Some(Running::Command { id: *commands, ended: None }))
        }
    }
}

/// Reads the status of an HTTP answer. `None` while it is not there yet.
fn read_status(stream: &mut TcpStream, answer: &mut Vec<u8>) -> Option<Result<(), String>> {
    let mut buffer = [0; ANSWER_BYTES_MAX];
    let at_end = match stream.read(&mut buffer) {
        Ok(count) => {
            answer.extend_from_slice(&buffer[..count]);
            count == 0
        }
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => return None,
        Err(error) if error.kind() == io::ErrorKind::Interrupted => return None,
        Err(error) => return Some(Err(error.to_string())),
    };
    let line = answer.split(|byte| *byte == b'\n').next().unwrap_or_default();
    if line.len() == answer.len() && !at_end && answer.len() < ANSWER_BYTES_MAX {
        return None;
    }
    let text = String::from_utf8_lossy(line);
    let status =
        text.strip_prefix("HTTP/").and_then(|rest| rest.split(' ').nth(1)?.parse::<u16>().ok());
    Some(match status {
        Some(200..=399) => Ok(()),
        Some(status) => Err(format!("answered {status}")),
        None => Err("did not answer with HTTP".to_owned()),
    })
}

#[cfg(test)]
mod tests;
