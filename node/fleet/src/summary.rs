//! The summary of a tenant: counts, problems, updates, and one cell for each cluster.

use super::{
    FleetView,
    facts::FleetFacts,
    health::{tally, word},
    list::count_labels,
    small,
};
use api::{
    convert::time_to_proto,
    v1::{self, Health},
};
use model::{Cluster, Contact, ObjectKind};
use std::{cmp::Reverse, collections::BTreeMap};

const PROBLEMS_MAX: usize = 50;
const UPDATES_MAX: usize = 20;
const GROUPS_MAX: usize = 60;
const KEYS_MAX: usize = 50;
/// Up to this number of clusters, the groups have their names.
const NAMED_MAX: usize = 60;

/// Keys that are chosen for the groups before any other.
const USUAL_KEYS: [&str; 3] = ["region", "country", "environment"];

/// A group of clusters with these states of health.
pub(crate) fn group(name: String, selector: String, all: &[Health]) -> v1::ClusterGroup {
    v1::ClusterGroup {
        name,
        selector,
        cells: all.iter().map(|health| &word(*health)[..1]).collect(),
        counts: tally(all.iter().copied()),
        names: Vec::new(),
    }
}

impl FleetView<'_> {
    pub fn summary(self, group_by: Option<&str>) -> v1::FleetSummary {
        if self.facts.is_none() {
            return FleetView { facts: Some(&FleetFacts::of(self)), ..self }.summary(group_by);
        }
        let clusters = self.of_clusters();
        let healthy: Vec<_> = clusters
            .iter()
            .filter(|(_, health)| *health == Health::Healthy)
            .map(|(cluster, _)| *cluster)
            .collect();
        let problems = self.problems(None);
        let deployments = || self.state.deployments_of(self.tenant);
        let sum =
            |count: fn(&model::Counts) -> u64| deployments().map(|row| count(&row.counts)).sum();
        let earlier: u64 = deployments()
            .map(|row| self.state.running_earlier(self.tenant, &row.meta.name, None))
            .sum();
        let group_keys = [group_keys(&clusters), self.place_keys()].concat();
        let usual = USUAL_KEYS.into_iter().find(|key| group_keys.iter().any(|own| own == key));
        let group_by = group_by
            .or(usual)
            .or(group_keys.first().map(String::as_str))
            .unwrap_or_default()
            .to_owned();
        let updates = deployments().filter(|row| row.rollout.is_some()).take(UPDATES_MAX);
        v1::FleetSummary {
            revision: self.state.globals.revision.0,
            time: time_to_proto(self.now),
            clusters: tally(clusters.iter().map(|(_, health)| *health)),
            hosts: small(self.hosts().count()),
            hosts_connected: small(
                self.hosts()
                    .filter(|host| matches!(host.contact, Contact::Connected { .. }))
                    .count(),
            ),
            deployments: small(deployments().count()),
            jobs: Some(v1::Counts {
                total: sum(|counts| counts.total),
                running: sum(|counts| counts.running),
                pending: sum(|counts| counts.pending),
                unknown: sum(|counts| counts.unknown),
                failed: sum(|counts| counts.failed),
                running_earlier: (earlier > 0).then_some(earlier),
            }),
            problems_total: small(problems.len()),
            problems: problems
                .into_iter()
                .take(PROBLEMS_MAX)
                .map(|found| self.problem(found, &healthy))
                .collect(),
            updates: updates.map(|row| self.progress(row, &self.cells_by_wave(row))).collect(),
            groups: groups(self, &clusters, &group_by),
            group_by,
            group_keys,
            kinds: self.kinds_in_use(),
        }
    }

    fn kinds_in_use(self) -> Vec<String> {
        let is_used =
            |kind: &ObjectKind| self.state.objects_of(self.tenant, *kind).next().is_some();
        let simple = ObjectKind::ALL.iter().copied().filter(is_used).map(ObjectKind::plural);
        let volumes = self.state.volumes_of(self.tenant, None).next().map(|_| "volumes");
        simple.chain(volumes).map(str::to_owned).collect()
    }
}

/// The keys that split the clusters into a few groups; those that most clusters have come first.
fn group_keys(clusters: &[(&Cluster, Health)]) -> Vec<String> {
    let counts =
        count_labels(clusters.iter().flat_map(|(cluster, _)| cluster.labels())).into_iter();
    let mut keys: Vec<_> = counts
        .map(|(key, values)| (Reverse(values.values().sum::<u32>()), values.len(), key))
        .collect();
    keys.retain(|(Reverse(total), values, _)| {
        *values < GROUPS_MAX && (*values > 1 || (*total as usize) < clusters.len())
    });
    keys.sort_unstable();
    keys.into_iter().take(KEYS_MAX).map(|(.., key)| key.to_owned()).collect()
}

fn groups<'a>(
    view: FleetView<'a>,
    clusters: &[(&'a Cluster, Health)],
    key: &str,
) -> Vec<v1::ClusterGroup> {
    let mut by_value = BTreeMap::<_, Vec<_>>::new();
    clusters.iter().for_each(|(cluster, health)| {
        by_value.entry(view.label_of(cluster, key)).or_default().push(*health)
    });
    let mut all: Vec<_> = by_value.into_iter().collect();
    all.sort_by_key(|(value, members)| (value.is_none(), Reverse(members.len())));
    let rest = (all.len() > GROUPS_MAX).then(|| {
        all.truncate(GROUPS_MAX - 1);
        let named: Vec<_> = all.iter().filter_map(|(value, _)| *value).collect();
        let others = clusters.iter().filter(|(cluster, _)| {
            view.label_of(cluster, key).is_none_or(|own| !named.contains(&own))
        });
        group(
            "all others".to_owned(),
            format!("{key} notin ({})", named.join(",")),
            &others.map(|(_, health)| *health).collect::<Vec<_>>(),
        )
    });
    let named = |(value, members): (Option<&str>, Vec<Health>)| match value {
        _ if key.is_empty() => group("all clusters".to_owned(), String::new(), &members),
        Some(value) => group(
            if value.is_empty() { key } else { value }.to_owned(),
            format!("{key}={value}"),
            &members,
        ),
        None => group(format!("without {key}"), format!("!{key}"), &members),
    };
    let with_names = |(value, members): (Option<&str>, Vec<Health>)| {
        let few = if clusters.len() <= NAMED_MAX { clusters } else { &[] };
        let own = few.iter().filter(|(cluster, _)| view.label_of(cluster, key) == value);
        let names = own.map(|(cluster, _)| cluster.meta.name.to_string()).collect();
        v1::ClusterGroup { names, ..named((value, members)) }
    };
    all.into_iter().map(with_names).chain(rest).collect()
}
