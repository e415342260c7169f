//! Keeps control's list of this host's volumes complete, and deletes the volumes that control names.
//!
//! Nothing of this is persisted: each session begins with all volumes on the disk, and control repeats a deletion until
//! it is confirmed.
//!
//! A stopped job is reported only after its files, so that it gets no other host before its data is known.

mod claims;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::v1::{self, agent_message};
use model::{DriverKind, JobKey, Name, ReplicaMode, Revision, RunningCopy, VolumeKey};
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::claims::ClaimNews;
use crate::agent_state::AgentState;
use crate::control::{OutboundQueues, message};
use crate::host_files::blocking;
use crate::volumes::{FolderInfo, VolumeInventory, register::Scan};

/// Least interval between scans, and between attempts to delete a volume.
const SCAN_EVERY: Duration = Duration::from_millis(4_500);
/// A scan may be this late, so that it can share the wake-up of a lease's renewal.
const SCAN_SLACK: Duration = Duration::from_secs(1);
/// Most names in one message.
const NAMES_MAX: usize = 512;

/// Most bytes of the copies in a report, which has to fit into one command.
const REPORT_BYTES_MAX: usize = 640 << 10;

/// A volume's name with the revision at which its deletion was requested.
type Deletion = (String, u64);

/// The result of work in the background.
pub(super) enum VolumeWorkResult {
    Scan(Scan),
    Deletions(Vec<Deletion>),
    LostClaims(Option<Vec<VolumeKey>>),
}

/// The exchange about volumes in the current session.
pub(super) struct VolumeSync {
    store: Option<Arc<dyn VolumeInventory>>,
    tenant: Name,
    ordered: BTreeSet<Deletion>,
    /// Ordered deletions that are done. They are not repeated: the volume may exist again before its order ends.
    deleted: BTreeSet<Deletion>,
    unconfirmed: Vec<String>,
    /// The volumes whose deletion waits for that of their copies from before updates.
    held: BTreeSet<String>,
    /// The copies that control last named as left behind, and whether their marks have yet to say so.
    superseded: (Vec<v1::SupersededVolume>, bool),
    /// Volumes that control was told of, and those that it has yet to learn.
    sent: BTreeSet<String>,
    unsent: Vec<String>,
    claims: ClaimNews,
    /// See [`Scan::lost_claims`]. They outlast the session.
    pub(super) lost_claims: Vec<VolumeKey>,
    /// Vanished volumes that the last scan has yet to report. Each scan names them until control confirms.
    missing: Vec<String>,
    /// The changed files of this session's last scan, and whether control has yet to learn them.
    changed_files: (Option<BTreeMap<String, Vec<String>>>, bool),
    scan: JoinSet<VolumeWorkResult>,
    deletions: JoinSet<VolumeWorkResult>,
    claim_check: JoinSet<VolumeWorkResult>,
    scan_at: Instant,
    delete_at: Instant,
    /// Whether a job has stopped since the last scan began, and whether one had when that scan began.
    stopped: (bool, bool),
}

impl VolumeSync {
    pub(super) fn new(store: Option<Arc<dyn VolumeInventory>>, tenant: Name) -> Self {
        let mut deletions = JoinSet::new();
        if let Some(store) = store.clone() {
            deletions.spawn(async move {
                let remove = |store: &dyn VolumeInventory| {
                    store.remove_remains();
                    Ok(())
                };
                drop(with(store, remove).await);
                VolumeWorkResult::Deletions(Vec::new())
            });
        }
        let (ordered, deleted, unconfirmed, sent, unsent) = Default::default();
        let (scan, now, stopped) = (JoinSet::new(), Instant::now(), (false, false));
        Self {
            store,
            tenant,
            ordered,
            deleted,
            unconfirmed,
            held: BTreeSet::new(),
            superseded: Default::default(),
            sent,
            unsent,
            claims: ClaimNews::default(),
            lost_claims: Vec::new(),
            missing: Vec::new(),
            changed_files: Default::default(),
            scan,
            deletions,
            claim_check: JoinSet::new(),
            scan_at: now,
            delete_at: now,
            stopped,
        }
    }

