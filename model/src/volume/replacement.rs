//! Plans the replacement of a dead machine: the fate of each of its volumes.

use super::restore::{RestoreOptions, RestoreSource};
use crate::{
    BackupKey, Contact, HostState, Name, Rejection, Revision, Slot, State, StoredVolume, Timestamp,
    VolumeId, VolumeKey, deployment::versions::is_lower, rejection::Code, replay,
};
use serde::{Deserialize, Serialize};

/// Volumes that a rejection names.
const NAMED_MAX: usize = 8;

/// The mark of a host whose machine was given up and barred. It ends when a new machine connects.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Replaced {
    /// The host that has taken its place; `None` if it waits for a new machine.
    pub by: Option<Name>,
    /// Revision of the replacement.
    pub at: Revision,
}

/// The order of the machines that have had a host: see [`State::is_lost_successor`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Succession {
    /// A time at which the present machine had the host.
    pub since: Timestamp,
    /// The keys of the machines from which successors have taken it.
    pub former_keys: Vec<crate::Digest>,
    /// Whether the present machine has yet to connect, so that a report of data is that of the machine before it.
    pub is_awaited: bool,
    /// Whether it is awaited, and a machine before it has got orders with `stopAfter` since the restore.
    pub follows_orders: bool,
}

/// A request to replace the dead machine of a host.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ReplaceHost {
    /// Tenant.
    pub tenant: Name,
    /// Host.
    pub host: Name,
    /// The host that takes its place; `None`: a new machine joins under its name.
    pub spare: Option<Name>,
    /// The volumes that are not restored, by name.
    pub empty: Vec<String>,
    /// Whether to restore also the volumes whose jobs have written to another copy since.
    pub overwrite: bool,
    /// See [`Restore::allow_newer`](crate::Restore::allow_newer).
    pub allow_newer: bool,
    /// Whether the operator vouches that the machine is off, which ends the wait for its `stop` jobs.
    pub powered_off: bool,
}

/// The fate of a volume of a dead machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeFate {
    /// It is restored from its backup.
    Restored,
    /// Its job starts without it.
    Empty,
    /// No job needs this copy.
    Dropped,
    /// Its job waits until an operator has chosen a backup.
    Lost,
}

/// A volume of a dead machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplacedVolume {
    /// The copy.
    pub key: VolumeKey,
    /// Its fate.
    pub fate: VolumeFate,
    /// Its backup, also if that is not restored.
    pub source: Option<RestoreSource>,
}

impl VolumeKey {
    /// The copy that takes the place of this one on another host.
    pub(crate) fn moved_to(&self, host: &Name) -> Self {
        let mut moved = Self { host: host.clone(), ..self.clone() };
        if let VolumeId::OfJob { slot: Slot::Host(own), .. } = &mut moved.id {
            own.clone_from(host);
        }
        moved
    }
}

fn listed<'a>(
    keys: impl IntoIterator<Item = &'a VolumeKey>,
    before: &str,
    between: &str,
) -> String {
    let mut names: Vec<String> = keys.into_iter().map(|key| format!("{before}{key}")).collect();
    if names.len() > NAMED_MAX {
        names.splice(NAMED_MAX.., ["...".to_owned()]);
    }
    names.join(between)
}

impl State {
    /// The backup that has the data of a copy: that of its restore, or the newest one of the host that had the data.
    pub(crate) fn source_of(&self, key: &VolumeKey, copy: &StoredVolume) -> Option<RestoreSource> {
        // Data that was set aside has died with its machine.
        let is_asked = |restore: &&crate::Restore| {
            restore.source.options.kept.is_none() && restore.step != crate::RestoreStep::Undo
        };
        if let Some(restore) = copy.restore.as_deref().filter(is_asked) {
            return Some(restore.source.clone());
        }
        self.newest_source(key, copy)
    }

    /// Like [`Self::source_of`], whatever a restore has asked for.
    pub(crate) fn newest_source(
        &self,
        key: &VolumeKey,
        copy: &StoredVolume,
    ) -> Option<RestoreSource> {
        let origin = key.moved_to(copy.loss.as_ref().map_or(&key.host, |loss| &loss.host));
        self.recorded_source(&BackupKey::of(&origin), Some(&origin.id))
    }

