//! Proposes what an agent reports about its volumes, and finds those that it has to delete.

use super::propose::persist;
use crate::Sessions;
use api::v1;
use consensus::Ledger;
use model::{
    Caller, ClaimFacts, Command, CopyConflict, DataReport, Revision, State, VolumeCommand,
    VolumeKey,
    limits::{CHANGED_FILES_MAX, HOST_VOLUMES_MAX, PATH_MAX_BYTES},
};
use node_core::rows::HostKey;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use storage::lock;

/// Most volumes in one proposal, which keeps the command below 1 MiB.
const VOLUMES_AT_ONCE: usize = 256;

/// Reported volumes that are not proposed yet.
#[derive(Default)]
pub(super) struct ReportedVolumes {
    found: BTreeSet<VolumeKey>,
    deleted: BTreeSet<VolumeKey>,
    missing: BTreeSet<VolumeKey>,
    all: Option<DataReport>,
    changed_files: Option<BTreeMap<VolumeKey, Vec<String>>>,
    /// All claims that the agent has. They stay, because control may take them only later, as after an accepted loss.
    claims: BTreeMap<VolumeKey, ClaimFacts>,
    released: BTreeSet<VolumeKey>,
    /// Whether the state may lack some of `claims`.
    has_claim_news: bool,
    /// The claims whose loss this session has seen in the state. A row beside other copies outlives the acceptance of
    /// that loss, so the agent's next report must not lose it again.
    lost_claims: Arc<Mutex<BTreeSet<VolumeKey>>>,
}

/// The name of a folder does not tell `+` from `/`.
fn folder(key: &VolumeKey) -> String {
    key.to_string().replace('+', "/")
}

impl ReportedVolumes {
    pub(super) fn is_empty(&self) -> bool {
        self.found.is_empty()
            && self.deleted.is_empty()
            && self.missing.is_empty()
            && self.all.is_none()
            && self.changed_files.is_none()
            && self.released.is_empty()
            && !self.has_claim_news
    }

    /// Takes the reports to propose them.
    pub(super) fn take(&mut self) -> Self {
        let (claims, lost_claims) = (self.claims.clone(), self.lost_claims.clone());
        std::mem::replace(self, Self { claims, lost_claims, ..Self::default() })
    }

    /// Compares the agent's claims with the state. Returns whether they have to be proposed.
    pub(super) fn compare_claims(&mut self, state: &State) -> bool {
        self.has_claim_news |=
            self.claims.iter().any(|(key, facts)| state.is_news_of_claim(key, *facts));
        self.has_claim_news
    }

    pub(super) fn add_all(&mut self, (tenant, host): &HostKey, mut report: v1::DataReport) {
        report.lists_copies &= report.copies.len().max(report.running.len()) <= HOST_VOLUMES_MAX;
        report.running.truncate(if report.lists_copies { HOST_VOLUMES_MAX } else { 0 });
        report.newer.truncate(HOST_VOLUMES_MAX);
        self.all = Some(api::convert::volume::report_from_proto((tenant, host), report));
    }

    pub(super) fn add(&mut self, (tenant, host): &HostKey, report: &v1::VolumeReport) {
        let key = |name: &String| VolumeKey::parse(tenant, name, host);
        let room = |keys: &BTreeSet<VolumeKey>| HOST_VOLUMES_MAX.saturating_sub(keys.len());
        for deleted in report.deleted.iter().filter_map(key).take(room(&self.deleted)) {
            self.found.remove(&deleted);
            self.deleted.insert(deleted);
        }
        self.found.extend(report.found.iter().filter_map(key).take(room(&self.found)));
        self.missing.extend(report.missing.iter().filter_map(key).take(room(&self.missing)));
        self.released.extend(report.released.iter().filter_map(key).take(room(&self.released)));
        let gone = report.deleted.iter().chain(&report.missing).chain(&report.released);
        for claim in gone.filter_map(key) {
            self.claims.remove(&claim);
        }
        for claim in &report.claims {
            let Some(volume) = key(&claim.volume) else { continue };
            if self.claims.len() < HOST_VOLUMES_MAX || self.claims.contains_key(&volume) {
                self.released.remove(&volume);
                self.claims.insert(volume, api::convert::volume::claim_from_proto(claim));
                self.has_claim_news = true;
            }
        }
        if report.lists_changed_files {
            let all = report.changed_files.iter().filter_map(|files| {
                let paths = files.paths.iter().filter(|path| path.len() <= PATH_MAX_BYTES);
                Some((key(&files.volume)?, paths.take(CHANGED_FILES_MAX).cloned().collect()))
            });
            self.changed_files = Some(all.collect());
        }
    }

