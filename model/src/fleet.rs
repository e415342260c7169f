//! The fleet: tenants, their hosts and clusters, and the leases of hosts.

pub(crate) mod cluster;
pub(crate) mod fleet_lease;
pub(crate) mod forward;
pub(crate) mod host;
pub(crate) mod lease;
mod metered;
mod peers;
pub(crate) mod readmission;
pub(crate) mod stop_after;
pub(crate) mod tenant;
pub(crate) mod theft;
