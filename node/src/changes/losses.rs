//! Finds what a change takes from the clusters, by the states before and after it. Deploys, manifests and commits all ask here.
//!
//! The files do not count, because a mistyped selector stops as much as a deleted manifest. The work is linear in the
//! clusters that the change touches.

mod holdings;

pub(super) use holdings::{Loss, Thing};

use holdings::{Fleet, Holdings};
use manifest::deploy::compose::stopped_services;
use model::{
    Key, Maintenance, Name, ObjectKind, ObjectSpec, State, TaskOwner, Timestamp, VolumeId,
};
use std::collections::{BTreeMap, BTreeSet};

/// The clusters that lose each thing.
pub(super) type Losses = BTreeMap<(Thing, Loss), BTreeSet<Name>>;

/// A tenant before and after a change.
#[derive(Clone, Copy)]
pub(super) struct Comparison<'a> {
    pub(super) tenant: &'a Name,
    pub(super) before: &'a State,
    pub(super) after: &'a State,
}

/// The result of a comparison.
#[derive(Default)]
pub(super) struct Found {
    pub(super) losses: Losses,
    /// The clusters on which each deployment has nothing afterwards.
    pub(super) left: BTreeMap<Name, BTreeSet<Name>>,
    /// The clusters that have changed themselves, or whose hosts have.
    pub(super) changed_clusters: Vec<Name>,
}

/// The part of a fleet in which a change can remove something.
#[derive(Default)]
struct Touched {
    /// The clusters, each with whether it or one of its hosts has changed.
    clusters: BTreeMap<Name, bool>,
    /// The deployments, tasks and databases to look at on the other clusters.
    names: BTreeSet<Name>,
}

/// A volume in words.
pub(super) fn volume_name(id: &VolumeId) -> String {
    match (id, id.host_folder()) {
        (VolumeId::Named(name), _) => name.to_string(),
        (VolumeId::OfJob { application, path, .. }, folder) => {
            format!("{} in {application}", folder.unwrap_or(path))
        }
    }
}

impl Thing {
    /// The deployment of an application, or the owner of a volume.
    pub(super) fn owner(&self) -> Option<&Name> {
        match self {
            Self::Application { deployment: owner, .. } | Self::Volume { owner, .. } => Some(owner),
            _ => None,
        }
    }
}

fn has_applications(holdings: &Holdings<'_>, name: &Name) -> bool {
    let mut things = holdings.keys();
    things.any(|thing| matches!(thing, Thing::Application { deployment, .. } if deployment == name))
}

/// Whether a tenant has a freeze, which may be over or yet to begin.
pub(super) fn has_freeze(state: &State, tenant: &Name) -> bool {
    let mut windows = state.objects_of(tenant, ObjectKind::Window);
    windows.any(|row| matches!(&row.spec, ObjectSpec::Window(window) if window.freeze))
}

/// The clusters of a tenant that a freeze covers at one moment.
pub(super) struct Freezes<'a> {
    state: &'a State,
    tenant: &'a Name,
    windows: Maintenance<'a>,
}

impl<'a> Freezes<'a> {
    pub(super) fn new(state: &'a State, tenant: &'a Name, now: Timestamp) -> Self {
        Self { state, tenant, windows: Maintenance::new(state, tenant, now) }
    }

    /// Whether a deployment runs on a cluster that is frozen.
    pub(super) fn protect(&self, deployment: &Name, cluster: &Name) -> bool {
        let Self { state, tenant, windows } = self;
        let row = state.deployment(tenant, deployment).filter(|row| row.meta.deletion.is_none());
        let mut hosts =
            state.cluster(tenant, cluster).into_iter().flat_map(|row| &row.spec.members);
        row.is_some_and(|row| !row.spec.is_stopped_on(cluster))
            && hosts.any(|host| windows.is_frozen(host))
    }
}

