//! Filters, sorts and counts the items of one kind.

use super::{FleetView, facts::FleetFacts, health::tally, rows::ListItem, small};
use api::{
    convert::usage::UsageOrder, page::ParsedPage, reason::bad_field, selector::Selector, v1,
};
use model::{Name, Rejection};
use node_core::usage::TenantUsage;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

const SEARCH_MAX_BYTES: usize = 256;
const KEYS_MAX: usize = 200;
const VALUES_MAX: usize = 50;

/// The resources that a request narrows its list to.
struct Scope {
    deployment: Option<Name>,
    cluster: Option<Name>,
    host: Option<Name>,
}

/// The items of all pages.
struct SortedItems<'a> {
    items: Vec<ListItem<'a>>,
    /// By health, before the filter of health.
    counts: BTreeMap<String, u32>,
}

fn page_of<'a, T>(items: &'a [T], asked: &v1::ListFleetRequest) -> Result<&'a [T], Rejection> {
    let size = ParsedPage::read(asked.page_size, "", "")?.size;
    let rest = items.get(asked.offset as usize..).unwrap_or_default();
    Ok(&rest[..size.min(rest.len())])
}

impl<'a> FleetView<'a> {
    pub fn list(self, asked: &v1::ListFleetRequest) -> Result<v1::ListFleetResponse, Rejection> {
        self.list_with(asked, None)
    }