    /// Starts anew, because a session began or ended.
    pub(super) fn reset(&mut self) {
        (self.ordered, self.unconfirmed, self.sent, self.unsent, self.missing) = Default::default();
        (self.scan_at, self.changed_files) = (Instant::now(), Default::default());
        self.claims = ClaimNews::default();
    }

    /// Takes the deletions of current orders.
    pub(super) fn order(&mut self, deletions: Vec<v1::VolumeDeletion>) {
        let ordered: BTreeSet<Deletion> =
            deletions.into_iter().map(|deletion| (deletion.name, deletion.revision)).collect();
        self.deleted.retain(|deletion| ordered.contains(deletion));
        for deletion in ordered.difference(&self.ordered) {
            self.delete_at = Instant::now();
            if self.deleted.contains(deletion) {
                self.unconfirmed.push(deletion.0.clone());
            }
        }
        self.ordered = ordered;
    }

    /// Shows `hold` the volumes that are yet to be deleted, and after a scan those on the disk. Those that it returns have to wait.
    pub(super) fn hold_deletions(
        &mut self,
        hold: impl FnOnce(&BTreeSet<String>, Option<&BTreeSet<String>>) -> BTreeSet<String>,
    ) {
        let due = self.ordered.difference(&self.deleted).map(|(name, _)| name.clone()).collect();
        let has_scanned = self.changed_files.0.is_some();
        let present = self.sent.iter().chain(self.claims.told.keys()).cloned();
        let present =
            (has_scanned && !self.ordered.is_empty()).then(|| BTreeSet::from_iter(present));
        let held = hold(&due, present.as_ref());
        if !self.held.is_subset(&held) {
            self.delete_at = Instant::now();
        }
        self.held = held;
    }

    /// Takes the copies whose jobs have moved on.
    pub(super) fn supersede(&mut self, all: Vec<v1::SupersededVolume>) {
        if all != self.superseded.0 {
            self.superseded = (all, true);
        }
    }

    /// Forgets volumes whose loss control has recorded. Later orders may create them anew.
    pub(super) async fn give_up(&mut self, names: Vec<String>) {
        let (Some(store), tenant) = (self.store.clone(), self.tenant.clone()) else { return };
        // A scan in progress would report them again.
        (self.scan, self.scan_at) = (JoinSet::new(), Instant::now() + SCAN_EVERY);
        self.missing.retain(|name| !names.contains(name));
        let forget = move |store: &dyn VolumeInventory| {
            let mut keys = names.iter().filter_map(|name| VolumeKey::parse(&tenant, name, &tenant));
            keys.try_for_each(|key| store.give_up(&key))
        };
        if let Err(error) = with(store, forget).await {
            tracing::warn!(%error, "could not forget the lost volumes");
        }
    }

    /// All data of this host, for a control plane that was restored or that doubts its disk.
    pub(super) async fn report(
        &self,
        state: &AgentState,
        running: &[RunningCopy],
    ) -> v1::DataReport {
        let (known, tenant, store) =
            (known_folders(state), self.tenant.clone(), self.store.clone());
        let copies = match store {
            Some(store) => with(store, move |store| store.copies(&tenant, &known)).await.ok(),
            None => None,
        };
        let fits = |all: &Vec<model::FoundCopy>| {
            all.iter().map(|copy| copy.key.to_string().len() + 100).sum::<usize>()
                < REPORT_BYTES_MAX
        };
        api::convert::volume::report_to_proto(copies.filter(fits).as_deref(), running)
    }

    /// Notes that a job has stopped. Control must learn of its files before it gives the job another host.
    pub(super) fn job_stopped(&mut self) {
        (self.stopped.0, self.scan_at) = (true, Instant::now());
    }