impl Comparison<'_> {
    /// The frozen clusters on which each deployment stops jobs at once. What an update removes waits for the freeze to end.
    pub(super) fn stops_in_freeze(self, found: &Found) -> BTreeMap<Name, BTreeSet<Name>> {
        let Self { tenant, before, after } = self;
        let freezes = Freezes::new(before, tenant, after.globals.time);
        let mut stops = BTreeMap::<Name, BTreeSet<Name>>::new();
        for ((thing, loss), clusters) in &found.losses {
            let Thing::Application { deployment, .. } = thing else { continue };
            let [was, is] = [before, after]
                .map(|state| state.deployment(tenant, deployment).map(|row| row.workload_revision));
            let left = found.left.get(deployment);
            let is_immediate = |cluster: &Name| match loss {
                Loss::Stopped | Loss::Interrupted => true,
                Loss::Removed => was == is || left.is_some_and(|left| left.contains(cluster)),
                Loss::Displaced => false,
            };
            for cluster in clusters {
                if is_immediate(cluster) && freezes.protect(deployment, cluster) {
                    stops.entry(deployment.clone()).or_default().insert(cluster.clone());
                }
            }
        }
        stops
    }

    /// `keys` are those of the changed rows.
    pub(super) fn find(self, keys: &[&Key]) -> Found {
        let Self { tenant, before, after } = self;
        let (was, is) = (Fleet::new(before, before, tenant), Fleet::new(after, before, tenant));
        let (touched, mut found) = (self.touched(keys), Found::default());
        let early = [was.without_updates(), is.without_updates()];
        let has_routes = keys.iter().any(|key| matches!(key, Key::Object(_, ObjectKind::Route, _)));
        let mut scaled_to_zero = BTreeMap::new();
        for (cluster, has_changed) in &touched.clusters {
            found.changed_clusters.extend(has_changed.then(|| cluster.clone()));
            let only = (!has_changed).then_some(&touched.names);
            let (had, has) = (was.holdings(cluster, only), is.holdings(cluster, only));
            let was_idle = had.keys().all(|thing| matches!(thing, Thing::Host(_)));
            // Labels and routes change at once, also where the update that goes with them comes later.
            let meanwhile = (*has_changed || has_routes)
                .then(|| early.each_ref().map(|fleet| fleet.holdings(cluster, only)));
            let interruption = |thing: &Thing| {
                let [had, has] = meanwhile.as_ref()?;
                let serves = matches!(thing, Thing::Application { .. } | Thing::Route { .. });
                had.get(thing)?.loss(has.get(thing)).and(serves.then_some(Loss::Interrupted))
            };
            for (thing, presence) in had.into_iter().filter(|_| !was_idle) {
                let loss = presence.loss(has.get(&thing)).or_else(|| interruption(&thing));
                let Some(loss) = loss else { continue };
                // The volume of a task has no applications.
                let owner = thing.owner().filter(|_| !presence.applications.is_empty());
                if let Some(owner) = owner.filter(|_| loss == Loss::Removed) {
                    let stopped = scaled_to_zero
                        .entry(owner.clone())
                        .or_insert_with(|| self.scaled_to_zero(owner));
                    let mut users = presence.applications.iter();
                    if !has_applications(&has, owner) {
                        found.left.entry(owner.clone()).or_default().insert(cluster.clone());
                    } else if users.all(|name| stopped.contains(name.as_str())) {
                        continue;
                    }
                }
                found.losses.entry((thing, loss)).or_default().insert(cluster.clone());
            }
        }
        found
    }

    /// The services that are still in a deployment's file afterwards, with `scale: 0`.
    fn scaled_to_zero(self, deployment: &Name) -> BTreeSet<String> {
        let row = self.after.deployment(self.tenant, deployment);
        let package = row.and_then(|row| self.after.package_of(self.tenant, &row.spec));
        package.map(stopped_services).unwrap_or_default()
    }

    fn touched(self, keys: &[&Key]) -> Touched {
        let Self { tenant, before, after } = self;
        let (mut touched, mut deployments) = (Touched::default(), BTreeSet::new());
        for key in keys {
            match key {
                Key::Cluster(_, cluster) => _ = touched.clusters.insert(cluster.clone(), true),
                Key::Host(_, host) => {
                    let cluster = before.cluster_of(tenant, host);
                    touched.clusters.extend(cluster.map(|cluster| (cluster.clone(), true)));
                }
                Key::Deployment(_, name) | Key::DeploymentCluster(_, name, _) => {
                    deployments.insert(name.clone());
                }
                Key::Object(_, ObjectKind::Route, name) => {
                    for state in [before, after] {
                        if let Some(ObjectSpec::Route(route)) =
                            state.object(tenant, ObjectKind::Route, name)
                        {
                            deployments.insert(route.deployment.clone());
                        }
                    }
                }
                Key::Object(_, kind, name) => {
                    let Some(owner) = TaskOwner::of(*kind, name) else { continue };
                    touched.names.insert(name.clone());
                    for (key, _) in before.targets_of(tenant, &owner, None) {
                        touched.clusters.entry(key.cluster.clone()).or_default();
                    }
                }
                _ => {}
            }
        }
        for name in &deployments {
            for ((.., cluster), _) in before.deployment_clusters_of(tenant, name) {
                touched.clusters.entry(cluster.clone()).or_default();
            }
        }
        touched.names.extend(before.with_providers(tenant, deployments));
        touched
    }
}
