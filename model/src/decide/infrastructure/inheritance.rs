//! Hands down the labels of regions and sites to many hosts and clusters, in steps.

use crate::{
    Cluster, Event, Host, InheritedLabels, Name, ObjectKind, PRODUCTION, State, Work,
    decide::{Decision, check::CheckResult},
};

fn says_production(labels: &InheritedLabels) -> bool {
    labels.get("environment").is_some_and(|label| label.value == PRODUCTION)
}

impl State {
    /// One item for each row that a label of a region or site may change.
    pub(in crate::decide) fn rows_below<'a>(
        &'a self,
        tenant: &'a Name,
        kind: ObjectKind,
        name: &'a Name,
    ) -> impl Iterator<Item = &'a Name> {
        self.hosts_below(tenant, kind, name).flat_map(move |host| {
            let cluster = self.cluster_of(tenant, host);
            let parts = cluster.into_iter().flat_map(move |name| self.deployments_on(tenant, name));
            [host].into_iter().chain(cluster).chain(parts)
        })
    }

    fn labels_of_site(&self, tenant: &Name, host: &Host) -> InheritedLabels {
        let site = host.site.as_ref();
        site.map(|site| self.labels_below(tenant, ObjectKind::Site, site)).unwrap_or_default()
    }

    /// Whether a host has other inherited labels than its site hands down.
    pub(in crate::decide) fn lacks_site_labels(&self, tenant: &Name, host: &Host) -> bool {
        self.labels_of_site(tenant, host) != *host.inherited
    }

    /// Whether a cluster or one of its hosts has other inherited labels than their sites hand down. A cluster without any
    /// site keeps its labels.
    pub(in crate::decide) fn is_behind_sites(&self, tenant: &Name, cluster: &Cluster) -> bool {
        let hosts = || cluster.spec.members.iter().filter_map(|host| self.host(tenant, host));
        let has_site =
            |host: &Host| host.site.as_ref().is_some_and(|site| self.site(tenant, site).is_some());
        hosts().any(|host| self.lacks_site_labels(tenant, host))
            || hosts().any(has_site) && self.labels_of_sites(tenant, cluster) != *cluster.inherited
    }
}

impl Decision<'_> {
    /// Judges the configurations that the new labels of a region or site would bring its hosts, before they are handed down.
    pub(super) fn check_configs_below(
        &self,
        tenant: &Name,
        kind: ObjectKind,
        name: &Name,
    ) -> CheckResult {
        let state = &self.state;
        let selects_by_label =
            state.host_configs(tenant).any(|(_, config)| !config.selector.is_empty());
        if !selects_by_label || state.may_choose_programs(&self.context.caller, tenant) {
            return Ok(());
        }
        for host in state.hosts_below(tenant, kind, name) {
            let before = self.need_host(tenant, host)?;
            let labels = state.labels_of_site(tenant, before);
            if labels != *before.inherited {
                let mut after = before.clone();
                after.inherited.0 = labels;
                self.check_gained_configs(
                    tenant,
                    &after,
                    &state.selecting_configs(tenant, before),
                )?;
            }
        }
        Ok(())
    }

    /// Follows the change of a region or site with many hosts. The gate judges all clusters now, because a step cannot
    /// be rejected.
    pub(super) fn inherit_in_steps(
        &mut self,
        tenant: &Name,
        kind: ObjectKind,
        name: &Name,
    ) -> CheckResult {
        let state = &self.state;
        if says_production(&state.labels_below(tenant, kind, name))
            && self.has_barred_version(tenant)
        {
            for cluster in state.clusters_of(tenant).filter(|cluster| !cluster.is_production()) {
                if says_production(&state.labels_of_sites(tenant, cluster)) {
                    self.check_runs_certified(tenant, &cluster.meta.name)?;
                }
            }
        }
        self.defer(tenant, Work::Labels);
        Ok(())
    }

    /// Gives a host the labels of its site.
    pub(in crate::decide) fn inherit_from_site(&mut self, tenant: &Name, host: &Name) {
        let Some(row) = self.state.host(tenant, host) else { return };
        let labels = self.state.labels_of_site(tenant, row);
        if labels != *row.inherited {
            self.emit(Event::HostInherits { tenant: tenant.clone(), host: host.clone(), labels });
        }
    }

    /// Gives a cluster and its hosts all their new labels in one step.
    pub(in crate::decide) fn hand_down_labels(&mut self, tenant: &Name, cluster: &Name) {
        let row = self.state.cluster(tenant, cluster);
        let Some(before) = row.filter(|row| self.state.is_behind_sites(tenant, row)).cloned()
        else {
            return;
        };
        before.spec.members.iter().for_each(|host| self.inherit_from_site(tenant, host));
        if self.inherit_from_sites(tenant, cluster) {
            self.follow_new_labels(tenant, cluster, Some(before));
        }
    }
}
