//! The address of a database's server for containers in a private network, where loopback is their own.

use super::{DatabaseConnection, DatabaseServer, TlsMode};
use crate::{Host, Name, Protocol, ReplicaMode, RoutingTable, State, Workload, internal_name};
use std::net::{IpAddr, Ipv4Addr};

const POSTGRES_PORT: u16 = 5432;

/// The port of a server in a private network: the named one, else that of PostgreSQL, else its only one.
pub(crate) fn server_port<'a>(server: &'a Workload, named: Option<&'a Name>) -> Option<&'a Name> {
    let (ports, process) = (&server.serving.ports, &server.process);
    let tcp: Vec<&Name> =
        ports.keys().filter(|name| process.protocol(name) == Protocol::Tcp).collect();
    let is_usual = |name: &&Name| {
        target(server, name).or(ports.get(*name).copied().flatten()) == Some(POSTGRES_PORT)
    };
    let only = tcp.first().copied().filter(|_| tcp.len() == 1);
    named.or_else(|| tcp.iter().copied().find(is_usual)).or(only)
}

fn target(server: &Workload, port: &Name) -> Option<u16> {
    server.process.published(port).map(|port| port.target).filter(|target| *target != 0)
}

/// A database on a cluster: tenant, cluster and its name.
type Place<'a> = (&'a Name, &'a Name, &'a Name);

impl State {
    /// The server of a database on a cluster. The spec may name another one, which has not reached the cluster.
    pub(crate) fn present_server(
        &self,
        (tenant, cluster, database): Place<'_>,
    ) -> Option<&DatabaseServer> {
        let ready =
            self.provision(tenant, cluster, database).and_then(|setup| setup.ready.as_ref());
        let origin = ready.and_then(|ready| ready.origin.as_deref());
        Some(origin.map_or(&self.database(tenant, database)?.server, |origin| &origin.server))
    }

    /// The connection for the server's own private network, with the deployment and group of that network.
    fn by_server_name(
        &self,
        (tenant, cluster, database): Place<'_>,
        outside: &DatabaseConnection,
    ) -> Option<((&Name, &Name), DatabaseConnection)> {
        let server = self.present_server((tenant, cluster, database))?;
        let DatabaseServer::Application { deployment, application, port } = server else {
            return None;
        };
        let at = (tenant.clone(), deployment.clone(), cluster.clone());
        let server = self.workload_on(&at, application)?;
        let group = server.process.network.as_ref().and(server.process.group.as_ref())?;
        let port = target(server, server_port(server, port.as_ref())?).unwrap_or(outside.port);
        let inside = DatabaseConnection { host: application.to_string(), port, ..outside.clone() };
        Some(((deployment, group), inside))
    }

    /// The connection by the server's name in the cluster, and whether that name leads to the server and to nothing else.
    fn by_internal_name(
        &self,
        (tenant, cluster, database): Place<'_>,
        outside: &DatabaseConnection,
    ) -> Option<(DatabaseConnection, bool)> {
        let server = self.present_server((tenant, cluster, database))?;
        let DatabaseServer::Application { deployment, application, port } = server else {
            return None;
        };
        let at = (tenant.clone(), deployment.clone(), cluster.clone());
        let server = self.workload_on(&at, application)?;
        let name = server_port(server, port.as_ref());
        let bound = name.and_then(|name| server.process.bound_address(name));
        // The database is only in the first replica, and the name leads to all.
        let is_single =
            server.serving.copies == ReplicaMode::Partitions && server.num_partitions == 1;
        let is_usable = is_single
            && server.has_name()
            && bound.is_none_or(|ip| !ip.is_loopback())
            && outside.tls != TlsMode::VerifyFull
            && self.resolves_names(tenant, cluster);
        let host = internal_name(&RoutingTable::key(deployment, application))?;
        let port = name.and_then(|name| target(server, name)).unwrap_or(outside.port);
        Some((DatabaseConnection { host, port, ..outside.clone() }, is_usable))
    }

    /// Whether names work between all hosts of a cluster. A host that has not joined yet restarts no job by its absence.
    fn resolves_names(&self, tenant: &Name, cluster: &Name) -> bool {
        let Some(row) = self.cluster(tenant, cluster) else { return false };
        let is_able = |host: &Host| {
            host.agent.addresses.first().is_none_or(|address| {
                host.agent.feature_level >= 18
                    && (row.spec.members.len() == 1 || address.parse::<IpAddr>().is_ok())
            })
        };
        row.spec.members.iter().filter_map(|member| self.host(tenant, member)).all(is_able)
    }

    /// The connection for other private networks, if the usual one names the loopback of the cluster's only host.
    fn by_host_address(
        &self,
        (tenant, cluster, _): Place<'_>,
        outside: &DatabaseConnection,
    ) -> Option<DatabaseConnection> {
        outside.host.parse::<IpAddr>().ok().filter(IpAddr::is_loopback)?;
        let members = &self.cluster(tenant, cluster)?.spec.members;
        let only = members.first().filter(|_| members.len() == 1)?;
        let row = self.host(tenant, only)?;
        let mut host = row.routed_address()?;
        // An agent beside its control node names loopback first, which is the container's own.
        let is_loopback = |text: &str| text.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        if is_loopback(&host) && !self.is_before(18) {
            let mut all =
                row.agent.addresses.iter().filter_map(|text| text.parse::<Ipv4Addr>().ok());
            host = all.find(|ip| !ip.is_loopback()).map_or(host, |ip| ip.to_string());
        }
        Some(DatabaseConnection { host, ..outside.clone() })
    }

    /// The connection for a job in a private network, with its deployment and group; `None` if the usual one works there.
    pub(super) fn connection_inside(
        &self,
        place: Place<'_>,
        own: (&Name, Option<&Name>),
        uses_names: bool,
        outside: &DatabaseConnection,
    ) -> Option<DatabaseConnection> {
        match self.by_server_name(place, outside) {
            Some(((deployment, group), inside)) if (deployment, Some(group)) == own => Some(inside),
            _ => match self.by_internal_name(place, outside) {
                Some((named, true)) if uses_names => Some(named),
                _ => self.by_host_address(place, outside),
            },
        }
    }

    /// All connections that jobs in private networks may have got.
    pub(super) fn connections_inside(
        &self,
        place: Place<'_>,
        outside: &DatabaseConnection,
    ) -> Vec<DatabaseConnection> {
        let in_group = self.by_server_name(place, outside).map(|(_, connection)| connection);
        let named = self.by_internal_name(place, outside).map(|(connection, _)| connection);
        [in_group, named, self.by_host_address(place, outside)].into_iter().flatten().collect()
    }
}
