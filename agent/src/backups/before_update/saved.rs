//! The durable copies of one deployment, and the rules for keeping and restoring them. Nothing here does I/O.

mod moved;

use std::path::PathBuf;

use model::{
    CopyEvent, CopyEventKind, CopyState, Revision, Timestamp, UpdateCopies, UpdateCopy, UpdateTerms,
};
use serde::{Deserialize, Serialize};

pub(in crate::backups) use self::moved::Arrival;
use crate::backups::{ClosingRecord, LocalArchive};
use crate::reconcile::{DataUsers, DueCopy, GoodVersions, Programs};

const KEPT_MS: u64 = 7 * 86_400_000;
/// An earlier version that has been well for this long can read the data, so a later failure has another cause.
const OUTLIVED_MS: u64 = 10 * 60_000;
/// The age from which only a person restores a copy, even if the earlier version was never well for that long.
const RETURN_MS_MAX: u64 = 86_400_000;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::backups) struct SavedCopies {
    /// The oldest first.
    copies: Vec<SavedCopy>,
    /// See [`CopyRule::cleared`](crate::reconcile::CopyRule::cleared).
    pub(super) cleared: Revision,
    /// The last [`UpdateTerms::revision`].
    ordered: Revision,
    /// See [`CopyRule::good`](crate::reconcile::CopyRule::good).
    pub(super) good: GoodVersions,
    /// The revision of the exchange by which the host is restoring its newest copy.
    pub(super) returning: Option<Revision>,
    pub(super) event: Option<CopyEvent>,
    /// The id of the copy that the host has restored by itself since it last got orders.
    pub(in crate::backups) returned_id: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::backups) struct SavedCopy {
    pub(in crate::backups) summary: UpdateCopy,
    pub(in crate::backups) set: String,
    pub(in crate::backups) record: ClosingRecord,
    pub(in crate::backups) archives: Vec<LocalArchive>,
    /// The programs that had written the data.
    programs: Programs,
    /// It is needed until an update to this spec revision or a later one has succeeded; 0 from then on.
    needed_until: Revision,
    /// Whether the host may restore it by itself.
    may_return: bool,
    /// Whether its update has settled on this host, so that a later failure belongs to another copy.
    has_settled: bool,
    /// The time since which its programs have been back. A failed migration does not restart them.
    back_since: Option<Timestamp>,
}

impl SavedCopy {
    /// The copy with only some of its archives; `None` without any.
    fn part(&self, is_kept: impl Fn(&LocalArchive) -> bool) -> Option<Self> {
        let mut part = self.clone();
        part.archives.retain(is_kept);
        part.record.files.retain(|_, file| part.archives.iter().any(|kept| kept.archive == *file));
        let names = part.archives.iter().filter_map(|local| local.archive.volume.as_deref());
        part.summary.volumes = names.filter_map(|name| part.record.volume_id(name)).collect();
        part.summary.size_bytes = part.record.size_bytes();
        (!part.archives.is_empty()).then_some(part)
    }

    fn is_of_failure(&self, state: CopyState) -> bool {
        self.summary.state == state && self.needed_until > Revision(0) && !self.has_settled
    }
}

impl SavedCopies {
    pub(in crate::backups) fn sets(&self) -> impl Iterator<Item = &String> {
        self.copies.iter().map(|copy| &copy.set)
    }

    pub(in crate::backups) fn find(&self, id: &str) -> Option<&SavedCopy> {
        self.copies.iter().find(|copy| copy.summary.id == id)
    }

    pub(super) fn summary(&self) -> UpdateCopies {
        let copies = self.copies.iter().map(|copy| copy.summary.clone()).collect();
        UpdateCopies { copies, event: self.event.clone() }
    }

    pub(super) fn has_needed_copy(&self) -> bool {
        self.copies.iter().any(|copy| copy.is_of_failure(CopyState::Needed))
    }

    /// Removes the copies whose updates have succeeded, except the one with this id.
    pub(super) fn release(&mut self, kept: &str) {
        self.copies.retain(|copy| copy.needed_until > Revision(0) || copy.summary.id == kept);
    }

    pub(super) fn archives(&self) -> impl Iterator<Item = &LocalArchive> {
        self.copies.iter().flat_map(|copy| &copy.archives)
    }

    /// Forgets the archives of deleted volumes. A copy still serves the volumes that remain.
    pub(in crate::backups) fn forget(&mut self, paths: &[PathBuf]) {
        let rest = |copy: &SavedCopy| copy.part(|local| !paths.contains(&local.path));
        let before = std::mem::take(&mut self.copies);
        self.copies.extend(before.iter().filter_map(rest));
        if self.copies.len() < before.len() {
            self.forgo_return();
        }
    }

    pub(super) fn copy_to_return(&self) -> Option<(SavedCopy, Revision)> {
        let revision = self.returning?;
        Some((self.copies.last()?.clone(), revision))
    }

    pub(super) fn forgo_return(&mut self) {
        self.returning = None;
        self.copies.iter_mut().for_each(|copy| copy.may_return = false);
    }

