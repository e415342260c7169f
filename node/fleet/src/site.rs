//! The names and the lasting addresses of a cluster's applications.

use crate::{FleetView, cut};
use api::v1;
use model::{ADDRESS, Endpoint, Job, JobKey, Name, Phase, Placement, RoutingTable, internal_name};
use std::collections::BTreeSet;

const TROUBLE_MAX: usize = 500;

impl<'a> FleetView<'a> {
    /// The names in the routing table of a cluster, as its hosts resolve them.
    pub fn names_in(self, cluster: &Name) -> Vec<v1::SiteName> {
        let table = self.state.cluster_routing_table(self.tenant, cluster, &mut |_| false);
        let all = table.applications.iter();
        all.filter_map(|(key, service)| site_name(&table, key, &service.copies)).collect()
    }

    /// The lasting addresses that the jobs of a cluster should have.
    pub fn addresses_in(self, cluster: &Name) -> Vec<v1::SiteAddress> {
        let jobs = self.state.jobs_in(self.tenant, cluster).filter(|(_, job)| job.active);
        jobs.filter_map(|(key, job)| self.site_address(key, job)).collect()
    }

    fn site_address(self, key: &JobKey, job: &'a Job) -> Option<v1::SiteAddress> {
        // During a move, the old copy holds the address until it stops.
        let copy = job.placements.iter().rfind(|copy| answers(copy)).or(job.placements.last());
        let address = match copy {
            Some(copy) => self.state.address_of(key, &copy.scheduled.workload),
            None => self.state.address_of(key, &job.workload),
        }?;
        let error = copy.and_then(|copy| copy.current.as_ref()?.error.as_deref());
        let trouble = match copy {
            Some(copy) if self.is_lost(&copy.host) => "its host is out of contact",
            Some(copy) if answers(copy) => {
                error.filter(|error| error.reason == ADDRESS).map_or("", |error| &error.text)
            }
            // A job that is not ready has no cause in its first minute, but its report has the reason.
            _ => match self.cause(key, job) {
                Some(cause) => cause.text,
                None => error.map_or("its job is not ready", |error| error.text.as_str()),
            },
        };
        Some(v1::SiteAddress {
            address,
            deployment: key.deployment.to_string(),
            application: key.application.to_string(),
            host: copy.map(|copy| copy.host.to_string()).unwrap_or_default(),
            trouble: cut(trouble, TROUBLE_MAX),
        })
    }
}

fn answers(copy: &Placement) -> bool {
    let current = copy.current.as_ref();
    current.is_some_and(|current| current.phase == Phase::Running || *current.still_ready)
}

fn site_name(table: &RoutingTable, key: &str, copies: &[Endpoint]) -> Option<v1::SiteName> {
    let serving = table.serving(key).into_iter().filter(|copy| !copy.host_lost);
    let ready: BTreeSet<&Name> = serving.map(|copy| &copy.host).collect();
    let (mut ports, mut shared, mut hosts) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for copy in copies {
        for (name, number) in &copy.ports {
            ports.insert((*copy.access.targets.get(name).unwrap_or(number), ""));
        }
        ports.extend(copy.access.udp.keys().map(|number| (*number, "/udp")));
        shared.extend(copy.access.shared.iter().cloned());
        hosts.insert(&copy.host);
    }
    Some(v1::SiteName {
        name: internal_name(key)?,
        deployment: key.split_once('/')?.0.to_owned(),
        ports: ports.iter().map(|(number, protocol)| format!("{number}{protocol}")).collect(),
        shared_networks: shared.into_iter().collect(),
        ready_hosts: ready.iter().map(ToString::to_string).collect(),
        unready_hosts: hosts.difference(&ready).map(ToString::to_string).collect(),
    })
}

#[cfg(test)]
mod tests {
    use crate::testing::{Fleet, shop};
    use model::{Command, Phase, RoutingTable};
    use node_core::testing::{digest, name, package};
    use serde_json::json;

    #[test]
    fn name_has_the_ports_of_callers_and_only_ready_hosts_in_contact() {
        let copy = |host: &str, ready: bool, host_lost: bool| {
            json!({
                "slot": host, "host": host, "address": "10.0.0.1", "ports": { "mqtt": 20001 },
                "ready": ready, "host_lost": host_lost,
                "access": { "targets": { "mqtt": 1883 }, "udp": { "53": 5353 }, "shared": ["shop"] },
            })
        };
        let copies = [copy("h1", true, false), copy("h2", false, false), copy("h3", true, true)];
        let applications = json!({ "broker/mqtt": { "partitions": 0, "copies": copies } });
        let text = json!({ "routes": {}, "applications": applications }).to_string();
        let table: RoutingTable = serde_json::from_str(&text).unwrap();
        let copies = &table.applications["broker/mqtt"].copies;

        let found = super::site_name(&table, "broker/mqtt", copies).unwrap();
        assert_eq!(found.name, "mqtt.broker.internal");
        assert_eq!(found.ports, ["53/udp", "1883"]);
        assert_eq!(found.shared_networks, ["shop"]);
        assert_eq!(found.ready_hosts, ["h1"]);
        assert_eq!(found.unready_hosts, ["h2", "h3"]);
    }

    #[test]
    fn address_names_its_holder_and_its_trouble() {
        let mut fleet = Fleet::connected();
        let (mut stored, mut deployed) = (package("acme", "till", digest(1)), shop("one"));
        let Command::ApplyPackage { applications, .. } = &mut stored else { unreachable!() };
        applications[0].process.address.0 = "192.168.1.50".to_owned();
        let Command::ApplyDeployment { spec, .. } = &mut deployed else { unreachable!() };
        spec.package = name("till");
        fleet.user(stored);
        fleet.user(deployed);
        (fleet.crashed, fleet.reason) = (Phase::Starting, "UNREADY");
        fleet.settle(|cluster| cluster.meta.name.as_str() == "c02");
        fleet.lose("h03", 1_000);

        let shown = |cluster: &str| {
            let found = fleet.view().addresses_in(&name(cluster)).remove(0);
            format!("{} on {}: {}", found.address, found.host, found.trouble)
        };
        assert_eq!(shown("c01"), "192.168.1.50 on h01: ");
        assert_eq!(shown("c02"), "192.168.1.50 on h02: exit code 1");
        assert_eq!(shown("c03"), "192.168.1.50 on h03: its host is out of contact");
    }
}
