//! The namespaces that a container's guard shares with it: network and host name, with their kernel parameters.

use std::io;

use model::Slot;
use nix::sched::{CloneFlags, unshare};
use nix::unistd::{gethostname, sethostname};

use super::Container;
use crate::network::{NetworkLink, replica_name, set_sysctl};
use crate::spec::JobSpec;

/// Parameters that are the host's in every network namespace. Kernels before 5.12 let root change them from any.
const OF_HOST: [&str; 4] = [
    "net.netfilter.nf_conntrack_max",
    "net.netfilter.nf_conntrack_expect_max",
    "net.netfilter.nf_conntrack_buckets",
    "net.netfilter.nf_log_all_netns",
];

/// The host name of a job's container, unless it has the host's.
pub(super) fn own_hostname(spec: &JobSpec) -> Option<String> {
    // A command for many hosts tells them apart by name.
    let is_plain_task = spec.is_task() && spec.process.group.is_none();
    if is_plain_task && spec.process.reaches_host_loopback() {
        return Some(spec.process.container.hostname.0.clone()).filter(|name| !name.is_empty());
    }
    // A migration must find its application under that name, and not itself in `/etc/hosts`.
    if let (Some(_), Some(Slot::Run(number))) = (&*spec.process.network, Slot::parse(&spec.slot)) {
        return Some(format!("task-{number}"));
    }
    let given = Some(&*spec.process.container.hostname).filter(|name| !name.is_empty());
    // The first replica keeps its name at any scale, because programs such as RabbitMQ put it into their data.
    let is_first = spec.partition.unwrap_or(0) == 0;
    let replica = replica_name(&spec.deployment, &spec.app, &spec.slot).filter(|_| !is_first);
    let own = spec.process.network.as_ref().map(|_| replica.unwrap_or_else(|| spec.app.clone()));
    given.cloned().or(own)
}

/// The host name that a job's container sees.
pub(super) fn hostname(spec: &JobSpec) -> String {
    let of_host = || gethostname().unwrap_or_default().to_string_lossy().into_owned();
    own_hostname(spec).unwrap_or_else(of_host)
}

impl Container {
    /// Gives this process the container's network, host name and sysctls. It has the container's IPC namespace already.
    pub(crate) fn enter_namespaces(&mut self, network: Option<&mut NetworkLink>) -> io::Result<()> {
        if let Some(name) = &self.hostname {
            unshare(CloneFlags::CLONE_NEWUTS)?;
            sethostname(name)?;
        }
        if let Some(network) = network {
            self.network = Some(network.join()?);
            // Docker's defaults. Only groups of the user namespace can be named.
            let gid = self.identity.gid;
            let groups =
                if self.rootless { format!("{gid} {gid}") } else { format!("0 {}", i32::MAX) };
            set_sysctl("net.ipv4.ip_unprivileged_port_start", "0")?;
            // An agent that is root in a user namespace does not have all groups.
            drop(set_sysctl("net.ipv4.ping_group_range", &groups));
        }
        for (name, value) in &*self.options.sysctls {
            if !is_own(name, self.network.is_some()) {
                return Err(io::Error::other(format!("the sysctl {name} would change the host")));
            }
            set_sysctl(name, value)?;
        }
        Ok(())
    }
}

/// Whether a kernel parameter belongs to the namespaces of a container.
fn is_own(name: &str, has_network: bool) -> bool {
    let of_ipc = ["fs.mqueue.", "kernel.msg", "kernel.sem", "kernel.shm"];
    let is_of_network = has_network && name.starts_with("net.") && !OF_HOST.contains(&name);
    let is_plain = !name.contains('/') && !name.contains("..");
    is_plain && (is_of_network || of_ipc.iter().any(|prefix| name.starts_with(prefix)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_of_the_host_are_not_a_containers_own() {
        assert!(is_own("net.core.somaxconn", true) && is_own("kernel.shmmax", false));
        assert!(!is_own("net.core.somaxconn", false));
        for name in
            ["vm.swappiness", "net.netfilter.nf_conntrack_max", "net.netfilter..nf_conntrack_max"]
        {
            assert!(!is_own(name, true), "{name}");
        }
    }
}
