//! Problems of jobs that fail now, or keep failing.

use super::ProblemGroup;
use crate::{FleetView, cut, grants, health::ProblemCause, rollback::suggestion, rows::ListItem};
use api::v1::Health;
use model::{Deployment, Job, JobKey, Name, Placement, Revision, limits::BROKEN_ATTEMPTS};
use std::collections::{BTreeMap, BTreeSet};

/// Failures that begin this long after an update may still come from it, in ms. Many need the load of the next day.
const AFTER_UPDATE_MS: u64 = 24 * 3_600_000;
/// Most characters of a job's message in a text that goes on after it.
const MESSAGE_MAX: usize = 200;
/// Beyond this many jobs with errors, the health of clusters is the faster way to those that fail.
const JOBS_READ_MAX: usize = 500;

/// The words for a cause between a deployment and its clusters.
fn verb(cause: ProblemCause<'_>) -> String {
    let known = match (cause.reason, cause.streak.is_some()) {
        ("CRASHED", false) => "crashes",
        ("CRASHED", true) => "keeps crashing",
        (model::UNSTABLE | model::REGRESSION, _) => "keeps crashing since its update",
        ("COMPLETED", _) => "keeps exiting",
        ("OOM", false) => "runs out of memory",
        ("OOM", true) => "keeps running out of memory",
        ("UNHEALTHY", false) => "fails its health check",
        ("UNHEALTHY", true) => "keeps failing its health check",
        ("UNREADY", false) => "does not become ready",
        ("UNREADY", true) => "keeps failing its readiness check",
        ("EXITED_UNREADY", _) => "exits before it is ready",
        ("UNSCHEDULABLE", _) => "cannot be scheduled",
        ("UPDATE_HELD", _) => "has no room for its update",
        ("NO_SECRET", _) => "lacks a secret",
        ("IMAGE", _) => "cannot pull its image",
        (model::ADDRESS, _) => "is not sure to answer at its address",
        (model::NO_MIRROR, _) => "does not use the mirror",
        (model::OTHER_IMAGE, _) => "runs another image than its package has",
        ("DOWNLOAD_STALLED", _) => "gets no data for its download",
        ("PROGRESS_DEADLINE", _) => "makes no progress",
        (other, _) => return format!("fails with {}", cut(other, 40)),
    };
    known.to_owned()
}

/// The revision of the spec that a job's trouble is about, on a cluster that is meant to run `revision`. After a failed
/// update it is that of the update, until the job reports on the earlier spec.
fn blamed_revision(row: &Deployment, revision: Revision, job: &Job) -> Revision {
    let is_outdated = |copy: &Placement| {
        copy.current.as_ref().is_some_and(|current| current.order != copy.scheduled.revision)
    };
    let is_returning = row.rollout.as_ref().is_some_and(|rollout| rollout.has_failed())
        && job.held.is_none()
        && (job.workload.spec_revision == row.workload_revision
            || job.placements.last().is_some_and(is_outdated));
    if is_returning { row.workload_revision } else { revision }
}

