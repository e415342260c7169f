//! Decides whether the applied commit runs. All resources of the source count, also those that an earlier commit changed.

use api::{
    convert::computed,
    v1::{
        self,
        CommitState::{self, Held, Running, Updating},
        VerdictReason, VerdictState,
    },
};
use model::{
    CommitResult, Deployment, HostConfig, Key, ManagedKey, Name, ObjectKind, ObjectSpec,
    SeenCommit, SourceSync, State, Targets, TaskOwner, TaskState, Timestamp,
    limits::COMMIT_CHANGES_KEPT,
};
use node_fleet::FleetView;

/// The commit that a source applied last.
pub(super) struct AppliedCommit<'a> {
    pub(super) state: &'a State,
    pub(super) now: Timestamp,
    pub(super) tenant: &'a Name,
    pub(super) source: &'a Name,
    pub(super) sync: &'a SourceSync,
    /// The first resources that it changed.
    pub(super) changed: &'a [ManagedKey],
    pub(super) has_removals: bool,
    pub(super) drift: &'a [v1::Drift],
}

/// `Held` if a person has to act, or else `Updating`; with the reason. `Running` is a mere note.
type Obstacle = (CommitState, String);

impl AppliedCommit<'_> {
    /// Its state, and the first reason for it.
    pub(super) fn verdict(&self, outage_end: Option<Timestamp>) -> (CommitState, String) {
        let (mut open, mut note) = (Vec::new(), String::new());
        let removed = self.removed_configs();
        for key in self.sync.inventory.keys().chain(&removed) {
            let found = match key {
                ManagedKey::Deployment(name) => self.of_deployment(key, name, outage_end),
                ManagedKey::Object(ObjectKind::HostConfig, name) => self.of_config(name),
                ManagedKey::Object(kind, name) => self.of_task(*kind, name),
                _ => None,
            };
            match found {
                Some((Held, text)) => return (Held, text),
                Some((Running, text)) => note = text,
                Some((_, text)) => open.push(text),
                None => {}
            }
        }
        let Some(text) = open.first() else {
            let removal = self.open_steps().or_else(|| self.open_deletion());
            let removal =
                removal.or_else(|| self.open_task_deletion()).or_else(|| self.open_schedule());
            return removal.map_or((Running, note), |text| (Updating, text));
        };
        let more = match open.len() - 1 {
            0 => String::new(),
            others => format!(" (and {others} more)"),
        };
        (Updating, format!("{text}{more}"))
    }

    fn of_deployment(
        &self,
        key: &ManagedKey,
        name: &Name,
        outage_end: Option<Timestamp>,
    ) -> Option<Obstacle> {
        let held = |text: &str| Some((Held, format!("deployment {name} {text}")));
        let row =
            self.state.deployment(self.tenant, name).filter(|row| row.meta.deletion.is_none());
        let Some(row) = row else { return held("was deleted by hand") };
        if let Some(by) = self.respecified_by(key).filter(|_| row.undone_failure().is_none()) {
            return held(&format!("differs from Git: {by} changed it by hand"));
        }
        if is_stopped_by_hand(row) {
            return held(&format!("was stopped by hand; `muster start {name}` starts it"));
        }
        let view = FleetView::new(self.state, self.tenant, self.now);
        let progress = view.judge(row, outage_end, &v1::AwaitedChange::default());
        let verdict = progress.verdict?;
        // A deployment may be meant for later clusters, so it holds only the commit that brings it.
        let is_for_later = row.spec.targets == Targets::Required || !self.may_have_changed(key);
        match (verdict.state(), verdict.reason()) {
            (VerdictState::Done, _) => {
                (progress.absent_total > 0).then_some((Running, verdict.text))
            }
            (VerdictState::Working, _) => Some((Updating, verdict.text)),
            (_, VerdictReason::Stopped) => None,
            (_, VerdictReason::NoClusters) if is_for_later => None,
            _ => Some((Held, verdict.text)),
        }
    }

    /// The author of a manual change of a resource's spec.
    fn respecified_by(&self, key: &ManagedKey) -> Option<&str> {
        let resource = format!("tenants/{}/{key}", self.tenant);
        // Fields that earlier releases have left beside those from Git have no author, and hold no commit.
        let drift = self.drift.iter().find(|own| own.resource == resource && !own.by.is_empty())?;
        let is_spec = |change: &v1::FieldChange| change.field.starts_with("spec");
        (drift.changes.is_empty() || drift.changes.iter().any(is_spec)).then_some(drift.by.as_str())
    }

    fn may_have_changed(&self, key: &ManagedKey) -> bool {
        self.changed.len() >= COMMIT_CHANGES_KEPT || self.changed.contains(key)
    }

    /// The configurations that a commit has deleted, and whose operations have yet to take them from the hosts.
    fn removed_configs(&self) -> Vec<ManagedKey> {
        let rows = self.state.objects_of(self.tenant, ObjectKind::Operation);
        let deleted = rows.filter_map(|row| {
            let ObjectSpec::Operation(operation) = &row.spec else { return None };
            let rollout =
                operation.config.as_deref().filter(|rollout| rollout.current.is_none())?;
            Some(ManagedKey::Object(ObjectKind::HostConfig, rollout.name.clone()))
        });
        let was_managed = |key: &ManagedKey| {
            self.sync.commits.iter().any(|seen| {
                matches!(&seen.result, CommitResult::Applied { changed, .. } if changed.contains(key))
            })
        };
        deleted.filter(was_managed).collect()
    }

    /// The obstacle of a host configuration, by the status of its operation.
    fn of_config(&self, name: &Name) -> Option<Obstacle> {
        let operation = HostConfig::operation_name(name);
        let key = Key::Object(self.tenant.clone(), ObjectKind::Operation, operation);
        let mut object = v1::Object::default();
        computed::add_status(self.state, &key, self.now, 0, &mut object);
        let status = object.operation?;
        let is_stored = self.state.object(self.tenant, ObjectKind::HostConfig, name).is_some();
        let (verdict, words) = match status.state.as_str() {
            "SUCCEEDED" => return None,
            // It may be meant for later hosts.
            "ACTIVE" if is_stored => return None,
            _ if status.done => (Running, "has reached the hosts in contact"),
            _ if status.finished => (Held, "did not reach all hosts"),
            _ if is_stored => (Updating, "is on its way"),
            _ => (Updating, "is being removed"),
        };
        let separator = if status.text.is_empty() { "" } else { ": " };
        Some((verdict, format!("configuration {name} {words}{separator}{}", status.text)))
    }

    /// The obstacle of a database or a task. The runs of a schedule say nothing about a commit.
    fn of_task(&self, kind: ObjectKind, name: &Name) -> Option<Obstacle> {
        let owner = TaskOwner::of(kind, name)?;
        let is_schedule = kind == ObjectKind::Task
            && self.state.task(self.tenant, name).is_some_and(|task| task.schedule.is_some());
        if is_schedule {
            let wait = self.state.frozen_change(self.tenant, &owner)?;
            return Some((Updating, format!("task {name} on {wait}")));
        }
        let counts = self.state.task_counts(self.tenant, &owner);
        let number = |counts_state: fn(TaskState) -> bool| -> u64 {
            counts.states.iter().filter(|(state, _)| counts_state(**state)).map(|(_, n)| *n).sum()
        };
        let (verdict, words, targets) = match number(TaskState::is_failure) {
            0 => (Updating, "has not finished", number(|state| !state.is_final())),
            failed => (Held, "did not succeed", failed),
        };
        let text =
            format!("{} {name} {words} on {targets} of {} targets", kind.word(), counts.total());
        (targets > 0 || counts.in_steps).then_some((verdict, text))
    }

    /// The steps that a commit has left, such as those of a region's labels.
    fn open_steps(&self) -> Option<String> {
        let since = self.state.pending_work(self.tenant)?.since;
        let is_own = self.sync.commits.iter().any(|seen| {
            matches!(&seen.result, CommitResult::Applied { revision, .. } if *revision == since)
        });
        is_own.then(|| "its changes have not reached all clusters yet".to_owned())
    }

    /// A former deployment of the source whose jobs have not all stopped.
    fn open_deletion(&self) -> Option<String> {
        let author = format!("source:{}/{}@", self.tenant, self.source);
        let was_managed = |row: &Deployment| {
            let key = ManagedKey::Deployment(row.meta.name.clone());
            let mut notes =
                row.revisions.iter().map(|earlier| &earlier.note.by).chain([&row.note.by]);
            notes.any(|by| by.starts_with(&author))
                || self.sync.commits.iter().any(|seen| {
                    matches!(&seen.result, CommitResult::Applied { changed, .. } if changed.contains(&key))
                })
        };
        let mut rows = self.state.deployments_of(self.tenant);
        let row = rows.find(|row| row.meta.deletion.is_some() && was_managed(row))?;
        Some(format!(
            "deployment {} is being deleted, and its jobs have not all stopped",
            row.meta.name
        ))
    }

    /// A deleted task that a host still has. A site that is away keeps running its schedule.
    fn open_task_deletion(&self) -> Option<String> {
        self.state.deleted_tasks(self.tenant).find_map(|name| {
            let owner = TaskOwner::Task(name.clone());
            let (target, row) = self.state.targets_of(self.tenant, &owner, None).next()?;
            let key = ManagedKey::Object(ObjectKind::Task, name.clone());
            let may_have_deleted = |seen: &SeenCommit| {
                let CommitResult::Applied { changed, revision, .. } = &seen.result else {
                    return false;
                };
                // The record of a large commit has only the first changes, in key order.
                let is_cut_off =
                    changed.get(COMMIT_CHANGES_KEPT - 1).is_some_and(|last| *last < key);
                changed.contains(&key) || is_cut_off && row.of.revision < *revision
            };
            let text = format!("the deleted task {name} is still on cluster {}", target.cluster);
            self.sync.commits.iter().any(may_have_deleted).then_some(text)
        })
    }

    /// A host that has not given up a schedule that has left it.
    fn open_schedule(&self) -> Option<String> {
        self.sync.inventory.keys().filter(|_| self.has_removals).find_map(|key| {
            let ManagedKey::Object(ObjectKind::Task, name) = key else { return None };
            let owner = TaskOwner::Task(name.clone());
            let mut targets = self.state.targets_of(self.tenant, &owner, None);
            let (target, _) =
                targets.find(|(_, row)| row.order.as_ref().is_some_and(|order| order.release))?;
            Some(format!("task {name} is still scheduled on cluster {}", target.cluster))
        })
    }
}

/// Whether a deployment is stopped anywhere although its manifest does not say so.
fn is_stopped_by_hand(row: &Deployment) -> bool {
    let everywhere = (*row.spec.stopped).then(|| "/spec/stopped".to_owned());
    let on_clusters =
        row.spec.stopped_on.iter().map(|cluster| format!("/spec/stoppedOn/{cluster}"));
    let stops: Vec<String> = everywhere.into_iter().chain(on_clusters).collect();
    !stops.is_empty() && {
        let named = manifest::drift::named_fields(&row.meta);
        stops.iter().any(|stop| !named.contains(stop))
    }
}
