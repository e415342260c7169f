//! Rebuilds an earlier state from the present one and the rows that have changed since.

use crate::{Globals, Key, Revision, Row, State, StateLoader, Timestamp};
use std::collections::BTreeMap;

impl State {
    /// The state of an earlier revision of the same history, for reading. `earlier` has each row that was written since,
    /// as it was then; `None` if it did not exist. Only the rows that `keep` accepts are in the result.
    ///
    /// All indexes are built anew, so this reads the whole state. The source of extensions and the programs for hosts
    /// are not rows, and stay those of the present. Its hash leaves out the jobs, because readers do not need it.
    #[must_use]
    pub fn rewound(
        &self,
        (revision, time): (Revision, Timestamp),
        earlier: BTreeMap<Key, Option<Row>>,
        keep: impl Fn(&Key) -> bool,
    ) -> Self {
        let if_passed = |mark: Revision| if mark <= revision { mark } else { Revision(0) };
        let mut loader = StateLoader::new(Globals {
            revision,
            time,
            feature_level: self.feature_level_at(revision, &earlier),
            clock_behind_ms: Default::default(),
            filled_since: if_passed(*self.globals.filled_since).into(),
            typed_since: if_passed(*self.globals.typed_since).into(),
            pinned_since: if_passed(*self.globals.pinned_since).into(),
            unprivileged_since: if_passed(*self.globals.unprivileged_since).into(),
            ..self.globals.clone()
        });
        let mut put = |(key, row): (Key, Option<Row>)| {
            if let Some(row) = row.filter(|_| keep(&key)) {
                loader.put_unhashed(key, row);
            }
        };
        // The loader needs the rows in key order.
        let mut earlier = earlier.into_iter().peekable();
        for (key, row) in self.rows() {
            while let Some(gone) = earlier.next_if(|(own, _)| *own < key) {
                put(gone);
            }
            let replaced = earlier.next_if(|(own, _)| *own == key);
            put(replaced.unwrap_or((key, Some(row))));
        }
        earlier.for_each(put);
        loader.finish()
    }

    /// The state records when level 15 came into force. On either side of that, the level is taken to be
    /// the highest one that all control nodes knew, to which a leader raises it by default.
    fn feature_level_at(&self, revision: Revision, earlier: &BTreeMap<Key, Option<Row>>) -> u32 {
        let kept = self.nodes.iter().filter(|(id, _)| !earlier.contains_key(&Key::Node(**id)));
        let replaced = earlier.values().filter_map(|row| {
            if let Some(Row::Node(node)) = row { Some(node.feature_level_max) } else { None }
        });
        let present = self.globals.feature_level;
        let levels = kept.map(|(_, node)| node.feature_level_max).chain(replaced);
        let known = levels.fold(present, u32::min);
        if revision < *self.globals.typed_since {
            known.min(14)
        } else {
            known.max(present.min(15))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_before_an_upgrade_has_the_rules_of_its_time() {
        let mut state = State::default();
        (state.globals.revision, state.globals.feature_level) = (Revision(9), 15);
        state.globals.typed_since = Revision(5).into();
        let at = |revision| {
            let past = state.rewound((Revision(revision), Timestamp(7)), BTreeMap::new(), |_| true);
            (past.globals.feature_level, *past.globals.typed_since, past.globals.time)
        };
        assert_eq!(at(4), (14, Revision(0), Timestamp(7)));
        assert_eq!(at(5), (15, Revision(5), Timestamp(7)));
    }
}
