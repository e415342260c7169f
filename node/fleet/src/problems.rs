//! Groups all that is wrong by its cause, and finds the labels that set the affected clusters apart.

mod backups;
mod causes;
mod control;
mod host_config;
mod hosts;
mod image_tokens;
mod jobs;
mod labels;
mod last_reports;
mod losses;
mod lost_hosts;
mod moves;
mod newer;
mod notifiers;
mod pins;
mod restores;
mod routes;
pub(crate) mod scope;
mod shipped;
mod sources;
mod thefts;
mod update_copies;
mod work;

pub(crate) use causes::CaseNames;
pub use causes::{Case, Causes, HiddenCase, Place};
pub use notifiers::notifier_key;
pub use routes::RouteFacts;
pub use thefts::exposure_text;

use super::{FleetView, counted, cut, rows::ListItem, small};
use api::{
    convert::time_to_proto,
    v1::{self, Health},
};
use model::{Cluster, Deployment, DeploymentState, Name, Revision, RolloutPhase, Timestamp};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

const EXAMPLES_MAX: usize = 5;
const SHARED_MAX: usize = 3;
const TEXT_MAX: usize = 500;

/// One cause, before it becomes a message.
#[derive(Clone)]
pub(crate) struct ProblemGroup<'a> {
    id: String,
    health: Health,
    title: String,
    text: String,
    reason: &'a str,
    /// The deployment, with the workload revision whose jobs fail.
    of: Option<(&'a Deployment, Revision)>,
    /// The generation before the update with which it began.
    rollback_to: Option<u64>,
    /// The permissions that its jobs wait for.
    missing: Option<v1::MissingPermissions>,
    since: Timestamp,
    /// Whether `since` is its beginning. The state does not have that of a problem that an agent reports.
    is_dated: bool,
    clusters: BTreeSet<&'a Name>,
    cases: Vec<ListItem<'a>>,
    /// When each of its cases began.
    begins: Vec<Timestamp>,
}

impl<'a> ProblemGroup<'a> {
    fn new(id: String, health: Health, since: Timestamp) -> Self {
        let (title, text, clusters, cases) = Default::default();
        Self {
            id,
            health,
            title,
            text,
            reason: "",
            of: None,
            rollback_to: None,
            missing: None,
            since,
            is_dated: true,
            clusters,
            cases,
            begins: Vec::new(),
        }
    }

    /// Whether a view includes a case. The text of a problem must not come from any other.
    fn takes(&self, view: FleetView<'a>, item: ListItem<'a>) -> bool {
        view.only.is_none_or(|only| {
            only.get(&self.id).is_some_and(|names| names.contains(&*item.name()))
        })
    }

    /// Whether it has a case in a cluster, and no text yet.
    fn needs_text_of(&self, cluster: &Name) -> bool {
        self.text.is_empty() && self.clusters.contains(cluster)
    }

    fn add(&mut self, view: FleetView<'a>, item: ListItem<'a>, since: Timestamp) {
        if !self.takes(view, item) {
            return;
        }
        self.clusters.extend(item.cluster(view));
        self.cases.push(item);
        self.begins.push(since);
        self.since = self.since.min(since);
    }

    fn add_cluster(&mut self, view: FleetView<'a>, cluster: &Name, since: Timestamp) {
        if let Some(row) = view.state.cluster(view.tenant, cluster) {
            self.add(view, ListItem::Cluster(row), since);
        }
    }

    /// Its clusters by name if there are few, or else their number.
    fn places(&self) -> String {
        let names: Vec<_> = self.clusters.iter().take(3).map(|name| name.as_str()).collect();
        if matches!(names.len(), 1 | 2) {
            names.join(" and ")
        } else {
            counted(self.clusters.len(), "cluster")
        }
    }
}

