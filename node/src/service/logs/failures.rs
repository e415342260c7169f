//! The failed production jobs of a release. Its owner reads those of the subscribers that share them.

use super::Logs;
use crate::last_lines::of_all_nodes;
use api::v1;
use consensus::Ledger;
use futures::{
    StreamExt,
    future::{join, join_all},
    stream,
};
use model::{
    Cluster, Deployment, JobKey, Key, ObjectKind, ObjectSpec, Phase, ReleaseKey, RolloutPhase,
    State,
};
use node_core::{grpc_status::rejected, rows::unknown};
use node_sessions::last_lines::FailureKey;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

/// Most failures of a tenant.
const FAILURES_MAX: usize = 5;
/// Lines that are read from a host, and their most bytes.
const LINES: u32 = 20;
const BYTES_MAX: usize = 8 << 10;
/// Time for all logs.
const LOGS_WITHIN: Duration = Duration::from_secs(5);
/// Tenants whose logs are read at a time.
const TENANTS_MAX: usize = 8;
/// The newest kept failures of a tenant that are looked at.
const KEPT_MAX: u32 = 20;

/// A failure, and the job that has its log.
type LoggedFailure = (v1::ReleaseFailure, Option<JobKey>);

impl Logs {
    pub(super) async fn failures(
        &self,
        resource: &str,
        deadline: Instant,
    ) -> Result<v1::ReleaseFailures, Status> {
        let (context, key) =
            (self.0.context(), api::convert::release::key(resource).map_err(rejected)?);
        context.linearize(deadline).await?;
        let state = context.ledger.read(State::clone);
        if !state.releases.contains(&key) {
            return Err(rejected(unknown(&Key::Release(key))));
        }
        let deadline = deadline.min(Instant::now() + LOGS_WITHIN);
        let state = &state;
        let of_tenant = |at: ReleaseKey| Box::pin(self.of_tenant(state, at, deadline));
        let failures = stream::iter(visible(state, &key)).map(of_tenant).buffered(TENANTS_MAX);
        Ok(v1::ReleaseFailures { failures: failures.concat().await })
    }

    /// The failures of a release in one tenant: the present ones, then those of jobs that run another version now.
    async fn of_tenant(
        &self,
        state: &State,
        at: ReleaseKey,
        deadline: Instant,
    ) -> Vec<v1::ReleaseFailure> {
        let at = &at;
        let with_log = |(failure, job): LoggedFailure| async move {
            let Some(job) = job else { return failure };
            v1::ReleaseFailure {
                log: Box::pin(self.log_of(state, at, &job, deadline)).await,
                ..failure
            }
        };
        let present = join_all(present_failures(state, at).into_iter().map(with_log));
        let (mut failures, kept) =
            join(present, self.kept(state, at, String::new(), deadline)).await;
        for past in kept.into_iter().filter(|past| !runs_release(state, at, past)) {
            failures.push(v1::ReleaseFailure {
                tenant: at.tenant.to_string(),
                application: past.job.split('/').nth(2).unwrap_or_default().to_owned(),
                log: text_of(&past),
                reason: past.reason,
                text: past.text,
            });
        }
        failures.truncate(FAILURES_MAX);
        failures
    }

    /// The last lines that control nodes have of a release in production, of some jobs or all.
    async fn kept(
        &self,
        state: &State,
        at: &ReleaseKey,
        jobs: String,
        deadline: Instant,
    ) -> Vec<v1::LastLines> {
        let asked = v1::ListLastLinesRequest {
            tenant: at.tenant.to_string(),
            jobs,
            package: format!("{}@{}", at.product, at.version),
            production: true,
            limit: KEPT_MAX,
            ..Default::default()
        };
        Box::pin(of_all_nodes(self.0.context(), state, &at.tenant, &asked, deadline)).await.failures
    }

    /// The last lines of a failing job. Its host's log has the output of all its versions, so it is read only if there
    /// was no other.
    async fn log_of(
        &self,
        state: &State,
        at: &ReleaseKey,
        job: &JobKey,
        deadline: Instant,
    ) -> String {
        if let Some(newest) = self.kept(state, at, job.to_string(), deadline).await.first() {
            return text_of(newest);
        }
        let mut bytes = Vec::new();
        if state.deployment(&job.tenant, &job.deployment).is_some_and(|row| ran_only(row, at)) {
            // The lines so far count too.
            drop(timeout_at(deadline, self.tail(job, &mut bytes, deadline)).await);
        }
        String::from_utf8_lossy(&bytes).into_owned()
    }

