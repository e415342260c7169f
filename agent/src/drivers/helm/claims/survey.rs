//! Asks the cluster for the claims of one tenant, marks new ones, and remembers the answer.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use guard::files;
use model::{ChartCleanup, ClaimFacts, ClaimObstacle, JobKey, Name, Slot, VolumeKey};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::{Instant, timeout};

use super::super::release::HelmRelease;
use super::super::workloads::{Workloads, identity, text};
use super::super::{HelmDriver, conditions, disk, has_release, pods};
use super::folder::{self, Folder, Storage};
use super::owners::{self, Chart, OWNERS, Owners, Role, Stage};
use super::{CLAIMS, NAMESPACE, RELEASE, labelled_release};
use crate::driver::{Cause, DriverError, JobId, ReleaseState};
use crate::host::{mounts::real_path, naming::DataFolder};
use crate::volumes::claims::{Claim, job_of};

/// The file beside the jobs' folder with the [`Record`]. The volume store may have its own list of claims there.
const RECORD: &str = "chart-claims.json";
/// The claims are listed this often for [`SETTLING`] after an installation: those of a StatefulSet come after Helm's end.
const OFTEN: Duration = Duration::from_secs(5);
const SETTLING: Duration = Duration::from_secs(60);
const IDLE: Duration = Duration::from_secs(30);
/// Volumes, nodes and workloads are read this often while no claim changes.
const UNCHANGED: Duration = Duration::from_secs(300);
/// For this time after a boot, the node may still tell the id of the boot before.
const BOOTING_MS: u64 = 600_000;

/// The facts that the cluster cannot keep.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    present: BTreeSet<VolumeKey>,
    /// Those among them that an operator may delete.
    operated: BTreeSet<VolumeKey>,
    pub(super) released: BTreeSet<VolumeKey>,
    cluster: Option<Name>,
    /// The owners that Kubernetes has refused to note on a claim, by its uid.
    pub(super) unmarked: BTreeMap<String, Owners>,
}

#[derive(Default)]
pub(super) struct Memory {
    pub(super) claims: Option<Vec<Claim>>,
    /// The listing that they come from, with its time.
    pub(super) listed: Option<(Instant, Vec<Value>)>,
    pub(super) changed_at: Option<Instant>,
    /// Each lives until the pods of a job have got over a pause.
    pub(super) pauses: BTreeMap<JobId, Weak<()>>,
}

/// The claims of one tenant on the driver's cluster.
pub(in crate::drivers::helm) struct ClusterClaims {
    /// Reads the same jobs as the agent's driver.
    pub(super) driver: HelmDriver,
    /// The agent's folder.
    pub(super) root: PathBuf,
    pub(super) tenant: Name,
    pub(super) host: Name,
    /// While false, the cluster is absent or somebody else's.
    pub(super) takes_charts: Arc<AtomicBool>,
    pub(super) runtime: Handle,
    pub(super) memory: watch::Sender<Memory>,
    pub(super) surveying: Mutex<()>,
    /// Makes [`Self::follow`] ask at once.
    pub(in crate::drivers::helm) wake: Arc<Notify>,
    /// A pause excludes the start and the end of its jobs.
    pub(super) turns: std::sync::Mutex<BTreeMap<JobId, Arc<Mutex<()>>>>,
    pub(super) this: Weak<Self>,
}

/// A claim with its objects.
pub(super) struct Found {
    pub(super) claim: Claim,
    pub(super) owners: Owners,
    pub(super) object: Value,
    /// Its PersistentVolume, or null.
    pub(super) volume: Value,
}

#[derive(Default)]
pub(super) struct Survey {
    pub(super) charts: Vec<Chart>,
    pub(super) found: Vec<Found>,
    /// The workloads and pods in the namespaces of the claims.
    pub(super) objects: Vec<Value>,
    pub(super) nodes: Vec<Value>,
    /// The namespaces whose objects are unknown.
    pub(super) unlisted: BTreeSet<String>,
}

impl Record {
    pub(super) fn read(path: &Path) -> Self {
        files::read_json(path).unwrap_or_default()
    }

