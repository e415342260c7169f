//! Problems of schedules, databases, migrations, operations on hosts, and updates that wait.

use super::ProblemGroup;
use crate::{FleetFacts, FleetView, counted, facts::is_open, rows::ListItem};
use api::v1::Health;
use model::{
    Contact, Deployment, DeploymentState, HostRunState, Maintenance, Object, ObjectKind,
    ObjectSpec, TaskOwner, TaskState, TaskTarget, Timestamp,
};

/// A change may wait this long before that is a problem, in ms.
const WAIT_MS: u64 = 10 * 60_000;

const FAILURES: [TaskState; 2] = [TaskState::Failed, TaskState::Unknown];

impl<'a> FleetView<'a> {
    /// The targets of an owner that `is_wrong` accepts, with the reason of the first.
    pub(super) fn of_targets(
        self,
        id: String,
        owner: &TaskOwner,
        is_wrong: impl Fn(&TaskTarget) -> bool,
    ) -> Option<ProblemGroup<'a>> {
        let mut found = ProblemGroup::new(id, Health::Failing, self.now);
        for (key, row) in
            self.state.targets_of(self.tenant, owner, None).filter(|(_, row)| is_wrong(row))
        {
            let ended =
                self.state.task_runs_of(key).rev().find_map(|(_, run)| run.progress.finished_at);
            found.add_cluster(self, &key.cluster, ended.unwrap_or(self.now));
            if found.needs_text_of(&key.cluster) {
                found.text = format!("{}: {}", key.target(), row.reason);
            }
        }
        (!found.cases.is_empty()).then_some(found)
    }

    /// Schedules whose last run did not succeed, and databases that have failed.
    pub(super) fn of_tasks(self) -> Vec<ProblemGroup<'a>> {
        let one = |(owner, _): (TaskOwner, &Object)| {
            let (counts, name) = (self.state.task_counts(self.tenant, &owner), owner.name());
            let (found, subject) = match &owner {
                TaskOwner::Database(_) if counts.of(&FAILURES) > 0 => (
                    self.of_targets(format!("databases/{name}"), &owner, |row| {
                        FAILURES.contains(&row.state)
                    })?,
                    format!("Database {name}"),
                ),
                TaskOwner::Task(_) if counts.last_failed > 0 => (
                    self.of_targets(format!("tasks/{name}"), &owner, |row| {
                        row.has_failed_last() && row.state != TaskState::Cancelled
                    })?,
                    format!("The last run of schedule {name}"),
                ),
                _ => return None,
            };
            let mut text = found.text.clone();
            if let (TaskOwner::Task(_), Some(first)) = (&owner, found.clusters.first()) {
                text = format!(
                    "{}; `muster run --from task/{name} --cluster {first}` runs it again",
                    crate::cut(&text, 300)
                );
            }
            Some(ProblemGroup {
                title: format!("{subject} failed on {}", found.places()),
                text,
                ..found
            })
        };
        self.state.task_owners(self.tenant).filter_map(one).collect()
    }

    /// Migrations that keep a cluster from its version, and those whose outcome somebody has to check.
    pub(super) fn of_migrations(self, row: &'a Deployment) -> Option<ProblemGroup<'a>> {
        let (name, owner) = (&row.meta.name, TaskOwner::Deployment(row.meta.name.clone()));
        if self.state.task_counts(self.tenant, &owner).of(&FAILURES) == 0 {
            return None;
        }
        let found = self.of_targets(format!("migrations/{name}"), &owner, |target| {
            FAILURES.contains(&target.state) && target.needed_by.is_some()
        })?;
        let title = format!("A migration of {name} did not succeed on {}", found.places());
        Some(ProblemGroup { title, of: Some((row, row.workload_revision)), ..found })
    }

    /// An update that has waited long on clusters in contact. A window is no reason, and failing jobs are a problem of their own.
    pub(super) fn of_waiting_update(self, row: &'a Deployment) -> Option<ProblemGroup<'a>> {
        let name = &row.meta.name;
        let mut found = ProblemGroup::new(format!("waiting/{name}"), Health::Degraded, self.now);
        let is_long = |since: Timestamp| self.now.since_ms(since) > WAIT_MS;
        let may_wait = |facts: &FleetFacts| {
            facts.clusters.iter().any(|own| own.open_since.is_some_and(is_long))
        };
        let parts = (row.state != DeploymentState::Running && self.facts.is_none_or(may_wait))
            .then(|| self.state.deployment_clusters_of(self.tenant, name))?;
        for ((.., cluster), part) in parts {
            let waits = is_open(part)
                && is_long(part.status.since)
                && part.label_note.as_ref().is_none_or(|note| note.is_kept)
                && self.of_part(name, cluster, part) == Health::Updating;
            if waits {
                found.add_cluster(self, cluster, part.status.since);
            }
            if waits && found.needs_text_of(cluster) {
                let mut jobs = self.state.jobs_of_deployment_cluster(self.tenant, name, cluster);
                let obstacle = jobs.find_map(|(key, job)| self.state.update_waits_for(key, job));
                found.text = obstacle.unwrap_or_else(|| part.status.text.clone());
            }
        }
        let title =
            format!("The update of {name} to {} waits on {}", row.spec.version, found.places());
        (!found.cases.is_empty()).then_some(ProblemGroup {
            title,
            of: Some((row, row.workload_revision)),
            ..found
        })
    }

    /// Operations that have failed, and those that have waited long for the other hosts of a cluster.
    pub(super) fn of_operations(self) -> Vec<ProblemGroup<'a>> {
        let maintenance = Maintenance::new(self.state, self.tenant, self.now);
        let one = |row: &'a Object| {
            let ObjectSpec::Operation(operation) = &row.spec else { return None };
            let (name, runs) =
                (&row.meta.name, |state| self.state.runs_in(self.tenant, row.meta.uid, state));
            let mut found =
                ProblemGroup::new(format!("operations/{name}"), Health::Failing, self.now);
            let failed =
                runs(HostRunState::Failed).map(|(host, run)| (host, run, run.text.clone()));
            let (mut cases, mut verb): (Vec<_>, _) =
                (failed.collect(), "has halted after a failure");
            if cases.is_empty() && runs(HostRunState::Running).next().is_none() {
                (found.health, verb) = (Health::Degraded, "cannot begin");
                cases.extend(runs(HostRunState::Waiting).filter_map(|(host, run)| {
                    let is_due = self.now.since_ms(run.since) > WAIT_MS
                        && matches!(host.contact, Contact::Connected { .. })
                        && (operation.ignores_windows(host)
                            || maintenance.of_host(&host.meta.name, operation.repeat).is_none());
                    let obstacle = is_due.then(|| {
                        self.state.obstacle_in_cluster(self.tenant, operation, host, self.now)
                    })?;
                    Some((host, run, obstacle?))
                }));
            }
            cases.retain(|(host, ..)| found.takes(self, ListItem::Host(host)));
            cases
                .iter()
                .for_each(|(host, run, _)| found.add(self, ListItem::Host(host), run.since));
            let (first, _, text) = cases.first()?;
            let place = if cases.len() == 1 {
                first.meta.name.to_string()
            } else {
                counted(cases.len(), "host")
            };
            let title = format!("Operation {name} {verb} on {place}");
            Some(ProblemGroup { title, text: format!("{}: {text}", first.meta.name), ..found })
        };
        self.state.objects_of(self.tenant, ObjectKind::Operation).filter_map(one).collect()
    }
}
