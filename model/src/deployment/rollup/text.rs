//! The words of a status about a rollout.

use crate::{Deployment, Rollout, RolloutPhase};

/// The text about an update that has not reached all clusters.
pub(super) fn rollout_text(row: &Deployment, rollout: &Rollout) -> String {
    let Rollout { wave, reason, stable, .. } = rollout;
    match rollout.phase {
        RolloutPhase::Updating if *wave == 0 => "before the first wave".to_owned(),
        RolloutPhase::Updating if !rollout.waiting.is_empty() => {
            format!("wave {wave}, {}", *rollout.waiting)
        }
        RolloutPhase::Updating => format!("wave {wave}"),
        RolloutPhase::Soaking(_) => format!("wave {wave} runs and is watched"),
        RolloutPhase::Approval if rollout.awaits_approval() => {
            format!("wave {wave} waits for approval")
        }
        RolloutPhase::Approval => format!("wave {wave} is promoted"),
        RolloutPhase::Paused => format!("paused in wave {wave}: {reason}"),
        RolloutPhase::Held => {
            let runs = row.spec_at(*stable).0;
            format!("held: generation {runs} runs, since the update failed on {reason}")
        }
    }
}