    /// The claims with the annotations that Kubernetes has refused. Forgets those of other claims.
    pub(super) fn complete(&mut self, listed: &[Value]) -> Vec<Value> {
        let (mut claims, mut before) = (listed.to_vec(), std::mem::take(&mut self.unmarked));
        for claim in &mut claims {
            if let Some((uid, owners)) = before.remove_entry(text(claim, "/metadata/uid")) {
                claim["metadata"]["annotations"][OWNERS] = json!(owners).to_string().into();
                self.unmarked.insert(uid, owners);
            }
        }
        claims
    }
}

impl HelmDriver {
    /// Notes that the claims of the driver in a folder have gone with their cluster, as somebody has ordered.
    pub(crate) fn release_claims(folder: &Path) -> io::Result<()> {
        let Record { present, released, cluster, .. } = Record::read(&folder.join(RECORD));
        let record = Record { released: &released | &present, cluster, ..Record::default() };
        files::write_json(&folder.join(RECORD), &record)
    }
}

impl ClusterClaims {
    pub(super) fn record_path(&self) -> PathBuf {
        self.driver.jobs.with_file_name(RECORD)
    }

    pub(super) fn frozen_path(&self) -> PathBuf {
        self.driver.jobs.with_file_name("frozen-pods")
    }

    /// Keeps the answer fresh while the driver exists.
    pub(super) async fn follow(this: Weak<Self>) {
        let mut asked_at: Option<Instant> = None;
        while let Some(claims) = this.upgrade() {
            let changed_at = claims.memory.borrow().changed_at;
            if changed_at.is_some_and(|at| at.elapsed() < SETTLING)
                || asked_at.is_none_or(|at| at.elapsed() >= IDLE)
            {
                asked_at = Some(Instant::now());
                if !claims.is_unchanged().await
                    && let Err(error) = claims.survey(None).await
                {
                    tracing::debug!(%error, "could not list the volume claims");
                }
            }
            let wake = claims.wake.clone();
            drop(claims);
            if timeout(OFTEN, wake.notified()).await.is_ok() {
                asked_at = None;
            }
        }
    }

    async fn is_unchanged(&self) -> bool {
        let listed = self.memory.borrow().listed.clone().filter(|(at, _)| at.elapsed() < UNCHANGED);
        let Some((_, before)) = listed else { return false };
        self.takes_charts.load(Ordering::Relaxed)
            && self.driver.kubernetes.list(CLAIMS).await.is_ok_and(|now| now == before)
    }

    /// Asks now. `installed` is a job whose installation has just succeeded.
    pub(super) async fn survey(&self, installed: Option<&JobId>) -> Result<Survey, DriverError> {
        let _alone = self.surveying.lock().await;
        let survey = Box::pin(self.ask(installed)).await;
        let found = survey.as_ref().ok().map(|survey| survey.found.iter());
        self.memory.send_modify(|memory| {
            memory.claims = found.map(|all| all.map(|found| found.claim.clone()).collect());
            memory.listed.take_if(|_| survey.is_err());
        });
        survey
    }

