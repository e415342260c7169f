//! The durable progress of a restore, and its next step. `steps` carries them out.
//!
//! Each step may be repeated after a kill, except the load: the journal notes its beginning first.

mod drill;
mod local_copy;
mod steps;

use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use api::v1::{self, RestoreStep, restore_report::State};
use model::{BackupCause, Name, Revision};
use serde::{Deserialize, Serialize};

pub(crate) use self::drill::Drill;
pub(super) use self::steps::load_program;
use super::{BackupError, BackupHost, ClosingRecord, KeptData, LocalArchive};

/// The progress of a deployment's last restore.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct SavedRestore {
    /// The id of its order.
    pub(super) id: u64,
    /// Whether that order stands.
    pub(super) is_ordered: bool,
    pub(super) stage: Stage,
    /// The backup. Once control has heard of it, no other takes its place.
    pub(super) chosen: Option<Chosen>,
    pub(super) downloads: Option<Downloads>,
    /// The highest id that is done. A control plane that was restored may order it again.
    pub(super) done_id: u64,
    /// Whether the deployment's charts have to stay at zero pods.
    pub(super) holds_charts: model::Added<1839, bool>,
    /// For a copy from before an update: the spec revisions from that update up to the one that control wanted.
    pub(super) left: model::Added<1838, Option<Range<Revision>>>,
    /// The same for the data that this restore replaces.
    pub(super) left_before: model::Added<1841, Option<Range<Revision>>>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) enum Stage {
    /// No volume has changed, or the change may be repeated.
    #[default]
    Untouched,
    /// The volumes are ready for the dump.
    Emptied,
    /// The load command may have begun.
    Loading,
    /// The load has failed for this reason. A second one would meet half of the first.
    Broken(String),
    /// The earlier data is back.
    #[serde(serialize_with = "model::added_variant::<17, _>")]
    Undone,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Chosen {
    pub(super) id: String,
    pub(super) record: ClosingRecord,
    /// The address of its repository, if that is a retired one.
    pub(super) retired: model::Added<1794, Option<String>>,
}

/// A local set for the files of the chosen backup.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Downloads {
    pub(super) set: String,
    folder: PathBuf,
    /// The files that are complete and checked, in the order of the record.
    pub(super) archives: Vec<LocalArchive>,
}

/// A piece of work in the background.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Choose the backup, and make room for it.
    Choose,
    /// See whether the repository answers again, so that a failure does not stand for the hours of a download.
    Reconnect,
    /// Download one archive, or a further part of it.
    Download,
    Place,
    AwaitJob,
    Load,
    Undo,
}

impl SavedRestore {
    pub(super) fn set(&self) -> Option<&String> {
        self.downloads.as_ref().map(|downloads| &downloads.set)
    }

    fn is_downloaded(&self) -> bool {
        let both = self.chosen.as_ref().zip(self.downloads.as_ref());
        both.is_some_and(|(chosen, own)| own.archives.len() == chosen.record.files.len())
    }

    /// Whether the deployment's data may be about to change, so that it gets no backup.
    pub(super) fn is_open(&self) -> bool {
        self.is_ordered && self.id > self.done_id
    }

    /// Whether the volumes of an application were emptied for a dump that is not loaded. Without notes, that may be any.
    pub(super) fn awaits_dump(&self, application: &Name) -> bool {
        let server =
            self.chosen.as_ref().and_then(|chosen| chosen.record.dump_application.as_ref());
        self.is_open()
            && matches!(self.stage, Stage::Emptied | Stage::Loading | Stage::Broken(_))
            && server.is_none_or(|server| server == application)
    }

    pub(super) fn follow(&mut self, order: &v1::RestoreOrder) {
        if self.id != order.id {
            let (done_id, holds_charts) = (self.done_id, self.holds_charts.0.into());
            let left_before = self.left_of_data().into();
            *self = Self { id: order.id, done_id, holds_charts, left_before, ..Self::default() };
        }
        self.is_ordered = true;
        if self.is_open() && self.stage == Stage::Untouched && order.step() == RestoreStep::Load {
            self.break_off("the agent has lost its notes, so a part of the dump may be loaded");
        }
    }

    /// Notes that the order has ended. Jobs may write from now on, so a dump must not follow later.
    pub(super) fn cancel(&mut self) {
        if matches!(self.stage, Stage::Emptied | Stage::Loading) {
            self.break_off("the restore was cancelled before the dump was loaded");
        }
        (self.is_ordered, self.chosen, self.downloads) = (false, None, None);
        self.holds_charts.0 = false;
    }

    /// See [`CopyRule::left`](crate::reconcile::CopyRule::left). Control may ask for such a version again.
    pub(super) fn left_versions(&self, wanted: Revision) -> Option<Range<Revision>> {
        self.left_of_data().filter(|left| !left.contains(&wanted))
    }

    /// The versions that were left for the data that is in place.
    fn left_of_data(&self) -> Option<Range<Revision>> {
        let is_done = self.id <= self.done_id && self.stage != Stage::Undone;
        if is_done { self.left.0.clone() } else { self.left_before.0.clone() }
    }

    pub(super) fn break_off(&mut self, reason: &str) {
        self.stage = Stage::Broken(format!("{reason}; begin again with `muster volume restore`"));
        self.downloads = None;
    }

    pub(super) fn finish(&mut self) {
        (self.done_id, self.stage, self.downloads) = (self.id, Stage::Untouched, None);
    }

