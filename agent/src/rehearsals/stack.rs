//! Runs the units of a rehearsal under the scratch driver, and its check command.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use guard::network::{Member, OrderedMembers};
use identity::Mask;
use model::limits::TASK_OUTPUT_MAX_BYTES;
use model::retry::Backoff;
use model::{BackupCause, Name, RehearsalCheck, RestartPolicy};
use storage::{Disk, with_causes};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::{Instant, sleep, timeout};

use super::units::{STABLE, State, Unit, with_needs};
use crate::backups::{BackupError, Outcome};
use crate::driver::{
    Cause, CommandSpec, Driver, DriverError, ExitReason, GuardPhase, JobCommand, JobExit, JobId,
    JobSpec, SecretVariable,
};
use crate::drivers::guarded::GuardedDriver;
use crate::executor::{Executor, id_of};
use crate::host::naming::DataFolder;
use crate::logs::last_output;

const POLL: Duration = Duration::from_millis(200);
/// A job fails with this many crashes while no other is coming up.
const STRIKES_MAX: u32 = 3;
const RESTART: Backoff = Backoff::from_millis(1_000, 5_000);

/// The reason why a rehearsal has not passed.
#[derive(Clone, Debug)]
pub(super) struct Flaw {
    /// Whether it says nothing about the version or the backup.
    pub(super) is_of_host: bool,
    pub(super) message: String,
    pub(super) output: String,
}

impl Flaw {
    pub(super) fn of_host(message: impl Into<String>) -> Self {
        Self { is_of_host: true, message: message.into(), output: String::new() }
    }

    /// A failure, with the end of this masked output.
    pub(super) fn new(message: String, output: &[u8]) -> Self {
        let text = String::from_utf8_lossy(output);
        let start = text.ceil_char_boundary(text.len().saturating_sub(TASK_OUTPUT_MAX_BYTES));
        Self { is_of_host: false, message, output: text[start..].to_owned() }
    }
}

/// All that the start of a unit needs.
pub(super) struct Launch {
    id: JobId,
    spec: JobSpec,
    secrets: Vec<SecretVariable>,
    mask: Mask,
}

impl Launch {
    /// Downloads the images of a unit, and finds its secrets. Its data lies below `root`.
    pub(super) async fn of<D: Disk>(
        executor: &Executor<D>,
        unit: &Unit,
        root: &Path,
    ) -> Result<Self, String> {
        let (workload, id) = (&unit.workload, id_of(&unit.key).map_err(|failure| failure.text)?);
        for image in Vec::from_iter(crate::agent_state::needed_by(workload)) {
            executor.fetch(image).await.map_err(|failure| failure.text)?;
        }
        let data_dir = DataFolder { key: unit.job.clone(), deployment: None }.path(root);
        let spec = executor.rehearsed_spec(&unit.key, data_dir, workload).await;
        let spec = spec.map_err(|failure| failure.text)?;
        let secrets = executor.secrets(workload).await.map_err(|error| with_causes(&error))?;
        let mask = executor.secrets.mask_for(workload, &*executor.images).await;
        Ok(Self { id, spec, secrets, mask: mask.ok_or("its secrets have just changed")? })
    }

    fn masked(&self, text: &str) -> Vec<u8> {
        let mut mask = self.mask.clone();
        [mask.push(text.as_bytes()), mask.finish()].concat()
    }
}

pub(super) struct Stack {
    pub(super) driver: Arc<GuardedDriver>,
    pub(super) units: Vec<Unit>,
    /// One for each unit.
    pub(super) launches: Vec<Launch>,
}

impl Stack {
    /// Gives all jobs their names before the first one starts.
    pub(super) async fn announce(&self) -> Result<(), DriverError> {
        let mut members = OrderedMembers::new();
        for Launch { spec, .. } in self.launches.iter().filter(|own| !own.spec.is_task()) {
            let place = (spec.tenant.as_str(), spec.deployment.as_str());
            let found = Member::of(place, (spec.app.as_str(), spec.slot.as_str()), &spec.process);
            if let Some((network, member)) = found {
                members.entry(network).or_default().push(member);
            }
        }
        self.driver.write_network_members(members).await
    }

