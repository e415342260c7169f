//! The next step of a rollout.

use super::{
    PendingClusters, Rollout, RolloutPhase, RolloutStep,
    evidence::{
        UpdateEvidence, can_prove, crashing_jobs, flapping_jobs, gets_labels, has_update,
        is_for_labels, is_proven, is_reachable, is_touched, misses_values,
    },
    growth, is_absent_from_approval,
    outcome::WaveOutcome,
    removal::Removals,
};
use crate::{
    Deployment, DeploymentCluster, DeploymentState, HaltCause, JobKey, LOOPBACK, Name, PlantedBug,
    State, Timestamp,
    deployment::{queue::WindowQueue, surge, workload::on_one_cluster},
    job::counts::worst_error,
    limits::ANTI_FLAP_MS,
    state::index::{DeploymentClusterKey, PartMark},
};
use std::{cell::LazyCell, collections::BTreeMap};

type Part<'a> = (&'a DeploymentClusterKey, &'a DeploymentCluster);

/// The next step of a deployment's rollout at `now`, if there is one.
pub fn rollout_step(
    state: &State,
    tenant: &Name,
    deployment: &Name,
    now: Timestamp,
) -> Option<RolloutStep> {
    let row = state.deployment(tenant, deployment)?;
    if let Some(step) = super::probation::step(state, tenant, row, now) {
        return Some(step);
    }
    let rollout = row.rollout.as_deref()?;
    let is_halted = matches!(rollout.phase, RolloutPhase::Paused | RolloutPhase::Held);
    let is_off = row.meta.deletion.is_some() || *row.spec.stopped;
    if is_off || state.is_in_steps(tenant, deployment) {
        return None;
    }
    let needs_renewal = super::spec_to_renew(state, tenant, row, now).is_some();
    // A deployment has one restart at a time.
    let is_free = row.restart.as_ref().is_none_or(|restart| !restart.failure.is_empty());
    let renewal = (needs_renewal && is_free).then_some(RolloutStep::RenewStable);
    if is_halted {
        return renewal;
    }
    if let Some((provider, reason)) = state.failed_provider(tenant, row) {
        return Some(fail(state, None, format!("the required deployment {provider}: {reason}")));
    }
    if needs_renewal {
        return renewal;
    }
    if is_wave_busy(state, tenant, row) { None } else { step_of_wave(state, tenant, row, now) }
}

/// Whether the indexes show that [`step_of_wave`] would find nothing, because a cluster is still being updated and none
/// has failed. That is the usual answer, and it reads no healthy cluster. An invariant compares the two.
pub(crate) fn is_wave_busy(state: &State, tenant: &Name, row: &Deployment) -> bool {
    let (Some(rollout), name) = (row.rollout.as_deref(), &row.meta.name) else { return false };
    let marked = |mark| state.marked_parts(tenant, name, mark);
    let is_awaited =
        |part: &Part<'_>| *part.1.awaited && row.follows_updates(part.1) && has_update(row, part.1);
    let needs_approval = row.needs_approval(rollout.wave);
    let erring = state.jobs_with_errors(tenant, name, None);
    let erring = erring.filter_map(|(key, _)| state.part(tenant, name, &key.cluster));
    let suspects = erring.chain(marked(PartMark::Failed)).filter(is_awaited);
    let removals = Removals::of(state, tenant, row);
    let rest = state.deployment_clusters_of(tenant, name);
    let rest = rest.filter(|(_, part)| row.follows_updates(part) && !has_update(row, part));
    rollout.phase == RolloutPhase::Updating
        && !PlantedBug::NextWaveTooEarly.is_planted()
        && marked(PartMark::Queued).next().is_none()
        // No index has the extra copies that fail without an error, or the deferred updates.
        && *row.spec.strategy.max_surge == 0
        && !state.has_idle_probes(tenant, row)
        && marked(PartMark::Pending).filter(is_awaited).any(|part| {
            !*part.1.slow
                && !UpdateEvidence::in_wave(state, row, part).is_settled()
                && (!needs_approval || is_reachable(state, part.0))
        })
        && crashing_jobs(state, tenant, row).is_empty()
        && flapping_jobs(state, tenant, row).is_empty()
        && failure(state, row, &removals, &Vec::from_iter(BTreeMap::from_iter(suspects))).is_none()
        && adoption(state, (tenant, row), rollout.wave, rest).is_none()
}

