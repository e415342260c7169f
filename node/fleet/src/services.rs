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
        // The health on each cluster, by application and by the spec that the cluster should run.
        let mut found = BTreeMap::<_, BTreeMap<_, Vec<_>>>::new();
        let parts = self.state.deployment_clusters_of(self.tenant, &row.meta.name);
        for ((.., cluster), part) in parts.filter(|(_, part)| part.targeted) {
            let revision = row.revision_on(part);
            let Some(workloads) = specs.get(&revision) else { continue };
            for (name, health) in self.services_on(row, (cluster, part), workloads) {
                found.entry(name).or_default().entry(revision).or_default().push(health);
            }
        }
        let package = self.state.package_of(self.tenant, &row.spec);
        let names = package.map(manifest::deploy::compose::image_names).unwrap_or_default();
        let report = |(name, workload): (&&Name, &&Workload)| {
            let by_spec = found.get(name).into_iter().flatten();
            let is_outdated = |revision| {
                let earlier = specs.get(revision).and_then(|all| all.get(name));
                earlier.is_none_or(|earlier| !earlier.runs_like(workload))
            };
            let outdated = by_spec.clone().filter(|(revision, _)| is_outdated(*revision));
            let stored = || manifest::history::stored_name(self.state, self.tenant, workload.image);
            let image = names.get(name.as_str()).cloned().or_else(stored);
            let before = workload.process.depends_on.keys().chain(&*workload.process.after);
            v1::ServiceReport {
                name: name.to_string(),
                image: image.unwrap_or_else(|| workload.image.to_string()),
                ports: ports(workload),
                volumes: workload.process.volumes.iter().map(volume).collect(),
                depends_on: BTreeSet::from_iter(before).iter().map(ToString::to_string).collect(),
                clusters: tally(by_spec.flat_map(|(_, all)| all.iter().copied())),
                outdated_clusters: super::small(outdated.map(|(_, all)| all.len()).sum()),
            }
        };
        newest.iter().map(report).collect()
    }

    /// Reads the jobs only of a cluster that is not healthy as a whole.
    fn services_on(
        self,
        row: &'a Deployment,
        (cluster, part): (&Name, &DeploymentCluster),
        workloads: &Workloads<'a>,
    ) -> Vec<(&'a Name, Health)> {
        let name = &row.meta.name;
        let whole = self.of_part(name, cluster, part);
        let spec = row.spec_at(row.revision_on(part)).1;
        let place = self.state.cluster(self.tenant, cluster);
        let wanted = workloads.iter().filter(|(application, workload)| {
            workload.num_partitions > 0
                && place.is_some_and(|place| spec.runs_on(application, place))
        });
        let mut worst = BTreeMap::new();
        if !matches!(whole, Health::Healthy | Health::Lost | Health::Idle) {
            let jobs = self.state.jobs_of_deployment_cluster(self.tenant, name, cluster);
            for (key, job) in jobs.filter(|(_, job)| job.active) {
                let health = self.of_job(key, job);
                let known = worst.entry(&key.application).or_insert(health);
                *known = health.min(*known);
            }
        }
        let of = |application| worst.get(application).copied().unwrap_or(whole);
        wanted.map(|(application, _)| (*application, of(application))).collect()
    }
}

fn ports(workload: &Workload) -> Vec<String> {
    let port = |(name, number): (&Name, &Option<u16>)| {
        let outside = number.map_or("auto".to_owned(), |number| number.to_string());
        let network = workload.process.network.as_ref();
        let Some(published) = network.and_then(|network| network.publish.get(name)) else {
            return outside;
        };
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
