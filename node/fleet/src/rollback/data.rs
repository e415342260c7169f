//! The copies that a rollback with data restores, and the data that it leaves as it is.

use super::target::{RollbackTarget, before_update, other_program};
use api::{reason::NOT_CONFIRMED, schedule::local_text, v1};
use model::{
    BackupKey, Class, Command, Contact, CopyEventKind, CopyState, Deployment, DeploymentSpec, Name,
    Placement, Rejection, RestartPolicy, RestoreCommand, RestoreSet, ReturnCopies, Revision, State,
    UpdateCopy, VolumeCommand, rejection::Code,
};

/// Most hosts that a plan names.
const NAMED_MAX: usize = 20;

/// The hosts with data of a deployment.
pub(super) struct DataPlan<'a> {
    copies: Vec<(BackupKey, &'a UpdateCopy)>,
    without_copy: Vec<BackupKey>,
    /// Those of them on which the update may have run.
    missed: Vec<(Name, Name)>,
    /// Whether an earlier request is still restoring a copy.
    is_under_way: bool,
    /// Whether a rollback without data would do nothing, or return to a version that was taken back.
    is_rolled_back: bool,
}

/// Whether a rollback concerns a cluster. It is that of `only` one, or of all that are not pinned.
fn concerns(row: &Deployment, only: Option<&Name>, cluster: &Name) -> bool {
    only.map_or_else(|| row.pins.of(cluster).is_none(), |only| only == cluster)
}

/// The restores of copies that are under way or have failed.
pub(crate) fn returns<'a>(
    state: &'a State,
    tenant: &Name,
    row: &Deployment,
    only: Option<&Name>,
) -> Vec<RestoreSet<'a>> {
    let mut all = state.restores_of(tenant, Some(&row.meta.name));
    all.retain(|set| *set.restore.source.options.is_local && concerns(row, only, &set.key.cluster));
    all
}

/// A copy for the present spec whose volumes have the same data as at this revision. After a drain a host may have two.
pub(crate) fn unrestored_copy<'a>(
    state: &'a State,
    tenant: &Name,
    row: &Deployment,
    only: Option<&Name>,
    since: Revision,
) -> Option<(BackupKey, &'a UpdateCopy)> {
    let pin = only.and_then(|cluster| row.pins.of(cluster));
    // Copies belong to the version, whichever passwords its pin has got.
    let pinned = pin.map(|pin| row.spec_at(pin.revision).1.without_later_passwords());
    let spec = pinned.as_ref().unwrap_or(&row.spec);
    DataPlan::of(state, tenant, row, only, spec).copies.into_iter().find(|(key, copy)| {
        let mut copied =
            state.volumes_to_back_up(key).filter(|(at, _)| copy.volumes.contains(&at.id));
        copied.all(|(_, volume)| volume.used <= since)
    })
}

/// Whether a version after `target` may have changed the data on a host that has no copy to restore.
fn is_missed(state: &State, key: &BackupKey, row: &Deployment, target: &DeploymentSpec) -> bool {
    let earlier = row.revisions.iter().map(|own| (&**own.note, &own.spec));
    let all = Vec::from_iter(earlier.chain([(&**row.note, &row.spec)]));
    let Some(last) = all.iter().rposition(|own| !own.1.runs_like(target)) else { return false };
    let first = all[..last].iter().rposition(|own| own.1.runs_like(target)).map_or(0, |at| at + 1);
    let update = all[first].0;
    let is_later = |revision: Revision| {
        let found = all[first..].iter().rfind(|own| *own.0.revision <= revision);
        found.is_some_and(|own| !own.1.runs_like(target))
    };
    if let Some(record) = state.backups.get(key) {
        let mut copies = record.update.copies.iter();
        if copies.any(|copy| copy.state == CopyState::Restored && is_later(copy.before)) {
            return false;
        }
        if let Some(event) = record.update.event.as_ref().filter(|own| is_later(own.before)) {
            return !matches!(event.kind, CopyEventKind::Blocked(_) | CopyEventKind::Returned(_));
        }
    }
    let contact = state.host(&key.tenant, &key.host).map(|host| &host.contact);
    let has_left = matches!(contact, Some(Contact::Lost { since, .. }) if *since >= update.at);
    let may_have_run = |copy: &Placement| {
        let current = copy.current.as_ref();
        has_left && copy.scheduled.revision >= *update.revision
            || current.is_some_and(|own| is_later(own.spec_revision) && own.since >= update.at)
    };
    let jobs = state.jobs_of_deployment_cluster(&key.tenant, &key.deployment, &key.cluster);
    jobs.flat_map(|(_, job)| &job.placements).filter(|copy| copy.host == key.host).any(may_have_run)
}