/// The next step of a rollout that nothing halts. It reads all clusters.
pub(crate) fn step_of_wave(
    state: &State,
    tenant: &Name,
    row: &Deployment,
    now: Timestamp,
) -> Option<RolloutStep> {
    let rollout = row.rollout.as_deref()?;
    let parts = state.deployment_clusters_of(tenant, &row.meta.name);
    let parts = parts.filter(|(_, part)| row.follows_updates(part));
    let (updated, rest): (Vec<_>, Vec<_>) = parts.partition(|(_, part)| has_update(row, part));
    // All waves wait, so that none of those for production is skipped.
    let is_barred = state.is_barred(tenant, Some(row), &row.spec)
        && rest.iter().any(|part| state.updates_production(row, *part));
    let mut awaited: Vec<_> = updated.iter().copied().filter(|(_, part)| *part.awaited).collect();
    let needs_approval = !rest.is_empty() && row.needs_approval(rollout.wave);
    // A job that the update adds has no host there yet, and would miss its deadline.
    awaited.retain(|(at, _)| !needs_approval || is_reachable(state, at));
    let removals = Removals::of(state, tenant, row);
    let failed = failure(state, row, &removals, &awaited);
    if let Some((cluster, reason)) = failed.or_else(|| drop_flapping(state, row, &mut awaited)) {
        return Some(fail(state, Some(cluster), reason));
    }
    let adopted = adoption(state, (tenant, row), rollout.wave, rest.iter().copied());
    if let Some(step) = adopted.filter(|_| !is_barred) {
        return Some(step);
    }
    let queue = WindowQueue::new(state, (tenant, row), *rollout.now, now);
    if let Some(step) = queue.withdrawal(&updated) {
        return Some(step);
    }
    let (queued, rest): (Vec<_>, Vec<_>) =
        rest.into_iter().partition(|(_, part)| part.queued.is_some());
    if let Some(step) = queue.step(rollout.wave, &queued).filter(|_| !is_barred) {
        // A cluster that was away in its wave may return while that wave is still being proven.
        let is_earlier = |part: &&Part<'_>| *part.1.wave < rollout.wave;
        let is_verified = LazyCell::new(|| is_proven(state, tenant, row));
        let is_early = !state.is_before(15)
            && matches!(step, RolloutStep::Begin { .. })
            && awaited.iter().filter(is_earlier).any(|part| {
                let is_passed = UpdateEvidence::of(state, row, *part).is_settled()
                    || *part.1.slow && *is_verified;
                !is_passed || removals.is_awaited(part.0, now)
            });
        return (!is_early).then_some(step);
    }
    let wave = PresentWave { state, row, rollout, updated, queued, rest, is_barred };
    let outcome = || WaveOutcome::of(state, row, &removals, awaited, now);
    wave.step(&queue, needs_approval, outcome, now)
}

/// The clusters of a rollout in which no cluster has failed, and no queued one can begin.
struct PresentWave<'a> {
    state: &'a State,
    row: &'a Deployment,
    rollout: &'a Rollout,
    updated: Vec<Part<'a>>,
    queued: Vec<Part<'a>>,
    /// Those of later waves.
    rest: Vec<Part<'a>>,
    is_barred: bool,
}

