//! Events about images, packages and deployments.

use super::StateWriter;
use crate::{
    Added, Application, CatalogEntry, Condition, Counts, Deployment, DeploymentCluster,
    DeploymentRevision, DeploymentSpec, DeploymentState, GenerationNote, Indicator, Meta, Name,
    Package, Rehearsals, ReplicaMode, Revision, State, Status, Summary, Version,
    event::WrittenMeta, limits::REVISIONS_MAX, release::CERTIFIED,
};
use std::collections::BTreeMap;

impl StateWriter<'_> {
    /// Changes a deployment.
    pub(crate) fn change_deployment(
        &mut self,
        tenant: &Name,
        deployment: &Name,
        change: impl FnOnce(&mut Deployment),
    ) {
        let at = (tenant.clone(), deployment.clone());
        let Some(mut row) = self.state.deployments.get(&at).cloned() else { return };
        change(&mut row);
        row.meta.touch(self.context);
        self.state.put_deployment(at, Some(row));
    }

    /// Changes a deployment on a cluster.
    pub(super) fn change_part(
        &mut self,
        at: (Name, Name, Name),
        change: impl FnOnce(&mut DeploymentCluster),
    ) {
        let Some(mut part) = self.state.deployment_clusters.get(&at).cloned() else { return };
        change(&mut part);
        self.state.put_deployment_cluster(at, Some(part));
    }

    /// Marks a deployment's clusters for a new summary.
    pub(super) fn mark_deployment_clusters(&mut self, tenant: &Name, deployment: &Name) {
        self.state.dirty.all_clusters_of.insert((tenant.clone(), deployment.clone()));
    }

    pub(super) fn package_stored(
        &mut self,
        tenant: &Name,
        written: &WrittenMeta,
        version: &Version,
        applications: &[Application],
        catalog: &CatalogEntry,
    ) {
        let at = (tenant.clone(), written.name.clone(), version.clone());
        let before = self.state.packages.get(&at);
        let row = Package {
            meta: Meta::written(before.map(|row| &row.meta), written, self.context),
            version: version.clone(),
            applications: applications.to_vec(),
            catalog: Added(Box::new(catalog.clone())),
            expiry: before.map(|row| row.expiry).unwrap_or_default(),
        };
        self.state.packages.put(at, row);
    }

    /// The revision of the version stays, because its content does.
    pub(super) fn set_expiry(&mut self, at: (Name, Name, Version), expiry: crate::Expiry) {
        if let Some(row) = self.state.packages.get(&at) {
            let row = Package { expiry: expiry.into(), ..row.clone() };
            self.state.packages.put(at, row);
        }
    }

    /// A deployment may come and go between two searches for unused versions.
    pub(super) fn set_expiry_of_deployed(&mut self, tenant: &Name, spec: &crate::DeploymentSpec) {
        let at = spec.release(tenant).package();
        let expiry = self.state.packages.get(&at).map(|row| *row.expiry);
        if let Some(crate::Expiry::UnusedSince(_)) = expiry {
            self.set_expiry(at, crate::Expiry::Needed);
        }
    }

    /// The caller, unless it belongs to another tenant: its certification or verdict updates deployments that follow a product.
    fn author_in(&self, tenant: &Name) -> &crate::Caller {
        let is_stranger = match &self.context.caller {
            crate::Caller::Operator(name) => {
                self.state.bindings_of(name).next().is_some()
                    && !self.state.has_role_in(&self.context.caller, tenant)
            }
            person @ crate::Caller::Person { .. } => !self.state.has_role_in(person, tenant),
            crate::Caller::Agent { tenant: own, .. }
            | crate::Caller::Source { tenant: own, .. } => own != tenant,
            crate::Caller::System | crate::Caller::Node(_) => false,
        };
        if is_stranger && !self.is_before(15) {
            &crate::Caller::System
        } else {
            &self.context.caller
        }
    }

    /// The note of a generation that the present command creates.
    fn new_note(&self, tenant: &Name) -> Box<GenerationNote> {
        let mut note = Box::<GenerationNote>::default();
        if !self.is_before(11) {
            (note.by, note.at) = (self.author_in(tenant).to_string(), self.context.time);
        }
        if !self.is_before(17) {
            note.revision.0 = self.context.revision;
        }
        note
    }

    /// Changes the note of a deployment's present generation.
    pub(super) fn annotate(
        &mut self,
        tenant: &Name,
        deployment: &Name,
        change: impl FnOnce(&mut GenerationNote),
    ) {
        self.change_deployment(tenant, deployment, |row| change(&mut row.note.0));
    }

    pub(super) fn deployment_applied(
        &mut self,
        tenant: &Name,
        written: &WrittenMeta,
        spec: &DeploymentSpec,
    ) {
        let at = (tenant.clone(), written.name.clone());
        let (before, revision) = (self.state.deployments.get(&at), self.context.revision);
        let meta = Meta::written(before.map(|row| &row.meta), written, self.context);
        let history = Added(self.state.history_after(tenant, before, spec, revision));
        let mut note = self.new_note(tenant);
        let row = match before {
            None => Deployment {
                meta,
                spec: spec.clone(),
                revisions: Vec::new(),
                workload_revision: revision,
                in_progress: true,
                targetless_since: Some(self.context.time),
                state: DeploymentState::Unknown,
                counts: Counts::default(),
                status: Status::default(),
                conditions: Vec::new(),
                rollout: Added::default(),
                history,
                links: Added::default(),
                note: Added(note),
                restart: Added::default(),
                redeployed_at: Added::default(),
                finished_update: Added::default(),
                pins: Added::default(),
                canary: Added::default(),
                inherited_failover: Added::default(),
                inherited_root: Added::default(),
            },
            Some(before) => {
                let mut row = before.clone();
                if written.respecified {
                    // Neither a restart nor the stop of one cluster is something to return to.
                    let (restarts, restarts_of) = (spec.restarts, spec.restarts_of.clone());
                    let stopped_on = spec.stopped_on.clone();
                    let restarted =
                        DeploymentSpec { restarts, restarts_of, stopped_on, ..row.spec.clone() };
                    if restarted != *spec {
                        // A scale, a stop or another target is no answer to the failure, but a commit is.
                        note.is_automatic_rollback.0 = *row.note.is_automatic_rollback
                            && spec.runs_like(&row.spec)
                            && !matches!(self.context.caller, crate::Caller::Source { .. });
                        row.note.0.failure = self.state.failure_when_replaced(tenant, before);
                        row.note.0.evidence.0 =
                            self.state.generation_evidence(tenant, before, spec);
                        row.revisions.push(DeploymentRevision {
                            generation: row.note.number_of_spec(row.meta.generation),
                            at: self.context.time,
                            spec: row.spec,
                            note: Added(std::mem::replace(&mut row.note.0, note)),
                        });
                    }
                    let excess = row.revisions.len().saturating_sub(REVISIONS_MAX);
                    row.revisions.drain(..excess);
                    row.in_progress = true;
                    // A new generation without targets gets a new grace.
                    row.targetless_since = row.targetless_since.map(|_| self.context.time);
                }
                (row.meta, row.history, row.spec) = (meta, history, spec.clone());
                let undecided = self.state.undecided_failovers(tenant, &row);
                row.inherited_failover.retain(|name| undecided.contains(name));
                if runs_otherwise(self.state, (tenant, before, before.workload_revision), spec) {
                    row.workload_revision = self.context.revision;
                    row.restart.take_if(|restart| !restart.failure.is_empty());
                    if !self.is_before(6) {
                        self.begin_rollout((tenant, &before.clone()), &mut row, true);
                    }
                }
                row
            }
        };
        self.state.put_deployment(at, Some(row));
        self.mark_deployment_clusters(tenant, &written.name);
    }

    pub(super) fn deployment_flagged(
        &mut self,
        tenant: &Name,
        deployment: &Name,
        text: Option<&str>,
    ) {
        let since = self.context.time;
        self.change_deployment(tenant, deployment, |row| {
            row.conditions.retain(|condition| condition.kind != CERTIFIED);
            row.conditions.extend(text.map(|text| Condition {
                kind: CERTIFIED.into(),
                holds: false,
                reason: "NotCertified".into(),
                message: text.into(),
                since,
            }));
        });
    }

    pub(super) fn deployment_deletes_volumes(&mut self, tenant: &Name, deployment: &Name) {
        let condition = Condition {
            kind: crate::decide::DELETES_VOLUMES.into(),
            holds: true,
            reason: "Requested".into(),
            message: "its volumes are deleted with it".into(),
            since: self.context.time,
        };
        self.change_deployment(tenant, deployment, |row| row.conditions.push(condition));
    }

    pub(super) fn deployment_summarised(
        &mut self,
        tenant: &Name,
        deployment: &Name,
        summary: &Summary,
    ) {
        let (now, row) = (self.context.time, self.state.deployment(tenant, deployment));
        let is_tried = !row.is_some_and(|row| self.state.is_pinned_everywhere(tenant, row));
        self.change_deployment(tenant, deployment, |row| {
            row.state = summary.state;
            row.counts = summary.counts;
            row.status.sum_up(summary, now);
            if summary.state == DeploymentState::Running {
                row.in_progress = false;
                if is_tried && !row.note.by.is_empty() {
                    row.note.0.ran_at.get_or_insert(now);
                }
            }
        });
    }

    pub(super) fn deployment_cluster_targeted(
        &mut self,
        at: (Name, Name, Name),
        targeted: bool,
        num_partitions: &BTreeMap<Name, u32>,
    ) {
        let before = self.state.deployment_clusters.get(&at).cloned();
        let appears = targeted && !before.as_ref().is_some_and(|row| row.targeted);
        let mut row = before.unwrap_or_else(|| DeploymentCluster {
            targeted,
            num_partitions: Default::default(),
            state: DeploymentState::Unknown,
            counts: Counts::default(),
            status: Status { indicator: Indicator::InProgress, ..Status::default() },
            runs: Added::default(),
            awaited: Added::default(),
            wave: Added::default(),
            queued: Added::default(),
            pinned: Added::default(),
            pinned_periods: Added::default(),
            restart: Added::default(),
            kept_labels: Added::default(),
            label_note: Added::default(),
            slow: Added::default(),
        });
        row.targeted = targeted;
        row.queued.0 = row.queued.0.filter(|_| targeted);
        let deployment = self.state.deployment(&at.0, &at.1);
        if let Some(deployment) = deployment.filter(|_| appears && !self.is_before(6)) {
            // It gets an update that is under way when its turn comes.
            row.runs.0 = deployment.revision_for_new_cluster();
            (row.awaited.0, row.slow.0) = (false, false);
            row.pinned.clear();
            row.kept_labels.pinned.clear();
            row.kept_labels.failed.clear();
        }
        let is_noted =
            !self.is_before(14) && deployment.is_some_and(|deployment| deployment.in_progress);
        for (application, number) in num_partitions {
            row.num_partitions.get_or_insert(application.clone(), *number);
        }
        let stops = deployment.is_some_and(|Deployment { spec, .. }| {
            *spec.stopped_on.later
                && spec.targets.is_by_labels()
                && !spec.stopped_on.contains(&at.2)
        });
        let (tenant, deployment, cluster) = at.clone();
        self.state.put_deployment_cluster(at.clone(), Some(row));
        if appears || !targeted {
            self.retarget_pin(&at, targeted);
        }
        if appears && stops {
            let revision = self.context.revision;
            self.change_deployment(&tenant, &deployment, |row| {
                row.spec.stopped_on.0.clusters.insert(cluster);
                // A change that was merged with the earlier spec would start the cluster.
                row.meta.user_revision = revision.into();
            });
        }
        if appears && !is_noted {
            self.change_deployment(&tenant, &deployment, |row| row.in_progress = true);
            if self.is_before(15) {
                self.mark_deployment_clusters(&tenant, &deployment);
            } else {
                self.state.mark_down_parts(&tenant, &deployment);
            }
        }
    }

    /// Keeps the numbers of partitions in `frozen`, unless the deployment is being deleted.
    pub(super) fn deployment_cluster_removed(&mut self, at: (Name, Name, Name)) {
        let owner = (at.0.clone(), at.1.clone());
        let stays = self
            .state
            .deployments
            .get(&owner)
            .is_some_and(|deployment| deployment.meta.deletion.is_none());
        let part = self.state.deployment_clusters.get(&at);
        if let Some(part) = part.filter(|_| stays && !self.is_before(3)) {
            let mut row = self.state.frozen.get(&owner).cloned().unwrap_or_default();
            let numbers = part.num_partitions.iter();
            row.num_partitions.extend(numbers.map(|(name, number)| (name.clone(), *number)));
            self.state.frozen.put(owner, row);
        }
        self.forget_rehearsals(&at, |_| true);
        self.state.put_deployment_cluster(at, None);
    }

    /// Removes the rehearsals of a deployment on some hosts of a cluster, and the records that have nothing else.
    pub(super) fn forget_rehearsals(
        &mut self,
        at: &(Name, Name, Name),
        is_gone: impl Fn(&Name) -> bool,
    ) {
        let all = self.state.backups_of(&at.0, Some(&at.1), Some(&at.2));
        let gone = all.filter(|(key, record)| {
            is_gone(&key.host) && *record.rehearsals != Rehearsals::default()
        });
        for (key, mut record) in
            Vec::from_iter(gone.map(|(key, record)| (key.clone(), record.clone())))
        {
            record.rehearsals = Added::default();
            if record == crate::BackupRecord::default() {
                self.state.backups.remove(&key);
            } else {
                self.state.backups.put(key, record);
            }
        }
    }
}

