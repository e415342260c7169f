//! One deployment: its waves, its problems and its generations.

use super::{FleetView, health::tally, summary::group};
use api::{
    convert::{rollout, time_to_proto},
    json::Schema,
    v1::{self, Health},
};
use manifest::{deploy::compose::Choices, history::compose_summary};
use model::{Deployment, GenerationNote, Rollout, RolloutPhase, WaveClusters};
use std::collections::BTreeMap;

const PROBLEMS_MAX: usize = 10;
const CHANGES_MAX: usize = 50;

/// The health of the clusters of each wave, in order of their names.
type Cells = BTreeMap<u32, Vec<Health>>;

impl<'a> FleetView<'a> {
    pub(crate) fn cells_by_wave(self, row: &Deployment) -> Cells {
        let mut cells = Cells::new();
        let failed_on = row.rollout.as_deref().and_then(Rollout::failed_on);
        let is_partial = self.is_partial(&row.meta.name);
        for member in self.state.waves_of(self.tenant, row) {
            let has_failed = failed_on.as_ref() == Some(member.cluster);
            let health = match self.of_part(&row.meta.name, member.cluster, member.part) {
                // A cell shows the result of the update, even if the version before serves.
                Health::Degraded if has_failed => Health::Failing,
                health if member.has_update || row.rollout.is_none() => health,
                _ if has_failed => Health::Failing,
                Health::Lost => Health::Lost,
                _ => Health::Idle,
            };
            cells.entry(if is_partial { 0 } else { member.wave }).or_default().push(health);
        }
        cells
    }

    pub(crate) fn progress(self, row: &Deployment, cells: &Cells) -> v1::UpdateProgress {
        let rollout = row.rollout.as_deref();
        v1::UpdateProgress {
            deployment: row.meta.name.to_string(),
            from_version: rollout
                .map_or(&row.spec, |rollout| row.spec_at(rollout.stable).1)
                .version
                .clone(),
            to_version: row.spec.version.clone(),
            phase: rollout.map_or(0, |own| rollout::to_proto(own).phase),
            awaits_approval: rollout.is_some_and(Rollout::awaits_approval).then_some(true),
            wave: rollout.filter(|_| !self.is_partial(&row.meta.name)).map_or(0, |own| own.wave),
            waves: cells.keys().copied().max().unwrap_or(0),
            clusters: tally(cells.values().flatten().copied()),
        }
    }

    pub fn rollout(self, schema: &Schema, row: &'a Deployment) -> v1::RolloutReport {
        let (cells, waves) = (self.cells_by_wave(row), row.update_waves());
        let (last, clusters) =
            (cells.keys().next_back(), cells.values().map(Vec::len).sum::<usize>());
        let is_partial = self.is_partial(&row.meta.name);
        let wave = |(number, members): (&u32, &Vec<Health>)| {
            let own = (*number as usize).checked_sub(1).and_then(|index| waves.get(index));
            let name = match own.map(|wave| &wave.clusters) {
                Some(WaveClusters::Count(count)) if *number == 1 => {
                    super::counted(*count as usize, "cluster")
                }
                Some(WaveClusters::Count(count)) => format!("{count} more"),
                Some(WaveClusters::Percent(percent)) => format!("up to {percent}%"),
                Some(WaveClusters::Selector(labels)) => labels
                    .iter()
                    .map(|(key, value)| format!("{key}={value}"))
                    .collect::<Vec<_>>()
                    .join(","),
                Some(WaveClusters::Canary(_)) => "canary".to_owned(),
                None if *number == 0 && row.rollout.is_some() && !is_partial => "pinned".to_owned(),
                None if *number == 0 => "all clusters".to_owned(),
                None if Some(number) == last => "all others".to_owned(),
                None => format!("{} more", members.len()),
            };
            let rollout =
                row.rollout.as_deref().filter(|rollout| rollout.phase != RolloutPhase::Held);
            let default_soak_ms =
                if is_partial { 0 } else { self.state.default_soak_ms(row, *number, clusters) };
            v1::WaveReport {
                number: *number,
                clusters: Some(group(name, String::new(), members)),
                began_at: rollout.and_then(|rollout| time_to_proto(*rollout.began.get(number)?)),
                needs_approval: own.is_some_and(|wave| *wave.approval).then_some(true),
                soak_ms: own.map_or(0, |wave| wave.soak_ms).max(default_soak_ms),
                result: wave_result(row, *number, members).to_owned(),
            }
        };
        v1::RolloutReport {
            progress: Some(self.progress(row, &cells)),
            waves: cells.iter().map(wave).collect(),
            problems: self
                .problems(Some(row))
                .into_iter()
                .take(PROBLEMS_MAX)
                .map(|found| self.problem(found, &[]))
                .collect(),
            generations: self.generations(schema, row),
            revision: self.state.globals.revision.0,
            rollback_to: super::rollback::suggestion(self.state, self.tenant, row),
            services: self.services(row),
            site_values: Choices::of(self.state, self.tenant, &row.meta.name)
                .site_values()
                .unwrap_or_default(),
        }
    }

    fn generations(self, schema: &Schema, row: &Deployment) -> Vec<v1::Generation> {
        let all = row.generations();
        let generation = |(position, (number, spec, note)): (
            usize,
            &(u64, &model::DeploymentSpec, GenerationNote),
        )| {
            let before = position.checked_sub(1).map(|before| all[before].1);
            let changes = before.map(|before| {
                manifest::history::between_specs(
                    schema,
                    self.state,
                    (self.tenant, row),
                    [before, spec],
                    CHANGES_MAX,
                )
            });
            let package = |spec| self.state.package_of(self.tenant, spec);
            v1::Generation {
                summary: package(spec)
                    .and_then(|new| compose_summary(before.and_then(package), new)),
                generation: *number,
                package: format!("{}@{}", spec.package, spec.version),
                note: rollout::note_to_proto(note),
                result: result(note, (position + 1 == all.len()).then_some(row)).to_owned(),
                changes: changes.unwrap_or_default(),
            }
        };
        all.iter().enumerate().rev().map(generation).collect()
    }
}

/// The result of a wave whose update has failed; empty otherwise.
fn wave_result(row: &Deployment, number: u32, members: &[Health]) -> &'static str {
    let Some(rollout) = row.rollout.as_deref().filter(|rollout| rollout.has_failed()) else {
        return "";
    };
    let has_failed = match rollout.failed_on() {
        Some(_) => members.contains(&Health::Failing),
        None => number == rollout.wave.max(1),
    };
    if has_failed {
        "failed"
    } else if number > rollout.wave {
        "not reached"
    } else if rollout.phase == RolloutPhase::Held {
        "rolled back"
    } else {
        ""
    }
}

/// The result of a generation. `present` is its deployment, if it is the newest one.
fn result(note: &GenerationNote, present: Option<&Deployment>) -> &'static str {
    match present.map(|row| (row.rollout.as_ref().map(|rollout| rollout.phase), row)) {
        Some((Some(RolloutPhase::Held), _)) => "failed",
        Some((Some(RolloutPhase::Paused), _)) => "paused",
        Some((_, row)) if row.rollout.as_deref().is_some_and(Rollout::awaits_approval) => {
            "waits for approval"
        }
        Some((Some(_), _)) => "in progress",
        _ if note.has_worked() => "ran",
        Some((None, row)) if *row.spec.stopped => "stopped",
        Some((None, row)) if row.state == model::DeploymentState::Error => "failed",
        Some((None, row)) if !row.in_progress && note.by.is_empty() => "ran",
        Some(_) => "in progress",
        None if note.final_failure().is_none() => "replaced",
        None => "failed",
    }
}