impl PresentWave<'_> {
    /// Watches the wave, and ends it.
    fn step(
        &self,
        queue: &WindowQueue<'_>,
        needs_approval: bool,
        outcome: impl FnOnce() -> Option<WaveOutcome>,
        now: Timestamp,
    ) -> Option<RolloutStep> {
        let Self { state, row, rollout, ref updated, ref queued, ref rest, is_barred } = *self;
        let soaks_until = match rollout.phase {
            RolloutPhase::Soaking(until) => Some(until),
            RolloutPhase::Approval => Some(Timestamp(0)),
            _ => None,
        };
        let interrupted = soaks_until.map(|_| RolloutStep::Interrupt);
        // Clusters out of contact do not hold up the next wave, but the update is not finished without them.
        if queued.iter().any(|(at, _)| is_reachable(state, at))
            || !queued.is_empty() && rest.is_empty()
        {
            return interrupted;
        }
        // Only a verified update passes a cluster that downloads. That may still fail, so the rollout does not end without it.
        let outcome = outcome().filter(|outcome| {
            !(outcome.has_slow || outcome.has_break) || outcome.is_proven && !rest.is_empty()
        });
        let Some(outcome) = outcome else { return interrupted };
        // A person judges the whole wave. Once that is possible, a broken link no longer ends the wait.
        if needs_approval
            && rollout.phase != RolloutPhase::Approval
            && (outcome.has_slow
                || !queued.is_empty()
                || updated.iter().any(|part| is_absent_from_approval(state, row, *part)))
        {
            return interrupted;
        }
        let waves = row.update_waves();
        let soak_ms = if soaks_until.is_none() { self.soak_ms(&waves) } else { 0 };
        let soak_ms =
            if outcome.removes && !is_barred { soak_ms.max(ANTI_FLAP_MS) } else { soak_ms };
        // If no other cluster can try the removal, the rollout does not wait for a job that is left.
        let proven = outcome.is_proven
            || outcome.runs && !rest.iter().any(|part| can_prove(state, row, *part));
        let done = (updated.len() + queued.len(), proven);
        let step = match soaks_until {
            Some(until) if now < until => return None,
            None if soak_ms > 0 && outcome.runs => {
                Some(RolloutStep::Soak { until: now.plus_ms(soak_ms) })
            }
            _ if rest.is_empty() => {
                (outcome.runs || !outcome.has_dark).then_some(RolloutStep::Finish)
            }
            _ if needs_approval => {
                let step = RolloutStep::AwaitApproval { has_run: outcome.runs };
                // A wave that was stopped until now has its soak ahead.
                let has_started = outcome.runs && !*rollout.has_run && !state.is_before(18);
                return match rollout.phase {
                    RolloutPhase::Approval => interrupted.filter(|_| has_started),
                    _ => Some(step),
                };
            }
            _ if is_barred => None,
            _ if proven && rollout.wave > 0 && state.has_growing_waves(row) => {
                let clusters = growth::next_clusters(state, row, queue, updated, rest);
                Some(queue.hold_back(RolloutStep::Begin { wave: rollout.wave + 1, clusters }))
            }
            _ => {
                next_wave(state, (row, &waves), queue, done, rest).map(|step| queue.hold_back(step))
            }
        };
        // Hosts that have lost contact meanwhile are watched again when they return.
        step.or(interrupted.filter(|_| outcome.removes && !outcome.runs))
    }

    /// The time for which the wave has to run. It has none if no other cluster depends on the result.
    fn soak_ms(&self, waves: &[super::Wave]) -> u64 {
        let Self { state, row, rollout, ref updated, ref queued, ref rest, .. } = *self;
        let clusters = updated.len() + queued.len() + rest.len();
        let default = state.default_soak_ms(row, rollout.wave, clusters);
        if default > 0 && rest.iter().any(|part| growth::is_exposed(state, row, *part)) {
            return default;
        }
        let wave = (rollout.wave as usize).checked_sub(1).and_then(|wave| waves.get(wave));
        wave.filter(|_| !rest.is_empty()).map_or(0, |wave| wave.soak_ms)
    }
}

