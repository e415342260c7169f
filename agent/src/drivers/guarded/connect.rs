//! Connects to the ports of running jobs.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use tokio::net::{TcpSocket, TcpStream};

use super::{GuardedDriver, blocking, guard_error};
use crate::driver::{Cause, DriverError, GuardPhase, JobId};
use crate::host::listeners;

impl GuardedDriver {
    pub(super) async fn connect_to(
        &self,
        job: &JobId,
        port: u16,
    ) -> Result<TcpStream, DriverError> {
        let guard = self.running_guard(job).await?;
        let spec = self.spec(job).await?;
        let is_private = spec.process.network.is_some();
        if !is_private && !spec.ports.contains(&port) {
            let message = "the version that runs does not declare this port";
            return Err(DriverError::permanent(Cause::Spec, message));
        }
        let dir = self.dir(job);
        let find = move || addresses(&dir, guard, port, is_private);
        let Some(addresses) = blocking("find the job's sockets", find).await? else {
            let message = "the program that listens there is not one of the job's processes";
            return Err(DriverError::transient(Cause::Port, message));
        };
        let mut failure = DriverError::transient(Cause::Port, "the job does not listen there");
        for address in addresses {
            let connected = if is_private {
                let (program, dir) = (self.config.program.clone(), self.dir(job));
                let make = move || guard::socket_in_job(&program, &dir, address.is_ipv6());
                let socket = blocking("enter the job's network", make).await?;
                TcpSocket::from_std_stream(socket.into()).connect(address).await
            } else {
                TcpStream::connect(address).await
            };
            match connected {
                Ok(stream) => {
                    // If the job has ended meanwhile, another program may have its port.
                    if self.running_guard(job).await? != guard {
                        return Err(DriverError::transient(Cause::Guard, "the job has restarted"));
                    }
                    return Ok(stream);
                }
                Err(error) => failure = guard_error(format!("no connection to {address}"), error),
            }
        }
        Err(failure)
    }

    /// The process id of the guard of a job that runs.
    async fn running_guard(&self, job: &JobId) -> Result<u32, DriverError> {
        let state = self.state(job).await?;
        if state.phase != GuardPhase::Running {
            return Err(DriverError::transient(Cause::Guard, "the job is not running"));
        }
        Ok(state.guard_pid)
    }
}

/// The addresses at which a job accepts connections to a port; `None` if only other programs do. The guard is in the
/// job's network.
fn addresses(
    dir: &Path,
    guard: u32,
    port: u16,
    is_private: bool,
) -> io::Result<Option<Vec<SocketAddr>>> {
    let mut all = listeners::in_network_of(guard).unwrap_or_default();
    all.retain(|(address, _)| address.port() == port);
    let inodes: BTreeSet<u64> = all.iter().map(|(_, inode)| *inode).collect();
    // A private network has only this container, with the commands that operators run in it, such as a debugger.
    let own = if is_private { inodes } else { guard::sockets_of_job(dir, inodes)? };
    if own.is_empty() && !all.is_empty() {
        return Ok(None);
    }
    let mut ips: Vec<IpAddr> = Vec::new();
    for (address, _) in all.iter().filter(|(_, inode)| own.contains(inode)) {
        match address.ip() {
            IpAddr::V4(ip) if ip.is_unspecified() => ips.push(Ipv4Addr::LOCALHOST.into()),
            IpAddr::V6(ip) if ip.is_unspecified() => {
                ips.push(Ipv6Addr::LOCALHOST.into());
                // On a host without IPv6 such a socket still accepts IPv4, unless another one has that.
                if all.iter().all(|(other, _)| other.is_ipv6()) {
                    ips.push(Ipv4Addr::LOCALHOST.into());
                }
            }
            ip => ips.push(ip),
        }
    }
    // With `SO_REUSEPORT` each worker has a socket at the same address.
    let mut seen = BTreeSet::new();
    ips.retain(|ip| seen.insert(*ip));
    Ok(Some(ips.into_iter().map(|ip| SocketAddr::new(ip, port)).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_network_offers_sockets_of_other_processes_than_the_jobs() {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let (local, empty) = (socket.local_addr().unwrap(), tempfile::tempdir().unwrap());
        let found = addresses(empty.path(), std::process::id(), local.port(), true).unwrap();
        assert!(found.unwrap().contains(&local));
    }
}