/// Whether two specs of a deployment have other workloads. Targets, strategy and the number of stateless copies make no
/// difference. `revision` is the workload revision of the first.
pub(crate) fn runs_otherwise(
    state: &State,
    (tenant, row, revision): (&Name, &Deployment, Revision),
    after: &DeploymentSpec,
) -> bool {
    let workloads = state.workloads_of(tenant, &row.meta.name, revision);
    let stateless =
        workloads.filter(|(_, workload)| workload.serving.copies == ReplicaMode::Stateless);
    let stateless: Vec<&Name> = stateless.map(|((.., application), _)| application).collect();
    workload_fields(row.spec_at(revision).1, &stateless) != workload_fields(after, &stateless)
}

/// A spec with only the fields that make its workloads.
pub(crate) fn workload_fields(spec: &DeploymentSpec, stateless: &[&Name]) -> DeploymentSpec {
    let mut fields = DeploymentSpec {
        targets: crate::Targets::Selector(crate::Labels::new()),
        strategy: crate::Strategy::new(1),
        stopped: Added::default(),
        stopped_on: Added::default(),
        follows_certified: Added::default(),
        ..spec.clone()
    };
    for application in stateless {
        let Some(changes) = fields.overrides.get_mut(application) else { continue };
        changes.num_partitions = None;
        if *changes == Default::default() {
            fields.overrides.remove(application);
        }
    }
    fields
}
