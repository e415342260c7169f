//! Evicts copies from lost hosts, as far as the job's `on_disconnect` policy allows.
//!
//! - `stop`: as soon as the host is lost, because the agent has stopped the job by then. With
//!   `stopAfter`, when the leader has waited for that time too.
//! - `keep_running` and `replace`: after an operator declared the host lost. Before that, `place`
//!   gives a `replace` job a second copy when its grace period ends.
//!
//! `model::is_evictable` makes the decision.

use model::{Command, Name, PlantedBug, State, is_evictable};

use crate::{Plan, PlanReport, chunk::chunks};

/// Returns `EvictJobs` for the evictable copies of a cluster's jobs.
pub fn evict(state: &State, tenant: &Name, cluster: &Name) -> Plan {
    let mut items = Vec::new();
    if PlantedBug::NeverEvict.is_planted() {
        return Plan::default();
    }
    for (key, job) in state.jobs_in(tenant, cluster) {
        let gone = job.placements.iter().filter(|copy| is_evictable(state, tenant, copy));
        items.extend(gone.map(|copy| (key.clone(), copy.assignment)));
    }
    let report = PlanReport { evicted: items.len(), ..PlanReport::default() };
    let commands = chunks(items).into_iter().map(|items| Command::EvictJobs { items }).collect();
    Plan { commands, report }
}