    /// Begins due work and sends what control has to learn. Returns whether reports about jobs may follow.
    pub(super) fn advance(&mut self, state: &AgentState, out: &OutboundQueues) -> bool {
        let Some(store) = self.store.clone() else { return true };
        let now = Instant::now();
        if std::mem::take(&mut self.superseded.1) {
            let (store, tenant, all) =
                (store.clone(), self.tenant.clone(), self.superseded.0.clone());
            self.deletions.spawn(async move {
                if let Err(error) =
                    with(store, move |store| mark_superseded(store, &tenant, &all)).await
                {
                    tracing::warn!(%error, "could not mark the volumes that were left behind");
                }
                VolumeWorkResult::Deletions(Vec::new())
            });
        }
        if self.deletions.is_empty()
            && now >= self.delete_at
            && self.ordered.len() > self.deleted.len()
        {
            self.delete_at = now + SCAN_EVERY;
            let due = self
                .ordered
                .difference(&self.deleted)
                .filter(|(name, _)| !self.held.contains(name));
            let (due, tenant) = (due.cloned().collect(), self.tenant.clone());
            let store = store.clone();
            self.deletions.spawn(async move {
                VolumeWorkResult::Deletions(
                    with(store, move |store| Ok(delete(store, &tenant, due)))
                        .await
                        .unwrap_or_default(),
                )
            });
        }
        if self.scan.is_empty() && now >= self.scan_at {
            (self.scan_at, self.stopped) =
                (now + SCAN_EVERY, (false, self.stopped.0 || self.stopped.1));
            let (known, tenant) = (known_folders(state), self.tenant.clone());
            self.scan.spawn(async move {
                VolumeWorkResult::Scan(
                    with(store, move |store| Ok(store.scan(&tenant, &known)))
                        .await
                        .unwrap_or_default(),
                )
            });
        }
        self.send_news(out) && self.stopped == (false, false)
    }

    /// Returns whether the queue had room for all that control has to learn.
    fn send_news(&mut self, out: &OutboundQueues) -> bool {
        while !(self.unsent.is_empty() && self.unconfirmed.is_empty() && self.missing.is_empty())
            || self.changed_files.1
            || !self.claims.is_sent()
        {
            let Ok(place) = out.urgent.try_reserve() else { return false };
            let take =
                |names: &mut Vec<String>| names.split_off(names.len().saturating_sub(NAMES_MAX));
            let mut report = v1::VolumeReport {
                found: take(&mut self.unsent),
                deleted: take(&mut self.unconfirmed),
                missing: take(&mut self.missing),
                ..Default::default()
            };
            self.claims.add_to(&mut report);
            // Control needs the rows of the volumes first.
            if self.unsent.is_empty() && std::mem::take(&mut self.changed_files.1) {
                let all = self.changed_files.0.clone().into_iter().flatten().take(NAMES_MAX);
                let all = all.map(|(volume, paths)| v1::ChangedFiles { volume, paths });
                (report.changed_files, report.lists_changed_files) = (all.collect(), true);
            }
            place.send(message(agent_message::Message::VolumeReport(report)));
        }
        true
    }

    /// Whether [`Self::advance`] would begin a scan now.
    pub(super) fn may_scan(&self) -> bool {
        self.store.is_some() && Instant::now() >= self.scan_at
    }

    /// When [`Self::advance`] has work to begin. Work in progress tells its own end.
    pub(super) fn due(&self) -> Option<Instant> {
        let scans = self.store.is_some() && self.scan.is_empty();
        let deletes = self.store.is_some()
            && self.deletions.is_empty()
            && self.ordered.len() > self.deleted.len();
        let scan_at = scans.then_some(self.scan_at + SCAN_SLACK);
        scan_at.into_iter().chain(deletes.then_some(self.delete_at)).min()
    }

