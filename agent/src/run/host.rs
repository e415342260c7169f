//! The agent's view of its host: running jobs, their data, images and hardware.

use std::collections::BTreeSet;

use model::{Assignment, Component, Digest, JobKey, PlantedBug, Revision};
use storage::Disk;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::watches::JobWatches;
use super::{AgentLoop, RECOVERIES_MAX, RunError};
use crate::agent_state::{AgentState, needed_by};
use crate::data_gc;
use crate::driver::{GuardPhase, JobState};
use crate::executor::{ProbeResult, observed_job};
use crate::host::naming::DataFolder;
use crate::host::{add_component, naming};
use crate::reconcile::{ActiveStep, ObservedJob, stays_completed};

/// The answers of one round of probes, each with the version of its job when it was asked.
type Probes = Vec<(JobKey, u64, ProbeResult)>;

/// The running rounds of probes. Charts have their own, so that a cluster that hangs hides no crash of another job.
#[derive(Default)]
pub(super) struct ProbeRounds {
    jobs: JoinSet<Probes>,
    charts: JoinSet<Probes>,
}

impl ProbeRounds {
    /// The next round that ends; `None` if none runs.
    pub(super) async fn finished(&mut self) -> Option<Probes> {
        tokio::select! {
            biased;
            Some(round) = self.jobs.join_next() => Some(round.unwrap_or_default()),
            Some(round) = self.charts.join_next() => Some(round.unwrap_or_default()),
            else => None,
        }
    }

    fn of(&mut self, charts: bool) -> &mut JoinSet<Probes> {
        if charts { &mut self.charts } else { &mut self.jobs }
    }
}

impl<D: Disk> AgentLoop<D> {
    /// Finds the running jobs before the first plan.
    pub(super) async fn recover(&mut self) -> Result<(), RunError> {
        self.restore_download_rate().await;
        self.images = self.deps.images.present().await?;
        Box::pin(self.restore_peers()).await;
        let mut attempts = 0;
        loop {
            match self.deps.driver.recover().await {
                Ok(all) => {
                    for recovered in all {
                        let Some((key, spec_revision)) = naming::key_of_spec(&recovered.spec)
                        else {
                            tracing::warn!(job = %recovered.job, "ignoring a job that no agent started");
                            continue;
                        };
                        if recovered.spec.is_task() {
                            self.tasks.found(key);
                            continue;
                        }
                        let assignment = Assignment(recovered.spec.assignment);
                        let found =
                            self.recovered(&key, (assignment, spec_revision), &recovered.state);
                        tracing::info!(job = %key, phase = ?found.phase, "found a job");
                        self.found.insert(key, found);
                    }
                    break;
                }
                Err(error) => {
                    attempts += 1;
                    tracing::warn!(%error, attempts, "could not list the running jobs");
                    if attempts >= RECOVERIES_MAX {
                        break;
                    }
                    sleep(crate::executor::RETRY_PAUSE).await;
                }
            }
        }
        self.recover_one_by_one().await;
        let remembered: Vec<_> = self.log.state().jobs().map(|(key, _)| key.clone()).collect();
        for key in remembered {
            self.check_for_data(&key).await;
        }
        for job in Box::pin(self.keep_secrets_for_logs()).await {
            self.executor.secrets.withhold_log(&job);
        }
        Box::pin(self.resume_forwarding()).await;
        Ok(())
    }

    /// A job that an earlier agent has started, perhaps in an earlier boot.
    fn recovered(
        &self,
        key: &JobKey,
        placed: (Assignment, Revision),
        state: &JobState,
    ) -> ObservedJob {
        let (found, driver) = (observed_job(placed, state), &self.deps.driver);
        // A reboot has not interrupted a job that was told to stop.
        let job = self.log.state().job(key).filter(|job| job.order.is_some());
        let is_earlier = job.is_none_or(|job| job.running_order().is_some())
            && !found.is_up()
            && state.boot_id != driver.boot_id();
        if is_earlier && job.is_some_and(|job| stays_completed(job, &found)) {
            // Its start has a time of the earlier boot.
            return ObservedJob { started_at_boot_ms: 0, ..found };
        }
        ObservedJob { rebooted_at_boot_ms: is_earlier.then(|| driver.boottime_ms()), ..found }
    }

