//! Lists, inspects and stops jobs on the host itself, without a link.
//!
//! It reads the job folders and asks the guards, like the agent does, and works without a running
//! agent. The agent's state does not change: a running agent starts a stopped job again.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::thread;

use guard::control::{GuardRequest, ask};
use guard::files;
use guard::is_guarded;
use guard::spec::JobSpec;
use guard::state::{ExitReason, GuardPhase, JobState};

use crate::reconcile::reason;

/// A job on this host.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct LocalJob {
    /// Name of its folder.
    pub name: String,
    /// Its specification.
    pub spec: JobSpec,
    /// The guard's answer, or the last state that it wrote.
    pub state: JobState,
    /// Whether its guard is alive.
    pub guarded: bool,
}

impl LocalJob {
    /// Why the job does not run; `None` if it does.
    pub fn detail(&self) -> Option<String> {
        let exit = match &self.state.exit {
            _ if self.guarded => return None,
            Some(exit) => exit,
            None => return Some("not started yet".to_owned()),
        };
        let next = match exit.reason {
            ExitReason::LeaseExpired => {
                "; it starts again when the agent reconnects to the control plane"
            }
            _ => "",
        };
        Some(format!("{}: {}{next}", reason(exit.reason), exit.message))
    }
}

/// Reasons for a failed command.
#[derive(Debug, thiserror::Error)]
pub enum LocalError {
    /// A folder could not be read.
    #[error("could not read {}", path.display())]
    Read {
        /// The folder.
        path: PathBuf,
        /// The system's error.
        #[source]
        source: io::Error,
    },
    /// The folder does not belong to an agent.
    #[error("no agent has run in {}", path.display())]
    Foreign {
        /// The folder.
        path: PathBuf,
    },
    /// No job has this name.
    #[error("this host has no job {name}")]
    Unknown {
        /// The requested name.
        name: String,
    },
    /// The guard did not stop the job.
    #[error("could not stop {name}")]
    Stop {
        /// The job.
        name: String,
        /// The system's error.
        #[source]
        source: io::Error,
    },
}

/// All jobs below the agent's data folder, by name. Skips folders without a specification.
///
/// # Errors
/// [`LocalError::Read`], and [`LocalError::Foreign`] if the folder does not belong to an agent.
pub fn list(data: &Path) -> Result<Vec<LocalJob>, LocalError> {
    let jobs = data.join("jobs");
    let failed = |source| LocalError::Read { path: jobs.clone(), source };
    let mut names = Vec::new();
    match fs::read_dir(&jobs) {
        Ok(entries) => {
            for entry in entries {
                names.extend(entry.map_err(failed)?.file_name().into_string());
            }
        }
        // An agent creates `jobs` before its first job.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(LocalError::Foreign { path: data.to_owned() });
        }
        Err(error) => return Err(failed(error)),
    }
    names.sort_unstable();
    Ok(names.into_iter().filter_map(|name| look(&jobs.join(&name), name)).collect())
}

/// One job, by its folder's name or a unique prefix of it.
///
/// # Errors
/// [`LocalError::Unknown`], and those of [`list`].
pub fn inspect(data: &Path, name: &str) -> Result<LocalJob, LocalError> {
    let all = list(data)?;
    let mut fitting: Vec<_> = all.into_iter().filter(|job| job.name.starts_with(name)).collect();
    if let Some(exact) = fitting.iter().position(|job| job.name == name) {
        return Ok(fitting.swap_remove(exact));
    }
    match (fitting.pop(), fitting.is_empty()) {
        (Some(job), true) => Ok(job),
        _ => Err(LocalError::Unknown { name: name.to_owned() }),
    }
}

/// Stops one job, and kills it after its grace period. Returns when all its processes have ended. A
/// running agent starts the job again.
///
/// # Errors
/// See [`LocalError`].
pub fn stop(data: &Path, name: &str) -> Result<LocalJob, LocalError> {
    let job = inspect(data, name)?;
    if job.guarded {
        ask_to_stop(data, &job)?;
    }
    inspect(data, &job.name)
}

fn ask_to_stop(data: &Path, job: &LocalJob) -> Result<(), LocalError> {
    let dir = data.join("jobs").join(&job.name);
    match ask::<JobState>(&dir, GuardRequest::Stop { grace_ms: job.spec.stop_grace_ms }) {
        Err(source) if is_guarded(&dir).unwrap_or(true) => {
            Err(LocalError::Stop { name: job.name.clone(), source })
        }
        // It may have ended by itself meanwhile.
        _ => Ok(()),
    }
}

/// Stops all jobs like [`stop`], each as soon as those that depend on it have ended. Returns the number of jobs that
/// were running.
///
/// # Errors
/// The first failure. The other jobs are stopped anyway.
pub fn stop_all(data: &Path) -> Result<usize, LocalError> {
    in_stop_order(&list(data)?, &|job| ask_to_stop(data, job))
}

