//! Keeps pods from writing to claims: freezes them where the agent can, and otherwise scales their workloads to zero.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use model::VolumeKey;
use serde_json::{Value, json};
use tokio::sync::{OwnedMutexGuard, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::super::Kubernetes;
use super::super::pods::{self, PAUSED};
use super::super::release::HelmRelease;
use super::super::workloads::{Workloads, identity, text};
use super::freezer::{self, Frozen};
use super::owners::{self, mounts, needs};
use super::survey::{ClusterClaims, Survey};
use crate::driver::{Cause, DriverError, JobId};
use crate::volumes::claims::ClaimPause;

/// Longest wait for pods to end, and for an installation to end.
const WAIT_MAX: Duration = Duration::from_secs(300);
const POLL: Duration = Duration::from_millis(500);
/// The times after a pause in which thawed pods, and new ones, need not be ready.
const THAWING: Duration = Duration::from_secs(15);
const STARTING: Duration = Duration::from_secs(60);

/// Dropping it ends a pause. Its receiver goes when the pause is over or broken.
pub(super) struct PauseHandle {
    pub(super) end: oneshot::Sender<()>,
    pub(super) frozen: Vec<PathBuf>,
    pub(super) began: Instant,
}

impl ClaimPause for PauseHandle {
    fn holds(&self) -> bool {
        !self.end.is_closed() && freezer::are_still(&self.frozen)
    }

    fn age(&self) -> Duration {
        self.began.elapsed()
    }
}

/// Whether a pod may have processes.
pub(super) fn is_active(pod: &Value) -> bool {
    pod["kind"] == "Pod"
        && !text(pod, "/spec/nodeName").is_empty()
        && !matches!(text(pod, "/status/phase"), "Succeeded" | "Failed")
}

fn uid(object: &Value) -> &str {
    text(object, "/metadata/uid")
}

fn busy(pod: &Value, why: &str) -> DriverError {
    let message = format!("pod {} mounts a volume claim, and {why}", identity(pod).2);
    DriverError::transient(Cause::Running, message)
}

/// Waits until those pods of a suspended release have ended that mount claims.
pub(in crate::drivers::helm) async fn await_writers(
    cluster: &Kubernetes,
    release: &HelmRelease,
) -> Result<(), DriverError> {
    let began = Instant::now();
    loop {
        let all = Workloads::new(cluster.list(pods::KINDS).await?);
        let is_writer = |pod: &&Value| is_active(pod) && owners::mounted(pod).next().is_some();
        match all.pods_below(all.of(release)).into_iter().find(is_writer) {
            None => return Ok(()),
            Some(pod) if began.elapsed() > WAIT_MAX => return Err(busy(pod, "has not ended")),
            Some(_) => {}
        }
        sleep(POLL * 2).await;
    }
}

/// Starts a paused workload again, unless it has changed since it was read.
async fn wake(cluster: &Kubernetes, workload: &Value) -> Result<(), DriverError> {
    let Some(undo) = workload["metadata"]["annotations"][PAUSED].as_str() else { return Ok(()) };
    let version = &workload["metadata"]["resourceVersion"];
    let metadata = json!({ "annotations": { PAUSED: null }, "resourceVersion": version });
    let spec = undo.parse::<Value>().unwrap_or_else(|_| json!({}));
    cluster.patch(workload, &json!({ "metadata": metadata, "spec": spec })).await
}

/// One pause.
struct Pause {
    claims: Arc<ClusterClaims>,
    keys: Vec<VolumeKey>,
    turns: Vec<OwnedMutexGuard<()>>,
    /// See `Memory::pauses`.
    token: Arc<()>,
    frozen: Frozen,
    scaled: Vec<Value>,
    /// The pods that cannot write.
    harmless: BTreeSet<String>,
}

impl ClusterClaims {
    /// Waits until nothing else pauses, starts or ends a job.
    pub(super) async fn turn(&self, job: &JobId) -> OwnedMutexGuard<()> {
        let turn = storage::lock(&self.turns).entry(job.clone()).or_default().clone();
        turn.lock_owned().await
    }

    pub(super) fn is_paused(&self, job: &JobId) -> bool {
        self.memory.borrow().pauses.get(job).is_some_and(|token| token.strong_count() > 0)
    }

    /// Starts the workloads that an earlier agent, or a failed request, has left paused.
    pub(super) async fn end_lost_pauses(&self, survey: &Survey) -> Result<(), DriverError> {
        for chart in &survey.charts {
            for workload in &survey.objects {
                if chart.release.has(workload) && !self.is_paused(&chart.job) {
                    wake(&self.driver.kubernetes, workload).await?;
                }
            }
        }
        Ok(())
    }

    /// The pause lasts while the result lives, and at most `limit`.
    pub(super) async fn begin_pause(
        self: Arc<Self>,
        keys: &[VolumeKey],
        limit: Duration,
    ) -> Result<PauseHandle, DriverError> {
        let survey = self.survey(None).await?;
        let is_meant =
            |key: &&VolumeKey| keys.iter().any(|meant| meant.id.claim() == key.id.claim());
        let shared = survey.found.iter().map(|found| &found.claim.key).filter(is_meant);
        let jobs = BTreeSet::from_iter(shared.filter_map(|key| Some(&survey.chart_of(key)?.job)));
        let (frozen, scaled, harmless, turns, token) = Default::default();
        let (claims, keys) = (self.clone(), keys.to_vec());
        let mut pause = Pause { claims, keys, turns, token, frozen, scaled, harmless };
        for job in &jobs {
            let late = |_| DriverError::transient(Cause::Running, "the chart is being updated");
            pause.turns.push(timeout(WAIT_MAX, self.turn(job)).await.map_err(late)?);
        }
        let tokens = jobs.iter().map(|job| ((*job).clone(), Arc::downgrade(&pause.token)));
        self.memory.send_modify(|memory| memory.pauses.extend(tokens));
        let stopped = pause.stop(&jobs).await;
        let ((end, ended), frozen) = (oneshot::channel(), pause.frozen.groups.clone());
        let limit = if stopped.is_ok() { limit } else { Duration::ZERO };
        self.runtime.spawn(async move {
            tokio::select! {
                _ = timeout(limit, ended) => {}
                () = pause.until_broken() => {}
            }
            pause.end().await;
        });
        stopped.map(|began| PauseHandle { end, frozen, began })
    }
}

fn mounts_any(pod: &Value, keys: &[VolumeKey]) -> bool {
    keys.iter().filter_map(|key| key.id.claim()).any(|claim| mounts(pod, claim))
}

/// Fails if the end of these pods would complete the deletion of a claim.
pub(super) fn check_claims_stay(pods: &[&Value], claims: &[Value]) -> Result<(), DriverError> {
    for (_, namespace, name) in
        claims.iter().filter(|claim| owners::is_deleted(claim)).map(identity)
    {
        if pods.iter().any(|pod| mounts(pod, (namespace, name))) {
            let message = format!(
                "claim {namespace}/{name} is being deleted, and would go with its pods, which cannot be frozen; \
                 to save its data, add the deployment to `live` in the backup policy"
            );
            return Err(DriverError::transient(Cause::Running, message));
        }
    }
    Ok(())
}

impl Pause {
    /// The pods on the node that mount the claims, also those that have ended.
    async fn pods(&self) -> Result<Vec<Value>, DriverError> {
        let mut all = Vec::new();
        let claims = self.keys.iter().filter_map(|key| key.id.claim());
        let namespaces: BTreeSet<&str> = claims.map(|(namespace, _)| namespace).collect();
        for namespace in namespaces {
            all.extend(self.claims.driver.kubernetes.list_in("pods", namespace).await?);
        }
        all.retain(|pod| !text(pod, "/spec/nodeName").is_empty() && mounts_any(pod, &self.keys));
        Ok(all)
    }

    /// Returns when the pods began to be held up.
    async fn stop(&mut self, jobs: &BTreeSet<&JobId>) -> Result<Instant, DriverError> {
        let mut pods = self.pods().await?;
        let active = pods.iter().filter(|pod| is_active(pod));
        let groups: Option<Vec<_>> = active.map(|pod| freezer::group_of(uid(pod))).collect();
        let mut began = Instant::now();
        let frozen = match groups {
            Some(groups) => Frozen::freeze(groups, &self.claims.frozen_path()).await,
            None => Err(io::Error::other("the agent does not see the control group of a pod")),
        };
        if let Err(error) = frozen.map(|frozen| self.frozen = frozen) {
            tracing::warn!(%error, "could not freeze pods for a copy; trying to scale them to zero");
            began = self.scale(jobs).await?;
            while let Some(pod) = pods.iter().find(|pod| is_active(pod)) {
                if began.elapsed() > WAIT_MAX {
                    return Err(busy(pod, "has not ended"));
                }
                sleep(POLL).await;
                pods = self.pods().await?;
            }
        }
        self.harmless = pods.iter().map(|pod| uid(pod).to_owned()).collect();
        Ok(began)
    }

    async fn scale(&mut self, jobs: &BTreeSet<&JobId>) -> Result<Instant, DriverError> {
        let (survey, cluster) = (self.claims.survey(None).await?, &self.claims.driver.kubernetes);
        let charts = Vec::from_iter(survey.charts.iter().filter(|chart| jobs.contains(&chart.job)));
        let claims = Vec::from_iter(self.keys.iter().filter_map(|key| survey.get(key)));
        let workloads = Vec::from_iter(survey.objects.iter().filter(|object| {
            object["kind"] != "Pod"
                && charts.iter().any(|chart| chart.release.has(object))
                && claims.iter().any(|found| needs(object, &found.object))
        }));
        // Nothing is stopped in vain. A suspended CronJob does not end its Jobs.
        let all = Workloads::new(survey.objects.clone());
        let ending =
            all.pods_below(workloads.iter().copied().filter(|one| one["kind"] != "CronJob"));
        let mut writers =
            survey.objects.iter().filter(|pod| is_active(pod) && mounts_any(pod, &self.keys));
        if let Some(pod) = writers.find(|pod| !ending.contains(pod)) {
            return Err(busy(pod, "can be neither frozen nor scaled to zero"));
        }
        check_claims_stay(&ending, &cluster.list("persistentvolumeclaims").await?)?;
        for chart in charts {
            // With `whenScaled: Delete`, the claims would go with the pods.
            super::protect(cluster, &chart.release).await?;
        }
        let began = Instant::now();
        for workload in workloads {
            self.scaled.push(workload.clone());
            pods::stop(cluster, workload, PAUSED).await?;
        }
        Ok(began)
    }

    /// Returns when something may write. A pod is listed well before its first process starts.
    async fn until_broken(&self) {
        let is_harmless = |pod: &Value| self.harmless.contains(uid(pod));
        while self.pods().await.is_ok_and(|pods| pods.iter().all(is_harmless))
            && freezer::are_still(&self.frozen.groups)
        {
            sleep(POLL).await;
        }
    }

    async fn end(mut self) {
        self.frozen = Frozen::default();
        let cluster = &self.claims.driver.kubernetes;
        for workload in &self.scaled {
            let (kind, namespace, name) = identity(workload);
            let now = cluster.json(&["get", kind, name, "-n", namespace, "-o", "json"]).await;
            let woken = async { wake(cluster, &now?).await };
            if let Err(error) = woken.await {
                tracing::warn!(workload = name, %error, "could not start a paused workload yet");
                self.token = Arc::default();
                self.claims.expect_changes();
            }
        }
        self.turns.clear();
        sleep(if self.scaled.is_empty() { THAWING } else { STARTING }).await;
    }
}
