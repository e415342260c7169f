//! The one rule for a job that has to leave its host: its data follows, or it waits.
//!
//! A trusted host that is drained, deleted or no longer a member sends its data in a move, and runs its jobs until then.
//! While it cannot, the data keeps binding the jobs. Only consent ends that: a drain without data, an accepted loss, or
//! an application that may fail over without its data.

use super::{StoredVolume, VolumeKey, binding};
use crate::{
    Application, Deployment, Host, HostState, JobKey, MovedGroup, Name, OnDisconnect, State,
    is_placeable, job::feasible::belongs, state::index::in_contact,
};
use std::collections::BTreeSet;

impl State {
    /// Whether a host is to hand the data of a cluster's jobs to another one, now or when it returns.
    pub fn sends_data(&self, tenant: &Name, cluster: &Name, host: &Name) -> bool {
        let Some(row) = self.host(tenant, host) else { return false };
        if self.is_before(18) {
            return row.drains_with_data();
        }
        let has_left =
            || row.meta.deletion.is_some() || self.cluster_of(tenant, host) != Some(cluster);
        row.state != HostState::Untrusted
            && if *row.draining { *row.sends_data } else { has_left() }
    }

    /// The groups that a host in contact has yet to hand to another member of their cluster. Until then it must stay on.
    pub fn unsent_data(&self, tenant: &Name, host: &Name) -> Vec<MovedGroup> {
        if self.is_before(18) || !self.host(tenant, host).is_some_and(in_contact) {
            return Vec::new();
        }
        let has_other_host = |key: &JobKey| {
            let cluster =
                self.cluster(tenant, &key.cluster).filter(|row| row.meta.deletion.is_none());
            let mut members = cluster.into_iter().flat_map(|row| &row.spec.members);
            members.any(|other| other != host && belongs(self, key, other).is_ok())
        };
        let mut all = MovedGroup::all_on(self, tenant, host);
        all.retain(|group| has_other_host(&group.key));
        all
    }

