//! The generation that a rollback returns to.

use api::{reason::bad_field, v1::RollbackDeploymentRequest};
use model::{
    Deployment, DeploymentRevision, DeploymentSpec, DeploymentState, GenerationEvidence, Name,
    Rejection, State, limits::REVISIONS_MAX,
};

/// An earlier spec of a deployment.
#[derive(Clone, Copy)]
pub(super) struct RollbackTarget<'a> {
    pub(super) generation: u64,
    pub(super) spec: &'a DeploymentSpec,
}

impl<'a> From<&'a DeploymentRevision> for RollbackTarget<'a> {
    fn from(revision: &'a DeploymentRevision) -> Self {
        Self { generation: revision.generation, spec: &revision.spec }
    }
}

/// Whether a rollback also restores targets. Without another version or other settings there is nothing else to undo.
pub(super) fn restores_targets(row: &Deployment, asked: &RollbackDeploymentRequest) -> bool {
    let mut all = row.revisions.iter().map(|own| &own.spec).chain([row.stable_spec()]);
    asked.with_targets || all.all(|spec| spec.runs_like(&row.spec))
}

/// The requested generation; for 0, the default one.
pub(super) fn choose<'a>(
    state: &State,
    tenant: &Name,
    row: &'a Deployment,
    asked: &RollbackDeploymentRequest,
) -> Result<RollbackTarget<'a>, Rejection> {
    let generation = asked.generation;
    let found = match generation {
        0 if asked.with_data
            && let Some(present) = super::data::unfinished_rollback(state, tenant, row) =>
        {
            Some(present)
        }
        0 => by_default(state, tenant, row)?,
        _ if generation == row.meta.generation => None,
        _ => row
            .generations()
            .into_iter()
            .find(|own| own.0 == generation)
            // Applying the present spec again takes no label or secret back.
            .filter(|own| {
                row.revisions.iter().any(|listed| listed.generation == generation)
                    || state.rolled_back((tenant, row), own.1) != row.spec
            })
            .map(|(generation, spec, _)| RollbackTarget { generation, spec }),
    };
    found.ok_or_else(|| {
        if generation != row.meta.generation && row.generations().iter().any(|own| own.0 == generation) {
            let message = "that generation differs only by labels or secrets, which a rollback does not change";
            return bad_field("generation", message, "set the earlier values again");
        }
        let message = "the deployment has no such earlier generation";
        bad_field("generation", message, "choose one of the generations that the deployment lists")
    })
}

fn by_default<'a>(
    state: &State,
    tenant: &Name,
    row: &'a Deployment,
) -> Result<Option<RollbackTarget<'a>>, Rejection> {
    // A later password does not excuse the version that has failed its probation.
    let present = RollbackTarget { generation: row.meta.generation, spec: &row.spec };
    let last = before_update(row).or_else(|| further_back(row, present));
    if last.is_some_and(|last| state.differ_only_in_passwords(tenant, [last.spec, &row.spec]))
        && state.probation_failure(tenant, row).is_some()
        && let Some(earlier) = other_program(state, (tenant, row), last, &row.spec)
    {
        return Ok(Some(earlier));
    }
    // The update that is under way or held is the one to take back.
    if let Some(stable) = before_update(row) {
        // An old failure alone must not take healthy clusters further back.
        let fails =
            failure_of(row, stable.spec).is_some() && fails_without_update(state, tenant, row);
        let older = further_back(row, stable).filter(|_| fails);
        return Ok(Some(older.unwrap_or(stable)));
    }
    // The caller has seen the update fail, and does not mean the version before the one that runs.
    if row.undone_failure().is_some() && row.rollout.iter().all(|own| !own.has_failed()) {
        return Ok(Some(RollbackTarget { generation: row.meta.generation, spec: &row.spec }));
    }
    if row.is_relabelling() && row.rollout.iter().any(|rollout| rollout.has_failed()) {
        let message = "the failed update was caused by a change of cluster labels";
        let remedy = "correct the labels or `onClusters`, or name a generation with --to";
        return Err(bad_field("generation", message, remedy));
    }
    // An older version would get the same secret.
    let is_held = row.rollout.iter().any(|rollout| rollout.phase == model::RolloutPhase::Held);
    if is_held && !fails_without_update(state, tenant, row) {
        let message = "the failed update was a restart or a changed secret, and the clusters have returned to what they ran before";
        let remedy = "correct the secret, or name a generation with --to";
        return Err(bad_field("generation", message, remedy));
    }
    let others = || row.revisions.iter().filter(|own| !own.spec.runs_like(&row.spec));
    if others().next().is_none() {
        return match row.revisions.last() {
            Some(last) if last.spec.targets == row.spec.targets => {
                let message = "no earlier generation has another version or other settings";
                let remedy = "undo the change with `muster start`, `muster scale` or a manifest";
                Err(bad_field("generation", message, remedy))
            }
            last => Ok(last.map(Into::into)),
        };
    }
    let best = others().filter(|own| is_sound(row, own)).max_by_key(|own| {
        // From a flagged version the way back leads to a certified one.
        let is_certified =
            row.flag().is_some() && state.uncertified_in(tenant, Some(row), &own.spec).is_none();
        (is_certified, own.generation)
    });
    best.map(|own| Some(own.into())).ok_or_else(|| {
        let message = "all earlier generations with other settings have failed or were cancelled";
        let remedy = format!(
            "deploy a correction, or name a generation of `muster rollout history {}` with --to",
            row.meta.name
        );
        bad_field("generation", message, &remedy)
    })
}

