//! The parts that all RPC services share: ports, pages, read consistency and status codes.

pub(crate) mod consistency;
pub mod grpc_status;
pub(crate) mod local;
pub(crate) mod page;
pub(crate) mod ports;
