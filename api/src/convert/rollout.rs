//! Conversions of strategies, and of updates on their way over the clusters.

use super::{
    backup::{choice_from_proto, choice_to_proto},
    deployment::{
        overrides_from_proto, overrides_to_proto, spec_to_proto, targets_from_proto,
        targets_to_proto,
    },
    field::{self, FieldContext, FieldResult},
    package::{env_to_proto, values_from_proto},
};
use crate::v1;
use model::{
    ClusterOverride, EarlierSpec, GenerationNote, OnFailure, Rollout, RolloutPhase, Strategy, Wave,
    WaveClusters,
};

pub(crate) fn strategy_to_proto(strategy: &Strategy) -> v1::Strategy {
    let wave = |wave: &Wave| v1::Wave {
        clusters: match &wave.clusters {
            WaveClusters::Count(count) => Some(v1::wave::Clusters::Count(*count)),
            WaveClusters::Percent(percent) => Some(v1::wave::Clusters::Percent(*percent)),
            WaveClusters::Selector(labels) => {
                Some(v1::wave::Clusters::Selector(v1::LabelSelector { labels: labels.clone() }))
            }
            WaveClusters::Canary(_) => None,
        },
        approval: wave.approval.then_some(true),
        soak_ms: wave.soak_ms,
    };
    v1::Strategy {
        max_unavailable: strategy.max_unavailable,
        waves: strategy.waves.iter().map(wave).collect(),
        respect_maintenance: *strategy.respect_maintenance,
        max_surge: *strategy.max_surge,
        progress_deadline_ms: *strategy.progress_deadline_ms,
        restore_data: strategy.restore_data.then_some(true),
        ignore_windows: strategy.ignore_windows.then_some(true),
        rehearse: strategy.rehearse.then_some(true),
        before_update: choice_to_proto(*strategy.before_update),
        on_failure: match *strategy.on_failure {
            OnFailure::Rollback => v1::OnFailure::Rollback,
            OnFailure::Pause => v1::OnFailure::Pause,
        }
        .into(),
    }
}

/// The strategy of a message. Without one, one partition at a time.
pub(crate) fn strategy_from_proto(strategy: Option<v1::Strategy>) -> FieldResult<Strategy> {
    let Some(strategy) = strategy else { return Ok(Strategy::new(1)) };
    let wave = |(at, wave): (usize, v1::Wave)| {
        let clusters =
            field::required("count", wave.clusters).within(format_args!("waves[{at}]"))?;
        let clusters = match clusters {
            v1::wave::Clusters::Count(count) => WaveClusters::Count(count),
            v1::wave::Clusters::Percent(percent) => WaveClusters::Percent(percent),
            v1::wave::Clusters::Selector(selector) => WaveClusters::Selector(selector.labels),
        };
        Ok(Wave {
            clusters,
            soak_ms: wave.soak_ms,
            approval: wave.approval.unwrap_or(false).into(),
        })
    };
    let on_failure = match v1::OnFailure::try_from(strategy.on_failure) {
        Ok(v1::OnFailure::Unspecified | v1::OnFailure::Rollback) => OnFailure::Rollback,
        Ok(v1::OnFailure::Pause) => OnFailure::Pause,
        Err(_) => return field::unknown_word("on_failure", "rollback, pause"),
    };
    Ok(Strategy {
        max_unavailable: strategy.max_unavailable,
        waves: strategy
            .waves
            .into_iter()
            .enumerate()
            .map(wave)
            .collect::<FieldResult<Vec<_>>>()?
            .into(),
        on_failure: on_failure.into(),
        respect_maintenance: strategy.respect_maintenance.into(),
        max_surge: strategy.max_surge.into(),
        progress_deadline_ms: strategy.progress_deadline_ms.into(),
        restore_data: strategy.restore_data.unwrap_or(false).into(),
        ignore_windows: strategy.ignore_windows.unwrap_or(false).into(),
        rehearse: strategy.rehearse.unwrap_or(false).into(),
        before_update: choice_from_proto(strategy.before_update)?.into(),
    })
}

