//! Membership: how a control node founds or joins the Raft group, and reaches its peers.

pub(crate) mod bootstrap;
pub(crate) mod join;
pub(crate) mod peers;
pub(crate) mod raft_group;
pub(crate) mod rejoin;
pub(crate) mod self_registration;
