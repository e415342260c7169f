//! The last lines of failed jobs in this node's folder `last-seen/`: which it accepts, and which a request selects.
//!
//! Keys have all that requests select by, so a list reads only the files that it returns. Revisions tell a deployment
//! from an earlier one of the same name: none of its specs is older than its uid.

use api::v1;
use consensus::Ledger;
use model::{Cluster, Deployment, JobKey, Name, Revision, Slot, State, Timestamp};
use node_core::{NodeContext, last_seen::Kind, rows::HostKey};
use std::{cmp::Reverse, collections::BTreeSet};

/// The last lines of this many failures are kept for each host.
pub const FAILURES_PER_HOST_MAX: usize = 128;

/// Longest reason, version and time of a line, in bytes.
const WORD_BYTES_MAX: usize = 64;
/// Longest error, in bytes.
const TEXT_BYTES_MAX: usize = 1 << 10;

/// The key of a failure. Its text begins with the host, so that the failures of a host are found together.
pub struct FailureKey<'a> {
    host: &'a str,
    job: &'a str,
    spec_revision: Revision,
    package: &'a str,
}

impl<'a> FailureKey<'a> {
    pub fn of(failure: &'a v1::LastLines) -> Self {
        let v1::LastLines { host, job, spec_revision, package, .. } = failure;
        Self { host, job, spec_revision: Revision(*spec_revision), package }
    }

    fn parse(text: &'a str) -> Option<Self> {
        let mut parts = text.splitn(4, ' ');
        let (host, job) = (parts.next()?, parts.next()?);
        let spec_revision = Revision(parts.next()?.parse().ok()?);
        Some(Self { host, job, spec_revision, package: parts.next()? })
    }

    fn text(&self) -> String {
        format!("{} {} {} {}", self.host, self.job, self.spec_revision.0, self.package)
    }

    pub fn job_in(&self, tenant: &Name) -> Option<JobKey> {
        let mut parts = self.job.splitn(4, '/');
        let mut name = || Name::new(parts.next()?).ok();
        let (deployment, cluster, application) = (name()?, name()?, name()?);
        let slot = Slot::parse(parts.next()?)?;
        Some(JobKey { tenant: tenant.clone(), deployment, cluster, application, slot })
    }

    /// Whether a request selects this failure, and its deployment still exists.
    pub fn matches(&self, state: &State, tenant: &Name, asked: &v1::ListLastLinesRequest) -> bool {
        let rest = self.job.strip_prefix(asked.jobs.as_str());
        let is_named = asked.jobs.is_empty()
            || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        if !is_named || !(asked.host.is_empty() || asked.host == self.host) {
            return false;
        }
        let Some(key) = self.job_in(tenant) else { return false };
        let part = || format!("{}/{}", key.deployment, key.cluster);
        if !asked.within.is_empty() && asked.within.binary_search(&part()).is_err() {
            return false;
        }
        let Some(row) = deployment_of(state, &key, self.spec_revision) else { return false };
        (!asked.newest_spec || row.workload_revision == self.spec_revision)
            && (!asked.production
                || state.cluster(tenant, &key.cluster).is_some_and(Cluster::is_production))
            && (asked.package.is_empty() || self.is_of_package(state, tenant, &asked.package))
    }

    /// Whether this package failed, and not an earlier one with its name and version.
    fn is_of_package(&self, state: &State, tenant: &Name, package: &str) -> bool {
        let created = || {
            let (name, version) = package.split_once('@')?;
            let key = (tenant.clone(), Name::new(name).ok()?, version.to_owned());
            Some(state.packages.get(&key)?.meta.uid.revision)
        };
        self.package == package && created().is_some_and(|created| created <= self.spec_revision)
    }
}

/// Stores a host's report, or drops one that is not about a job of that host. `false` if the disk did not take it.
pub async fn keep(context: &NodeContext, host: &HostKey, report: v1::LastLinesReport) -> bool {
    let (store, config) = (&context.last_seen, context.config.last_seen);
    let time = Timestamp(context.clock.now().0.saturating_sub(report.age_ms.min(config.keep_ms)));
    let accepted = context.ledger.read(|state| {
        Some((state.tenants.get(&host.0)?.meta.uid, accept(state, host, report, time)?))
    });
    let Some((tenant, failure)) = accepted else {
        tracing::debug!(tenant = %host.0, host = %host.1, "dropped the last lines of an unknown job");
        return true;
    };
    let key = FailureKey::of(&failure).text();
    let mut others = store.list(tenant, Kind::Logs, &format!("{} ", host.1)).await;
    others.retain(|(other, _)| *other != key);
    others.sort_by_key(|(_, stored_at)| Reverse(*stored_at));
    for (oldest, _) in others.iter().skip(FAILURES_PER_HOST_MAX - 1) {
        store.remove(tenant, Kind::Logs, oldest);
    }
    store.put_durably(tenant, Kind::Logs, &key, &failure).await.is_ok()
}

