//! Labels that override freezes and windows.

use crate::{
    Event, Name, ObjectKind, Rejection, State,
    decide::{Decision, check::CheckResult, reason::other_update},
    deployment::queue::kept_from_values,
    rejection::Code,
};
use std::collections::BTreeSet;

/// The kind of a resource whose labels a command sets.
#[derive(Clone, Copy)]
pub(in crate::decide) enum Labelled {
    Cluster,
    Host,
    Object(ObjectKind),
}

impl Labelled {
    /// The clusters that its labels reach.
    pub(in crate::decide) fn clusters(
        self,
        state: &State,
        tenant: &Name,
        name: &Name,
    ) -> BTreeSet<Name> {
        let of_host = |host: &Name| state.cluster_of(tenant, host).cloned();
        match self {
            Self::Cluster => [name.clone()].into(),
            Self::Host => of_host(name).into_iter().collect(),
            Self::Object(kind @ (ObjectKind::Site | ObjectKind::Region)) => {
                state.hosts_below(tenant, kind, name).filter_map(of_host).collect()
            }
            Self::Object(_) => BTreeSet::new(),
        }
    }
}

impl Decision<'_> {
    /// The deployments whose updates ignore freezes.
    pub(in crate::decide) fn urgent_rollouts(&self, tenant: &Name) -> BTreeSet<Name> {
        let all = self.state.deployments_of(tenant);
        all.filter(|row| row.rollout.as_ref().is_some_and(|rollout| *rollout.now))
            .map(|row| row.meta.name.clone())
            .collect()
    }

    /// Rejects urgent labels whose events, from `first` on, would also take the waiting values of other clusters through a freeze.
    pub(in crate::decide) fn check_only_own_values(
        &self,
        first: usize,
        urgent: &BTreeSet<Name>,
        reached: &BTreeSet<Name>,
    ) -> CheckResult {
        let events = &self.events[first..];
        let meant = events.iter().filter_map(|event| match event {
            Event::ValuesPinned { cluster, .. }
            | Event::ValuesFailed { cluster, .. }
            | Event::EntriesPinned { cluster, .. } => Some(cluster),
            _ => None,
        });
        let meant: BTreeSet<&Name> = meant.filter(|cluster| reached.contains(*cluster)).collect();
        for event in events {
            if let Event::DeploymentRelabelled { tenant, deployment } = event
                && !urgent.contains(deployment)
            {
                self.check_no_other_values(tenant, deployment, &meant, false)?;
            }
        }
        Ok(())
    }

    /// The same for an urgent secret of some sites, before it is applied.
    pub(in crate::decide) fn check_only_own_secret(
        &self,
        tenant: &Name,
        secret: &Name,
    ) -> CheckResult {
        let (sites, urgent) =
            (self.state.sites_with_secret(tenant, secret), self.urgent_rollouts(tenant));
        let users: BTreeSet<&Name> = sites.iter().map(|(deployment, _)| deployment).collect();
        users.into_iter().filter(|name| !urgent.contains(*name)).try_for_each(|name| {
            let meant = sites.iter().filter(|site| site.0 == *name).map(|(_, cluster)| cluster);
            self.check_no_other_values(tenant, name, &meant.collect(), false)
        })
    }

    fn check_no_other_values(
        &self,
        tenant: &Name,
        deployment: &Name,
        meant: &BTreeSet<&Name>,
        with_entries: bool,
    ) -> CheckResult {
        let (row, now) = (self.state.deployment(tenant, deployment), self.context.time);
        let other = row
            .and_then(|row| kept_from_values(&self.state, (tenant, row), meant, with_entries, now));
        let Some(cluster) = other else { return Ok(()) };
        let rotates = row.is_some_and(|row| row.brings_only_values() && !row.is_relabelling());
        let values = if rotates { "values" } else { "labels" };
        let message = format!(
            "deployment {deployment} would also get the waiting {values} of cluster {cluster}, despite a freeze or window"
        );
        let remedy = format!(
            "change those {values} back, or release them with `muster rollout resume {deployment} --now`; or leave out --now"
        );
        Err(Rejection { remedy, ..Code::UpdateUnfinished.reject(message).at("now") })
    }

    /// Takes the labels that earlier commands gave these clusters through freezes and windows.
    pub(in crate::decide) fn release_labels(
        &mut self,
        tenant: &Name,
        clusters: &BTreeSet<Name>,
    ) -> CheckResult {
        let (state, mut waiting, mut schedules) = (&self.state, BTreeSet::new(), Vec::new());
        for cluster in clusters {
            for name in state.deployments_on(tenant, cluster) {
                let Some(row) = state.deployment(tenant, name) else { continue };
                let part = state.target(tenant, row, cluster);
                if row.rollout.is_some()
                    && part.is_some_and(|part| part.awaits_labels(row.workload_revision))
                {
                    return Err(other_update(name, "the labels would wait for its end"));
                }
                if !waiting.contains(name)
                    && state.wait_of_labels((tenant, row), cluster, self.context.time).is_some()
                {
                    waiting.insert(name.clone());
                }
            }
            let live = state.index.tasks.live.get(&(tenant.clone(), cluster.clone()));
            schedules.extend(live.into_iter().flatten().filter_map(|key| {
                let row = state.tasks.get(key).filter(|row| !row.kept_labels.pinned.is_empty())?;
                Some((key.clone(), row.clone()))
            }));
        }
        let meant = clusters.iter().collect();
        waiting
            .iter()
            .try_for_each(|name| self.check_no_other_values(tenant, name, &meant, true))?;
        for (key, mut row) in schedules {
            row.kept_labels.pinned.clear();
            self.store_target(&key, row);
        }
        self.hurry_restarts(tenant, &Vec::from_iter(waiting))
    }
}
