//! Wakes sessions when the state of their host or jobs changes.

mod rows;

use self::rows::{
    changes_rehearsals, copy_terms, data_report, is_queued, listed_addresses, members_of,
    prefetched, restore_step, retired, routed_by, site_share, spec_of,
};
use super::{EndReason, Sessions};
use consensus::{Ledger, WatchEvent};
use model::{
    Job, Key, Name, ObjectKind, Row, RowChange, SessionStatus, changes_endpoints, session_status,
};
use node_core::rows::HostKey;
use std::{
    collections::{BTreeMap, BTreeSet},
    iter::{from_fn, once},
};
use tokio::time::sleep;

/// Events that are handled together, so that the hosts of a cluster are looked up once for all of them.
const EVENTS_MAX: usize = 64;

/// Wakes the sessions affected by each revision, until the node stops.
pub(crate) async fn run(sessions: Sessions) {
    let ledger = sessions.context().ledger.clone();
    loop {
        let after = ledger.read(|state| state.globals.revision);
        let globals = |state: &model::State| {
            (*state.globals.unconfirmed_restore, state.globals.feature_level)
        };
        let mut known = ledger.read(globals);
        if let Ok(mut events) = ledger.watch(after) {
            // The sessions read the state, which includes changes before the watch began.
            sessions.wake_all();
            // When the watch lags or the ledger stops, start again and wake all sessions.
            while let Some(Ok(event)) = events.next().await {
                // After an error the next call returns `None`.
                let further = from_fn(|| events.try_next()?.ok());
                let batch: Vec<_> = once(event).chain(further).take(EVENTS_MAX).collect();
                sessions.notify(&batch);
                // A confirmation changes no row, but agents keep old addresses until then. Nor does a new level, for
                // which reports may be waiting.
                let present = ledger.read(globals);
                if std::mem::replace(&mut known, present) != present {
                    sessions.wake_all();
                }
            }
        }
        sleep(crate::SWEEP).await;
    }
}

impl Sessions {
    fn wake_all(&self) {
        let revision = self.context().ledger.read(|state| state.globals.revision);
        for entry in self.entries().values() {
            entry.wake.notify_one();
            entry.reroute.send_replace(revision);
        }
    }

    fn notify(&self, events: &[WatchEvent]) {
        self.reroute(events);
        let changes: Vec<&RowChange> = changes_of(events).collect();
        self.users_of_objects(&changes).iter().for_each(|host| self.wake(host));
        for change in changes {
            match &change.key {
                Key::Job(key) => {
                    for row in [&change.before, &change.after] {
                        let Some(Row::Job(job)) = row else { continue };
                        for placement in &job.placements {
                            self.wake(&(key.tenant.clone(), placement.host.clone()));
                        }
                    }
                    self.wake_restoring(&key.tenant, &key.deployment, &key.cluster);
                }
                Key::Host(tenant, host) => self.notify_of_host(tenant, host, change),
                Key::Task(key) => {
                    for row in [&change.before, &change.after] {
                        let Some(Row::Task(target)) = row else { continue };
                        target
                            .holder()
                            .inspect(|host| self.wake(&(key.tenant.clone(), (*host).clone())));
                    }
                }
                Key::DeploymentCluster(tenant, _, cluster)
                    if is_queued(&change.before) || is_queued(&change.after) =>
                {
                    let members = |state: &model::State| {
                        Some(state.cluster(tenant, cluster)?.spec.members.clone())
                    };
                    let members = self.context().ledger.read(members).unwrap_or_default();
                    members.into_iter().for_each(|host| self.wake(&(tenant.clone(), host)));
                }
                Key::Volume(key) => {
                    let hosts: Vec<Name> = self.context().ledger.read(|state| {
                        state.copies_of(key.clone()).map(|(copy, _)| copy.host.clone()).collect()
                    });
                    for host in hosts.into_iter().chain([key.host.clone()]) {
                        self.wake(&(key.tenant.clone(), host));
                    }
                }
                Key::Backup(key) => self.wake(&(key.tenant.clone(), key.host.clone())),
                Key::Object(tenant, ObjectKind::Site, site) => self.wake_site(tenant, site, true),
                Key::Cluster(tenant, cluster) => {
                    self.wake_members(tenant, change);
                    self.wake_cluster_ports(tenant, |_| Some(cluster.clone()));
                }
                Key::Tenant(_) if retired(&change.before) != retired(&change.after) => {
                    self.wake_all()
                }
                Key::Deployment(tenant, name) => {
                    if prefetched(&change.before) != prefetched(&change.after) {
                        self.wake_later_waves(tenant, name);
                    }
                    if changes_rehearsals(change) {
                        self.wake_queued(tenant, name);
                    }
                    if copy_terms(&change.before) != copy_terms(&change.after) {
                        self.wake_hosts_with_data(tenant, name);
                    }
                }
                _ => {}
            }
        }
    }

