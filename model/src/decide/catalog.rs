//! The rules of the catalog: for the profiles of a package (`entry`), for a deployment's choice of them (`settings`,
//! `parameters`), for required deployments (`providers`), and for the packages that new tenants get (`extensions`).
//! `work` bounds their time.

mod entry;
mod extensions;
pub(super) mod parameters;
mod providers;
pub(super) mod settings;
pub(super) mod work;

use crate::{Rejection, rejection::Code};
use std::collections::{BTreeMap, VecDeque};

fn invalid(field: impl Into<String>, message: impl Into<String>) -> Rejection {
    Code::ProfileInvalid.reject(message).at(field)
}

/// The shortest path from `start` to a node that `is_end`, with at least one step.
fn path<T: Ord + Clone>(
    start: T,
    next: impl Fn(&T) -> Vec<T>,
    is_end: impl Fn(&T) -> bool,
) -> Option<Vec<T>> {
    let (mut came_from, mut open) =
        (BTreeMap::from([(start.clone(), None)]), VecDeque::from([start]));
    while let Some(node) = open.pop_front() {
        for step in next(&node) {
            if is_end(&step) {
                let back = std::iter::successors(Some(node), |at| came_from.get(at)?.clone());
                let mut found: Vec<T> = std::iter::once(step).chain(back).collect();
                found.reverse();
                return Some(found);
            }
            if !came_from.contains_key(&step) {
                came_from.insert(step.clone(), Some(node.clone()));
                open.push_back(step);
            }
        }
    }
    None
}

fn cycle(names: impl Iterator<Item = String>) -> Rejection {
    let path = names.collect::<Vec<_>>().join(" -> ");
    Code::RequirementCycle.reject(format!("the requirements form a cycle: {path}"))
}
