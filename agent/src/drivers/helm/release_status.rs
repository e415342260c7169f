//! Looks how the releases of jobs are on the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use guard::files;
use guard::state::Checks;
use model::{ChartSpec, RestartPolicy};
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use super::crashes::{Crash, Crashes};
use super::listings::Listings;
use super::release::HelmRelease;
use super::workloads::{Workloads, condition, identity, text};
use super::{HelmDriver, Notes, REVISION, conditions, drift, one_line};
use crate::driver::{
    Cause, DriverError, ExitReason, GuardPhase, JobExit, JobId, JobSpec, JobState, LogStream,
    RecoveredJob,
};

/// The longest time for which the checks of all releases delay the start of the agent.
const RECOVERY_TIME: Duration = Duration::from_secs(10);
/// How long the last answer stands while the cluster gives no new one in time.
const PATIENCE: Duration = Duration::from_secs(60);
/// Custom resources are read this often while they are not ready, and for [`YOUNG_MS`] after a start.
const CONDITIONS: Duration = Duration::from_secs(3);
const YOUNG_MS: u64 = 120_000;
/// The lines of a pod that is not ready go into the job's log this long after a start.
const UNREADY_MS: u64 = 15_000;
/// Objects without pods, such as a ConfigMap, are compared with the chart this often.
const COMPARE: Duration = Duration::from_secs(300);
/// The same while they differ, or after a comparison has failed.
const COMPARE_AGAIN: Duration = Duration::from_secs(30);

/// Answers of the cluster.
#[derive(Default)]
pub(super) struct ClusterCache {
    pub(super) listings: Listings,
    findings: BTreeMap<JobId, Finding>,
    /// The jobs that this agent has followed without a gap, in which their nodes might have restarted.
    pub(super) followed: BTreeSet<JobId>,
}

/// The state of a release, by the last answers.
#[derive(Clone)]
struct Finding {
    /// The time of the newest listing that it comes from.
    listed_at: Option<Instant>,
    at: Instant,
    /// `None` if the release is gone.
    revision: Option<u64>,
    generations: i64,
    problem: Option<String>,
    image_flaw: Option<(String, String)>,
    ready_since: Option<Instant>,
    /// Whether conditions of custom resources may change soon.
    is_restless: bool,
    has_logged: bool,
    /// See [`HelmDriver::follow_claims_of`].
    claim_users: Vec<String>,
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
    /// The jobs of an earlier agent. Their files lack the readiness, and an update must not pass for healthy meanwhile.
    pub(super) async fn recover_with_readiness(&self) -> Result<Vec<RecoveredJob>, DriverError> {
        let (mut all, deadline) = (self.jobs()?, Instant::now() + RECOVERY_TIME);
        for found in all.iter_mut().filter(|found| found.state.phase == GuardPhase::Running) {
            let state = &mut found.state;
            (state.unready, state.checks) = match timeout_at(deadline, self.look(&found.job)).await
            {
                Ok(Ok(now)) if now.phase == GuardPhase::Running => (now.unready, now.checks),
                _ => (Some("the agent has yet to check it".to_owned()), Checks::Unanswered),
            };
        }
        Ok(all)
    }