/// Stops waiting for the clusters on which a job keeps flapping, which would hold up their wave forever. Returns the
/// trouble if they are a tenth of a wave. In a large wave, a few would flap with any version.
fn drop_flapping(
    state: &State,
    row: &Deployment,
    awaited: &mut Vec<Part<'_>>,
) -> Option<(Name, String)> {
    let troubles = flapping_jobs(state, &awaited.first()?.0.0, row);
    let is_flapping = |part: &Part<'_>| troubles.contains_key(&part.0.2);
    let mut waves = BTreeMap::<u32, Vec<Part<'_>>>::new();
    for part in awaited.iter().filter(|_| !troubles.is_empty()) {
        waves.entry(*part.1.wave).or_default().push(*part);
    }
    awaited.retain(|part| !is_flapping(part));
    let mut all = waves.values();
    let wave =
        all.find(|all| 10 * all.iter().filter(|part| is_flapping(part)).count() >= all.len())?;
    wave.iter().find_map(|(at, _)| Some((at.2.clone(), troubles.get(&at.2)?.clone())))
}

/// Gives the update at once to the clusters that have run it since before a restore of the control plane. If it takes
/// another update back, it gives it to those that have that one.
fn adoption<'a>(
    state: &State,
    (tenant, row): (&Name, &Deployment),
    wave: u32,
    rest: impl Iterator<Item = Part<'a>>,
) -> Option<RolloutStep> {
    let has_newer = state.has_newer_jobs(tenant, &row.meta.name, None);
    let takes_back = !state.is_before(17) && row.spec.runs_like(row.stable_spec());
    let undone = row.unpinned_specs().filter(|(.., spec)| takes_back && !spec.runs_like(&row.spec));
    let undone = Vec::from_iter(undone.map(|(revision, ..)| revision));
    let rest = (has_newer || !undone.is_empty()).then_some(rest)?;
    let ready = rest.filter(|part| {
        undone.contains(&row.revision_on(part.1))
            || has_newer && state.runs_newest_already(row, *part)
    });
    let clusters = Vec::from_iter(ready.map(|(at, _)| at.2.clone()));
    (!clusters.is_empty()).then(|| RolloutStep::Begin { wave: wave.max(1), clusters })
}

fn fail(state: &State, cluster: Option<Name>, reason: String) -> RolloutStep {
    let is_typed = !state.is_before(16);
    RolloutStep::Fail { reason, halt: is_typed.then_some(HaltCause::Failure(cluster)).into() }
}

