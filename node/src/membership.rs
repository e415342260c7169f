//! Membership: how a control node founds or joins the Raft group.

pub(crate) mod bootstrap;
pub(crate) mod join;
pub(crate) mod self_registration;
