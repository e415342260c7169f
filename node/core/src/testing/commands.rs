//! Commands and their parts, for the states of tests.

use super::name;
use model::{
    Application, ClusterSpec, Command, DeploymentSpec, Digest, Draft, DriverKind, Labels,
    ObjectSpec, OnDisconnect, Registry, RegistryType, Resources, Strategy, Targets,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    io::Cursor,
    path::Path,
};

pub fn draft(text: &str) -> Draft {
    Draft {
        name: name(text),
        labels: Labels::new(),
        annotations: BTreeMap::new(),
        if_revision: None,
    }
}

/// A machine with an agent of this release.
pub fn profile() -> model::HostProfile {
    let agent =
        model::AgentCapabilities { feature_level: model::FEATURE_LEVEL_MAX, ..Default::default() };
    model::HostProfile {
        capacity: Resources { cpu_millis: 1_000, memory_bytes: 1 << 30 },
        drivers: [DriverKind::Exec].into(),
        agent: agent.into(),
        ..Default::default()
    }
}

pub fn tenant(text: &str) -> Command {
    Command::ApplyTenant { draft: draft(text), display_name: text.to_owned() }
}

pub fn host(tenant: &str, host: &str) -> Command {
    Command::ApplyHost { tenant: name(tenant), draft: draft(host), site: None, zone: None }
}

/// A host with `bytes` bytes of annotations.
pub fn large_host(tenant: &str, host: &str, bytes: usize) -> Command {
    let annotations = BTreeMap::from([("text".to_owned(), "x".repeat(bytes))]);
    let draft = Draft { annotations, ..draft(host) };
    Command::ApplyHost { tenant: name(tenant), draft, site: None, zone: None }
}

pub fn cluster(tenant: &str, cluster: &str) -> Command {
    let spec = ClusterSpec::of(BTreeSet::new());
    Command::ApplyCluster { tenant: name(tenant), draft: draft(cluster), spec }
}

pub fn registry(tenant: &str, registry: &str) -> Command {
    let address = "registry.example.com".to_owned();
    let fields = Registry {
        address,
        kind: RegistryType::Image,
        credentials: None,
        mirror: Default::default(),
        ca: Default::default(),
        reserved_scopes: Default::default(),
    };
    let spec = Box::new(ObjectSpec::Registry(fields));
    Command::ApplyObject { tenant: name(tenant), draft: draft(registry), spec }
}

pub fn digest(number: u8) -> Digest {
    Digest([number; 32])
}

pub fn application(image: Digest) -> Application {
    Application {
        name: name("web"),
        version: "1".to_owned(),
        driver: DriverKind::Exec,
        num_partitions: 1,
        artifacts: BTreeMap::from([(name("main"), image)]),
        limits: Resources { cpu_millis: 100, memory_bytes: 16 << 20 },
        on_disconnect: OnDisconnect::KeepRunning,
        stop_grace_ms: 1_000,
        env: BTreeMap::new(),
        zones: Vec::new(),
        serving: Default::default(),
        process: Default::default(),
    }
}

/// The packed image of a folder.
pub fn packed(folder: &Path) -> Vec<u8> {
    let mut zip = Cursor::new(Vec::new());
    artifact::app_image::pack(folder, &mut zip, &artifact::ImageLimits::default()).unwrap();
    zip.into_inner()
}

/// A valid image.
pub fn image_bytes() -> Vec<u8> {
    packed(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/ticker-exec/image"))
}

pub fn image(tenant: &str, digest: Digest) -> Command {
    let application = Box::new(application(digest));
    Command::RegisterImage {
        tenant: name(tenant),
        digest,
        size_bytes: 1,
        application,
        parts: Default::default(),
    }
}

pub fn package(tenant: &str, package: &str, image: Digest) -> Command {
    Command::ApplyPackage {
        catalog: Default::default(),
        tenant: name(tenant),
        draft: draft(package),
        version: "1".to_owned(),
        applications: vec![application(image)],
    }
}

pub fn spec(package: &str, cluster: &str) -> DeploymentSpec {
    DeploymentSpec {
        package: name(package),
        version: "1".to_owned(),
        profile: None,
        overrides: BTreeMap::new(),
        targets: Targets::Clusters(BTreeSet::from([name(cluster)])),
        strategy: Strategy::new(1),
        on_clusters: Default::default(),
        stopped: Default::default(),
        restarts: Default::default(),
        restarts_of: Default::default(),
        stopped_on: Default::default(),
        follows_certified: Default::default(),
        parameters: Default::default(),
    }
}

pub fn deployment(tenant: &str, deployment: &str, spec: DeploymentSpec) -> Command {
    let (tenant, draft) = (name(tenant), draft(deployment));
    Command::ApplyDeployment { tenant, draft, spec: Box::new(spec) }
}
