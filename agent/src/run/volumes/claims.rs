//! Tells control of the claims of charts, once in each session and again when they change. Notices lost ones without control.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::convert::volume::claim_to_proto;
use api::v1;
use model::ClaimFacts;

use super::{NAMES_MAX, VolumeSync, VolumeWorkResult};
use crate::host_files::blocking;
use crate::volumes::VolumeStore;

impl VolumeSync {
    /// Begins to look for lost claims. A scan finds them too, but only during a session.
    pub(in crate::run) fn check_claims(&mut self, store: &Arc<VolumeStore>) {
        if !self.claim_check.is_empty() {
            return;
        }
        let (store, tenant) = (store.clone(), self.tenant.clone());
        self.claim_check.spawn(async move {
            let lost = blocking(move || store.check_claims(&tenant)).await;
            let lost =
                lost.inspect_err(|error| tracing::debug!(%error, "could not check the claims"));
            VolumeWorkResult::LostClaims(lost.ok().flatten())
        });
    }
}

/// The claims as control has them once the news is sent.
#[derive(Default)]
pub(super) struct ClaimNews {
    pub(super) told: BTreeMap<String, ClaimFacts>,
    released: BTreeSet<String>,
    unsent: Vec<v1::ClaimReport>,
    unsent_released: Vec<String>,
}

impl ClaimNews {
    /// Takes the result of a scan. A report would bring back the row of a claim that `is_doomed`.
    pub(super) fn take(
        &mut self,
        claims: BTreeMap<String, ClaimFacts>,
        released: BTreeSet<String>,
        is_doomed: impl Fn(&String) -> bool,
    ) {
        self.told.retain(|name, _| claims.contains_key(name));
        for (name, facts) in claims.into_iter().filter(|(name, _)| !is_doomed(name)) {
            if self.told.insert(name.clone(), facts) != Some(facts) {
                self.unsent_released.retain(|other| *other != name);
                self.unsent.retain(|report| report.volume != name);
                self.unsent.push(claim_to_proto(&name, facts));
            }
        }
        self.unsent.retain(|report| self.told.contains_key(&report.volume));
        self.unsent_released.extend(released.difference(&self.released).cloned());
        self.released = released;
    }

    pub(super) fn is_sent(&self) -> bool {
        self.unsent.is_empty() && self.unsent_released.is_empty()
    }

    pub(super) fn add_to(&mut self, report: &mut v1::VolumeReport) {
        let (claims, released) = (&mut self.unsent, &mut self.unsent_released);
        report.claims = claims.split_off(claims.len().saturating_sub(NAMES_MAX));
        report.released = released.split_off(released.len().saturating_sub(NAMES_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claim_is_reported_once_and_again_when_it_changes_or_returns() {
        let mut news = ClaimNews::default();
        let mut count = |facts: Option<ClaimFacts>, is_doomed: bool| {
            let claims = facts.into_iter().map(|facts| ("data".to_owned(), facts)).collect();
            news.take(claims, BTreeSet::new(), |_| is_doomed);
            let mut report = v1::VolumeReport::default();
            news.add_to(&mut report);
            report.claims.len()
        };
        let used = Some(ClaimFacts::default());
        let unused = Some(ClaimFacts { is_unused: true, ..ClaimFacts::default() });
        let counts = [used, used, unused, None, unused].map(|facts| count(facts, false));
        assert_eq!(counts, [1, 0, 1, 0, 1]);
        assert_eq!(count(used, true), 0, "control has ordered its deletion");
    }
}
