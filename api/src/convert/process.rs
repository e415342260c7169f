//! Conversions of how a program is started.

use super::field::{self, Read, Within};
use crate::v1;
use model::{ContainerOptions, FileOptions, Name, Process, Volume};

pub(crate) fn to_proto(process: &Process) -> Option<v1::Process> {
    let Process { command, args, user, working_dir, stop_signal, files, .. } = process.clone();
    let volume = |it: Volume| v1::Volume {
        path: it.path,
        host_path: it.host_path,
        read_only: it.read_only,
        name: it.name.as_ref().map(Name::to_string).unwrap_or_default(),
    };
    let file = |(path, options): (&String, &FileOptions)| {
        let FileOptions { executable, template } = *options;
        (path.clone(), v1::FileOptions { executable, template })
    };
    let container = process.container.0.clone();
    (*process != Process::default()).then_some(v1::Process {
        command,
        args,
        user,
        working_dir,
        stop_signal,
        files,
        volumes: process.volumes.iter().cloned().map(volume).collect(),
        devices: process.devices.0.clone(),
        after: process.after.iter().map(Name::to_string).collect(),
        namespace: process.namespace.0.clone(),
        correct_drift: *process.correct_drift,
        without_init: container.without_init,
        cap_add: container.cap_add.into_iter().collect(),
        groups: container.groups.into_iter().collect(),
        privileged: container.privileged,
        tmpfs: container.tmpfs,
        shm_size_bytes: container.shm_size_bytes,
        read_only_root: container.read_only_root,
        file_options: process.file_options.iter().map(file).collect(),
        chart: super::chart::to_proto(&process.chart),
    })
}

pub(crate) fn from_proto(process: Option<v1::Process>) -> Read<Process> {
    let process = process.unwrap_or_default();
    let volume = |(at, it): (usize, v1::Volume)| {
        let name = Some(it.name.as_str()).filter(|name| !name.is_empty());
        let name = field::optional_name("name", name).within(format_args!("volumes[{at}]"))?.into();
        Ok(Volume { path: it.path, host_path: it.host_path, read_only: it.read_only, name })
    };
    let volumes: Read<Vec<_>> = process.volumes.into_iter().enumerate().map(volume).collect();
    let file_options = process.file_options.into_iter().filter_map(|(path, options)| {
        let v1::FileOptions { executable, template } = options;
        (executable || template).then_some((path, FileOptions { executable, template }))
    });
    let container = ContainerOptions {
        without_init: process.without_init,
        cap_add: process.cap_add.iter().map(|name| model::capability_name(name)).collect(),
        groups: process.groups.into_iter().collect(),
        privileged: process.privileged,
        tmpfs: process.tmpfs,
        shm_size_bytes: process.shm_size_bytes,
        read_only_root: process.read_only_root,
    };
    Ok(Process {
        command: process.command,
        args: process.args,
        user: process.user,
        working_dir: process.working_dir,
        stop_signal: process.stop_signal,
        files: process.files,
        volumes: volumes?.into(),
        devices: process.devices.into(),
        after: field::names::<Vec<_>>("after", &process.after)?.into(),
        namespace: process.namespace.into(),
        correct_drift: process.correct_drift.into(),
        container: container.into(),
        file_options: model::Added(file_options.collect()),
        chart: super::chart::from_proto(process.chart).within("chart")?.into(),
    })
}
