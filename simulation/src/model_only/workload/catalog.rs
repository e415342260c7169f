//! The clusters and packages of both simulations.

use crate::model_only::{
    edge_host::capacity_of,
    steps::{NO_IMAGE, NO_START},
};
use crate::names::{draft, name};
use model::{Application, ClusterSpec, Command, Digest, DriverKind, Name, OnDisconnect, Resources};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) fn cluster_of(cluster: &str, members: BTreeSet<Name>) -> Command {
    let environment = (cluster != "south").then(|| name("production"));
    Command::ApplyCluster {
        tenant: name(if cluster == "east" { "beta" } else { "acme" }),
        draft: draft(cluster),
        spec: ClusterSpec { environment, members, ..Default::default() },
    }
}

/// One version of a package, with its image. Package 3 has another disconnect policy in each version.
pub(crate) fn package_of(tenant: &str, package: u64, version: u64) -> [Command; 2] {
    use OnDisconnect::{KeepRunning, Replace, Stop};
    let policy = match (package, version) {
        (0 | 2, _) => Stop,
        (1, _) | (3, 1) => KeepRunning,
        (3, 2) => Stop,
        _ => Replace,
    };
    let mut bytes = [(16 * (package + 1) + version) as u8; 32];
    bytes[31] = match (package, version) {
        (2, 3) => NO_IMAGE,
        (1, 3) => NO_START,
        _ => 0,
    };
    let image = Digest(bytes);
    let application = Application {
        name: name("web"),
        version: format!("{version}.0.0"),
        driver: if package == 0 { DriverKind::Wasm } else { DriverKind::Exec },
        num_partitions: 2 + (package % 2) as u32,
        artifacts: BTreeMap::from([(name("main"), image)]),
        limits: Resources {
            cpu_millis: capacity_of(0).cpu_millis / 8 + 50 * version,
            memory_bytes: 64 << 20,
        },
        on_disconnect: policy,
        stop_grace_ms: 500 + 2_000 * package,
        env: BTreeMap::new(),
        zones: if package == 2 { vec![name("zone-0"), name("zone-1")] } else { Vec::new() },
        serving: Default::default(),
        process: Default::default(),
    };
    [
        Command::RegisterImage {
            tenant: name(tenant),
            digest: image,
            size_bytes: 1_000,
            application: Box::new(application.clone()),
            parts: Default::default(),
        },
        Command::ApplyPackage {
            catalog: Default::default(),
            tenant: name(tenant),
            draft: draft(&format!("package-{package}")),
            version: format!("{version}.0.0"),
            applications: vec![application],
        },
    ]
}
