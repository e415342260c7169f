//! Jobs that keep running with a newer version than a restored backup has, and `stop` jobs that wait after a restore.

use super::ProblemGroup;
use crate::{FleetView, counted, cut, rows::ListItem};
use api::v1::Health;
use model::{Deployment, Host, Name, NewerJob, OnDisconnect, Timestamp};
use std::collections::BTreeMap;

const LISTED_MAX: usize = 3;

impl<'a> FleetView<'a> {
    /// One problem for each deployment with such jobs, also if the backup lacks it.
    pub(super) fn of_newer_jobs(self, only: Option<&'a Deployment>) -> Vec<ProblemGroup<'a>> {
        let since = self.restored_at();
        let mut groups: BTreeMap<&Name, (ProblemGroup<'a>, Vec<&NewerJob>)> = BTreeMap::new();
        for (host, job) in self.state.newer_jobs(self.tenant) {
            let name = &job.key.deployment;
            let item = match self.state.jobs.get(&job.key) {
                Some(row) => Some(ListItem::Job(&job.key, row)),
                None => self.state.host(self.tenant, host).map(ListItem::Host),
            };
            let Some(item) = item.filter(|_| only.is_none_or(|only| only.meta.name == *name))
            else {
                continue;
            };
            let (found, jobs) = groups.entry(name).or_insert_with(|| {
                let of = self
                    .state
                    .deployment(self.tenant, name)
                    .map(|row| (row, row.workload_revision));
                let found = ProblemGroup::new(format!("newer/{name}"), Health::Degraded, since);
                (ProblemGroup { of, ..found }, Vec::new())
            });
            if found.takes(self, item) {
                jobs.push(job);
            }
            if found.cases.last().is_none_or(|last| last.name() != item.name()) {
                found.add(self, item, since);
            }
        }
        let described = |(name, (found, jobs)): (&Name, (ProblemGroup<'a>, Vec<&NewerJob>))| {
            let count = counted(jobs.len(), "job");
            let title = format!("{name} has {count} newer than the restored backup");
            let text = format!("{} The jobs are {}.", self.remedy_for_newer(name), listed(&jobs));
            ProblemGroup { title, text, ..found }
        };
        groups.into_iter().filter(|(_, (_, jobs))| !jobs.is_empty()).map(described).collect()
    }

    /// The hosts for whose reports `stop` jobs wait after a restore.
    pub(super) fn of_lost_leases(self) -> Option<ProblemGroup<'a>> {
        let since = self.state.may_have_lost_leases().then(|| self.restored_at())?;
        let mut found = ProblemGroup::new("leases".to_owned(), Health::Degraded, since);
        for cluster in self.clusters() {
            let owes_data = |host: &&Host| self.state.owes_data(self.tenant, &host.meta.name);
            let mut hosts = self.members(cluster).filter(owes_data).peekable();
            let mut jobs = self.state.jobs_in(self.tenant, &cluster.meta.name);
            if hosts.peek().is_some()
                && jobs
                    .any(|(_, job)| job.active && job.workload.on_disconnect == OnDisconnect::Stop)
            {
                hosts.for_each(|host| found.add(self, ListItem::Host(host), since));
            }
        }
        let first = found.cases.first()?.name();
        let title = format!("Stop jobs wait after the restore on {}", found.places());
        let text = format!(
            "Host {first} has not reported, and may still run them. They wait for its report, or until its lease has certainly \
             ended: by default about two minutes after the start of the control plane."
        );
        Some(ProblemGroup { title, text, ..found })
    }

    /// The first revision after a restore is its time in microseconds.
    fn restored_at(self) -> Timestamp {
        Timestamp(self.state.globals.restored_at.0.0 / 1_000).min(self.now)
    }

    fn remedy_for_newer(self, name: &Name) -> String {
        let accept = format!("`muster rollout accept-backup {name}`");
        match self.state.deployment(self.tenant, name) {
            None => format!("Deploy their version again, or stop them with {accept}."),
            Some(row) if self.state.awaits_redeployment(self.tenant, row) => {
                format!("Deploy their version again, or return to the backup's with {accept}.")
            }
            Some(row) if row.rollout.is_some() => {
                "They stay until the update reaches them.".to_owned()
            }
            Some(_) => {
                format!("Let the deployment run on their clusters, or stop them with {accept}.")
            }
        }
    }
}

/// The first jobs, each with its version and the start of its image's digest.
fn listed(jobs: &[&NewerJob]) -> String {
    let one = |job: &&NewerJob| {
        let digest = job.image.to_string();
        format!("{} ({}, {})", job.key, cut(&job.version, 30), digest.get(..19).unwrap_or(&digest))
    };
    let mut all = Vec::from_iter(jobs.iter().take(LISTED_MAX).map(one));
    all.extend((jobs.len() > LISTED_MAX).then(|| format!("and {} more", jobs.len() - LISTED_MAX)));
    all.join(", ")
}
