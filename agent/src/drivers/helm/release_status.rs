//! Looks how the releases of jobs are on the cluster.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use model::ChartSpec;
use tokio::time::Instant;

use super::changes::PodWatch;
use super::drift;
use super::release::HelmRelease;
use super::workloads::{Workloads, identity};
use super::{HelmDriver, REVISION};
use crate::driver::{DriverError, ExitReason, GuardPhase, JobExit, JobId, JobState};

/// How long an answer of the cluster about its workloads counts.
const FRESH: Duration = Duration::from_millis(1_000);
/// The same while no pod changes.
const QUIET: Duration = Duration::from_secs(30);
/// Workloads follow a change of their pods within this time.
const SETTLED: Duration = Duration::from_secs(5);
/// Objects without pods, such as a ConfigMap, are compared with the chart this often.
const COMPARE: Duration = Duration::from_secs(300);
/// The same while they differ, or after a comparison has failed.
const COMPARE_AGAIN: Duration = Duration::from_secs(30);

/// Answers of the cluster.
#[derive(Default)]
pub(super) struct ClusterCache {
    /// Its last answer, and when it was asked.
    workloads: Option<(Instant, Workloads)>,
    /// Changes of its pods.
    changes: Option<PodWatch>,
    /// The problem of each job, with the time of the answer that it comes from.
    problems: BTreeMap<JobId, (Instant, Option<String>)>,
}

/// The last comparison of a release with its chart.
pub(super) struct DriftCheck {
    at: Instant,
    /// The sum of the generations of its workloads, which grows with each change.
    generations: i64,
    difference: Option<String>,
    has_failed: bool,
}

impl HelmDriver {
    /// The job's state, with the first workload that is not ready, and with changes by others.
    pub(super) async fn look(&self, job: &JobId) -> Result<JobState, DriverError> {
        let (spec, mut state) = (self.spec(job)?, self.state(job));
        if state.phase != GuardPhase::Running {
            return Ok(state);
        }
        let release = HelmRelease::of(&spec);
        let ended = |state: JobState, why: String| JobState {
            phase: GuardPhase::Exited,
            exit: Some(JobExit::because(ExitReason::GuardLost, why)),
            ..state
        };
        let mut known = self.known.lock().await;
        if let Err(error) = self.renew_workloads(&mut known).await {
            // The chart itself may run well.
            known.workloads = None;
            state.unready = Some(error.to_string());
        }
        let ClusterCache { workloads: Some((asked_at, all)), problems, .. } = &mut *known else {
            return Ok(state);
        };
        let Some(revision) = all.revision(&release) else {
            let why = format!("release {} is gone: another program removed it", release.name);
            return Ok(ended(state, why));
        };
        if problems.get(job).is_none_or(|(at, _)| at != asked_at) {
            problems.insert(job.clone(), (*asked_at, self.problem(job, &release, all).await?));
        }
        state.unready = problems.get(job).and_then(|(_, problem)| problem.clone());
        let generations = all.generations(&release);
        drop(known);
        self.pull_secrets.renew(&release.namespace).await?;
        let own = fs::read_to_string(self.dir(job).join(REVISION)).ok();
        if let Some(own) = own.and_then(|own| own.parse::<u64>().ok()).filter(|own| revision > *own)
        {
            let difference =
                format!("modified externally with helm: revision {revision}, not {own}");
            state.drift = Some(difference);
        } else {
            state.drift = self.difference(job, (&release, &spec.process.chart), generations).await;
            if let Some(difference) = state.drift.clone().filter(|_| *spec.process.correct_drift) {
                return Ok(ended(state, format!("modified externally: {difference}")));
            }
        }
        if let (Some(unready), Some(drift)) = (&mut state.unready, &state.drift) {
            *unready = format!("{unready}; DRIFT: {drift}");
        }
        Ok(state)
    }

