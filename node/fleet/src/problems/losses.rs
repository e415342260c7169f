//! Volumes that lack the data of their jobs.

use super::ProblemGroup;
use crate::{FleetView, counted, health::takes_orders, rows::ListItem};
use api::v1::Health;
use model::{
    Contact, DataLoss, Deployment, ExpectedData, HostState, LossCause, Name, StoredVolume,
    Timestamp, VolumeKey,
};
use std::collections::BTreeMap;

impl<'a> FleetView<'a> {
    /// One problem for each deployment, which need not exist any more.
    pub(super) fn of_losses(self, only: Option<&'a Deployment>) -> Vec<ProblemGroup<'a>> {
        let mut groups: BTreeMap<&Name, ProblemGroup<'a>> = BTreeMap::new();
        let losses = self.state.losses(self.tenant);
        let losses = losses.filter_map(|(key, copy)| Some((key, copy, copy.loss.as_ref()?.since)));
        for (key, copy, since) in self.awaited_volumes().chain(losses) {
            let name = &key.deployment;
            // `of_restores` has the volumes that a backup is about to fill.
            if only.is_some_and(|only| only.meta.name != *name) || copy.restore.is_some() {
                continue;
            }
            let found = groups.entry(name).or_insert_with(|| ProblemGroup {
                of: self
                    .state
                    .deployment(self.tenant, name)
                    .map(|row| (row, row.workload_revision)),
                ..ProblemGroup::new(format!("data/{name}"), Health::Failing, self.now)
            });
            found.add(self, ListItem::Volume(key, copy), since);
            if found.needs_text_of(&key.cluster) {
                let of_loss = || Some(self.loss_text(key, copy, copy.loss.as_deref()?));
                found.text = self.awaited_text(key).or_else(of_loss).unwrap_or_default();
            }
        }
        let titled = |(name, found): (&Name, ProblemGroup<'a>)| {
            let volumes = counted(found.cases.len(), "volume");
            let title = format!("{name} lacks the data of {volumes} on {}", found.places());
            ProblemGroup { title, ..found }
        };
        groups.into_iter().filter(|(_, found)| !found.cases.is_empty()).map(titled).collect()
    }

    /// The volumes for which `replace` jobs wait. Other jobs have lost their host, and say so themselves. A site without
    /// any contact could start no job anyway.
    fn awaited_volumes(self) -> impl Iterator<Item = (&'a VolumeKey, &'a StoredVolume, Timestamp)> {
        let absent =
            self.hosts().filter(|row| !takes_orders(row) || row.state == HostState::Untrusted);
        absent.flat_map(move |row| {
            let is_awaited = move |(key, _): &(&VolumeKey, &StoredVolume)| {
                let cluster = self.state.cluster(self.tenant, &key.cluster);
                cluster.is_some_and(|cluster| self.reach(cluster).connected > 0)
                    && self.state.users_of_volume(key).next().is_some()
                    && self.state.open_loss(key).is_none()
                    && self.state.awaited_data(key).is_some()
            };
            let all = self.state.volumes_on(self.tenant, &row.meta.name).filter(is_awaited);
            all.map(move |(key, copy)| (key, copy, ListItem::Host(row).since(self)))
        })
    }

    fn awaited_text(self, key: &VolumeKey) -> Option<String> {
        let why = self.state.awaited_data(key)?;
        let restore = self.state.restores_in(self.tenant, &key.deployment, &key.cluster).pop();
        let next = match restore {
            Some(set) => format!("A restore on host {} is under way", set.key.host),
            None => format!("You can {}", self.state.ways_to_data(key)),
        };
        Some(format!("A job waits for the volume {key}: {why}. {next}."))
    }

    fn ways_to_fill(self, key: &VolumeKey, copy: &StoredVolume) -> String {
        let VolumeKey { deployment, cluster, .. } = key;
        let way = match self.state.expected_data(key) {
            Some(ExpectedData::Earlier(at)) => format!(
                "Copy it with `muster volume export {at} data.tar` and `muster volume import {key} data.tar{}`",
                if copy.is_outdated() { " --replace" } else { "" }
            ),
            _ if copy.is_outdated() => format!(
                "Find that one with `muster get volumes`, and copy it with `muster volume export` and \
                 `muster volume import {key} FILE --replace`"
            ),
            _ => format!(
                "Fill it with `muster volume import {key} FILE` or `muster volume restore {deployment}/{cluster}`, \
                 or stop the site and run `muster volume import-docker {deployment} --cluster {cluster}`"
            ),
        };
        let start = if copy.is_outdated() { "without that data" } else { "empty" };
        format!("{way}. To start {start}, run `muster volume accept-loss {key}`")
    }

    fn loss_text(self, key: &VolumeKey, copy: &StoredVolume, loss: &DataLoss) -> String {
        let VolumeKey { deployment, cluster, host, .. } = key;
        if loss.cause == LossCause::Displaced && !copy.is_lost() {
            return format!(
                "The volume {key} may lack some writes: {loss}. Copy them from that machine's disk, \
                 and then run `muster volume accept-loss {key}`."
            );
        }
        let state = if copy.is_lost() {
            "is lost".to_owned()
        } else {
            format!("is empty or older on host {host}")
        };
        if let Some(set) = self.state.restores_in(self.tenant, deployment, cluster).first() {
            return format!(
                "The volume {key} {state}: {loss}. A restore on host {} is under way.",
                set.key.host
            );
        }
        if copy.is_awaited() || copy.is_outdated() {
            return format!(
                "Jobs wait for the volume {key}: {loss}. {}.",
                self.ways_to_fill(key, copy)
            );
        }
        let records = || self.state.backups_of(self.tenant, Some(deployment), Some(cluster));
        let origin = self.state.host(self.tenant, &loss.host);
        let is_left = self.state.data_left_on(key, copy) == Some(&loss.host)
            && origin.is_none_or(|row| row.state != HostState::Untrusted && row.replaced.is_none());
        let is_reachable =
            origin.is_some_and(|row| matches!(row.contact, Contact::Connected { .. }));
        // A restore takes the backup of an earlier host only by its id.
        let has_backup = records().any(|(at, record)| {
            record.newest.is_some() && (at.host == loss.host || at.host == *host)
        });
        // A copy that was left behind is newer than its backup.
        let folder = key.id.host_folder().filter(|_| is_reachable || !has_backup);
        let way_back = if let Some(path) = folder {
            format!("Copy the files to {path} on {host} yourself and accept the loss")
        } else if origin.is_none() && loss.cause == LossCause::HostDeleted && !has_backup {
            format!(
                "Let {0} join again with its disk and run `muster cluster add-host {cluster} {0}`",
                loss.host
            )
        } else if is_left && (is_reachable || !has_backup) {
            "Move it with `muster volume export` and `import`, return to it with `muster volume use`"
                .to_owned()
        } else if has_backup {
            format!("Restore its backup with `muster volume restore {deployment}/{cluster}`")
        } else if records().any(|(_, record)| record.password.is_some()) {
            format!(
                "Choose a backup with `muster backup list {deployment}/{cluster}` and `muster volume restore --backup`"
            )
        } else {
            "Fill it with `muster volume import`".to_owned()
        };
        let policy = self.state.backup_policy_of(self.tenant, deployment);
        let backups = policy.map_or("", |_| " Until then it is not backed up.");
        format!(
            "The volume {key} {state}: {loss}. {way_back}, or continue without the data: \
             `muster volume accept-loss {key}`.{backups}"
        )
    }
}