    pub(super) fn undo(&mut self) {
        (self.done_id, self.stage, self.downloads) =
            (self.done_id.max(self.id), Stage::Undone, None);
    }

    /// The data that this step of an order puts back, if it needs no backup.
    pub(super) fn kept_data(&self, order: &v1::RestoreOrder, step: Step) -> Option<KeptData> {
        let kept = (order.kept > 0).then_some(Revision(order.kept));
        if step != Step::Undo {
            return kept.map(KeptData::Earlier);
        }
        // If the order has ended once, which forgets its backup, jobs may have written to the present data.
        // So may those that have kept their orders. It may also be all that is left of a copy from before an update.
        let is_kept =
            order.keeps_jobs || self.chosen.as_ref().is_none_or(|chosen| chosen.record.is_local());
        let written = is_kept.then_some(Revision(order.id + 1));
        Some(KeptData::Undo(kept.or(written)))
    }

    /// The step that the order allows next.
    pub(super) fn next_step(&self, order: &v1::RestoreOrder) -> Option<Step> {
        match (&self.stage, order.step()) {
            (Stage::Undone, _) => None,
            (_, RestoreStep::Undo) => Some(Step::Undo),
            _ if !self.is_open() => None,
            (_, step) if order.kept > 0 => (step == RestoreStep::Exchange).then_some(Step::Place),
            (Stage::Loading | Stage::Broken(_), _) => None,
            _ if self.downloads.is_none() => Some(Step::Choose),
            _ if !self.is_downloaded() => Some(Step::Download),
            (Stage::Untouched, RestoreStep::Exchange) => Some(Step::Place),
            (Stage::Emptied, RestoreStep::Load) => Some(Step::AwaitJob),
            _ => None,
        }
    }

    /// The report for control; `None` before the first result.
    pub(super) fn report(
        &self,
        host: &BackupHost,
        order: &v1::RestoreOrder,
        failure: Option<&BackupError>,
    ) -> Option<v1::RestoreReport> {
        let (state, message) = match (&self.stage, failure) {
            (Stage::Undone, _) => (State::Undone, String::new()),
            _ if order.step() == RestoreStep::Undo => (State::Failed, with_remedy(failure?)),
            _ if !self.is_open() => (State::Done, String::new()),
            // A control plane that was restored does not know that the volumes have changed.
            (stage, _) if *stage != Stage::Untouched && order.step() == RestoreStep::Fetch => {
                (State::Emptied, String::new())
            }
            (Stage::Broken(reason), _) => (State::Failed, reason.clone()),
            (_, Some(error)) if error.cause == BackupCause::NotEmpty => {
                (State::NotEmpty, error.message.clone())
            }
            (_, Some(error)) => (State::Failed, with_remedy(error)),
            (Stage::Emptied | Stage::Loading, None) => (State::Emptied, String::new()),
            (Stage::Untouched, None) if self.is_downloaded() => (State::Fetched, String::new()),
            (Stage::Untouched, None) => (self.set().map(|_| State::Fetching)?, String::new()),
        };
        let mut report = v1::RestoreReport {
            id: order.id,
            deployment: order.deployment.clone(),
            cluster: order.cluster.clone(),
            state: state.into(),
            message,
            ..Default::default()
        };
        if let Some(Chosen { id, record, .. }) = &self.chosen {
            let archived = record.files.values().filter_map(|archive| archive.volume.as_ref());
            let names = archived.chain(&record.dumped_volumes);
            report.volumes = names.filter_map(|name| host.name_here(record, name)).collect();
            report.backup.clone_from(id);
            report.taken_at = Some((UNIX_EPOCH + Duration::from_millis(record.time.0)).into());
            report.version.clone_from(&record.version);
            let application = record.dump_application.as_ref();
            report.dump_application = application.map(ToString::to_string).unwrap_or_default();
        }
        Some(report)
    }
}

/// The remedies of the causes are those for making a backup, and some of them do not help a restore.
fn with_remedy(error: &BackupError) -> String {
    let failure = error.failure();
    match error.cause {
        BackupCause::Damaged => format!("{failure}; `muster backup list` shows the other backups"),
        BackupCause::NoSpace => format!("{error}; make room on the host's disk"),
        cause => format!("{failure}; {}", cause.remedy()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_stays_left_until_another_restore_has_succeeded() {
        let left = Some(Revision(2)..Revision(5));
        let mut saved = SavedRestore { left: left.clone().into(), ..SavedRestore::default() };
        for (id, end) in
            [(6, SavedRestore::cancel as fn(&mut SavedRestore)), (7, SavedRestore::undo)]
        {
            saved.follow(&v1::RestoreOrder { id, ..Default::default() });
            end(&mut saved);
            assert_eq!(saved.left_versions(Revision(5)), left);
        }
        saved.follow(&v1::RestoreOrder { id: 8, ..Default::default() });
        saved.finish();
        assert_eq!(saved.left_versions(Revision(5)), None);
    }

    #[test]
    fn a_server_gets_no_callers_until_its_dump_is_loaded() {
        let db = Name::new("db").unwrap();
        let mut saved = SavedRestore { id: 7, is_ordered: true, ..SavedRestore::default() };
        assert!(!saved.awaits_dump(&db));
        for stage in [Stage::Emptied, Stage::Loading, Stage::Broken("half".to_owned())] {
            saved.stage = stage;
            assert!(saved.awaits_dump(&db));
        }
        let mut cancelled = saved.clone();
        cancelled.cancel();
        saved.finish();
        assert!(!saved.awaits_dump(&db) && !cancelled.awaits_dump(&db));
    }
}