    /// A list whose rows have their usage, if that is given.
    pub fn list_with(
        self,
        asked: &v1::ListFleetRequest,
        usage: Option<&TenantUsage>,
    ) -> Result<v1::ListFleetResponse, Rejection> {
        if asked.kind == "deployments" && self.facts.is_none() {
            let facts = FleetFacts::of(self);
            return FleetView { facts: Some(&facts), ..self }.list_with(asked, usage);
        }
        let SortedItems { items, counts } = self.sorted(asked, usage)?;
        let row = |item: &ListItem<'a>| v1::FleetRow {
            usage: usage.and_then(|usage| item.usage(self, usage, asked)),
            ..item.row(self)
        };
        Ok(v1::ListFleetResponse {
            rows: page_of(&items, asked)?.iter().map(row).collect(),
            total: small(items.len()),
            counts,
            revision: self.state.globals.revision.0,
            silent_nodes: Vec::new(),
            with_usage: usage.is_some(),
        })
    }

    /// The items whose usage a list needs: those of its page, or all of them if usage decides their order.
    pub(crate) fn measured_items(
        self,
        asked: &v1::ListFleetRequest,
    ) -> Result<Vec<ListItem<'a>>, Rejection> {
        let items = self.sorted(asked, None)?.items;
        let page = page_of(&items, asked)?.to_vec();
        Ok(if UsageOrder::parse(&asked.order_by).is_some() { items } else { page })
    }

    fn sorted(
        self,
        asked: &v1::ListFleetRequest,
        usage: Option<&TenantUsage>,
    ) -> Result<SortedItems<'a>, Rejection> {
        let mut items: Vec<_> =
            self.matching(asked)?.into_iter().map(|item| (item.health(self), item)).collect();
        let counts = tally(items.iter().map(|(health, _)| *health));
        items.retain(|(health, _)| {
            asked.health.is_empty() || asked.health.contains(&(*health).into())
        });
        let order = asked.order_by.trim();
        let by_usage = UsageOrder::parse(order);
        match (order.strip_prefix('-').unwrap_or(order), by_usage) {
            ("" | "name", _) => {}
            ("health", _) => items.sort_by_key(|(health, _)| *health),
            ("since", _) => items.sort_by_cached_key(|(_, item)| Reverse(item.since(self))),
            (_, Some(by_usage)) => items.sort_by_cached_key(|(_, item)| {
                by_usage.key(usage.and_then(|usage| item.usage(self, usage, asked)).as_ref())
            }),
            (_, None) => {
                return Err(bad_field(
                    "order_by",
                    "unknown sort order",
                    "write name, health, since, cpu, memory or disk, with - before it to reverse it",
                ));
            }
        }
        if order.starts_with('-') && by_usage.is_none() {
            items.reverse();
        }
        Ok(SortedItems { items: items.into_iter().map(|(_, item)| item).collect(), counts })
    }

    pub fn label_counts(self, asked: &v1::ListFleetRequest) -> Result<v1::LabelCounts, Rejection> {
        let items = self.matching(asked)?.into_iter();
        let items = items.filter(|item| {
            asked.health.is_empty() || asked.health.contains(&item.health(self).into())
        });
        let key = |(key, values): (&str, BTreeMap<&str, u32>)| {
            let mut values: Vec<_> = values.into_iter().collect();
            values.sort_by_key(|(_, count)| Reverse(*count));
            let frequent =
                values.iter().take(VALUES_MAX).map(|(value, count)| ((*value).to_owned(), *count));
            v1::LabelKey {
                key: key.to_owned(),
                values: frequent.collect(),
                values_total: small(values.len()),
            }
        };
        Ok(v1::LabelCounts {
            keys: count_labels(items.flat_map(|item| item.labels(self)))
                .into_iter()
                .take(KEYS_MAX)
                .map(key)
                .collect(),
        })
    }

    /// The items that pass all filters but that of health, in order of their names.
    pub(crate) fn matching(
        self,
        asked: &v1::ListFleetRequest,
    ) -> Result<Vec<ListItem<'a>>, Rejection> {
        let name = |field: &str, text: &Option<String>| {
            text.as_deref()
                .map(Name::new)
                .transpose()
                .map_err(|bad| bad_field(field, bad, format!("give the name of a {field}")))
        };
        let scope = Scope {
            deployment: name("deployment", &asked.deployment)?,
            cluster: name("cluster", &asked.cluster)?,
            host: name("host", &asked.host)?,
        };
        if asked.search.len() > SEARCH_MAX_BYTES {
            return Err(bad_field(
                "search",
                format!("search has more than {SEARCH_MAX_BYTES} bytes"),
                "search for fewer words",
            ));
        }
        let (selector, search) = (Selector::parse(&asked.selector)?, asked.search.to_lowercase());
        let clusters = self.clusters_named_by(asked, &scope);
        let mut items = self.items(&asked.kind, &scope)?;
        items.retain(|item| {
            selector.matches_by(|key| item.label(self, key))
                && self.is_in(&scope, *item)
                && clusters
                    .as_ref()
                    .is_none_or(|all| item.cluster(self).is_some_and(|own| all.contains(own)))
                && (search.is_empty() || self.has_words(*item, &search))
        });
        Ok(items)
    }

    /// The clusters of the request's problem and wave; `None` if it names neither.
    fn clusters_named_by(
        self,
        asked: &v1::ListFleetRequest,
        scope: &Scope,
    ) -> Option<BTreeSet<&'a Name>> {
        let is_partial = scope.deployment.as_ref().is_some_and(|name| self.is_partial(name));
        if let Some(wave) = asked.wave.filter(|_| !is_partial) {
            let row =
                scope.deployment.as_ref().and_then(|name| self.state.deployment(self.tenant, name));
            let members = row.map(|row| self.state.waves_of(self.tenant, row)).unwrap_or_default();
            return Some(
                members
                    .into_iter()
                    .filter(|member| member.wave == wave)
                    .map(|member| member.cluster)
                    .collect(),
            );
        }
        (!asked.problem.is_empty()).then(|| self.clusters_with_problem(&asked.problem))
    }

    fn items(self, kind: &str, scope: &Scope) -> Result<Vec<ListItem<'a>>, Rejection> {
        let Self { state, tenant, .. } = self;
        let deployments = || {
            state
                .deployments_of(tenant)
                .filter(|row| scope.deployment.as_ref().is_none_or(|name| *name == row.meta.name))
        };
        let job = |(key, job)| ListItem::Job(key, job);
        Ok(match (kind, &scope.cluster, &scope.host) {
            ("hosts", ..) => self.hosts().map(ListItem::Host).collect(),
            ("clusters", ..) => self.clusters().map(ListItem::Cluster).collect(),
            ("deployments", ..) => deployments().map(ListItem::Deployment).collect(),
            ("targets", ..) => {
                let parts = deployments().flat_map(|row| {
                    state
                        .deployment_clusters_of(tenant, &row.meta.name)
                        .map(move |part| (row, part))
                });
                parts
                    .filter_map(|(row, ((.., cluster), part))| {
                        Some(ListItem::Target(row, state.cluster(tenant, cluster)?, part))
                    })
                    .collect()
            }
            ("jobs", _, Some(host)) => state.jobs_on(tenant, host).map(job).collect(),
            ("jobs", Some(cluster), _) => state.jobs_in(tenant, cluster).map(job).collect(),
            ("jobs", ..) => deployments()
                .flat_map(|row| state.jobs_of(tenant, &row.meta.name))
                .map(job)
                .collect(),
            ("volumes", ..) => state
                .volumes
                .iter()
                .filter(|(key, _)| key.tenant == *tenant)
                .map(|(key, row)| ListItem::Volume(key, row))
                .collect(),
            _ => {
                return Err(bad_field(
                    "kind",
                    "unknown kind",
                    "write hosts, clusters, deployments, targets, jobs or volumes",
                ));
            }
        })
    }

    fn is_in(self, scope: &Scope, item: ListItem<'a>) -> bool {
        let Self { state, tenant, .. } = self;
        let runs_on = |deployment: &Name, cluster: &Name| {
            state.deployment_clusters.contains(&(
                tenant.clone(),
                deployment.clone(),
                cluster.clone(),
            ))
        };
        let has_job = |deployment: &Name, host: &Name| {
            state.jobs_on(tenant, host).any(|(key, _)| key.deployment == *deployment)
        };
        let of_deployment = |wanted: &Name| match item {
            ListItem::Host(row) => has_job(wanted, &row.meta.name),
            ListItem::Cluster(row) => runs_on(wanted, &row.meta.name),
            _ => item.deployment() == Some(wanted),
        };
        let of_cluster = |wanted: &Name| match item {
            ListItem::Deployment(row) => runs_on(&row.meta.name, wanted),
            _ => item.cluster(self) == Some(wanted),
        };
        let of_host = |wanted: &Name| match item {
            ListItem::Deployment(row) => has_job(&row.meta.name, wanted),
            ListItem::Cluster(row) | ListItem::Target(_, row, _) => {
                row.spec.members.contains(wanted)
            }
            ListItem::Job(_, job) => job.placements.iter().any(|copy| copy.host == *wanted),
            _ => item.host() == Some(wanted),
        };
        scope.deployment.as_ref().is_none_or(of_deployment)
            && scope.cluster.as_ref().is_none_or(of_cluster)
            && scope.host.as_ref().is_none_or(of_host)
    }

    fn has_words(self, item: ListItem<'a>, search: &str) -> bool {
        let (name, labels) = (item.name(), item.labels(self));
        search.split_whitespace().all(|word| {
            name.contains(word)
                || item.host().is_some_and(|host| host.as_str().contains(word))
                || labels.iter().any(|(_, value)| value.to_ascii_lowercase().contains(word))
        })
    }
}