impl<'a> FleetView<'a> {
    /// All problems, or those of one deployment; the worst and widest first.
    pub(crate) fn problems(self, only: Option<&'a Deployment>) -> Vec<ProblemGroup<'a>> {
        let mut all = Vec::new();
        for row in self
            .state
            .deployments_of(self.tenant)
            .filter(|row| only.is_none_or(|only| only.meta.name == row.meta.name))
        {
            all.extend(self.of_jobs(row));
            all.extend(self.of_labels(row));
            all.extend(self.of_rollout(row));
            all.extend(self.of_migrations(row));
            all.extend(self.of_changed_files(row));
            all.extend(self.of_pins(row));
            all.extend(self.of_waiting_update(row));
            all.extend(self.of_update_copies(row));
        }
        all.extend(self.of_losses(only));
        all.extend(self.of_backups(only));
        all.extend(self.of_restores(only));
        all.extend(self.of_newer_jobs(only));
        if only.is_none() {
            all.extend(self.of_lost_clusters());
            all.extend(self.of_lost_leases());
            all.extend(self.of_lost_hosts());
            all.extend(self.of_hosts());
            all.extend(self.of_outdated_agents());
            all.extend(self.of_moves());
            all.extend(self.of_flapping_hosts());
            all.extend(self.of_overcommitted_hosts());
            all.extend(self.of_unapproved_hosts());
            all.extend(self.of_image_tokens());
            all.extend(self.of_expired_hosts());
            all.extend(self.of_thefts());
            all.extend(self.of_notifiers());
            all.extend(self.of_heartbeats());
            all.extend(self.of_control_plane());
            all.extend(self.of_tasks());
            all.extend(self.of_labels_of_tasks());
            all.extend(self.of_operations());
            all.extend(self.of_host_configs());
            all.extend(self.of_routes());
            all.extend(self.of_sources());
        }
        all.sort_by_key(|found| {
            (found.health, Reverse(found.clusters.len()), Reverse(found.since))
        });
        all
    }

    /// The number of cases of all problems, by the first part of their ids, their deployment and their health.
    pub fn count_cases(self) -> BTreeMap<(String, Option<&'a Name>, Health), usize> {
        let mut counts = BTreeMap::new();
        for found in self.problems(None) {
            let kind = found.id.split('/').next().unwrap_or_default().to_owned();
            let deployment = found.of.map(|(row, _)| &row.meta.name);
            *counts.entry((kind, deployment, found.health)).or_default() +=
                found.cases.len().max(1);
        }
        counts
    }

    pub(crate) fn clusters_with_problem(self, id: &str) -> BTreeSet<&'a Name> {
        self.problems(None)
            .into_iter()
            .find(|found| found.id == id)
            .map(|found| found.clusters)
            .unwrap_or_default()
    }

    /// The kind, health, title and text of a rollout that waits for a person.
    fn halt_of(self, row: &Deployment) -> Option<(&'static str, Health, String, String)> {
        let (name, version, rollout) = (&row.meta.name, &row.spec.version, row.rollout.as_deref()?);
        let held = |title| Some(("held", Health::Failing, title, rollout.reason.clone()));
        let stable = &row.spec_at(rollout.stable).1.version;
        match rollout.phase {
            RolloutPhase::Held if row.is_relabelling() => {
                held(format!("{name} failed with the changed labels"))
            }
            RolloutPhase::Held if stable == version => {
                held(format!("The new settings of {name} failed, and were rolled back"))
            }
            RolloutPhase::Held => held(format!(
                "The update of {name} to {version} failed, and was rolled back to {stable}"
            )),
            RolloutPhase::Paused if self.state.failed_rehearsal(self.tenant, row).is_some() => {
                let title = format!("A rehearsal holds the update of {name} to {version}");
                let remedy = format!("Deploy a correction, or run `muster rollout resume {name}`");
                let text = format!(
                    "{remedy} to rehearse again. See `muster logs {name} --rehearsal`. Cause: {}",
                    rollout.reason
                );
                Some(("paused", Health::Degraded, title, text))
            }
            RolloutPhase::Paused => {
                let title = format!("The update of {name} to {version} is paused");
                Some(("paused", Health::Degraded, title, rollout.reason.clone()))
            }
            RolloutPhase::Approval if rollout.awaits_approval() => {
                let (text, generation) = (self.approval_text(row), row.meta.generation);
                let text = if self.state.is_wave_untried(self.tenant, row) {
                    format!("{text}: run `muster start {name}`")
                } else {
                    format!("{text}: run `muster rollout promote {name} --generation {generation}`")
                };
                let title = format!("The update of {name} waits for approval");
                Some(("approval", Health::Degraded, title, text))
            }
            RolloutPhase::Updating | RolloutPhase::Soaking(_) | RolloutPhase::Approval => None,
        }
    }

