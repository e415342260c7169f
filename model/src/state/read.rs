//! Queries on the state.

use crate::{
    Assignment, Cluster, Deployment, DeploymentCluster, DueItem, Host, HostState, Job, JobKey,
    Name, ReportNumber, Resources, Revision, ScheduledState, Slot, State, Timestamp, Uid, Workload,
    deployment::restart::with_restart,
    job::first_key,
    job::resolve::resolved,
    state::index::{DeploymentClusterKey, WorkloadKey},
};
use std::{
    ops::Bound::{Included, Unbounded},
    sync::Arc,
};

/// The order for one copy, as the agent of its host gets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Order {
    /// The job.
    pub key: JobKey,
    /// Fencing token: the agent rejects the order when it has seen a newer one for the job.
    pub assignment: Assignment,
    /// Whether to run or stop, the workload, and the revision of the order.
    pub scheduled: ScheduledState,
    /// Whether the job's data stayed on another host.
    pub data_elsewhere: bool,
    /// The uid of the deployment, so that a deployment created again under the same name does not
    /// get old data; `None` from older control nodes.
    pub deployment: Option<Uid>,
    /// The rules for its updates. They can change without a new revision of the order.
    pub rules: crate::UpdateRules,
}

/// The lowest name in order.
fn first_name() -> Name {
    Name::first()
}

impl State {
    /// The deployments of a tenant.
    pub fn deployments_of(&self, tenant: &Name) -> impl Iterator<Item = &Deployment> {
        let all = self.deployments.range((tenant.clone(), Name::first())..);
        all.take_while(move |((of, _), _)| of == tenant).map(|(_, row)| row)
    }

    /// A host.
    pub fn host(&self, tenant: &Name, host: &Name) -> Option<&Host> {
        self.hosts.get(&(tenant.clone(), host.clone()))
    }

    /// A cluster.
    pub fn cluster(&self, tenant: &Name, cluster: &Name) -> Option<&Cluster> {
        self.clusters.get(&(tenant.clone(), cluster.clone()))
    }

    /// A deployment.
    pub fn deployment(&self, tenant: &Name, deployment: &Name) -> Option<&Deployment> {
        self.deployments.get(&(tenant.clone(), deployment.clone()))
    }

    /// The cluster a host is in.
    pub fn cluster_of(&self, tenant: &Name, host: &Name) -> Option<&Name> {
        self.index.cluster_of.get(&(tenant.clone(), host.clone()))
    }

    /// Reserved resources of a host.
    pub fn usage(&self, tenant: &Name, host: &Name) -> Resources {
        let at = (tenant.clone(), host.clone());
        self.index.usage.get(&at).copied().unwrap_or_default()
    }

