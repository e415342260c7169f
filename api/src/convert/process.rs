//! Conversions of how a program is started.

use super::field::{self, Read};
use crate::v1;
use model::{Name, Process, Volume};

pub(crate) fn to_proto(process: &Process) -> Option<v1::Process> {
    let Process { command, args, user, working_dir, stop_signal, files, .. } = process.clone();
    let volume =
        |it: Volume| v1::Volume { path: it.path, host_path: it.host_path, read_only: it.read_only };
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
    })
}

pub(crate) fn from_proto(process: Option<v1::Process>) -> Read<Process> {
    let process = process.unwrap_or_default();
    let volume =
        |it: v1::Volume| Volume { path: it.path, host_path: it.host_path, read_only: it.read_only };
    Ok(Process {
        command: process.command,
        args: process.args,
        user: process.user,
        working_dir: process.working_dir,
        stop_signal: process.stop_signal,
        files: process.files,
        volumes: process.volumes.into_iter().map(volume).collect::<Vec<_>>().into(),
        devices: process.devices.into(),
        after: field::names::<Vec<_>>("after", &process.after)?.into(),
        namespace: process.namespace.into(),
        correct_drift: process.correct_drift.into(),
    })
}