    /// The problems of a deployment as a whole.
    fn of_rollout(self, row: &'a Deployment) -> Vec<ProblemGroup<'a>> {
        let (name, version) = (&row.meta.name, &row.spec.version);
        let found = |kind: &str, health, title, text: &str| ProblemGroup {
            title,
            text: text.to_owned(),
            of: Some((row, row.workload_revision)),
            ..ProblemGroup::new(format!("{kind}/{name}"), health, row.status.since)
        };
        let halted =
            self.halt_of(row).map(|(kind, health, title, text)| found(kind, health, title, &text));
        let title =
            || format!("The last update of {name} failed, and was rolled back to {version}");
        let undone = row.undone_failure().map(|text| found("held", Health::Failing, title(), text));
        let flagged = row.flag().map(|text| {
            let mut specs = row.specs().map(|(.., spec)| spec);
            let is_unsigned =
                specs.any(|spec| !self.state.unsigned_in(self.tenant, Some(row), spec).is_empty());
            let lack = if is_unsigned { "signed" } else { "certified" };
            found(
                "uncertified",
                Health::Degraded,
                format!("{name} is not {lack} for production"),
                text,
            )
        });
        let other = match row.state {
            DeploymentState::InternalError => Some(found(
                "internal",
                Health::Failing,
                format!("{name} cannot be reconciled"),
                &row.status.text,
            )),
            DeploymentState::NoTargetClusters if row.spec.targets != model::Targets::Required => {
                Some(found(
                    "untargeted",
                    Health::Idle,
                    format!("No cluster matches {name}"),
                    "Label a cluster, or change the targets of the deployment.",
                ))
            }
            _ => None,
        };
        let restart = row.restart.as_deref().filter(|restart| !restart.failure.is_empty());
        let restart = restart.map(|restart| {
            found(
                "restart",
                Health::Failing,
                format!("The restart of {name} failed"),
                &restart.failure,
            )
        });
        [halted.or(undone), restart, flagged, other].into_iter().flatten().collect()
    }

    /// The clusters that lack a problem although they could have it. `healthy` are all healthy clusters.
    fn comparable(self, found: &ProblemGroup<'a>, healthy: &[&'a Cluster]) -> Vec<&'a Cluster> {
        let Some((row, revision)) = found.of else { return healthy.to_vec() };
        let parts = self.state.deployment_clusters_of(self.tenant, &row.meta.name);
        let running = parts.filter(|((.., cluster), part)| {
            part.state == DeploymentState::Running
                && row.revision_on(part) == revision
                && !found.clusters.contains(cluster)
        });
        running.filter_map(|((.., cluster), _)| self.state.cluster(self.tenant, cluster)).collect()
    }

    pub(crate) fn problem(self, found: ProblemGroup<'a>, healthy: &[&'a Cluster]) -> v1::Problem {
        let affected: Vec<_> = found
            .clusters
            .iter()
            .filter_map(|name| self.state.cluster(self.tenant, name))
            .collect();
        // One cluster shares all its labels with itself.
        let others = if affected.len() > 1 { self.comparable(&found, healthy) } else { Vec::new() };
        v1::Problem {
            shared: shared_labels(&affected, &others),
            compared: small(others.len()),
            clusters: small(affected.len()),
            cases: small(found.cases.len()),
            examples: found.cases.iter().take(EXAMPLES_MAX).map(|item| item.row(self)).collect(),
            deployment: found.of.map(|(row, _)| row.meta.name.to_string()).unwrap_or_default(),
            since: time_to_proto(found.since).filter(|_| found.is_dated),
            reason: found.reason.to_owned(),
            health: found.health.into(),
            text: cut(&found.text, TEXT_MAX),
            shown_text: api::wording::shown(&found.text).map(|text| cut(&text, TEXT_MAX)),
            title: found.title,
            id: found.id,
            rollback_to: found.rollback_to,
            missing: found.missing,
        }
    }
}

/// The labels of all affected clusters that at most a tenth of the others have, the rarest first.
fn shared_labels(affected: &[&Cluster], others: &[&Cluster]) -> Vec<v1::SharedLabel> {
    let Some(first) = affected.first().filter(|_| !others.is_empty()) else { return Vec::new() };
    let common = first
        .labels()
        .filter(|(key, value)| affected.iter().all(|cluster| cluster.label(key) == Some(value)));
    let counted = common.map(|(key, value)| {
        (others.iter().filter(|cluster| cluster.label(key) == Some(value)).count(), key, value)
    });
    let rare: BTreeSet<_> = counted.filter(|(count, ..)| count * 10 <= others.len()).collect();
    rare.into_iter()
        .take(SHARED_MAX)
        .map(|(count, key, value)| v1::SharedLabel {
            label: format!("{key}={value}"),
            healthy: small(count),
        })
        .collect()
}