    /// Waits for work in the background, if there is any.
    pub(super) async fn finished(&mut self) -> Option<VolumeWorkResult> {
        tokio::select! {
            biased;
            Some(done) = self.deletions.join_next() => done.ok(),
            Some(done) = self.scan.join_next() => done.ok(),
            Some(done) = self.claim_check.join_next() => done.ok(),
            else => None,
        }
    }

    pub(super) fn take(&mut self, finished: VolumeWorkResult) {
        match finished {
            VolumeWorkResult::Scan(scan) => {
                let Scan { found, missing, changed_files, claims, released, lost_claims } = scan;
                let is_news = self.changed_files.0.as_ref() != Some(&changed_files);
                self.changed_files.1 |= is_news && !found.is_empty();
                self.changed_files.0 = Some(changed_files);
                self.missing = missing;
                let is_ordered =
                    |name: &String| self.ordered.iter().any(|(ordered, _)| ordered == name);
                let new: Vec<String> = found
                    .difference(&self.sent)
                    .filter(|name| !is_ordered(name))
                    .cloned()
                    .collect();
                if let Some(claims) = claims {
                    self.claims.take(claims, released, is_ordered);
                    self.lost_claims = lost_claims;
                }
                self.sent.retain(|name| found.contains(name));
                self.sent.extend(new.iter().cloned());
                self.unsent.extend(new);
                self.stopped.1 = false;
            }
            VolumeWorkResult::LostClaims(Some(lost)) => self.lost_claims = lost,
            VolumeWorkResult::LostClaims(None) => {}
            VolumeWorkResult::Deletions(done) => {
                for deletion in done {
                    // A scan in progress may have seen the volume.
                    (self.scan, self.scan_at) = (JoinSet::new(), Instant::now());
                    self.sent.remove(&deletion.0);
                    self.claims.told.remove(&deletion.0);
                    if self.ordered.contains(&deletion) {
                        self.unconfirmed.push(deletion.0.clone());
                        self.deleted.insert(deletion);
                    }
                }
            }
        }
    }
}

/// Calls the inventory without blocking the agent's loop.
async fn with<T: Send + 'static>(
    store: Arc<dyn VolumeInventory>,
    work: impl FnOnce(&dyn VolumeInventory) -> std::io::Result<T> + Send + 'static,
) -> std::io::Result<T> {
    if store.may_block() { blocking(move || work(&*store)).await } else { work(&*store) }
}

fn mark_superseded(
    store: &dyn VolumeInventory,
    tenant: &Name,
    all: &[v1::SupersededVolume],
) -> std::io::Result<()> {
    all.iter().try_for_each(|volume| match VolumeKey::parse(tenant, &volume.name, tenant) {
        Some(key) => store.mark_superseded(&key, Revision(volume.revision)),
        None => Ok(()),
    })
}

/// Deletes volumes, and returns those that are gone.
fn delete(store: &dyn VolumeInventory, tenant: &Name, mut due: Vec<Deletion>) -> Vec<Deletion> {
    due.retain(|(name, _)| {
        let Some(key) = VolumeKey::parse(tenant, name, tenant) else { return false };
        let deleted = store.delete(&key);
        match &deleted {
            Ok(()) => tracing::info!(volume = name, "deleted a volume"),
            Err(error) => tracing::warn!(volume = name, %error, "could not delete a volume"),
        }
        deleted.is_ok()
    });
    due
}

/// The descriptions of the folders of started jobs.
fn known_folders(state: &AgentState) -> BTreeMap<JobKey, FolderInfo> {
    let launched =
        state.jobs().filter_map(|(key, job)| Some((key, &job.launch.as_ref()?.workload)));
    let described = launched.map(|(key, workload)| {
        let container = workload.driver == DriverKind::Container;
        let files = workload.process.files.keys().filter(|_| !container).cloned().collect();
        (
            key.clone(),
            FolderInfo {
                container,
                stateless: workload.serving.copies == ReplicaMode::Stateless,
                files,
            },
        )
    });
    described.collect()
}