    /// The newest backup of a record, if it has the volume.
    pub(crate) fn recorded_source(
        &self,
        key: &BackupKey,
        volume: Option<&VolumeId>,
    ) -> Option<RestoreSource> {
        let backup = self.backups.get(key)?.newest.as_ref()?;
        volume.is_none_or(|id| backup.has(id)).then(|| RestoreSource {
            id: backup.id.clone(),
            or_later: Some((backup.copy.clone(), backup.number)),
            time: Some(backup.time),
            version: backup.version.clone(),
            host: Some(key.host.clone()),
            options: Default::default(),
        })
    }

    /// The version that the cluster should run, if `version` is a newer one or has no known order.
    fn version_below(&self, key: &BackupKey, version: &str) -> Option<&str> {
        let row = self.deployment(&key.tenant, &key.deployment).filter(|_| !version.is_empty())?;
        let at = (key.tenant.clone(), key.deployment.clone(), key.cluster.clone());
        let part = self.deployment_clusters.get(&at);
        let own = &part.map_or(&row.spec, |part| row.spec_at(row.revision_on(part)).1).version;
        let history = row.revisions.iter().map(|revision| &revision.spec).chain([&row.spec]);
        is_lower(own, version, history.map(|spec| spec.version.as_str())).then_some(own.as_str())
    }

    /// Rejects a backup of a record that the present policies do not lead to.
    pub(crate) fn check_repository(
        &self,
        key: &BackupKey,
        source: &RestoreSource,
    ) -> Result<(), Rejection> {
        let host = source.host.as_ref().unwrap_or(&key.host).clone();
        let record = self.backups.get(&BackupKey { host, ..key.clone() });
        let recorded = record.and_then(|own| own.newest.as_ref()).filter(|_| source.host.is_some());
        let Some(address) = recorded.map(|own| &own.repository) else { return Ok(()) };
        let BackupKey { tenant, deployment, cluster, .. } = key;
        let policy = self.backup_policy_of(tenant, deployment);
        if policy.is_some_and(|(_, policy)| self.names_repository(key, policy, address)) {
            return Ok(());
        }
        let message = format!(
            "the backup of {deployment}/{cluster} is in {address}, which no policy for {deployment} names"
        );
        let remedy =
            "apply a policy with that repository, without the name of the cluster".to_owned();
        Err(Rejection { remedy, ..Code::NoBackup.reject(message) })
    }

    /// Rejects a backup that the deployment's version may be unable to read.
    pub(crate) fn check_backup_version(
        &self,
        key: &BackupKey,
        (version, options): (&str, &RestoreOptions),
    ) -> Result<(), Rejection> {
        let is_of_own_package = |row: &crate::Deployment| {
            self.package(&key.tenant, &row.spec.package, version).is_some()
        };
        // The versions of two packages have no order.
        if options.from.is_some()
            && !self.deployment(&key.tenant, &key.deployment).is_some_and(is_of_own_package)
        {
            return Ok(());
        }
        let Some(own) = self.version_below(key, version) else { return Ok(()) };
        let BackupKey { deployment, cluster, .. } = key;
        let message = format!(
            "version {version} wrote the backup of {deployment}/{cluster}, which has the older version {own}"
        );
        Err(Code::NewerBackup.reject(message).at("allow_newer"))
    }

    /// Whether a machine has become this host after the backup from which the control plane was restored. Only a join
    /// gives another key a certificate, so one that was issued since proves that.
    pub fn is_lost_successor(
        &self,
        (tenant, host): (&Name, &Name),
        key: crate::Digest,
        issued_at: Timestamp,
    ) -> bool {
        let is_free = |own: &Replaced| own.by.is_none() && own.at < *self.globals.restored_at;
        // A renewal gives a new certificate too, so a machine that has lost the host never gets it back.
        let is_later = |own: &Succession| issued_at > own.since && !own.former_keys.contains(&key);
        self.globals.restored_from.is_some_and(|from| issued_at > from)
            && self.host(tenant, host).is_some_and(|row| {
                row.agent_key != Some(key)
                    && row.contact != Contact::Never
                    && row.state != HostState::Untrusted
                    && row.succession.as_deref().is_none_or(is_later)
                    && row.replaced.as_ref().is_none_or(is_free)
            })
    }

