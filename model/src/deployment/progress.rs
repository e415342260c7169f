//! How far the newest change of a deployment has come. It is computed for each reader, from what the jobs run.

use super::{
    rollout::{UpdateEvidence, is_absent_from_approval, is_reachable, watches_removal},
    workload::{has_stopped, stateless_copies},
};
use crate::{
    Contact, Deployment, DeploymentCluster, DeploymentState, Download, Name, OnDisconnect,
    Placement, ReplicaMode, Revision, RolloutPhase, Slot, State, Timestamp, expected_workload,
    job::counts::{has_rolled_back, runs_current_order},
    state::index::DeploymentClusterKey,
};
use std::collections::BTreeSet;

/// The time that an agent gets for its reports at the start of a session.
const FIRST_REPORTS_MS: u64 = 3_000;

/// The progress of a deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RolloutProgress<'a> {
    /// Whether all jobs on hosts in contact run the newest spec, there are some, and none is `leaving`.
    pub is_done: bool,
    /// The clusters with jobs on hosts out of contact, or without any host in contact.
    pub absent: Vec<&'a Name>,
    /// The clusters on which a job has another version than the newest, each with that version.
    pub behind: Vec<(&'a Name, &'a str)>,
    /// The obstacle of the change on a cluster in contact; may be empty.
    pub waiting: String,
    /// The clusters in contact that download, each with the download that will end last.
    pub downloads: Vec<(&'a Name, Download)>,
    /// The clusters with a job that has yet to stop because it is no longer meant to run there, each with its host.
    pub leaving: Vec<(&'a Name, &'a Name)>,
}

impl Deployment {
    /// The word of its state for people. It is `UNKNOWN` only if all jobs are out of contact; otherwise the other jobs
    /// decide it, but it is never `RUNNING`.
    pub fn shown_state(&self) -> &'static str {
        let counts = self.counts;
        if self.state != DeploymentState::Unknown || counts.unknown >= counts.total {
            return self.state.as_str();
        }
        if self.rollout.is_some() {
            DeploymentState::Updating.as_str()
        } else if counts.running + counts.unknown >= counts.total {
            "PARTLY_RUNNING"
        } else if !self.in_progress {
            DeploymentState::Down.as_str()
        } else if self.meta.generation > 1 {
            DeploymentState::Updating.as_str()
        } else {
            DeploymentState::Deploying.as_str()
        }
    }
}

