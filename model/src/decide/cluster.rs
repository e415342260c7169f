//! Clusters.

use super::{Decided, Decision, check, done};
use crate::{
    Cluster, ClusterSpec, Draft, Event, HostState, Key, Name, Rejection,
    limits::{MEMBERS_MAX, PEERS_MAX},
    rejection::Code,
};

impl Decision<'_> {
    pub(super) fn apply_cluster(
        &mut self,
        tenant: &Name,
        draft: &Draft,
        spec: &ClusterSpec,
    ) -> Decided {
        self.need_live_tenant(tenant)?;
        let before = self.state.cluster(tenant, &draft.name).cloned();
        let meta = before.as_ref().map(|row| &row.meta);
        check::envelope(self.context, meta, draft, "cluster")?;
        if spec.members.len() > MEMBERS_MAX {
            return Err(check::too_many("spec.members", spec.members.len(), MEMBERS_MAX));
        }
        if *spec.peers && spec.members.len() > PEERS_MAX {
            let too_many = check::too_many("spec.members", spec.members.len(), PEERS_MAX);
            let remedy = "turn `peers` off, or divide the cluster".to_owned();
            return Err(Rejection { remedy, ..too_many });
        }
        for (position, host) in spec.members.iter().enumerate() {
            self.check_member(tenant, &draft.name, host)
                .map_err(|rejection| rejection.at(format!("spec.members[{position}]")))?;
        }
        let respecified = before.as_ref().is_some_and(|row| row.spec != *spec);
        let resource = resource(tenant, &draft.name);
        let Some(written) = self.written(meta, draft, respecified) else {
            return done(resource, false);
        };
        self.emit(Event::ClusterApplied { tenant: tenant.clone(), written, spec: spec.clone() });
        let is_added =
            |host: &&Name| before.as_ref().is_none_or(|row| !row.spec.members.contains(*host));
        for host in spec.members.iter().filter(is_added) {
            self.take_back_consent(tenant, host);
        }
        self.inherit_from_sites(tenant, &draft.name);
        self.cluster_relabelled(tenant, &draft.name, before)?;
        done(resource, true)
    }

    /// Lets the deployments and the gate follow the labels of a cluster.
    pub(super) fn cluster_relabelled(
        &mut self,
        tenant: &Name,
        cluster: &Name,
        before: Option<Cluster>,
    ) -> Result<(), Rejection> {
        let was_production = before.as_ref().is_some_and(Cluster::is_production);
        if !was_production
            && self.state.cluster(tenant, cluster).is_some_and(Cluster::is_production)
        {
            self.check_runs_certified(tenant, cluster)?;
        }
        self.follow_new_labels(tenant, cluster, before);
        Ok(())
    }

    /// Lets the deployments follow labels that the gate has accepted.
    pub(super) fn follow_new_labels(
        &mut self,
        tenant: &Name,
        cluster: &Name,
        before: Option<Cluster>,
    ) {
        let after = self.state.cluster(tenant, cluster).cloned();
        let pinned = before.as_ref().map(|before| self.pin_entries(tenant, before));
        self.retarget_cluster(tenant, cluster);
        for deployment in pinned.into_iter().flatten() {
            self.roll_out_labels(tenant, &deployment, Some(cluster));
        }
        self.flag_on(tenant, &[before, after]);
    }

    /// Follows a host that has left a cluster. That makes no cluster production, so nothing can be rejected.
    pub(super) fn host_left(&mut self, tenant: &Name, cluster: Option<Name>) {
        // Without any site it keeps its labels: otherwise the loss of one host would stop the jobs of the others.
        let has_site = |name: &Name| {
            let mut members =
                self.state.cluster(tenant, name).into_iter().flat_map(|row| &row.spec.members);
            members.any(|host| {
                self.state
                    .host(tenant, host)
                    .and_then(|row| self.state.site(tenant, row.site.as_ref()?))
                    .is_some()
            })
        };
        drop(cluster.filter(has_site).map(|cluster| self.follow_sites(tenant, &cluster)));
    }

    fn check_member(&self, tenant: &Name, cluster: &Name, host: &Name) -> Result<(), Rejection> {
        let Some(row) = self.state.host(tenant, host) else {
            return Err(check::unknown(Code::UnknownHost, "host", host, ""));
        };
        match self.state.cluster_of(tenant, host) {
            Some(other) if other == cluster => return Ok(()),
            Some(other) => {
                return Err(Code::HostTaken
                    .reject(format!("host {host} is in cluster {other} already"))
                    .with("by", format!("clusters/{other}")));
            }
            None => {}
        }
        check::need_live(Some(&row.meta), &format!("host {host}"))?;
        match row.state {
            HostState::Registered | HostState::Onboarded => Ok(()),
            HostState::Untrusted => {
                Err(Code::UntrustedHost.reject(format!("host {host} is not trusted any more")))
            }
        }
    }

    pub(super) fn delete_cluster(
        &mut self,
        tenant: &Name,
        cluster: &Name,
        force: bool,
        keep_releases: bool,
    ) -> Decided {
        self.need_tenant(tenant)?;
        if self.state.cluster(tenant, cluster).is_none() {
            return Err(check::unknown(Code::UnknownCluster, "cluster", cluster, "cluster"));
        }
        let begins_to_keep = self.check_kept_releases(tenant, cluster, force, keep_releases)?;
        let changed = self.request_deletion(Key::Cluster(tenant.clone(), cluster.clone()), force);
        if begins_to_keep {
            self.emit(Event::ClusterKeepsReleases {
                tenant: tenant.clone(),
                cluster: cluster.clone(),
            });
        }
        self.retarget_cluster(tenant, cluster);
        self.flag_on(tenant, &[self.state.cluster(tenant, cluster).cloned()]);
        done(resource(tenant, cluster), changed)
    }
}

fn resource(tenant: &Name, cluster: &Name) -> String {
    format!("tenants/{tenant}/clusters/{cluster}")
}
