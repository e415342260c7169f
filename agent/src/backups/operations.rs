//! The work on repositories that runs beside the agent's loop: retention, verification and listing.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use identity::{Mask, Secret};
use model::{BackupCause, BackupOrder, Clock, Name, Retention};

use super::restore::load_program;
use super::retention::{Scope, expired};
use super::{Archive, BackupError, BackupParts, ClosingRecord, DataOwner, RepositoryAccess};

/// Most characters of an error that control gets.
const MESSAGE_CHARS_MAX: usize = 250;

/// The secrets of this host.
pub(crate) trait BackupSecrets: Send + Sync {
    /// The newest value of a key.
    fn value<'a>(&'a self, name: &'a Name, key: &'a str) -> BoxFuture<'a, Option<Secret<Vec<u8>>>>;

    /// All values, none of which may appear in a message.
    fn values(&self) -> Vec<Secret<Vec<u8>>>;
}

/// Everything that the operations need.
pub(crate) struct BackupHost {
    pub(crate) parts: BackupParts,
    pub(crate) tenant: Name,
    pub(crate) name: Name,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) secrets: Arc<dyn BackupSecrets>,
}

impl BackupHost {
    pub(super) fn owner(&self, order: &BackupOrder) -> DataOwner {
        let (deployment, cluster) = (order.deployment.clone(), order.cluster.clone());
        DataOwner { tenant: self.tenant.clone(), deployment, cluster }
    }

    /// Removes secrets from an error, and then shortens it in the middle: a program's last words name the cause.
    pub(super) fn cleaned(&self, error: &BackupError) -> BackupError {
        let mut mask = Mask::of(&self.secrets.values());
        let masked = [mask.push(error.message.as_bytes()), mask.finish()].concat();
        let text = String::from_utf8_lossy(&masked);
        let mut text: Vec<char> =
            text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
        if text.len() > MESSAGE_CHARS_MAX {
            text.splice(MESSAGE_CHARS_MAX / 2 - 3..text.len() - MESSAGE_CHARS_MAX / 2, ['.'; 3]);
        }
        BackupError::new(error.cause, String::from_iter(text))
    }

    pub(super) async fn access(
        &self,
        order: &BackupOrder,
    ) -> Result<RepositoryAccess, BackupError> {
        let password = self.secrets.value(&order.password, &order.password_key()).await;
        let password = password.ok_or_else(|| {
            let message = format!("the control plane has not sent the secret {}", order.password);
            BackupError::new(BackupCause::Secret, message)
        })?;
        if password.expose().is_empty() {
            let message = format!("the password in the secret {} is empty", order.password);
            return Err(BackupError::new(BackupCause::Secret, message));
        }
        let mut login = BTreeMap::new();
        if let Some(name) = &order.credentials {
            for key in &order.login_keys {
                login.extend(self.secrets.value(name, key).await.map(|value| (key.clone(), value)));
            }
        }
        Ok(RepositoryAccess {
            address: order.repository.clone(),
            password,
            login,
            host: self.name.clone(),
            bytes_per_second: order.bytes_per_second,
        })
    }

    /// Removes the sets that have expired. Returns whether there were any, and the versions that have written the rest.
    pub(super) async fn apply_retention(
        &self,
        order: &BackupOrder,
        scope: &Scope,
        retention: Option<Retention>,
    ) -> Result<(bool, Vec<String>), BackupError> {
        let (access, repositories) = (self.access(order).await?, &self.parts.repositories);
        let sets = repositories.list(&access).await?;
        let ids = retention.map(|own| expired(&sets, scope, own)).unwrap_or_default();
        if !ids.is_empty() {
            repositories.forget(&access, &ids).await?;
        }
        let kept = sets.iter().filter(|set| !ids.contains(&set.id));
        let kept = kept.filter_map(|set| ClosingRecord::of(set, &order.deployment));
        let mut kept = Vec::from_iter(kept.filter(|own| own.cluster == order.cluster));
        kept.sort_by_key(|record| record.number);
        let mut versions = Vec::new();
        kept.iter().for_each(|own| model::Backup::add_version(&mut versions, &own.version));
        Ok((!ids.is_empty(), versions))
    }

