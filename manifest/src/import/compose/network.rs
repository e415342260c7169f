//! The place of a service in the private network: its names, addresses and published ports.

use super::{
    report::DIFFERS,
    short,
    translate::{Application, Context, replicas},
    tree::{Tree, word},
};
use model::{limits::PUBLISHED_PORTS_MAX, parse_subnet};
use serde_json::{Map, Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

const USE_HOST: &str = "use `network_mode: host`";

/// Checks the networks of the project, and that no two services publish the same port.
pub(super) fn check(context: &Context<'_>) {
    let (networks, report) = (context.project.tree.get("networks"), &context.report);
    for (_, network) in networks.entries() {
        let name = network.get("name");
        if network.get("external").is_on() && name.text().ends_with("_default") {
            let message = format!(
                "another project is in the network {} only if its file gives its default network this `name`",
                name.shown()
            );
            report.warn(DIFFERS, network, &message);
        }
        let driver = network.get("driver");
        if !["", "bridge", "overlay"].contains(&driver.text()) {
            let message = format!(
                "the driver {} is not supported: a project has one private bridge",
                driver.shown()
            );
            report.fail(driver, message, format!("remove it, or {USE_HOST}"));
        }
        if network.get("enable_ipv4").is_false() {
            report.fail(
                network.get("enable_ipv4"),
                "the private network has only IPv4",
                "remove the key",
            );
        }
        context.ignore(network, "attachable driver_opts enable_ipv6 labels ipam.options");
        for pool in network.dig("ipam.config").items() {
            context.ignore(pool, "aux_addresses gateway ip_range");
            if parse_subnet(pool.get("subnet").text()).is_none() {
                context.ignore(pool, "subnet");
            }
        }
    }
    let mut owners: BTreeMap<_, (&str, &str)> = BTreeMap::new();
    for (name, service) in
        context.services.iter().filter(|(_, service)| publishes(context, service))
    {
        for port in service.get("ports").items() {
            let Some(number) = outside(port) else { continue };
            let own = port.get("host_ip").text();
            if let Some((other, address)) =
                owners.insert((number, port.get("protocol").text()), (name, own))
                && other != *name
                && (address == own || is_everywhere(address) || is_everywhere(own))
            {
                report.fail(
                    port,
                    format!("service `{}` publishes port {number} too", word(other)),
                    "change one of them",
                );
            }
        }
    }
}

fn is_everywhere(address: &str) -> bool {
    address.is_empty() || address.parse().is_ok_and(|address: IpAddr| address.is_unspecified())
}

/// The number of a port on the host, or the first of its range; `None` for any free one.
fn outside(port: &Tree) -> Option<u16> {
    short::port_range(port.get("published").text())
        .map(|range| *range.start())
        .filter(|number| *number != 0)
}

fn is_internal(context: &Context<'_>, service: &Tree) -> bool {
    let (own, all) = (service.get("networks"), context.project.tree.get("networks"));
    service.get("network_mode").text() == "none"
        || own.is_on() && own.entries().all(|(name, _)| all.get(name).get("internal").is_on())
}

/// Whether Docker would publish its ports.
fn publishes(context: &Context<'_>, service: &Tree) -> bool {
    service.get("network_mode").text() != "host" && !is_internal(context, service)
}

pub(super) fn add(application: &mut Application<'_>) {
    let Application { context, service, report, .. } = *application;
    add_resolver(application);
    if !publishes(context, service) && service.get("ports").is_on() {
        context.ignore_as("ports on the host's or an internal network", service.get("ports"));
    }
    let mode = service.get("network_mode");
    match mode.text() {
        text @ ("host" | "none") => {
            application.manifest["network"] = text.into();
            return;
        }
        text if text.contains(':') => {
            let message = "a container cannot use the network of another one";
            report.fail(
                mode,
                message,
                format!("remove the key and reach the other by its name, or {USE_HOST} for both"),
            );
        }
        _ => {}
    }
    application.manifest["network"] = json!({});
    application.put("network.internal", &service.with(""), is_internal(context, service));
    add_networks(application);
    add_shared(application);
    add_aliases(application);
    add_addresses(application);
    if publishes(context, service) {
        add_ports(application);
    }
}

/// The networks of a service, with Docker's own bridge as one. Empty if it is in none of the project's.
fn networks_of(service: &Tree) -> BTreeSet<&str> {
    match service.get("network_mode").text() {
        "bridge" | "default" => BTreeSet::from(["bridge"]),
        _ => service.get("networks").entries().map(|(name, _)| name).collect(),
    }
}

/// Names the networks of a service only if they keep another one away, so that no other service restarts for them.
fn add_networks(application: &mut Application<'_>) {
    let Application { context, service, .. } = *application;
    let own = networks_of(service);
    let mut others = context.services.values().map(|other| networks_of(other));
    if others.any(|other| !other.is_empty() && other.is_disjoint(&own)) {
        application.put("network.networks", &service.with(""), Vec::from_iter(own));
    }
}

/// The name under which a network is shared with other projects. Loading gives each other network a name too, which
/// has the place of the network itself.
fn shared_name(network: &Tree) -> Option<&str> {
    let name = network.get("name");
    (network.get("external").is_on() || name.field != network.field).then(|| name.text())
}

fn add_shared(application: &mut Application<'_>) {
    let Application { context, service, .. } = *application;
    let all = context.project.tree.get("networks");
    let joined = service.get("networks").entries().filter_map(|(key, _)| shared_name(all.get(key)));
    let mode = Some(service.get("network_mode").text());
    let mode = mode.filter(|mode| !["bridge", "default"].contains(mode) && !mode.contains(':'));
    let names: BTreeSet<&str> = joined.chain(mode).filter(|name| !name.is_empty()).collect();
    application.put("network.shared", &service.with(""), Vec::from_iter(names));
}

fn add_resolver(application: &mut Application<'_>) {
    let service = application.service;
    for (field, key) in
        [("dns.servers", "dns"), ("dns.search", "dns_search"), ("dns.options", "dns_opt")]
    {
        let mut texts = service.get(key).texts();
        if texts.contains(&".") {
            application.context.ignore_as("dns_search with a dot", service.get(key));
        }
        texts.retain(|text| !["", "."].contains(text));
        application.put(field, service.get(key), texts);
    }
    let hosts = service.get("extra_hosts");
    let entries = hosts.texts().into_iter().map(|entry| entry.replacen('=', ":", 1));
    application.put("extraHosts", hosts, entries.collect::<Vec<_>>());
}

fn add_aliases(application: &mut Application<'_>) {
    let Application { context, service, service_name, .. } = *application;
    let mut names = vec![service.get("container_name"), service.get("hostname")];
    names.extend(service.get("networks").entries().flat_map(|(_, own)| own.get("aliases").items()));
    names.iter().for_each(|name| context.reject_password(name, name.text()));
    let links = context.services.values().flat_map(|other| other.get("links").texts());
    let linked = links.filter_map(|link| link.strip_prefix(service_name)?.strip_prefix(':'));
    let mut aliases: BTreeSet<&str> =
        names.into_iter().map(Tree::text).chain(linked).chain([service_name]).collect();
    aliases.retain(|alias| !alias.is_empty() && *alias != application.name);
    application.put("network.aliases", &service.with(""), Vec::from_iter(aliases));
}

fn add_addresses(application: &mut Application<'_>) {
    let Application { context, service, report, .. } = *application;
    let (mut addresses, mut first) = (Vec::new(), None);
    for (name, own) in service.get("networks").entries() {
        context.ignore(own, "driver_opts gw_priority priority");
        for key in ["ipv6_address", "link_local_ips", "mac_address", "interface_name"] {
            if own.get(key).is_on() {
                let message =
                    format!("`{key}` is not supported: a container has one interface, with IPv4");
                report.fail(own.get(key), message, format!("remove the key, or {USE_HOST}"));
            }
        }
        let pools =
            context.project.tree.get("networks").get(name).dig("ipam.config").items().iter();
        let subnets: Vec<_> = pools
            .filter_map(|pool| Some((pool.get("subnet"), parse_subnet(pool.get("subnet").text())?)))
            .collect();
        first = first.or(subnets.first().map(|(subnet, _)| *subnet));
        let address = own.get("ipv4_address");
        if !address.is_on() {
            continue;
        }
        let has_it = |(base, length): &(Ipv4Addr, u8)| {
            address
                .text()
                .parse()
                .is_ok_and(|own: Ipv4Addr| (own.to_bits() ^ base.to_bits()) >> (32 - length) == 0)
        };
        match subnets.iter().map(|(_, subnet)| *subnet).find(has_it) {
            Some((_, length)) => addresses.push(format!("{}/{length}", address.text())),
            None => {
                let remedy = "give the network such a subnet in `ipam.config`, with a prefix length from 8 to 29";
                report.fail(address, "the address is in no subnet of its network", remedy);
            }
        }
    }
    if let Some(subnet) = first {
        application.put("network.subnet", subnet, subnet.text());
    }
    application.put("network.addresses", service.get("networks"), addresses);
}

fn add_ports(application: &mut Application<'_>) {
    let Application { service, report, .. } = *application;
    let all = service.get("ports");
    if all.items().len() > PUBLISHED_PORTS_MAX {
        let message = format!("a service publishes at most {PUBLISHED_PORTS_MAX} ports");
        return report.fail(all, message, format!("publish fewer, or {USE_HOST}"));
    }
    let (mut ports, mut publish, mut everywhere) = (Map::new(), Map::new(), BTreeMap::new());
    let mut uses = BTreeMap::new();
    for port in all.items() {
        let Some((target, protocol)) = inside(application, port) else { continue };
        let (number, address) = (outside(port), port.get("host_ip").text());
        let count: &mut u32 = uses.entry((target, protocol)).or_default();
        // The name has the inner number, so that a route outlasts a change of the outer one.
        let name = if *count == 0 {
            format!("{protocol}-{target}")
        } else {
            format!("{protocol}-{target}-{}", *count + 1)
        };
        if is_everywhere(address) && number.is_some() {
            let first: &String =
                everywhere.entry((number, target, protocol)).or_insert_with(|| name.clone());
            // The same port for IPv4 and for IPv6.
            if let Some(Value::Object(first)) = publish.get_mut(first) {
                first.remove("address");
                continue;
            }
        }
        *count += 1;
        let mut published = json!({ "target": target, "protocol": protocol });
        if !address.is_empty() {
            published["address"] = address.into();
        }
        ports.insert(name.clone(), number.map_or_else(|| "auto".into(), Value::from));
        publish.insert(name, published);
    }
    application.put("ports", all, ports);
    application.put("network.publish", all, publish);
}

/// The number and protocol of a port in its container; `None` after an error.
fn inside<'a>(application: &Application<'_>, port: &'a Tree) -> Option<(u16, &'a str)> {
    let (report, published) = (application.report, port.get("published"));
    let target = port
        .get("target")
        .int()
        .and_then(|number| u16::try_from(number).ok())
        .filter(|number| *number != 0);
    let (protocol, range) = (port.get("protocol").text(), short::port_range(published.text()));
    let (message, remedy) = if target.is_none() || published.is_on() && range.is_none() {
        ("this is not a port", "write numbers from 1 to 65535")
    } else if !["tcp", "udp"].contains(&protocol) {
        ("only tcp and udp are published", USE_HOST)
    } else if outside(port).is_some() && replicas(application.service) > 1 {
        (
            "the replicas of a service share a host, so they cannot all publish this port",
            "leave out the outer number",
        )
    } else {
        if let Some(range) = range.filter(|range| range.len() > 1) {
            report.warn(
                DIFFERS,
                port,
                &format!(
                    "of the ports {}, the first is used",
                    published.with(format!("{} to {}", range.start(), range.end())).shown()
                ),
            );
        }
        return Some((target?, protocol));
    };
    report.fail(port, message, remedy);
    None
}
