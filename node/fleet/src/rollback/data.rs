//! The copies that a rollback with data restores, and the data that it leaves as it is.

use super::target::{RollbackTarget, before_update};
use api::{schedule::local_text, v1};
use model::{
    BackupKey, Command, CopyState, Deployment, DeploymentSpec, Name, Rejection, RestoreCommand,
    ReturnCopies, State, UpdateCopy, VolumeCommand, rejection::Code,
};

/// Most hosts that a plan names.
const NAMED_MAX: usize = 20;

/// The hosts with data of a deployment.
pub(super) struct DataPlan<'a> {
    copies: Vec<(BackupKey, &'a UpdateCopy)>,
    without_copy: Vec<BackupKey>,
}

fn some_of(names: impl ExactSizeIterator<Item = String>) -> String {
    let more = names.len().saturating_sub(NAMED_MAX);
    let named = Vec::from_iter(names.take(NAMED_MAX)).join(", ");
    if more > 0 { format!("{named} and {more} more") } else { named }
}

/// The present spec, if it has taken an update back without the data. Only that is left to do then.
pub(super) fn unfinished_rollback<'a>(
    state: &State,
    tenant: &Name,
    row: &'a Deployment,
) -> Option<RollbackTarget<'a>> {
    let mut earlier = row.revisions.iter().rev().map(|own| own.spec.runs_like(&row.spec));
    let is_rollback = earlier.any(|is_alike| !is_alike) && earlier.any(|is_alike| is_alike);
    // A second update to a version looks like a rollback too, but its copies are proved.
    let is_awaited =
        |copy: &UpdateCopy| matches!(copy.state, CopyState::Needed | CopyState::Outlived);
    let is_open = is_rollback
        && before_update(row).is_none()
        && DataPlan::of(state, tenant, row, &row.spec)
            .copies
            .iter()
            .any(|(_, copy)| is_awaited(copy));
    is_open.then_some(RollbackTarget { generation: row.meta.generation, spec: &row.spec })
}

impl<'a> DataPlan<'a> {
    pub(super) fn of(
        state: &'a State,
        tenant: &Name,
        row: &Deployment,
        target: &DeploymentSpec,
    ) -> Self {
        let (name, mut copies, mut without_copy) = (&row.meta.name, Vec::new(), Vec::new());
        let has_policy = state.backup_policy_of(tenant, name).is_some();
        for key in state.backup_candidates(tenant, name, None) {
            let present =
                Vec::from_iter(state.volumes_to_back_up(&key).map(|(at, _)| at.id.clone()));
            let record = state.backups.get(&key).filter(|_| has_policy);
            let copy = record.and_then(|record| record.update.for_rollback(row, target));
            match copy.filter(|copy| present.iter().any(|id| copy.volumes.contains(id))) {
                Some(copy) => copies.push((key, copy)),
                None if present.is_empty() => {}
                None => without_copy.push(key),
            }
        }
        Self { copies, without_copy }
    }

    fn hosts_without_copy(&self) -> String {
        some_of(self.without_copy.iter().map(|key| format!("{} ({})", key.cluster, key.host)))
    }

    /// The command that follows the rollback. Without any copy, that could only seem to have brought the data back.
    pub(super) fn command(&self, tenant: &Name, name: &Name) -> Result<Command, Rejection> {
        if self.copies.is_empty() {
            let hosts = self.hosts_without_copy();
            let place = if hosts.is_empty() { hosts } else { format!(" on {hosts}") };
            let message = format!("there is no copy of {name} from before the update{place}");
            let remedy = format!(
                "roll back without --with-data; `muster backup list {name}` shows what `muster volume restore` can bring back"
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
        };
        let restore = Box::new(RestoreCommand::ReturnCopies(request));
        Ok(Command::Volume(Box::new(VolumeCommand::Restore(restore))))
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
