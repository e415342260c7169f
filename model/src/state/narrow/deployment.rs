//! The row of a deployment as its visible clusters have it. One that is permitted on all clusters stays as it is.

use super::{Narrowing, shared_meta};
use crate::{
    ClusterOverride, Counts, Dependencies, Deployment, DeploymentCluster, DeploymentRevision,
    DeploymentSpec, DeploymentState, EarlierSpec, GenerationNote, HaltCause, LabelExpression, Meta,
    Name, Override, Restart, Rollout, RolloutPhase, State, Status, Targets, deployment::rollup,
};
use std::collections::BTreeMap;

/// Targets without the names that `has` rejects, and without values of labels that no cluster of `view` has.
pub(super) fn cut_targets(
    (view, tenant): (&State, &Name),
    targets: &Targets,
    has: impl Fn(&Name) -> bool,
) -> Targets {
    match targets {
        Targets::Clusters(names) => {
            Targets::Clusters(names.iter().filter(|name| has(name)).cloned().collect())
        }
        Targets::Selector(_) | Targets::Required => targets.clone(),
        Targets::Expression(terms) => {
            let terms = terms.0.iter().cloned().filter_map(|mut term| {
                let Some(values) = &mut term.values else { return Some(term) };
                values.retain(|value| {
                    view.clusters_of(tenant).any(|own| own.label(&term.key) == Some(value.as_str()))
                });
                let always_holds = term.is_negated && values.is_empty();
                (!always_holds).then_some(term)
            });
            Targets::Expression(LabelExpression(terms.collect()))
        }
    }
}

impl Narrowing<'_> {
    /// Writes or removes a deployment after its clusters. Returns whether its specs have changed.
    pub(super) fn write_deployment(self, view: &mut State, name: &Name) -> bool {
        let (tenant, at) = (self.tenant, (self.tenant.clone(), name.clone()));
        let is_whole = self.limits.permits_deployment(name);
        let row = self.whole.deployment(tenant, name).and_then(|row| {
            if is_whole {
                return Some(row.clone());
            }
            let parts = VisibleParts::of(view, tenant, row);
            let is_named = self.limits.iter().any(|limit| limit.deployments.contains(name));
            (is_named || !parts.all.is_empty()).then(|| parts.deployment())
        });
        let specs = |row: &Deployment| {
            (row.meta.generation, Vec::from_iter(row.specs().map(|(at, ..)| at)))
        };
        // A label can reveal an override within one generation, and the index of workloads has to follow.
        let both = view.deployments.get(&at).zip(row.as_ref()).filter(|_| !is_whole);
        let has_other_overrides = both.is_some_and(|(was, is)| {
            was.specs().zip(is.specs()).any(|(was, is)| was.2.overrides != is.2.overrides)
        });
        if has_other_overrides {
            view.put_deployment(at.clone(), None);
        }
        let is_respecified = view.deployments.get(&at).map(specs) != row.as_ref().map(specs);
        // The index of workloads needs the packages.
        for (.., spec) in row.iter().filter(|_| is_respecified).flat_map(Deployment::specs) {
            let key = (tenant.clone(), spec.package.clone(), spec.version.clone());
            let package = self.whole.packages.get_arc(&key);
            if let Some(package) = package.filter(|_| !view.packages.contains(&key)) {
                view.packages.put_arc(key, package.clone());
            }
        }
        view.put_deployment(at.clone(), row);
        if let Some(mut row) = view.deployments.get(&at).filter(|_| !is_whole).cloned() {
            let summary = rollup::deployment(view, &at, &row, row.counts);
            (row.state, row.status.indicator) = (summary.state, summary.indicator);
            (row.status.retryable, row.status.attempt) = (summary.retryable, summary.attempt);
            row.status.text = summary.text;
            view.deployments.put(at, row);
        }
        is_respecified
    }
}

/// The whole row of a deployment, and its visible clusters.
struct VisibleParts<'a> {
    view: &'a State,
    tenant: &'a Name,
    row: &'a Deployment,
    all: BTreeMap<&'a Name, &'a DeploymentCluster>,
    /// The overrides that clusters keep after a change of their labels. They know them by position.
    kept: Vec<&'a ClusterOverride>,
    has_positions: bool,
}

impl<'a> VisibleParts<'a> {
    fn of(view: &'a State, tenant: &'a Name, row: &'a Deployment) -> Self {
        let parts = view.deployment_clusters_of(tenant, &row.meta.name);
        let all: BTreeMap<_, _> = parts.map(|(at, part)| (&at.2, part)).collect();
        let (mut kept, mut has_positions) = (Vec::new(), false);
        for (revision, positions) in all.values().flat_map(|part| part.pinned.iter()) {
            let Some((.., spec)) = row.specs().find(|(at, ..)| at == revision) else { continue };
            has_positions = true;
            kept.extend(positions.iter().filter_map(|at| spec.on_clusters.get(*at as usize)));
        }
        Self { view, tenant, row, all, kept, has_positions }
    }

