//! Conversions of an application's place in its group: its network, its start order and its restart policy.

use crate::{
    convert::field::{self, FieldResult},
    reason::bad_field,
    v1,
};
use model::{Added, Name, Network, Protocol, PublishedPort, RestartPolicy, StartCondition};
use std::collections::BTreeMap;

pub(super) fn network_to_proto(network: Network) -> v1::Network {
    let Network {
        aliases,
        subnet,
        addresses,
        internal,
        publish,
        networks,
        disabled,
        host_loopback,
        host,
        shared,
    } = network;
    let port = |(name, PublishedPort { target, protocol, address, cluster_only }): (Name, _)| {
        let protocol = match protocol {
            Protocol::Tcp => v1::Protocol::Unspecified,
            Protocol::Udp => v1::Protocol::Udp,
        };
        let port = v1::PublishedPort {
            target: target.into(),
            protocol: protocol.into(),
            address,
            cluster_only: cluster_only.0,
        };
        (name.to_string(), port)
    };
    v1::Network {
        aliases: aliases.into_iter().collect(),
        subnet,
        addresses: addresses.into_iter().collect(),
        internal,
        publish: publish.into_iter().map(port).collect(),
        networks: networks.0.into_iter().collect(),
        disabled: disabled.0,
        host_loopback: host_loopback.0,
        host: host.0,
        shared: shared.0.into_iter().collect(),
    }
}

pub(super) fn network_from_proto(network: v1::Network) -> FieldResult<Network> {
    let port = |(name, port): (String, v1::PublishedPort)| {
        let name = field::name("publish", &name)?;
        let bad =
            |part, message, remedy| bad_field(&format!("publish[{name}].{part}"), message, remedy);
        let target = u16::try_from(port.target)
            .map_err(|_| bad("target", "the port does not exist", "write a number up to 65535"))?;
        let protocol = match v1::Protocol::try_from(port.protocol) {
            Ok(v1::Protocol::Unspecified | v1::Protocol::Tcp) => Protocol::Tcp,
            Ok(v1::Protocol::Udp) => Protocol::Udp,
            Err(_) => return Err(bad("protocol", "unknown protocol", "write tcp or udp")),
        };
        let cluster_only = Added(port.cluster_only);
        Ok((name, PublishedPort { target, protocol, address: port.address, cluster_only }))
    };
    Ok(Network {
        aliases: network.aliases.into_iter().collect(),
        subnet: network.subnet,
        addresses: network.addresses.into_iter().collect(),
        internal: network.internal,
        publish: network.publish.into_iter().map(port).collect::<FieldResult<_>>()?,
        networks: Added(network.networks.into_iter().collect()),
        disabled: Added(network.disabled),
        host_loopback: Added(network.host_loopback),
        host: Added(network.host),
        shared: Added(network.shared.into_iter().collect()),
    })
}

pub(super) fn depends_on_to_proto(
    needed: &BTreeMap<Name, StartCondition>,
) -> BTreeMap<String, i32> {
    let word = |condition: &StartCondition| match condition {
        StartCondition::Started => v1::StartCondition::Started,
        StartCondition::Healthy => v1::StartCondition::Healthy,
        StartCondition::Completed => v1::StartCondition::Completed,
    };
    needed.iter().map(|(name, condition)| (name.to_string(), word(condition).into())).collect()
}

pub(super) fn depends_on_from_proto(
    needed: &BTreeMap<String, i32>,
) -> FieldResult<BTreeMap<Name, StartCondition>> {
    let entry = |(name, word): (&String, &i32)| {
        let condition = match v1::StartCondition::try_from(*word) {
            Ok(v1::StartCondition::Started) => StartCondition::Started,
            Ok(v1::StartCondition::Healthy) => StartCondition::Healthy,
            Ok(v1::StartCondition::Completed) => StartCondition::Completed,
            Ok(v1::StartCondition::Unspecified) | Err(_) => {
                let remedy = "write started, healthy or completed";
                return Err(bad_field("depends_on", "unknown condition", remedy));
            }
        };
        Ok((field::name("depends_on", name)?, condition))
    };
    needed.iter().map(entry).collect()
}

/// The default stays unset, so that packages without the field look as they did.
pub(super) fn restart_to_proto(policy: RestartPolicy) -> i32 {
    i32::from(match policy {
        RestartPolicy::Always => v1::RestartPolicy::Unspecified,
        RestartPolicy::OnFailure => v1::RestartPolicy::OnFailure,
        RestartPolicy::Never => v1::RestartPolicy::Never,
    })
}

pub(super) fn restart_from_proto(word: i32) -> FieldResult<RestartPolicy> {
    match v1::RestartPolicy::try_from(word) {
        Ok(v1::RestartPolicy::Unspecified | v1::RestartPolicy::Always) => Ok(RestartPolicy::Always),
        Ok(v1::RestartPolicy::OnFailure) => Ok(RestartPolicy::OnFailure),
        Ok(v1::RestartPolicy::Never) => Ok(RestartPolicy::Never),
        Err(_) => Err(bad_field("restart", "unknown policy", "write always, on_failure or never")),
    }
}
