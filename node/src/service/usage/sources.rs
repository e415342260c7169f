//! Chooses the hosts that a history is read from.

use crate::{
    fleet::FleetView,
    service::unknown,
    usage::{history::JOBS_MAX, running_copies},
};
use api::reason::bad_field;
use model::{Contact, JobKey, Key, Name, Rejection, Timestamp};
use std::collections::BTreeMap;

/// A host to ask.
pub(super) struct Source {
    pub(super) host: Name,
    pub(super) contact: Contact,
    /// Data from before this time belongs to an earlier resource of the same name.
    pub(super) begin: Timestamp,
    /// Empty for the history of the host itself.
    pub(super) jobs: Vec<JobKey>,
}

/// The hosts of a history.
pub(super) struct Sources {
    pub(super) hosts: Vec<Source>,
    /// Empty for the history of a host.
    pub(super) deployment_uid: String,
    /// All copies, including those that are not read.
    pub(super) copies_total: usize,
}

/// The sources of a host, a job or a deployment.
pub(super) fn of(view: FleetView<'_>, key: &Key) -> Result<Sources, Rejection> {
    let FleetView { state, tenant, .. } = view;
    let is_connected = |host: &Name| {
        state.host(tenant, host).is_some_and(|row| matches!(row.contact, Contact::Connected { .. }))
    };
    let (deployment, copies) = match key {
        Key::Host(_, name) => {
            let host = source(view, name, Timestamp(0)).ok_or_else(|| unknown(key))?;
            return Ok(Sources {
                hosts: vec![host],
                deployment_uid: String::new(),
                copies_total: 0,
            });
        }
        Key::Job(own) => {
            let job = state.jobs.get(own).ok_or_else(|| unknown(key))?;
            // The host that a job has left keeps that part of its history. Its outage does not affect a job that has moved.
            let left =
                job.data_on.as_ref().filter(|host| job.placements.is_empty() || is_connected(host));
            let mut hosts: Vec<&Name> =
                job.placements.iter().map(|copy| &copy.host).chain(left).collect();
            hosts.sort();
            hosts.dedup();
            (&own.deployment, hosts.into_iter().map(|host| (own, host)).collect::<Vec<_>>())
        }
        Key::Deployment(_, name) => {
            let mut copies = Vec::new();
            for (own, job) in state.jobs_of(tenant, name) {
                // A job that has failed or is stopped has a history too.
                let copy = running_copies(job).next().or(job.placements.last());
                let host = copy.map(|copy| &copy.host).or(job.data_on.as_ref());
                copies.extend(host.map(|host| (own, host)));
            }
            (name, copies)
        }
        _ => {
            let message = "this kind of resource has no history of usage";
            return Err(bad_field("resource", message, "name a host, a job or a deployment"));
        }
    };
    let meta = &state.deployment(tenant, deployment).ok_or_else(|| unknown(key))?.meta;
    let copies_total = copies.len();
    let (present, absent): (Vec<_>, Vec<_>) =
        copies.into_iter().partition(|(_, host)| is_connected(host));
    let mut chosen = spread(&present, JOBS_MAX);
    chosen.extend(spread(&absent, JOBS_MAX - chosen.len()));
    let mut jobs = BTreeMap::<&Name, Vec<JobKey>>::new();
    for (job, host) in chosen {
        jobs.entry(host).or_default().push(job.clone());
    }
    let hosts = jobs
        .into_iter()
        .filter_map(|(host, jobs)| Some(Source { jobs, ..source(view, host, meta.created_at)? }));
    Ok(Sources { hosts: hosts.collect(), deployment_uid: meta.uid.to_string(), copies_total })
}

fn source(view: FleetView<'_>, host: &Name, begin: Timestamp) -> Option<Source> {
    let row = view.state.host(view.tenant, host)?;
    let begin = begin.max(row.meta.created_at);
    Some(Source { host: host.clone(), contact: row.contact, begin, jobs: Vec::new() })
}

/// At most `most` items at even distances, because neighbours by name are often in one region.
fn spread<T: Copy>(items: &[T], most: usize) -> Vec<T> {
    let count = most.min(items.len());
    (0..count).map(|index| items[index * items.len() / count]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_are_chosen_from_the_whole_fleet() {
        let all: Vec<u32> = (0..10_000).collect();
        assert_eq!(spread(&all, 4), [0, 2_500, 5_000, 7_500]);
        assert_eq!(spread(&all[..2], 20), [0, 1]);
        assert!(spread(&all, 0).is_empty());
    }
}