impl State {
    /// The progress of a deployment, where control may have had an outage that has just ended. It reads all clusters of
    /// the deployment, but all its jobs only to confirm that it is done.
    pub fn progress<'a>(
        &'a self,
        (tenant, row): (&Name, &Deployment),
        outage_end: Option<Timestamp>,
        now: Timestamp,
    ) -> RolloutProgress<'a> {
        let mut own = self.progress_of_spec(tenant, row, now);
        if row.meta.deletion.is_none() {
            self.add_leaving_jobs(tenant, row, &mut own);
        }
        if !own.is_done {
            return own;
        }
        let stale = || self.stale_report((tenant, &row.meta.name), outage_end?, now);
        own.leaving.extend(self.surplus_copy(tenant, row));
        match self.open_database_change(tenant, row).or_else(stale) {
            Some(waiting) => RolloutProgress { is_done: false, waiting, ..own },
            None => RolloutProgress { is_done: own.leaving.is_empty(), ..own },
        }
    }

    /// The cluster and the host of a job that has yet to stop, because its host has left the cluster, fewer replicas are
    /// wanted, or it is busy.
    fn surplus_copy(&self, tenant: &Name, row: &Deployment) -> Option<(&Name, &Name)> {
        self.jobs_of(tenant, &row.meta.name).find_map(|(key, job)| {
            let wanted = stateless_copies(row, &key.application, &job.workload);
            let is_surplus = matches!(key.slot, Slot::Partition(number) if number >= wanted)
                && expected_workload(self, key).is_none();
            let copy = job.placements.iter().find(|copy| {
                (self.cluster_of(tenant, &copy.host) != Some(&key.cluster)
                    || (is_surplus && !*copy.standby || self.stops_when_idle(key, job, copy))
                        && !has_stopped(copy))
                    && self.is_awaited_to_stop(tenant, copy)
            })?;
            Some((&key.cluster, &copy.host))
        })
    }

    /// A host out of contact cannot confirm a stop, so its order is enough.
    fn is_awaited_to_stop(&self, tenant: &Name, copy: &Placement) -> bool {
        let contact = self.host(tenant, &copy.host).map(|host| &host.contact);
        copy.scheduled.active || matches!(contact, Some(Contact::Connected { .. }))
    }

    /// Adds the jobs on clusters and hosts that are stopped or no longer selected. The state of the deployment does not count them.
    fn add_leaving_jobs<'a>(
        &'a self,
        tenant: &Name,
        row: &Deployment,
        progress: &mut RolloutProgress<'a>,
    ) {
        let name = &row.meta.name;
        let mut workloads = row.specs().flat_map(|(at, ..)| self.workloads_of(tenant, name, at));
        let selects_hosts = workloads.any(|(_, own)| own.serving.copies == ReplicaMode::EveryHost);
        let named: BTreeSet<&Name> = progress.absent.iter().copied().collect();
        for ((.., cluster), part) in self.deployment_clusters_of(tenant, name) {
            let is_stopped = part.targeted && row.spec.is_stopped_on(cluster);
            if part.targeted && !selects_hosts && !is_stopped {
                continue;
            }
            let jobs = self.jobs_of_deployment_cluster(tenant, name, cluster).filter(|(key, _)| {
                !part.targeted
                    || is_stopped
                    || matches!(key.slot, Slot::Host(_)) && expected_workload(self, key).is_none()
            });
            // A stopped job keeps its host. An update keeps a standby copy, and its rollout decides when that ends.
            let stays = |copy: &Placement| {
                if is_stopped { has_stopped(copy) } else { part.targeted && *copy.standby }
            };
            let (mut is_absent, mut awaited) = (false, None);
            for copy in jobs.flat_map(|(_, job)| &job.placements).filter(|copy| !stays(copy)) {
                if self.is_awaited_to_stop(tenant, copy) {
                    awaited.get_or_insert((cluster, &copy.host));
                } else {
                    is_absent = true;
                }
            }
            progress.leaving.extend(awaited);
            progress.absent.extend((is_absent && !named.contains(cluster)).then_some(cluster));
        }
        progress.is_done &= progress.leaving.is_empty();
    }

    /// Names a host whose `stop` job of this deployment last reported before the end of an outage of control. Its lease may
    /// have ended meanwhile, and the job with it.
    fn stale_report(
        &self,
        (tenant, deployment): (&Name, &Name),
        outage_end: Timestamp,
        now: Timestamp,
    ) -> Option<String> {
        let has_reported = |host: &Name| match self.host(tenant, host).map(|row| row.contact) {
            Some(Contact::Connected { since, .. }) => {
                // A host may connect a moment before a node notices the end.
                (outage_end..=now).contains(&since.plus_ms(FIRST_REPORTS_MS))
            }
            // The jobs of a lost host do not count as running.
            _ => true,
        };
        let mut copies = self.jobs_of(tenant, deployment).flat_map(|(_, job)| &job.placements);
        let stale = copies.find(|copy| {
            copy.scheduled.workload.on_disconnect == OnDisconnect::Stop
                && runs_current_order(copy)
                && copy.current.as_ref().is_some_and(|current| current.since < outage_end)
                && !has_reported(&copy.host)
        });
        Some(format!("host {} has not reported since the control plane was down", stale?.host))
    }

    fn progress_of_spec<'a>(
        &'a self,
        tenant: &Name,
        row: &Deployment,
        now: Timestamp,
    ) -> RolloutProgress<'a> {
        if self.is_in_steps(tenant, &row.meta.name) {
            return RolloutProgress::default();
        }
        if row.state == DeploymentState::Running && row.restart.is_none() {
            return RolloutProgress { is_done: !row.in_progress, ..RolloutProgress::default() };
        }
        let (mut progress, mut runs, mut is_open) = (RolloutProgress::default(), false, false);
        let may_wait = self.has_preconditions(tenant, row);
        let may_defer = self.has_idle_probes(tenant, row);
        let wave = row.rollout.as_ref().filter(|rollout| !rollout.awaits_approval());
        let needs_all = wave.is_some_and(|rollout| row.needs_approval(rollout.wave));
        for (at, part) in self.deployment_clusters_of(tenant, &row.meta.name) {
            if !row.follows_updates(part) || row.spec.is_stopped_on(&at.2) {
                continue;
            }
            let proof = UpdateEvidence::of_counts(self, (at, part))
                .filter(|_| row.meta.deletion.is_none())
                .unwrap_or_else(|| UpdateEvidence::of(self, row, (at, part)));
            // Only a job on a host in contact counts as running.
            let is_absent = part.counts.running == 0 && !is_reachable(self, at) || proof.is_dark();
            let is_done = row.revision_on(part) == row.workload_revision
                && part.state != DeploymentState::Error
                && proof.is_settled()
                && !self.has_newer_jobs(tenant, &at.1, Some(&at.2))
                && row.restart.as_ref().is_none_or(|restart| restart.is_done_on(self, at, part));
            progress.absent.extend((is_absent || part.counts.unknown > 0).then_some(&at.2));
            if part.state != DeploymentState::Running || !is_done {
                progress.behind.extend(self.older_version(row, at).map(|version| (&at.2, version)));
            }
            runs |= is_done && proof.holds();
            is_open |= !is_done && !is_absent;
            is_open |= part.counts.unknown > 0 && self.has_download_break(at, now);
            if !is_done && !is_absent && part.state != DeploymentState::Running {
                progress.downloads.extend(self.download_on(at).map(|download| (&at.2, download)));
            }
            let may_wait = may_wait || part.queued.is_some() || part.label_note.is_some();
            if !is_done && !is_absent && may_wait && progress.waiting.is_empty() {
                progress.waiting = self.obstacle_on(row, at, part).unwrap_or_default();
            }
            if may_defer
                && (*part.awaited || part.counts.pending > 0)
                && progress.waiting.is_empty()
            {
                let text = self.deferral_on(at).map(|text| format!("cluster {}: {text}", at.2));
                progress.waiting = text.unwrap_or_default();
            }
            if needs_all && is_absent_from_approval(self, row, (at, part)) {
                progress.waiting = format!("{} has to be in contact before the approval", at.2);
            }
        }
        let restart = row.restart.as_deref();
        if let Some(text) = restart.and_then(|restart| restart.waiting(self, (tenant, row), now)) {
            progress.waiting = text;
        }
        let is_halted = restart.is_some_and(|restart| !restart.failure.is_empty())
            || row.rollout.as_ref().is_some_and(|rollout| {
                matches!(rollout.phase, RolloutPhase::Held | RolloutPhase::Paused)
                    || row.has_approval_ahead()
            });
        let is_sound = row.meta.deletion.is_none() && row.state != DeploymentState::InternalError;
        // Without absent sites the rollout ends by itself, and may still find a failure before that.
        let is_ending = progress.absent.is_empty() && (row.rollout.is_some() || restart.is_some());
        RolloutProgress {
            is_done: runs
                && is_sound
                && !is_open
                && !is_halted
                && !is_ending
                && !watches_removal(self, tenant, row, now),
            ..progress
        }
    }

    /// The version of the first copy on a cluster that was not ordered to run the newest one, or has fallen back.
    fn older_version(
        &self,
        row: &Deployment,
        (tenant, name, cluster): &DeploymentClusterKey,
    ) -> Option<&str> {
        let mut jobs = self.jobs_of_deployment_cluster(tenant, name, cluster);
        jobs.find_map(|(key, job)| {
            let at = (tenant.clone(), name.clone(), row.workload_revision, key.application.clone());
            let newest = self.index.workloads.get(&at)?;
            let fallback = job.placements.iter().find(|copy| has_rolled_back(copy));
            let runs = fallback.and_then(|copy| self.reported_workload(key, copy));
            let runs = runs.unwrap_or(&job.workload);
            let differs = (runs.image, &runs.version) != (newest.image, &newest.version);
            (job.active && differs && !job.placements.is_empty()).then_some(runs.version.as_str())
        })
    }

    fn obstacle_on(
        &self,
        row: &Deployment,
        at: &DeploymentClusterKey,
        part: &DeploymentCluster,
    ) -> Option<String> {
        if let Some(wait) = part.queued.as_deref() {
            return Some(format!("{} is {}", at.2, wait.text));
        }
        let mut jobs = self.jobs_of_deployment_cluster(&at.0, &at.1, &at.2);
        (row.revision_on(part) == row.workload_revision)
            .then(|| jobs.find_map(|(key, job)| self.update_waits_for(key, job)))?
    }

    /// Whether all clusters in contact have the present secrets, although their update waits for a window.
    pub fn has_secrets_before_window(&self, tenant: &Name, row: &Deployment) -> bool {
        self.is_settled_before_window(tenant, row, |cluster, runs| {
            self.replaced_secrets(tenant, row, runs, Some(cluster)).is_empty()
        })
    }

    /// Whether all clusters in contact have left what a rollback takes back, although an earlier update waits for a window.
    pub fn is_rolled_back_before_window(&self, tenant: &Name, row: &Deployment) -> bool {
        let Some(range) = row.rolled_back_revisions() else { return false };
        let undone = row.revisions.iter().filter(|past| range.contains(&*past.note.revision));
        let undone = Vec::from_iter(undone.filter(|past| !past.spec.runs_like(&row.spec)));
        self.is_settled_before_window(tenant, row, |_, runs| {
            undone.iter().all(|past| !past.spec.runs_like(row.spec_at(runs).1))
        })
    }

    /// Whether a cluster is queued, and each one in contact runs its own revision, which `fits`.
    fn is_settled_before_window(
        &self,
        tenant: &Name,
        row: &Deployment,
        fits: impl Fn(&Name, Revision) -> bool,
    ) -> bool {
        let (mut is_queued, mut runs) = (false, false);
        for (at, part) in self.deployment_clusters_of(tenant, &row.meta.name) {
            if !row.follows_updates(part) || row.spec.is_stopped_on(&at.2) {
                continue;
            }
            is_queued |= part.queued.is_some();
            let proof = UpdateEvidence::of(self, row, (at, part));
            if part.counts.running == 0 && !is_reachable(self, at) || proof.is_dark() {
                continue;
            }
            if part.state == DeploymentState::Error
                || !proof.is_settled()
                || !fits(&at.2, row.revision_on(part))
                || self.has_newer_jobs(tenant, &at.1, Some(&at.2))
            {
                return false;
            }
            runs |= proof.holds();
        }
        is_queued
            && runs
            && row.restart.is_none()
            && self.open_database_change(tenant, row).is_none()
    }

    /// Whether a job of a deployment is kept from the newest version or settings, so that a new spec would not restart it.
    pub fn is_behind(&self, tenant: &Name, row: &Deployment) -> bool {
        let mut jobs = self.jobs_of(tenant, &row.meta.name);
        row.restart.as_ref().is_some_and(|restart| restart.failure.is_empty())
            || row.rollout.is_some() && !row.spec.runs_like(row.stable_spec())
            || row.is_relabelling()
            || !row.pins.is_empty()
            || row.rollout.is_some()
                && self
                    .deployment_clusters_of(tenant, &row.meta.name)
                    .any(|(_, part)| part.pins_values(row.workload_revision))
            || row.rollout.as_ref().is_some_and(|rollout| rollout.has_failed())
            || row.state != DeploymentState::Running
                && jobs.any(|(key, job)| {
                    job.held.is_some() || self.update_waits_for(key, job).is_some()
                })
    }
}