    fn notify_of_host(&self, tenant: &Name, name: &Name, change: &RowChange) {
        let host = (tenant.clone(), name.clone());
        self.check_status(&host);
        self.wake(&host);
        self.wake_peers(&host);
        if listed_addresses(&change.before) != listed_addresses(&change.after) {
            self.wake_cluster_ports(tenant, |state| state.cluster_of(tenant, name).cloned());
        }
        let has_reported = data_report(&change.before) != data_report(&change.after);
        if has_reported {
            self.wake_neighbours(&host);
        }
        // The hosts of any cluster may have kept addresses for it.
        let was_forgotten = matches!(&change.before, Some(Row::Host(row)) if row.was_forgotten());
        if was_forgotten && (has_reported || change.after.is_none()) {
            self.wake_all();
        }
        let (was, is) = (site_share(&change.before), site_share(&change.after));
        for site in was.into_iter().chain(is).filter(|_| was != is) {
            self.wake_site(tenant, site, false);
        }
    }

    /// Wakes the hosts of a site, because their shares of its `downloadRate` may be others. A site that `has_changed`
    /// may have lost its rate.
    fn wake_site(&self, tenant: &Name, site: &Name, has_changed: bool) {
        let hosts: Vec<Name> = self.context().ledger.read(|state| {
            let has_rate =
                state.site(tenant, site).is_some_and(|own| !own.download_rate.is_empty());
            state.hosts_at(tenant, site).take_while(|_| has_rate || has_changed).cloned().collect()
        });
        hosts.into_iter().for_each(|host| self.wake(&(tenant.clone(), host)));
    }

    /// Wakes the hosts whose restores may wait for a job on another host to stop.
    fn wake_restoring(&self, tenant: &Name, deployment: &Name, cluster: &Name) {
        let hosts: Vec<Name> = self.context().ledger.read(|state| {
            let sets = state.restores_in(tenant, deployment, cluster);
            sets.into_iter().map(|set| set.key.host).collect()
        });
        hosts.into_iter().for_each(|host| self.wake(&(tenant.clone(), host)));
    }

    fn wake_hosts_with_data(&self, tenant: &Name, deployment: &Name) {
        let state = self.context().ledger.read(model::State::clone);
        let all = state.volumes_of(tenant, Some(deployment));
        all.for_each(|(key, _)| self.wake(&(tenant.clone(), key.host.clone())));
    }

    fn wake_neighbours(&self, (tenant, host): &HostKey) {
        let members = self.context().ledger.read(|state| {
            Some(state.cluster(tenant, state.cluster_of(tenant, host)?)?.spec.members.clone())
        });
        members.into_iter().flatten().for_each(|other| self.wake(&(tenant.clone(), other)));
    }

