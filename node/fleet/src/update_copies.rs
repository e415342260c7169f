//! Says what an operator has to know about the copies from before updates.

use crate::FleetView;
use api::{schedule::local_text, v1::Health};
use model::{
    BackupKey, BeforeUpdate, CopyEvent, CopyEventKind, CopyState, Deployment, Job, JobKey, Name,
    Phase, Timestamp,
};

/// An event on one host.
pub(crate) struct CopyNote<'a> {
    pub(crate) key: &'a BackupKey,
    /// The last part of a problem's id.
    pub(crate) kind: &'static str,
    pub(crate) health: Health,
    pub(crate) since: Timestamp,
    /// The beginning of a problem's title.
    pub(crate) title: String,
    pub(crate) text: String,
}

fn note<'a>(key: &'a BackupKey, event: &CopyEvent) -> CopyNote<'a> {
    let (name, time) = (&key.deployment, local_text(event.time, "UTC"));
    let (kind, health, title, text) = match &event.kind {
        CopyEventKind::Skipped(failure) => (
            "no-copy",
            Health::Idle,
            format!("{name} was updated without a copy of its data"),
            format!("{key} was updated without a copy of its data, because {failure}"),
        ),
        CopyEventKind::Blocked(failure) => (
            "awaits-copy",
            Health::Degraded,
            format!("The update of {name} lacks the required copy of its data"),
            format!("{key} keeps its version, because a copy is required, and {failure}"),
        ),
        CopyEventKind::NotReturned(failure) => (
            "not-returned",
            Health::Failing,
            format!("The data of {name} from before its update could not be restored"),
            format!("{key} could not restore its copy from {time}, because {failure}"),
        ),
        CopyEventKind::Returned(revision) => (
            "returned",
            Health::Idle,
            format!("The data of {name} was restored to the time before its update"),
            format!(
                "{key} has restored its data from {time}, and later writes are in the volumes replaced-{revision}-*"
            ),
        ),
    };
    CopyNote { key, kind, health, since: event.time, title, text }
}

fn way_back(deployment: &Name) -> String {
    format!(
        "if the update has changed the data, `muster rollback {deployment} --with-data` restores the copy from before it"
    )
}

