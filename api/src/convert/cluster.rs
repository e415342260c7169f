//! Conversions of clusters.

use super::{
    field::{self, FieldContext, FieldResult},
    meta,
};
use crate::v1;
use model::{Cluster, ClusterSpec, Key, Name};

/// The message of a tenant's cluster.
pub fn to_proto(tenant: &Name, cluster: &Cluster) -> v1::Cluster {
    let Cluster { meta, spec, status, inherited } = cluster;
    let key = Key::Cluster(tenant.clone(), meta.name.clone());
    v1::Cluster {
        meta: Some(meta::to_proto(&key, meta)),
        spec: Some(spec_to_proto(spec)),
        status: Some(meta::status_to_proto(status)),
        inherited: super::infrastructure::labels_to_proto(inherited),
        ..Default::default()
    }
}

pub(crate) fn spec_to_proto(spec: &ClusterSpec) -> v1::ClusterSpec {
    v1::ClusterSpec {
        environment: spec.environment.as_ref().map(Name::to_string),
        members: spec.members.iter().map(Name::to_string).collect(),
        peers: *spec.peers,
    }
}

pub(crate) fn spec_from_proto(spec: Option<v1::ClusterSpec>) -> FieldResult<ClusterSpec> {
    let spec = field::required("spec", spec)?;
    Ok(ClusterSpec {
        environment: field::optional_name("environment", spec.environment.as_deref())
            .within("spec")?,
        members: field::name_set("members", &spec.members).within("spec")?,
        peers: spec.peers.into(),
    })
}