    /// The cluster in which the successor of a host takes its place. A distrusted host has left its cluster.
    pub(crate) fn cluster_to_take_over(&self, tenant: &Name, host: &Name) -> Option<&Name> {
        let mut of_volumes = self.volumes_on(tenant, host).filter(|(key, copy)| {
            !copy.deleting
                && self.cluster(tenant, &key.cluster).is_some()
                && self.has_latest_data(key, copy)
        });
        let known =
            self.cluster_of(tenant, host).or_else(|| self.cluster_before_theft(tenant, host));
        known.or_else(|| Some(&of_volumes.next()?.0.cluster))
    }

    /// Whether a job would use this copy, or has moved on without its data.
    fn has_latest_data(&self, key: &VolumeKey, copy: &StoredVolume) -> bool {
        let is_missed = |(_, other): (_, &StoredVolume)| {
            other.loss.as_ref().is_some_and(|loss| loss.host == key.host)
        };
        // An agent has found it, and no deployment has used it.
        let is_stray =
            copy.used == Revision(0) && self.deployment(&key.tenant, &key.deployment).is_none();
        copy.restore.is_some()
            || !is_stray
                && !key.id.is_replaced()
                && (self.is_live_copy(key) || self.copies_of(key.clone()).any(is_missed))
    }

    /// The host whose copy a restore on `target` would displace, although a job has written to it since.
    fn written_since(&self, key: &VolumeKey, copy: &StoredVolume, target: &Name) -> Option<&Name> {
        if copy.restore.as_ref().is_some_and(|restore| restore.overwrite) && key.host == *target {
            return None;
        }
        let other = if self.is_per_host(key) {
            self.copies_of(key.moved_to(target)).find(|(at, _)| at.host == *target)
        } else {
            self.current_copy(key.clone())
        };
        other.filter(|(at, own)| at.host != key.host && !own.is_lost()).map(|(at, _)| &at.host)
    }

    /// Whether the data that a copy lacks has stayed on the spare that takes its place.
    pub(crate) fn is_on_spare(
        &self,
        (key, copy): (&VolumeKey, &StoredVolume),
        spare: &Name,
    ) -> bool {
        let there = self.volumes.get(&key.moved_to(spare)).filter(|_| key.host != *spare);
        copy.lack().is_some_and(|loss| loss.host == *spare)
            && there.is_some_and(|own| !own.deleting && own.doubt.is_none())
    }

    /// Whether a host is known to have an agent that cannot restore this backup of a deployment.
    pub(crate) fn is_too_old_for(
        &self,
        host: &Name,
        key: &BackupKey,
        source: &RestoreSource,
    ) -> bool {
        if self.is_before(18) {
            return replay::v17::is_too_old_for(self, host, key, source);
        }
        // An agent of 0.17 would leave the host folders and the claims out.
        let mut all = self.volumes_in(&key.tenant, &key.deployment, &key.cluster);
        let has_folders = all.any(|(at, copy)| {
            !*source.options.is_local && self.is_saved_folder(at)
                || copy.claim.is_some_and(|facts| facts.obstacle.is_none())
        });
        let row = self.host(&key.tenant, host);
        row.is_some_and(|row| *row.is_outdated || has_folders && row.agent_lacks(18))
    }

    /// Whether the repository has only backups from before the data of a copy was exchanged. An operator has to choose
    /// among those, and only a live host can list them.
    fn has_earlier_backups(&self, key: &VolumeKey, copy: &StoredVolume) -> bool {
        if self.is_before(17) {
            return false;
        }
        let origin = key.moved_to(copy.loss.as_ref().map_or(&key.host, |loss| &loss.host));
        let record = self.backups.get(&BackupKey::of(&origin));
        record.is_some_and(|record| record.newest.is_none() && record.password.is_some())
    }

