//! The applications of one deployment, with their health on its clusters.

use super::{FleetView, health::tally};
use api::v1::{self, Health};
use model::{Deployment, DeploymentCluster, Name, Protocol, Revision, Volume, Workload};
use std::collections::{BTreeMap, BTreeSet};

type Workloads<'a> = BTreeMap<&'a Name, &'a Workload>;

impl<'a> FleetView<'a> {
    pub(crate) fn services(self, row: &'a Deployment) -> Vec<v1::ServiceReport> {
        let workloads = |revision| {
            let all = self.state.workloads_of(self.tenant, &row.meta.name, revision);
            Workloads::from_iter(all.map(|(key, workload)| (&key.3, &**workload)))
        };
        let specs: BTreeMap<Revision, _> =
            row.specs().map(|(at, ..)| (at, workloads(at))).collect();
        let newest = workloads(row.workload_revision);
        let is_same = |(name, earlier): (&&Name, &&Workload)| {
            newest.get(name).is_some_and(|new| new.runs_like(earlier))
        };
        let current = BTreeSet::from_iter(specs.iter().flat_map(|(revision, all)| {
            all.iter().filter(|entry| is_same(*entry)).map(move |(name, _)| (*revision, *name))
        }));
        // For each application: its health on each cluster, and the number of those that run another form of it.
        let mut found = BTreeMap::<_, (Vec<_>, usize)>::new();
        let parts = self.state.deployment_clusters_of(self.tenant, &row.meta.name);
        for ((.., cluster), part) in parts.filter(|(_, part)| part.targeted) {
            let revision = row.revision_on(part);
            let Some(workloads) = specs.get(&revision) else { continue };
            for (name, health, reported) in self.services_on(row, (cluster, part), workloads) {
                let (all, outdated) = found.entry(name).or_default();
                all.push(health);
                *outdated += usize::from(!current.contains(&(reported.unwrap_or(revision), name)));
            }
        }
        let package = self.state.package_of(self.tenant, &row.spec);
        let names = package.map(manifest::deploy::compose::image_names).unwrap_or_default();
        let report = |(name, workload): (&&Name, &&Workload)| {
            let (clusters, outdated) = found.get(name).cloned().unwrap_or_default();
            let stored = || {
                manifest::history::deployed_name(
                    (self.state, self.tenant),
                    package?,
                    name,
                    workload.image,
                )
            };
            let image = names.get(name.as_str()).cloned().or_else(stored);
            let before = workload.process.depends_on.keys().chain(&*workload.process.after);
            v1::ServiceReport {
                name: name.to_string(),
                image: image.unwrap_or_else(|| workload.image.to_string()),
                ports: ports(workload),
                volumes: workload.process.volumes.iter().map(volume).collect(),
                depends_on: BTreeSet::from_iter(before).iter().map(ToString::to_string).collect(),
                clusters: tally(clusters),
                outdated_clusters: super::small(outdated),
            }
        };
        newest.iter().map(report).collect()
    }

    /// The health of each application, and the oldest spec that its hosts have reported. Reads the jobs
    /// only of a cluster that is not healthy as a whole.
    fn services_on(
        self,
        row: &'a Deployment,
        (cluster, part): (&Name, &DeploymentCluster),
        workloads: &Workloads<'a>,
    ) -> Vec<(&'a Name, Health, Option<Revision>)> {
        let name = &row.meta.name;
        let whole = self.of_part(name, cluster, part);
        let spec = row.spec_at(row.revision_on(part)).1;
        let place = self.state.cluster(self.tenant, cluster);
        let wanted = workloads.iter().filter(|(application, workload)| {
            workload.num_partitions > 0
                && place.is_some_and(|place| spec.runs_on(application, place))
        });
        let (mut worst, mut reported) = (BTreeMap::new(), BTreeMap::new());
        if !matches!(whole, Health::Healthy | Health::Idle) {
            let jobs = self.state.jobs_of_deployment_cluster(self.tenant, name, cluster);
            for (key, job) in jobs.filter(|(_, job)| job.active) {
                // A job that has no host because all are away has not failed.
                let health = if whole == Health::Lost { whole } else { self.of_job(key, job) };
                let known = worst.entry(&key.application).or_insert(health);
                *known = health.min(*known);
                let report = job.placements.last().and_then(|copy| copy.current.as_ref());
                if let Some(revision) = report.map(|report| report.spec_revision) {
                    let oldest = reported.entry(&key.application).or_insert(revision);
                    *oldest = revision.min(*oldest);
                }
            }
        }
        let of =
            |name| (name, worst.get(name).copied().unwrap_or(whole), reported.get(name).copied());
        wanted.map(|(application, _)| of(*application)).collect()
    }
}

fn ports(workload: &Workload) -> Vec<String> {
    let port = |(name, number): (&Name, &Option<u16>)| {
        let outside = number.map_or("auto".to_owned(), |number| number.to_string());
        let network = workload.process.network.as_ref();
        let Some(published) = network.and_then(|network| network.publish.get(name)) else {
            return outside;
        };
        let outside = if *published.cluster_only { "cluster".to_owned() } else { outside };
        let address = Some(published.address.clone()).filter(|address| !address.is_empty());
        let inside = (published.target > 0).then(|| published.target.to_string());
        let parts = Vec::from_iter(address.into_iter().chain([outside]).chain(inside));
        parts.join(":") + if published.protocol == Protocol::Udp { "/udp" } else { "" }
    };
    workload.serving.ports.iter().map(port).collect()
}

fn volume(volume: &Volume) -> String {
    let Volume { path, host_path, .. } = volume;
    match (&*volume.name, *volume.content) {
        (Some(name), _) => format!("{name}:{path}"),
        (None, Some(_)) => format!("shipped:{path}"),
        (None, None) if host_path.is_empty() => path.clone(),
        (None, None) => format!("{host_path}:{path}"),
    }
}