fn in_stop_order(
    jobs: &[LocalJob],
    stop: &(dyn Fn(&LocalJob) -> Result<(), LocalError> + Sync),
) -> Result<usize, LocalError> {
    let running = jobs.iter().filter(|job| job.guarded);
    let mut stops: Vec<(&LocalJob, BTreeSet<&str>, OnceLock<_>)> =
        running.map(|job| (job, needs(jobs, job), OnceLock::new())).collect();
    // A job needs more than its dependency does, unless they depend on each other, as jobs of two versions may.
    stops.sort_by_key(|(_, needed, _)| Reverse(needed.len()));
    thread::scope(|scope| {
        let all = &stops;
        for (job, needed, result) in all {
            let work = move || {
                for (other, theirs, ended) in all {
                    if other.spec.deployment == job.spec.deployment
                        && theirs.len() > needed.len()
                        && theirs.contains(job.spec.app.as_str())
                    {
                        _ = ended.wait();
                    }
                }
                _ = result.set(stop(job));
            };
            if thread::Builder::new().spawn_scoped(scope, work).is_err() {
                work();
            }
        }
    });
    let count = stops.len();
    stops.into_iter().try_for_each(|(_, _, result)| result.into_inner().unwrap_or(Ok(())))?;
    Ok(count)
}

/// A job's application and those that it depends on, also through jobs that have ended.
fn needs<'a>(jobs: &'a [LocalJob], job: &'a LocalJob) -> BTreeSet<&'a str> {
    let (mut all, mut open) = (BTreeSet::new(), vec![job.spec.app.as_str()]);
    while let Some(app) = open.pop() {
        if all.insert(app) {
            let specs = jobs.iter().map(|other| &other.spec);
            for spec in specs.filter(|own| own.deployment == job.spec.deployment && own.app == app)
            {
                open.extend(spec.process.depends_on.keys().map(|name| name.as_str()));
            }
        }
    }
    all
}

/// Job names and process ids of all live guards.
///
/// # Errors
/// Those of [`list`].
pub fn guard_pids(data: &Path) -> Result<Vec<(String, u32)>, LocalError> {
    let alive = list(data)?.into_iter().filter(|job| job.guarded);
    Ok(alive.map(|job| (job.name, job.state.guard_pid)).collect())
}

/// Reads a job's folder and asks its guard.
fn look(dir: &Path, name: String) -> Option<LocalJob> {
    let spec: JobSpec = files::read_json(&dir.join(files::SPEC)).ok()?;
    let guarded = is_guarded(dir).unwrap_or(false);
    let left = || files::read_json::<JobState>(&dir.join(files::STATE)).ok();
    let state = if guarded {
        ask(dir, GuardRequest::Status).ok().or_else(left)
    } else {
        left().map(|state| match state.phase {
            GuardPhase::Prepared | GuardPhase::Exited => state,
            GuardPhase::Starting | GuardPhase::Running | GuardPhase::Stopping => {
                state.guard_lost("the job's guard died and took the job with it")
            }
        })
    };
    Some(LocalJob { name, spec, state: state.unwrap_or_else(JobState::prepared), guarded })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(app: &str, needed: &str) -> LocalJob {
        let mut spec = crate::driver::conformance::spec(app, 1);
        let needed = model::Name::new(needed).unwrap();
        spec.process.depends_on.insert(needed, model::StartCondition::Started);
        LocalJob { name: app.to_owned(), spec, state: JobState::prepared(), guarded: true }
    }

    #[test]
    fn dependencies_stop_last_also_after_a_failure() {
        let ended = LocalJob { guarded: false, ..job("migrate", "db") };
        let jobs = [job("db", "gone"), job("api", "migrate"), ended, job("web", "api")];
        let order = std::sync::Mutex::new(Vec::new());
        let result = in_stop_order(&jobs, &|job| {
            order.lock().unwrap().push(job.name.clone());
            Err(LocalError::Unknown { name: job.name.clone() })
        });
        assert!(result.is_err());
        assert_eq!(order.into_inner().unwrap(), ["web", "api", "db"]);
    }

    #[test]
    fn independent_and_mutually_dependent_jobs_stop_together() {
        let jobs = [job("one", "two"), job("two", "one"), job("web", "gone")];
        let together = std::sync::Barrier::new(jobs.len());
        let result = in_stop_order(&jobs, &|_| {
            together.wait();
            Ok(())
        });
        assert_eq!(result.unwrap(), 3);
    }

    #[test]
    fn foreign_folder_is_rejected_and_empty_one_accepted() {
        let root = tempfile::tempdir().unwrap();
        for folder in [root.path().join("nope"), root.path().to_owned()] {
            assert!(matches!(list(&folder), Err(LocalError::Foreign { .. })));
        }
        fs::create_dir(root.path().join("jobs")).unwrap();
        assert!(list(root.path()).unwrap().is_empty());
    }
}
