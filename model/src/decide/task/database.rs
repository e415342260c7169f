//! The rollout of a database's change over its clusters: the first wave, its proof, and urgency.

mod cluster;
mod users;

use crate::{
    ChangePhase, ChangeProof, DatabaseChange, DatabaseRollout, DatabaseServer, Event, Name,
    ObjectKind, ObjectSpec, Rejection, TaskKey, TaskOwner, TaskState,
    decide::{Decision, check::CheckResult},
    rejection::Code,
    task::database::change::ChangeTurn,
};
use users::DatabaseUsers;

/// A cluster that returns after more changes than this is a first wave again.
const PROOFS_KEPT: usize = 8;

impl Decision<'_> {
    fn database_rollout(&self, tenant: &Name, owner: &TaskOwner) -> DatabaseRollout {
        self.state
            .task_owner(tenant, owner)
            .map(|row| row.control.rollout.0.clone())
            .unwrap_or_default()
    }

    fn step_database(&mut self, tenant: &Name, owner: &TaskOwner, rollout: DatabaseRollout) {
        if rollout != self.database_rollout(tenant, owner) {
            let database = owner.name().clone();
            self.emit(Event::DatabaseStepped { tenant: tenant.clone(), database, rollout });
            self.sync_changing(tenant, owner);
        }
    }

    fn sync_changing(&mut self, tenant: &Name, owner: &TaskOwner) {
        if !self.fits(self.state.changing_targets(tenant, owner)) {
            return self.defer(tenant, crate::Work::Task(owner.clone(), crate::TaskPass::Update));
        }
        let keys: Vec<TaskKey> =
            self.state.changing_targets(tenant, owner).map(|(key, _)| key.clone()).collect();
        keys.iter().for_each(|key| self.sync_target(key));
    }

    fn is_changing(&self, tenant: &Name, owner: &TaskOwner) -> bool {
        self.state.changing_targets(tenant, owner).next().is_some()
    }

    /// Gives the change to the best of the queued clusters, unless they wait for another one.
    pub(super) fn begin_first_wave(&mut self, tenant: &Name, owner: &TaskOwner) {
        let Some((key, row)) = self.state.changing_targets(tenant, owner).next() else { return };
        // The end of the steps leads here again.
        if !matches!(row.change_turn(), Some(ChangeTurn::Queued(_)))
            || self.state.is_task_in_steps(tenant, owner)
        {
            return;
        }
        let (key, mut row) = (key.clone(), row.clone());
        row.database_change
            .iter_mut()
            .for_each(|change| change.first = Some(self.context.revision));
        row.reason.clear();
        self.store_target(&key, row);
        self.sync_target(&key);
        if self.state.tasks.get(&key).is_some_and(|row| row.waiting_change().is_some()) {
            // A freeze has begun since it was queued, probably also for the others.
            self.sync_changing(tenant, owner);
        }
    }

    /// Follows the deadline of a target. Only this ends a first wave, because a report on jobs cannot divide the second
    /// wave into steps.
    pub(in crate::decide) fn advance_target(&mut self, key: &TaskKey) {
        self.sync_target(key);
        let row = self.state.tasks.get(key);
        let due = row.filter(|row| row.due_at.is_some_and(|at| at <= self.context.time));
        let Some(mut row) = due.cloned() else { return };
        let Some(change) = row.database_change.take() else { return };
        debug_assert!(matches!(change.phase, ChangePhase::Restarting(Some(_))));
        let mut rollout = self.database_rollout(&key.tenant, &key.owner);
        let is_proven = rollout.proofs.iter().any(|proof| proof.has_jobs && proof.covers(&change));
        if change.first.is_some() && !is_proven {
            let mut change = DatabaseChange { failed: Default::default(), ..*change };
            let broken = std::mem::take(&mut change.broken);
            let has_jobs = !DatabaseUsers::of(&self.state, key).without(&broken).is_empty();
            rollout.proofs.insert(0, ChangeProof { change, has_jobs });
            rollout.proofs.truncate(PROOFS_KEPT);
        }
        row.set(TaskState::Succeeded, "");
        self.store_target(key, row);
        self.step_database(&key.tenant, &key.owner, rollout);
    }

    /// Follows a change of a tenant's windows, or of the places that they cover.
    pub(in crate::decide) fn review_database_changes(&mut self, tenant: &Name) {
        let all = self
            .state
            .index
            .tasks
            .changing
            .range((tenant.clone(), TaskOwner::Task(Name::first()))..);
        let own = all.take_while(|((of, _), _)| of == tenant).map(|((_, owner), _)| owner.clone());
        for owner in own.collect::<Vec<_>>() {
            self.sync_changing(tenant, &owner);
        }
    }

    /// Lets all changes of a database up to this command ignore windows.
    fn hurry_database(&mut self, tenant: &Name, owner: &TaskOwner) {
        let before = self.database_rollout(tenant, owner);
        self.step_database(
            tenant,
            owner,
            DatabaseRollout { urgent: self.context.revision, ..before },
        );
    }

    /// Lets the changes that come from this database or secret ignore windows, also earlier ones that still wait.
    /// Returns whether there are any.
    pub(in crate::decide) fn hurry_databases(
        &mut self,
        tenant: &Name,
        kind: ObjectKind,
        name: &Name,
    ) -> Result<bool, Rejection> {
        let events = self.events.len();
        let meant = self.state.task_owners(tenant).filter(|(owner, row)| match (kind, &row.spec) {
            (ObjectKind::Database, ObjectSpec::Database(_)) => owner.name() == name,
            (ObjectKind::Secret, ObjectSpec::Database(database)) => {
                database.secret(owner.name()).as_ref() == Some(name)
            }
            _ => false,
        });
        for owner in meant.map(|(owner, _)| owner).collect::<Vec<_>>() {
            if kind == ObjectKind::Secret {
                self.check_only_passwords_wait(tenant, &owner)?;
            }
            if self.is_changing(tenant, &owner) || self.state.is_task_in_steps(tenant, &owner) {
                self.hurry_database(tenant, &owner);
            }
        }
        Ok(self.events.len() > events)
    }

    /// Urgent passwords must not carry another server through a freeze.
    fn check_only_passwords_wait(&self, tenant: &Name, owner: &TaskOwner) -> CheckResult {
        let row = self.state.task_owner(tenant, owner);
        if row.is_some_and(|row| row.meta.spec_revision <= row.control.rollout.urgent) {
            return Ok(());
        }
        let held = self.state.changing_targets(tenant, owner).find(|(key, row)| {
            let both = row.waiting_change().zip(row.ready_hash());
            both.is_some_and(|(change, ready)| change.settings.server != ready.server)
                && DatabaseUsers::of(&self.state, key).window(self.context.time).is_some()
        });
        let Some((key, _)) = held else { return Ok(()) };
        let message = format!(
            "database {} has new settings, and they would reach cluster {} despite a freeze or window",
            owner.name(),
            key.cluster
        );
        let remedy =
            "apply its earlier settings again, or the new ones with --now; or leave out --now";
        Err(Rejection {
            remedy: remedy.to_owned(),
            ..Code::UpdateUnfinished.reject(message).at("now")
        })
    }

    /// Lets the addresses that the labels of this command change ignore windows.
    pub(in crate::decide) fn hurry_database_labels(&mut self, tenant: &Name) {
        if self.is_before(16) {
            return;
        }
        let all = self.state.task_owners(tenant).filter(|(_, row)| {
            let ObjectSpec::Database(database) = &row.spec else { return false };
            matches!(&database.server, DatabaseServer::Address { host, .. } if host.contains("${cluster.labels."))
        });
        for owner in all.map(|(owner, _)| owner).collect::<Vec<_>>() {
            let (urgent_labels, before) =
                (self.context.revision, self.database_rollout(tenant, &owner));
            self.step_database(tenant, &owner, DatabaseRollout { urgent_labels, ..before });
        }
    }
}
