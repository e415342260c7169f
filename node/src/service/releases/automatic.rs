//! Certifies the versions of products that ask for it. A node does that, because only a node can sign the statement.

use crate::keys::statement::Statement;
use consensus::Ledger;
use model::{Caller, Command, ReleaseCommand, ReleaseKey};
use node_core::NodeContext;
use std::time::Duration;
use tonic::Status;

/// Shortest time between two looks at the releases.
const PAUSE: Duration = Duration::from_millis(500);
/// Longest one.
const IDLE: Duration = Duration::from_secs(10);
const REASON: &str = "all gates are passed";

/// Runs on the leader.
pub(crate) async fn certify_when_due(context: NodeContext) {
    let mut applied = context.ledger.applied();
    loop {
        applied.mark_unchanged();
        let due: Vec<ReleaseKey> = context.ledger.read(|state| {
            state
                .releases
                .iter()
                .map(|(key, _)| key)
                .filter(|key| state.awaits_auto_certification(key))
                .cloned()
                .collect()
        });
        for key in due {
            if let Err(error) = certify(&context, &key).await {
                tracing::info!(release = %key, error = error.message(), "could not certify automatically");
            }
        }
        tokio::time::sleep(PAUSE).await;
        drop(tokio::time::timeout(IDLE, applied.changed()).await);
    }
}

async fn certify(context: &NodeContext, key: &ReleaseKey) -> Result<(), Status> {
    let deadline = context.longest();
    context.linearize(deadline).await?;
    let (state, at) = context.fork();
    let Some(release) = state.releases.get(key).filter(|_| state.awaits_auto_certification(key))
    else {
        return Ok(());
    };
    let statement =
        Statement { key, decision: "certified", by: &Caller::System, reason: REASON, at };
    let statement = statement.signed(&state, &context.authority)?;
    // `seen` rejects it if a revocation or a verdict comes first.
    let (key, reason, seen) = (key.clone(), REASON.to_owned(), release.revision);
    let command = ReleaseCommand::Certify { key, reason, overrides: false, seen, statement };
    context
        .decided(Caller::System, None, Command::Release(command.into()), deadline)
        .await
        .map(drop)
}
