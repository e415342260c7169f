//! No host is given more than its capacity. This sums up placements, not the model's own index.
//!
//! A copy that keeps its host under other reservations may overcommit it. Then the host must get nothing more.

use super::OracleResult;
use model::{Key, Name, Resources, Row, RowChange, State};
use std::collections::{BTreeMap, BTreeSet};

/// Checks every host on which a placement is new or has grown.
pub(super) fn kept(state: &State, changes: &[RowChange]) -> OracleResult {
    let mut growth: BTreeMap<(&Name, &Name), Resources> = BTreeMap::new();
    let mut recounted = BTreeSet::new();
    for change in changes {
        let (Key::Job(key), Some(Row::Job(job))) = (&change.key, &change.after) else { continue };
        let before =
            if let Some(Row::Job(job)) = &change.before { &job.placements[..] } else { &[] };
        for copy in &job.placements {
            let (on, now) = ((&key.tenant, &copy.host), &copy.scheduled.workload);
            let was = before.iter().find(|own| own.assignment == copy.assignment);
            let was = was.map(|own| &own.scheduled.workload);
            if was.is_some_and(|was| {
                was.process.reservations != now.process.reservations
                    && ([was, now].iter().any(|own| own.process.reservations.is_empty())
                        || was.limits == now.limits && now.spec_revision < was.spec_revision
                        || was.runs_like(now))
            }) {
                recounted.insert(on);
            }
            let more = now.reserved().minus(was.map(|was| was.reserved()).unwrap_or_default());
            let sum = growth.entry(on).or_default();
            *sum = sum.plus(more);
        }
    }
    for ((tenant, host), more) in growth {
        let Some(row) = state.host(tenant, host) else {
            return Err(format!("a job is on {host}, which does not exist"));
        };
        let copies = state.jobs_on(tenant, host).flat_map(|(_, job)| &job.placements);
        let sum = copies
            .filter(|copy| copy.host == *host)
            .fold(Resources::default(), |sum, copy| sum.plus(copy.scheduled.workload.reserved()));
        let over = more.cpu_millis > 0 && sum.cpu_millis > row.capacity.cpu_millis
            || more.memory_bytes > 0 && sum.memory_bytes > row.capacity.memory_bytes;
        if over && !recounted.contains(&(tenant, host)) {
            return Err(format!("host {host} has {:?} and holds {sum:?}", row.capacity));
        }
    }
    Ok(())
}