    fn has(&self, cluster: &Name) -> bool {
        self.all.contains_key(cluster)
    }

    /// Whether a failure is that of a visible cluster. A text of any other form counts as hidden.
    fn owns(&self, failure: &str) -> bool {
        let named = failure.strip_prefix("cluster ").and_then(|rest| rest.split_once(':'));
        named.is_some_and(|(name, _)| Name::new(name).is_ok_and(|name| self.has(&name)))
    }

    /// The row, except for the words and the state of its status.
    fn deployment(&self) -> Deployment {
        let (row, rollout) = (self.row, self.rollout());
        let has_state = |state| self.all.values().any(|part| part.state == state);
        let in_progress = rollout.is_some()
            || has_state(DeploymentState::Deploying)
            || has_state(DeploymentState::Updating);
        let mut note = self.note(&row.note);
        note.ran_at = (!in_progress && !has_state(DeploymentState::Error)).then_some(note.at);
        note.is_automatic_rollback.0 = row.undone_failure().is_some_and(|text| self.owns(text));
        let changed_at = note.at.max(row.meta.created_at);
        let since = self.all.values().map(|part| part.status.since).max().unwrap_or(changed_at);
        let earlier = |own: &DeploymentRevision| DeploymentRevision {
            generation: own.generation,
            at: own.at,
            spec: self.spec(&own.spec),
            note: Box::new(self.note(&own.note)).into(),
        };
        let mut pins = row.pins.clone();
        pins.change(|sites| sites.retain(|cluster, _| self.has(cluster)));
        pins.specs_mut().for_each(|spec| *spec = self.spec(spec));
        let links = Dependencies { former_users: Default::default(), ..row.links.0.clone() };
        let counts = self.all.values().map(|part| part.counts);
        Deployment {
            meta: Meta { updated_at: changed_at, ..shared_meta(&row.meta) },
            spec: self.spec(&row.spec),
            revisions: row.revisions.iter().map(earlier).collect(),
            workload_revision: row.workload_revision,
            in_progress,
            targetless_since: None,
            state: DeploymentState::Unknown,
            counts: counts.fold(Counts::default(), rollup::plus),
            status: Status { since, ..Status::default() },
            conditions: Vec::new(),
            rollout: rollout.map(Box::new).into(),
            history: Default::default(),
            links: links.into(),
            note: Box::new(note).into(),
            restart: self.restart().map(Box::new).into(),
            redeployed_at: row.redeployed_at,
            finished_update: Default::default(),
            pins,
            canary: Default::default(),
            inherited_failover: row.inherited_failover.clone(),
            inherited_root: row.inherited_root.clone(),
        }
    }

    /// The reason and the result of a generation may both be about other clusters.
    fn note(&self, note: &GenerationNote) -> GenerationNote {
        GenerationNote {
            by: note.by.clone(),
            at: note.at,
            failure: if self.owns(&note.failure) { note.failure.clone() } else { String::new() },
            revision: note.revision,
            takes_back: note.takes_back,
            urgent_revision: note.urgent_revision,
            ..GenerationNote::default()
        }
    }

    fn targets(&self, targets: &Targets) -> Targets {
        cut_targets((self.view, self.tenant), targets, |name| self.has(name))
    }

    fn includes_any(&self, targets: &Targets) -> bool {
        if let Targets::Clusters(names) = targets {
            return names.iter().any(|name| self.has(name));
        }
        self.all.keys().any(|name| {
            let cluster = self.view.cluster(self.tenant, name);
            cluster.is_some_and(|cluster| targets.includes(name, cluster))
        })
    }

    /// The common overrides, without the settings of applications that run only on hidden clusters.
    fn overrides(&self, all: &BTreeMap<Name, Override>) -> BTreeMap<Name, Override> {
        let has_jobs = |application: &Name| {
            let mut jobs = self.view.jobs_of(self.tenant, &self.row.meta.name);
            jobs.any(|(key, _)| key.application == *application)
        };
        let (mut all, mut hides_any) = (all.clone(), false);
        for (application, changes) in &mut all {
            let Some(targets) = changes.targets.0.take() else { continue };
            if self.includes_any(&targets) || has_jobs(application) {
                changes.targets.0 = Some(self.targets(&targets));
            } else {
                (*changes, hides_any) = (Override::default(), true);
                changes.targets.0 = Some(Targets::Clusters(Default::default()));
            }
        }
        // A sidecar has no targets of its own, and may belong to a hidden application.
        all.retain(|name, changes| !hides_any || changes.targets.is_some() || has_jobs(name));
        all
    }

