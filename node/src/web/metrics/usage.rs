//! The usage of the hosts whose sessions this node has, and of the deployments on them.
//!
//! The series are computed at each scrape, so they end with their host or deployment. No label names a job, a cluster
//! or a version: a fleet has one series of a kind for each host, and one for each deployment and node.

use super::{Scrape, Series, labels};
use api::v1::UsageFigures;
use model::{Name, NodeId};
use node_core::usage::{DeploymentUsage, OwnUsage, UsageStore};

/// A name, a description and the value, if it is known.
type Gauge<T> = (&'static str, &'static str, fn(&T) -> Option<f64>);

const OF_HOSTS: [Gauge<UsageFigures>; 7] = [
    ("muster_host_cpu_cores", "Cores that a host uses.", |host| host.cpu_millicores.map(cores)),
    ("muster_host_cpu_capacity_cores", "All cores of a host.", |host| {
        host.cpu_capacity_millicores.map(cores)
    }),
    ("muster_host_memory_bytes", "Memory of a host that is not available.", |host| {
        Some(host.memory_bytes? as f64)
    }),
    ("muster_host_memory_capacity_bytes", "All memory of a host.", |host| {
        Some(host.memory_capacity_bytes? as f64)
    }),
    ("muster_host_disk_used_bytes", "Used space of a host's fullest disk.", |host| {
        Some(host.disk?.used_kib as f64 * 1024.0)
    }),
    ("muster_host_disk_available_bytes", "Available space of that disk.", |host| {
        Some(host.disk?.available_kib as f64 * 1024.0)
    }),
    ("muster_host_disk_inodes_used_ratio", "Share of its inodes that are in use.", |host| {
        Some(f64::from(host.disk?.inodes_percent?) / 100.0)
    }),
];

const OF_DEPLOYMENTS: [Gauge<DeploymentUsage>; 5] = [
    ("muster_deployment_measured_copies", "Measured copies on the hosts of this node.", |all| {
        Some(all.copies as f64)
    }),
    ("muster_deployment_cpu_cores", "Cores that those copies use together.", |all| {
        Some(cores(all.cpu_millicores?.sum))
    }),
    ("muster_deployment_cpu_max_cores", "Cores that the busiest of them uses.", |all| {
        Some(cores(all.cpu_millicores?.max))
    }),
    ("muster_deployment_memory_bytes", "Memory that those copies use together.", |all| {
        Some(all.memory_bytes?.sum as f64)
    }),
    ("muster_deployment_memory_max_bytes", "Memory that the largest of them uses.", |all| {
        Some(all.memory_bytes?.max as f64)
    }),
];

fn cores(millicores: u64) -> f64 {
    millicores as f64 / 1_000.0
}

impl Scrape<'_> {
    pub(super) fn write_usage(self, out: &mut Series, store: &UsageStore, node: NodeId) {
        let all = self.tenants().map(|name| (name, store.own(self.state, node, name, self.now)));
        write(out, &all.collect::<Vec<_>>());
    }
}

fn write(out: &mut Series, tenants: &[(&Name, OwnUsage)]) {
    for (name, help, value_of) in OF_HOSTS {
        let values = tenants.iter().flat_map(|(tenant, own)| {
            own.hosts.iter().filter_map(move |(host, figures)| {
                Some((labels(tenant, "host", host), value_of(figures)?))
            })
        });
        out.of(name, help, values);
    }
    for (name, help, value_of) in OF_DEPLOYMENTS {
        let values = tenants.iter().flat_map(|(tenant, own)| {
            own.deployments.iter().filter_map(move |(deployment, copies)| {
                Some((labels(tenant, "deployment", deployment), value_of(copies)?))
            })
        });
        out.of(name, help, values);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::v1::DiskUsage;
    use node_core::{testing::name, usage::SumAndMax};

    #[test]
    fn values_have_base_units_and_unknown_ones_have_no_series() {
        let disk = DiskUsage { used_kib: 3, available_kib: 0, percent: 100, inodes_percent: None };
        let host = UsageFigures {
            cpu_millicores: Some(250),
            memory_capacity_bytes: Some(64 << 30),
            disk: Some(disk),
            ..Default::default()
        };
        let cpu_millicores = Some(SumAndMax { sum: 1_500, max: 1_000 });
        let shop = DeploymentUsage { copies: 2, cpu_millicores, memory_bytes: None };
        let own = OwnUsage {
            hosts: [(name("h1"), host)].into(),
            deployments: [(name("shop"), shop)].into(),
        };
        let mut out = Series::default();
        write(&mut out, &[(&name("acme"), own)]);
        assert_eq!(
            out.0.lines().filter(|line| !line.starts_with('#')).collect::<Vec<_>>(),
            [
                r#"muster_host_cpu_cores{tenant="acme",host="h1"} 0.25"#,
                r#"muster_host_memory_capacity_bytes{tenant="acme",host="h1"} 68719476736"#,
                r#"muster_host_disk_used_bytes{tenant="acme",host="h1"} 3072"#,
                r#"muster_host_disk_available_bytes{tenant="acme",host="h1"} 0"#,
                r#"muster_deployment_measured_copies{tenant="acme",deployment="shop"} 2"#,
                r#"muster_deployment_cpu_cores{tenant="acme",deployment="shop"} 1.5"#,
                r#"muster_deployment_cpu_max_cores{tenant="acme",deployment="shop"} 1"#,
            ]
        );
    }
}