/// The number of occurrences of each value, by key.
pub(crate) fn count_labels<'a>(
    labels: impl Iterator<Item = (&'a str, &'a str)>,
) -> BTreeMap<&'a str, BTreeMap<&'a str, u32>> {
    let mut counts = BTreeMap::<_, BTreeMap<_, u32>>::new();
    labels.for_each(|(key, value)| *counts.entry(key).or_default().entry(value).or_default() += 1);
    counts
}

impl FleetView<'_> {
    /// The jobs of a request with their copies' hosts, the worst first.
    pub fn worst_jobs(
        self,
        asked: &v1::ListFleetRequest,
    ) -> Result<Vec<(model::JobKey, Name)>, Rejection> {
        let mut items = self.matching(asked)?;
        // A host out of contact sends no log.
        items.sort_by_cached_key(|item| {
            Some(item.health(self)).filter(|health| *health != v1::Health::Lost).ok_or(())
        });
        let jobs = items.into_iter().filter_map(|item| {
            if let ListItem::Job(key, job) = item { Some((key, job)) } else { None }
        });
        let copies =
            jobs.flat_map(|(key, job)| job.placements.iter().map(move |copy| (key, &copy.host)));
        let wanted = copies
            .filter(|(_, host)| asked.host.as_ref().is_none_or(|wanted| host.as_str() == wanted));
        Ok(wanted.map(|(key, host)| (key.clone(), host.clone())).collect())
    }
}