    /// Runs the units at these positions until all have settled.
    pub(super) async fn settle(&mut self, chosen: &[usize]) -> Result<(), Flaw> {
        let (mut well_at, mut strikes) = (BTreeMap::new(), vec![0; self.units.len()]);
        // It would be in vain to wait for units that are not chosen.
        let first = self.units.first().filter(|_| chosen.len() == self.units.len());
        let patience = first.map_or(Duration::ZERO, |unit| unit.limit / 2);
        let mut patient_until = Instant::now() + patience;
        loop {
            for &at in chosen {
                let now = Instant::now();
                if self.units[at].may_start(&self.units, now, now < patient_until) {
                    if self.units[at].state == State::Waiting {
                        patient_until = now + patience;
                    }
                    self.start(at).await?;
                }
                if matches!(self.units[at].state, State::Waiting | State::Completed) {
                    continue;
                }
                let detail = self.observe(at, &mut strikes[at]).await?;
                let (unit, since) = (&self.units[at], well_at.entry(at).or_insert(now));
                let is_proving = matches!(unit.state, State::Ready(_)) && !unit.must_complete;
                let limit = if is_proving { unit.limit + STABLE } else { unit.limit };
                if unit.is_settled(now) {
                    *since = now;
                } else if now - *since > limit {
                    let goal = if unit.must_complete { "complete" } else { "become healthy" };
                    let what = format!("did not {goal} within {:?}", unit.limit);
                    return Err(self.flaw(at, &what, &detail).await);
                }
            }
            if chosen.iter().all(|at| self.units[*at].is_settled(Instant::now())) {
                return Ok(());
            }
            sleep(POLL).await;
        }
    }

    async fn start(&mut self, at: usize) -> Result<(), Flaw> {
        let Launch { id, spec, secrets, .. } = &self.launches[at];
        let started = match self.driver.prepare(id, spec.clone()).await {
            Ok(()) => self.driver.start(id, secrets).await.map(drop),
            Err(error) => Err(error),
        };
        self.driver.lower_weight();
        let Err(error) = started else {
            self.units[at].state = State::Unready;
            return Ok(());
        };
        // A busy host has delayed the start, so the next round repeats it.
        if error.cause() == Cause::Lease {
            return Ok(());
        }
        let why = self.launches[at].masked(&with_causes(&error));
        let what = format!("cannot start: {}", String::from_utf8_lossy(&why));
        let flaw = self.flaw(at, &what, "").await;
        Err(Flaw { is_of_host: error.is_transient(), ..flaw })
    }

    /// Updates the state of a unit that has started. Returns the reason why it is not ready.
    async fn observe(&mut self, at: usize, strikes: &mut u32) -> Result<String, Flaw> {
        if matches!(self.units[at].state, State::Down(_)) {
            return Ok(String::new());
        }
        let Ok(found) = self.driver.probe(&self.launches[at].id).await else {
            self.units[at].state = State::Unready;
            return Ok("its guard does not answer".to_owned());
        };
        let (now, unit) = (Instant::now(), &self.units[at]);
        let policy = *unit.workload.process.restart;
        let is_up = found.phase == GuardPhase::Running && found.unready.is_none();
        let state = match (&found.exit, unit.state) {
            (None, State::Ready(since)) if is_up => State::Ready(since),
            (None, _) if is_up => State::Ready(now),
            (None, _) => State::Unready,
            (Some(JobExit { reason: ExitReason::Completed, .. }), _)
                if policy != RestartPolicy::Always && found.unready.is_none() =>
            {
                State::Completed
            }
            (Some(exit), _) => {
                let (what, is_of_host) = describe(exit, unit);
                let pause = RESTART.pause(unit.crashes);
                self.units[at].crashes += 1;
                *strikes += u32::from(!self.units.iter().any(|other| other.is_coming_up(now)));
                if is_of_host || policy == RestartPolicy::Never || *strikes >= STRIKES_MAX {
                    return Err(Flaw { is_of_host, ..self.flaw(at, &what, &exit.message).await });
                }
                State::Down(now + pause)
            }
        };
        self.units[at].state = state;
        Ok(found.unready.unwrap_or_default())
    }