    async fn ask(&self, installed: Option<&JobId>) -> Result<Survey, DriverError> {
        let (cluster, mut record) = (&self.driver.kubernetes, Record::read(&self.record_path()));
        if !self.takes_charts.load(Ordering::Relaxed) {
            let absent = DriverError::transient(Cause::NoAnswer, "Kubernetes is not available");
            return record.present.is_empty().then(Survey::default).ok_or(absent);
        }
        let mut survey = Survey { charts: self.charts(installed).await?, ..Survey::default() };
        record.cluster =
            survey.charts.first().map(|chart| chart.key.cluster.clone()).or(record.cluster);
        let listed = cluster.list(CLAIMS).await?;
        let mut namespaces = BTreeSet::new();
        for chart in &survey.charts {
            let notes = self.driver.notes(&chart.job);
            namespaces.extend(notes.namespaces(&chart.release).into_iter().map(str::to_owned));
        }
        let claims = record.complete(&listed);
        let near = Vec::from_iter(claims.iter().filter(|claim| {
            namespaces.contains(identity(claim).1)
                || labelled_release(claim).is_some()
                || !owners::stated(claim).is_empty()
        }));
        for namespace in BTreeSet::from_iter(near.iter().map(|claim| identity(claim).1)) {
            let objects = cluster.list_in(pods::KINDS, namespace).await;
            survey.add(namespace, objects);
        }
        let mut volumes = Vec::new();
        if !near.is_empty() {
            let all = cluster.list("persistentvolumes,nodes").await?.into_iter();
            (survey.nodes, volumes) = all.partition(|object| object["kind"] == "Node");
            self.find_operated(&mut survey).await;
        }
        let visible = folder::visible(cluster, &survey.nodes).await?;
        let own = real_path(&self.root).map_err(disk("find the agent's folder"))?;
        let storage = Storage { nodes: survey.nodes.len(), visible: &visible, own: &own };
        for object in near {
            let owners = self.mark(object, &survey, &mut record).await?;
            let name = &object["spec"]["volumeName"];
            let volume = volumes.iter().find(|volume| volume["metadata"]["name"] == *name);
            let volume = volume.cloned().unwrap_or_default();
            for (entry, role) in &owners {
                let Some(key) = owners::key_of(entry, &self.tenant, object) else { continue };
                let folder = match role {
                    Role::Operator => Err(ClaimObstacle::OfOperator),
                    Role::Own | Role::Foreign => storage.folder(object, &volume),
                };
                let claim = survey.describe(key, *role, object, folder);
                let (owners, object, volume) = (owners.clone(), object.clone(), volume.clone());
                survey.found.push(Found { claim, owners, object, volume });
            }
        }
        survey.note(&mut record);
        self.keep(&record)?;
        self.end_lost_pauses(&survey).await?;
        let is_early =
            visible.is_empty() && !volumes.is_empty() && files::boottime_ms() < BOOTING_MS;
        let listed = (!is_early && survey.unlisted.is_empty()).then(|| (Instant::now(), listed));
        self.memory.send_modify(|memory| memory.listed = listed);
        Ok(survey)
    }

    fn keep(&self, record: &Record) -> Result<(), DriverError> {
        if *record == Record::read(&self.record_path()) {
            return Ok(());
        }
        files::write_json(&self.record_path(), record).map_err(disk("write the list of claims"))
    }

    async fn charts(&self, installed: Option<&JobId>) -> Result<Vec<Chart>, DriverError> {
        let mut charts = Vec::new();
        for found in self.driver.jobs()? {
            let Some(folder) = DataFolder::of_path(&self.root, &found.spec.data_dir) else {
                continue;
            };
            let release = HelmRelease::of(&found.spec);
            let stage =
                match found.state.release {
                    _ if installed == Some(&found.job) => Stage::JustInstalled,
                    _ if has_release(&found.state) => Stage::Present,
                    // An adoption that is taken back leaves the release to its former owner.
                    Some(ReleaseState::Ended(ChartCleanup::Uninstall {
                        delete_claims, ..
                    })) if !self.exists(&release).await? => Stage::Uninstalled { delete_claims },
                    _ => Stage::GivenBack,
                };
            let (named, job, key) = (self.driver.notes(&found.job).claims, found.job, folder.key);
            charts.push(Chart { job, key, release, stage, named, operated: Vec::new() });
        }
        Ok(charts)
    }

    async fn exists(&self, release: &HelmRelease) -> Result<bool, DriverError> {
        let history = release.history(&self.driver.kubernetes).await?;
        Ok(history.last().is_some_and(|last| last.status != "uninstalled"))
    }

    async fn find_operated(&self, survey: &mut Survey) {
        for chart in &mut survey.charts {
            let resources = self.driver.notes(&chart.job).custom_resources;
            // Without an answer, the claims that are marked stay so.
            let resources = conditions::look(&self.driver.kubernetes, &resources).await.0;
            let Some(resources) = resources.filter(|all| !all.is_empty()) else { continue };
            let all = Workloads::new(survey.objects.clone());
            chart.operated = all.pods_below(&resources).into_iter().cloned().collect();
        }
    }