    /// [`State::usage`] of all hosts of a tenant that have jobs, in the order of their names.
    pub fn usage_by_host(
        &self,
        tenant: &Name,
    ) -> impl Iterator<Item = (&Name, Resources)> + use<'_> {
        let (all, tenant) =
            (self.index.usage.range((tenant.clone(), first_name())..), tenant.clone());
        all.take_while(move |((own, _), _)| *own == tenant).map(|((_, host), usage)| (host, *usage))
    }

    /// Number of jobs with a copy on a host.
    pub fn number_of_jobs_on(&self, tenant: &Name, host: &Name) -> u64 {
        let jobs = self.index.jobs_by_host.get(&(tenant.clone(), host.clone()));
        jobs.map_or(0, |jobs| jobs.len() as u64)
    }

    /// Jobs with a placement on a host, in key order.
    pub fn jobs_on(
        &self,
        tenant: &Name,
        host: &Name,
    ) -> impl Iterator<Item = (&JobKey, &Job)> + use<'_> {
        let keys = self.index.jobs_by_host.get(&(tenant.clone(), host.clone()));
        keys.into_iter()
            .flatten()
            .filter_map(|key| self.jobs.get(key).map(|job| (key.as_ref(), job)))
    }

    /// Jobs of a deployment, in key order.
    pub fn jobs_of(
        &self,
        tenant: &Name,
        deployment: &Name,
    ) -> impl Iterator<Item = (&JobKey, &Job)> + use<'_> {
        let start = JobKey {
            tenant: tenant.clone(),
            deployment: deployment.clone(),
            cluster: first_name(),
            application: first_name(),
            slot: Slot::Partition(0),
        };
        let (tenant, deployment) = (tenant.clone(), deployment.clone());
        self.jobs
            .range(start..)
            .take_while(move |(key, _)| key.tenant == tenant && key.deployment == deployment)
    }

    /// Jobs of a deployment on one cluster, in key order.
    pub fn jobs_of_deployment_cluster(
        &self,
        tenant: &Name,
        deployment: &Name,
        cluster: &Name,
    ) -> impl Iterator<Item = (&JobKey, &Job)> + use<'_> {
        let start = JobKey {
            tenant: tenant.clone(),
            deployment: deployment.clone(),
            cluster: cluster.clone(),
            application: first_name(),
            slot: Slot::Partition(0),
        };
        let (tenant, deployment) = (tenant.clone(), deployment.clone());
        let cluster = cluster.clone();
        self.jobs.range(start..).take_while(move |(key, _)| {
            key.tenant == tenant && key.deployment == deployment && key.cluster == cluster
        })
    }

    /// Deployments on a cluster, in order.
    pub fn deployments_on(
        &self,
        tenant: &Name,
        cluster: &Name,
    ) -> impl Iterator<Item = &Name> + use<'_> {
        let (tenant, cluster) = (tenant.clone(), cluster.clone());
        let start = (tenant.clone(), cluster.clone(), first_name());
        self.index
            .parts_by_cluster
            .range((Included(start), Unbounded))
            .take_while(move |(t, c, _)| *t == tenant && *c == cluster)
            .map(|(_, _, deployment)| deployment)
    }

    /// Jobs on a cluster, of all deployments, in key order.
    pub fn jobs_in(
        &self,
        tenant: &Name,
        cluster: &Name,
    ) -> impl Iterator<Item = (&JobKey, &Job)> + use<'_> {
        let (tenant, cluster) = (tenant.clone(), cluster.clone());
        let deployments: Vec<Name> = self.deployments_on(&tenant, &cluster).cloned().collect();
        deployments.into_iter().flat_map(move |deployment| {
            self.jobs_of_deployment_cluster(&tenant, &deployment, &cluster)
        })
    }

    /// A deployment on one cluster, with its key.
    pub(crate) fn part(
        &self,
        tenant: &Name,
        deployment: &Name,
        cluster: &Name,
    ) -> Option<(&DeploymentClusterKey, &DeploymentCluster)> {
        let at = (tenant.clone(), deployment.clone(), cluster.clone());
        self.deployment_clusters.own(&at).map(|(at, part)| (&**at, &**part))
    }

    /// The clusters of a deployment, in order.
    pub fn deployment_clusters_of(
        &self,
        tenant: &Name,
        deployment: &Name,
    ) -> impl Iterator<Item = (&DeploymentClusterKey, &DeploymentCluster)> + use<'_> {
        let start = (tenant.clone(), deployment.clone(), first_name());
        let (tenant, deployment) = (tenant.clone(), deployment.clone());
        self.deployment_clusters
            .range(start..)
            .take_while(move |((t, d, _), _)| *t == tenant && *d == deployment)
    }

    /// Workloads of a deployment under the spec of a workload revision, in order of applications.
    pub fn workloads_of(
        &self,
        tenant: &Name,
        deployment: &Name,
        revision: Revision,
    ) -> impl Iterator<Item = (&WorkloadKey, &Arc<Workload>)> + use<'_> {
        let start = (tenant.clone(), deployment.clone(), revision, first_name());
        let (tenant, deployment) = (tenant.clone(), deployment.clone());
        self.index
            .workloads
            .range((Included(start), Unbounded))
            .take_while(move |((t, d, r, _), _)| *t == tenant && *d == deployment && *r == revision)
    }

    /// The tenant's earliest deadline: the next time at which `AdvanceTime` has an effect.
    pub fn next_due(&self, tenant: &Name) -> Option<Timestamp> {
        let start = (tenant.clone(), Timestamp::default(), DueItem::Job(first_key()));
        let (of, at, _) = self.index.due.range((Included(start), Unbounded)).next()?;
        (of == tenant).then_some(*at)
    }

    /// Deadlines of a tenant up to `time`, earliest first.
    pub(crate) fn due_by(
        &self,
        tenant: &Name,
        time: Timestamp,
    ) -> impl Iterator<Item = &DueItem> + use<'_> {
        let start = (tenant.clone(), Timestamp::default(), DueItem::Job(first_key()));
        let tenant = tenant.clone();
        self.index
            .due
            .range((Included(start), Unbounded))
            .take_while(move |(of, at, _)| *of == tenant && *at <= time)
            .map(|(_, _, due)| due)
    }

    /// The number of a host's next report in its newest session, for callers that speak for a host
    /// without counting its reports.
    pub fn next_report(&self, tenant: &Name, host: &Name) -> ReportNumber {
        let session = self.host(tenant, host).map_or(0, |row| row.contact.session());
        let session = u32::try_from(session).unwrap_or(u32::MAX);
        let copies = self.jobs_on(tenant, host).flat_map(|(_, job)| &job.placements);
        let said =
            copies.filter(|copy| copy.host == *host).filter_map(|copy| copy.current.as_ref());
        let said = said.filter(|current| current.number.session == session);
        let last = said.map(|current| current.number.item).max().unwrap_or(0);
        ReportNumber { session, item: last.saturating_add(1) }
    }

    /// All orders of a host, in key order. The agent stops every other job, except for [`State::kept_copies`]. Empty for a
    /// distrusted or unknown host.
    pub fn orders(&self, tenant: &Name, host: &Name) -> Vec<Order> {
        let trusted = |row: &&Host| match row.state {
            HostState::Registered | HostState::Onboarded => true,
            HostState::Untrusted => false,
        };
        if self.host(tenant, host).filter(trusted).is_none() {
            return Vec::new();
        }
        let mut rules = crate::job::rules::RulesReader::default();
        let order = |(key, job): (&JobKey, &Job)| {
            let placement = job.placements.iter().find(|placement| placement.host == *host)?;
            if self.is_kept(key, host) {
                return None;
            }
            let scheduled = self.for_host(key, placement, self.order_in_force(key, placement)?);
            Some(Order {
                key: key.clone(),
                assignment: placement.assignment,
                scheduled,
                rules: rules.read(self, (key, job), placement),
                data_elsewhere: job.data_on.as_ref().is_some_and(|other| other != host),
                deployment: self.deployment(tenant, &key.deployment).map(|row| row.meta.uid),
            })
        };
        self.jobs_on(tenant, host).filter_map(order).collect()
    }

    /// An order of a copy as its host gets it.
    pub(crate) fn for_host(
        &self,
        key: &JobKey,
        copy: &crate::Placement,
        order: &ScheduledState,
    ) -> ScheduledState {
        let scheduled = resolved(self, key, (&copy.host, self.kept_for_job(key)), order);
        let mut scheduled = with_restart(scheduled, copy);
        // The rules have it instead, so that the previous release can still read the agent's state.
        if let Some(plain) = scheduled.workload.serving.without_start_period() {
            Arc::make_mut(&mut scheduled.workload).serving.0 = plain;
        }
        if scheduled.workload.process.container.needs_packing() {
            Arc::make_mut(&mut scheduled.workload).process.container.pack_for_host();
        }
        if let number @ 1.. = *copy.first_partitions {
            Arc::make_mut(&mut scheduled.workload).num_partitions = number;
        }
        scheduled
    }
}