/// The message of a deployment's progress.
pub fn progress_to_proto(
    row: &model::Deployment,
    progress: &model::RolloutProgress<'_>,
) -> v1::DeploymentProgress {
    const NAMED_MAX: usize = 100;
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    let behind = progress.behind.iter().take(NAMED_MAX);
    let restart = row.restart.as_deref();
    v1::DeploymentProgress {
        done: progress.is_done,
        absent: progress.absent.iter().take(NAMED_MAX).map(ToString::to_string).collect(),
        absent_total: count(progress.absent.len()),
        behind: behind.map(|(name, version)| (name.to_string(), (*version).to_owned())).collect(),
        behind_total: count(progress.behind.len()),
        waiting: progress.waiting.clone(),
        downloads: (progress.downloads.iter().take(NAMED_MAX))
            .map(|(name, download)| (name.to_string(), super::job::download_to_proto(download)))
            .collect(),
        downloads_total: count(progress.downloads.len()),
        in_steps: None,
        verdict: None,
        data_warning: None,
        has_copy: None,
        rehearsing: None,
        rehearsal_failed: None,
        probation: None,
        leaving: progress.leaving.first().map(|(cluster, host)| {
            format!("a job has yet to stop on host {host} of cluster {cluster}")
        }),
        restarting: restart.is_some_and(|restart| restart.failure.is_empty()),
        restart_failure: restart.map(|restart| restart.failure.clone()).unwrap_or_default(),
    }
}

pub(crate) fn on_clusters_to_proto(changes: &[ClusterOverride]) -> Vec<v1::ClusterOverride> {
    let change = |change: &ClusterOverride| v1::ClusterOverride {
        targets: Some(targets_to_proto(&change.clusters)),
        overrides: overrides_to_proto(&change.overrides),
        profile: change.profile.as_ref().map(ToString::to_string),
        parameters: env_to_proto(&change.parameters),
    };
    changes.iter().map(change).collect()
}

pub(crate) fn on_clusters_from_proto(
    changes: Vec<v1::ClusterOverride>,
) -> FieldResult<Vec<ClusterOverride>> {
    let read = |(at, change): (usize, v1::ClusterOverride)| {
        let read = |change: v1::ClusterOverride| {
            let clusters = targets_from_proto(change.targets)?;
            Ok(ClusterOverride {
                clusters,
                overrides: overrides_from_proto(change.overrides)?,
                profile: field::optional_name("profile", change.profile.as_deref())?.into(),
                parameters: values_from_proto("parameters", change.parameters)?.into(),
            })
        };
        read(change).within(format_args!("on_clusters[{at}]"))
    };
    changes.into_iter().enumerate().map(read).collect()
}

/// The message of a rollout.
pub fn to_proto(rollout: &Rollout) -> v1::Rollout {
    let Rollout {
        earlier,
        stable,
        wave,
        phase,
        reason,
        began,
        now,
        waiting,
        halt: _,
        has_run: _,
        replaces_newer: _,
        excused: _,
        promoted: _,
        is_unused: _,
        renewals: _,
        unproven_renewal: _,
        overtaken: _,
        returns_data: _,
        has_urgent_secrets: _,
        resumes: _,
    } = rollout;
    let awaits_approval = rollout.awaits_approval();
    let (phase, soaks_until) = match *phase {
        // The API has one phase for all that needs a person.
        RolloutPhase::Approval if awaits_approval => (v1::RolloutPhase::Paused, None),
        RolloutPhase::Updating | RolloutPhase::Approval => (v1::RolloutPhase::Updating, None),
        RolloutPhase::Soaking(until) => (v1::RolloutPhase::Soaking, Some(until)),
        RolloutPhase::Paused => (v1::RolloutPhase::Paused, None),
        RolloutPhase::Held => (v1::RolloutPhase::Held, None),
    };
    let earlier_spec = |EarlierSpec { revision, generation, spec }: &EarlierSpec| v1::EarlierSpec {
        revision: revision.0,
        generation: *generation,
        spec: Some(spec_to_proto(spec)),
    };
    v1::Rollout {
        phase: phase.into(),
        wave: *wave,
        reason: if awaits_approval { "it waits for approval".to_owned() } else { reason.clone() },
        awaits_approval: awaits_approval.then_some(true),
        soaks_until: soaks_until.map(field::time),
        stable_revision: stable.0,
        now: **now,
        waiting: if **now { String::new() } else { waiting.0.clone() },
        earlier: earlier.iter().map(earlier_spec).collect(),
        waves_began: began.iter().map(|(wave, at)| (*wave, field::time(*at))).collect(),
    }
}

/// The message of a generation's note; `None` for an empty one.
pub fn note_to_proto(note: &GenerationNote) -> Option<v1::GenerationNote> {
    let GenerationNote { by, at, reason, ran_at, failure, .. } = note.clone();
    let (at, ran_at) = (Some(field::time(at)), ran_at.map(field::time));
    let shown_failure = crate::wording::shown(&failure);
    (!by.is_empty()).then_some(v1::GenerationNote {
        by,
        at,
        reason,
        ran_at,
        failure,
        shown_failure,
    })
}