    /// The failure of a unit. `detail` may quote the job, so it follows the output.
    async fn flaw(&self, at: usize, what: &str, detail: &str) -> Flaw {
        let (launch, driver): (_, Arc<dyn Driver>) = (&self.launches[at], self.driver.clone());
        let read = last_output(&driver, &launch.id, launch.mask.clone(), TASK_OUTPUT_MAX_BYTES);
        let mut output = Box::pin(read).await.0;
        if !detail.is_empty() {
            output.extend(launch.masked(&format!("muster: {detail}\n")));
        }
        Flaw::new(format!("{} {what}", self.units[at].name), &output)
    }

    /// The first job of an application.
    pub(super) fn position(&self, application: &Name) -> Option<usize> {
        self.units.iter().position(|unit| unit.job.application == *application)
    }

    /// Starts a server without its clients, and then runs the `load` of its dump.
    pub(super) async fn load(&mut self, server: &Name, load: Outcome<'_, ()>) -> Result<(), Flaw> {
        let left_out = || Flaw::of_host(format!("the dump is of {server}, which is left out"));
        let (at, first) =
            (self.position(server).ok_or_else(left_out)?, with_needs(&self.units, server));
        self.settle(&first).await?;
        if let Err(BackupError { cause, message }) = load.await {
            let output = self.launches[at].masked(&message);
            let flaw = Flaw::new(format!("{server} could not load the dump"), &output);
            let is_of_host = !matches!(cause, BackupCause::Command | BackupCause::NotRunning);
            return Err(Flaw { is_of_host, ..flaw });
        }
        // They have to stay healthy with the data.
        for unit in self.units.iter_mut().filter(|unit| matches!(unit.state, State::Ready(_))) {
            unit.state = State::Unready;
        }
        Ok(())
    }

    /// Runs the check command. Returns its line in the result.
    pub(super) async fn check(&self, check: Option<&RehearsalCheck>) -> Result<String, Flaw> {
        let Some(RehearsalCheck { application, command }) = check else {
            return Ok("no check command".to_owned());
        };
        let Some(at) = self.position(application) else {
            return Ok(format!("check command not run: {application} is not rehearsed here"));
        };
        let (Launch { id, mask, .. }, limit) = (&self.launches[at], self.units[at].limit);
        let command = CommandSpec { command: command.clone(), user: String::new() };
        let failed = |what: String, output: &[u8]| {
            Flaw::new(format!("the check command in {application} {what}"), output)
        };
        let started = self.driver.exec(id, &command, None).await;
        let JobCommand { mut process, input, outputs, .. } =
            started.map_err(|error| failed(format!("cannot start: {error}"), b""))?;
        drop(input);
        let tails = Vec::from_iter(outputs.into_iter().map(|(_, from)| tail(from, mask.clone())));
        let ended = timeout(limit, join(join_all(tails), process.wait())).await;
        let (tails, status) =
            ended.map_err(|_| failed(format!("took more than {limit:?}"), b""))?;
        match status.ok().and_then(|status| status.code()) {
            Some(0) => Ok(format!("{application}: check command passed")),
            Some(code) => Err(failed(format!("ended with code {code}"), &tails.concat())),
            None => Err(failed("was killed".to_owned(), &tails.concat())),
        }
    }
}

/// The end of a unit in words, and whether the host is its cause.
fn describe(exit: &JobExit, unit: &Unit) -> (String, bool) {
    match (exit.reason, exit.code) {
        (ExitReason::Oom, _) => {
            ("ran out of memory".to_owned(), unit.workload.limits.memory_bytes == 0)
        }
        (ExitReason::Stopped | ExitReason::LeaseExpired | ExitReason::GuardLost, _) => {
            ("was ended by its host".to_owned(), true)
        }
        (ExitReason::Unhealthy, _) => ("failed its health check".to_owned(), false),
        (_, Some(code)) => (format!("ended with code {code}"), false),
        (_, None) => ("was ended by a signal".to_owned(), false),
    }
}

/// The masked end of a stream.
async fn tail(mut from: Box<dyn AsyncRead + Send + Unpin>, mut mask: Mask) -> Vec<u8> {
    let (mut kept, mut part) = (Vec::new(), vec![0; 16 << 10]);
    while let Ok(count @ 1..) = from.read(&mut part).await {
        kept.extend(mask.push(&part[..count]));
        kept.drain(..kept.len().saturating_sub(TASK_OUTPUT_MAX_BYTES));
    }
    [kept, mask.finish()].concat()
}