    /// Without a restore, a job would start on the spare's older copy, or empty once that is deleted.
    fn check_spare_is_empty(&self, key: &VolumeKey, spare: &Name) -> Result<(), Rejection> {
        let own = key.moved_to(spare);
        if own == *key || !self.volumes.contains(&own) {
            return Ok(());
        }
        let message =
            format!("host {spare} has an older copy of {key}, and no backup has the last data");
        let remedy = format!(
            "choose another spare, or run `muster volume delete {own} --host {spare}` and wait for it"
        );
        Err(Rejection { remedy, ..Code::Replacement.reject(message).at("spare") })
    }

    /// The fates of a host's volumes.
    ///
    /// # Errors
    /// The request does not say what to do about a volume without a backup, about one that was written since, or about
    /// a backup of a newer version.
    pub fn replacement(&self, request: &ReplaceHost) -> Result<Vec<ReplacedVolume>, Rejection> {
        let ReplaceHost { tenant, host, spare, empty, .. } = request;
        let (target, cluster) =
            (spare.as_ref().unwrap_or(host), self.cluster_to_take_over(tenant, host));
        let (mut plan, mut unsaved, mut written) = (Vec::new(), Vec::new(), Vec::new());
        for (key, copy) in self.volumes_on(tenant, host) {
            let is_restorable = cluster == Some(&key.cluster) && !self.is_left_out(key);
            // A claim may have got its obstacle after the last backup.
            let is_claim = cluster == Some(&key.cluster) && copy.claim.is_some();
            let source = self.source_of(key, copy).filter(|_| is_restorable || is_claim);
            let successor = self.written_since(key, copy, target);
            let fate = if copy.deleting || !self.has_latest_data(key, copy) {
                VolumeFate::Dropped
            } else if *copy.awaits_first_use || empty.contains(&key.to_string()) {
                VolumeFate::Empty
            } else if self.is_on_spare((key, copy), target) {
                let message = format!(
                    "host {target} has the data of {key}, without what was written on host {host}"
                );
                let remedy = format!("add --empty {key} to continue with the copy on {target}");
                return Err(Rejection { remedy, ..Code::WrittenSince.reject(message).at("empty") });
            } else if let Some(source) = &source {
                self.check_repository(&BackupKey::of(key), source)?;
                if !request.allow_newer && !copy.restore.as_ref().is_some_and(|own| own.allow_newer)
                {
                    self.check_backup_version(
                        &BackupKey::of(key),
                        (&source.version, &source.options),
                    )?;
                }
                written.extend(successor.filter(|_| !request.overwrite).map(|other| (key, other)));
                VolumeFate::Restored
            } else if is_restorable && successor.is_none() && self.has_earlier_backups(key, copy) {
                self.check_spare_is_empty(key, target)?;
                VolumeFate::Lost
            } else {
                let is_free = copy.claim.is_some_and(|facts| facts.is_foreign || !facts.has_data());
                unsaved.extend((!is_free).then_some(key));
                VolumeFate::Empty
            };
            plan.push(ReplacedVolume { key: key.clone(), fate, source });
        }
        let is_repeated = self.host(tenant, host).is_some_and(|row| row.replaced.is_some());
        let is_known = |name: &&String| plan.iter().any(|own| own.key.to_string() == **name);
        if let Some(name) = empty.iter().find(|name| !is_repeated && !is_known(name)) {
            let name = name[..name.floor_char_boundary(200)].escape_debug();
            let message = format!("host {host} has no volume {name}");
            return Err(Code::UnknownVolume.reject(message).at("empty"));
        }
        if !unsaved.is_empty() {
            let keys = || unsaved.iter().copied();
            let message = format!("host {host} has no backup of {}", listed(keys(), "", ", "));
            let remedy =
                format!("to start without that data, add {}", listed(keys(), "--empty ", " "));
            return Err(Rejection { remedy, ..Code::NoBackup.reject(message).at("empty") });
        }
        if let Some((_, other)) = written.first() {
            let keys = || written.iter().map(|(key, _)| *key);
            let message = format!(
                "host {other} has a copy of {} that was written since",
                listed(keys(), "", ", ")
            );
            let remedy = format!(
                "add --overwrite to return to the backup, which keeps that copy too, or {} to continue with it",
                listed(keys(), "--empty ", " ")
            );
            return Err(Rejection { remedy, ..Code::WrittenSince.reject(message).at("overwrite") });
        }
        Ok(plan)
    }
}
