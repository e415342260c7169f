//! The specs that one cluster has run. With pins they differ from the generations of its deployment.

use super::PinChange;
use crate::{Deployment, DeploymentCluster, DeploymentSpec, Name, Revision, Timestamp};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// A time in which a cluster was pinned. Copies of its data and failed jobs outlast the pin.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PinnedPeriod {
    pub(crate) since: Revision,
    /// `None` while it lasts.
    pub(crate) until: Option<Revision>,
    pub(crate) spec: DeploymentSpec,
    /// Only the last period has it.
    pub(crate) ended: Option<Box<EndedPin>>,
}

/// A lifted pin whose cluster has run the update, which may still fail its probation there.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct EndedPin {
    pub(crate) at: Timestamp,
    /// The change that sets it again.
    pub(crate) again: PinChange,
}

impl Deployment {
    /// The specs of a cluster with the revisions from which it may have run them, the oldest first. There is at least one.
    pub fn spec_history<'a>(
        &'a self,
        part: Option<&'a DeploymentCluster>,
    ) -> Vec<(Revision, &'a DeploymentSpec)> {
        let earlier = self.revisions.iter().map(|past| (*past.note.revision, &past.spec));
        let generations = Vec::from_iter(earlier.chain([(*self.note.revision, &self.spec)]));
        let periods = part.map_or(&[][..], |part| &part.pinned_periods[..]);
        let (mut all, mut next) = (Vec::new(), 0);
        let before = |revision| generations.partition_point(|(since, _)| *since <= revision);
        for period in periods {
            all.extend(&generations[next..before(period.since).max(next)]);
            all.push((period.since, &period.spec));
            next = before(period.since).max(next);
            let Some(until) = period.until else { return all };
            // The cluster passes the generations that it has missed at once, like one that was away.
            let end = before(until).max(next);
            let missed = &generations[next.min(end.saturating_sub(1))..end];
            let is_pinned_anew = periods.iter().any(|other| other.since == until);
            all.extend(missed.iter().filter(|_| !is_pinned_anew).map(|(_, spec)| (until, *spec)));
            next = if is_pinned_anew { next } else { end };
        }
        all.extend(&generations[next..]);
        all
    }

    /// The workload revisions from which the way to a cluster's spec is a rollback.
    pub(crate) fn rolled_back_on(
        &self,
        cluster: &Name,
        part: Option<&DeploymentCluster>,
    ) -> Option<Range<Revision>> {
        if let Some(pin) = self.pins.of(cluster) {
            return Some(pin.takes_back?..pin.since);
        }
        let revisions = self.rolled_back_revisions()?;
        // The revision of a pin may lie among them, although its version is an earlier one.
        let unpinned = part.and_then(|part| part.pinned_periods.last()?.until);
        let Some(unpinned) = unpinned else { return Some(revisions) };
        (unpinned < revisions.end).then(|| revisions.start.max(unpinned)..revisions.end)
    }
}
