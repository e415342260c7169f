//! Converts routes and routing tables.

pub mod changes;

use super::field::{self, FieldResult};
use crate::{reason::bad_field, v1};
use model::{Endpoint, Name, Route, RoutingTable, Service};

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
        ports: copy
            .ports
            .iter()
            .map(|(name, number)| (name.to_string(), (*number).into()))
            .collect(),
        ready: copy.ready,
        host_lost: copy.host_lost,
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
    let v1::RoutedCopy { slot, host, address, ports, ready, host_lost } = copy;
    let port = |(name, number): (String, u32)| {
        let number = u16::try_from(number).map_err(|_| {
            bad_field("ports", format!("{number} is not a valid port"), "use 1 to 65535")
        })?;
        Ok((field::name("ports", &name)?, number))
    };
    let ports = ports.into_iter().map(port).collect::<FieldResult<_>>()?;
    Ok(Endpoint { slot, host: field::name("host", &host)?, address, ports, ready, host_lost })
}
