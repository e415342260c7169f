//! Uploads a backup whenever the repository has no recent one.
//!
//! The repository is the only record, so nodes share the work without agreeing: each waits a little longer than the one
//! before it, and then finds that one's backup. Two uploads at once are harmless.

use super::{
    RESTORED_FROM, RepositoryError, clear_stage, complete,
    upload::{open_own, read_back, remove_old, upload},
};
use consensus::Ledger;
use node_core::NodeContext;
use node_registry::Artifacts;
use restic::Kind;
use std::time::Duration;
use tokio::time::sleep;

const LOOK_EVERY_MS: u64 = 600_000;
/// Most looks that a node leaves to others. With more, it would report its backup as late.
const RANK_MAX: usize = 3;

/// Keeps the repository current until the node stops.
pub(crate) fn start(artifacts: &Artifacts) {
    let context = artifacts.context();
    if context.config.backups.include_authority_key {
        tracing::warn!(
            "backups.include_authority_key is set: the repository's password gives full control of this control plane"
        );
    }
    let is_restored = context.folders.data().join(RESTORED_FROM).exists();
    if context.config.backups.uploads_every_ms() > 0 {
        context.background("backup-uploads").start(artifacts, run);
    } else if is_restored && context.config.backups.every_ms > 0 {
        context.background("backup-uploads").start(context, miss_repository);
    }
}

/// A node that was restored from a repository does not upload there by itself: it may be a rehearsal, whose backups would
/// displace the real ones.
async fn miss_repository(context: NodeContext) {
    let note = context.folders.data().join(RESTORED_FROM);
    loop {
        let problem = tokio::fs::read_to_string(&note).await.map(|address| {
            format!(
                "It was restored from {address}. Set backups.repository as docs/backups.md shows, or delete {}.",
                note.display()
            )
        });
        context.backups.uploads().1 = problem.unwrap_or_default();
        sleep(Duration::from_secs(10)).await;
    }
}

fn pause_ms(context: &NodeContext) -> u64 {
    LOOK_EVERY_MS.min(context.config.backups.every_ms.div_ceil(4))
}

async fn run(artifacts: Artifacts) {
    let context = artifacts.context();
    while !context.has_leader() {
        sleep(Duration::from_secs(1)).await;
    }
    loop {
        let turn = context.backups.upload_turn().await;
        drop(clear_stage(&context.folders).await);
        let (last, problem) = context.backups.uploads().clone();
        let now = context.clock.now();
        let is_due = |at| at > now || now.since_ms(at) >= context.config.backups.every_ms;
        if last.is_none_or(is_due) || !problem.is_empty() {
            let looked = Box::pin(look(&artifacts, !problem.is_empty())).await;
            let problem = looked.unwrap_or_else(|error| Some(error.with_remedy()));
            if let Some(problem) = &problem {
                tracing::warn!(problem, "the repository of backups has a problem");
            }
            context.backups.uploads().1 = problem.unwrap_or_default();
        }
        drop(turn);
        sleep(Duration::from_millis(pause_ms(context))).await;
    }
}

/// Uploads a backup if it is this node's turn. Returns the flaw of the newest backup, if it has one.
async fn look(artifacts: &Artifacts, has_failed: bool) -> Result<Option<String>, RepositoryError> {
    let context = artifacts.context();
    let repository = open_own(context).await?;
    let sets = match repository.list().await {
        // An upload creates the repository, or finishes a creation that was interrupted.
        Err(error) if error.kind == Kind::Missing => Vec::new(),
        Err(error) if error.kind == Kind::WrongPassword && has_failed => Vec::new(),
        listed => listed?,
    };
    let now = context.clock.now();
    // A backup that a wrong clock has dated in the future does not count.
    let newest = complete(&sets).into_iter().find(|(_, record)| {
        record.control_plane == context.cluster_id.as_str() && record.time() <= now.plus_ms(60_000)
    });
    let (id, mut newest) = newest.unzip();
    if let Some(record) = &newest {
        context.backups.uploads().0 = Some(record.time());
    }
    let rank = context.ledger.read(|state| {
        state.nodes.iter().filter(|(id, node)| node.alive && **id < context.node_id).count()
    });
    // The first backup waits, so that a new control plane has something to keep.
    let due = newest.as_ref().map_or(context.started_at.plus_ms(pause_ms(context)), |record| {
        record.time().plus_ms(context.config.backups.every_ms)
    });
    let is_due = due.plus_ms(rank.min(RANK_MAX) as u64 * pause_ms(context)) <= now;
    if is_due || (has_failed && newest.is_none()) {
        let (_, record, _) = upload(artifacts, &repository).await?;
        context.backups.uploads().0 = Some(record.time());
        newest = Some(record);
    } else if let Some(id) = id {
        read_back(&repository, id).await?;
    }
    let gap = newest.as_ref().and_then(super::Record::gap);
    if is_due || (has_failed && gap.is_none()) {
        remove_old(context, &repository, has_failed && gap.is_none()).await?;
    }
    Ok(gap)
}
