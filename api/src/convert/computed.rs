//! Fields that follow from other rows. A node adds them when a resource is read; a watch does not contain them.

use super::host::resources_to_proto;
use crate::v1::{self, resource::Resource};
use model::{Key, ObjectSpec, SecretUsers, State};

/// The message of the row at `key` with its computed fields; `None` if there is no such resource.
pub fn read(state: &State, key: &Key) -> Option<Resource> {
    let mut found = super::row(key, &state.row(key)?)?.resource?;
    match &mut found {
        Resource::Tenant(tenant) => {
            add_deletion(state, key, tenant.meta.as_ref(), &mut tenant.status)
        }
        Resource::Host(host) => add_to_host(state, key, host),
        Resource::Cluster(cluster) => {
            add_deletion(state, key, cluster.meta.as_ref(), &mut cluster.status)
        }
        Resource::Deployment(deployment) => {
            if let Key::Deployment(tenant, name) = key {
                deployment.required_by =
                    state.users_of(tenant, name).map(|user| user.meta.name.to_string()).collect();
            }
            add_deletion(state, key, deployment.meta.as_ref(), &mut deployment.status);
        }
        Resource::Object(object) => {
            add_to_object(state, &state.users_of_secrets_at(key), key, object)
        }
        _ => {}
    }
    Some(found)
}

/// Adds the resources that use a secret, or the problem of a route, notifier, log sink, source or backup policy.
pub fn add_to_object(state: &State, users: &SecretUsers, key: &Key, object: &mut v1::Object) {
    if let Key::Object(tenant, kind, name) = key
        && let Some(ObjectSpec::Route(route)) = state.object(tenant, *kind, name)
    {
        object.problem = state.route_problem(tenant, route).unwrap_or_default();
    }
    if let Key::Object(tenant, kind, name) = key
        && let Some(ObjectSpec::Notifier(notifier)) = state.object(tenant, *kind, name)
    {
        object.problem = state.notifier_problem(tenant, notifier).unwrap_or_default();
    }
    if let Key::Object(tenant, kind, name) = key
        && let Some(ObjectSpec::LogSink(sink)) = state.object(tenant, *kind, name)
    {
        object.problem = state.log_sink_problem(tenant, name, sink).unwrap_or_default();
    }
    if let Key::Object(tenant, kind, name) = key
        && let Some(ObjectSpec::BackupPolicy(policy)) = state.object(tenant, *kind, name)
    {
        object.problem = state.backup_policy_problem(tenant, policy).unwrap_or_default();
        object.not_backed_up =
            state.unprotected_by(tenant, policy).iter().map(ToString::to_string).collect();
    }
    if let Key::Object(tenant, model::ObjectKind::GitSource, name) = key {
        object.problem = state.git_source_problem(tenant, name).unwrap_or_default();
    }
    let spec = object.spec.as_mut().and_then(|spec| spec.spec.as_mut());
    if let (Key::Object(_, _, name), Some(v1::object_spec::Spec::Secret(secret))) = (key, spec) {
        secret.used_by = users.get(name).into_iter().flatten().cloned().collect();
    }
}

/// Adds the resources that a host's jobs have, and their number.
pub fn add_to_host(state: &State, key: &Key, host: &mut v1::Host) {
    if let Key::Host(tenant, name) = key {
        host.used = Some(resources_to_proto(state.usage(tenant, name)));
        host.jobs = u32::try_from(state.jobs_on(tenant, name).count()).unwrap_or(u32::MAX);
        let moves = state.move_statuses(tenant, name).into_iter();
        host.moves = moves.map(super::moves::status_to_proto).collect();
    }
    add_deletion(state, key, host.meta.as_ref(), &mut host.status);
}

/// If a resource is being deleted, names the hosts that the deletion waits for in its status.
pub fn add_deletion(
    state: &State,
    key: &Key,
    meta: Option<&v1::Meta>,
    status: &mut Option<v1::Status>,
) {
    let is_deleted = meta.is_some_and(|meta| meta.deletion.is_some());
    if let (true, Some(status)) = (is_deleted, status)
        && let Some(remaining) = state.remaining_jobs(key)
    {
        status.text = format!("deleting: {}", remaining.text);
        status.waits_for_lost_hosts = remaining.has_lost_hosts;
    }
}

/// Adds the fields that depend on the time: the status of a task or an operation with `runs_max` of its runs, and the
/// next times of a window. Adds the labels that a place inherits too.
pub fn add_status(
    state: &State,
    key: &Key,
    now: model::Timestamp,
    runs_max: usize,
    object: &mut v1::Object,
) {
    object.status = super::task::status(state, key, now);
    let Key::Object(tenant, kind, name) = key else { return };
    let Some(row) = state.objects.get(&(tenant.clone(), *kind, name.clone())) else { return };
    if let ObjectSpec::Operation(operation) = &row.spec {
        object.operation =
            Some(super::operation::status(state, tenant, (row, operation), now, runs_max));
    }
    if let ObjectSpec::Silence(silence) = &row.spec {
        object.set_silence_state(super::alert::silence_state(state, tenant, silence, now));
    }
    object.upcoming = super::infrastructure::upcoming(state, tenant, row, now);
    if let Some(region) = row.region() {
        object.inherited = super::infrastructure::labels_to_proto(&state.labels_below(
            tenant,
            model::ObjectKind::Region,
            region,
        ));
    }
}