    /// Proposes all reports, and returns the confirmation of the missing volumes.
    pub(super) async fn propose(
        mut self,
        sessions: &Sessions,
        host: &HostKey,
    ) -> Option<v1::MissingTaken> {
        let mut missing = std::mem::take(&mut self.missing);
        let changed_files = self.changed_files.take();
        let (claims, released) =
            (std::mem::take(&mut self.claims), std::mem::take(&mut self.released));
        self.has_claim_news = false;
        let lost = self.lost_claims.clone();
        lock(&lost).retain(|key| !claims.contains_key(key));
        let news = &missing - &*lock(&lost);
        self.propose_present(sessions, host).await;
        if let Some(all) = changed_files {
            propose_changed_files(sessions, host, all).await;
        }
        propose_missing(sessions, host, &news).await;
        // After the losses, because a claim may be the successor of a missing one.
        propose_claims(sessions, host, claims, released).await;
        sessions.context().ledger.read(|state| {
            lock(&lost).extend(missing.extract_if(.., |key| is_lost_claim(state, key)));
        });
        let names: Vec<String> = missing.iter().map(ToString::to_string).collect();
        (!names.is_empty()).then_some(v1::MissingTaken { names })
    }

    /// Proposes what the state lacks. Every session begins with all volumes, and mostly there is nothing.
    async fn propose_present(mut self, sessions: &Sessions, (tenant, host): &HostKey) {
        if let Some(report) = self.all.take() {
            propose_data(sessions, report).await;
        }
        let known: BTreeSet<String> = sessions.context().ledger.read(|state| {
            let kept = state.volumes_on(tenant, host).filter(|(_, copy)| {
                !copy.deleting && !copy.is_lost() && *copy.doubt != Some(CopyConflict::Unreadable)
            });
            kept.map(|(key, _)| folder(key)).collect()
        });
        self.found.retain(|key| !known.contains(&folder(key)));
        // Deletions come first: a volume may have been created again since.
        while !self.is_empty() {
            let take = |keys: &mut BTreeSet<VolumeKey>| -> Vec<VolumeKey> {
                std::iter::from_fn(|| keys.pop_first()).take(VOLUMES_AT_ONCE).collect()
            };
            let deleted = take(&mut self.deleted);
            let found = if deleted.is_empty() { take(&mut self.found) } else { Vec::new() };
            let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
            let report = VolumeCommand::Report {
                tenant: tenant.clone(),
                host: host.clone(),
                found,
                deleted,
            };
            drop(persist(sessions, caller, Command::Volume(Box::new(report))).await);
        }
    }
}

/// Whether the agent has to go on missing a claim. Its chart keeps its order, so nothing else would keep the next
/// installation from creating it empty.
fn is_lost_claim(state: &State, key: &VolumeKey) -> bool {
    key.id.claim().is_some()
        && state.volumes.get(key).is_some_and(|copy| copy.is_lost() && !copy.deleting)
}

/// The volumes whose deletion was requested, and that no job uses any more.
pub(super) fn deletions(state: &State, (tenant, host): &HostKey) -> Vec<v1::VolumeDeletion> {
    let all = state.volumes_on(tenant, host);
    let due = all.filter(|(key, copy)| {
        copy.deleting
            && state.users_of_volume(key).next().is_none()
            && state.task_with_volume(key).is_none()
    });
    due.map(|(key, copy)| v1::VolumeDeletion { name: key.to_string(), revision: copy.revision.0 })
        .collect()
}

