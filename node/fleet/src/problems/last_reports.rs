//! The cases of hosts that are out of contact, from their last reports.
//!
//! Problems leave them out, but nothing says that they have ended. They follow from the state alone, so that a new
//! owner of the tenant finds them too.

use super::{
    causes::{Causes, HiddenCase, LOST_HOSTS, Place, update_key},
    hosts::{FLAPPING, OUTDATED, reported_id},
};
use crate::FleetView;
use model::{
    Component, Contact, Host, HostRunState, Job, JobKey, ObjectKind, ObjectSpec, Phase, Timestamp,
};

impl<'a> FleetView<'a> {
    pub(super) fn add_cases_out_of_contact(self, causes: &mut Causes) {
        for host in self.hosts().filter(|host| !host.declared_lost) {
            if let Contact::Lost { since, .. } = host.contact {
                self.add_lost_host(causes, host, since);
            }
        }
        for cluster in self.clusters() {
            let reach = self.reach(cluster);
            let is_given_up = || self.members(cluster).all(|host| host.declared_lost);
            if reach.connected == 0 && reach.lost > 0 && !is_given_up() {
                let jobs = self.state.jobs_in(self.tenant, &cluster.meta.name);
                for (key, job) in jobs.filter(|(_, job)| job.placements.is_empty()) {
                    self.add_lost_job(causes, (key, job), reach.lost_at);
                }
            }
        }
    }

    fn add_lost_host(self, causes: &mut Causes, host: &'a Host, lost_at: Timestamp) {
        let name = &host.meta.name;
        let cluster = self.state.cluster_of(self.tenant, name);
        let case = |since, hidden_at| HiddenCase {
            name: name.to_string(),
            since,
            hidden_at,
            place: Place { host: Some(name.clone()), cluster: cluster.cloned(), deployment: None },
        };
        for problem in host.facts.components.iter().filter(|own| own.kind == Component::PROBLEM) {
            causes.hide(reported_id(&problem.name), case(Timestamp(0), lost_at));
        }
        if host.has_outdated_agent() {
            causes.hide(OUTDATED.to_owned(), case(Timestamp(0), lost_at));
        }
        if host.outages.is_recurring(lost_at) && !host.outages.is_recurring(self.now) {
            causes.hide(FLAPPING.to_owned(), case(host.outages.first_at, lost_at));
        }
        for run in host.newest_runs().filter(|run| run.state == HostRunState::Waiting) {
            if let Some(ObjectSpec::Operation(operation)) =
                self.state.object(self.tenant, ObjectKind::Operation, &run.operation)
                && self.state.obstacle_in_cluster(self.tenant, operation, host, self.now).is_some()
            {
                causes.hide(format!("operations/{}", run.operation), case(run.since, lost_at));
            }
        }
        // The loss of its whole cluster takes the place of its own.
        let row = cluster.and_then(|name| self.state.cluster(self.tenant, name));
        if let Some(reach) = row.map(|row| self.reach(row)).filter(|reach| reach.connected == 0) {
            causes.hide(LOST_HOSTS.to_owned(), case(lost_at, reach.lost_at));
        }
        for (key, job) in self.state.jobs_on(self.tenant, name) {
            if job.placements.last().is_some_and(|copy| copy.host == *name) {
                self.add_lost_job(causes, (key, job), lost_at);
            }
        }
    }

    fn add_lost_job(self, causes: &mut Causes, (key, job): (&JobKey, &'a Job), lost_at: Timestamp) {
        let (deployment, copy) = (&key.deployment, job.placements.last());
        let row = self.state.deployment(self.tenant, deployment);
        let Some(row) = row.filter(|_| job.active) else { return };
        let current = copy.and_then(|copy| copy.current.as_ref());
        let runs = current.is_some_and(|current| current.phase == Phase::Running && current.stable);
        let jobs = format!("jobs/{deployment}/{}", key.application);
        let mut keys = match (copy, self.last_cause(key, job, lost_at)) {
            // Its last report went with its copy, so it may have had any reason.
            (None, _) => vec![jobs],
            (Some(_), Some(cause)) => vec![format!("{jobs}/{}", cause.reason)],
            (Some(_), None) => Vec::new(),
        };
        if !runs || !keys.is_empty() {
            keys.extend(row.rollout.is_some().then(|| update_key(deployment)));
            keys.push(format!("waiting/{deployment}"));
            let routes = self.state.routes(self.tenant);
            let routes = routes.filter(|(_, route)| route.deployment == *deployment);
            keys.extend(routes.map(|(name, _)| format!("routes/{name}/copies")));
        }
        for alert in keys {
            let place = Place {
                host: copy.map(|copy| copy.host.clone()),
                cluster: Some(key.cluster.clone()),
                deployment: Some(deployment.clone()),
            };
            let (name, since) = (key.to_string(), Timestamp(0));
            causes.hide(alert, HiddenCase { name, since, hidden_at: lost_at, place });
        }
    }
}