    /// Probes the known jobs that the driver did not list, because the listing failed or their
    /// specification is damaged. A guard that does not answer is alive, so its job counts as running
    /// and is not started twice.
    async fn recover_one_by_one(&mut self) {
        let launched = self.log.state().jobs().filter(|(key, _)| !self.found.contains_key(key));
        let launches: Vec<_> =
            launched.filter_map(|(key, job)| Some((key.clone(), job.launch.clone()?))).collect();
        for (key, launch) in launches {
            let placed = (launch.assignment, launch.workload.spec_revision);
            let known = match self.executor.probe(&key).await {
                ProbeResult::Known(state) => self.recovered(&key, placed, &state),
                ProbeResult::Gone => continue,
                ProbeResult::Unclear => ObservedJob {
                    assignment: placed.0,
                    spec_revision: placed.1,
                    phase: GuardPhase::Running,
                    started_at_boot_ms: self.deps.driver.boottime_ms(),
                    exit: None,
                    unready: None,
                    checks: Default::default(),
                    drift: None,
                    image_flaw: None,
                    loopback: None,
                    release: None,
                    rebooted_at_boot_ms: None,
                },
            };
            self.found.insert(key, known);
        }
    }

    pub(super) async fn check_for_data(&mut self, key: &JobKey) {
        let order = self.log.state().job(key).and_then(|job| job.order.as_ref());
        let Some(order) = order.filter(|order| order.data_elsewhere) else { return };
        let folder = DataFolder { key: key.clone(), deployment: order.deployment };
        if self.executor.has_data(&folder).await {
            self.data.insert(key.clone())
        } else {
            self.data.remove(key)
        };
    }

    /// The jobs that are up. One that is being started or stopped gets its state from that step instead.
    pub(super) fn probed_jobs(&self) -> impl Iterator<Item = (&JobKey, &ObservedJob)> {
        let busy = &self.busy;
        self.found.iter().filter(move |(key, found)| {
            found.is_up()
                && !matches!(busy.get(*key), Some(ActiveStep::Starting | ActiveStep::Stopping))
        })
    }

    /// Watches the guards of running jobs, and probes the jobs for which a change was announced.
    pub(super) fn follow_guards(&mut self) {
        if !self.rest.watches.is_enabled() {
            return;
        }
        let guarded = self.probed_jobs().filter(|(_, found)| found.release.is_none());
        let guarded: BTreeSet<_> = guarded.map(|(key, _)| key.clone()).collect();
        self.rest.watches.follow(&guarded);
        self.begin_probes(false, JobWatches::has_changed);
    }

    /// Probes the running jobs that may have changed without a notice.
    pub(super) fn probe_jobs(&mut self) {
        self.begin_probes(false, |watches, key| !watches.is_quiet(key));
        self.begin_probes(true, |_, _| true);
        if let Some(store) = &self.tasks.volumes
            && self.found.values().any(ObservedJob::has_pods)
        {
            self.volumes.check_claims(store);
        }
        if self.rest.awaits_listeners && self.probes.jobs.is_empty() {
            self.find_hidden_ports();
        }
    }

    /// Begins a round of probes for the jobs that are due, unless the last one is still running.
    fn begin_probes(&mut self, charts: bool, is_due: fn(&JobWatches, &JobKey) -> bool) {
        if !self.probes.of(charts).is_empty() || PlantedBug::MissExit.is_planted() {
            return;
        }
        let due = self.probed_jobs().filter(|&(key, found)| {
            found.release.is_some() == charts && is_due(&self.rest.watches, key)
        });
        let turn = |key: &JobKey| self.versions.get(key).copied().unwrap_or_default();
        let asked: Vec<_> = due.map(|(key, _)| (key.clone(), turn(key))).collect();
        if asked.is_empty() {
            return;
        }
        for (key, _) in &asked {
            self.rest.watches.note_asked(key);
        }
        let executor = self.executor.clone();
        self.probes.of(charts).spawn(async move {
            let probe = |(key, turn): (JobKey, u64)| {
                let executor = executor.clone();
                async move {
                    let probe = executor.probe_as(&key, charts).await;
                    (key, turn, probe)
                }
            };
            futures::future::join_all(asked.into_iter().map(probe)).await
        });
    }

    /// Stores probe results. Skips jobs whose state changed after the probe began.
    pub(super) fn on_probed(&mut self, probes: Probes) {
        for (key, turn, probe) in probes {
            if self.versions.get(&key).copied().unwrap_or_default() == turn {
                if probe != ProbeResult::Unclear {
                    self.rest.watches.note_answered(&key);
                }
                self.note_probe(&key, None, probe);
            }
        }
        self.find_hidden_ports();
    }

