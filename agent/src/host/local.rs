//! Lists, inspects and stops jobs on the host itself, without a link.
//!
//! It reads the job folders and asks the guards, like the agent does, and works without a running
//! agent. The agent's state does not change: a running agent starts a stopped job again.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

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
        let dir = data.join("jobs").join(&job.name);
        let stopped =
            ask::<JobState>(&dir, GuardRequest::Stop { grace_ms: job.spec.stop_grace_ms });
        stopped.map_err(|source| LocalError::Stop { name: job.name.clone(), source })?;
    }
    inspect(data, &job.name)
}

/// Stops all jobs like [`stop`], each after those that depend on it. Returns the number of jobs that were running.
///
/// # Errors
/// The first failure. The other jobs are stopped anyway.
pub fn stop_all(data: &Path) -> Result<usize, LocalError> {
    let mut first = Ok(());
    let mut count = 0;
    for job in in_stop_order(list(data)?).into_iter().filter(|job| job.guarded) {
        count += 1;
        if let Err(error) = stop(data, &job.name) {
            first = first.and(Err(error));
        }
    }
    first.map(|()| count)
}

fn in_stop_order(mut jobs: Vec<LocalJob>) -> Vec<LocalJob> {
    let needs = |own: &JobSpec, other: &JobSpec| {
        own.deployment == other.deployment
            && own.process.depends_on.keys().any(|name| name.as_str() == other.app)
    };
    let mut ordered = Vec::new();
    while !jobs.is_empty() {
        let is_free = |job: &LocalJob| !jobs.iter().any(|other| needs(&other.spec, &job.spec));
        // Jobs of two versions may depend on each other.
        let next = jobs.iter().position(is_free).unwrap_or(0);
        ordered.push(jobs.remove(next));
    }
    ordered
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

    #[test]
    fn dependencies_stop_last() {
        let job = |app: &str, needed: &str| {
            let mut spec = crate::driver::fake::tests::spec(app, 1);
            let needed = model::Name::new(needed).unwrap();
            spec.process.depends_on.insert(needed, model::StartCondition::Started);
            LocalJob { name: app.to_owned(), spec, state: JobState::prepared(), guarded: true }
        };
        let ordered = in_stop_order(vec![job("api", "db"), job("db", "gone"), job("web", "api")]);
        assert!(ordered.iter().map(|job| job.name.as_str()).eq(["web", "api", "db"]));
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
