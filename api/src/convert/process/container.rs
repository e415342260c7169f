//! Conversions of the settings and volumes of a container.

use crate::{
    convert::field::{self, FieldResult},
    v1,
};
use model::{Added, ContainerOptions, Dns, Name, Ulimit, Volume, capability_name};

/// A process that has only the settings of a container.
pub(super) fn to_proto(options: ContainerOptions) -> v1::Process {
    let ContainerOptions {
        without_init,
        cap_add,
        groups,
        privileged,
        tmpfs,
        shm_size_bytes,
        read_only_root,
        tmpfs_options,
        cap_drop,
        sysctls,
        ulimits,
        extra_hosts,
        hostname,
        dns,
        device_paths,
        pids_limit,
        tty,
        stdin_open,
        file_permissions,
    } = options;
    let ulimit = |(name, Ulimit { soft, hard })| (name, v1::Ulimit { soft, hard });
    let dns = Some(dns.0).filter(|dns| *dns != Dns::default());
    v1::Process {
        without_init,
        cap_add: cap_add.into_iter().collect(),
        groups: groups.into_iter().collect(),
        privileged,
        tmpfs,
        shm_size_bytes,
        read_only_root,
        tmpfs_options: tmpfs_options
            .0
            .into_iter()
            .map(|(path, list)| (path, list.join(",")))
            .collect(),
        cap_drop: cap_drop.0.into_iter().collect(),
        sysctls: sysctls.0,
        ulimits: ulimits.0.into_iter().map(ulimit).collect(),
        extra_hosts: extra_hosts.0,
        hostname: hostname.0,
        dns: dns.map(|Dns { servers, search, options }| v1::Dns { servers, search, options }),
        device_paths: device_paths.0,
        pids_limit: pids_limit.0,
        tty: tty.0,
        stdin_open: stdin_open.0,
        file_permissions: file_permissions.0,
        ..Default::default()
    }
}

pub(super) fn from_proto(process: &v1::Process) -> ContainerOptions {
    let tmpfs_options = process.tmpfs_options.iter().filter(|(_, list)| !list.is_empty());
    let split = |(path, list): (&String, &String)| {
        (path.clone(), list.split(',').map(str::to_owned).collect())
    };
    let ulimit = |(name, limit): (&String, &v1::Ulimit)| {
        (name.clone(), Ulimit { soft: limit.soft, hard: limit.hard })
    };
    let v1::Dns { servers, search, options } = process.dns.clone().unwrap_or_default();
    ContainerOptions {
        without_init: process.without_init,
        cap_add: process.cap_add.iter().map(|name| capability_name(name)).collect(),
        groups: process.groups.iter().cloned().collect(),
        privileged: process.privileged,
        tmpfs: process.tmpfs.clone(),
        shm_size_bytes: process.shm_size_bytes,
        read_only_root: process.read_only_root,
        tmpfs_options: Added(tmpfs_options.map(split).collect()),
        cap_drop: Added(process.cap_drop.iter().map(|name| capability_name(name)).collect()),
        sysctls: process.sysctls.clone().into(),
        ulimits: Added(process.ulimits.iter().map(ulimit).collect()),
        extra_hosts: process.extra_hosts.clone().into(),
        hostname: process.hostname.clone().into(),
        dns: Dns { servers, search, options }.into(),
        device_paths: process.device_paths.clone().into(),
        pids_limit: process.pids_limit.into(),
        tty: process.tty.into(),
        stdin_open: process.stdin_open.into(),
        file_permissions: process.file_permissions.clone().into(),
    }
}

pub(super) fn volume_to_proto(volume: Volume) -> v1::Volume {
    let Volume {
        path,
        host_path,
        read_only,
        name,
        content,
        sub_path,
        no_copy,
        external,
        secret_files,
    } = volume;
    v1::Volume {
        path,
        host_path,
        read_only,
        name: name.as_ref().map(Name::to_string).unwrap_or_default(),
        content: content.map(|digest| digest.to_string()).unwrap_or_default(),
        sub_path: sub_path.0,
        no_copy: *no_copy,
        external: *external,
        secret_files: secret_files.0,
    }
}

pub(super) fn volume_from_proto(volume: v1::Volume) -> FieldResult<Volume> {
    let name = Some(volume.name.as_str()).filter(|name| !name.is_empty());
    let content = Some(volume.content.as_str()).filter(|content| !content.is_empty());
    Ok(Volume {
        name: field::optional_name("name", name)?.into(),
        content: content.map(|text| field::digest("content", text)).transpose()?.into(),
        path: volume.path,
        host_path: volume.host_path,
        read_only: volume.read_only,
        sub_path: volume.sub_path.into(),
        no_copy: volume.no_copy.into(),
        external: volume.external.into(),
        secret_files: volume.secret_files.into(),
    })
}