    /// Brings the annotation of a claim up to date, and returns it.
    async fn mark(
        &self,
        claim: &Value,
        survey: &Survey,
        record: &mut Record,
    ) -> Result<Owners, DriverError> {
        let before = owners::stated(claim);
        let mut owners = owners::decide(claim, &survey.charts, &survey.objects);
        let mut labels = json!({});
        let is_left = owners.is_empty() && !owners::is_deleted(claim);
        if let Some(release) = labelled_release(claim).filter(|_| is_left) {
            if before.values().any(|role| *role == Role::Own)
                || survey.charts.iter().any(|chart| chart.release == release)
            {
                // It was given back.
                labels = json!({ RELEASE: null, NAMESPACE: null });
            } else if let Ok(name) = Name::new(release.name.replace('.', "-").as_str())
                && !self.exists(&release).await?
            {
                // Earlier releases left only the labels.
                let job = JobKey {
                    tenant: self.tenant.clone(),
                    deployment: name.clone(),
                    cluster: record.cluster.clone().unwrap_or_else(|| self.host.clone()),
                    application: name,
                    slot: Slot::Partition(0),
                };
                owners.insert(owners::entry(&owners::volume_of(&job, claim)), Role::Own);
            }
        }
        let uid = text(claim, "/metadata/uid");
        if owners == before && labels == json!({}) && !record.unmarked.contains_key(uid) {
            return Ok(owners);
        }
        // First, because a claim that vanishes without this note counts as lost.
        let former = before.keys().filter(|entry| !owners.contains_key(*entry));
        let former = former.filter_map(|entry| owners::key_of(entry, &self.tenant, claim));
        record.released.extend(former);
        self.keep(record)?;
        let mut patch = annotated(&owners);
        patch["metadata"]["labels"] = labels;
        record.unmarked.remove(uid);
        // An admission webhook may refuse this for good, which must not hold up the charts.
        if let Err(error) = self.driver.kubernetes.patch(claim, &patch).await {
            if owners != before {
                tracing::warn!(claim = identity(claim).2, %error, "could not annotate a volume claim");
            }
            record.unmarked.insert(uid.to_owned(), owners.clone());
        }
        Ok(owners)
    }
}

/// The patch that gives a claim these owners.
pub(super) fn annotated(owners: &Owners) -> Value {
    let text = (!owners.is_empty()).then(|| json!(owners).to_string());
    json!({ "metadata": { "annotations": { OWNERS: text } } })
}

impl Survey {
    pub(super) fn get(&self, key: &VolumeKey) -> Option<&Found> {
        self.found.iter().find(|found| found.claim.key == *key)
    }

    /// Takes the objects of a namespace. Without them its claims keep their owners, and count as used.
    fn add(&mut self, namespace: &str, objects: Result<Vec<Value>, DriverError>) {
        match objects {
            Ok(objects) => self.objects.extend(objects),
            Err(error) => {
                tracing::debug!(namespace, %error, "could not list the users of volume claims");
                self.unlisted.insert(namespace.to_owned());
                let new =
                    self.charts.iter_mut().filter(|chart| chart.stage == Stage::JustInstalled);
                new.for_each(|chart| chart.stage = Stage::Present);
            }
        }
    }

    /// The job that has a volume.
    pub(super) fn chart_of(&self, key: &VolumeKey) -> Option<&Chart> {
        let job = job_of(key)?;
        self.charts.iter().find(|chart| chart.key == job)
    }

    fn describe(&self, key: VolumeKey, role: Role, object: &Value, folder: Folder) -> Claim {
        let is_unused = role != Role::Operator
            && !self.unlisted.contains(identity(object).1)
            && self.chart_of(&key).is_some_and(|chart| chart.is_without(object, &self.objects));
        let obstacle = folder.as_ref().err().copied();
        let facts = ClaimFacts { obstacle, is_unused, is_foreign: role != Role::Own };
        Claim { key, uid: text(object, "/metadata/uid").to_owned(), facts, folder: folder.ok() }
    }

    /// Notes the present claims, and those whose end is no loss.
    fn note(&self, record: &mut Record) {
        let deleted = Stage::Uninstalled { delete_claims: true };
        let mut expected = std::mem::take(&mut record.present);
        expected.retain(|key| {
            self.chart_of(key)
                .is_some_and(|chart| chart.stage == deleted || chart.has_shed(key, &self.objects))
        });
        expected.append(&mut record.operated);
        let claims = || self.found.iter().map(|found| &found.claim);
        let is_operated = |claim: &&Claim| claim.facts.obstacle == Some(ClaimObstacle::OfOperator);
        record.present = claims().map(|claim| claim.key.clone()).collect();
        record.operated = claims().filter(is_operated).map(|claim| claim.key.clone()).collect();
        record.released = &(&record.released | &expected) - &record.present;
    }
}
