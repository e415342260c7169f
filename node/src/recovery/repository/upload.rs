//! Uploads a backup, and removes old ones.

use super::{
    AUDIT, FILES, FORMAT, Record, RepositoryError, STAGE, STATE, clear_stage, complete,
    link_audit_log, open,
};
use crate::recovery::automatic;
use api::v1;
use model::{RepositoryAddress, Timestamp};
use node_core::{NodeContext, config::BackupsConfig};
use node_registry::Artifacts;
use restic::{Kind, NewSet, Repository, Set};
use std::time::Duration;
use tokio::fs;

/// An incomplete backup of this age is no longer being uploaded.
const ABANDONED_MS: u64 = 2 * 24 * 60 * 60 * 1_000;

pub(super) async fn open_own(context: &NodeContext) -> Result<Repository, RepositoryError> {
    let address = RepositoryAddress::parse(&context.config.backups.repository).map_err(|_| {
        let message = format!("control node {} has no repository for backups", context.node_id);
        RepositoryError::new(message, "set backups.repository, as docs/backups.md shows")
    })?;
    open(&context.config, address, format!("{}-{}", context.cluster_id, context.node_id)).await
}

/// Uploads a backup at an operator's request.
pub(crate) async fn upload_now(
    artifacts: &Artifacts,
) -> Result<v1::UploadedBackup, RepositoryError> {
    let context = artifacts.context();
    let repository = open_own(context).await?;
    let _turn = context.backups.upload_turn().await;
    let (id, record, added_bytes) = upload(artifacts, &repository).await.inspect_err(|error| {
        context.backups.uploads().1 = error.with_remedy();
    })?;
    let problem = remove_old(context, &repository, false).await.err();
    let problem = problem.map(|error| error.with_remedy()).or_else(|| record.gap());
    *context.backups.uploads() = (Some(record.time()), problem.clone().unwrap_or_default());
    Ok(v1::UploadedBackup {
        id,
        revision: record.revision,
        registry_files: record.files,
        added_bytes,
        has_authority_key: record.has_authority_key,
        warnings: problem.into_iter().collect(),
    })
}

/// Returns the id, the record and the added bytes. The caller has the turn.
pub(super) async fn upload(
    artifacts: &Artifacts,
    repository: &Repository,
) -> Result<(String, Record, u64), RepositoryError> {
    let context = artifacts.context();
    clear_stage(&context.folders).await?;
    let saved = Box::pin(stage_and_save(artifacts, repository)).await;
    clear_stage(&context.folders).await?;
    saved
}

async fn stage_and_save(
    artifacts: &Artifacts,
    repository: &Repository,
) -> Result<(String, Record, u64), RepositoryError> {
    let context = artifacts.context();
    let (config, stage) = (&context.config.backups, context.folders.data().join(STAGE));
    let backup = automatic::current(context).await.map_err(|error| {
        RepositoryError::new(error.to_string(), "check that the control nodes have a majority")
    })?;
    let time_ms = context.clock.now().0;
    fs::create_dir_all(stage.join(FILES)).await?;
    let (files, files_missing) = artifacts.link_files(&backup.state, &stage.join(FILES)).await?;
    let record = Record {
        format: FORMAT,
        control_plane: backup.cluster_id.clone(),
        revision: backup.state.globals.revision.0,
        time_ms,
        files,
        files_missing,
        has_authority_key: config.include_authority_key,
    };
    automatic::write_file(config, backup, stage.join(STATE)).await?;
    context.audit.flush(Duration::from_secs(5)).await;
    link_audit_log(&context.folders.audit(), &stage.join(AUDIT)).await?;
    let mut names = vec![STAGE.to_owned()];
    if record.has_authority_key {
        names.extend(["identity/authority.pem", "identity/authority.key"].map(str::to_owned));
    }
    let (tags, text) = ([tag_of(&record.control_plane)], serde_json::to_string(&record));
    let text = text.map_err(std::io::Error::other)?;
    let set = NewSet { folder: context.folders.data(), names: &names, tags: &tags, record: &text };
    let saved = repository.save(set).await?;
    read_back(repository, &saved.id).await?;
    tracing::info!(id = saved.id, revision = record.revision, "uploaded a backup");
    Ok((saved.id, record, saved.bytes_added))
}