    /// Why a release does not run. Replaces a pod that holds up an update.
    async fn problem(
        &self,
        job: &JobId,
        release: &HelmRelease,
        all: &Workloads,
    ) -> Result<Option<String>, DriverError> {
        let restarted = all.pod_to_restart(release);
        if let Some(pod) =
            all.stuck_pod(release).or(restarted.filter(|(_, is_calm)| *is_calm).map(|(pod, _)| pod))
            && let Err(error) =
                self.kubernetes.on(pod, "delete", &["--ignore-not-found", "--wait=false"]).await
        {
            tracing::warn!(%job, %error, "could not replace a pod of an earlier version");
        }
        let (mut notes, mut problem) = (self.notes(job), all.unready(release));
        problem = problem
            .or(restarted.map(|(pod, _)| format!("pod {} is being restarted", identity(pod).2)));
        let before = notes.expected.clone();
        for expected in &mut notes.expected {
            problem = problem.or(expected.check(&self.kubernetes, all).await);
        }
        // An installation may have ended meanwhile.
        if notes.expected != before
            && self.notes(job).expected == before
            && self.state(job).phase == GuardPhase::Running
        {
            self.keep_notes(job, &notes)?;
        }
        Ok(problem.map(|text| super::one_line(&self.kubernetes.hidden.remove(&text))))
    }

    /// Forgets the answers from before a change of a job's release.
    pub(super) async fn forget_answers(&self, job: &JobId) {
        *self.known.lock().await = ClusterCache::default();
        self.compared.lock().await.insert(job.clone(), None);
    }

    /// The reason of the pod of a hook that an error of Helm names.
    pub(super) async fn hook_trouble(&self, namespace: &str, error: &str) -> Option<String> {
        let mut known = self.known.lock().await;
        self.renew_workloads(&mut known).await.ok()?;
        let (_, all) = known.workloads.as_ref()?;
        let words = error.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
        words.filter(|word| !word.is_empty()).find_map(|word| all.trouble(namespace, word))
    }

    /// Asks the cluster for its workloads if the last answer is too old.
    async fn renew_workloads(&self, known: &mut ClusterCache) -> Result<(), DriverError> {
        if let Some((at, _)) = &known.workloads {
            let change = known.changes.as_mut().and_then(PodWatch::last);
            let is_quiet = change.is_some_and(|change| change + SETTLED < *at);
            if at.elapsed() < if is_quiet { QUIET } else { FRESH } {
                return Ok(());
            }
        }
        let asked_at = Instant::now();
        let cluster = &self.kubernetes;
        if known.changes.as_mut().and_then(PodWatch::last).is_none() {
            let watch = ["get", "pods", "-A", "--watch-only", "-o", "name"];
            known.changes = PodWatch::follow(cluster.command("kubectl", &watch)).ok();
        }
        let objects =
            cluster.list("deployments,statefulsets,daemonsets,replicasets,jobs,pods").await?;
        let list = ["list", "-A", "--max", "10000", "-o", "json"];
        let releases = cluster.read("helm", &list, "").await?;
        known.workloads = Some((asked_at, Workloads::new(objects, &releases)));
        Ok(())
    }

    /// The first difference between a release's objects and its chart. A failed comparison finds none.
    async fn difference(
        &self,
        job: &JobId,
        (release, chart): (&HelmRelease, &ChartSpec),
        generations: i64,
    ) -> Option<String> {
        let mut compared = self.compared.lock().await;
        match compared.get(job) {
            None => {}
            Some(None) => {
                let (at, difference) = (Instant::now(), None);
                let looked_at = DriftCheck { at, generations, difference, has_failed: false };
                compared.insert(job.clone(), Some(looked_at));
                return None;
            }
            Some(Some(last)) => {
                let is_open = last.has_failed || last.difference.is_some();
                let every = if is_open { COMPARE_AGAIN } else { COMPARE };
                if last.generations == generations && last.at.elapsed() < every {
                    return last.difference.clone();
                }
            }
        }
        drop(compared);
        let at = Instant::now();
        let found = drift::difference(&self.kubernetes, release, chart).await;
        let has_failed = found.is_err();
        let difference = found.inspect_err(|error| {
            tracing::debug!(%job, %error, "could not compare a release with its chart");
        });
        let difference = difference.ok().flatten().map(|text| self.kubernetes.hidden.remove(&text));
        let looked_at = DriftCheck { at, generations, difference: difference.clone(), has_failed };
        self.compared.lock().await.insert(job.clone(), Some(looked_at));
        difference
    }
}
