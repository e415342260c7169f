//! Passes the host's lease on to the guards of `stop` jobs.
//!
//! It goes over their sockets, which spares the disk. The lease file is written only for a guard that does not confirm
//! it: one that starts, hangs, or is of the first release. A guard takes the later of both, so an old file does no harm.

use std::collections::BTreeMap;

use futures::future::join_all;
use guard::control::GuardRequest;
use guard::files::{self, LeaseFile};
use guard::spec::OnDisconnect;

use super::{GuardedDriver, blocking};
use crate::driver::{DriverError, JobId, JobSpec};

/// The main loop waits this long for a guard, in ms. A slower one still finds the request.
const CONFIRM_MS: u64 = 250;

/// The lease and its receivers. Times are in ms of `CLOCK_BOOTTIME`.
#[derive(Default)]
pub(super) struct HostLease {
    deadline_ms: u64,
    /// The `stop` jobs, each with the time until which a new guard may still appear.
    jobs: BTreeMap<JobId, u64>,
    /// Whether `jobs` includes those of earlier agents.
    is_complete: bool,
}

impl GuardedDriver {
    pub(super) async fn renew_lease(&self, deadline_ms: u64) -> Result<(), DriverError> {
        let mut lease = self.lease.lock().await;
        let deadline_ms = lease.deadline_ms.max(deadline_ms);
        lease.deadline_ms = deadline_ms;
        if !lease.is_complete
            && let Ok(names) = self.names().await
        {
            for job in names {
                // A job with a damaged specification may be a `stop` job.
                let rule = self.spec(&job).await.ok().map(|spec| spec.on_disconnect);
                if rule.is_none_or(|rule| rule == OnDisconnect::Stop) {
                    lease.jobs.entry(job).or_default();
                }
            }
            lease.is_complete = true;
        }
        lease.jobs.retain(|job, _| self.dir(job).try_exists().unwrap_or(true));
        let mut sent = Vec::new();
        for (job, appears_by_ms) in &lease.jobs {
            sent.push(self.send_lease(job, *appears_by_ms, deadline_ms));
        }
        let needs_file = join_all(sent).await.contains(&false);
        if needs_file || !lease.is_complete { self.write_lease(deadline_ms).await } else { Ok(()) }
    }

    /// Returns whether the job has the lease, or has no guard that needs it.
    async fn send_lease(&self, job: &JobId, appears_by_ms: u64, deadline_boot_ms: u64) -> bool {
        let request = GuardRequest::Lease { deadline_boot_ms };
        if matches!(self.ask(job, request, CONFIRM_MS).await, Ok(Some(_))) {
            return true;
        }
        files::boottime_ms() >= appears_by_ms && matches!(self.is_guarded(job).await, Ok(false))
    }

    /// Writes the lease for a guard that is about to start, and includes it in the renewals.
    pub(super) async fn share_lease(&self, job: &JobId, spec: &JobSpec) {
        if spec.on_disconnect != OnDisconnect::Stop {
            return;
        }
        let mut lease = self.lease.lock().await;
        let appears_by_ms = files::boottime_ms().saturating_add(self.config.limits.start_ms_max);
        lease.jobs.insert(job.clone(), appears_by_ms);
        if let Err(error) = self.write_lease(lease.deadline_ms).await {
            tracing::warn!(%job, %error, "could not write the lease for a new guard");
        }
    }

    /// The caller holds the lock of the lease.
    async fn write_lease(&self, deadline_boot_ms: u64) -> Result<(), DriverError> {
        let (path, boot_id) = (self.config.lease(), self.boot_id.clone());
        blocking("renew the host's lease", move || {
            if LeaseFile::deadline(&path, &boot_id) >= deadline_boot_ms {
                return Ok(());
            }
            // Not synced, because a lease is invalid after a reboot.
            files::write_json_volatile(&path, &LeaseFile { deadline_boot_ms, boot_id })
        })
        .await
    }
}
