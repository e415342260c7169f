//! Conversions between messages and the model. Every value of the model has a message; the other
//! direction is strict.
//!
//! A message with a missing field, an unknown word or an invalid name is rejected with the field's
//! path and a remedy. There is one module per kind; [`row`] and [`from_resource`] take any kind.
//! [`draft`] and [`command`](mod@command) convert requests to commands, [`outcome`] answers them,
//! [`watch`] converts changes, and [`session`] the messages of agents.

pub mod access;
pub mod catalog;
mod chart;
pub mod cluster;
pub mod command;
pub mod computed;
pub mod database;
pub mod deployment;
pub mod draft;
mod field;
pub mod host;
mod infrastructure;
pub mod job;
mod meta;
pub mod object;
pub mod operation;
pub mod outcome;
pub mod package;
mod process;
mod product;
pub mod rejection;
pub mod release;
pub mod rollout;
pub mod route;
mod serving;
pub mod session;
pub mod task;
pub mod tenant;
pub mod volume;
pub mod watch;

use crate::v1::{self, resource::Resource};
use model::{Key, Rejection, Row, Timestamp};
use std::sync::Arc;

/// The message of the row at `key`; `None` for rows that are not resources, or if key and row are
/// of different kinds.
pub fn row(key: &Key, row: &Row) -> Option<v1::Resource> {
    let resource = match (key, row) {
        (Key::Tenant(_), Row::Tenant(found)) => Resource::Tenant(tenant::to_proto(found)),
        (Key::Host(tenant, _), Row::Host(found)) => Resource::Host(host::to_proto(tenant, found)),
        (Key::Cluster(tenant, _), Row::Cluster(found)) => {
            Resource::Cluster(cluster::to_proto(tenant, found))
        }
        (Key::Image(tenant, _), Row::Image(found)) => {
            Resource::Image(package::image_to_proto(tenant, found))
        }
        (Key::Package(tenant, ..), Row::Package(found)) => {
            Resource::Package(package::to_proto(tenant, found))
        }
        (Key::Deployment(tenant, _), Row::Deployment(found)) => {
            Resource::Deployment(deployment::to_proto(tenant, found))
        }
        (Key::DeploymentCluster(tenant, name, cluster), Row::DeploymentCluster(found)) => {
            Resource::DeploymentCluster(deployment::part_to_proto(tenant, name, cluster, found))
        }
        (Key::Job(key), Row::Job(found)) => Resource::Job(job::to_proto(key, found)),
        (Key::Binding(..), Row::Binding(found)) => {
            Resource::RoleBinding(access::binding_to_proto(found))
        }
        (Key::Token(_), Row::Token(found)) => Resource::Token(access::token_to_proto(found)),
        (Key::Node(_), Row::Node(found)) => Resource::ControlNode(access::node_to_proto(found)),
        (Key::Object(tenant, ..), Row::Object(found)) => {
            Resource::Object(object::to_proto(tenant, found))
        }
        (Key::Release(key), Row::Release(found)) => {
            Resource::Release(release::to_proto(key, found))
        }
        (Key::Run(key), Row::Run(found)) => Resource::Run(release::run_to_proto(key, found)),
        _ => return None,
    };
    Some(v1::Resource { resource: Some(resource) })
}

/// The key and row of a message. A token's row has no secret hash, because messages do not contain
/// it.
///
/// # Errors
/// `FIELD` at the first field that is missing or malformed.
pub fn from_resource(resource: v1::Resource) -> Result<(Key, Row), Rejection> {
    Ok(match field::required("resource", resource.resource)? {
        Resource::Tenant(message) => {
            let row = tenant::from_proto(message)?;
            (Key::Tenant(row.meta.name.clone()), Row::Tenant(Arc::new(row)))
        }
        Resource::Host(message) => {
            let (tenant, row) = host::from_proto(message)?;
            (Key::Host(tenant, row.meta.name.clone()), Row::Host(Arc::new(row)))
        }
        Resource::Cluster(message) => {
            let (tenant, row) = cluster::from_proto(message)?;
            (Key::Cluster(tenant, row.meta.name.clone()), Row::Cluster(Arc::new(row)))
        }
        Resource::Image(message) => {
            let (tenant, row) = package::image_from_proto(message)?;
            (Key::Image(tenant, row.digest), Row::Image(Arc::new(row)))
        }
        Resource::Package(message) => {
            let (tenant, row) = package::from_proto(message)?;
            let key = Key::Package(tenant, row.meta.name.clone(), row.version.clone());
            (key, Row::Package(Arc::new(row)))
        }
        Resource::Deployment(message) => {
            let (tenant, row) = deployment::from_proto(message)?;
            (Key::Deployment(tenant, row.meta.name.clone()), Row::Deployment(Arc::new(row)))
        }
        Resource::DeploymentCluster(message) => {
            let ((tenant, name, cluster), row) = deployment::part_from_proto(message)?;
            (Key::DeploymentCluster(tenant, name, cluster), Row::DeploymentCluster(Arc::new(row)))
        }
        Resource::Job(message) => {
            let (key, row) = job::from_proto(message)?;
            (Key::Job(key), Row::Job(Arc::new(row)))
        }
        Resource::RoleBinding(message) => {
            let row = access::binding_from_proto(message)?;
            (Key::Binding(row.meta.name.clone(), row.scope.clone()), Row::Binding(Arc::new(row)))
        }
        Resource::Token(message) => {
            let row = access::token_from_proto(message)?;
            (Key::Token(row.meta.name.clone()), Row::Token(Arc::new(row)))
        }
        Resource::ControlNode(message) => {
            let row = access::node_from_proto(message)?;
            (Key::Node(row.id), Row::Node(Arc::new(row)))
        }
        Resource::Release(_) | Resource::Run(_) => {
            let message = "the message of a release or run has only a part of its row";
            return Err(crate::reason::bad_field("resource", message, "use a backup"));
        }
        Resource::Object(message) => {
            let (key, row) = object::from_proto(message)?;
            (key, Row::Object(Arc::new(row)))
        }
    })
}

/// A time as a message field.
pub fn time_to_proto(moment: Timestamp) -> Option<prost_types::Timestamp> {
    Some(field::time(moment))
}

/// The time in `field` of a message; `None` if it is unset.
///
/// # Errors
/// `FIELD` when it is not in whole milliseconds from 1970 to 9999.
pub fn time_from_proto(
    field: &str,
    value: Option<prost_types::Timestamp>,
) -> Result<Option<Timestamp>, Rejection> {
    field::read_optional_time(field, value)
}

#[cfg(test)]
#[path = "convert/tests.rs"]
mod tests;
