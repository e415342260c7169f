//! The health of jobs, hosts, clusters and deployments. The order of [`Health`] is that of severity.

mod failure;
pub(crate) mod lacking;

use super::{FleetView, counted, facts::FleetFacts};
use api::v1::Health;
use model::{
    Cluster, Component, Contact, Deployment, DeploymentCluster, DeploymentState, Host, HostState,
    Job, JobKey, Name, Phase, RolloutPhase, Streak, Timestamp,
};
pub(crate) use node_core::health::HostContacts;
use std::collections::BTreeMap;

/// A job that keeps failing is only degraded for this time after each failure, so that its health does not flap, in ms.
const RECOVERY_MS: u64 = 60_000;

/// The word of a health in JSON. Its first letter is the cell of a cluster.
pub fn word(health: Health) -> &'static str {
    match health {
        Health::Failing => "failing",
        Health::Lost => "lost",
        Health::Degraded => "degraded",
        Health::Updating => "updating",
        Health::Idle | Health::Unspecified => "idle",
        Health::Healthy => "healthy",
    }
}

/// The number of items by the word of their health.
pub(crate) fn tally(all: impl IntoIterator<Item = Health>) -> BTreeMap<String, u32> {
    let mut counts = BTreeMap::new();
    all.into_iter().for_each(|health| *counts.entry(health).or_insert(0) += 1);
    counts.into_iter().map(|(health, count)| (word(health).to_owned(), count)).collect()
}

/// The reason why a job does not run as asked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProblemCause<'a> {
    pub(crate) reason: &'a str,
    pub(crate) text: &'a str,
    /// The begin of the trouble.
    pub(crate) since: Timestamp,
    /// The series of failures, if the job keeps failing for this reason.
    pub(crate) streak: Option<Streak>,
}

/// The problems that the agent of a host reports.
pub(crate) fn reported(host: &Host) -> impl Iterator<Item = &str> {
    let is_connected = matches!(host.contact, Contact::Connected { .. });
    host.facts
        .components
        .iter()
        .filter(move |component| is_connected && component.kind == Component::PROBLEM)
        .map(|component| component.name.as_str())
}

/// The problems of a host, even if it is in contact now.
pub(crate) fn troubles(host: &Host, now: Timestamp) -> impl Iterator<Item = &str> {
    let outdated = awaits_upgrade(host).then_some("its agent is outdated");
    let flapping = host.outages.is_recurring(now).then_some("it keeps losing contact");
    outdated.into_iter().chain(reported(host)).chain(flapping)
}

/// Whether changes reach a host now.
pub(crate) fn takes_orders(host: &Host) -> bool {
    matches!(host.contact, Contact::Connected { .. }) && !host.has_outdated_agent()
}

/// Whether only its outdated agent keeps changes from a host.
pub(crate) fn awaits_upgrade(host: &Host) -> bool {
    matches!(host.contact, Contact::Connected { .. })
        && host.has_outdated_agent()
        && host.state != HostState::Untrusted
}

/// Whether the error of a job counts. Where all jobs run, only that of a chart whose pods miss its images does.
pub(crate) fn may_be_failure(job: &Job, state: DeploymentState) -> bool {
    let mut errors = job.placements.iter().filter_map(|copy| copy.current.as_ref()?.error.as_ref());
    state != DeploymentState::Running
        || errors.any(|error| [model::OTHER_IMAGE, model::NO_MIRROR].contains(&&*error.reason))
}

pub(crate) fn of_host(host: &Host, now: Timestamp) -> Health {
    match host.contact {
        _ if host.state == HostState::Untrusted => Health::Lost,
        Contact::Never => Health::Idle,
        Contact::Lost { .. } => Health::Lost,
        Contact::Connected { .. } if troubles(host, now).next().is_some() => Health::Degraded,
        Contact::Connected { .. } => Health::Healthy,
    }
}

impl<'a> FleetView<'a> {
    pub(crate) fn is_lost(self, host: &Name) -> bool {
        self.state
            .host(self.tenant, host)
            .is_some_and(|host| matches!(host.contact, Contact::Lost { .. }))
    }

    /// Whether a job that keeps failing has only just done so again, and may be back soon.
    fn may_recover(self, job: &Job, cause: ProblemCause<'_>) -> bool {
        let current = job.placements.last().and_then(|copy| copy.current.as_ref());
        cause.streak.is_some()
            && current.is_some_and(|current| current.phase != Phase::Failed)
            && self.now.since_ms(job.progress_since) <= RECOVERY_MS
    }

