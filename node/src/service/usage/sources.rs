//! Chooses the hosts that a history is read from.

use api::reason::bad_field;
use model::{Contact, Job, JobKey, Key, Name, Rejection, Timestamp};
use node_core::{
    rows::unknown,
    usage::{history::JOBS_MAX, running_copies},
};
use node_fleet::FleetView;
use std::collections::BTreeMap;

const MOVED: &str = "Some replicas have moved. Their time on earlier hosts is missing.";
const SEVERAL_HOSTS: &str =
    "The job has replicas on several hosts. Where they ran at the same time, this is their mean.";

/// A host to ask.
pub(super) struct Source {
    pub(super) host: Name,
    pub(super) contact: Contact,
    pub(super) is_metered: bool,
    /// Data from before this time belongs to an earlier resource of the same name.
    pub(super) begin: Timestamp,
    /// Empty for the history of the host itself.
    pub(super) jobs: Vec<JobKey>,
}

/// The hosts of a history.
#[derive(Default)]
pub(super) struct Sources {
    pub(super) hosts: Vec<Source>,
    /// Empty for the history of a host.
    pub(super) deployment_uid: String,
    /// All copies, including those that are not read.
    pub(super) copies_total: usize,
    /// Sentences about the parts of the history that these hosts do not have.
    pub(super) notes: Vec<String>,
}

/// The sources of a host, a job or a deployment, for a history that begins at `start`.
pub(super) fn of(view: FleetView<'_>, key: &Key, start: Timestamp) -> Result<Sources, Rejection> {
    let FleetView { state, tenant, .. } = view;
    let is_connected = |host: &Name| {
        state.host(tenant, host).is_some_and(|row| matches!(row.contact, Contact::Connected { .. }))
    };
    let mut notes = Vec::new();
    let (deployment, copies) = match key {
        Key::Host(_, name) => {
            let host = source(view, name, Timestamp(0)).ok_or_else(|| unknown(key))?;
            return Ok(Sources { hosts: vec![host], ..Sources::default() });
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
            notes = notes_of_job(job, start, left.is_some());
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
    if matches!(key, Key::Deployment(..)) {
        let mut read = chosen.iter().filter_map(|(job, _)| state.jobs.get(*job));
        notes.extend(read.any(|job| moved_from(job, start).is_some()).then(|| MOVED.to_owned()));
    }
    let mut jobs = BTreeMap::<&Name, Vec<JobKey>>::new();
    for (job, host) in chosen {
        jobs.entry(host).or_default().push(job.clone());
    }
    let hosts = jobs
        .into_iter()
        .filter_map(|(host, jobs)| Some(Source { jobs, ..source(view, host, meta.created_at)? }));
    Ok(Sources {
        hosts: hosts.collect(),
        deployment_uid: meta.uid.to_string(),
        copies_total,
        notes,
    })
}

/// The host that a job has left for another one, unless that was certainly before `start`.
fn moved_from(job: &Job, start: Timestamp) -> Option<&Name> {
    // Each assignment sets `progress_since`.
    let may_be_recent = job.progress_since >= start && !job.placements.is_empty();
    let left = job.data_on.as_ref().filter(|_| may_be_recent)?;
    job.placements.iter().all(|copy| copy.host != *left).then_some(left)
}

/// The state names only the last host that a job has left.
fn notes_of_job(job: &Job, start: Timestamp, is_left_host_read: bool) -> Vec<String> {
    let mut notes = Vec::new();
    if let Some(left) = moved_from(job, start) {
        notes.push(if is_left_host_read {
            format!("The job has moved from {left}. Its time on any host before that is missing.")
        } else {
            format!("The job has moved from {left}, which cannot be asked, so its time there is missing.")
        });
    }
    if job.placements.windows(2).any(|pair| pair[0].host != pair[1].host) {
        notes.push(SEVERAL_HOSTS.to_owned());
    }
    notes
}

fn source(view: FleetView<'_>, host: &Name, begin: Timestamp) -> Option<Source> {
    let row = view.state.host(view.tenant, host)?;
    let begin = begin.max(row.meta.created_at);
    Some(Source {
        host: host.clone(),
        contact: row.contact,
        is_metered: *row.metered,
        begin,
        jobs: Vec::new(),
    })
}

/// At most `most` items at even distances, because neighbours by name are often in one region.
fn spread<T: Copy>(items: &[T], most: usize) -> Vec<T> {
    let count = most.min(items.len());
    (0..count).map(|index| items[index * items.len() / count]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_core::testing::name;

    #[test]
    fn history_of_a_job_that_has_moved_says_what_it_lacks() {
        let (state, start) = (node_fleet::testing::Fleet::running().state, Timestamp(0));
        let mut job = state.jobs_on(&name("acme"), &name("h01")).next().unwrap().1.clone();
        job.data_on = Some(name("h01"));
        assert!(notes_of_job(&job, start, true).is_empty());
        job.data_on = Some(name("h02"));
        assert!(notes_of_job(&job, start, true)[0].contains("from h02. Its time on any host"));
        assert!(notes_of_job(&job, start, false)[0].contains("h02, which cannot be asked"));
        let later = job.progress_since.plus_ms(1);
        assert!(notes_of_job(&job, later, true).is_empty());
        let second = model::Placement { host: name("h03"), ..job.placements[0].clone() };
        job.placements.push(second);
        assert_eq!(notes_of_job(&job, later, true), [SEVERAL_HOSTS]);
    }

    #[test]
    fn copies_are_chosen_from_the_whole_fleet() {
        let all: Vec<u32> = (0..10_000).collect();
        assert_eq!(spread(&all, 4), [0, 2_500, 5_000, 7_500]);
        assert_eq!(spread(&all[..2], 20), [0, 1]);
        assert!(spread(&all, 0).is_empty());
    }
}
