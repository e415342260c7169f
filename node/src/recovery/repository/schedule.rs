//! Uploads a backup whenever the repository has no recent one.
//!
//! The repository is the only record, so nodes share the work without agreeing: each waits a little longer than the one
//! before it, and then finds that one's backup. Two uploads at once are harmless.

use super::{
    RepositoryError, clear_stage, complete,
    upload::{open_own, remove_old, upload},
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
    if context.config.backups.uploads_every_ms() > 0 {
        context.background("backup-uploads").start(artifacts, run);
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
    let mut newest = complete(&sets).into_iter().map(|(_, record)| record).find(|record| {
        record.control_plane == context.cluster_id.as_str() && record.time() <= now.plus_ms(60_000)
    });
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
    }
    let gap = newest.as_ref().and_then(super::Record::gap);
    if is_due || (has_failed && gap.is_none()) {
        remove_old(context, &repository, has_failed && gap.is_none()).await?;
    }
    Ok(gap)
}