/// The last proven spec before the unfinished update, if that update changes the version or settings.
pub(super) fn before_update(row: &Deployment) -> Option<RollbackTarget<'_>> {
    let rollout = row.rollout.as_ref()?;
    let overtaken = rollout.overtaken.0.filter(|_| row.overtaken_like(&row.spec).is_none());
    let (generation, spec) = row.spec_at(overtaken.unwrap_or(rollout.stable));
    let listed = row.revisions.iter().rfind(|own| own.spec == *spec);
    (!spec.runs_like(&row.spec))
        .then(|| listed.map_or(RollbackTarget { generation, spec }, Into::into))
}

/// The newest generation before `from` that has other settings, and has neither failed nor been cancelled.
pub(super) fn further_back<'a>(
    row: &'a Deployment,
    from: RollbackTarget<'_>,
) -> Option<RollbackTarget<'a>> {
    // The rollback itself pushes the oldest generation out of a full history.
    let mut kept = row.revisions.iter().rev().take(REVISIONS_MAX - 1);
    let found = kept.find(|own| {
        own.generation < from.generation && !own.spec.runs_like(from.spec) && is_sound(row, own)
    });
    found.map(Into::into)
}

/// The newest sound generation from `first` backwards that differs from `spec` in more than its passwords.
pub(super) fn other_program<'a>(
    state: &State,
    (tenant, row): (&Name, &'a Deployment),
    first: Option<RollbackTarget<'a>>,
    spec: &DeploymentSpec,
) -> Option<RollbackTarget<'a>> {
    std::iter::successors(first, |from| further_back(row, *from)).find(|earlier| {
        !earlier.spec.runs_like(spec)
            && !state.differ_only_in_passwords(tenant, [earlier.spec, spec])
    })
}

fn is_sound(row: &Deployment, revision: &DeploymentRevision) -> bool {
    *revision.note.evidence != GenerationEvidence::Unproven
        && failure_of(row, &revision.spec).is_none()
}

/// Whether jobs fail on most of the clusters that the update has not reached.
fn fails_without_update(state: &State, tenant: &Name, row: &Deployment) -> bool {
    let parts = state.deployment_clusters_of(tenant, &row.meta.name).map(|(_, part)| part);
    let (failing, others): (Vec<_>, Vec<_>) = parts
        .filter(|part| row.follows_updates(part) && row.revision_on(part) != row.workload_revision)
        .partition(|part| part.state == DeploymentState::Error || part.status.attempt > 0);
    failing.len() > others.len()
}

/// The generation in which a spec has failed, with the failure, unless the spec has worked since. A rollback copies a
/// spec, so all generations that run like it count.
pub(super) fn failure_of<'a>(row: &'a Deployment, spec: &DeploymentSpec) -> Option<(u64, &'a str)> {
    let earlier = row.revisions.iter().map(|own| (own.generation, &own.spec, &**own.note));
    let mut all = earlier.chain([(row.meta.generation, &row.spec, &**row.note)]);
    let (generation, _, note) = all.rfind(|(_, own, note)| {
        (note.has_worked() || note.final_failure().is_some()) && own.runs_like(spec)
    })?;
    Some((generation, note.final_failure()?))
}

/// The generation to offer: the default one, unless it has failed.
pub(crate) fn suggestion(state: &State, tenant: &Name, row: &Deployment) -> Option<u64> {
    let usual = by_default(state, tenant, row).ok()??;
    // The spec that clusters still run may be older than the history.
    let is_listed = row.revisions.iter().any(|own| own.generation == usual.generation);
    let is_other = usual.generation != row.meta.generation;
    (is_other && failure_of(row, usual.spec).is_none()).then_some(if is_listed {
        usual.generation
    } else {
        0
    })
}
