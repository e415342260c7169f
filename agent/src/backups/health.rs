//! A host's knowledge of the damage in a repository, and the pace of its samples. Nothing here does I/O.

use model::{BackupCause, BackupFailure, Timestamp};
use serde::{Deserialize, Serialize};

use super::journal::Entry;
use super::{Damage, Packs};

/// Each sample takes this much from a day, so there are at most four.
const SAMPLE_MS: u64 = 6 * 3_600_000;
const DAY_MS: u64 = 24 * 3_600_000;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct RepositoryHealth {
    /// The packs with wrong content, until they are gone.
    pub(super) corrupt: Packs,
    /// Whether a backup could not be read, so that the next upload has to find the damage first.
    pub(super) is_suspect: bool,
    pub(super) needs_sample: bool,
    /// The end of the time that samples have used up.
    sampled_until: Timestamp,
}

impl Entry {
    /// Asks for a sample after an upload, unless there have been too many.
    pub(super) fn plan_sample(&mut self, now: Timestamp) {
        // Beyond a day ahead, the clock has been set back.
        let ahead_ms = Some(self.health.sampled_until.since_ms(now)).filter(|ms| *ms <= DAY_MS);
        let ahead_ms = ahead_ms.unwrap_or(0) + SAMPLE_MS;
        if *self.order.format > 0 && ahead_ms <= DAY_MS {
            (self.health.sampled_until, self.health.needs_sample) = (now.plus_ms(ahead_ms), true);
        }
    }

    pub(super) fn sampled(&mut self, damage: Option<Damage>) {
        self.health.needs_sample = false;
        let Some(Damage { detail, corrupt, .. }) = damage else { return };
        // The host still has the data, so a backup now may mend the older ones too.
        self.is_due |= !corrupt.is_subset(&self.health.corrupt);
        self.health.corrupt.extend(corrupt);
        self.report_damage(Some(detail));
    }

    /// Takes the knowledge of an upload, which began with `before`. A sample may have ended meanwhile.
    pub(super) fn checked(&mut self, before: &RepositoryHealth, after: RepositoryHealth) {
        self.health.corrupt.retain(|pack| !before.corrupt.contains(pack));
        self.health.corrupt.extend(after.corrupt);
        self.health.is_suspect &= !before.is_suspect || after.is_suspect;
    }

    pub(super) fn report_damage(&mut self, detail: Option<String>) {
        if detail.is_some() || self.health.corrupt.is_empty() {
            let failure = |detail| BackupFailure { cause: BackupCause::Damaged, detail };
            self.report.damage.0 = detail.map(failure);
        }
    }
}