fn some_of(names: impl ExactSizeIterator<Item = String>) -> String {
    let more = names.len().saturating_sub(NAMED_MAX);
    let named = Vec::from_iter(names.take(NAMED_MAX)).join(", ");
    if more > 0 { format!("{named} and {more} more") } else { named }
}

/// Whether the present version and settings have run before another one.
fn is_rollback(row: &Deployment) -> bool {
    let mut earlier = row.revisions.iter().rev().map(|past| past.spec.runs_like(&row.spec));
    earlier.any(|is_alike| !is_alike) && earlier.any(|is_alike| is_alike)
}

/// The generation that somebody's rollback has brought, if that is the last change of the version or settings. The control
/// plane may have undone it after a failure.
fn requested_rollback(row: &Deployment) -> Option<RollbackTarget<'_>> {
    let earlier = row.revisions.iter().map(|own| (own.generation, &own.spec, &**own.note));
    let all = earlier.chain([(row.meta.generation, &row.spec, &**row.note)]).rev();
    let is_undone = row.undone_failure().is_some();
    let mut all = all.skip_while(|own| is_undone && own.1.runs_like(&row.spec)).peekable();
    let (generation, spec, _) = *all.peek()?;
    all.take_while(|own| own.1.runs_like(spec))
        .any(|own| own.2.takes_back.is_some())
        .then_some(RollbackTarget { generation, spec })
}

/// The spec that has taken an update back without the data. Only that is left to do then, also if it has failed on that data.
pub(super) fn unfinished_rollback<'a>(
    state: &State,
    tenant: &Name,
    row: &'a Deployment,
) -> Option<RollbackTarget<'a>> {
    let requested = requested_rollback(row).filter(|target| {
        before_update(row).is_some()
            || row.undone_failure().is_some()
            || !DataPlan::of(state, tenant, row, None, target.spec).copies.is_empty()
    });
    if requested.is_some() {
        return requested;
    }
    let is_rollback = is_rollback(row);
    // A second update to a version looks like a rollback too, but its copies are proved.
    let is_awaited =
        |copy: &UpdateCopy| matches!(copy.state, CopyState::Needed | CopyState::Outlived);
    let is_open = is_rollback
        && before_update(row).is_none()
        && DataPlan::of(state, tenant, row, None, &row.spec)
            .copies
            .iter()
            .any(|(_, copy)| is_awaited(copy));
    // A command that is repeated after its wait has failed must not return to the version that it has taken back.
    let has_begun = || {
        let alike = row.revisions.iter().rev().take_while(|own| own.spec.runs_like(&row.spec));
        let since = alike.last().map_or(*row.note.revision, |own| *own.note.revision);
        is_rollback && returns(state, tenant, row, None).iter().any(|set| set.restore.id >= since)
    };
    (is_open || has_begun())
        .then_some(RollbackTarget { generation: row.meta.generation, spec: &row.spec })
}

/// Rejects a rollback with data that would only undo a Compose password, if there are copies of the version before that.
/// A new password makes no copy. Going further back unasked could set aside days of writes.
pub(super) fn check_password_change(
    state: &State,
    (tenant, row): (&Name, &Deployment),
    target: RollbackTarget<'_>,
) -> Result<(), Rejection> {
    let has_copies = |spec: &DeploymentSpec| {
        let plan = DataPlan::of(state, tenant, row, None, spec);
        plan.is_under_way || !plan.copies.is_empty()
    };
    if !state.differ_only_in_passwords(tenant, [target.spec, &row.spec]) || has_copies(target.spec)
    {
        return Ok(());
    }
    let earlier = other_program(state, (tenant, row), Some(target), &row.spec);
    let Some(earlier) = earlier.filter(|earlier| has_copies(earlier.spec)) else { return Ok(()) };
    let message = format!(
        "generation {} of {} differs only in a password, and a new password makes no copy",
        target.generation, row.meta.name
    );
    let remedy = format!(
        "add `--to {}` to return to the version, the data and the passwords from before the last update",
        earlier.generation
    );
    Err(Rejection { remedy, ..Code::NoBackup.reject(message).at("with_data") })
}