impl<'a> FleetView<'a> {
    /// The clusters on which jobs of a deployment may fail.
    fn clusters_with_errors(self, row: &'a Deployment) -> BTreeSet<&'a Name> {
        let name = &row.meta.name;
        let jobs = self.state.jobs_with_errors(self.tenant, name, None);
        let jobs = jobs.filter(|(_, job)| crate::health::may_be_failure(job, row.state));
        let recurring = self.state.recurring_jobs(self.tenant, name, None, self.now);
        let mut jobs = jobs.chain(recurring).map(|(key, _)| &key.cluster);
        let mut all = BTreeSet::from_iter(jobs.by_ref().take(JOBS_READ_MAX));
        match (jobs.next(), self.facts) {
            (None, _) => {}
            // Most of so many jobs wait on clusters without contact.
            (Some(_), Some(facts)) => {
                all.extend(facts.clusters.iter().filter(|own| own.may_fail).map(|own| &own.name));
            }
            (Some(next), None) => all.extend(jobs.chain([next])),
        }
        all
    }

    pub(super) fn of_jobs(self, row: &'a Deployment) -> Vec<ProblemGroup<'a>> {
        let (name, mut groups) = (&row.meta.name, BTreeMap::new());
        for cluster in self.clusters_with_errors(row) {
            let at = (self.tenant.clone(), name.clone(), cluster.clone());
            let Some(part) = self.state.deployment_clusters.get(&at) else { continue };
            // `of_labels` has the jobs that wait for a label, and `of_losses` those that wait for lost data.
            let failures = self.failures(name, cluster, part).filter(|(key, job, _)| {
                !job.placements.is_empty()
                    || self.state.label_obstacle(key, &job.workload).is_none()
                        && !self.state.has_newer_jobs(self.tenant, name, Some(cluster))
                        && self.state.restore_obstacle(key, &job.workload, None).is_none()
                        && model::data_doubt(self.state, key, &job.workload)
                            .is_none_or(|doubt| !doubt.is_loss())
            });
            let mut failures = failures.peekable();
            if failures.peek().is_none() {
                continue;
            }
            let (health, revision) = (self.of_part(name, cluster, part), row.revision_on(part));
            if !matches!(health, Health::Failing | Health::Degraded) {
                continue;
            }
            for (key, job, cause) in failures {
                let revision = blamed_revision(row, revision, job);
                let found = groups
                    .entry((revision, &key.application, cause.reason))
                    .or_insert_with(|| ProblemGroup {
                        reason: cause.reason,
                        of: Some((row, revision)),
                        ..ProblemGroup::new(
                            format!("jobs/{name}/{revision}/{}/{}", key.application, cause.reason),
                            health,
                            cause.since,
                        )
                    });
                found.health = found.health.min(health);
                if found.cases.is_empty() && found.takes(self, ListItem::Job(key, job)) {
                    found.since = cause.since;
                    self.describe_by(found, (row, revision), (key, job, cause));
                }
                found.add(self, ListItem::Job(key, job), cause.since);
            }
        }
        let finished = |mut found: ProblemGroup<'a>| {
            found.title = format!("{} on {}", found.title, found.places());
            self.name_update(&mut found, row);
            self.name_permissions(&mut found, row);
            found
        };
        groups.into_values().map(finished).collect()
    }

    /// Takes the text of a problem and the start of its title from its first case.
    fn describe_by(
        self,
        found: &mut ProblemGroup<'a>,
        (row, revision): (&Deployment, Revision),
        (key, job, cause): (&JobKey, &Job, ProblemCause<'_>),
    ) {
        let name = &row.meta.name;
        let has_several = self.state.workloads_of(self.tenant, name, revision).nth(1).is_some();
        let subject =
            if has_several { format!("{} of {name}", key.application) } else { name.to_string() };
        let waits = cause.reason == "UNSCHEDULABLE"
            && self.state.start_obstacle(key, &job.workload).is_some();
        let verb =
            if waits { "waits for a database, migration or task".to_owned() } else { verb(cause) };
        found.title = format!("{subject} {} {verb}", row.spec_at(revision).1.version);
        found.text = match cause.streak {
            _ if self.state.is_covered_by_earlier_version(key, job) => {
                format!("{}; the earlier version runs", cut(cause.text, MESSAGE_MAX))
            }
            Some(streak) => {
                format!("{} ({} times so far)", cut(cause.text, MESSAGE_MAX), streak.count)
            }
            None => cause.text.to_owned(),
        };
        if let Some(advice) = self.data_advice(key, job) {
            found.text = format!("{}; {advice}", cut(&found.text, MESSAGE_MAX));
        }
    }

    /// Names the command that gives hosts the permissions for which jobs wait.
    fn name_permissions(self, found: &mut ProblemGroup<'a>, row: &Deployment) {
        if matches!(found.reason, "UNSCHEDULABLE" | "UPDATE_HELD")
            && let Some((missing, command)) =
                grants::missing_on(self.state, self.tenant, row, &found.clusters)
        {
            let text = cut(&found.text, MESSAGE_MAX);
            let text = format!("{text}; an admin can run `{command}`. {}", missing.caution);
            (found.text, found.missing) = (text.trim_end().to_owned(), Some(missing));
        }
    }

    /// Names the finished update after which jobs began to fail repeatedly, and the way back.
    fn name_update(self, found: &mut ProblemGroup<'a>, row: &Deployment) {
        let began = found.cases.iter().filter_map(|item| {
            let ListItem::Job(_, job) = item else { return None };
            let failures = job.failures.as_deref().filter(|own| own.reason == found.reason)?;
            let error = job.placements.last()?.current.as_ref()?.error.as_deref();
            let fails_to_start = error.is_some_and(|error| error.attempt >= BROKEN_ATTEMPTS);
            (fails_to_start || job.recurs_until().is_some()).then(|| failures.began_at())
        });
        let began: Vec<_> = began.collect();
        if began.is_empty() || row.rollout.is_some() {
            return;
        }
        // Later generations may have changed only the targets or the strategy.
        let all = row.generations();
        let before = all.iter().rposition(|(_, spec, _)| !spec.runs_like(&row.spec));
        let Some((generation, spec, note)) = before.and_then(|before| all.get(before + 1)) else {
            return;
        };
        let soon = note.at..=note.ran_at.unwrap_or(note.at).plus_ms(AFTER_UPDATE_MS);
        if 2 * began.iter().filter(|at| soon.contains(*at)).count() < began.len() {
            return;
        }
        found.rollback_to = suggestion(self.state, self.tenant, row);
        let way_back = found
            .rollback_to
            .map(|_| format!("; `muster rollback {}` takes it back", row.meta.name));
        found.text = format!(
            "{}. This began after the update to {}@{} (generation {generation}){}.",
            found.text,
            spec.package,
            spec.version,
            way_back.unwrap_or_default()
        );
    }
}
