//! Tests of one property of whole clusters each.

mod certificates;
pub(crate) mod chart_repositories;
mod dev;
mod failover;
mod faults;
mod isolation;
mod jepsen;
mod logs;
pub(crate) mod loss;
mod membership;
mod operators;
mod outages;
mod overload;
mod planted_bugs;
mod power_cut;
mod pulls;
mod recovery;
mod rejections;
mod rejoin;
mod restore;
mod storage;
mod tour;
mod updates;
mod watchers;
mod what_if;
