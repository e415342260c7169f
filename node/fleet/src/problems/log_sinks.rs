//! Hosts that a log sink selects, and whose agents are too old for it. Other agents report their failures themselves.

use super::ProblemGroup;
use crate::{FleetView, counted, rows::ListItem};
use api::v1::Health;

impl<'a> FleetView<'a> {
    pub(super) fn of_log_sinks(self) -> Vec<ProblemGroup<'a>> {
        let mut all = Vec::new();
        for (meta, sink) in self.state.log_sinks(self.tenant) {
            let id = format!("logsinks/{}", meta.name);
            let mut found = ProblemGroup::new(id, Health::Degraded, meta.created_at);
            for host in self.state.hosts_of_log_sink(self.tenant, sink) {
                // A host that has joined has no facts before its first session.
                if host.contact != model::Contact::Never && !sink.is_served_by(host) {
                    found.add(self, ListItem::Host(host), meta.created_at);
                }
            }
            if !found.cases.is_empty() {
                let hosts = counted(found.cases.len(), "host");
                found.title = format!("The log sink {} gets no logs from {hosts}", meta.name);
                found.text = "Their agents are too old for this sink. Upgrade them.".to_owned();
                all.push(found);
            }
        }
        all
    }
}