    /// The job's state, with the first object that is not ready, and with changes by others.
    pub(super) async fn look(&self, job: &JobId) -> Result<JobState, DriverError> {
        let mut known = self.known.lock().await;
        let (spec, before) = (self.spec(job)?, self.state(job));
        if before.phase != GuardPhase::Running {
            return Ok(before);
        }
        let (release, mut state) = (HelmRelease::of(&spec), before.clone());
        if self.is_paused(job) {
            // A failed liveness probe is no crash, and the pause proves nothing for an update.
            known.followed.remove(job);
            let last = known.findings.get(job);
            state.unready =
                last.map_or(Some("paused for a backup".to_owned()), |last| last.problem.clone());
            state.checks = Checks::Unanswered;
            return Ok(state);
        }
        let finding = match self.find((job, &spec), &before, &mut known).await {
            Ok(finding) => finding,
            Err(error) => {
                // The chart itself may run well.
                let is_slow = error.cause() == Cause::NoAnswer;
                if !is_slow {
                    known.followed.clear();
                }
                let last =
                    known.findings.get(job).filter(|last| is_slow && last.at.elapsed() < PATIENCE);
                state.unready = last.map_or(Some(error.to_string()), |last| last.problem.clone());
                state.checks = if is_slow { Checks::Unanswered } else { Checks::Passing };
                return Ok(state);
            }
        };
        drop(known);
        let ended = |state: JobState, why: String| JobState {
            phase: GuardPhase::Exited,
            exit: Some(JobExit::because(ExitReason::GuardLost, why)),
            ..state
        };
        let Some(revision) = finding.revision else {
            let why = format!("release {} is gone: another program removed it", release.name);
            return Ok(ended(state, why));
        };
        self.judge_adoption(job, &before, finding.problem.as_deref(), finding.ready_since)?;
        if self.state(job) != before {
            return Ok(self.state(job));
        }
        (state.unready, state.image_flaw) = (finding.problem, finding.image_flaw);
        self.pull_secrets.renew(&release.namespace).await?;
        let own = fs::read_to_string(self.dir(job).join(REVISION)).ok();
        if let Some(own) = own.and_then(|own| own.parse::<u64>().ok()).filter(|own| revision > *own)
        {
            let difference =
                format!("modified externally with helm: revision {revision}, not {own}");
            state.drift = Some(difference);
        } else {
            state.drift =
                self.difference(job, (&release, &spec.process.chart), finding.generations).await;
            if let Some(difference) = state.drift.clone().filter(|_| *spec.process.correct_drift) {
                return Ok(ended(state, format!("modified externally: {difference}")));
            }
        }
        if let (Some(unready), Some(drift)) = (&mut state.unready, &state.drift) {
            *unready = format!("{unready}; DRIFT: {drift}");
        }
        Ok(state)
    }

    /// Judges a release anew if the cluster has new answers. A crash ends the job's attempt.
    async fn find(
        &self,
        (job, spec): (&JobId, &JobSpec),
        state: &JobState,
        known: &mut ClusterCache,
    ) -> Result<Finding, DriverError> {
        let (release, before) = (HelmRelease::of(spec), self.notes(job));
        let namespaces = before.namespaces(&release);
        let listed_at = known.listings.renew(&self.kubernetes, &namespaces).await?;
        let last = known.findings.get(job);
        let is_fresh = |last: &&Finding| {
            last.listed_at == listed_at && !(last.is_restless && last.at.elapsed() > CONDITIONS)
        };
        if let Some(last) = last.filter(is_fresh) {
            return Ok(last.clone());
        }
        let (all, mut notes) = (known.listings.workloads(&namespaces), before.clone());
        let revision = known.listings.revision(&release);
        let custom = if revision.is_some() { &notes.custom_resources[..] } else { &[] };
        let (custom, unready) = conditions::look(&self.kubernetes, custom).await;
        // Without the pods of custom resources, their earlier restarts would count anew.
        let (is_whole, custom) = (custom.is_some(), custom.unwrap_or_default());
        let age_ms = files::boottime_ms().saturating_sub(state.started_at_boot_ms);
        let is_restless = unready.is_some() || !custom.is_empty() && age_ms < YOUNG_MS;
        let problem = self.problem(job, &release, &all, &mut notes).await.or(unready);
        let pods = all.pods_below(all.of(&release).chain(&custom));
        let claim_users = self.follow_claims_of(&pods, last.map(|last| &last.claim_users));
        let (problem, image_flaw) = notes.images.judge((spec, &release), (&pods, &all), problem);
        let problem = problem.map(|text| one_line(&self.kubernetes.hidden.remove(&text)));
        let mut crash = None;
        if is_whole {
            let crashes = notes.crashes.get_or_insert_with(|| Crashes::after(pods.iter().copied()));
            if known.followed.insert(job.clone()) {
                crashes.spare(pods.iter().copied(), files::wall_ms());
            }
            if *spec.process.restart != RestartPolicy::Never {
                crash = crashes.count(&pods, all.boots(), problem.is_none(), files::wall_ms());
            }
        }
        let mut has_logged = last.is_some_and(|last| last.has_logged);
        if let Some(crash) = &crash {
            self.log_crash((job, spec), crash).await;
        } else if let Some(pod) = pods.iter().find(|pod| is_unready(pod))
            && age_ms > UNREADY_MS
            && !std::mem::replace(&mut has_logged, true)
        {
            self.log_pod((job, spec), pod, &["--all-containers"]).await;
        }
        // An installation may have begun meanwhile.
        if notes != before && self.notes(job) == before && self.state(job) == *state {
            self.keep_notes(job, &notes)?;
            if let Some(mut exit) = crash.map(|crash| crash.exit()) {
                exit.message = one_line(&self.kubernetes.hidden.remove(&exit.message));
                let (phase, exit) = (GuardPhase::Exited, Some(exit));
                self.keep(job, &JobState { phase, exit, ..state.clone() })?;
            }
        }
        let at = Instant::now();
        let ready_since =
            problem.is_none().then(|| last.and_then(|last| last.ready_since).unwrap_or(at));
        let generations = all.generations(&release);
        let finding = Finding {
            listed_at,
            at,
            revision,
            generations,
            problem,
            image_flaw,
            ready_since,
            is_restless,
            has_logged,
            claim_users,
        };
        known.findings.insert(job.clone(), finding.clone());
        Ok(finding)
    }