    /// Wakes the hosts of a cluster that have ports which accept only its hosts.
    fn wake_cluster_ports(&self, tenant: &Name, cluster: impl Fn(&model::State) -> Option<Name>) {
        let hosts: Vec<Name> = self.context().ledger.read(|state| {
            let row = cluster(state).and_then(|name| state.cluster(tenant, &name));
            let members = row.into_iter().flat_map(|row| &row.spec.members);
            members.filter(|host| state.has_cluster_ports(tenant, host)).cloned().collect()
        });
        hosts.into_iter().for_each(|host| self.wake(&(tenant.clone(), host)));
    }

    fn wake_peers(&self, (tenant, host): &HostKey) {
        let peers: Vec<Name> = self.context().ledger.read(|state| {
            state
                .peers_of(tenant, host)
                .into_iter()
                .flatten()
                .map(|row| row.meta.name.clone())
                .collect()
        });
        peers.into_iter().for_each(|peer| self.wake(&(tenant.clone(), peer)));
    }

    /// Wakes the hosts of the clusters that have to download an update, or to end that download.
    fn wake_later_waves(&self, tenant: &Name, deployment: &Name) {
        let state = self.context().ledger.read(model::State::clone);
        let Some(row) = state.deployment(tenant, deployment) else { return };
        let parts = state.deployment_clusters_of(tenant, deployment);
        let later = parts.filter(|(_, part)| {
            !row.fetches_ahead() || row.revision_on(part) != row.workload_revision
        });
        for cluster in later.filter_map(|((.., cluster), _)| state.cluster(tenant, cluster)) {
            cluster.spec.members.iter().for_each(|host| self.wake(&(tenant.clone(), host.clone())));
        }
    }

    /// Wakes the hosts of the clusters that may have to rehearse an update, or to end that.
    fn wake_queued(&self, tenant: &Name, deployment: &Name) {
        let state = self.context().ledger.read(model::State::clone);
        let parts = state.deployment_clusters_of(tenant, deployment);
        let queued = parts.filter(|(_, part)| part.queued.is_some());
        for cluster in queued.filter_map(|((.., cluster), _)| state.cluster(tenant, cluster)) {
            cluster.spec.members.iter().for_each(|host| self.wake(&(tenant.clone(), host.clone())));
        }
    }

    /// Wakes the hosts that get or lose a cluster, its labels or their peers. Backups and log sinks depend on the labels.
    fn wake_members(&self, tenant: &Name, change: &RowChange) {
        let matters = |state: &model::State| {
            state.log_sinks(tenant).any(|(_, sink)| !sink.selector.is_empty())
                || state.backup_policies(tenant).next().is_some()
        };
        let has_peers =
            |row: &Option<Row>| matches!(row, Some(Row::Cluster(own)) if *own.spec.peers);
        let has_peers = has_peers(&change.before) || has_peers(&change.after);
        if !has_peers && !self.context().ledger.read(matters) {
            return;
        }
        let has_same_labels = matches!(
            (&change.before, &change.after),
            (Some(Row::Cluster(was)), Some(Row::Cluster(is))) if was.labels().eq(is.labels())
        );
        let (was, is) = (members_of(&change.before), members_of(&change.after));
        for host in if has_same_labels && !has_peers { &was ^ &is } else { &was | &is } {
            self.wake(&(tenant.clone(), host.clone()));
        }
    }

