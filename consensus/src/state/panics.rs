//! The commands that a state has rejected because their rule panicked.
//!
//! The log does not tell: a corrected program would accept them. So a node stores this list before it shows the result
//! of such an entry. A panic may depend on the program or the machine, so nodes compare their lists
//! (`tasks::panic_exchange`). Once a rejection is settled, a replay repeats it without running the rule.

use crate::RulePanic;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The list keeps this many entries.
pub(crate) const ENTRIES_MAX: usize = 1_024;

/// The rejected commands of one log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PanickedEntry {
    /// Their positions in the entry.
    pub(crate) commands: BTreeSet<usize>,
    /// Whether the rejection counts: its caller was told, or a leader and a follower agree and no node has objected.
    pub(crate) is_settled: bool,
}

/// The entries with rejected commands.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PanicList {
    /// By log index.
    pub(crate) entries: BTreeMap<u64, PanickedEntry>,
    /// The list is complete from this log index on.
    pub(crate) from: u64,
    /// The newest panic on this node.
    pub(crate) last: Option<RulePanic>,
}

/// Which of two states is right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// They have rejected the same commands.
    Both,
    Leader,
    Follower,
}

impl PanicList {
    /// The commands that a replay of an entry must reject.
    pub(crate) fn settled_at(&self, index: u64) -> BTreeSet<usize> {
        if self.is_unsettled(index) { BTreeSet::new() } else { self.rejected_at(index) }
    }

    pub(crate) fn is_unsettled(&self, index: u64) -> bool {
        self.entries.get(&index).is_some_and(|entry| !entry.is_settled)
    }

    pub(crate) fn has_unsettled(&self) -> bool {
        self.entries.values().any(|entry| !entry.is_settled)
    }

    fn rejected_at(&self, index: u64) -> BTreeSet<usize> {
        self.entries.get(&index).map(|entry| entry.commands.clone()).unwrap_or_default()
    }

    /// Forgets the entries up to `index`, such as those of a state that a snapshot has replaced.
    pub(crate) fn forget_up_to(&mut self, index: u64) {
        self.from = self.from.max(index + 1);
        self.entries = self.entries.split_off(&self.from);
    }

    pub(crate) fn drop_unsettled_up_to(&mut self, last: Option<u64>) {
        self.entries.retain(|index, entry| entry.is_settled || Some(*index) > last);
    }

    /// Drops the oldest entries beyond [`ENTRIES_MAX`].
    pub(crate) fn trim(&mut self) {
        if let Some(&index) = self.entries.keys().rev().nth(ENTRIES_MAX) {
            self.forget_up_to(index);
        }
    }

    pub(crate) fn settle(&mut self, index: u64) {
        self.entries.entry(index).and_modify(|entry| entry.is_settled = true);
    }

    /// Settles the entries that the other node has settled, or with `or_open` all that it has too.
    pub(crate) fn settle_common(&mut self, other: &Self, or_open: bool) {
        for (index, entry) in &mut self.entries {
            let same = other.entries.get(index).filter(|theirs| theirs.commands == entry.commands);
            entry.is_settled |= same.is_some_and(|theirs| theirs.is_settled || or_open);
        }
    }

    /// Takes the entries from before this list, which a received snapshot contains. `leader` has applied `applied`.
    pub(crate) fn extend_back(&mut self, leader: &Self, applied: u64) {
        if leader.from < self.from && self.from <= applied + 1 {
            let earlier = leader.entries.range(..self.from);
            self.entries.extend(earlier.map(|(index, entry)| (*index, entry.clone())));
            self.from = leader.from;
        }
    }

    /// Compares this list of a follower with the leader's, up to an index that both have applied.
    ///
    /// The first difference decides. The follower is right only if it has accepted what the leader has rejected and not
    /// settled: an earlier leader may have acknowledged that. Its own rejection never counts, because later changes of the
    /// majority may depend on the command.
    pub(crate) fn compare(&self, leader: &Self, up_to: u64) -> Verdict {
        let from = self.from.max(leader.from);
        // An entry that the leader has forgotten can no longer be settled.
        if self.entries.range(..from).any(|(_, entry)| !entry.is_settled) {
            return Verdict::Leader;
        }
        let range = from..=up_to;
        let indexes = self.entries.keys().chain(leader.entries.keys()).copied();
        let differs = |index: &u64| self.rejected_at(*index) != leader.rejected_at(*index);
        let Some(index) = indexes.filter(|index| range.contains(index)).filter(differs).min()
        else {
            return Verdict::Both;
        };
        let objects = leader.is_unsettled(index) && !self.entries.contains_key(&index);
        if objects { Verdict::Follower } else { Verdict::Leader }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(entries: &[(u64, bool)]) -> PanicList {
        let entry =
            |&(index, is_settled)| (index, PanickedEntry { commands: [0].into(), is_settled });
        PanicList { entries: entries.iter().map(entry).collect(), ..PanicList::default() }
    }

    #[test]
    fn first_difference_decides_and_only_a_success_beats_the_leaders_open_rejection() {
        let (none, open, settled) = (list(&[]), list(&[(5, false)]), list(&[(5, true)]));
        assert_eq!(open.compare(&settled, 9), Verdict::Both);
        assert_eq!([open.compare(&none, 9), none.compare(&settled, 9)], [Verdict::Leader; 2]);
        assert_eq!(settled.compare(&none, 9), Verdict::Leader);
        assert_eq!(none.compare(&open, 9), Verdict::Follower);
        assert_eq!(none.compare(&settled, 4), Verdict::Both, "the follower is not there yet");
        assert_eq!(list(&[(7, true)]).compare(&settled, 9), Verdict::Leader);
    }

    #[test]
    fn forgotten_entries_are_not_compared() {
        let all = list(&Vec::from_iter((1..=2_000).map(|index| (index, true))));
        let mut trimmed = all.clone();
        trimmed.trim();
        assert_eq!(trimmed.entries.len(), ENTRIES_MAX);
        assert_eq!(trimmed.compare(&all, 2_000), Verdict::Both);
        trimmed.extend_back(&all, 2_000);
        assert_eq!(trimmed, all);
    }
}
