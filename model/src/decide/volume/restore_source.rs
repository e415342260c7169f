//! Chooses the backup of a restore, and the copies that it replaces.

use crate::{
    Backup, BackupKey, Name, Rejection, RestoreOptions, RestoreSource, VolumeKey,
    decide::{Decision, check::CheckResult},
    rejection::Code,
};

pub(super) fn no_backup<T>(field: &str, message: String, remedy: &str) -> Result<T, Rejection> {
    Err(Rejection { remedy: remedy.to_owned(), ..Code::NoBackup.reject(message).at(field) })
}

/// A source of which control knows only the id.
pub(super) fn source_with_id(id: &str) -> RestoreSource {
    let (or_later, time, version, host, options) = Default::default();
    RestoreSource { id: id.to_owned(), or_later, time, version, host, options }
}

impl Decision<'_> {
    /// The copies whose data a restore on the host of `key` replaces: its own, or else those of the only other host.
    pub(super) fn copies_to_replace(&self, key: &BackupKey) -> Result<Vec<VolumeKey>, Rejection> {
        let all = self.state.volumes_in(&key.tenant, &key.deployment, &key.cluster);
        let live = all.filter(|(at, _)| !at.id.is_replaced() && self.state.is_live_copy(at));
        let (own, others): (Vec<_>, Vec<_>) =
            live.map(|(at, _)| at.clone()).partition(|at| at.host == key.host);
        if !own.is_empty() {
            return Ok(own);
        }
        if others.iter().any(|at| at.host != others[0].host) {
            let message = format!(
                "several hosts have volumes of {}, and {} is none of them",
                key.deployment, key.host
            );
            let remedy = "name the host whose volumes are to be restored".to_owned();
            return Err(Rejection { remedy, ..Code::NoBackup.reject(message).at("host") });
        }
        Ok(others)
    }

    /// The backup with this id, or else the newest one of the data that the `replaced` copies should have.
    pub(super) fn choose_source(
        &self,
        key: &BackupKey,
        (id, options): (Option<&str>, &RestoreOptions),
        replaced: &[VolumeKey],
    ) -> Result<RestoreSource, Rejection> {
        let mut copies: Vec<_> =
            replaced.iter().filter_map(|at| Some((at, self.state.volumes.get(at)?))).collect();
        copies.sort_by_key(|(_, copy)| copy.loss.is_none());
        let newest = copies.iter().find_map(|(at, copy)| self.state.newest_source(at, copy));
        let newest =
            newest.or_else(|| self.state.recorded_source(key, None).filter(|_| copies.is_empty()));
        let newest = match &options.from {
            Some(name) => self.newest_of(key, name).map(|backup| RestoreSource {
                time: Some(backup.time),
                version: backup.version.clone(),
                ..source_with_id(&backup.id)
            }),
            None => newest,
        };
        let list =
            "`muster backup list` shows the backups in the repository: name one with --backup";
        let source = match (id, newest) {
            (None, Some(newest)) => newest,
            (Some(id), Some(newest)) if newest.id == id => {
                RestoreSource { or_later: None, ..newest }
            }
            (Some(id), _) if Backup::is_id(id) => source_with_id(id),
            (Some(_), _) => {
                return no_backup("backup", "this is not the id of a backup".to_owned(), list);
            }
            (None, None) => {
                let name = options.from.as_ref().map_or_else(|| key.to_string(), Name::to_string);
                return no_backup("backup", format!("no backup of {name} is known"), list);
            }
        };
        if id.is_none() {
            self.state.check_repository(key, &source)?;
        }
        let mut source = RestoreSource { options: options.clone().into(), ..source };
        if id.is_none() {
            self.check_hides_no_deleted_data(key, replaced, &source)?;
        }
        let record = self.state.backups.get(key).filter(|_| options.from.is_none());
        if let Some(copy) = record.and_then(|record| record.update.find(&source.id)) {
            source.time = Some(copy.time);
            source.options.is_local.0 = true;
        }
        self.check_agent_restores(key, &source)?;
        Ok(source)
    }

    /// The newest backup that any host of the cluster of `key` has made of a deployment.
    pub(super) fn newest_of<'a>(
        &'a self,
        key: &'a BackupKey,
        deployment: &'a Name,
    ) -> Option<&'a Backup> {
        let all = self.state.backups_of(&key.tenant, Some(deployment), Some(&key.cluster));
        all.filter_map(|(_, record)| record.newest.as_ref()).max_by_key(|backup| backup.time)
    }

    pub(super) fn check_agent_restores(
        &self,
        key: &BackupKey,
        source: &RestoreSource,
    ) -> CheckResult {
        let host = &key.host;
        if !self.state.is_too_old_for(host, key, source) {
            return Ok(());
        }
        let message = format!("the agent of host {host} is too old for this restore");
        no_backup("host", message, &format!("upgrade it first with `muster host upgrade {host}`"))
    }
}