/// Downloads the state of a backup, whose digests restic checks.
pub(super) async fn read_back(repository: &Repository, id: &str) -> Result<(), RepositoryError> {
    let read = repository.read(id, &format!("{STAGE}/{STATE}"), &mut tokio::io::sink()).await;
    read.map(drop).map_err(|error| {
        RepositoryError::new(
            format!("backup {id} cannot be read back: {error}"),
            error.kind.remedy(),
        )
    })
}

fn tag_of(control_plane: &str) -> String {
    format!("control-plane={control_plane}")
}

/// Applies `backups.keep`. With `must_prune`, it also finishes an earlier attempt.
pub(super) async fn remove_old(
    context: &NodeContext,
    repository: &Repository,
    must_prune: bool,
) -> Result<(), RepositoryError> {
    let removed = async {
        let (sets, own) = (repository.list().await?, context.cluster_id.as_str());
        let old = expired(&sets, own, &context.config.backups, context.clock.now());
        repository.forget(&old).await?;
        if must_prune || !old.is_empty() { repository.prune().await } else { Ok(()) }
    };
    match Box::pin(removed).await {
        // The owner of an append-only server removes old backups, and a lock is another node's upload.
        Err(error) if !matches!(error.kind, Kind::AppendOnly | Kind::Locked) => {
            let message = format!("old backups were not removed: {error}");
            Err(RepositoryError::new(message, error.kind.remedy()))
        }
        _ => Ok(()),
    }
}

/// The ids of the backups to remove. Their age counts too, so that many uploads in one day do not displace a week's.
fn expired(sets: &[Set], own: &str, config: &BackupsConfig, now: Timestamp) -> Vec<String> {
    let mut backups = complete(sets);
    backups.retain(|(_, record)| record.control_plane == own);
    let whole = backups.iter().find(|(_, record)| record.files_missing == 0).map(|(id, _)| *id);
    let kept_ms = config.every_ms.saturating_mul(config.keep as u64);
    let old = backups.iter().skip(config.keep.max(1));
    let old =
        old.filter(|(id, record)| Some(*id) != whole && now.since_ms(record.time()) >= kept_ms);
    let abandoned = sets.iter().filter(|set| {
        let is_own = set.tags.contains(&tag_of(own));
        is_own && set.record.is_none() && now.since_ms(set.time) > ABANDONED_MS
    });
    old.map(|(id, _)| (*id).to_owned()).chain(abandoned.map(|set| set.id.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 86_400_000;

    /// A backup of a control plane from a day, which lacks some files; with `None` it is incomplete.
    fn set(id: &str, control_plane: &str, day: u64, files_missing: Option<u64>) -> Set {
        let record = files_missing.map(|files_missing| Record {
            format: FORMAT,
            control_plane: control_plane.into(),
            revision: day,
            time_ms: day * DAY_MS,
            files: 1,
            files_missing,
            has_authority_key: false,
        });
        let record = record.map(|record| serde_json::to_string(&record).unwrap());
        let (tags, time) = (vec![tag_of(control_plane)], Timestamp(day * DAY_MS));
        Set { id: id.into(), writer: String::new(), time, tags, record }
    }

    #[test]
    fn retention_spares_other_control_planes_recent_backups_and_the_last_whole_one() {
        let sets = [
            set("foreign", "lost", 1, Some(0)),
            set("foreign-part", "lost", 1, None),
            set("old", "own", 2, Some(0)),
            set("whole", "own", 3, Some(0)),
            set("gap", "own", 4, Some(1)),
            set("abandoned", "own", 5, None),
            set("recent", "own", 9, Some(1)),
            set("uploading", "own", 10, None),
            set("first", "own", 10, Some(1)),
            set("second", "own", 10, Some(1)),
        ];
        let config = BackupsConfig { keep: 2, ..BackupsConfig::default() };
        let removed = expired(&sets, "own", &config, Timestamp(10 * DAY_MS));
        assert_eq!(removed, ["gap", "old", "abandoned"]);
        // A control plane that has stopped making backups keeps its last ones.
        assert_eq!(expired(&sets, "lost", &config, Timestamp(99 * DAY_MS)), ["foreign-part"]);
    }
}
