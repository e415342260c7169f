//! Conversions of how a program is started.

mod container;
mod group;

use super::field::{self, FieldContext, FieldResult};
use crate::v1;
use model::{FileOptions, Name, Process, Reservations};
use std::collections::BTreeSet;

/// The beginning of an entry of `after` that names a task.
const TASK: &str = "task/";
/// The beginning of the roles of artifacts that are contents of volumes.
const CONTENT_ROLE: &str = "volume-content-";

pub(crate) fn to_proto(process: &Process) -> Option<v1::Process> {
    let Process {
        command,
        args,
        user,
        working_dir,
        stop_signal,
        files,
        volumes,
        devices,
        after,
        namespace,
        correct_drift,
        container,
        file_options,
        chart,
        after_tasks,
        migrations,
        stop_after_ms,
        group,
        host_selector,
        network,
        depends_on,
        restart,
        sidecar_of,
        reservations,
        failover_without_data,
        address,
    } = process.clone();
    let file = |(path, options): (&String, &FileOptions)| {
        let FileOptions { executable, template } = *options;
        (path.clone(), v1::FileOptions { executable, template })
    };
    let after_tasks = after_tasks.iter().map(|name| format!("{TASK}{name}"));
    (*process != Process::default()).then_some(v1::Process {
        command,
        args,
        user,
        working_dir,
        stop_signal,
        files,
        volumes: volumes.0.into_iter().map(container::volume_to_proto).collect(),
        devices: devices.0,
        after: after.iter().map(Name::to_string).chain(after_tasks).collect(),
        migrations: migrations.iter().map(super::task::migration_to_proto).collect(),
        namespace: namespace.0,
        correct_drift: *correct_drift,
        stop_after_ms: *stop_after_ms,
        failover_without_data: *failover_without_data,
        address: address.0,
        file_options: file_options.iter().map(file).collect(),
        chart: super::chart::to_proto(&chart),
        group: group.as_ref().map(Name::to_string).unwrap_or_default(),
        host_selector: host_selector.0,
        network: network.0.map(group::network_to_proto),
        depends_on: group::depends_on_to_proto(&depends_on),
        restart: group::restart_to_proto(*restart),
        sidecar_of: sidecar_of.as_ref().map(Name::to_string).unwrap_or_default(),
        reservations: reservations_to_proto(*reservations),
        ..container::to_proto(container.0)
    })
}

pub(crate) fn from_proto(process: Option<v1::Process>) -> FieldResult<Process> {
    let process = process.unwrap_or_default();
    let container = container::from_proto(&process);
    let volume =
        |(at, volume)| container::volume_from_proto(volume).within(format_args!("volumes[{at}]"));
    let volumes: FieldResult<Vec<_>> =
        process.volumes.into_iter().enumerate().map(volume).collect();
    let file_options = process.file_options.into_iter().filter_map(|(path, options)| {
        let v1::FileOptions { executable, template } = options;
        (executable || template).then_some((path, FileOptions { executable, template }))
    });
    let group = Some(process.group.as_str()).filter(|name| !name.is_empty());
    let sidecar_of = Some(process.sidecar_of.as_str()).filter(|name| !name.is_empty());
    let (mut after, mut after_tasks) = (Vec::new(), Vec::new());
    for (at, text) in process.after.iter().enumerate() {
        let (list, name) =
            text.strip_prefix(TASK).map_or((&mut after, &**text), |name| (&mut after_tasks, name));
        list.push(field::name(&format!("after[{at}]"), name)?);
    }
    let migration = |(at, migration)| {
        super::task::migration_from_proto(migration).within(format_args!("migrations[{at}]"))
    };
    let migrations: FieldResult<Vec<_>> =
        process.migrations.into_iter().enumerate().map(migration).collect();
    Ok(Process {
        command: process.command,
        args: process.args,
        user: process.user,
        working_dir: process.working_dir,
        stop_signal: process.stop_signal,
        files: process.files,
        volumes: volumes?.into(),
        devices: process.devices.into(),
        after: after.into(),
        after_tasks: after_tasks.into(),
        migrations: migrations?.into(),
        namespace: process.namespace.into(),
        correct_drift: process.correct_drift.into(),
        stop_after_ms: process.stop_after_ms.into(),
        failover_without_data: process.failover_without_data.into(),
        address: process.address.into(),
        container: container.into(),
        file_options: model::Added(file_options.collect()),
        chart: super::chart::from_proto(process.chart).within("chart")?.into(),
        group: field::optional_name("group", group)?.into(),
        host_selector: process.host_selector.into(),
        network: process
            .network
            .map(group::network_from_proto)
            .transpose()
            .within("network")?
            .into(),
        depends_on: group::depends_on_from_proto(&process.depends_on)?.into(),
        restart: group::restart_from_proto(process.restart)?.into(),
        sidecar_of: field::optional_name("sidecar_of", sidecar_of)?.into(),
        reservations: reservations_from_proto(process.reservations).into(),
    })
}

pub(super) fn reservations_to_proto(reservations: Reservations) -> Option<v1::Reservations> {
    let Reservations { cpu_millis, memory_bytes } = reservations;
    (!reservations.is_empty()).then_some(v1::Reservations { cpu_millis, memory_bytes })
}

pub(super) fn reservations_from_proto(reservations: Option<v1::Reservations>) -> Reservations {
    let v1::Reservations { cpu_millis, memory_bytes } = reservations.unwrap_or_default();
    Reservations { cpu_millis, memory_bytes }
}

/// Makes the contents of a container's volumes artifacts of its application, so that they are kept, certified and
/// copied to subscribers like its image.
pub(super) fn with_contents(mut application: model::Application) -> model::Application {
    let contents: BTreeSet<_> = application.process.contents().collect();
    if !contents.is_empty() {
        application.artifacts.retain(|role, _| !role.as_str().starts_with(CONTENT_ROLE));
    }
    for (number, digest) in contents.into_iter().enumerate() {
        let role = Name::new(&format!("{CONTENT_ROLE}{number}"));
        application.artifacts.extend(role.ok().map(|role| (role, digest)));
    }
    application
}
