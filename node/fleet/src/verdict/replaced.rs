//! Whether a later change has taken the place of the one that a caller waits for.

use crate::{FleetView, versions::package_name};
use api::v1::{
    AwaitedChange, Verdict, VerdictReason as Reason,
    VerdictState::{Done, Failed},
    WaitGoal,
};
use api::wording::for_people;
use model::{Deployment, DeploymentSpec, GenerationNote, Name};

#[derive(Clone, Copy)]
struct Generation<'a> {
    number: u64,
    spec: &'a DeploymentSpec,
    note: &'a GenerationNote,
}

/// The verdict on a change that is no longer in force. While it is, that of the newest change applies.
pub(super) fn verdict(
    view: FleetView<'_>,
    row: &Deployment,
    change: &AwaitedChange,
) -> Option<Verdict> {
    let name = &row.meta.name;
    let failed = |text| Some(super::verdict(Failed, Reason::Replaced, text));
    if Name::new(&change.cluster).is_ok_and(|cluster| row.spec.stopped_on.contains(&cluster)) {
        return failed(format!("deployment {name} was stopped again on {}", change.cluster));
    }
    let newest = Generation { number: row.meta.generation, spec: &row.spec, note: &row.note };
    if change.revision == 0 || newest.note.revision.0.0 <= change.revision {
        return None;
    }
    let earlier = row.revisions.iter();
    let all: Vec<_> = earlier
        .map(|own| Generation { number: own.generation, spec: &own.spec, note: &own.note })
        .chain([newest])
        .collect();
    let Some(position) = all.iter().rposition(|own| own.note.revision.0.0 <= change.revision)
    else {
        return failed(format!("deployment {name} was replaced {}", described(newest)));
    };
    let (before, since) = all.split_at(position);
    let (own, is_exact) = (since[0], since[0].note.revision.0.0 == change.revision);
    let runs_alike = |other: &&Generation<'_>| other.spec.runs_like(own.spec);

    if change.goal() != WaitGoal::Run && !newest.spec.runs_like(own.spec) {
        let later = *since.iter().find(|other| !runs_alike(other))?;
        let is_rollback = before.iter().any(|other| other.spec.runs_like(later.spec));
        let has_run = since.iter().take_while(runs_alike).any(|own| own.note.ran_at.is_some());
        let ran_before =
            before.iter().rev().take_while(runs_alike).any(|own| own.note.has_worked());
        if is_rollback || !has_run && !ran_before {
            let verb = if is_rollback { "rolled back" } else { "replaced" };
            let cause = own.note.final_failure().map(|text| format!("; it had failed on {text}"));
            return failed(format!(
                "generation {} of deployment {name} was {verb} {}{}",
                own.number,
                described(later),
                for_people(&cause.unwrap_or_default())
            ));
        }
        if is_exact && has_run {
            let text = format!("generation {} of deployment {name} has run", own.number);
            return Some(super::verdict(Done, Reason::Running, text));
        }
    }
    let previous = before.last().map(|previous| previous.spec);
    let undoes = |later: &Generation<'_>| undoes_placement(view, previous, own.spec, later.spec);
    if !is_exact || own.note.ran_at.is_some() || !undoes(&newest) {
        return None;
    }
    let later = since.iter().copied().find(undoes)?;
    failed(format!(
        "generation {} of deployment {name} was replaced {}",
        own.number,
        described(later)
    ))
}

/// Whether a later spec has changed a target or a number of replicas that `own` had just set.
fn undoes_placement(
    view: FleetView<'_>,
    previous: Option<&DeploymentSpec>,
    own: &DeploymentSpec,
    later: &DeploymentSpec,
) -> bool {
    let number = |spec: &DeploymentSpec, name: &Name| spec.overrides.get(name)?.num_partitions;
    let scales = own.overrides.keys().any(|name| {
        let wanted = number(own, name);
        wanted != number(later, name) && wanted != previous.and_then(|spec| number(spec, name))
    });
    scales
        || own.targets != later.targets
            && view.clusters().any(|cluster| {
                let has =
                    |spec: &DeploymentSpec| spec.targets.includes(&cluster.meta.name, cluster);
                has(own) != has(later) && has(own) != previous.is_some_and(has)
            })
}

/// Such as `by operator:ann with generation 3 (shop@1.0)`.
fn described(Generation { number, spec, note }: Generation<'_>) -> String {
    let reason = if note.reason.is_empty() { String::new() } else { format!(": {}", note.reason) };
    format!("by {} with generation {number} ({}{reason})", note.by, package_name(spec))
}
