//! Conversions between messages and the model. Rows are only written; requests and the messages of agents are also
//! read, strictly.
//!
//! The conversion of a row destructures it without `..`, so a new field does not compile until it is written or
//! ignored by name. A message with a missing field, an unknown word or an invalid name is rejected with the field's
//! path and a remedy. There is one module per kind; [`row`] takes any kind.
//! [`draft`] and [`command`](mod@command) convert requests to commands, [`outcome`] answers them,
//! [`watch`] converts changes, and [`session`] the messages of agents.

pub mod access;
pub mod alert;
pub mod backup;
pub mod catalog;
mod chart;
pub mod cluster;
pub mod command;
pub mod computed;
pub mod database;
pub mod deployment;
pub mod draft;
mod field;
mod git_source;
pub mod host;
mod host_config;
mod infrastructure;
pub mod job;
mod joined;
pub mod log_sink;
mod meta;
pub mod moves;
pub mod notifier;
pub mod object;
pub mod operation;
pub mod outcome;
pub mod package;
mod people;
mod process;
mod product;
pub mod rehearsal;
pub mod rejection;
pub mod release;
pub mod restore;
pub mod rollout;
pub mod route;
pub mod schedule;
mod serving;
pub mod session;
pub mod task;
pub mod tenant;
pub mod usage;
pub mod volume;
pub mod watch;

use crate::v1::{self, resource::Resource};
use model::{Key, Row, Timestamp};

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
        (Key::Provider(_), Row::Provider(found)) => {
            Resource::IdentityProvider(access::provider_to_proto(found))
        }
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

/// A time as a message field.
pub fn time_to_proto(moment: Timestamp) -> Option<prost_types::Timestamp> {
    Some(field::time(moment))
}

#[cfg(test)]
#[path = "convert/tests.rs"]
mod tests;
