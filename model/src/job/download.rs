//! Downloads as a phase of their own. No progress deadline runs while bytes arrive.
//!
//! The host judges whether they do: it reports a [`Download`] for as long as that is so, and an error instead once the
//! download has stalled. The deadline begins anew with the first report without one.

use crate::{
    Contact, CurrentState, DeploymentCluster, DeploymentState, Job, JobKey, Name, Phase, State,
    TaskKey, TaskOwner, TaskState, TaskTarget, Timestamp,
    job::counts::worst_error,
    limits::{DOWNLOAD_ABSENCE_MS, DOWNLOAD_BREAK_MS, RETRY_ATTEMPTS},
    state::index::DeploymentClusterKey,
};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The figures of a download, as its host last reported them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Download {
    /// Bytes that the host has.
    pub received_bytes: u64,
    /// Bytes that it needs; 0 while that is unknown.
    pub total_bytes: u64,
    /// The recent rate.
    pub bytes_per_second: u64,
}

impl Download {
    /// The time that the rest takes at this rate, if that is known.
    pub fn seconds_left(&self) -> Option<u64> {
        let rest = self.total_bytes.checked_sub(self.received_bytes)?;
        (self.bytes_per_second > 0).then(|| rest.div_ceil(self.bytes_per_second))
    }

    /// The bytes alone, as in `1.5MiB of 8MiB`.
    pub fn amount(&self) -> String {
        let size = |bytes| in_units(bytes, 1_024, ["B", "KiB", "MiB", "GiB"]);
        match self.total_bytes {
            0 => size(self.received_bytes),
            total => format!("{} of {}", size(self.received_bytes), size(total)),
        }
    }
}

/// As in `1.5MiB of 8MiB at 256kbit/s, 4m left`.
impl fmt::Display for Download {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.bytes_per_second == 0 {
            return write!(f, "{}, waiting for data", self.amount());
        }
        let bits = self.bytes_per_second.saturating_mul(8);
        write!(
            f,
            "{} at {}/s",
            self.amount(),
            in_units(bits, 1_000, ["bit", "kbit", "Mbit", "Gbit"])
        )?;
        match self.seconds_left() {
            None => Ok(()),
            Some(seconds @ ..120) => write!(f, ", {seconds}s left"),
            Some(seconds @ 120..7_200) => write!(f, ", {}m left", (seconds + 30) / 60),
            Some(seconds) => write!(f, ", {}h left", seconds.saturating_add(1_800) / 3_600),
        }
    }
}

/// A number in the largest of the units, each `step` times the one before. Below 100 it keeps its tenths.
fn in_units(number: u64, step: u64, units: [&str; 4]) -> String {
    let sizes = (0..).map(|power| step.pow(power));
    let fitting = units.into_iter().zip(sizes).take_while(|(_, size)| *size <= number);
    let (unit, size) = fitting.last().unwrap_or((units[0], 1));
    match (number / size, number % size * 10 / size) {
        (whole @ ..100, tenths @ 1..) => format!("{whole}.{tenths}{unit}"),
        (whole, _) => format!("{whole}{unit}"),
    }
}

impl Job {
    /// The download for its present order, with its host. One that keeps failing does not count, because it would
    /// put off the deadline for ever.
    pub fn download(&self) -> Option<(&Name, &Download)> {
        self.hopeful_reports()
            .find_map(|(host, current)| Some((host, current.download.as_deref()?)))
    }

    /// The host at which its progress deadline does not run: it downloads, or a busy application defers the order.
    pub(crate) fn slow_host(&self) -> Option<&Name> {
        self.download().map(|(host, _)| host).or_else(|| Some(self.deferral()?.0))
    }

    /// The reports about its present orders, unless they keep failing.
    fn hopeful_reports(&self) -> impl Iterator<Item = (&Name, &CurrentState)> {
        self.placements.iter().filter(|copy| copy.scheduled.active).filter_map(|copy| {
            let current = copy.current.as_ref()?;
            let attempts = current.error.as_ref().map_or(0, |error| error.attempt);
            (current.order == copy.scheduled.revision && attempts < RETRY_ATTEMPTS)
                .then_some((&copy.host, current))
        })
    }
}

impl TaskTarget {
    /// The download that its next run waits for, with its host.
    pub(crate) fn present_download(&self) -> Option<(&Name, &Download)> {
        self.host
            .as_ref()
            .zip(self.download.as_deref())
            .filter(|_| self.state == TaskState::Pending)
    }
}

