//! Rehearsals: requests of operators, results of agents, and the rule for a deployment that asks for them.

use super::{Decision, check::CheckResult, check::cut};
use crate::{
    BackupKey, Deployment, Name, RehearsalKind, RehearsalOutcome, RehearsalResult, Rehearsals,
    RehearsedVersion, Rejection,
    limits::{APPLICATIONS_MAX, FACT_MAX_BYTES, TEXT_MAX_BYTES},
    rehearsal::reasons,
    rejection::Code,
};

fn line(text: &str, max: usize) -> String {
    cut(text, max).replace(char::is_control, " ")
}

/// A result within the limits of the state. A rejected one would hold its update forever.
fn bounded(result: &RehearsalResult) -> RehearsalResult {
    let RehearsalResult { kind, id, outcome, restore_ms, ref output, .. } = *result;
    let short = |text: &String| line(text, FACT_MAX_BYTES);
    let kept = if outcome == RehearsalOutcome::Passed { 0 } else { 8 * TEXT_MAX_BYTES };
    let left_out = result.left_out.iter().take(APPLICATIONS_MAX);
    RehearsalResult {
        kind,
        id,
        outcome,
        message: line(&result.message, TEXT_MAX_BYTES / 2),
        version: short(&result.version),
        backup: short(&result.backup),
        restore_ms,
        checked: result.checked.iter().take(APPLICATIONS_MAX).map(short).collect(),
        left_out: left_out.map(|(name, reason)| (name.clone(), short(reason))).collect(),
        output: output[output.ceil_char_boundary(output.len().saturating_sub(kept))..].to_owned(),
    }
}

impl Decision<'_> {
    pub(super) fn request_rehearsal(
        &self,
        key: &BackupKey,
        plan: Option<&RehearsedVersion>,
        known: &mut Rehearsals,
    ) -> CheckResult {
        let obstacle = match plan {
            None => self.state.rehearsal_obstacle(key, RehearsalKind::Restore),
            Some(plan) if plan.jobs.is_empty() => Some(reasons(&plan.left_out)),
            Some(_) => {
                self.state.host_rehearsal_obstacle(key, RehearsalKind::Plan).map(str::to_owned)
            }
        };
        if let Some(obstacle) = obstacle {
            return Err(Code::NoRehearsal.reject(format!("{key} cannot be rehearsed: {obstacle}")));
        }
        if let Some(plan) = plan {
            known.plan = Some(Box::new((self.context.revision, plan.clone(), self.context.time)));
            known.results.remove(&RehearsalKind::Plan);
        } else {
            // A second request must not begin the drill again.
            known.drill.get_or_insert(self.context.revision);
        }
        Ok(())
    }

    /// A host has orders only for its own cluster, so it cannot report for another.
    pub(super) fn add_rehearsal(
        &self,
        key: &BackupKey,
        result: &RehearsalResult,
        known: &mut Rehearsals,
    ) {
        if self.state.rehearsal_order(key, result.kind).is_none_or(|order| order.id != result.id) {
            return;
        }
        let now = self.context.time;
        known.results.insert(result.kind, (bounded(result), now));
        match result.kind {
            RehearsalKind::Restore => {
                known.drill = None;
                if result.outcome == RehearsalOutcome::Passed {
                    known.restore_passed_at = Some(now);
                }
            }
            RehearsalKind::Plan => known.plan = None,
            RehearsalKind::Update => {}
        }
    }

    /// Rejects a deployment that asks for rehearsals and would never get one. It may still return to an earlier spec.
    pub(super) fn check_rehearsable(
        &self,
        tenant: &Name,
        name: &Name,
        before: Option<&Deployment>,
    ) -> CheckResult {
        let row = self.state.deployment(tenant, name).filter(|row| *row.spec.strategy.rehearse);
        let Some(row) = row else { return Ok(()) };
        let all = self.state.workloads_of(tenant, name, row.workload_revision).count();
        let left_out = self.state.never_rehearsed(tenant, row);
        let is_known = before.is_some_and(|before| *before.spec.strategy.rehearse)
            && row.revisions.iter().any(|earlier| earlier.spec.runs_like(&row.spec));
        if left_out.len() < all || is_known {
            return Ok(());
        }
        let rejection = Code::NoRehearsal.reject(reasons(&left_out)).at("spec.strategy.rehearse");
        Err(Rejection {
            remedy: "deploy it without rehearsals; see docs/rehearsals.md".to_owned(),
            ..rejection
        })
    }
}