/// Proposes the changed files of the volumes for which the state has others.
async fn propose_changed_files(
    sessions: &Sessions,
    (tenant, host): &HostKey,
    mut all: BTreeMap<VolumeKey, Vec<String>>,
) {
    let reports: Vec<VolumeCommand> = sessions.context().ledger.read(|state| {
        let rows = state.volumes_on(tenant, host).take_while(|_| !state.is_before(18));
        let reports = rows.filter_map(|(key, copy)| {
            let paths = all.remove(key).unwrap_or_default();
            (paths != *copy.changed_files)
                .then(|| VolumeCommand::ReportChangedFiles(key.clone(), paths))
        });
        reports.collect()
    });
    for report in reports {
        let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
        drop(persist(sessions, caller, Command::Volume(Box::new(report))).await);
    }
}

/// Proposes the claims for which the state has other facts, and the released ones that it still has.
async fn propose_claims(
    sessions: &Sessions,
    (tenant, host): &HostKey,
    mut claims: BTreeMap<VolumeKey, ClaimFacts>,
    mut released: BTreeSet<VolumeKey>,
) {
    sessions.context().ledger.read(|state| {
        claims.retain(|key, facts| state.is_news_of_claim(key, *facts));
        released.retain(|key| state.may_release_claim(key));
    });
    while !claims.is_empty() || !released.is_empty() {
        let report = VolumeCommand::ReportClaims {
            tenant: tenant.clone(),
            host: host.clone(),
            claims: std::iter::from_fn(|| claims.pop_first()).take(VOLUMES_AT_ONCE).collect(),
            released: std::iter::from_fn(|| released.pop_first()).take(VOLUMES_AT_ONCE).collect(),
        };
        let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
        drop(persist(sessions, caller, Command::Volume(Box::new(report))).await);
    }
}

/// Proposes the loss of the volumes that the state takes for present.
async fn propose_missing(sessions: &Sessions, (tenant, host): &HostKey, all: &BTreeSet<VolumeKey>) {
    let folders: BTreeSet<String> = all.iter().map(folder).collect();
    let missing: Vec<VolumeKey> = sessions.context().ledger.read(|state| {
        let rows = state.volumes_on(tenant, host).take_while(|_| !folders.is_empty());
        let rows = rows.filter(|(key, copy)| !copy.is_lost() && folders.contains(&folder(key)));
        rows.map(|(key, _)| key.clone()).collect()
    });
    for missing in missing.chunks(VOLUMES_AT_ONCE).map(<[_]>::to_vec) {
        let (tenant, host) = (tenant.clone(), host.clone());
        let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
        let report = VolumeCommand::ReportMissing { tenant, host, missing };
        drop(persist(sessions, caller, Command::Volume(Box::new(report))).await);
    }
}

/// The command that has a host confirm its volumes, if its agent has no orders later than `newest` although it had some.
pub(super) fn recheck(
    state: &State,
    (tenant, host): &HostKey,
    newest: Revision,
) -> Option<Command> {
    state.has_forgotten_orders(tenant, host, newest).then(|| {
        let (tenant, host) = (tenant.clone(), host.clone());
        Command::Volume(Box::new(VolumeCommand::Recheck { tenant, host }))
    })
}

/// Proposes the report of all data, with the names that the state has for its copies.
async fn propose_data(sessions: &Sessions, mut report: DataReport) {
    let (tenant, host) = (report.tenant.clone(), report.host.clone());
    let known: Option<BTreeMap<String, VolumeKey>> = sessions.context().ledger.read(|state| {
        let all = state.volumes_on(&tenant, &host).map(|(key, _)| (folder(key), key.clone()));
        state.owes_data(&tenant, &host).then(|| all.collect())
    });
    let Some(known) = known else { return };
    for copy in report.copies.iter_mut().flatten() {
        copy.key = known.get(&folder(&copy.key)).unwrap_or(&copy.key).clone();
    }
    let command = Command::Volume(Box::new(VolumeCommand::ReportData(report)));
    drop(persist(sessions, Caller::Agent { tenant, host }, command).await);
}

/// The copies whose jobs have moved on.
pub(super) fn superseded(state: &State, (tenant, host): &HostKey) -> Vec<v1::SupersededVolume> {
    let all = state.superseded_volumes(tenant, host).into_iter();
    all.map(|(key, at)| v1::SupersededVolume { name: key.to_string(), revision: at.0 }).collect()
}