impl State {
    /// The tasks, migrations and databases of a cluster that have not ended.
    pub(crate) fn live_targets(
        &self,
        tenant: &Name,
        cluster: &Name,
    ) -> impl Iterator<Item = (&TaskKey, &TaskTarget)> + use<'_> {
        let keys = self.index.tasks.live.get(&(tenant.clone(), cluster.clone()));
        keys.into_iter().flatten().filter_map(|key| Some((key, self.tasks.get(key)?)))
    }

    /// The download of a deployment's jobs and migrations on a cluster that will end last.
    pub fn download_on(&self, (tenant, name, cluster): &DeploymentClusterKey) -> Option<Download> {
        let jobs = self.jobs_of_deployment_cluster(tenant, name, cluster);
        let migrations = self
            .live_targets(tenant, cluster)
            .filter(|(key, _)| matches!(&key.owner, TaskOwner::Deployment(own) if own == name));
        (jobs.filter_map(|(_, job)| job.download()))
            .chain(migrations.filter_map(|(_, row)| row.present_download()))
            .map(|(_, download)| *download)
            .max_by_key(Download::seconds_left)
    }

    /// The status text of a deployment on a cluster, with its download or deferral. The stored text lacks the figures, so that a
    /// report changes only the row of its job.
    pub fn with_download(
        &self,
        at: &DeploymentClusterKey,
        part: &DeploymentCluster,
        text: String,
    ) -> String {
        let is_open = !matches!(part.state, DeploymentState::Running | DeploymentState::Unknown);
        let wait = || match self.download_on(at) {
            Some(download) => Some(format!("downloading {download}")),
            None => self.deferral_on(at).map(str::to_owned),
        };
        match is_open.then(wait).flatten() {
            Some(wait) => format!("{wait}; {text}"),
            None => text,
        }
    }

    /// Whether a job of a deployment on a cluster was downloading when its host was lost, and that was only just now.
    pub(crate) fn has_download_break(
        &self,
        (tenant, name, cluster): &DeploymentClusterKey,
        now: Timestamp,
    ) -> bool {
        let jobs = self.jobs_of_deployment_cluster(tenant, name, cluster);
        jobs.filter_map(|(_, job)| self.download_broken_at(tenant, job))
            .any(|since| now.since_ms(since) < DOWNLOAD_BREAK_MS)
    }

    /// The time at which a job's host was lost during its download. The link may break before the first figures.
    pub(crate) fn download_broken_at(&self, tenant: &Name, job: &Job) -> Option<Timestamp> {
        if self.is_before(16) {
            return None;
        }
        job.hopeful_reports()
            .filter(|(_, current)| {
                // A download that has stalled has an error instead of figures.
                current.download.is_some()
                    || current.phase == Phase::Downloading && current.error.is_none()
            })
            .find_map(|(host, _)| match self.host(tenant, host)?.contact {
                Contact::Lost { since, .. } => Some(since),
                Contact::Connected { .. } | Contact::Never => None,
            })
    }

    /// Whether a deployment on a cluster may have to wait for a download there.
    pub(crate) fn downloads_for(
        &self,
        (tenant, name, cluster): (&Name, &Name, &Name),
        now: Timestamp,
    ) -> bool {
        let jobs = self.jobs_in(tenant, cluster);
        let jobs = jobs.filter_map(|(key, job)| Some((Some(&key.deployment), job.slow_host()?)));
        let tasks = self.live_targets(tenant, cluster);
        let tasks = tasks.filter_map(|(_, row)| Some((None, row.present_download()?.0)));
        jobs.chain(tasks).any(|(source, host)| {
            self.may_download(tenant, host, now) && self.may_wait_for(tenant, name, source)
        })
    }

    /// Whether a deployment may need the jobs of the deployment `source`, or else a task. Only one with migrations,
    /// databases, tasks or required deployments needs others.
    pub(crate) fn may_wait_for(&self, tenant: &Name, name: &Name, source: Option<&Name>) -> bool {
        source == Some(name)
            || self.deployment(tenant, name).is_some_and(|row| self.has_preconditions(tenant, row))
    }

    /// Whether a job downloads or is deferred, or waits for others that may.
    pub fn waits_for_download(&self, key: &JobKey, job: &Job, now: Timestamp) -> bool {
        let broken_at = self.download_broken_at(&key.tenant, job);
        job.slow_host().is_some_and(|host| self.may_download(&key.tenant, host, now))
            || broken_at.is_some_and(|since| now.since_ms(since) < DOWNLOAD_ABSENCE_MS)
            || self.starts_after_others(key, job)
                && self.downloads_for((&key.tenant, &key.deployment, &key.cluster), now)
    }

    /// Whether a job waits for its group, another application, a required deployment, a database or a migration.
    pub(crate) fn starts_after_others(&self, key: &JobKey, job: &Job) -> bool {
        if !job.placements.is_empty() {
            return worst_error(job).is_some_and(|error| error.reason == WAITING);
        }
        job.active
            && (self.start_hold(key, &job.workload).is_some()
                || self.may_succeed_busy_job(key, &job.workload))
    }

    /// Whether the last report of a host about a download still counts. A break of its link does not end the phase.
    fn may_download(&self, tenant: &Name, host: &Name, now: Timestamp) -> bool {
        self.host(tenant, host).is_some_and(|row| match row.contact {
            Contact::Connected { .. } => true,
            Contact::Lost { since, .. } => now.since_ms(since) < DOWNLOAD_ABSENCE_MS,
            Contact::Never => false,
        })
    }
}

/// The reason of a copy that waits for another one on its host.
const WAITING: &str = "WAITING";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_has_bytes_rate_and_time_left_as_far_as_they_are_known() {
        for ((received_bytes, total_bytes, bytes_per_second), text) in [
            ((3 << 19, 8 << 20, 32_000), "1.5MiB of 8MiB at 256kbit/s, 4m left"),
            ((900, 2_048, 100), "900B of 2KiB at 800bit/s, 12s left"),
            ((0, 3 << 30, 312_500), "0B of 3GiB at 2.5Mbit/s, 3h left"),
            ((4_096, 0, 1_000), "4KiB at 8kbit/s"),
            ((0, 0, 0), "0B, waiting for data"),
            ((0, u64::MAX, 1), "0B of 17179869183GiB at 8bit/s, 5124095576030431h left"),
        ] {
            assert_eq!(
                Download { received_bytes, total_bytes, bytes_per_second }.to_string(),
                text
            );
        }
    }
}
