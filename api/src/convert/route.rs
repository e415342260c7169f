//! Converts routes and routing tables.

pub mod changes;

use super::field::{self, FieldResult};
use crate::{reason::bad_field, v1};
use model::{Access, Endpoint, Name, Route, RoutingTable, Service};
use std::collections::BTreeMap;

pub(super) fn to_proto(route: &Route) -> v1::RouteSpec {
    v1::RouteSpec {
        host: route.host.clone(),
        path: route.path.clone(),
        deployment: route.deployment.to_string(),
        application: route.application.as_ref().map(Name::to_string),
        port: route.port.to_string(),
        strip_prefix: route.strip_prefix,
        tls_secret: route.tls_secret.as_ref().map(Name::to_string),
    }
}

/// Gives host and path one spelling, so that duplicates are found.
pub(super) fn from_proto(route: v1::RouteSpec) -> FieldResult<Route> {
    let path = route.path.strip_suffix('/').unwrap_or(&route.path);
    Ok(Route {
        host: route
            .host
            .strip_suffix('.')
            .filter(|host| !host.is_empty())
            .unwrap_or(&route.host)
            .to_ascii_lowercase(),
        path: if path.is_empty() { "/" } else { path }.to_owned(),
        deployment: field::name("deployment", &route.deployment)?,
        application: field::optional_name("application", route.application.as_deref())?,
        port: field::name("port", if route.port.is_empty() { "http" } else { &route.port })?,
        strip_prefix: route.strip_prefix,
        tls_secret: field::optional_name("tls_secret", route.tls_secret.as_deref())?,
    })
}

/// The message of a table.
pub fn table_to_proto(table: &RoutingTable) -> v1::RoutingTable {
    let copy = |copy: &Endpoint| v1::RoutedCopy {
        slot: copy.slot.clone(),
        host: copy.host.to_string(),
        address: copy.address.clone(),
        ports: ports_to_proto(&copy.ports),
        ready: copy.ready,
        host_lost: copy.host_lost,
        access: (!copy.access.is_default()).then(|| access_to_proto(&copy.access)),
    };
    let applications = table.applications.iter().map(|(key, service)| {
        let copies = service.copies.iter().map(copy).collect();
        (key.clone(), v1::RoutedApplication { partitions: service.partitions, copies })
    });
    v1::RoutingTable {
        routes: table
            .routes
            .iter()
            .map(|(name, route)| (name.to_string(), to_proto(route)))
            .collect(),
        applications: applications.collect(),
        revision: 0,
    }
}

/// The table of a message.
///
/// # Errors
/// The rejection of the first field that is malformed.
pub fn table_from_proto(table: v1::RoutingTable) -> FieldResult<RoutingTable> {
    let mut read = RoutingTable::default();
    for (name, route) in table.routes {
        let route = from_proto(route)?;
        route.check()?;
        read.routes.insert(field::name("routes", &name)?, route);
    }
    for (key, v1::RoutedApplication { partitions, copies }) in table.applications {
        let copies = copies.into_iter().map(copy_from_proto).collect::<FieldResult<_>>()?;
        read.applications.insert(key, Service { partitions, copies });
    }
    Ok(read)
}

fn copy_from_proto(copy: v1::RoutedCopy) -> FieldResult<Endpoint> {
    let v1::RoutedCopy { slot, host, address, ports, ready, host_lost, access } = copy;
    let (host, ports) = (field::name("host", &host)?, ports_from_proto(ports)?);
    let access = access_from_proto(access.unwrap_or_default())?;
    Ok(Endpoint { slot, host, address, ports, ready, host_lost, access })
}

fn access_to_proto(access: &Access) -> v1::CopyAccess {
    let udp = access.udp.iter().map(|(inside, outside)| (u32::from(*inside), u32::from(*outside)));
    v1::CopyAccess {
        targets: ports_to_proto(&access.targets),
        bound: access.bound.iter().map(Name::to_string).collect(),
        udp: udp.collect(),
        host_network: access.host_network,
        shared: access.shared.iter().cloned().collect(),
        aliases: access.aliases.iter().cloned().collect(),
        members_port: access.members_port.into(),
        superseded: access.superseded,
        namesakes: access.namesakes.iter().cloned().collect(),
    }
}

fn access_from_proto(access: v1::CopyAccess) -> FieldResult<Access> {
    let udp = access.udp.into_iter();
    let udp = udp.map(|(inside, outside)| Ok((port_number(inside)?, port_number(outside)?)));
    let bound = access.bound.iter().map(|name| field::name("bound", name));
    Ok(Access {
        targets: ports_from_proto(access.targets)?,
        bound: bound.collect::<FieldResult<_>>()?,
        udp: udp.collect::<FieldResult<_>>()?,
        host_network: access.host_network,
        shared: access.shared.into_iter().collect(),
        aliases: access.aliases.into_iter().collect(),
        members_port: port_number(access.members_port)?,
        superseded: access.superseded,
        namesakes: access.namesakes.into_iter().collect(),
    })
}

fn ports_to_proto(ports: &BTreeMap<Name, u16>) -> BTreeMap<String, u32> {
    ports.iter().map(|(name, number)| (name.to_string(), (*number).into())).collect()
}

fn ports_from_proto(ports: BTreeMap<String, u32>) -> FieldResult<BTreeMap<Name, u16>> {
    let ports = ports.into_iter();
    ports.map(|(name, number)| Ok((field::name("ports", &name)?, port_number(number)?))).collect()
}

fn port_number(number: u32) -> FieldResult<u16> {
    u16::try_from(number)
        .map_err(|_| bad_field("ports", format!("{number} is not a valid port"), "use 1 to 65535"))
}
