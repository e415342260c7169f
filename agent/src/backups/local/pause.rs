//! Keeps the volumes of a deployment unchanged while they are copied: their writers are paused, and no job starts.

use std::path::Path;
use std::sync::atomic::Ordering;

use guard::control::{GuardRequest, ask};
use guard::files::boottime_ms;
use guard::pause::{JobPause, PauseError};
use model::{BackupCause, VolumeId, VolumeKey};

use super::capture::{Source, interrupted};
use super::{DiskBackups, of_volume};
use crate::backups::{BackupError, CaptureRequest};
use crate::driver::{GuardPhase, JobState};
use crate::volumes::{archive, claims::ClaimPause, users::User};

/// The hours without another attempt after the first, second and later pauses that were in vain.
const REST_HOURS: [u64; 3] = [1, 48, 168];
/// Pods may stay paused this much longer than the copy may take, so that a slow copy is reported as such.
const PODS_MARGIN_MS: u64 = 5_000;

/// A long pause that has had no result.
pub(super) struct Setback {
    error: BackupError,
    /// The size of the volumes then.
    bytes: u64,
    at_ms: u64,
    /// The number of such pauses directly before it.
    earlier: usize,
}

impl Setback {
    /// The error to repeat, unless another attempt may succeed.
    fn repeated(&self, bytes: u64, now_ms: u64) -> Option<BackupError> {
        let hours = REST_HOURS[self.earlier.min(REST_HOURS.len() - 1)];
        let rests = now_ms.saturating_sub(self.at_ms) < hours * 3_600_000;
        let message = format!(
            "{}; for {hours} h the host tries again only on `muster backup run`",
            self.error
        );
        (rests && bytes > self.bytes / 5 * 4).then(|| BackupError::new(self.error.cause, message))
    }
}

/// Decides before each write whether the copy goes on.
pub(super) type Check<'a> = &'a mut dyn FnMut(u64) -> Result<(), BackupError>;

/// Copies the volumes, and makes a check before each write.
type CopyAll<'a> = &'a mut dyn FnMut(Check<'_>) -> Result<(), BackupError>;

fn ids_of<'a>(sources: &[&'a Source]) -> Vec<&'a VolumeId> {
    sources.iter().map(|source| &source.key.id).collect()
}

fn claims_among(sources: &[&Source]) -> Vec<VolumeKey> {
    let keys = sources.iter().map(|source| &source.key);
    keys.filter(|key| key.id.claim().is_some()).cloned().collect()
}

fn job_name(user: &User) -> String {
    if user.spec.is_task() {
        format!("a task of {}", user.spec.deployment)
    } else {
        format!("job {}", user.key)
    }
}

impl DiskBackups {
    /// Fails if a pause is known to be in vain, before anything is copied for it. Returns the size of the sources.
    pub(super) fn check_may_pause(
        &self,
        request: &CaptureRequest,
        sources: &[&Source],
    ) -> Result<u64, BackupError> {
        let (cluster, mut bytes) = (self.cluster(&request.owner), 0);
        for Source { key, folder, .. } in sources {
            bytes += archive::disk_usage(folder).map_err(|error| of_volume(key, error.into()))?;
        }
        let is_idle =
            self.writers(&cluster, sources)?.is_empty() && claims_among(sources).is_empty();
        if is_idle || request.is_requested {
            return Ok(bytes);
        }
        let setbacks = storage::lock(&self.setbacks);
        let last = setbacks.get(&(cluster, sources.len()));
        last.and_then(|last| last.repeated(bytes, boottime_ms())).map_or(Ok(bytes), Err)
    }

    /// Runs `copy` while nothing changes the sources, which have these bytes. Returns the length of the pause in ms.
    pub(super) fn while_paused(
        &self,
        request: &CaptureRequest,
        (sources, bytes): (&[&Source], u64),
        copy: CopyAll<'_>,
    ) -> Result<u64, BackupError> {
        let cluster = &self.cluster(&request.owner);
        let locks = self.store.start_locks_of(cluster, &ids_of(sources));
        let no_starts = Vec::from_iter(locks.iter().map(|lock| lock.blocking_write()));
        let writers = self.writers(cluster, sources)?;
        let pods = self.pause_pods(sources)?;
        // Pods that cannot be frozen take their time to end.
        let ending_ms = pods.as_ref().map_or(0, |pause| pause.age().as_millis() as u64);
        let since_ms = boottime_ms();
        let is_late = || boottime_ms().saturating_sub(since_ms) >= self.pause_ms_max;
        if writers.is_empty() && pods.is_none() {
            // This copy may take any time, but delays a start no longer than a pause would.
            let starts: u64 = no_starts.iter().map(|count| count.load(Ordering::Relaxed)).sum();
            let mut no_starts = Some(no_starts);
            copy(&mut |_| {
                no_starts.take_if(|_| is_late());
                Ok(())
            })?;
            let counts = locks.iter().map(|lock| lock.blocking_read().load(Ordering::Relaxed));
            if no_starts.is_none() && counts.sum::<u64>() != starts {
                return Err(interrupted("a job has started during the copy"));
            }
            return Ok(0);
        }
        let copied = self.copy_paused(&writers, pods, &is_late, bytes, copy);
        let now_ms = boottime_ms();
        let was_long = now_ms.saturating_sub(since_ms) >= self.pause_ms_max / 3;
        let (mut setbacks, key) = (storage::lock(&self.setbacks), (cluster.clone(), sources.len()));
        match &copied {
            Ok(()) => drop(setbacks.remove(&key)),
            Err(error) if was_long && error.cause != BackupCause::Interrupted => {
                let earlier = setbacks.get(&key).map_or(0, |last| last.earlier + 1);
                let setback = Setback { error: error.clone(), bytes, at_ms: now_ms, earlier };
                setbacks.insert(key, setback);
            }
            Err(_) => {}
        }
        copied.map(|()| ending_ms + now_ms.saturating_sub(since_ms))
    }

