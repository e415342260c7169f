//! The things that a cluster has once all updates have reached it.
//!
//! They follow from specs and labels only. So a cluster that is away counts like any other, and jobs that come and go
//! change nothing.

use model::{
    Cluster, DatabaseServer, Deployment, DriverKind, JobKey, Name, ObjectKind, ObjectSpec,
    ReplicaMode, Revision, RolloutPhase, Route, Slot, State, Task, VolumeId, Workload,
};
use std::collections::{BTreeMap, BTreeSet};

/// Something that a cluster can lose.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::changes) enum Thing {
    Application {
        deployment: Name,
        name: Name,
        is_chart: bool,
    },
    /// A volume of a deployment or a task. Unnamed ones have the first slot.
    Volume {
        owner: Name,
        id: VolumeId,
    },
    /// The requests that a route answers, whatever its name is.
    Route {
        host: String,
        path: String,
    },
    Schedule(Name),
    /// A one-time task. It follows from its targets, so no holdings have it.
    Run(Name),
    /// Another server would begin without the data.
    Database {
        name: Name,
        server: String,
    },
    /// A member. It is lost only by a cluster that has applications.
    Host(Name),
}

/// The way in which a thing is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::changes) enum Loss {
    Removed,
    Stopped,
    /// It is still wanted, but hosts that it needs do not fit any more.
    Displaced,
    /// It comes back with an update, which may take days to get there, or fail.
    Interrupted,
}

/// How a cluster has a thing.
#[derive(Debug, Default)]
pub(super) struct Presence<'a> {
    is_stopped: bool,
    /// The members that fit it.
    hosts: BTreeSet<&'a Name>,
    /// Whether one of these cannot take over from another.
    needs_each: bool,
    /// The application itself, or those that mount a volume.
    pub(super) applications: Vec<&'a Name>,
}

impl Presence<'_> {
    /// The loss on the way to a later presence.
    pub(super) fn loss(&self, later: Option<&Presence<'_>>) -> Option<Loss> {
        let Some(later) = later else { return Some(Loss::Removed) };
        if later.is_stopped && !self.is_stopped {
            return Some(Loss::Stopped);
        }
        let is_displaced = if self.needs_each {
            self.hosts.iter().any(|host| !later.hosts.contains(*host))
        } else {
            later.hosts.is_empty() && !self.hosts.is_empty()
        };
        is_displaced.then_some(Loss::Displaced)
    }
}

pub(super) type Holdings<'a> = BTreeMap<Thing, Presence<'a>>;

/// A tenant before or after a change.
pub(super) struct Fleet<'a> {
    state: &'a State,
    /// The state before the change.
    before: &'a State,
    tenant: &'a Name,
    /// By their deployments.
    routes: BTreeMap<&'a Name, Vec<&'a Route>>,
    /// Whether updates count as having reached all clusters.
    is_updated: bool,
}

impl<'a> Fleet<'a> {
    pub(super) fn new(state: &'a State, before: &'a State, tenant: &'a Name) -> Self {
        let mut routes = BTreeMap::<_, Vec<_>>::new();
        for (_, route) in state.routes(tenant) {
            routes.entry(&route.deployment).or_default().push(route);
        }
        Self { state, before, tenant, routes, is_updated: true }
    }

    /// The same tenant, but each cluster has the specs that it runs at this moment.
    pub(super) fn without_updates(&self) -> Self {
        Self { routes: self.routes.clone(), is_updated: false, ..*self }
    }