    pub(crate) fn of_job(self, key: &JobKey, job: &'a Job) -> Health {
        let copy = job.placements.last();
        let current = copy.and_then(|copy| copy.current.as_ref());
        let runs = current.is_some_and(|current| current.phase == Phase::Running && current.stable);
        let is_stopped = || {
            self.state
                .deployment(self.tenant, &key.deployment)
                .is_some_and(|row| row.spec.is_stopped_on(&key.cluster))
        };
        match self.cause(key, job) {
            _ if copy.is_some_and(|copy| self.is_lost(&copy.host)) => Health::Lost,
            Some(cause) if runs || self.may_recover(job, cause) => Health::Degraded,
            Some(_) if self.state.is_covered_by_earlier_version(key, job) => Health::Degraded,
            Some(_) => Health::Failing,
            None if runs => Health::Healthy,
            None if is_stopped() => Health::Idle,
            None => Health::Updating,
        }
    }

    fn known_reach(self, cluster: &Name) -> Option<HostContacts> {
        Some(self.facts?.get(cluster)?.reach)
    }

    pub(crate) fn reach(self, cluster: &'a Cluster) -> HostContacts {
        if let Some(reach) = self.known_reach(&cluster.meta.name) {
            return reach;
        }
        let mut reach = HostContacts::default();
        for host in self.members(cluster) {
            match host.contact {
                Contact::Connected { .. } => reach.connected += 1,
                // An operator has dealt with it, unless nothing else is left.
                Contact::Lost { .. } if host.declared_lost && cluster.spec.members.len() > 1 => {}
                Contact::Lost { since, .. } => {
                    (reach.lost, reach.lost_at) = (reach.lost + 1, reach.lost_at.max(since))
                }
                Contact::Never => {}
            }
        }
        reach
    }

