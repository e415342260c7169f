//! Events about control nodes.

use super::StateWriter;
use crate::{NodeId, RemovedNode, limits::REMOVED_NODES_MAX};

impl StateWriter<'_> {
    pub(super) fn remember_removed(&mut self, id: NodeId) {
        if self.is_before(2) {
            return;
        }
        let removed = &mut self.state.removed_nodes;
        removed.put(id, RemovedNode { at: self.context.time });
        let full = removed.len() > REMOVED_NODES_MAX;
        let oldest = removed.iter().next().map(|(id, _)| *id);
        if let Some(oldest) = oldest.filter(|_| full) {
            removed.remove(&oldest);
        }
    }
}