    async fn tail(&self, job: &JobKey, bytes: &mut Vec<u8>, deadline: Instant) -> Option<()> {
        let job = Some(api::convert::job::key_to_proto(job));
        let asked = v1::ReadLogsRequest {
            job,
            tail_lines: Some(LINES),
            masked: true,
            ..Default::default()
        };
        let mut chunks = self.open(asked, deadline).await.ok()?;
        loop {
            bytes.extend_from_slice(&chunks.next().await?.ok()?.data);
            bytes.drain(..bytes.len().saturating_sub(BYTES_MAX));
        }
    }
}

/// The release in each tenant whose failures the tenant of `key` may read.
fn visible(state: &State, key: &ReleaseKey) -> Vec<ReleaseKey> {
    let shares = |at: &ReleaseKey| {
        let subscription =
            state.objects.get(&(at.tenant.clone(), ObjectKind::Subscription, at.product.clone()));
        let spec = subscription.map(|object| &object.spec);
        matches!(spec, Some(ObjectSpec::Subscription(spec)) if *spec.share_failures)
            && state.may_follow(&key.tenant, at)
    };
    let shared = state
        .subscribers(&key.tenant, &key.product)
        .into_iter()
        .map(|tenant| key.within(&tenant))
        .filter(shares);
    [key.clone()].into_iter().chain(shared).collect()
}

fn text_of(failure: &v1::LastLines) -> String {
    failure.lines.iter().flat_map(|line| [line.text.as_str(), "\n"]).collect()
}

/// Whether the job of a kept failure is still to run this release. Then it has recovered, or is a present failure.
fn runs_release(state: &State, at: &ReleaseKey, failure: &v1::LastLines) -> bool {
    let runs = || {
        let key = FailureKey::of(failure).job_in(&at.tenant)?;
        let revision = state.jobs.get(&key).filter(|job| job.active)?.workload.spec_revision;
        let row = state.deployment(&at.tenant, &key.deployment)?;
        Some(row.specs().any(|(own, _, spec)| own == revision && spec.release(&at.tenant) == *at))
    };
    runs().unwrap_or(false)
}

/// Whether all generations of a deployment are known, and had this release.
fn ran_only(row: &Deployment, at: &ReleaseKey) -> bool {
    let mut specs = row.revisions.iter().map(|earlier| &earlier.spec).chain([&row.spec]);
    row.revisions.first().is_none_or(|first| first.generation == 1)
        && specs.all(|spec| spec.release(&at.tenant) == *at)
}

fn present_failures(state: &State, at: &ReleaseKey) -> Vec<LoggedFailure> {
    let all = state.deployments_of(&at.tenant).flat_map(|row| of_deployment(state, at, row));
    all.take(FAILURES_MAX).collect()
}

fn of_deployment(state: &State, key: &ReleaseKey, row: &Deployment) -> Vec<LoggedFailure> {
    let (tenant, name) = (&key.tenant, &row.meta.name);
    let revisions: Vec<_> =
        row.specs().filter(|(.., spec)| spec.release(tenant) == *key).map(|(at, ..)| at).collect();
    if revisions.is_empty() {
        return Vec::new();
    }
    let is_production =
        |cluster| state.cluster(tenant, cluster).is_some_and(Cluster::is_production);
    let failure = |application: &str, reason: &str, text: &str| v1::ReleaseFailure {
        tenant: tenant.to_string(),
        application: application.to_owned(),
        reason: reason.to_owned(),
        text: text.to_owned(),
        log: String::new(),
    };
    let jobs = state.jobs_of(tenant, name).filter(|(at, job)| {
        job.active && revisions.contains(&job.workload.spec_revision) && is_production(&at.cluster)
    });
    let failed = jobs.filter_map(|(at, job)| {
        let mut reports = job.placements.iter().filter_map(|copy| copy.current.as_ref());
        let error = reports.find_map(|report| {
            report
                .error
                .as_ref()
                .filter(|error| report.phase != Phase::Running || error.attempt > 0)
                .filter(|error| error.reason != "WAITING")
        })?;
        Some((failure(at.application.as_str(), &error.reason, &error.text), Some(at.clone())))
    });
    // Only production is shared, and the reason of an update that was taken back may be about any cluster.
    let held = row.rollout.as_deref().filter(|rollout| {
        let mut clusters = state.deployment_clusters_of(tenant, name);
        rollout.phase == RolloutPhase::Held
            && row.spec.release(tenant) == *key
            && clusters.all(|((.., cluster), _)| is_production(cluster))
    });
    failed
        .take(FAILURES_MAX)
        .chain(held.map(|note| (failure("", "ROLLED_BACK", &note.reason), None)))
        .collect()
}