/// Says that a rollback without data crosses a migration or a one-shot service, if a host has a copy from before that.
pub(super) fn migration_warning(
    state: &State,
    (tenant, row): (&Name, &Deployment),
    only: Option<&Name>,
    [present, target]: [&DeploymentSpec; 2],
) -> Option<v1::Warning> {
    if state.differ_only_in_passwords(tenant, [present, target]) {
        return None;
    }
    let (newer, earlier) = (state.package_of(tenant, present)?, state.package_of(tenant, target)?);
    let migrating = newer.applications.iter().find(|new| {
        (!new.process.migrations.is_empty() || *new.process.restart == RestartPolicy::Never)
            && !earlier.applications.contains(new)
    })?;
    let name = &row.meta.name;
    (!DataPlan::of(state, tenant, row, only, target).copies.is_empty()).then(|| v1::Warning {
        resource: format!("tenants/{tenant}/deployments/{name}"),
        code: "DATA_MIGRATED".to_owned(),
        message: format!(
            "app {} may have migrated the data, which the earlier version then has to read; add --with-data to restore the copy from before that",
            migrating.name
        ),
    })
}

impl<'a> DataPlan<'a> {
    pub(super) fn of(
        state: &'a State,
        tenant: &Name,
        row: &Deployment,
        only: Option<&Name>,
        target: &DeploymentSpec,
    ) -> Self {
        let (name, mut copies, mut without_copy) = (&row.meta.name, Vec::new(), Vec::new());
        let (mut missed, mut is_under_way) = (Vec::new(), false);
        let has_policy = state.backup_policy_of(tenant, name).is_some();
        for key in state.backup_candidates(tenant, name, None) {
            if !concerns(row, only, &key.cluster) {
                continue;
            }
            let part = state.target(tenant, row, &key.cluster);
            let present =
                Vec::from_iter(state.volumes_to_back_up(&key).map(|(at, _)| at.id.clone()));
            let record = state.backups.get(&key).filter(|_| has_policy || state.keeps_copies(&key));
            let copy = record.and_then(|record| record.update.for_rollback(row, part, target));
            let pending = state.restore_at(&key).map(|set| &set.restore.source.id);
            match copy.filter(|copy| present.iter().any(|id| copy.volumes.contains(id))) {
                Some(copy) if pending == Some(&copy.id) => is_under_way = true,
                Some(copy) => copies.push((key, copy)),
                None if present.is_empty() => {}
                None => {
                    if state.globals.feature_level >= 18 && is_missed(state, &key, row, target) {
                        missed.push((key.cluster.clone(), key.host.clone()));
                    }
                    without_copy.push(key);
                }
            }
        }
        Self {
            copies,
            without_copy,
            missed,
            is_under_way,
            is_rolled_back: match only {
                Some(cluster) => row.pins.of(cluster).is_some_and(|pin| pin.takes_back.is_some()),
                None => target.runs_like(&row.spec) || is_rollback(row),
            },
        }
    }

    fn hosts_without_copy(&self) -> String {
        some_of(self.without_copy.iter().map(|key| format!("{} ({})", key.cluster, key.host)))
    }