/// The trouble of the first awaited cluster on which the update has failed.
fn failure(
    state: &State,
    row: &Deployment,
    removals: &Removals<'_>,
    awaited: &[Part<'_>],
) -> Option<(Name, String)> {
    let tenant = &awaited.first()?.0.0;
    let is_new = !state.is_before(15);
    // A restart must not fail for the way in which its copies have always listened.
    let checks_ports = is_new
        && state.routes_to(tenant, &row.meta.name).next().is_some()
        && !row.spec.runs_like(row.stable_spec());
    let unreachable = |at: &DeploymentClusterKey| {
        let mut jobs = state.jobs_with_errors(&at.0, &at.1, Some(&at.2));
        jobs.find_map(|(key, job)| {
            let error = worst_error(job).filter(|error| error.reason == LOOPBACK)?;
            let before = on_one_cluster(state, at, (row, row.rollout.as_ref()?.stable));
            let is_unchanged = before
                .iter()
                .any(|earlier| earlier.0 == key.application && earlier.1.runs_like(&job.workload));
            (job.workload.spec_revision == row.workload_revision && !is_unchanged)
                .then(|| format!("app {}: {LOOPBACK}: {}", key.application, error.text))
        })
    };
    let failed = awaited.iter().find_map(|(at, part)| {
        let text = (part.state == DeploymentState::Error).then(|| part.status.text.clone());
        let text = text
            .or_else(|| checks_ports.then(|| unreachable(at))?)
            .or_else(|| removals.failure(at))
            .or_else(|| surge::failure(state, row, at))?;
        Some((at.2.clone(), format!("cluster {}: {text}", at.2)))
    });
    failed.or_else(|| repeated_crashes(state, (tenant, row), awaited))
}

/// The trouble of a wave in which jobs keep crashing on a tenth of the clusters. In a large wave, a few would with any version.
fn repeated_crashes(
    state: &State,
    (tenant, row): (&Name, &Deployment),
    awaited: &[Part<'_>],
) -> Option<(Name, String)> {
    let crashing = Some(crashing_jobs(state, tenant, row)).filter(|jobs| !jobs.is_empty())?;
    let mut waves = BTreeMap::<u32, (usize, Vec<(&JobKey, &crate::JobFailures)>)>::new();
    for (at, part) in awaited {
        let (clusters, jobs) = waves.entry(*part.wave).or_default();
        *clusters += 1;
        jobs.extend(crashing.get(&at.2).copied());
    }
    let (_, jobs) = waves.into_values().find(|(clusters, jobs)| 10 * jobs.len() >= *clusters)?;
    let (JobKey { cluster, application, slot, .. }, failures) = *jobs.first()?;
    let (count, reason, text) = (failures.new_crashes()?, &failures.reason, &failures.text);
    // The agent's note about its retry would outlast the halt.
    let text = crate::without_retry_note(text);
    let job = format!("cluster {cluster}: app {application} partition {slot}");
    Some((
        cluster.clone(),
        format!("{job} has failed {count} times since the update: {reason}: {text}"),
    ))
}

/// Chooses the clusters of the next wave among the `rest`, which do not have the update.
fn next_wave(
    state: &State,
    (row, waves): (&Deployment, &[super::Wave]),
    queue: &WindowQueue<'_>,
    (updated, proven): (usize, bool),
    rest: &[Part<'_>],
) -> Option<RolloutStep> {
    let begun = row.rollout.as_ref().map_or(0, |rollout| rollout.wave);
    // The last wave takes all clusters, so it needs no evidence from any.
    let is_last = proven && begun as usize >= waves.len();
    let mut ranked = if is_last { Vec::new() } else { rest.to_vec() };
    // A cluster that is healthy with an earlier update has something to lose, so it takes its turn.
    let is_new = !state.is_before(15);
    let needs_repair = |part: Part<'_>| {
        is_touched(row, part.1) && !(is_new && UpdateEvidence::of(state, row, part).holds())
    };
    ranked.sort_by_cached_key(|&(at, part)| {
        let wait = queue.wait(&at.2).map(|wait| wait.until);
        (!needs_repair((at, part)), wait, !is_touched(row, part), &at.2)
    });
    let mut candidates = PendingClusters {
        touched: 0,
        proving: Vec::new(),
        rest: rest.iter().map(|(at, _)| *at).collect(),
        done: updated,
        proven,
        has_approvals: true,
    };
    // The evidence of a cluster is costly, so the search ends when the wave is full.
    let most = candidates.most_proving(waves, begun);
    let best = |is_fit: &dyn Fn(Part<'_>) -> bool| {
        let fit = ranked.iter().copied().filter(|part| is_fit(*part)).enumerate();
        let wanted = fit.take_while(|(position, part)| *position < most || needs_repair(*part));
        wanted.map(|(_, part)| part).collect::<Vec<_>>()
    };
    let mut proving = best(&|part| can_prove(state, row, part));
    if proving.is_empty() && !proven && is_for_labels(state, row) {
        proving = best(&|part| gets_labels(state, row, part));
        // Otherwise the update would end, and all of them would return to unproven values.
        if proving.is_empty() && rest.iter().any(|part| misses_values(state, row, *part)) {
            return None;
        }
    }
    if proving.is_empty() && !proven {
        proving = best(&|part| is_reachable(state, part.0));
    }
    candidates.touched = proving.iter().filter(|part| needs_repair(**part)).count();
    candidates.proving = proving.iter().map(|(at, _)| *at).collect();
    let (wave, clusters) = candidates.next_wave(state, waves, begun)?;
    Some(RolloutStep::Begin { wave, clusters })
}
