//! Joins the driver and the volume store: the store reaches claims, and starts and ends of releases respect its work.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fmt, io};

use api::v1;
use futures::FutureExt;
use futures::future::BoxFuture;
use model::{Name, VolumeKey};
use serde_json::Value;
use tokio::runtime::Handle;
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;

use super::super::workloads::{condition, identity, text, time_since};
use super::super::{HelmDriver, disk};
use super::definition::Definition;
use super::labelled_release;
use super::owners::{self, Role, mounted, mounts};
use super::pause::is_active;
use super::survey::{ClusterClaims, Record, annotated};
use crate::driver::{Cause, DriverError, JobCommand, JobId, JobState, SecretVariable};
use crate::host_files::blocking;
use crate::volumes::VolumeStore;
use crate::volumes::claims::{Claim, ClaimPause, Claims};

/// A database that creates its files may be ready for a moment, and then restart.
const STEADY: Duration = Duration::from_secs(10);

impl HelmDriver {
    /// Makes the claims of a tenant's charts volumes of a store. Call it within the runtime.
    pub(crate) fn use_volumes(
        &mut self,
        store: Arc<VolumeStore>,
        tenant: Name,
        host: Name,
        takes_charts: Arc<AtomicBool>,
    ) {
        let claims = Arc::new_cyclic(|this| ClusterClaims {
            driver: self.beside(),
            root: store.root().to_owned(),
            tenant,
            host,
            takes_charts,
            runtime: Handle::current(),
            memory: Default::default(),
            surveying: Default::default(),
            wake: Default::default(),
            turns: Default::default(),
            this: this.clone(),
        });
        super::freezer::thaw_noted(&claims.frozen_path());
        claims.expect_changes();
        claims.runtime.spawn(ClusterClaims::follow(Arc::downgrade(&claims)));
        store.use_claims(claims.clone());
        self.volumes = Some((store, claims));
    }

    /// Installs a release, but never on claims that are being filled, or in the place of one that has vanished.
    pub(in crate::drivers::helm) async fn start_on_claims(
        &self,
        job: &JobId,
        secrets: &[SecretVariable],
    ) -> Result<JobState, DriverError> {
        let install = Box::pin(self.install(job, secrets));
        let Some((store, claims)) = &self.volumes else { return install.await };
        let (spec, store) = (self.spec(job)?, store.clone());
        let _hold = store.hold(&spec.data_dir).await.map_err(disk("complete a restore"))?;
        let _turn = self.end_pause(job).await?;
        let missing = blocking(move || store.missing_volume(&spec)).await;
        if let Some(volume) = missing.map_err(disk("check the chart's claims"))? {
            let message = format!("the volume {volume} has vanished from Kubernetes");
            return Err(DriverError::transient(Cause::Mount, message));
        }
        let started = install.await;
        if started.is_ok() {
            drop(std::fs::remove_file(self.dir(job).join(super::RESTORED)));
        }
        claims.expect_changes();
        if let Err(error) = claims.survey(started.is_ok().then_some(job)).await {
            tracing::warn!(%job, %error, "could not list the volume claims");
        }
        started
    }

    /// Waits for the end of a job's pause. No other begins while the result lives.
    pub(in crate::drivers::helm) async fn end_pause(
        &self,
        job: &JobId,
    ) -> Result<Option<OwnedMutexGuard<()>>, DriverError> {
        let Some((_, claims)) = &self.volumes else { return Ok(None) };
        let turn = claims.turn(job).await;
        claims.memory.send_modify(|memory| memory.pauses.retain(|paused, _| paused != job));
        self.survey_claims().await.map(|()| Some(turn))
    }

    pub(in crate::drivers::helm) async fn survey_claims(&self) -> Result<(), DriverError> {
        let Some((_, claims)) = &self.volumes else { return Ok(()) };
        claims.survey(None).await.map(drop)
    }

    /// Returns the versions of the pods that mount claims. If they differ from those before, the claims are listed anew,
    /// because a StatefulSet creates a missing one with its pod.
    pub(in crate::drivers::helm) fn follow_claims_of(
        &self,
        pods: &[&Value],
        before: Option<&Vec<String>>,
    ) -> Vec<String> {
        let users = pods.iter().filter(|pod| mounted(pod).next().is_some());
        let now =
            Vec::from_iter(users.map(|pod| text(pod, "/metadata/resourceVersion").to_owned()));
        if let Some((_, claims)) = self.volumes.as_ref().filter(|_| before != Some(&now)) {
            claims.wake.notify_one();
        }
        now
    }