    /// The command that follows the rollback. Without any copy, that could only seem to have brought the data back.
    pub(super) fn command(&self, tenant: &Name, name: &Name) -> Result<Command, Rejection> {
        if self.copies.is_empty() && !self.is_under_way {
            let hosts = self.hosts_without_copy();
            let place = if hosts.is_empty() { hosts } else { format!(" on {hosts}") };
            let message = format!("there is no copy of {name} from before the update{place}");
            let plain = if self.is_rolled_back { "" } else { "roll back without --with-data; " };
            let remedy = format!(
                "{plain}`muster backup list {name}` shows what `muster volume restore` can bring back"
            );
            return Err(Rejection { remedy, ..Code::NoBackup.reject(message).at("with_data") });
        }
        let copies = self.copies.iter();
        let copies =
            copies.map(|(key, copy)| (key.cluster.clone(), key.host.clone(), copy.id.clone()));
        let request = ReturnCopies {
            tenant: tenant.clone(),
            deployment: name.clone(),
            copies: copies.collect(),
            missed: self.missed.clone().into(),
        };
        let restore = Box::new(RestoreCommand::ReturnCopies(request));
        Ok(Command::Volume(Box::new(VolumeCommand::Restore(restore))))
    }

    /// Names the passwords that are newer than the copies of `target`. `passwords_of` is the spec whose Compose passwords the
    /// sites will have. Nothing shows whether a password is stored in the data or at another service, so a person decides.
    pub(super) fn password_warning(
        &self,
        state: &State,
        (tenant, row): (&Name, &Deployment),
        [target, passwords_of]: [&DeploymentSpec; 2],
    ) -> Option<v1::Warning> {
        let written_by = self.copies.iter().map(|(_, copy)| copy.written_by).min()?;
        let mut changed = Vec::from_iter(state.changed_passwords(tenant, [target, passwords_of]));
        let secrets = state.secrets_changed_after(tenant, target, written_by);
        changed.extend(secrets.iter().map(|name| format!("secret {name}")));
        (!changed.is_empty()).then(|| v1::Warning {
            resource: format!("tenants/{tenant}/deployments/{}", row.meta.name),
            code: "PASSWORD_CHANGED".to_owned(),
            message: format!(
                "the data is older than the present value of {}, so a restored database may reject its applications until you set the present password in it",
                some_of(changed.into_iter())
            ),
        })
    }

    /// The plan in words.
    pub(super) fn warnings(
        &self,
        state: &State,
        tenant: &Name,
        row: &Deployment,
    ) -> Vec<v1::Warning> {
        let name = &row.meta.name;
        let mut oldest_first = Vec::from_iter(&self.copies);
        oldest_first.sort_by_key(|(_, copy)| copy.time);
        let copies = some_of(oldest_first.iter().map(|(key, copy)| {
            let time = local_text(copy.time, "UTC");
            format!("{} ({}) to the copy {} from {time}", key.cluster, key.host, copy.id)
        }));
        let replaced = (!copies.is_empty()).then(|| {
            format!(
                "the data returns on {copies}; later writes are set aside in the volumes replaced-*"
            )
        });
        let unchanged = (!self.without_copy.is_empty()).then(|| {
            let hosts = self.hosts_without_copy();
            format!("the data stays as it is on {hosts}, where no copy from before the update is left to restore")
        });
        let others = state.data_outside(tenant, row);
        let outside = (!others.is_empty())
            .then(|| format!("this does not cover the data in {}", some_of(others.into_iter())));
        let all =
            [("DATA_REPLACED", replaced), ("NO_COPY", unchanged), ("DATA_ELSEWHERE", outside)];
        let resource = format!("tenants/{tenant}/deployments/{name}");
        let warning = |(code, message): (&str, Option<String>)| {
            Some(v1::Warning {
                resource: resource.clone(),
                code: code.to_owned(),
                message: message?,
            })
        };
        all.into_iter().filter_map(warning).collect()
    }
}

/// Rejects a rollback that has a [`DataPlan::password_warning`], unless the request allows it.
pub(super) fn check_consent(
    warning: Option<v1::Warning>,
    allowed: &[i32],
) -> Result<(), Rejection> {
    let is_allowed = allowed.contains(&i32::from(v1::RemovalKind::Password));
    let Some(warning) = warning.filter(|_| !is_allowed) else { return Ok(()) };
    let message = format!("nothing changed, because {}", warning.message);
    let remedy =
        "if you will do that, or the data has no such password, add --allow-removal password";
    Err(node_core::grpc_status::rejection(
        Class::FailedPrecondition,
        NOT_CONFIRMED,
        &message,
        remedy,
    ))
}