    /// Stores a driver's probe result for a job.
    pub(super) fn note_probe(
        &mut self,
        key: &JobKey,
        placed: Option<(Assignment, Revision)>,
        probe: ProbeResult,
    ) {
        let known = self.found.get(key).map(|found| (found.assignment, found.spec_revision));
        match (probe, placed.or(known)) {
            (ProbeResult::Known(state), Some(placed)) => {
                self.found.insert(key.clone(), observed_job(placed, &state));
            }
            (ProbeResult::Gone, _) => {
                self.found.remove(key);
                if self.log.state().job(key).is_none() {
                    self.versions.remove(key);
                }
            }
            (ProbeResult::Unclear, _) | (ProbeResult::Known(_), None) => {}
        }
    }

    /// Reads the hardware again.
    pub(super) fn refresh_profile(&self) {
        let mut profile = (self.deps.profile)();
        self.add_disk_problem(&mut profile.facts);
        self.add_link_problem(&mut profile.facts);
        for (name, detail) in self.usage.problem_texts(&self.config.data) {
            add_component(&mut profile.facts, Component::PROBLEM, name, &detail);
        }
        if let Some(deployment) = &self.certificates.fixed {
            let name = "a proxy needs a restart to load renewed certificates";
            let detail = format!("run `muster restart {deployment}`");
            add_component(&mut profile.facts, Component::PROBLEM, name, &detail);
        }
        self.machine.add_facts(&mut profile.facts);
        self.peers.add_facts(&mut profile.facts);
        self.add_images(&mut profile.facts);
        self.add_sink_problems(&mut profile.facts);
        self.hello.send_if_modified(|hello_info| {
            let changed = hello_info.profile != profile;
            hello_info.profile = profile;
            changed
        });
    }

    /// Reads the hardware again, lists the data folders and removes unused images.
    pub(super) async fn refresh_host(&mut self) {
        self.restarts.restore();
        self.refresh_profile();
        if self.orders_received && self.folder_scans.is_empty() {
            let (disk, data) = (self.deps.disk.clone(), self.config.data.clone());
            self.folder_scans.spawn(data_gc::stateless_folders(disk, data));
        }
        Box::pin(self.repair_forwarding()).await;
        // The images of a running job without a record are unknown, so no image may be removed.
        let strange = self.found.keys().any(|key| self.log.state().job(key).is_none());
        // Before the first orders a half-done download for the machine would look unused.
        if strange || !self.machine.has_had_orders && !self.lacks_room() {
            return;
        }
        let Some(upcoming) = self.machine.images() else { return };
        let mut images = in_use(self.log.state());
        images.extend(upcoming);
        let others = self.tasks.workloads().chain(self.rehearsals.workloads());
        images.extend(others.flat_map(|workload| needed_by(workload)));
        self.follow_uses();
        match self.deps.images.retain(images).await {
            Ok(left) => self.images = left,
            Err(error) => tracing::warn!(%error, "could not remove unused images"),
        }
    }

    /// Whether a job of this name exists. It takes over the folders of earlier deployments.
    fn uses(&self, DataFolder { key, .. }: &DataFolder) -> bool {
        self.log.state().job(key).is_some()
            || self.found.contains_key(key)
            || self.busy.contains_key(key)
            || self.tasks.uses(key)
    }

    /// Deletes the data of stateless jobs that has been unused for `leftovers.data_keep_ms`. See `data_gc`.
    pub(super) async fn delete_unused_data(&mut self, folders: BTreeSet<DataFolder>) {
        if !self.orders_received {
            return;
        }
        let left: BTreeSet<_> = folders.into_iter().filter(|folder| !self.uses(folder)).collect();
        let now = self.deps.driver.boottime_ms();
        let step_ms_max = self.config.work.discover_every_ms.saturating_mul(2);
        for folder in self.data_gc.count(&left, now, step_ms_max) {
            let executor = self.executor.clone();
            let key = folder.key.clone();
            if self.busy.contains_key(&key) {
                // Another folder of this job is being deleted. The next scan retries this one.
                continue;
            }
            // Marked busy, so that a new order for this job waits for the deletion.
            self.busy.insert(key.clone(), ActiveStep::Stopping);
            self.bump_version(&key);
            self.steps.spawn(executor.forget_data(folder));
        }
        if let Err(error) = self.data_gc.save(&self.deps.disk).await {
            tracing::warn!(%error, "could not save the ages of unused data");
        }
    }
}

/// Images of the current order, the last launch and the last good workload of each job.
fn in_use(agent_state: &AgentState) -> BTreeSet<Digest> {
    let mut images = BTreeSet::new();
    for (_, job) in agent_state.jobs() {
        images.extend(job.update.rules.group.iter().flat_map(|group| &group.late_images));
        for workload in job.workloads() {
            let process = &workload.process;
            images.extend(needed_by(workload).chain(process.further_images()));
            images.extend(process.chart.stored());
        }
    }
    images
}
