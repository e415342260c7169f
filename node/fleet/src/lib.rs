//! Views of one tenant for people: pure functions of a fork of the state.
//!
//! Reading order: `health` (of jobs, hosts and clusters), `rows` and `list` (short lists), `problems` (grouped by cause),
//! `summary`, `places`, `site`, `rollout` with `services`, and `events` (changes in words). `history` explains past changes, and `forecast`,
//! `affected`, `grants`, `labels` and `rollback` show the effect of a change before it is made. `verdict` says whether it
//! has taken effect.

#![expect(missing_docs, reason = "items are public only for the other layers of the node")]

pub mod affected;
mod backups;
pub mod events;
mod exposure;
mod facts;
pub mod forecast;
pub mod grants;
mod health;
pub mod history;
pub mod labels;
mod list;
mod partial;
mod places;
mod problems;
pub mod rehearsals;
pub mod rollback;
mod rollout;
mod rows;
mod services;
mod site;
mod summary;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod update_copies;
mod usage;
pub mod verdict;
mod versions;

pub use facts::FleetFacts;
pub use health::word;
pub(crate) use problems::scope::ProblemScope;
pub use problems::{Case, Causes, HiddenCase, Place, RouteFacts, exposure_text, notifier_key};

use model::{Cluster, Host, Name, State, Timestamp};
use node_core::{rows::of_tenant, vitals::ControlProblems};

/// A tenant at one moment.
#[derive(Clone, Copy)]
pub struct FleetView<'a> {
    pub state: &'a State,
    pub tenant: &'a Name,
    pub now: Timestamp,
    /// Needed only for the problems of routes.
    pub routes: Option<&'a RouteFacts>,
    /// `None` for a reader who may not know the problems of the control plane.
    pub control: Option<&'a ControlProblems>,
    /// Limits problems to these cases, so that the title and the numbers of an alert fit its notifier.
    pub only: Option<&'a problems::CaseNames>,
    /// The health of all clusters. Without it, a view computes what it needs.
    pub facts: Option<&'a facts::FleetFacts>,
}

impl<'a> FleetView<'a> {
    pub fn new(state: &'a State, tenant: &'a Name, now: Timestamp) -> Self {
        Self { state, tenant, now, routes: None, control: None, only: None, facts: None }
    }

    pub fn clusters(self) -> impl Iterator<Item = &'a Cluster> {
        of_tenant(&self.state.clusters, self.tenant, None).map(|(_, row)| row)
    }

    fn hosts(self) -> impl Iterator<Item = &'a Host> {
        of_tenant(&self.state.hosts, self.tenant, None).map(|(_, row)| row)
    }

    fn members(self, cluster: &'a Cluster) -> impl Iterator<Item = &'a Host> {
        cluster.spec.members.iter().filter_map(move |name| self.state.host(self.tenant, name))
    }
}

/// Such as `1 cluster` or `3 clusters`.
pub fn counted(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// A count in a message.
fn small(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

/// The first characters of a text that a job or a user wrote.
fn cut(text: &str, most: usize) -> String {
    match text.char_indices().nth(most) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests;
