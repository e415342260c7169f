//! Tasks and databases: the commands of operators, and the rules for changing their resources.

mod database;
mod freeze;
mod pass;
mod repeat;
mod report;
mod step;
pub(crate) mod sync;

use super::{Decided, Decision, check, check::CheckResult, done, package::in_use};
use crate::{
    Database, DatabaseServer, DriverKind, Event, Name, ObjectKind, ObjectSpec, Rejection, Task,
    TaskCommand, TaskControl, TaskKey, TaskOwner, TaskPass, TaskState, TaskTarget, Work,
    limits::TASKS_MAX,
    rejection::Code,
    task::{database::named_databases, desired::missing_secret},
};
use std::sync::Arc;

/// Whether a retry concerns a target.
fn needs_retry(owner: &TaskOwner, row: &TaskTarget) -> bool {
    match owner {
        TaskOwner::Task(_) => row.state.is_failure(),
        TaskOwner::Database(_) => {
            row.state.is_final() || row.database_change.is_some() && row.order.is_none()
        }
        TaskOwner::Deployment(_) if row.needed_by.is_none() => {
            row.state == TaskState::Unknown && !row.may_repeat
        }
        TaskOwner::Deployment(_) => row.blocks() && row.state != TaskState::Pending,
    }
}

impl Decision<'_> {
    pub(super) fn task_command(&mut self, command: &TaskCommand) -> Decided {
        match command {
            TaskCommand::Cancel { tenant, owner } => self.cancel_task(tenant, owner),
            TaskCommand::Retry { tenant, owner, cluster } => {
                self.retry_task(tenant, owner, cluster.as_ref())
            }
            TaskCommand::DropDatabase { tenant, name } => self.drop_database(tenant, name),
            TaskCommand::Repeat { tenant, deployment, cluster, migration } => {
                self.repeat_migrations((tenant, deployment), cluster.as_ref(), migration.as_ref())
            }
            TaskCommand::Report { tenant, host, report } => self.report_task(tenant, host, report),
        }
    }

    /// Rejects a new spec of a task or database that does not fit the state.
    pub(super) fn check_task_owner(
        &self,
        tenant: &Name,
        name: &Name,
        spec: &ObjectSpec,
    ) -> CheckResult {
        let Some(owner) = TaskOwner::of(spec.kind(), name) else { return Ok(()) };
        let before = self.state.task_owner(tenant, &owner);
        if before.is_some_and(|row| row.control.dropping) {
            return Err(Code::Deleting
                .reject(format!("database {name} is being dropped"))
                .at("metadata.name"));
        }
        if before.is_none() && self.state.task_owners(tenant).count() >= TASKS_MAX {
            let message = format!("a tenant has at most {TASKS_MAX} tasks and databases");
            return Err(Code::TooMany.reject(message).at("metadata.name").with("max", TASKS_MAX));
        }
        match (spec, before.map(|row| &row.spec)) {
            (spec, Some(was)) if spec == was => Ok(()),
            (ObjectSpec::Task(task), _) => self.check_task(tenant, &owner, task),
            (ObjectSpec::Database(database), _) => self.check_database(tenant, name, database),
            _ => Ok(()),
        }
    }

    fn check_task(&self, tenant: &Name, owner: &TaskOwner, task: &Task) -> CheckResult {
        let (state, name) = (&self.state, owner.name());
        let before = state.task(tenant, name);
        if before.is_some_and(|was| was.schedule.is_none() || task.schedule.is_none()) {
            let message = format!(
                "task {name} exists with other settings, and only a schedule can be changed"
            );
            return Err(Code::TaskImmutable.reject(message).at("spec"));
        }
        let leftover = state.targets_of(tenant, owner, None).find_map(|(_, row)| row.holder());
        if let Some(host) = leftover.filter(|_| task.schedule.is_none()) {
            let message = format!("host {host} has not stopped an earlier task {name} yet");
            return Err(Code::Deleting.reject(message).at("metadata.name"));
        }
        let Some(image) = state.images.get(&(tenant.clone(), task.image)) else {
            return Err(check::unknown(Code::UnknownImage, "image", task.image, "spec.image"));
        };
        if image.application.driver == DriverKind::Helm {
            return Err(Code::TaskInvalid.reject("a chart cannot run as a task").at("spec.image"));
        }
        if image.parts.containers.is_some() {
            let message = "an application image with containers cannot run as a task";
            return Err(Code::TaskInvalid.reject(message).at("spec.image"));
        }
        if task.process.volumes.iter().any(|volume| *volume.external) {
            let message = "a task has no external volumes: mount them with volumesFrom";
            return Err(Code::TaskInvalid.reject(message).at("spec.volumes"));
        }
        if task.has_own_volumes() && state.deployment(tenant, name).is_some() {
            let message = format!(
                "its volumes would be those of deployment {name}: choose another name, or set volumesFrom"
            );
            return Err(Code::TaskInvalid.reject(message).at("metadata.name"));
        }
        // A misspelled name in a command must not leave it waiting for a day.
        let database = named_databases(task.env.values())
            .find(|database| state.database(tenant, database).is_none());
        let missing = database
            .map(|database| format!("there is no database {database}"))
            .or_else(|| missing_secret(state, tenant, task));
        if let Some(message) = missing.filter(|_| task.temporary) {
            return Err(Code::TaskInvalid.reject(message).at("spec.env"));
        }
        task.process.check(image.application.driver, "spec.", self.context.feature_level)?;
        if let Some(targets) = &task.targets {
            self.check_targets(tenant, targets, "spec.targets")?;
        }
        match task.hosts.iter().find(|host| state.cluster_of(tenant, host).is_none()) {
            Some(host) => {
                Err(check::unknown(Code::UnknownHost, "cluster with a host", host, "spec.hosts"))
            }
            None => Ok(()),
        }
    }

    /// Rejects a new deployment that would get the volumes of a task.
    pub(super) fn check_volumes_of_task(&self, tenant: &Name, name: &Name) -> CheckResult {
        if self.state.task(tenant, name).is_some_and(Task::has_own_volumes) {
            return Err(in_use(
                &format!("the name {name}, which volumes have too,"),
                &format!("tasks/{name}"),
            )
            .at("metadata.name"));
        }
        Ok(())
    }

    fn check_database(&self, tenant: &Name, name: &Name, database: &Database) -> CheckResult {
        if database.secret(name).is_none() {
            let message =
                "the name of a database with generated passwords has at most 53 characters";
            return Err(Code::TaskInvalid.reject(message).at("metadata.name"));
        }
        let before = self.state.database(tenant, name).into_iter().flat_map(Database::names);
        if let Some(((field, _), _)) = before.zip(database.names()).find(|(was, is)| was != is) {
            let message = format!("the {field} of database {name} cannot be renamed");
            return Err(Code::TaskImmutable.reject(message).at(format!("spec.{field}")));
        }
        self.check_server(tenant, database)?;
        self.check_targets(tenant, &database.targets, "spec.targets")
    }

    /// Rejects an application that the server's deployment does not have. The deployment itself may come later.
    fn check_server(&self, tenant: &Name, database: &Database) -> CheckResult {
        if self.is_before(15) {
            return Ok(());
        }
        let DatabaseServer::Application { deployment, application, .. } = &database.server else {
            return Ok(());
        };
        let row = self.state.deployment(tenant, deployment);
        let Some(package) = row.and_then(|row| self.state.package_of(tenant, &row.spec)) else {
            return Ok(());
        };
        let names: Vec<&str> =
            package.applications.iter().map(|application| application.name.as_str()).collect();
        if names.contains(&application.as_str()) {
            return Ok(());
        }
        let message = format!("deployment {deployment} has no application {application}");
        let remedy = format!("write one of its applications: {}", names.join(", "));
        Err(Rejection {
            remedy,
            ..Code::UnknownApplication.reject(message).at("spec.server.application")
        })
    }

    /// Follows a new, changed or deleted resource of a simple kind.
    pub(super) fn task_owner_changed(
        &mut self,
        tenant: &Name,
        kind: ObjectKind,
        name: &Name,
        is_new: bool,
    ) -> CheckResult {
        if matches!(kind, ObjectKind::Window | ObjectKind::Site | ObjectKind::Region) {
            self.review_database_changes(tenant);
        }
        if kind == ObjectKind::Secret {
            let users = self.state.task_owners(tenant).filter(|(owner, row)| match &row.spec {
                ObjectSpec::Database(database) => {
                    database.admin.secret == *name
                        || database.secret(owner.name()).as_ref() == Some(name)
                }
                ObjectSpec::Task(task) => {
                    crate::named_secrets(task.env.values()).any(|(secret, _)| secret == name)
                }
                _ => false,
            });
            let users: Vec<TaskOwner> = users.map(|(owner, _)| owner).collect();
            users.iter().for_each(|owner| self.sync_owner(tenant, owner, false));
        }
        if kind == ObjectKind::Site {
            self.sync_site_time(tenant, name);
        }
        if matches!(kind, ObjectKind::Window | ObjectKind::Region) {
            self.review_frozen_schedules(tenant);
        }
        let Some(owner) = TaskOwner::of(kind, name) else { return Ok(()) };
        self.sync_owner(tenant, &owner, is_new);
        self.check_number_of_targets(tenant, &owner, is_new)
    }

    fn target_keys(
        &self,
        tenant: &Name,
        owner: &TaskOwner,
        cluster: Option<&Name>,
    ) -> Vec<TaskKey> {
        self.state.targets_of(tenant, owner, cluster).map(|(key, _)| key.clone()).collect()
    }

    /// Rejects the deletion of a database that a deployment or an unfinished task refers to.
    pub(super) fn check_database_unused(&self, tenant: &Name, name: &Name) -> CheckResult {
        let state = &self.state;
        let deployment = state.deployments_of(tenant).find(|row| {
            row.specs().any(|(at, ..)| {
                named_databases(state.variables_at(tenant, row, at))
                    .any(|database| database == name)
            })
        });
        let task = || {
            state.open_tasks(tenant).find(|(_, task)| {
                named_databases(task.env.values()).any(|database| database == name)
            })
        };
        let user = deployment.map(|row| format!("deployments/{}", row.meta.name));
        match user.or_else(|| task().map(|(owner, _)| owner.to_string())) {
            Some(user) => Err(in_use(&format!("the database {name}"), &user).at("resource")),
            None => Ok(()),
        }
    }

    /// The control fields of an owner; `None` for a deployment.
    fn need_owner(
        &self,
        tenant: &Name,
        owner: &TaskOwner,
    ) -> Result<Option<TaskControl>, Rejection> {
        self.need_tenant(tenant)?;
        let name = owner.name();
        match (owner.kind(), self.state.task_owner(tenant, owner)) {
            (_, Some(row)) => Ok(Some(row.control.0.clone())),
            (Some(kind), None) => {
                Err(check::unknown(Code::UnknownObject, kind.word(), name, "resource"))
            }
            _ if self.state.deployment(tenant, name).is_some() => Ok(None),
            _ => Err(check::unknown(Code::UnknownDeployment, "deployment", name, "resource")),
        }
    }

    fn control(&mut self, tenant: &Name, owner: &TaskOwner, control: TaskControl) {
        self.emit(Event::TaskControlled { tenant: tenant.clone(), owner: owner.clone(), control });
    }

    fn cancel_task(&mut self, tenant: &Name, owner: &TaskOwner) -> Decided {
        let control = self.need_owner(tenant, owner)?;
        let events = self.events.len();
        let task =
            self.state.task(tenant, owner.name()).filter(|_| matches!(owner, TaskOwner::Task(_)));
        if let Some((task, control)) = task.zip(control).filter(|(task, _)| task.schedule.is_none())
        {
            let has_work = task.include_new || !self.state.task_counts(tenant, owner).is_finished();
            if has_work && !control.cancelled {
                self.control(tenant, owner, TaskControl { cancelled: true, ..control });
                self.sync_owner(tenant, owner, false);
            }
        } else {
            for key in self.target_keys(tenant, owner, None) {
                let runs =
                    self.state.task_runs_of(&key).rfind(|(_, run)| !run.progress.state.is_final());
                let Some((number, mut row)) =
                    runs.map(|(number, _)| number).zip(self.state.tasks.get(&key).cloned())
                else {
                    continue;
                };
                row.order.iter_mut().for_each(|order| Arc::make_mut(order).cancel = number);
                self.store_target(&key, row);
            }
        }
        done(format!("tenants/{tenant}/{owner}"), self.events.len() > events)
    }

    fn retry_task(&mut self, tenant: &Name, owner: &TaskOwner, cluster: Option<&Name>) -> Decided {
        let control = self.need_owner(tenant, owner)?;
        if let Some(name) = cluster.filter(|name| self.state.cluster(tenant, name).is_none()) {
            return Err(check::unknown(Code::UnknownCluster, "cluster", name, "cluster"));
        }
        let due = self.state.targets_of(tenant, owner, cluster);
        let fits = self.fits(due.filter(|(_, row)| needs_retry(owner, row)));
        let changed = if fits || control.is_none() || cluster.is_some() {
            self.restart_targets(tenant, owner, cluster)
        } else {
            self.defer(tenant, Work::Task(owner.clone(), TaskPass::Retry));
            true
        };
        if let Some(control) = control.filter(|_| changed) {
            let by = self.context.caller.to_string();
            let resumes = control.cancelled && !self.is_before(15);
            self.control(tenant, owner, TaskControl { by, cancelled: false, ..control });
            if resumes {
                // Clusters may have begun to match meanwhile.
                self.sync_owner(tenant, owner, false);
            }
        }
        done(format!("tenants/{tenant}/{owner}"), changed)
    }

    /// Gives the targets that did not succeed another run, and all those of a database. Returns whether there were any.
    pub(super) fn restart_targets(
        &mut self,
        tenant: &Name,
        owner: &TaskOwner,
        cluster: Option<&Name>,
    ) -> bool {
        let due = self
            .state
            .targets_of(tenant, owner, cluster)
            .filter(|(_, row)| needs_retry(owner, row));
        let due: Vec<_> = due.map(|(key, row)| (key.clone(), row.clone())).collect();
        let changed = !due.is_empty();
        for (key, mut row) in due {
            self.retry_change(&key, &mut row);
            if row.waiting_change().is_some() {
                // The change keeps waiting, and the setup runs with the present settings.
                row = row.with_outdated_setup().unwrap_or(row);
            }
            if matches!(owner, TaskOwner::Deployment(_)) && row.needed_by.is_none() {
                row.may_repeat = true;
            } else {
                self.await_run(&key, &mut row);
            }
            self.store_target(&key, row);
        }
        changed
    }

    fn drop_database(&mut self, tenant: &Name, name: &Name) -> Decided {
        let owner = TaskOwner::Database(name.clone());
        let control = self.need_owner(tenant, &owner)?.unwrap_or_default();
        self.check_database_unused(tenant, name)?;
        let changed = !control.dropping;
        if changed {
            let by = self.context.caller.to_string();
            self.control(tenant, &owner, TaskControl { by, dropping: true, ..control });
            self.sync_owner(tenant, &owner, false);
            self.sync_task_queue(tenant, &owner);
        }
        done(format!("tenants/{tenant}/{owner}"), changed)
    }
}