    /// The failing jobs of a deployment on a cluster, and those that keep failing. A running one has only these.
    pub(crate) fn failures(
        self,
        deployment: &Name,
        cluster: &Name,
        part: &DeploymentCluster,
    ) -> impl Iterator<Item = (&'a JobKey, &'a Job, ProblemCause<'a>)> + use<'a> {
        let mut jobs = BTreeMap::new();
        if self.facts.and_then(|facts| facts.get(cluster)).is_none_or(|own| own.has_errors) {
            let (state, tenant) = (self.state, self.tenant);
            jobs.extend(state.recurring_jobs(tenant, deployment, Some(cluster), self.now));
            let all = state.jobs_with_errors(tenant, deployment, Some(cluster));
            jobs.extend(all.filter(|(_, job)| may_be_failure(job, part.state)));
        }
        jobs.into_iter().filter_map(move |(key, job)| Some((key, job, self.cause(key, job)?)))
    }

    /// The health of a deployment on a cluster.
    pub(crate) fn of_part(
        self,
        deployment: &Name,
        cluster: &Name,
        part: &DeploymentCluster,
    ) -> Health {
        let reach = || {
            let read = || self.state.cluster(self.tenant, cluster).map(|row| self.reach(row));
            self.known_reach(cluster).or_else(read).unwrap_or_default()
        };
        self.of_part_with(reach, (deployment, cluster), part)
    }

    fn of_part_with(
        self,
        reach: impl FnOnce() -> HostContacts,
        (deployment, cluster): (&Name, &Name),
        part: &DeploymentCluster,
    ) -> Health {
        let mut failures = self.failures(deployment, cluster, part).peekable();
        let fails = failures.peek().is_some();
        match part.state {
            DeploymentState::Running if fails => return Health::Degraded,
            DeploymentState::Running if part.counts.total > 0 => return Health::Healthy,
            DeploymentState::Stopped => return Health::Idle,
            _ => {}
        }
        let reach = reach();
        let is_down = part.counts.running == 0
            && failures.any(|(_, job, cause)| !self.may_recover(job, cause));
        let serves = || {
            let mut down = (self.failures(deployment, cluster, part))
                .filter(|(key, job, _)| self.of_job(key, job) == Health::Failing);
            self.state.running_earlier(self.tenant, deployment, Some(cluster)) > 0
                && down.next().is_none()
        };
        match part.state {
            _ if reach.connected == 0 && reach.lost > 0 => Health::Lost,
            _ if reach.connected == 0 => Health::Idle,
            DeploymentState::Running => Health::Healthy,
            DeploymentState::InternalError => Health::Failing,
            state if (is_down || state == DeploymentState::Error) && !serves() => Health::Failing,
            DeploymentState::Error => Health::Degraded,
            _ if fails || part.counts.unknown > 0 => Health::Degraded,
            _ => Health::Updating,
        }
    }

    /// The deployments on a cluster.
    pub(crate) fn parts_on(
        self,
        cluster: &'a Name,
    ) -> impl Iterator<Item = (&'a Name, &'a DeploymentCluster)> {
        self.state.deployments_on(self.tenant, cluster).filter_map(move |name| {
            Some((
                name,
                self.state.deployment_clusters.get(&(
                    self.tenant.clone(),
                    name.clone(),
                    cluster.clone(),
                ))?,
            ))
        })
    }

    /// The health of a cluster by its hosts alone.
    pub(crate) fn of_members(self, cluster: &'a Cluster, reach: HostContacts) -> Health {
        let has_problem =
            || self.members(cluster).any(|host| troubles(host, self.now).next().is_some());
        match (reach.connected, reach.lost) {
            (0, 0) => Health::Idle,
            (0, _) => Health::Lost,
            (_, 0) if !has_problem() => Health::Healthy,
            (_, 1..) if !self.lacking_in(cluster).is_empty() => Health::Failing,
            _ => Health::Degraded,
        }
    }

    /// The health of a cluster, and the deployment that decides it.
    fn verdict(self, cluster: &'a Cluster) -> (Health, Option<&'a Name>) {
        let (reach, name) = (self.reach(cluster), &cluster.meta.name);
        let own = (self.of_members(cluster, reach), None);
        if reach.connected == 0 {
            return own;
        }
        let parts = self.parts_on(name).map(|(deployment, part)| {
            (self.of_part_with(|| reach, (deployment, name), part), Some(deployment))
        });
        parts.filter(|(health, _)| *health != Health::Idle).fold(own, std::cmp::min)
    }

    pub fn of_cluster(self, cluster: &'a Cluster) -> Health {
        let known = self.facts.and_then(|facts| facts.get(&cluster.meta.name));
        known.map_or_else(|| self.verdict(cluster).0, |known| known.health)
    }

    /// [`Self::of_cluster`] for all clusters.
    pub fn of_clusters(self) -> Vec<(&'a Cluster, Health)> {
        let all =
            self.facts.map_or_else(|| FleetFacts::of(self).clusters, |own| own.clusters.clone());
        self.clusters().zip(all.iter().map(|own| own.health)).collect()
    }

    /// The health of a cluster with its reason.
    pub fn explain_cluster(self, cluster: &'a Cluster) -> (Health, String) {
        let ((health, deployment), reach) = (self.verdict(cluster), self.reach(cluster));
        let part = self.parts_on(&cluster.meta.name).find(|(name, _)| Some(*name) == deployment);
        let text = match part {
            Some((name, part)) => {
                format!("{name}: {}", self.explain_part(name, &cluster.meta.name, part))
            }
            None if cluster.spec.members.is_empty() => "has no hosts".to_owned(),
            None if reach.lost > 0 => {
                let hosts = counted(cluster.spec.members.len(), "host");
                let lacks = (health == Health::Failing)
                    .then(|| format!("; lacks {}", lacking::listed(&self.lacking_in(cluster))));
                format!("{} of {hosts} out of contact{}", reach.lost, lacks.unwrap_or_default())
            }
            None if reach.connected == 0 => "no host has connected".to_owned(),
            None => self
                .members(cluster)
                .find_map(|host| {
                    Some(format!("{}: {}", host.meta.name, troubles(host, self.now).next()?))
                })
                .unwrap_or_default(),
        };
        (health, text)
    }

    pub(crate) fn explain_part(
        self,
        deployment: &Name,
        cluster: &Name,
        part: &DeploymentCluster,
    ) -> String {
        let failure = self.failures(deployment, cluster, part).next();
        failure.map_or_else(
            || {
                let at = (self.tenant.clone(), deployment.clone(), cluster.clone());
                self.state.with_download(&at, part, part.status.text.clone())
            },
            |(.., cause)| format!("{}: {}", cause.reason, cause.text),
        )
    }

    pub(crate) fn of_deployment(self, row: &Deployment) -> Health {
        let parts = || {
            let all = self.state.deployment_clusters_of(self.tenant, &row.meta.name);
            all.map(|((_, name, cluster), part)| self.of_part(name, cluster, part)).min()
        };
        let recurs = || {
            self.state.recurring_jobs(self.tenant, &row.meta.name, None, self.now).next().is_some()
        };
        let phase = row.rollout.as_ref().map(|rollout| rollout.phase);
        let has_only_fallen_back = || {
            self.state.running_earlier(self.tenant, &row.meta.name, None) > 0
                && parts() != Some(Health::Failing)
        };
        match row.state {
            DeploymentState::Error
                if phase != Some(RolloutPhase::Held) && has_only_fallen_back() =>
            {
                Health::Degraded
            }
            DeploymentState::Error | DeploymentState::InternalError => Health::Failing,
            DeploymentState::Stopped | DeploymentState::NoTargetClusters => Health::Idle,
            DeploymentState::Running if row.flag().is_some() || recurs() => Health::Degraded,
            DeploymentState::Running => Health::Healthy,
            _ => match parts() {
                Some(Health::Failing) if row.counts.running == 0 || row.rollout.is_some() => {
                    Health::Failing
                }
                Some(Health::Failing | Health::Lost | Health::Degraded) => Health::Degraded,
                _ if matches!(phase, Some(RolloutPhase::Paused | RolloutPhase::Approval)) => {
                    Health::Idle
                }
                Some(Health::Idle) if row.rollout.is_none() => Health::Idle,
                _ => Health::Updating,
            },
        }
    }
}