    /// Whether the pods of a job are paused for a backup, or not yet ready after that.
    pub(in crate::drivers::helm) fn is_paused(&self, job: &JobId) -> bool {
        self.volumes.as_ref().is_some_and(|(_, claims)| claims.is_paused(job))
    }
}

/// The pod that a dump names, by its own name or its workload's. Without a name, it is the only one with a claim.
pub(super) fn choose<'a>(pods: &'a [Value], wanted: &str) -> io::Result<&'a Value> {
    let wanted = wanted.rsplit('/').next().unwrap_or(wanted);
    let is_meant = |pod: &&Value| {
        let owner = text(pod, "/metadata/ownerReferences/0/name");
        let hash = format!("-{}", text(pod, "/metadata/labels/pod-template-hash"));
        match wanted {
            "" => mounted(pod).next().is_some(),
            _ => [identity(pod).2, owner.strip_suffix(&hash).unwrap_or(owner)].contains(&wanted),
        }
    };
    let is_up = |pod: &&Value| pod["status"]["phase"] == "Running" && !owners::is_deleted(pod);
    let meant = Vec::from_iter(pods.iter().filter(is_up).filter(is_meant));
    match meant[..] {
        [pod] => Ok(pod),
        [pod, ..] if !wanted.is_empty() => Ok(pod),
        // It may not have been created yet, so other pods prove no mistake.
        [] if wanted.is_empty() => Err(io::Error::other("no pod with a volume claim is running")),
        [] => Err(io::Error::other(format!("the chart has no running pod {wanted}"))),
        _ => {
            let names = Vec::from_iter(meant.iter().take(10).map(|pod| identity(pod).2)).join(", ");
            let message =
                format!("several pods mount claims: set the dump's `pod` to one of {names}");
            Err(io::Error::new(io::ErrorKind::InvalidInput, message))
        }
    }
}

/// The first container of a pod that mounts a claim; empty if there is none.
pub(super) fn container_with_claim(pod: &Value) -> &str {
    let mut containers = pod["spec"]["containers"].as_array().into_iter().flatten();
    let found = containers.find(|container| {
        let mut mounts = container["volumeMounts"].as_array().into_iter().flatten();
        mounts.any(|mount| mounted(pod).any(|volume| volume["name"] == mount["name"]))
    });
    found.map_or("", |container| text(container, "/name"))
}

impl ClusterClaims {
    pub(super) fn expect_changes(&self) {
        self.memory.send_modify(|memory| {
            (memory.changed_at, memory.listed) = (Some(Instant::now()), None);
        });
    }

    fn wait<T>(&self, work: impl Future<Output = Result<T, DriverError>>) -> io::Result<T> {
        self.runtime.block_on(work).map_err(io::Error::other)
    }
}

impl fmt::Debug for ClusterClaims {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the claims of {}", self.tenant)
    }
}

impl Claims for ClusterClaims {
    fn known(&self) -> Option<Vec<Claim>> {
        let claims = self.memory.borrow().claims.clone();
        claims.filter(|claims| claims.is_empty() || self.takes_charts.load(Ordering::Relaxed))
    }

    fn look(&self) -> io::Result<Vec<Claim>> {
        Ok(self.wait(self.survey(None))?.found.into_iter().map(|found| found.claim).collect())
    }

    fn released(&self) -> Vec<VolumeKey> {
        Record::read(&self.record_path()).released.into_iter().collect()
    }

