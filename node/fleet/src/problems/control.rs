//! The problems of the control plane, in a view whose reader may know them.

use super::{Causes, HiddenCase, Place, ProblemGroup};
use crate::FleetView;
use api::v1;
use model::{Timestamp, is_control_key};
use node_core::vitals::{KINDS, key};

impl<'a> FleetView<'a> {
    /// Whether its reader may know of the alerts with this key.
    pub fn shows(self, key: &str) -> bool {
        self.control.is_some() || !is_control_key(key)
    }

    pub(super) fn of_control_plane(self) -> Vec<ProblemGroup<'a>> {
        let group = |problem: &v1::Problem| {
            let seconds = problem.since.and_then(|at| u64::try_from(at.seconds).ok());
            let since =
                seconds.map_or(self.now, |seconds| Timestamp(seconds.saturating_mul(1_000)));
            ProblemGroup {
                title: problem.title.clone(),
                text: problem.text.clone(),
                ..ProblemGroup::new(problem.id.clone(), problem.health(), since)
            }
        };
        self.control.into_iter().flat_map(|control| &control.all).map(group).collect()
    }

    /// Nothing says that the problems of a silent node have ended.
    pub(super) fn add_cases_of_silent_nodes(self, causes: &mut Causes) {
        for &(node, hidden_at) in self.control.into_iter().flat_map(|control| &control.unknown) {
            for name in KINDS.map(|kind| key(node, kind)) {
                let (since, place) = (Timestamp(0), Place::default());
                causes.hide(name.clone(), HiddenCase { name, since, hidden_at, place });
            }
        }
    }
}