    /// Why the workloads of a release do not run. Replaces a pod that holds up an update.
    async fn problem(
        &self,
        job: &JobId,
        release: &HelmRelease,
        all: &Workloads,
        notes: &mut Notes,
    ) -> Option<String> {
        let restarted = all.pod_to_restart(release);
        if let Some(pod) =
            all.stuck_pod(release).or(restarted.filter(|(_, is_calm)| *is_calm).map(|(pod, _)| pod))
            && let Err(error) =
                self.kubernetes.on(pod, "delete", &["--ignore-not-found", "--wait=false"]).await
        {
            tracing::warn!(%job, %error, "could not replace a pod of an earlier version");
        }
        let serving =
            Vec::from_iter(notes.expected.iter_mut().filter_map(|expected| expected.serving(all)));
        let mut problem = (all.unready(release, &serving))
            .or(restarted.map(|(pod, _)| format!("pod {} is being restarted", identity(pod).2)));
        for expected in &mut notes.expected {
            problem = problem.or(expected.check(&self.kubernetes, all).await);
        }
        if problem.is_none() {
            notes.started_with.clear();
            notes.is_waking = false;
        }
        problem
    }

    async fn log_crash(&self, job: (&JobId, &JobSpec), Crash { pod, container }: &Crash<'_>) {
        let previous = format!("--previous={}", container["state"]["running"].is_object());
        self.log_pod(job, pod, &["-c", text(container, "/name"), &previous]).await;
    }

    /// Appends the last lines of a pod to a job's log, where the lines of a failed attempt are taken from.
    pub(super) async fn log_pod(&self, job: (&JobId, &JobSpec), pod: &Value, flags: &[&str]) {
        let (_, namespace, name) = identity(pod);
        let arguments = ["logs", name, "-n", namespace, "--tail=50", "--limit-bytes=65536"];
        if let Ok(mut lines) =
            self.kubernetes.read("kubectl", &[&arguments, flags].concat(), "").await
        {
            lines.extend(lines.last().is_some_and(|last| *last != b'\n').then_some(b'\n'));
            self.log(job, LogStream::Stderr, &lines);
        }
    }

    /// Forgets the answers from before a change of a job's release.
    pub(super) async fn forget_answers(&self, job: &JobId) {
        let mut known = self.known.lock().await;
        known.listings.forget();
        known.findings.remove(job);
        known.followed.insert(job.clone());
        self.compared.lock().await.insert(job.clone(), None);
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

fn is_unready(pod: &Value) -> bool {
    pod["status"]["phase"] != "Succeeded"
        && pod["metadata"]["deletionTimestamp"].is_null()
        && condition(pod, "Ready").is_none()
}

impl Notes {
    /// The namespaces in which a release has workloads.
    pub(super) fn namespaces<'a>(&'a self, release: &'a HelmRelease) -> BTreeSet<&'a str> {
        let others = self.expected.iter().map(|workload| workload.namespace.as_str());
        others.chain([release.namespace.as_str()]).collect()
    }
}
