//! Counts the failed starts of an upgraded program, for as long as it is in use.
//!
//! The installed program notes each start before it becomes the upgraded one. A start has failed if the next one follows
//! soon in the same boot, without an orderly stop in between. So a power cut is no failure.

use guard::files::boottime_ms;

use super::{
    journal::{self, OperationJournal, OperationResult},
    programs,
};
use crate::host_files::load;
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

/// The result of a run that has replaced the program.
pub(super) const UPGRADED: &str = "upgraded";

/// Failed starts in a row after which an earlier program takes over.
const FAILURES_MAX: u32 = 3;
/// A program that has run this long has started, in ms.
pub(super) const STARTED_MS: u64 = 120_000;

/// Other releases read it too, so fields are optional and unknown ones ignored.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Starts {
    failures: u32,
    /// The boot of the last start and the time since that boot in ms, until an orderly stop.
    last: Option<(String, u64)>,
    /// The image that was given up, and the mark of the program that was installed then.
    given_up: Option<(String, (u64, i64))>,
}

fn file(data: &Path) -> PathBuf {
    data.join("programs/starts.json")
}

impl Starts {
    fn read(data: &Path) -> Self {
        load(&file(data)).unwrap_or_default()
    }

    fn save(&self, data: &Path) {
        let text = serde_json::to_vec(self).unwrap_or_default();
        if let Err(error) = journal::replace(&file(data), &text) {
            tracing::warn!(%error, "could not record the starts of the upgraded program");
        }
    }

    /// Counts a start. Returns whether too many before it have failed.
    fn count(&mut self, now: (String, u64)) -> bool {
        if let Some((_, at)) = self.last.take().filter(|(boot, _)| *boot == now.0) {
            let has_failed = now.1.saturating_sub(at) < STARTED_MS;
            self.failures = if has_failed { self.failures + 1 } else { 0 };
        }
        self.last = Some(now);
        let is_over = self.failures >= FAILURES_MAX;
        self.failures %= FAILURES_MAX;
        is_over
    }
}

fn now(boot_id_file: &Path) -> (String, u64) {
    (fs::read_to_string(boot_id_file).unwrap_or_default(), boottime_ms())
}

/// Begins the probation of a program that starts now.
pub(super) fn begin(data: &Path, boot_id_file: &Path) {
    Starts { last: Some(now(boot_id_file)), ..Starts::default() }.save(data);
}

/// Notes a start. Returns whether an earlier program should take over.
pub(super) fn count_start(data: &Path, boot_id_file: &Path) -> bool {
    // A second agent for this folder fails although the program is sound.
    if File::open(data.join("lock")).is_ok_and(|lock| lock.try_lock().is_err()) {
        return false;
    }
    let mut starts = Starts::read(data);
    let is_over = starts.count(now(boot_id_file));
    starts.save(data);
    is_over
}

/// Notes that an upgraded program ends because it was asked to.
pub fn note_orderly_stop(data: &Path) {
    if programs::is_upgraded() && programs::trial_sign().is_none() {
        Starts { failures: 0, last: None, ..Starts::read(data) }.save(data);
    }
}

/// Notes that an earlier program takes over, and fails the upgrade if control still watches it.
pub(super) fn give_up(data: &Path, image: &str) {
    tracing::error!(image, "the upgraded program keeps failing: rolling back to the previous one");
    let given_up = Some((image.to_owned(), programs::installed_mark(data)));
    Starts { given_up, ..Starts::read(data) }.save(data);
    let upgraded = Some(OperationResult::Succeeded(UPGRADED.to_owned()));
    if let Some(mut journal) =
        OperationJournal::last(data).filter(|journal| journal.ending == upgraded)
    {
        let text = "the new program kept failing; the previous program runs";
        journal.ending = Some(OperationResult::Failed(text.to_owned()));
        drop(journal.save(data));
    }
}

/// The text about a program that was given up, until the next upgrade or package.
pub(super) fn verdict(data: &Path) -> Option<String> {
    let (image, installed) = Starts::read(data).given_up?;
    (installed == programs::installed_mark(data)).then(|| {
        format!("the program of image {image:.19} failed to start {FAILURES_MAX} times in a row, and the previous one runs; upgrade the host again")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The position of the first start at which an earlier program takes over.
    fn taken_over(starts: &[(&str, u64)]) -> Option<usize> {
        let mut counted = Starts::default();
        starts
            .iter()
            .position(|(boot, seconds)| counted.count(((*boot).to_owned(), seconds * 1_000)))
    }

    #[test]
    fn only_quick_failures_in_one_boot_count() {
        assert_eq!(taken_over(&[("a", 9), ("a", 10), ("a", 20), ("a", 30)]), Some(3));
        assert_eq!(
            taken_over(&[("a", 9), ("b", 9), ("c", 9), ("d", 9), ("e", 9)]),
            None,
            "power cuts"
        );
        assert_eq!(taken_over(&[("a", 9), ("a", 10), ("a", 11), ("a", 900), ("a", 901)]), None);
        assert_eq!(taken_over(&[("a", 9), ("b", 9), ("b", 10), ("b", 11), ("b", 12)]), Some(4));
    }
}
