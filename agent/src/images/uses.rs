//! Remembers which images each job has had. The previous one is the base of a delta, and stays for a rollback.

use std::collections::{BTreeMap, BTreeSet};

use model::Digest;
use serde::{Deserialize, Serialize};

/// Uses that have ended and still keep an image, for the rollback of an update that has removed a service.
const ENDED_MAX: usize = 16;

/// The images of one use, which [`model::Workload::image_uses`] names.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct History {
    /// Those of its order, its last launch and its last good workload, in that order.
    current: Vec<Digest>,
    /// Those that it has had, with the one that was good most recently last.
    earlier: Vec<Digest>,
    /// The number of its last change among all changes.
    changed: u64,
}

/// The uses of images on this host.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Uses {
    all: BTreeMap<String, History>,
    changes: u64,
    /// The images for which there is no order yet.
    #[serde(skip)]
    upcoming: BTreeMap<String, Digest>,
}

impl Uses {
    pub(super) fn follow(
        &mut self,
        current: impl Iterator<Item = (String, Digest)>,
        upcoming: &BTreeMap<String, Digest>,
    ) {
        let mut now: BTreeMap<String, Vec<Digest>> = BTreeMap::new();
        for (name, image) in current {
            let own = now.entry(name).or_default();
            own.retain(|other| *other != image);
            own.push(image);
        }
        for name in now.keys() {
            if !self.all.contains_key(name) {
                self.all.insert(name.clone(), History::default());
            }
        }
        for (name, history) in &mut self.all {
            let current = now.remove(name).unwrap_or_default();
            if history.current != current {
                // Only the last one has proved good. The others must not displace the image before it.
                let History { earlier, current: before, .. } = history;
                before.retain(|image| !current.contains(image) && !earlier.contains(image));
                earlier.splice(..0, before.drain(..));
                earlier.retain(|image| Some(image) != current.last());
                earlier.extend(current.last());
                self.changes += 1;
                (history.current, history.changed) = (current, self.changes);
            }
        }
        if self.upcoming != *upcoming {
            self.upcoming.clone_from(upcoming);
        }
    }

    /// The other images of the uses that get this one, the best base first.
    pub(super) fn before(&self, image: Digest) -> Vec<Digest> {
        let own = self.all.iter().filter(|(name, history)| {
            history.current.contains(&image) || self.upcoming.get(*name) == Some(&image)
        });
        let all = own.flat_map(|(_, own)| own.current.iter().chain(own.earlier.iter().rev()));
        let mut seen = BTreeSet::from([image]);
        all.copied().filter(|other| seen.insert(*other)).collect()
    }

    /// Whether pods use an image, and whether anything else does.
    pub(super) fn users_of(&self, image: Digest) -> (bool, bool) {
        let has = |history: &History| {
            history.current.contains(&image) || history.earlier.contains(&image)
        };
        let known = self.all.iter().filter(|(_, history)| has(history)).map(|(name, _)| name);
        let upcoming =
            self.upcoming.iter().filter(|(_, digest)| **digest == image).map(|(name, _)| name);
        known.chain(upcoming).fold((false, false), |(pods, others), name| {
            let is_of_pods = model::is_use_by_pods(name);
            (pods || is_of_pods, others || !is_of_pods)
        })
    }

    /// Forgets all but the newest `kept` earlier images of each use among the `present` ones. Returns those to keep.
    pub(super) fn trim(&mut self, present: &BTreeSet<Digest>, kept: usize) -> BTreeSet<Digest> {
        for History { earlier, current, .. } in self.all.values_mut() {
            earlier.retain(|image| present.contains(image) || current.contains(image));
            let unused = earlier.iter().rev().filter(|image| !current.contains(image));
            let dropped = Vec::from_iter(unused.skip(kept).copied());
            earlier.retain(|image| !dropped.contains(image));
        }
        self.all.retain(|_, own| !own.current.is_empty() || !own.earlier.is_empty());
        let ended = self.all.values().filter(|own| own.current.is_empty());
        let ended = BTreeSet::from_iter(ended.map(|own| own.changed));
        let last_dropped = ended.into_iter().nth_back(ENDED_MAX);
        self.all.retain(|_, own| !own.current.is_empty() || Some(own.changed) > last_dropped);
        let all = self.all.values().flat_map(|own| own.current.iter().chain(&own.earlier));
        all.copied().filter(|image| kept > 0 && present.contains(image)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digests<const COUNT: usize, All: FromIterator<Digest>>(numbers: [u8; COUNT]) -> All {
        numbers.into_iter().map(|number| Digest([number; 32])).collect()
    }

    fn follow(uses: &mut Uses, now: &[(&str, u8)]) {
        let current = now.iter().map(|(name, number)| ((*name).to_owned(), Digest([*number; 32])));
        uses.follow(current, &[("cart".to_owned(), Digest([19; 32]))].into());
    }

    #[test]
    fn each_job_has_its_own_base_and_keeps_its_last_good_image() {
        let mut uses = Uses::default();
        follow(&mut uses, &[("cart", 11), ("stock", 21)]);
        follow(&mut uses, &[("cart", 12), ("cart", 11), ("stock", 22), ("stock", 21)]);
        assert_eq!(uses.before(Digest([22; 32])), digests::<1, Vec<_>>([21]));
        assert_eq!(uses.before(Digest([19; 32])), digests::<2, Vec<_>>([12, 11]), "a prefetch");
        assert_eq!(uses.before(Digest([99; 32])), []);
        // Version 12 has failed, and 23 was never downloaded.
        follow(
            &mut uses,
            &[("cart", 13), ("cart", 12), ("cart", 11), ("stock", 23), ("stock", 22)],
        );
        follow(&mut uses, &[("cart", 13), ("stock", 24), ("stock", 22)]);
        follow(&mut uses, &[("cart", 13), ("stock", 24)]);
        let present = digests([11, 12, 13, 21, 22, 24]);
        assert_eq!(uses.trim(&present, 1), digests([11, 13, 22, 24]));
        follow(&mut uses, &[("cart", 14), ("cart", 13), ("stock", 24)]);
        follow(&mut uses, &[("cart", 13), ("stock", 24)]);
        let present = digests([11, 13, 14, 22, 24]);
        assert_eq!(uses.trim(&present, 1), digests([11, 13, 22, 24]), "14 was rolled back");
        assert_eq!(uses.trim(&present, 0), BTreeSet::new(), "the disk is short of space");
    }

    #[test]
    fn replicas_may_prove_an_update_in_any_order() {
        let mut uses = Uses::default();
        for now in [&[10][..], &[11, 10], &[11], &[12, 11], &[11, 12], &[12]] {
            follow(&mut uses, &Vec::from_iter(now.iter().map(|number| ("web", *number))));
        }
        assert_eq!(uses.trim(&digests([10, 11, 12]), 1), digests([11, 12]));
    }

    #[test]
    fn only_the_latest_jobs_that_have_left_keep_an_image() {
        let mut uses = Uses::default();
        for number in 0..=40 {
            follow(&mut uses, &[(&number.to_string(), number)]);
        }
        let all = |first: u8| BTreeSet::from_iter((first..=40).map(|number| Digest([number; 32])));
        assert_eq!(uses.trim(&all(0), 1), all(24));
        assert_eq!(uses.all.len(), ENDED_MAX + 1);
    }
}