    /// The holdings of a cluster; with `only`, those of the deployments, tasks and databases with these names.
    pub(super) fn holdings(&self, cluster: &Name, only: Option<&BTreeSet<Name>>) -> Holdings<'a> {
        let (state, tenant, mut found) = (self.state, self.tenant, Holdings::new());
        let cluster = state.cluster(tenant, cluster).filter(|row| row.meta.deletion.is_none());
        let Some(cluster) = cluster else { return found };
        let counts = |name: &Name| only.is_none_or(|only| only.contains(name));
        for (name, (row, revision)) in self.deployments(cluster) {
            if counts(name) {
                self.add_deployment(&mut found, cluster, row, revision);
            }
        }
        let owners = [ObjectKind::Task, ObjectKind::Database].into_iter();
        let owners = owners.flat_map(|kind| state.objects_of(tenant, kind));
        for row in owners.filter(|row| counts(&row.meta.name)) {
            let name = &row.meta.name;
            match &row.spec {
                ObjectSpec::Task(task) => add_task(&mut found, cluster, name, task),
                ObjectSpec::Database(database)
                    if database.targets.includes(&cluster.meta.name, cluster) =>
                {
                    let server = match &database.server {
                        DatabaseServer::Application { deployment, application, .. } => {
                            format!("{deployment}/{application}")
                        }
                        DatabaseServer::Address { host, port } => format!("{host}:{port}"),
                    };
                    found.insert(
                        Thing::Database { name: name.clone(), server },
                        Presence::default(),
                    );
                }
                _ => {}
            }
        }
        let members = cluster.spec.members.iter().filter(|_| only.is_none());
        found.extend(members.map(|host| (Thing::Host(host.clone()), Presence::default())));
        found
    }

    /// The deployments that stay on a cluster, each with the revision of its workloads. A provider is still a target while
    /// the jobs of its last user stop, so it counts only if one that stays requires it.
    fn deployments(&self, cluster: &'a Cluster) -> BTreeMap<&'a Name, (&'a Deployment, Revision)> {
        let (state, tenant, here) = (self.state, self.tenant, &cluster.meta.name);
        let mut open: Vec<_> = state
            .deployments_on(tenant, here)
            .filter_map(|name| self.targeting(name, here))
            .filter(|(row, _)| row.spec.targets.includes(here, cluster))
            .collect();
        let mut found = BTreeMap::new();
        while let Some((row, revision)) = open.pop() {
            if found.insert(&row.meta.name, (row, revision)).is_none() {
                let required = state.requirements_on((tenant, row), revision, cluster);
                let providers = required.filter_map(|own| row.links.providers.get(&own.package));
                open.extend(providers.filter_map(|name| self.targeting(name, here)));
            }
        }
        found
    }

    /// A deployment that goes to a cluster, with the revision that it will have there. A halted update reaches no further
    /// cluster, unless the change replaces it.
    fn targeting(&self, name: &Name, cluster: &Name) -> Option<(&'a Deployment, Revision)> {
        let (state, tenant) = (self.state, self.tenant);
        let row = state.deployment(tenant, name).filter(|row| row.meta.deletion.is_none())?;
        let at = (tenant.clone(), name.clone(), cluster.clone());
        let part = state.deployment_clusters.get(&at).filter(|part| part.targeted)?;
        let phase = row.rollout.as_ref().map(|rollout| rollout.phase);
        let had = self.before.deployment(tenant, name).map(|was| was.workload_revision);
        let stays_halted = matches!(phase, Some(RolloutPhase::Held | RolloutPhase::Paused))
            && had == Some(row.workload_revision);
        let is_reached = self.is_updated && !stays_halted && !row.is_pinned(part);
        Some((row, if is_reached { row.workload_revision } else { row.revision_on(part) }))
    }

    fn add_deployment(
        &self,
        found: &mut Holdings<'a>,
        cluster: &'a Cluster,
        row: &Deployment,
        revision: Revision,
    ) {
        let (state, tenant, deployment) = (self.state, self.tenant, &row.meta.name);
        let spec = row.spec_at(revision).1;
        for ((.., name), workload) in state.workloads_of(tenant, deployment, revision) {
            if !spec.runs_on(workload.process.lead(name), cluster) {
                continue;
            }
            let job = JobKey {
                tenant: tenant.clone(),
                deployment: deployment.clone(),
                cluster: cluster.meta.name.clone(),
                application: name.clone(),
                slot: Slot::Partition(0),
            };
            let volumes = state.volumes_of_job(&job, workload).into_iter();
            for id in volumes.filter(|id| !id.is_data_folder() && id.claim().is_none()) {
                let volume = Thing::Volume { owner: deployment.clone(), id };
                found.entry(volume).or_default().applications.push(name);
            }
            let answers = |route: &Route| {
                route.application() == name
                    && workload.serving.ports.contains_key(&route.port)
                    && workload.process.is_routable(&route.port)
            };
            for route in self.routes.get(deployment).into_iter().flatten() {
                if answers(route) {
                    let (host, path) = (route.host.clone(), route.path.clone());
                    found.insert(Thing::Route { host, path }, Presence::default());
                }
            }
            let is_chart = workload.driver == DriverKind::Helm;
            let presence = Presence {
                is_stopped: row.spec.is_stopped_on(&job.cluster),
                hosts: cluster
                    .spec
                    .members
                    .iter()
                    .filter(|host| self.fits(workload, host))
                    .collect(),
                needs_each: is_chart || workload.serving.copies == ReplicaMode::EveryHost,
                applications: vec![name],
            };
            let JobKey { deployment, application: name, .. } = job;
            found.insert(Thing::Application { deployment, name, is_chart }, presence);
        }
    }

    /// Whether a host has the zone and the labels that a workload asks for.
    fn fits(&self, workload: &Workload, host: &Name) -> bool {
        self.state.host(self.tenant, host).is_some_and(|host| {
            let in_zone = host.zone.as_ref().is_some_and(|zone| workload.zones.contains(zone));
            (in_zone || workload.zones.is_empty()) && workload.process.missing_label(host).is_none()
        })
    }
}

fn add_task<'a>(found: &mut Holdings<'a>, cluster: &'a Cluster, name: &Name, task: &Task) {
    let members = cluster.spec.members.iter();
    let hosts: BTreeSet<&Name> =
        members.filter(|host| task.hosts.is_empty() || task.hosts.contains(*host)).collect();
    let is_target =
        task.targets.as_ref().is_none_or(|targets| targets.includes(&cluster.meta.name, cluster));
    if !is_target || hosts.is_empty() && !task.hosts.is_empty() {
        return;
    }
    let own = task.process.volumes.iter().filter(|_| task.volumes_from.is_none());
    for id in own.filter_map(|volume| volume.name.0.clone().map(VolumeId::Named)) {
        found.insert(Thing::Volume { owner: name.clone(), id }, Presence::default());
    }
    if let Some(schedule) = &task.schedule {
        let needs_each = task.every_host || !task.hosts.is_empty();
        let presence = Presence {
            is_stopped: schedule.suspended,
            hosts,
            needs_each,
            applications: Vec::new(),
        };
        found.insert(Thing::Schedule(name.clone()), presence);
    }
}