impl<'a> FleetView<'a> {
    /// The events about the present update of a deployment. Its acceptance or correction ends them.
    pub(crate) fn copy_notes(self, row: &'a Deployment) -> impl Iterator<Item = CopyNote<'a>> {
        let records = self.state.backups_of(self.tenant, Some(&row.meta.name), None);
        records.filter_map(move |(key, record)| {
            let event = record.update.0.event.as_ref()?;
            let is_present =
                event.before == row.workload_revision || row.undone_failure().is_some();
            (is_present && self.makes_copies(key)).then(|| note(key, event))
        })
    }

    fn makes_copies(self, key: &BackupKey) -> bool {
        self.state.volumes_to_back_up(key).next().is_some() && self.state.keeps_copies(key)
            || self.state.backup_target(self.tenant, key.clone()).is_some()
    }

    /// The way out for a job whose version fails although it has run before the update, which has a copy.
    pub(crate) fn data_advice(self, key: &JobKey, job: &Job) -> Option<String> {
        let placement = job.placements.last()?;
        let current = placement.current.as_ref().filter(|own| own.phase != Phase::Running)?;
        current.error.as_ref().filter(|error| error.attempt > 0)?;
        let JobKey { tenant, deployment, cluster, .. } = key.clone();
        let at = BackupKey { tenant, deployment, cluster, host: placement.host.clone() };
        let mut copies = self.state.backups.get(&at)?.update.copies.iter();
        let has_copy = copies
            .any(|copy| copy.state == CopyState::Needed && current.spec_revision < copy.before);
        (has_copy && !self.state.is_covered_by_earlier_version(key, job))
            .then(|| way_back(&key.deployment))
    }

    /// See `DeploymentProgress.data_warning`. `outdated` is the note about outdated agents.
    pub(crate) fn data_warning(self, row: &Deployment, outdated: Option<String>) -> Option<String> {
        let all = [
            self.changed_files_note(row),
            outdated,
            self.absent_returns(row),
            self.event_warning(row).or_else(|| self.failed_update_advice(row)),
            self.unmet_terms(row).or_else(|| self.unsaved_claim_note(row)),
        ];
        let all: Vec<String> = all.into_iter().flatten().collect();
        (!all.is_empty()).then(|| all.join("; "))
    }

    /// The earlier version may look well on damaged data, and a correction would then build on that.
    pub(crate) fn failed_update_advice(self, row: &Deployment) -> Option<String> {
        let (name, rollout) = (&row.meta.name, row.rollout.as_deref());
        let is_held = rollout.is_some_and(|rollout| rollout.phase == model::RolloutPhase::Held);
        let keeps_crashing = self.state.probation_failure(self.tenant, row).is_some();
        // An outlived copy of an earlier failure lacks all that the site has written since.
        let is_awaited = |copy: &model::UpdateCopy| match copy.state {
            CopyState::Needed => true,
            CopyState::Outlived => is_held && copy.before >= row.workload_revision,
            CopyState::Proved => keeps_crashing && copy.before >= row.workload_revision,
            CopyState::Restored => false,
        };
        let mut records = self.state.backups_of(self.tenant, Some(name), None);
        let has_failed = || {
            let mut jobs = self.state.jobs_with_errors(self.tenant, name, None);
            is_held
                || keeps_crashing
                || row.undone_failure().is_some()
                || jobs.any(|(key, job)| self.data_advice(key, job).is_some())
        };
        let has_copy = records.any(|(_, record)| record.update.copies.iter().any(is_awaited));
        (has_copy && has_failed()).then(|| way_back(name))
    }

    /// The waits for later changes do not include hosts that are out of contact, so their pending restores are named.
    fn absent_returns(self, row: &Deployment) -> Option<String> {
        let all = self.state.restores_of(self.tenant, Some(&row.meta.name));
        let mut pending = all.iter().filter(|set| {
            let host = self.state.host(self.tenant, &set.key.host);
            *set.restore.source.options.is_local && !host.is_some_and(crate::health::takes_orders)
        });
        let first = &pending.next()?.key;
        let more = match pending.count() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        Some(format!(
            "the data of {first}{more} is not back yet, because the host is out of contact or its agent is outdated"
        ))
    }

    /// A claim that the deployment's backup policy cannot save.
    fn unsaved_claim_note(self, row: &Deployment) -> Option<String> {
        self.state.backup_policy_of(self.tenant, &row.meta.name)?;
        self.state.unsaved_claims(self.tenant, &row.meta.name).iter().find_map(|claim| {
            let remedy = claim.data.obstacle?.remedy();
            Some(format!("no backup has {} on {}; {remedy}", claim.data, claim.host))
        })
    }

    /// A setting that has no effect.
    fn unmet_terms(self, row: &Deployment) -> Option<String> {
        let setting =
            match (self.state.copy_mode(self.tenant, row), *row.spec.strategy.restore_data) {
                (BeforeUpdate::Never, true) => {
                    return Some("restoreData has no effect with `beforeUpdate: never`".to_owned());
                }
                (BeforeUpdate::Required, _) => "`beforeUpdate: required`",
                (_, true) => "restoreData",
                (_, false) => return None,
            };
        let volumes = self.state.volumes_of(self.tenant, Some(&row.meta.name));
        let volumes =
            volumes.filter(|(at, _)| at.id.host_folder().is_none() && !self.state.is_left_out(at));
        let mut used = volumes.filter(|(at, _)| self.state.users_of_volume(at).next().is_some());
        let unsaved = self.state.unsaved_claims(self.tenant, &row.meta.name);
        if let Some(claim) = unsaved.first() {
            return Some(format!("{setting} does not cover {} on {}", claim.data, claim.host));
        }
        let (at, _) = used.find(|(at, _)| !self.makes_copies(&BackupKey::of(at)))?;
        Some(format!(
            "{setting} has no effect on {} without a backup policy, until its agent and all control nodes run 0.18",
            at.host
        ))
    }

    fn event_warning(self, row: &Deployment) -> Option<String> {
        let view = FleetView::new(self.state, self.tenant, self.now);
        let mut notes = view.copy_notes(row);
        let first = notes.next()?;
        Some(match notes.count() {
            0 => first.text,
            more => format!("{}; `muster status` shows {more} more", first.text),
        })
    }
}
