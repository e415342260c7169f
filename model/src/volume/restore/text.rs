//! Describes a restore to people.

use super::{RestoreSet, RestoreStep};
use crate::{BackupKey, DriverKind, Host, State};

impl State {
    /// The state of a restore in one line.
    pub fn restore_text(&self, set: &RestoreSet<'_>) -> String {
        let BackupKey { tenant, deployment, cluster, host } = &set.key;
        let subject = format!("the restore of {deployment}/{cluster} on {host}");
        let row = self.host(tenant, host);
        if let Some(failure) = &set.restore.failure {
            let end = match (set.restore.step, set.has_ended) {
                (RestoreStep::Undo, true) => ", and the earlier data is back",
                (RestoreStep::Undo, false) => ", and is being undone",
                (_, true) => ", and has changed nothing",
                (_, false) => "",
            };
            return format!("{subject} failed{end}: {failure}");
        }
        let state = if row.is_some_and(|row| row.replaced.is_some()) {
            "waits for the new machine"
        } else if self.cluster_of(tenant, host) != Some(cluster) {
            "waits, because the host is not in the cluster"
        } else if !row.is_some_and(Host::is_connected) {
            "waits, because the host is out of contact"
        } else if row.is_some_and(|row| row.agent_lacks(16)) {
            "waits for an upgrade of the agent"
        } else if row.is_some_and(|row| self.awaited_config(tenant, row).is_some()) {
            "waits for the host's configurations"
        } else if set.volumes.iter().any(|key| key.id.claim().is_some())
            && row.is_some_and(|row| !row.drivers.contains(&DriverKind::Helm))
        {
            "waits for Kubernetes on the host"
        } else if set.restore.source.options.kept.is_none()
            && (self.is_before(18) || !*set.restore.source.options.is_local)
            && self.backup_target(tenant, set.key.clone()).is_none()
        {
            "waits for a backup policy that names the deployment"
        } else {
            match set.restore.step {
                RestoreStep::Fetch if *set.restore.source.options.is_local => "prepares the copy",
                RestoreStep::Fetch => "downloads the backup",
                RestoreStep::Exchange => "stops the jobs and exchanges the volumes",
                RestoreStep::Load => "starts the server and loads the dump",
                RestoreStep::Undo => "is cancelled, and puts the earlier data back",
            }
        };
        format!("{subject} {state}")
    }
}