    /// Tells the sessions of the clusters whose routing tables may have changed.
    fn reroute(&self, events: &[WatchEvent]) {
        let Some(last) = events.last() else { return };
        let (mut clusters, mut hosts, mut routed) =
            (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        let (mut neighbours, mut targets) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for RowChange { key, before, after } in changes_of(events) {
            match (key, before, after) {
                (Key::Job(key), ..) if changes_endpoints(job_of(before), job_of(after)) => {
                    clusters.insert((&key.tenant, key.cluster.clone()));
                }
                (Key::Volume(key), ..) if restore_step(before) != restore_step(after) => {
                    clusters.insert((&key.tenant, key.cluster.clone()));
                }
                (Key::DeploymentCluster(tenant, _, cluster), _, None) => {
                    clusters.insert((tenant, cluster.clone()));
                }
                (Key::DeploymentCluster(tenant, deployment, cluster), ..)
                    if spec_of(before) != spec_of(after) =>
                {
                    targets.entry((tenant, deployment)).or_default().push(cluster);
                }
                (Key::Host(tenant, host), Some(Row::Host(was)), Some(Row::Host(is)))
                    if (&was.agent, was.contact, was.state)
                        != (&is.agent, is.contact, is.state)
                        && !is.differs_only_in_session(was) =>
                {
                    neighbours.push((tenant, host));
                }
                (Key::Cluster(tenant, _), ..) => {
                    let (was, is) = (members_of(before), members_of(after));
                    hosts.extend(
                        was.symmetric_difference(&is).map(|host| (tenant.clone(), (*host).clone())),
                    );
                }
                (Key::Object(tenant, ObjectKind::Route, _), ..) => {
                    routed.extend(
                        [before, after]
                            .into_iter()
                            .filter_map(routed_by)
                            .map(|name| (tenant, name)),
                    );
                }
                _ => {}
            }
        }
        self.context().ledger.read(|state| {
            let own = neighbours.into_iter().filter_map(|(tenant, host)| {
                Some((tenant, state.cluster_of(tenant, host)?.clone()))
            });
            clusters.extend(own);
            // Without jobs, a new target or spec changes a table only through its routes and its short names.
            for ((tenant, deployment), changed) in targets {
                if state.shares_networks(tenant, deployment)
                    || state.routes(tenant).any(|(_, route)| route.deployment == *deployment)
                {
                    clusters.extend(changed.into_iter().map(|cluster| (tenant, cluster.clone())));
                }
            }
            for (tenant, deployment) in routed {
                let own = state.deployment_clusters_of(tenant, deployment);
                clusters.extend(own.map(|((.., cluster), _)| (tenant, cluster.clone())));
            }
            for (tenant, cluster) in clusters {
                let members =
                    state.cluster(tenant, &cluster).into_iter().flat_map(|row| &row.spec.members);
                hosts.extend(members.map(|host| (tenant.clone(), host.clone())));
            }
        });
        let entries = self.entries();
        for entry in hosts.iter().filter_map(|host| entries.get(host)) {
            entry.reroute.send_replace(last.revision);
        }
    }

    fn wake(&self, host: &HostKey) {
        if let Some(entry) = self.entries().get(host) {
            entry.wake.notify_one();
        }
    }

    /// Ends the session of a host if the state requires it. The agent gets the reason.
    pub(crate) fn check_status(&self, host: &HostKey) {
        let (tenant, name) = host;
        let context = self.context();
        let entries = self.entries();
        let Some(entry) = entries.get(host) else { return };
        let status = context.ledger.read(|state| {
            match session_status(state.host(tenant, name), context.node_id, entry.session) {
                // After a restore of the control plane, the machine's successor has returned.
                SessionStatus::InForce
                    if !state.is_enrolled_as(tenant, name, entry.renewals.key()) =>
                {
                    SessionStatus::Distrusted
                }
                status => status,
            }
        });
        entry.end.send_if_modified(|said| {
            // `Distrusted` is not final: the host is lost later.
            let said_last = said.is_some_and(|end| end != EndReason::Distrusted);
            let end = EndReason::of(status).filter(|end| !said_last && *said != Some(*end));
            *said = end.or(*said);
            end.is_some()
        });
    }
}

fn changes_of(events: &[WatchEvent]) -> impl Iterator<Item = &RowChange> {
    events.iter().flat_map(|event| event.changes.iter())
}

fn job_of(row: &Option<Row>) -> Option<&Job> {
    match row {
        Some(Row::Job(job)) => Some(job),
        _ => None,
    }
}