    fn pause_pods(&self, sources: &[&Source]) -> Result<Option<Box<dyn ClaimPause>>, BackupError> {
        let (keys, ms_max) = (claims_among(sources), self.pause_ms_max + PODS_MARGIN_MS);
        let Some(first) = keys.first() else { return Ok(None) };
        let pause = self.store.ask_claims(|claims| claims.pause(&keys, ms_max));
        pause.map(Some).map_err(|error| of_volume(first, error))
    }

    /// The jobs and tasks that may change the sources. Fails unless all can be paused.
    fn writers(&self, cluster: &Path, sources: &[&Source]) -> Result<Vec<User>, BackupError> {
        let users = self.store.writers(cluster, &ids_of(sources))?;
        for user in &users {
            let state = ask::<JobState>(&user.dir, GuardRequest::Status).ok();
            match state.filter(|state| state.phase == GuardPhase::Running) {
                Some(state) if state.can_pause => {}
                Some(_) => {
                    let message = format!(
                        "{} cannot be paused, because an earlier release has started it",
                        job_name(user)
                    );
                    return Err(BackupError::new(BackupCause::CannotPause, message));
                }
                None => {
                    return Err(interrupted(format!("{} is starting or stopping", job_name(user))));
                }
            }
        }
        Ok(users)
    }

    fn copy_paused(
        &self,
        writers: &[User],
        pods: Option<Box<dyn ClaimPause>>,
        is_late: &dyn Fn() -> bool,
        bytes: u64,
        copy: CopyAll<'_>,
    ) -> Result<(), BackupError> {
        let ended = |user| interrupted(format!("{} was stopped during the copy", job_name(user)));
        let mut pauses = Vec::new();
        for user in writers {
            pauses.push((
                user,
                JobPause::request(&user.dir, self.pause_ms_max).map_err(|_| ended(user))?,
            ));
        }
        for (user, pause) in &pauses {
            let why = match pause.wait() {
                Ok(()) => continue,
                Err(PauseError::Ended) if !is_late() => return Err(ended(user)),
                Err(PauseError::Ended) => "one of its processes does not stop".to_owned(),
                Err(PauseError::Failed(why)) => why,
            };
            let message = format!("{} cannot be paused: {why}", job_name(user));
            return Err(BackupError::new(BackupCause::CannotPause, message));
        }
        let mut check = |_| match pauses.iter().find(|(_, pause)| !pause.holds()) {
            None if pods.is_none() || !is_late() => Ok(()),
            Some((user, _)) if !is_late() => Err(ended(user)),
            _ => Err(self.too_large(bytes)),
        };
        copy(&mut check).and_then(|()| check(0))?;
        if pods.is_some_and(|pause| !pause.holds()) {
            return Err(interrupted("a pod has started during the copy"));
        }
        Ok(())
    }

    pub(super) fn too_large(&self, bytes: u64) -> BackupError {
        let (size, seconds) = (bytes.div_ceil(1 << 20), self.pause_ms_max.div_ceil(1_000));
        let message = format!(
            "the changes in {size} MiB of volumes cannot be copied within a pause of {seconds} s"
        );
        BackupError::new(BackupCause::PauseTooLong, message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_that_was_in_vain_is_repeated_ever_later_or_with_less_data() {
        let is_tried = |earlier, bytes, hours: u64| {
            let error = BackupError::new(BackupCause::PauseTooLong, "too large");
            let setback = Setback { error, bytes: 1_000, at_ms: 5, earlier };
            setback.repeated(bytes, 5 + hours * 3_600_000).is_none()
        };
        assert!(!is_tried(0, 1_000, 0) && !is_tried(0, 900, 0) && is_tried(0, 800, 0));
        assert!(is_tried(0, 1_000, 1) && !is_tried(1, 1_000, 24) && is_tried(1, 1_000, 48));
        assert!(!is_tried(9, 2_000, 167) && is_tried(9, 2_000, 168));
    }
}