    /// An entry of `on_clusters`. That of other clusters is left out, or emptied if positions count.
    fn entry(&self, entry: &ClusterOverride) -> Option<ClusterOverride> {
        if !self.includes_any(&entry.clusters) && !self.kept.contains(&entry) {
            let (overrides, profile, parameters) = Default::default();
            let clusters = Targets::Required;
            let empty = ClusterOverride { clusters, overrides, profile, parameters };
            return self.has_positions.then_some(empty);
        }
        Some(ClusterOverride { clusters: self.targets(&entry.clusters), ..entry.clone() })
    }

    fn spec(&self, spec: &DeploymentSpec) -> DeploymentSpec {
        let (mut strategy, mut stopped_on) = (spec.strategy.clone(), spec.stopped_on.clone());
        strategy.waves.clear();
        stopped_on.0.clusters.retain(|cluster| self.has(cluster));
        let mut restarts_of = spec.restarts_of.clone();
        restarts_of.retain(|key, _| {
            let cluster = key.split('/').next().unwrap_or_default();
            cluster == "*" || Name::new(cluster).is_ok_and(|name| self.has(&name))
        });
        let entries = spec.on_clusters.iter().filter_map(|entry| self.entry(entry));
        DeploymentSpec {
            package: spec.package.clone(),
            version: spec.version.clone(),
            profile: spec.profile.clone(),
            overrides: self.overrides(&spec.overrides),
            targets: self.targets(&spec.targets),
            strategy,
            on_clusters: Vec::from_iter(entries).into(),
            stopped: spec.stopped,
            restarts: spec.restarts,
            restarts_of,
            follows_certified: spec.follows_certified,
            parameters: spec.parameters.clone(),
            stopped_on,
        }
    }

    /// An update of one wave, until the visible clusters have it. Only they or an operator can halt it.
    fn rollout(&self) -> Option<Rollout> {
        let (row, whole) = (self.row, self.row.rollout.as_deref()?);
        let parts = || self.all.values().copied().filter(|part| row.follows_updates(part));
        let has_update = |part: &DeploymentCluster| row.revision_on(part) == row.workload_revision;
        let has_failed = whole.failed_on().is_some_and(|cluster| self.has(&cluster));
        if !has_failed && parts().all(|part| has_update(part) && !*part.awaited) {
            return None;
        }
        let is_halted = has_failed
            || whole.phase == RolloutPhase::Paused && whole.halt_cause() == HaltCause::Operator;
        let is_used = |own: &&EarlierSpec| {
            own.revision == whole.stable || self.all.values().any(|part| *part.runs == own.revision)
        };
        let earlier = |own: &EarlierSpec| EarlierSpec { spec: self.spec(&own.spec), ..own.clone() };
        let queued = parts().filter_map(|part| part.queued.as_deref());
        let next = queued.min_by_key(|wait| wait.until);
        Some(Rollout {
            earlier: whole.earlier.iter().filter(is_used).map(earlier).collect(),
            stable: whole.stable,
            wave: u32::from(has_failed || next.is_some() || parts().any(has_update)),
            phase: if is_halted { whole.phase } else { RolloutPhase::Updating },
            reason: if is_halted { whole.reason.clone() } else { String::new() },
            began: Default::default(),
            now: whole.now,
            waiting: next.map(|wait| wait.text.clone()).unwrap_or_default().into(),
            halt: is_halted.then(|| whole.halt_cause()).into(),
            has_run: Default::default(),
            replaces_newer: Default::default(),
            excused: Default::default(),
            promoted: Default::default(),
            is_unused: Default::default(),
            renewals: whole.renewals.clone(),
            unproven_renewal: Default::default(),
            overtaken: Default::default(),
            returns_data: Default::default(),
            has_urgent_secrets: whole.has_urgent_secrets,
            resumes: whole.resumes,
        })
    }

    /// A restart that includes a visible cluster, unless it has failed on another one.
    fn restart(&self) -> Option<Restart> {
        let whole = self.row.restart.as_deref()?;
        let mut scope = whole.scope.clone();
        scope.among.retain(|cluster| self.has(cluster));
        let is_visible = scope.cluster.as_ref().is_none_or(|cluster| self.has(cluster))
            && scope.among.is_empty() == whole.scope.among.is_empty()
            && (whole.failure.is_empty() || self.owns(&whole.failure));
        is_visible.then(|| Restart {
            id: whole.id,
            scope,
            now: whole.now,
            wave: whole.wave.min(1),
            soaks_until: None,
            failure: whole.failure.clone(),
            watched_since: whole.watched_since,
            renews: whole.renews,
        })
    }
}