    fn delete(&self, key: &VolumeKey) -> io::Result<()> {
        let (cluster, survey) = (&self.driver.kubernetes, self.wait(self.survey(None))?);
        let Some(found) = survey.get(key) else { return Ok(()) };
        let mut others = found.owners.clone();
        others.remove(&owners::entry(key));
        if found.claim.facts.is_foreign || others.values().any(|role| *role == Role::Own) {
            self.wait(cluster.patch(&found.object, &annotated(&others)))?;
            return self.look().map(drop);
        }
        let user = others.into_keys().next().map(|other| format!("the volume {other}"));
        if let Some(user) = user.or(self.user(key)?.map(|pod| format!("pod {pod}"))) {
            return Err(io::Error::other(format!("{user} uses the claim of {key}")));
        }
        // The chart's own volume could never bind again. Kubernetes keeps it until its claim is gone.
        if labelled_release(&found.volume).is_some() {
            let at_once = ["--ignore-not-found", "--wait=false"];
            self.wait(cluster.on(&found.volume, "delete", &at_once))?;
        }
        self.wait(cluster.on(&found.object, "delete", &["--ignore-not-found"]))?;
        self.look().map(drop)
    }

    fn user(&self, key: &VolumeKey) -> io::Result<Option<String>> {
        let Some(claim) = key.id.claim() else { return Ok(None) };
        let pods = self.wait(self.driver.kubernetes.list_in("pods", claim.0))?;
        let user = pods.iter().find(|pod| is_active(pod) && mounts(pod, claim));
        Ok(user.map(|pod| identity(pod).2.to_owned()))
    }

    fn pause(&self, keys: &[VolumeKey], ms_max: u64) -> io::Result<Box<dyn ClaimPause>> {
        let this = self.this.upgrade().ok_or(io::ErrorKind::Interrupted)?;
        Ok(Box::new(self.wait(this.begin_pause(keys, Duration::from_millis(ms_max)))?))
    }

    fn definition(&self, key: &VolumeKey) -> io::Result<Vec<u8>> {
        Ok(serde_json::to_vec(&self.wait(self.define(key))?)?)
    }

    fn create(&self, key: &VolumeKey, definition: &[u8]) -> io::Result<Claim> {
        // The parser's message could quote a secret.
        let definition = serde_json::from_slice::<Definition>(definition).ok();
        let damaged = || io::Error::other(format!("the backup has no valid definition of {key}"));
        let definition =
            definition.filter(|definition| definition.is_of(key)).ok_or_else(damaged)?;
        self.wait(self.make(key, &definition))
    }

    fn exec<'a>(
        &'a self,
        job: &'a JobId,
        pod: &'a str,
        command: &'a [String],
    ) -> BoxFuture<'a, io::Result<(JobCommand, Vec<VolumeKey>)>> {
        async move {
            let survey = self.survey(None).await.map_err(io::Error::other)?;
            let pods = self.driver.pods_of(job).await.map_err(io::Error::other)?;
            let pod = choose(&pods, pod)?;
            let mut keys = Vec::from_iter(survey.found.iter().map(|found| found.claim.key.clone()));
            keys.retain(|key| {
                survey.chart_of(key).is_some_and(|chart| chart.job == *job)
                    && key.id.claim().is_some_and(|claim| mounts(pod, claim))
            });
            let container = container_with_claim(pod).to_owned();
            let place =
                v1::PodContainer { pod: identity(pod).2.into(), container, previous: false };
            let started = self.driver.run_in_pod(job, &place, command, None).await;
            Ok((started.map_err(io::Error::other)?, keys))
        }
        .boxed()
    }

    fn seclude<'a>(
        &'a self,
        job: &'a JobId,
        pod: &'a str,
    ) -> BoxFuture<'a, io::Result<Box<dyn ClaimPause>>> {
        async move {
            let this = self.this.upgrade().ok_or(io::ErrorKind::Interrupted)?;
            let end = this.begin_seclusion(job, pod).await.map_err(io::Error::other)?;
            Ok(Box::new(end) as Box<dyn ClaimPause>)
        }
        .boxed()
    }

    fn is_ready<'a>(&'a self, job: &'a JobId, pod: &'a str) -> BoxFuture<'a, bool> {
        async move {
            let pods = self.driver.pods_of(job).await.unwrap_or_default();
            let is_steady =
                |ready: &Value| time_since(text(ready, "/lastTransitionTime")) >= STEADY;
            match choose(&pods, pod) {
                Ok(pod) => condition(pod, "Ready").is_some_and(is_steady),
                // Then `exec` tells the mistake.
                Err(error) => error.kind() == io::ErrorKind::InvalidInput,
            }
        }
        .boxed()
    }
}