/// The last failure of each copy that a request selects, as far as this node has them.
pub async fn list(context: &NodeContext, asked: &v1::ListLastLinesRequest) -> v1::LastLinesList {
    let state = context.ledger.read(State::clone);
    let tenant = Name::new(&asked.tenant).ok().and_then(|name| state.tenants.get(&name));
    let Some(tenant) = tenant.map(|row| &row.meta) else { return v1::LastLinesList::default() };
    let prefix = if asked.host.is_empty() { String::new() } else { format!("{} ", asked.host) };
    let stored = context.last_seen.list(tenant.uid, Kind::Logs, &prefix).await;
    let keys = newest_of_each_copy(&stored, |key| key.matches(&state, &tenant.name, asked));
    let limit = asked.limit as usize;
    let mut list = v1::LastLinesList { has_more: keys.len() > limit, ..Default::default() };
    for key in keys.into_iter().take(limit) {
        let failure = context.last_seen.get::<v1::LastLines>(tenant.uid, Kind::Logs, key).await;
        list.failures.extend(failure);
    }
    list
}

/// The newest selected key of each job and host, the newest first.
fn newest_of_each_copy(
    stored: &[(String, Timestamp)],
    is_selected: impl Fn(&FailureKey<'_>) -> bool,
) -> Vec<&str> {
    let parsed = stored.iter().filter_map(|(text, at)| Some((*at, FailureKey::parse(text)?, text)));
    let mut selected: Vec<_> = parsed.filter(|(_, key, _)| is_selected(key)).collect();
    selected.sort_by_key(|(at, key, _)| Reverse((*at, key.spec_revision)));
    let mut copies = BTreeSet::new();
    selected.retain(|(_, key, _)| copies.insert((key.job, key.host)));
    selected.into_iter().map(|(_, _, text)| text.as_str()).collect()
}

/// The failure in a report, within the limits.
fn accept(
    state: &State,
    (tenant, host): &HostKey,
    report: v1::LastLinesReport,
    time: Timestamp,
) -> Option<v1::LastLines> {
    let key = api::convert::job::key_from_proto("key", report.key).ok()?;
    let revision = Revision(report.spec_revision);
    let row = deployment_of(state, &key, revision)?;
    if key.tenant != *tenant || revision > state.globals.revision || !was_on(state, &key, host) {
        return None;
    }
    let spec = row.specs().find(|(at, ..)| *at == revision);
    let lines = api::last_lines::newest(report.lines).into_iter().map(|line| v1::LogLine {
        time: shortened(line.time, WORD_BYTES_MAX),
        stream: line.stream,
        text: line.text,
        ..Default::default()
    });
    Some(v1::LastLines {
        job: key.to_string(),
        host: host.to_string(),
        time: api::convert::time_to_proto(time),
        reason: shortened(report.reason, WORD_BYTES_MAX),
        text: shortened(report.text, TEXT_BYTES_MAX),
        version: shortened(report.version, WORD_BYTES_MAX),
        package: spec
            .map(|(.., spec)| format!("{}@{}", spec.package, spec.version))
            .unwrap_or_default(),
        generation: spec.map_or(0, |(_, generation, _)| generation),
        spec_revision: report.spec_revision,
        lines: lines.collect(),
        masked: report.masked,
    })
}

/// The deployment of a job, unless it was created after this spec.
fn deployment_of<'a>(state: &'a State, key: &JobKey, spec: Revision) -> Option<&'a Deployment> {
    state.deployment(&key.tenant, &key.deployment).filter(|row| row.meta.uid.revision <= spec)
}

/// Whether a host has a copy of a job, or had the last one that ended. A rollback may remove a job before its lines
/// arrive, and the state forgets its hosts: then those of its cluster count.
fn was_on(state: &State, key: &JobKey, host: &Name) -> bool {
    match (&key.slot, state.jobs.get(key)) {
        // The output of a task takes another way.
        (Slot::Run(_), _) => false,
        (Slot::Host(own), _) if own != host => false,
        (_, Some(job)) => {
            job.placements.iter().any(|copy| copy.host == *host)
                || job.data_on.as_ref() == Some(host)
        }
        (_, None) => {
            let part = (key.tenant.clone(), key.deployment.clone(), key.cluster.clone());
            state.cluster_of(&key.tenant, host) == Some(&key.cluster)
                && state.deployment_clusters.contains(&part)
        }
    }
}

fn shortened(mut text: String, bytes_max: usize) -> String {
    let end = (0..=bytes_max).rfind(|end| text.is_char_boundary(*end));
    text.truncate(end.unwrap_or_default());
    text
}
