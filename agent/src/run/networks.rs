//! Tells the private networks of this host which containers are ordered, so that their names exist before they run.

use guard::network::{Member, OrderedMembers};
use storage::Disk;

use super::AgentLoop;

impl<D: Disk> AgentLoop<D> {
    /// Writes the members if they have changed. Call it before jobs start.
    pub(super) async fn publish_network_members(&mut self) {
        let mut members = OrderedMembers::new();
        for (key, job) in self.log.state().jobs() {
            let Some(workload) = job.present_workload() else { continue };
            let found = Member::of(
                (key.tenant.as_str(), key.deployment.as_str()),
                (key.application.as_str(), &key.slot.to_string()),
                &workload.process,
            );
            if let Some((network, member)) = found {
                members.entry(network).or_default().push(member);
            }
        }
        if self.network_members.as_ref() == Some(&members) {
            return;
        }
        match self.deps.driver.write_network_members(members.clone()).await {
            Ok(()) => self.network_members = Some(members),
            // The next turn retries it. Running containers have their names anyway.
            Err(error) => {
                if !self.lacks_room() {
                    let error = storage::with_causes(&error);
                    tracing::warn!(%error, "could not write the members of the private networks");
                }
                self.rest.has_work_left = true;
            }
        }
    }
}