    /// The complete backups of an order's deployment with their ids, the newest first.
    pub(super) async fn backups(
        &self,
        order: &BackupOrder,
    ) -> Result<Vec<(String, ClosingRecord)>, BackupError> {
        let sets = self.parts.repositories.list(&self.access(order).await?).await?;
        let complete = sets
            .iter()
            .filter_map(|set| Some((set.id.clone(), ClosingRecord::of(set, &order.deployment)?)));
        let mut all: Vec<_> = complete.filter(|(_, own)| own.cluster == order.cluster).collect();
        all.sort_by_key(|(_, record)| std::cmp::Reverse(record.number));
        Ok(all)
    }

    /// The newest backup that fits, and the order for its repository. `fits` also gets whether the repository is the
    /// present one. A failure of one repository does not hide the backups in another.
    pub(super) async fn find_backup(
        &self,
        order: &BackupOrder,
        fits: impl Fn(&str, &ClosingRecord, bool) -> bool,
    ) -> Result<Option<(String, ClosingRecord, BackupOrder)>, BackupError> {
        let mut failure = None;
        for one in order.for_each_repository() {
            let is_present = one.repository == order.repository;
            match self.backups(&one).await {
                Ok(all) => {
                    let found = all.into_iter().find(|(id, record)| fits(id, record, is_present));
                    if let Some((id, record)) = found {
                        return Ok(Some((id, record, one)));
                    }
                }
                Err(error) if may_be_absent(order, &error) => {}
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        failure.map_or(Ok(None), Err)
    }

    /// Downloads the backup with this id, or the newest if it is empty, into a local set as a restore would. Without ample
    /// room it only reads the backup. Returns its id.
    pub(super) async fn verify(
        &self,
        order: &BackupOrder,
        id: &str,
        set: &str,
    ) -> Result<String, BackupError> {
        let found = self.find_backup(order, |other, _, _| id.is_empty() || other == id).await?;
        let (id, record, source) = found.ok_or_else(|| not_found(id))?;
        let access = self.access(&source).await?;
        for (file, archive) in &record.files {
            let folder = self.parts.local.stage(set, archive.bytes.saturating_mul(2)).await.ok();
            let to = folder.map(|folder| folder.join("0"));
            while !self.download(&access, &id, file, archive, to.as_deref()).await? {}
        }
        if record.dump_application.is_some() {
            load_program(order, &record)?;
        }
        Ok(id)
    }

    /// Reads one file of a backup, and compares it with the closing record. Returns whether it is complete.
    pub(super) async fn download(
        &self,
        access: &RepositoryAccess,
        id: &str,
        file: &str,
        archive: &Archive,
        to: Option<&Path>,
    ) -> Result<bool, BackupError> {
        let error = match self.parts.repositories.download(access, id, (file, archive), to).await {
            Ok(None) => return Ok(false),
            Ok(Some(digest)) if [digest, Archive::UNKNOWN].contains(&archive.digest) => {
                return Ok(true);
            }
            Ok(Some(_)) => BackupError::new(BackupCause::Damaged, "its digest differs"),
            Err(error) => error,
        };
        Err(BackupError::new(error.cause, format!("{file} of backup {id}: {error}")))
    }
}

/// After a theft the new repository may not exist yet, and people may have deleted a retired one.
pub(super) fn may_be_absent(order: &BackupOrder, error: &BackupError) -> bool {
    error.cause == BackupCause::NoRepository && !order.retired.is_empty()
}

pub(super) fn not_found(id: &str) -> BackupError {
    let message = match id {
        "" => "it has no complete backup of this deployment".to_owned(),
        id => format!("it has no complete backup {id} of this deployment"),
    };
    BackupError::new(BackupCause::NotFound, message)
}
