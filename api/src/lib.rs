//! The gRPC API of muster: protobuf messages, generated code, conversions, and the network trait.
//!
//! The `.proto` files under `proto/muster/v1` are the source of truth. Reading order: [`v1`] (the
//! generated messages, clients and servers), [`resource`] (names such as `tenants/acme/hosts/h1`),
//! [`convert`] (strict conversions between messages and the model), [`access`] (the callers of each
//! rpc, from the protos), [`status`] and [`reason`] (errors on the wire and at the client),
//! [`page`], [`selector`] and [`request_id`] (small text formats inside messages), [`json`]
//! (messages for people), [`rpc`] (a marker for each method), [`rest`] (calls as HTTP with JSON),
//! [`job_reason`] (reasons why jobs do not run), [`wording`] (statuses for people), [`limits`], [`network`]
//! (connections between machines: TCP here, simulated in the simulation).

pub mod access;
pub mod codec;
pub mod convert;
pub mod duration;
pub mod forward;
pub mod job_reason;
pub mod json;
pub mod last_lines;
pub mod latin;
pub mod limits;
pub mod log_search;
pub mod network;
pub mod page;
pub mod reason;
#[cfg(test)]
mod released;
pub mod request_id;
pub mod resource;
pub mod rest;
pub mod rpc;
pub mod schedule;
mod secret;
pub mod selector;
pub mod status;
pub mod usage;
pub mod wording;

pub use network::{
    AcceptConfig, BoxFuture, BoxStream, CallerConnection, GrpcConfig, Incoming, Network, Tcp,
    TcpConfig,
};

/// The generated messages, clients and servers of package `muster.v1`. Their documentation comes
/// from the `.proto` files.
#[expect(
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    clippy::large_enum_variant,
    clippy::too_many_lines,
    reason = "generated code"
)]
pub mod v1 {
    tonic::include_proto!("muster.v1");
}

/// The calls between the agents of a cluster, from package `muster.site.v1`.
#[expect(
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    clippy::too_many_lines,
    reason = "generated code"
)]
pub mod site {
    tonic::include_proto!("muster.site.v1");
}
