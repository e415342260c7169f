//! Tells the private networks of this host which containers are ordered, so that their names exist before they run.

use std::collections::BTreeSet;

use api::v1;
use guard::network::{
    AWAITING_DUMPS, CLUSTER_ADDRESSES, HOST, HostPort, Member, NETWORK_KEY, NetworkKey,
    OrderedMembers,
};
use model::Protocol;
use storage::Disk;

use super::AgentLoop;

const ADDRESSES_BYTES_MAX: u64 = 1 << 20;

impl<D: Disk> AgentLoop<D> {
    /// Takes the addresses that cluster-only ports accept, and the key that comes with them.
    pub(super) async fn accept_cluster_addresses(&mut self, machine: &v1::MachineOrders) {
        let mut addresses = machine.cluster_addresses.clone();
        if machine.keeps_addresses {
            let path = self.config.data.join(CLUSTER_ADDRESSES);
            let text =
                self.deps.disk.read_file(&path, ADDRESSES_BYTES_MAX).await.unwrap_or_default();
            addresses.extend(serde_json::from_slice::<Vec<String>>(&text).unwrap_or_default());
            addresses.sort();
            addresses.dedup();
        }
        self.unsaved_cluster_addresses = addresses;
        self.accept_network_key(&machine.network_key).await;
    }

    /// Saves the addresses that cluster-only ports accept. They outlast a reboot, because a site may start without its
    /// uplink.
    async fn save_cluster_addresses(&mut self) {
        let text = serde_json::json!(self.unsaved_cluster_addresses).to_string().into_bytes();
        let path = self.config.data.join(CLUSTER_ADDRESSES);
        match self.deps.disk.replace_file(&path, text.into()).await {
            Ok(()) => self.unsaved_cluster_addresses.clear(),
            // The next turn retries it.
            Err(_) => self.rest.has_work_left = true,
        }
    }

    /// Takes the key of the shared networks. Without one in the orders, the saved one stays.
    async fn accept_network_key(&mut self, key: &[u8]) {
        if key.is_empty() {
            return;
        }
        let key = NetworkKey { host: self.deps.host.to_string(), key: key.to_vec() };
        let text = serde_json::json!(key).to_string().into_bytes();
        let path = self.config.data.join(NETWORK_KEY);
        let saved = self.deps.disk.read_file(&path, ADDRESSES_BYTES_MAX).await.unwrap_or_default();
        self.unsaved_network_key = if saved[..] == text[..] { Vec::new() } else { text };
    }

    async fn save_network_key(&mut self) {
        let path = self.config.data.join(NETWORK_KEY);
        match self.deps.disk.replace_file(&path, self.unsaved_network_key.clone().into()).await {
            Ok(()) => self.unsaved_network_key.clear(),
            // The next turn retries it.
            Err(_) => self.rest.has_work_left = true,
        }
    }

    /// Tells the guards which jobs must get no clients. The file outlasts the agent and a reboot.
    async fn save_awaiting_dumps(&mut self) {
        let mut jobs = Vec::new();
        for (key, _) in self.log.state().jobs() {
            if self.awaits_dump(key) {
                jobs.push(format!("{}/{}/{}", key.deployment, key.application, key.slot));
            }
        }
        if self.awaiting_dumps.as_ref() == Some(&jobs) {
            return;
        }
        let path = self.config.data.join(AWAITING_DUMPS);
        let is_needless = jobs.is_empty()
            && self.awaiting_dumps.is_none()
            && self
                .deps
                .disk
                .read_file(&path, ADDRESSES_BYTES_MAX)
                .await
                .unwrap_or_default()
                .is_empty();
        let text = serde_json::json!(jobs).to_string().into_bytes();
        if is_needless || self.deps.disk.replace_file(&path, text.into()).await.is_ok() {
            self.awaiting_dumps = Some(jobs);
        } else {
            // The next turn retries it.
            self.rest.has_work_left = true;
        }
    }

    /// Writes the members if they have changed. Call it before jobs start.
    pub(super) async fn publish_network_members(&mut self) {
        if !self.unsaved_cluster_addresses.is_empty() {
            Box::pin(self.save_cluster_addresses()).await;
        }
        if !self.unsaved_network_key.is_empty() {
            Box::pin(self.save_network_key()).await;
        }
        if self.backups.is_some() {
            Box::pin(self.save_awaiting_dumps()).await;
        }
        let (mut members, mut udp_ports) = (OrderedMembers::new(), BTreeSet::new());
        for (key, job) in self.log.state().jobs() {
            let Some(workload) = job.present_workload() else { continue };
            let found = Member::of(
                (key.tenant.as_str(), key.deployment.as_str()),
                (key.application.as_str(), &key.slot.to_string()),
                &workload.process,
            );
            if let Some((network, member)) = found {
                members.entry(network).or_default().push(member);
                let published = HostPort::all_of(&workload.serving, &workload.process).into_iter();
                let published = published.filter(|port| port.protocol == Protocol::Udp);
                udp_ports.extend(published.map(|port| port.number));
            } else {
                // In the host's network, a port has no stated protocol.
                udp_ports.extend(workload.serving.ports.values().copied().flatten());
            }
        }
        if !members.is_empty() && !udp_ports.is_empty() {
            members.insert(HOST.to_owned(), vec![Member::of_host(udp_ports)]);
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
