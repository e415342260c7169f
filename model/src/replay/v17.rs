//! Rules up to feature level 17, which gave agents of all releases the work that they knew.

use crate::{
    Added, Backup, BackupKey, CHART_SECRET_TYPE, ChartSpec, Contact, Host, Name, NodeId, Process,
    Rejection, RestoreOptions, RestoreSource, ServiceSpec, State, Value, Workload,
    rejection::Code,
    task::{database::EXTENSIONS, desired::TaskWork},
};

impl State {
    /// Whether the rules still adapt to old agents, and this host has one before `level`.
    pub(crate) fn serves_agent_before(&self, host: &Host, level: u32) -> bool {
        self.is_before(18) && host.agent.feature_level < level
    }
}

/// The lowest level of an agent that knows all settings of a workload.
pub(crate) fn agent_level_for(state: &State, tenant: &Name, workload: &Workload) -> u32 {
    let Workload { process, serving, env, .. } = workload;
    let image = state.images.get(&(tenant.clone(), workload.image));
    let in_file = |value: &Value| matches!(value, Value::SecretRef { file: Added(true), .. });
    let has_path =
        |value: &Value| matches!(value, Value::SecretRef { path, .. } if !path.is_empty());
    let reservations = process.reservations;
    let needs = [
        (6, **serving != ServiceSpec::default() || env.values().any(in_file)),
        (7, **process != Process { reservations, ..Process::default() }),
        (8, !process.volumes.is_empty() || !process.devices.is_empty()),
        (10, process.container.needs_new_agent() || *process.chart != ChartSpec::default()),
        (10, process.volumes.iter().any(|volume| volume.name.is_some())),
        (10, process.file_options.values().any(|file| file.executable)),
        (10, env.values().any(has_path)),
        (15, *process.stop_after_ms > 0 || process.needs_level_of_groups()),
        (15, env.keys().any(|name| name.starts_with(CHART_SECRET_TYPE))),
        (15, image.is_some_and(|image| image.parts.containers.is_some())),
        (16, process.container.has_tty() || process.container.has_open_stdin()),
        (16, process.cdi_devices().next().is_some() || env.values().any(Value::joins_secrets)),
        (17, *process.chart.skip_crds || !process.chart.images.is_empty()),
        (17, serving.probes.idle.is_some()),
    ];
    needs.into_iter().rfind(|(_, is_needed)| *is_needed).map_or(0, |(level, _)| level)
}

/// The lowest level of an agent that can run a task.
pub(crate) fn agent_level_for_task(work: &TaskWork) -> u32 {
    let has_extensions = work.provision.is_some()
        && matches!(work.workload.env.get(EXTENSIONS), Some(Value::Literal(all)) if !all.is_empty());
    if has_extensions || work.has_input { 15 } else { 12 }
}

/// Agents restore from level 16 on, and know folders, retired repositories and options from level 17 on.
pub(crate) fn is_too_old_for(
    state: &State,
    host: &Name,
    key: &BackupKey,
    source: &RestoreSource,
) -> bool {
    let of_source = source.host.clone().map(|host| BackupKey { host, ..key.clone() });
    let newest = of_source.and_then(|key| state.backups.get(&key)?.newest.as_ref());
    let policy = state.backup_policy_of(&key.tenant, &key.deployment);
    let retired = policy.map(|(_, policy)| state.retired_repositories(key, policy));
    let is_retired =
        |backup: &Backup| retired.iter().flatten().any(|old| *old == backup.repository);
    let is_new = newest.is_some_and(|backup| {
        (*backup.has_folders || is_retired(backup)) && backup.id == source.id
    }) || *source.options != RestoreOptions::default();
    let needed = if is_new { 17 } else { 16 };
    !state.is_before(17)
        && state
            .host(&key.tenant, host)
            .is_some_and(|row| row.contact != Contact::Never && row.agent.feature_level < needed)
}

/// The remedy for a repository's folder that a host does not allow, when only its owner could change that.
pub(crate) const ALLOW_FOLDER: &str =
    "run `muster agent allow host_paths=FOLDER` on the host, and restart its agent";

/// The remedy names a command that was hidden.
pub(crate) fn removed_node(id: NodeId) -> Rejection {
    let message = format!("node {id} was removed from the cluster");
    let remedy =
        "remove its data folder and join it anew with a token: `muster cluster add` makes one";
    Rejection {
        remedy: remedy.into(),
        ..Code::NodeRemoved.reject(message).at("id").with("node", id)
    }
}