    /// The hosts that may have data of a cluster's jobs: its members, and the former ones.
    pub(crate) fn hosts_with_data_of<'a>(
        &'a self,
        tenant: &Name,
        cluster: &Name,
    ) -> BTreeSet<&'a Name> {
        let members = self.cluster(tenant, cluster).into_iter().flat_map(|row| &row.spec.members);
        let mut all: BTreeSet<&Name> = members.collect();
        if self.is_before(18) {
            return all;
        }
        for deployment in self.deployments_on(tenant, cluster) {
            all.extend(self.volumes_in(tenant, deployment, cluster).map(|(key, _)| &key.host));
            let jobs = self.jobs_of_deployment_cluster(tenant, deployment, cluster);
            all.extend(jobs.flat_map(|(_, job)| &job.placements).map(|copy| &copy.host));
        }
        all
    }

    /// Whether a job goes on running on a host that has left its cluster, until its data has moved. Without another
    /// member it stops, and its data moves when the cluster gets one.
    pub fn stays_until_moved(&self, key: &JobKey, host: &Name) -> bool {
        let newest = self.jobs.get(key).and_then(|job| job.placements.last());
        let cluster = self.cluster(&key.tenant, &key.cluster);
        let mut members = cluster.into_iter().flat_map(|row| &row.spec.members);
        !self.is_before(18)
            && newest.is_some_and(|copy| copy.host == *host && copy.scheduled.active)
            && members.any(|other| belongs(self, key, other).is_ok())
            && MovedGroup::of(self, key, host).is_some()
    }

    /// Whether a job may start without its data if its host is lost. The newest spec counts, so that a job which waits
    /// already can get this consent.
    pub fn fails_over_without_data(&self, key: &JobKey) -> bool {
        self.deployment(&key.tenant, &key.deployment).is_some_and(|row| {
            let mut all = self.applications_of(&key.tenant, row);
            let own = all.find(|own| own.name == key.application);
            own.and_then(|own| *own.process.failover_without_data)
                .unwrap_or_else(|| row.inherited_failover.contains(&key.application))
        })
    }

    /// The applications of a deployment that fail over, and do not say whether they may do so without their data.
    pub(crate) fn undecided_failovers(&self, tenant: &Name, row: &Deployment) -> BTreeSet<Name> {
        let all = self.applications_of(tenant, row).filter(|own| {
            own.on_disconnect != OnDisconnect::KeepRunning
                && own.process.failover_without_data.is_none()
        });
        all.map(|own| own.name.clone()).collect()
    }

    fn applications_of<'a>(
        &'a self,
        tenant: &Name,
        row: &Deployment,
    ) -> impl Iterator<Item = &'a Application> + use<'a> {
        self.package_of(tenant, &row.spec).into_iter().flat_map(|package| &package.applications)
    }

    /// Whether an operator has accepted that jobs go on without this copy. That lapses when its host returns. A host folder
    /// needs no consent while its host can tell that no job has used it.
    pub fn is_given_up(&self, key: &VolumeKey, copy: &StoredVolume) -> bool {
        let host = || self.host(&key.tenant, &key.host);
        let session = || host().map(|row| row.contact.session());
        let is_needed = || !key.id.never_moves() || self.reason_out_of_reach(key).is_some();
        copy.given_up_in.is_some() && *copy.given_up_in == session() && is_needed()
            || *copy.is_fresh && host().is_some_and(in_contact)
    }

    /// Why the host of a copy can neither run its jobs nor hand it over, to follow "the host is".
    pub(crate) fn reason_out_of_reach(&self, key: &VolumeKey) -> Option<&'static str> {
        let row = self.host(&key.tenant, &key.host).filter(|_| !self.is_before(18))?;
        if row.state == HostState::Untrusted {
            Some("not trusted")
        } else if !in_contact(row) {
            Some(row.absence())
        } else if key.id.never_moves() {
            let is_left = self.sends_data(&key.tenant, &key.cluster, &key.host);
            is_left.then_some(match key.id.claim() {
                Some(_) => "unable to send a volume claim",
                None => "unable to send a host path",
            })
        } else {
            let is_unable =
                !row.can_move_data() && self.sends_data(&key.tenant, &key.cluster, &key.host);
            is_unable.then_some("unable to send volumes")
        }
    }

    /// The copies for which a job waits, because their host is out of reach.
    pub fn awaited_copies<'a>(&'a self, key: &JobKey) -> Vec<&'a VolumeKey> {
        let Some(job) = self.jobs.get(key).filter(|_| is_placeable(self, key)) else {
            return Vec::new();
        };
        let is_awaited = |&(at, copy): &(&VolumeKey, &StoredVolume)| {
            // A lost copy, and one on a replaced machine, have ways out of their own.
            let is_replaced = |row: &Host| row.replaced.is_some();
            self.reason_out_of_reach(at).is_some()
                && !copy.is_lost()
                && !self.host(&at.tenant, &at.host).is_some_and(is_replaced)
                && binding::copy_binds(self, key, &job.workload, (at, copy))
        };
        let all = binding::current_copies(self, key, &job.workload).into_iter();
        all.filter(is_awaited).map(|(at, _)| at).collect()
    }

    /// Why a job waits for this copy; `None` if none does.
    pub fn awaited_data(&self, key: &VolumeKey) -> Option<String> {
        let reason = self.reason_out_of_reach(key)?;
        let mut jobs = self.jobs_of_deployment_cluster(&key.tenant, &key.deployment, &key.cluster);
        let place = key.id.host_folder().map(|path| format!(" in {path}")).unwrap_or_default();
        (self.holds_back_move(key) || jobs.any(|(job, _)| self.awaited_copies(job).contains(&key)))
            .then(|| format!("its data{place} is on host {}, which is {reason}", key.host))
    }

    /// The ways out for a job that waits for this copy.
    pub fn ways_to_data(&self, key: &VolumeKey) -> String {
        let VolumeKey { tenant, deployment, cluster, host, .. } = key;
        let first = match self.host(tenant, host) {
            Some(row) if row.state == HostState::Untrusted => String::new(),
            Some(row) if row.is_connected() && key.id.never_moves() => {
                format!("let {host} run its jobs again, ")
            }
            Some(row) if row.is_connected() => format!("run `muster host upgrade {host}`, "),
            _ => format!("bring {host} back, "),
        };
        format!(
            "{first}restore a backup with `muster volume restore {deployment}/{cluster} --host HOST`, \
             or start without the data by `muster volume accept-loss {deployment}/{cluster}`"
        )
    }
}
