//! Conversions of volumes and their names.

use super::field::{self, Read};
use crate::{reason::bad_field, v1};
use model::{Name, State, StoredVolume, VolumeKey};

/// The message of a copy, without its size.
pub fn to_proto(state: &State, key: &VolumeKey, copy: &StoredVolume) -> v1::StoredVolume {
    let used_by: Vec<String> = state.users_of_volume(key).map(ToString::to_string).collect();
    let has_successor = |(_, other): (_, &StoredVolume)| {
        !other.deleting && other.used > copy.used && other.left_on.as_ref() == Some(&key.host)
    };
    let is_current = state.current_copy(key.clone()).is_some_and(|(current, _)| current == key);
    let is_of_every_host = state.deployment(&key.tenant, &key.deployment).is_some_and(|row| {
        let mut workloads = state.workloads_of(&key.tenant, &key.deployment, row.workload_revision);
        workloads.any(|(_, workload)| workload.serving.copies == model::Copies::EveryHost)
    });
    let volume_state = if copy.deleting {
        v1::VolumeState::Deleting
    } else if !used_by.is_empty() {
        v1::VolumeState::InUse
    } else if is_current || is_of_every_host && !state.copies_of(key.clone()).any(has_successor) {
        v1::VolumeState::Unused
    } else {
        v1::VolumeState::LeftBehind
    };
    v1::StoredVolume {
        resource: format!("tenants/{}/volumes/{key}", key.tenant),
        name: key.to_string(),
        deployment: key.deployment.to_string(),
        cluster: key.cluster.to_string(),
        host: key.host.to_string(),
        state: volume_state.into(),
        used_by,
        size_bytes: None,
        data_left_on: state.data_left_on(key, copy).map(Name::to_string),
        created_at: Some(field::time(copy.created_at)),
    }
}

/// The volume of a resource name. Its host is a placeholder.
///
/// # Errors
/// `FIELD` if the text is not the name of a volume.
pub fn key_of_resource(resource: &str) -> Read<VolumeKey> {
    let read = || {
        let tenant = crate::resource::tenant(resource)?;
        let name = resource.strip_prefix(&format!("tenants/{tenant}/volumes/"))?;
        VolumeKey::parse(&tenant, name, &tenant)
    };
    read().ok_or_else(|| {
        let remedy = "write it as `muster get volumes` shows it, such as shop/north/data";
        bad_field("resource", "resource is not the name of a volume", remedy)
    })
}