    /// Follows the fate of the updates, and removes what has expired. A deployment without an order has no terms.
    pub(super) fn follow(&mut self, terms: Option<UpdateTerms>, users: &DataUsers, now: Timestamp) {
        let is_old = |time: Timestamp| now.since_ms(time) >= KEPT_MS;
        let has_no_failure = terms.is_none_or(|terms| terms.is_settled && !users.is_shaky);
        let is_returning = self.returning.is_some() && terms.is_some();
        self.copies.retain(|copy| {
            let may_go = has_no_failure || copy.needed_until == Revision(0);
            is_returning || !(may_go && is_old(copy.summary.time))
        });
        self.event.take_if(|event| has_no_failure && is_old(event.time));
        let Some(terms) = terms else { return self.forgo_return() };
        if std::mem::replace(&mut self.ordered, terms.revision) != terms.revision
            && self.cleared != terms.revision
        {
            // A retry of that update needs the data as it is by then.
            self.cleared = Revision(0);
        }
        if users.settled_at.is_some() {
            self.good.clear();
        }
        self.good.extend(users.good.clone());
        if is_returning {
            return;
        }
        for copy in &mut self.copies {
            let (before, state) = (copy.summary.before, &mut copy.summary.state);
            let has_reached = |revision| users.settled_at.is_some_and(|at| at >= revision);
            let is_back = (users.has_fallen_back || terms.revision != before)
                && !users.programs.is_empty()
                && users.programs.is_subset(&copy.programs);
            copy.has_settled = !is_back && (copy.has_settled || has_reached(copy.needed_until));
            copy.back_since = is_back.then_some(copy.back_since.unwrap_or(now));
            let back_ms = copy.back_since.map(|since| now.since_ms(since));
            if has_reached(copy.needed_until) && terms.stable >= copy.needed_until {
                copy.needed_until = Revision(0);
                if *state == CopyState::Needed {
                    *state = CopyState::Proved;
                }
            } else if *state == CopyState::Needed && users.well_ms.min(back_ms) >= Some(OUTLIVED_MS)
            {
                *state = CopyState::Outlived;
                // The migration of a retry may be running, and its half-done work must not be copied.
                if self.cleared == before || users.has_fallen_back {
                    self.cleared = Revision(0);
                }
            }
            copy.may_return &= *state == CopyState::Needed
                && !has_reached(before)
                // The update has served by then, and its writes must not be set aside unasked.
                && users.failed_probation < Some(before)
                && now.since_ms(copy.summary.time) < RETURN_MS_MAX;
            if copy.may_return && terms.restores_data && is_back && users.is_failing {
                self.returning = Some(users.orders_revision);
            }
        }
    }

    /// Removes the copies that the next one replaces. That of a failed update stays, and that to which a rollback leads.
    /// Returns the set of the newest one that it has removed.
    pub(super) fn make_room(&mut self, due: &DueCopy) -> Option<String> {
        self.forgo_return();
        let with = |state| self.copies.iter().position(|copy| copy.is_of_failure(state));
        // An earlier version may look well on damaged data, so the copy of a retry does not replace an outlived one.
        let outlived = with(CopyState::Outlived);
        let failed = with(CopyState::Needed).or(outlived).or_else(|| with(CopyState::Restored));
        // An update may fail after it has settled here, or on another site.
        let unproved = self.copies.iter().position(|copy| {
            copy.summary.state == CopyState::Needed && copy.needed_until > Revision(0)
        });
        let target = self.copies.iter().position(|copy| {
            !due.programs.is_empty()
                && due.programs.is_subset(&copy.programs)
                && copy.summary.state != CopyState::Restored
        });
        let mut unused = None;
        for (position, mut copy) in std::mem::take(&mut self.copies).into_iter().enumerate() {
            if target == Some(position) && copy.needed_until == Revision(0) {
                (copy.summary.state, copy.needed_until) = (CopyState::Needed, due.revision);
                copy.has_settled = false;
            }
            if [failed, outlived, unproved, target].contains(&Some(position)) {
                self.copies.push(copy);
            } else {
                unused = Some(copy.set);
            }
        }
        unused
    }

    /// Takes a complete copy, and lets its update go on.
    pub(super) fn add(
        &mut self,
        mut summary: UpdateCopy,
        (set, record, archives): (String, ClosingRecord, Vec<LocalArchive>),
        may_return: bool,
    ) {
        let names = archives.iter().filter_map(|local| local.archive.volume.as_deref());
        summary.volumes = names.filter_map(|name| record.volume_id(name)).collect();
        summary.size_bytes = record.size_bytes();
        // Jobs without volumes may have the update already.
        let revisions = self.good.values().map(|(_, revision)| *revision);
        let needed_until = summary.before;
        summary.written_by = revisions.filter(|own| *own != needed_until).max().unwrap_or_default();
        let programs = self.good.iter().map(|(name, (mark, _))| (name.clone(), *mark)).collect();
        self.cleared = needed_until;
        self.event.take_if(|event| !matches!(event.kind, CopyEventKind::Returned(_)));
        let copy = SavedCopy {
            summary,
            set,
            record,
            archives,
            programs,
            needed_until,
            may_return,
            has_settled: false,
            back_since: None,
        };
        self.copies.push(copy);
    }

    /// Notes that a restore has put the backup with this id in place, from the folders of this set.
    pub(in crate::backups) fn restored(&mut self, id: &str, set: Option<&String>) {
        self.forgo_return();
        self.good.clear();
        if let Some(SavedCopy { programs, summary, .. }) = self.find(id).cloned() {
            let UpdateCopy { volumes, written_by, .. } = summary;
            // A later update may be ordered already, and needs a copy of this data.
            let good = programs.iter().map(|(name, mark)| (name.clone(), (*mark, written_by)));
            self.good.extend(good);
            // A repeated rollback must not take the copy of another attempt. It stays, in case this one was the wrong choice.
            for copy in self.copies.iter_mut().filter(|copy| copy.programs == programs) {
                if copy.summary.volumes.iter().any(|volume| volumes.contains(volume)) {
                    copy.summary.state = CopyState::Restored;
                }
            }
        }
        self.copies.retain(|copy| Some(&copy.set) != set);
        for copy in self.copies.iter_mut().filter(|copy| copy.summary.id == id) {
            copy.summary.state = CopyState::Restored;
        }
    }
}
