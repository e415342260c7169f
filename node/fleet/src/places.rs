//! The tree of regions and sites, and the places of hosts and clusters as labels of views.

use super::{FleetView, health, small};
use api::v1::{self, Health};
use model::{Cluster, Host, Name, Object, ObjectKind};
use std::collections::{BTreeMap, BTreeSet};

/// Selects and groups by the name of the site.
const SITE: &str = "muster/site";
/// The same for the site's region.
const REGION: &str = "muster/region";

/// A site stores its coordinates in these parts of a degree.
const PER_DEGREE: f64 = 1e7;

/// The places in each region, and under `None` those in no region.
type Children<'a> = BTreeMap<Option<&'a Name>, Vec<(ObjectKind, &'a Name)>>;

impl<'a> FleetView<'a> {
    pub(crate) fn label_of_host(self, host: &'a Host, key: &str) -> Option<&'a str> {
        match key {
            SITE => host.site.as_ref().map(Name::as_str),
            REGION => {
                self.state.site(self.tenant, host.site.as_ref()?)?.region.as_ref().map(Name::as_str)
            }
            _ => host.label(key),
        }
    }

    /// A cluster is at the place of its first host that has one.
    pub(crate) fn label_of(self, cluster: &'a Cluster, key: &str) -> Option<&'a str> {
        match key {
            SITE | REGION => self.members(cluster).find_map(|host| self.label_of_host(host, key)),
            _ => cluster.label(key),
        }
    }

    /// The keys that group by the tree, if the tenant has one.
    pub(crate) fn place_keys(self) -> Vec<String> {
        let kinds = [(ObjectKind::Region, REGION), (ObjectKind::Site, SITE)].into_iter();
        kinds
            .filter(|(kind, _)| self.state.objects_of(self.tenant, *kind).next().is_some())
            .map(|(_, key)| key.to_owned())
            .collect()
    }

    pub fn tree(self) -> v1::PlaceTree {
        let mut children = Children::new();
        let rows = [ObjectKind::Region, ObjectKind::Site]
            .into_iter()
            .flat_map(|kind| self.state.objects_of(self.tenant, kind));
        rows.for_each(|row| {
            children.entry(row.region()).or_default().push((row.spec.kind(), &row.meta.name))
        });
        let words: BTreeSet<_> = self.hosts().filter_map(|host| host.site.as_ref()).collect();
        let words = words.into_iter().filter(|site| self.state.site(self.tenant, site).is_none());
        children.entry(None).or_default().extend(words.map(|site| (ObjectKind::Site, site)));
        let mut places = Vec::new();
        self.add_places(&children, (None, 0), &mut places);
        v1::PlaceTree { places }
    }

    /// Adds all that a region contains, and returns its hosts.
    fn add_places(
        self,
        children: &Children<'a>,
        (region, depth): (Option<&'a Name>, usize),
        places: &mut Vec<v1::Place>,
    ) -> Vec<&'a Host> {
        let mut all = Vec::new();
        for &(kind, name) in children.get(&region).into_iter().flatten() {
            let mut below = Vec::new();
            let hosts = match kind {
                ObjectKind::Region => {
                    self.add_places(children, (Some(name), depth + 1), &mut below)
                }
                _ => self
                    .state
                    .hosts_at(self.tenant, name)
                    .filter_map(|host| self.state.host(self.tenant, host))
                    .collect(),
            };
            let clusters: BTreeSet<_> = hosts
                .iter()
                .filter_map(|host| self.state.cluster_of(self.tenant, &host.meta.name))
                .collect();
            let clusters =
                clusters.into_iter().filter_map(|name| self.state.cluster(self.tenant, name));
            let row: Option<&Object> =
                self.state.objects.get(&(self.tenant.clone(), kind, name.clone()));
            let site = self.state.site(self.tenant, name).filter(|_| kind == ObjectKind::Site);
            let coordinates = site.and_then(|site| site.coordinates);
            let of_hosts: Vec<_> =
                hosts.iter().map(|host| health::of_host(host, self.now)).collect();
            let of_clusters: Vec<_> = clusters.map(|cluster| self.of_cluster(cluster)).collect();
            places.push(v1::Place {
                kind: kind.word().to_owned(),
                name: name.to_string(),
                depth: small(depth),
                exists: row.is_some(),
                labels: row.map(|row| row.meta.labels.clone()).unwrap_or_default(),
                time_zone: site.map(|site| site.time_zone.clone()).unwrap_or_default(),
                health: of_place(&of_hosts, &of_clusters).into(),
                hosts: health::tally(of_hosts),
                clusters: health::tally(of_clusters),
                latitude: coordinates.map(|(north, _)| f64::from(north) / PER_DEGREE),
                longitude: coordinates.map(|(_, east)| f64::from(east) / PER_DEGREE),
            });
            places.extend(below);
            all.extend(hosts);
        }
        all
    }
}

/// The worst health at a place. Idle parts do not count, and the place is lost only with all of its hosts.
fn of_place(hosts: &[Health], clusters: &[Health]) -> Health {
    let is_used = |health: &Health| *health != Health::Idle;
    let is_lost = hosts.iter().copied().filter(is_used).max() == Some(Health::Lost);
    match hosts.iter().chain(clusters).copied().filter(is_used).min() {
        _ if is_lost => Health::Lost,
        Some(Health::Lost) => Health::Degraded,
        worst => worst.unwrap_or(Health::Idle),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Health::{Degraded, Failing, Healthy, Idle, Lost};

    #[test]
    fn place_is_lost_only_with_all_of_its_hosts() {
        assert_eq!(of_place(&[], &[]), Idle);
        assert_eq!(of_place(&[Idle, Healthy], &[Idle]), Healthy);
        assert_eq!(of_place(&[Lost, Healthy], &[Lost, Healthy]), Degraded);
        assert_eq!(of_place(&[Lost, Healthy], &[Failing]), Failing);
        assert_eq!(of_place(&[Lost, Idle], &[Degraded]), Lost);
    }
}
