//! Checks the assertions of a scenario.

use super::{
    ClusterSnapshot, Target, Targets,
    grammar::{Assertion, ContactState},
};
use model::{Contact, Deployment, Name, NodeId, State};
use std::collections::{BTreeMap, BTreeSet};

/// A copy of a job whose guard runs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RunningCopy {
    /// Its deployment.
    pub(crate) deployment: Name,
    /// Its job, as the simulation prints it.
    pub(crate) job: String,
    /// Its host.
    pub(crate) host: Name,
}

/// The copies, rows and costs at the last `note`, and the targets of faults since then.
#[derive(Clone, Debug, Default)]
pub(super) struct Baseline {
    copies: BTreeSet<RunningCopy>,
    rows: usize,
    costs: BTreeMap<&'static str, u64>,
    pub(super) faulted: Targets,
}

impl Baseline {
    pub(super) fn note(snapshot: &ClusterSnapshot) -> Self {
        let (copies, rows) = (snapshot.copies.clone(), rows(&snapshot.state));
        Self { copies, rows, costs: snapshot.costs.clone(), faulted: Targets::new() }
    }
}

/// Number of resources and jobs.
fn rows(state: &State) -> usize {
    let of_users = state.tenants.iter().count() + state.hosts.iter().count();
    let deployed = state.clusters.iter().count() + state.deployments.iter().count();
    of_users + deployed + state.packages.iter().count() + state.jobs.iter().count()
}

impl Assertion {
    /// Checks the assertion. The error describes the actual state.
    pub(super) fn check(
        &self,
        snapshot: &ClusterSnapshot,
        baseline: &Baseline,
    ) -> Result<(), String> {
        let state = &snapshot.state;
        match self {
            Self::Is(shop, asked) => match deployment(state, shop) {
                Some(row) if row.state == *asked => Ok(()),
                row => Err(format!("{shop} is {}", row.map_or("gone", |row| row.state.as_str()))),
            },
            Self::DeploymentGone(shop) => gone(deployment(state, shop).is_none(), shop),
            Self::TenantGone(tenant) => gone(state.tenants.get(tenant).is_none(), tenant),
            Self::ClusterGone(cluster) => {
                let there = state.clusters.iter().any(|((_, name), _)| name == cluster);
                gone(!there, cluster)
            }
            Self::JobsGone => match state.jobs.iter().next() {
                None => Ok(()),
                Some((key, _)) => Err(format!("job {key} is there")),
            },
            Self::RowsAsNoted => same(rows(state), baseline.rows, "rows"),
            Self::Spent(bounds, cost) => {
                let before = |name| baseline.costs.get(name).unwrap_or(&0);
                let all = snapshot.costs.iter().map(|(name, total)| (*name, total - before(name)));
                let spent = BTreeMap::from_iter(all);
                let holds = spent.get(cost.as_str()).is_some_and(|spent| bounds.contains(spent));
                holds
                    .then_some(())
                    .ok_or_else(|| format!("the {cost} are not within {bounds:?}: {spent:?}"))
            }
            Self::Says(shop, text) => says(deployment(state, shop), text),
            Self::Copies(shop, count) => {
                same(running(&snapshot.copies, shop).len(), *count, "copies that run")
            }
            Self::AsNoted(shop) => {
                let (now, before) =
                    (running(&snapshot.copies, shop), running(&baseline.copies, shop));
                let moved = || format!("{before:?} became {now:?}");
                (now == before).then_some(()).ok_or_else(moved)
            }
            Self::Elsewhere(shop) => {
                let now = running(&snapshot.copies, shop);
                let is_faulted = |copy: &&&RunningCopy| {
                    baseline.faulted.contains(&Target::Host(copy.host.clone()))
                };
                if let Some(copy) = now.iter().find(is_faulted) {
                    return Err(format!("{} still runs on {}", copy.job, copy.host));
                }
                same(now.len(), running(&baseline.copies, shop).len(), "copies that run")
            }
            Self::HeldElsewhere(shop) => held_elsewhere(shop, snapshot, baseline),
            Self::Contact(Some(host), asked) => contact(state, host, *asked),
            Self::Contact(None, asked) => {
                let hosts = baseline.faulted.iter().filter_map(|target| match target {
                    Target::Host(host) => Some(host),
                    Target::Node(_) => None,
                });
                hosts.into_iter().try_for_each(|host| contact(state, host, *asked))
            }
        }
    }
}

fn deployment<'a>(state: &'a State, shop: &Name) -> Option<&'a Deployment> {
    state.deployments.iter().find(|((_, name), _)| name == shop).map(|(_, row)| row)
}

fn running<'a>(copies: &'a BTreeSet<RunningCopy>, shop: &Name) -> BTreeSet<&'a RunningCopy> {
    copies.iter().filter(|copy| copy.deployment == *shop).collect()
}

fn gone(is_gone: bool, name: &Name) -> Result<(), String> {
    is_gone.then_some(()).ok_or_else(|| format!("{name} is still there"))
}

fn same(now: usize, asked: usize, what: &str) -> Result<(), String> {
    (now == asked).then_some(()).ok_or_else(|| format!("there are {now} {what}, not {asked}"))
}

fn says(row: Option<&Deployment>, text: &str) -> Result<(), String> {
    let Some(row) = row else { return Err("it is gone".to_owned()) };
    let said = [Some(&row.status.text), row.status.last_error.as_ref()];
    let is_said = said.iter().flatten().any(|said| said.contains(text));
    is_said.then_some(()).ok_or_else(|| format!("its status and last error are {said:?}"))
}

fn held_elsewhere(
    shop: &Name,
    snapshot: &ClusterSnapshot,
    baseline: &Baseline,
) -> Result<(), String> {
    for copy in running(&snapshot.copies, shop) {
        match row_contact(&snapshot.state, &copy.host) {
            Some(Contact::Connected { node, .. }) if is_faulted(baseline, *node) => {
                return Err(format!("{} is still held by node {node}", copy.host));
            }
            Some(_) => {}
            None => return Err(format!("{} is gone", copy.host)),
        }
    }
    Ok(())
}

fn is_faulted(baseline: &Baseline, node: NodeId) -> bool {
    baseline.faulted.contains(&Target::Node(node))
}

fn row_contact<'a>(state: &'a State, host: &Name) -> Option<&'a Contact> {
    state.hosts.iter().find(|((_, name), _)| name == host).map(|(_, row)| &row.contact)
}

fn contact(state: &State, host: &Name, asked: ContactState) -> Result<(), String> {
    let now = match row_contact(state, host) {
        None => ContactState::Gone,
        Some(Contact::Never) => ContactState::Never,
        Some(Contact::Connected { .. }) => ContactState::Connected,
        Some(Contact::Lost { .. }) => ContactState::Lost,
    };
    (now == asked).then_some(()).ok_or_else(|| format!("host {host} is {now:?}"))
}
