//! The fields of each kind of manifest, and their conversion to the API.

use super::{
    Metadata,
    deployment::{DeploymentSpec, deployment},
    serving::{self, Ports, ProbeSpec},
    value::{self, Env},
    yaml,
};
use crate::{failure::Failure, resource_kind::ResourceKind};
use api::v1;
use serde::{Deserialize, de::IgnoredAny};
use std::collections::BTreeMap;

/// A manifest whose spec is required.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct WithSpec<S> {
    #[serde(rename = "apiVersion")]
    _api_version: String,
    #[serde(rename = "kind")]
    _kind: String,
    pub(super) metadata: Metadata,
    pub(super) spec: S,
    #[serde(default, rename = "status")]
    _status: IgnoredAny,
}

/// A manifest whose spec is optional.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct WithOptionalSpec<S: Default> {
    #[serde(rename = "apiVersion")]
    _api_version: String,
    #[serde(rename = "kind")]
    _kind: String,
    pub(super) metadata: Metadata,
    #[serde(default)]
    pub(super) spec: S,
    #[serde(default, rename = "status")]
    _status: IgnoredAny,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct TenantSpec {
    #[serde(default)]
    display_name: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct HostSpec {
    #[serde(default)]
    site: Option<String>,
    #[serde(default)]
    zone: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct ClusterSpec {
    #[serde(default)]
    environment: Option<String>,
    #[serde(default)]
    members: Vec<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct PackageSpec {
    version: String,
    applications: Vec<ApplicationSpec>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct ApplicationSpec {
    name: String,
    version: String,
    #[serde(deserialize_with = "value::driver")]
    driver: v1::DriverKind,
    num_partitions: u32,
    image: String,
    #[serde(default)]
    limits: LimitsSpec,
    #[serde(default, deserialize_with = "value::on_disconnect")]
    on_disconnect: Option<v1::OnDisconnect>,
    #[serde(default, deserialize_with = "value::span")]
    stop_grace: Option<u64>,
    #[serde(default)]
    env: Env,
    #[serde(default)]
    zones: Vec<String>,
    #[serde(default)]
    ports: Ports,
    #[serde(default)]
    startup_probe: Option<ProbeSpec>,
    #[serde(default)]
    readiness_probe: Option<ProbeSpec>,
    #[serde(default)]
    liveness_probe: Option<ProbeSpec>,
    #[serde(default)]
    stateless: bool,
    #[serde(default)]
    every_host: bool,
    #[serde(default)]
    command: Vec<String>,
    #[serde(default)]
    args: Vec<String>,
    #[serde(default)]
    user: String,
    #[serde(default)]
    working_dir: String,
    #[serde(default)]
    stop_signal: String,
    #[serde(default)]
    files: BTreeMap<String, String>,
    #[serde(default)]
    volumes: Vec<VolumeSpec>,
    #[serde(default)]
    devices: Vec<String>,
    #[serde(default)]
    after: Vec<String>,
    #[serde(default)]
    namespace: String,
    #[serde(default)]
    correct_drift: bool,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct VolumeSpec {
    path: String,
    #[serde(default)]
    host_path: String,
    #[serde(default)]
    read_only: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct LimitsSpec {
    #[serde(default, deserialize_with = "value::cpu")]
    cpu: Option<u64>,
    #[serde(default, deserialize_with = "value::memory")]
    memory: Option<u64>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct RoleSpec {
    #[serde(deserialize_with = "value::role")]
    role: v1::Role,
    #[serde(default, deserialize_with = "value::roles")]
    more_roles: Vec<v1::Role>,
    #[serde(default)]
    tenant: Option<String>,
}

/// Converts a manifest of this kind. `tenant` is the default tenant.
pub(super) fn document(kind: &str, text: &str, tenant: &str) -> Result<v1::Document, Failure> {
    use v1::document::Draft;
    let of = |metadata: &Metadata| metadata.tenant.clone().unwrap_or_else(|| tenant.to_owned());
    let draft = match kind {
        "Tenant" => {
            let WithOptionalSpec::<TenantSpec> { metadata, spec, .. } = yaml::read(text)?;
            Draft::Tenant(v1::TenantDraft {
                resource: format!("tenants/{}", metadata.name),
                labels: metadata.labels,
                annotations: metadata.annotations,
                if_revision: metadata.revision,
                display_name: spec.display_name.unwrap_or(metadata.name),
            })
        }
        "Host" => {
            let WithOptionalSpec::<HostSpec> { metadata, spec, .. } = yaml::read(text)?;
            Draft::Host(v1::HostDraft {
                resource: format!("tenants/{}/hosts/{}", of(&metadata), metadata.name),
                labels: metadata.labels,
                annotations: metadata.annotations,
                if_revision: metadata.revision,
                site: spec.site,
                zone: spec.zone,
            })
        }
        "Cluster" => {
            let WithOptionalSpec::<ClusterSpec> { metadata, spec, .. } = yaml::read(text)?;
            let ClusterSpec { environment, members } = spec;
            Draft::Cluster(v1::ClusterDraft {
                resource: format!("tenants/{}/clusters/{}", of(&metadata), metadata.name),
                labels: metadata.labels,
                annotations: metadata.annotations,
                if_revision: metadata.revision,
                spec: Some(v1::ClusterSpec { environment, members }),
            })
        }
        "Package" => {
            let WithSpec::<PackageSpec> { metadata, spec, .. } = yaml::read(text)?;
            let (tenant, version) = (of(&metadata), spec.version);
            let applications = spec.applications.into_iter().map(|it| application(it, text));
            Draft::Package(v1::PackageDraft {
                resource: format!("tenants/{tenant}/packages/{}/versions/{version}", metadata.name),
                labels: metadata.labels,
                annotations: metadata.annotations,
                if_revision: metadata.revision,
                applications: applications.collect(),
            })
        }
        "Deployment" => {
            let WithSpec::<DeploymentSpec> { metadata, spec, .. } = yaml::read(text)?;
            Draft::Deployment(v1::DeploymentDraft {
                resource: format!("tenants/{}/deployments/{}", of(&metadata), metadata.name),
                labels: metadata.labels,
                annotations: metadata.annotations,
                if_revision: metadata.revision,
                spec: Some(deployment(spec, text)?),
            })
        }
        "RoleBinding" => role_binding(text)?,
        _ => match ResourceKind::all_simple().find(|simple| simple.manifest_name() == kind) {
            Some(simple) => return super::simple::document(simple, text, of),
            None => return Err(unknown_kind(kind)),
        },
    };
    Ok(v1::Document { draft: Some(draft) })
}

fn unknown_kind(kind: &str) -> Failure {
    let kinds = "Tenant, Host, Cluster, Package, Deployment, RoleBinding";
    let simple = ResourceKind::all_simple().map(ResourceKind::manifest_name);
    let remedy = format!("write {kinds}, {}", simple.collect::<Vec<_>>().join(", "));
    let message = match kind {
        "" => "kind is missing".to_owned(),
        kind => format!("kind {kind:?} is unknown"),
    };
    Failure::usage(message, &remedy).at("kind")
}

fn role_binding(text: &str) -> Result<v1::document::Draft, Failure> {
    let WithSpec::<RoleSpec> { metadata, spec, .. } = yaml::read(text)?;
    let scope = spec.tenant.map(|tenant| format!("tenants/{tenant}/")).unwrap_or_default();
    Ok(v1::document::Draft::RoleBinding(v1::RoleBindingDraft {
        resource: format!("{scope}bindings/{}", metadata.name),
        role: spec.role.into(),
        more_roles: spec.more_roles.into_iter().map(Into::into).collect(),
    }))
}

fn volume(VolumeSpec { path, host_path, read_only }: VolumeSpec) -> v1::Volume {
    v1::Volume { path, host_path, read_only }
}

fn application(spec: ApplicationSpec, text: &str) -> v1::Application {
    let process = v1::Process {
        command: spec.command,
        args: spec.args,
        user: spec.user,
        working_dir: spec.working_dir,
        stop_signal: spec.stop_signal,
        files: spec.files,
        volumes: spec.volumes.into_iter().map(volume).collect(),
        devices: spec.devices,
        after: spec.after,
        namespace: spec.namespace,
        correct_drift: spec.correct_drift,
    };
    v1::Application {
        process: Some(process).filter(|process| *process != v1::Process::default()),
        name: spec.name,
        version: spec.version,
        driver: spec.driver.into(),
        num_partitions: spec.num_partitions,
        artifacts: BTreeMap::from([("main".to_owned(), spec.image)]),
        limits: Some(limits(&spec.limits)),
        on_disconnect: spec.on_disconnect.unwrap_or(v1::OnDisconnect::KeepRunning).into(),
        stop_grace_ms: spec.stop_grace.unwrap_or(DEFAULT_STOP_GRACE_MS),
        env: value::env(spec.env, text),
        zones: spec.zones,
        ports: serving::ports(spec.ports),
        startup_probe: spec.startup_probe.map(serving::probe),
        readiness_probe: spec.readiness_probe.map(serving::probe),
        liveness_probe: spec.liveness_probe.map(serving::probe),
        stateless: spec.stateless,
        every_host: spec.every_host,
    }
}

/// Default time for an application to stop.
const DEFAULT_STOP_GRACE_MS: u64 = 5_000;

pub(super) fn limits(spec: &LimitsSpec) -> v1::Resources {
    v1::Resources {
        cpu_millis: spec.cpu.unwrap_or(100),
        memory_bytes: spec.memory.unwrap_or(64 << 20),
    }
}

/// Parses a driver.
pub(super) fn driver(word: &str) -> Result<v1::DriverKind, Failure> {
    match word {
        "exec" => Ok(v1::DriverKind::Exec),
        "wasm" => Ok(v1::DriverKind::Wasm),
        "container" => Ok(v1::DriverKind::Container),
        // Resource files become a chart.
        "helm" | "manifests" => Ok(v1::DriverKind::Helm),
        _ => Err(bad("driver", "write exec, wasm, container, helm or manifests")),
    }
}

/// Parses a policy for lost contact.
pub(crate) fn on_disconnect(word: &str) -> Result<v1::OnDisconnect, Failure> {
    match word {
        "keep_running" => Ok(v1::OnDisconnect::KeepRunning),
        "stop" => Ok(v1::OnDisconnect::Stop),
        "replace" => Ok(v1::OnDisconnect::Replace),
        _ => Err(bad("onDisconnect", "write keep_running, stop or replace")),
    }
}

/// Parses a role.
pub(crate) fn role(word: &str) -> Result<v1::Role, Failure> {
    match word {
        "viewer" => Ok(v1::Role::Viewer),
        "operator" => Ok(v1::Role::Operator),
        "admin" => Ok(v1::Role::Admin),
        "secrets" => Ok(v1::Role::Secrets),
        "exec" => Ok(v1::Role::Exec),
        "release-manager" | "release_manager" => Ok(v1::Role::ReleaseManager),
        "validator" => Ok(v1::Role::Validator),
        _ => Err(bad("role", "write viewer, secrets, exec, release-manager, operator or admin")),
    }
}

fn bad(field: &str, why: &str) -> Failure {
    Failure::usage(format!("{field} is not valid"), why).at(field)
}
