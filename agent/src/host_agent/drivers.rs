//! Opens the drivers of a host, and makes the claims of its charts volumes.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use identity::RotatingCertificate;

use crate::backups::DiskBackups;
use crate::config::AgentConfig;
use crate::credentials::enrol::tenant_and_host;
use crate::driver::Driver;
use crate::drivers::guarded::GuardedConfig;
use crate::drivers::helm::{HelmDriver, Kubernetes, PullSecrets};
use crate::machine::HostKubernetes;
use crate::rehearsals::Scratch;
use crate::run::RunError;

pub(super) fn pull_secrets(
    config: &AgentConfig,
    cluster: &Kubernetes,
    certificate: &RotatingCertificate,
) -> Arc<PullSecrets> {
    let registries = config.kubernetes.iter().flat_map(|kubernetes| kubernetes.registries.clone());
    Arc::new(PullSecrets::new(cluster.clone(), registries.collect(), certificate.clone()))
}

pub(super) fn guards(config: &AgentConfig) -> GuardedConfig {
    let (limits, containers) = (config.guards, config.containers.clone());
    let executables = config.executables.clone();
    GuardedConfig { limits, containers, executables, ..GuardedConfig::new(config.data.clone()) }
}

/// The folder for rehearsals, if the agent has guards.
pub(super) fn scratch(config: &AgentConfig, live: &DiskBackups) -> Option<Arc<Scratch>> {
    config.kubernetes.is_none().then(|| Arc::new(Scratch::new(guards(config), live.clone())))
}

/// The driver of an agent that serves only a cluster, with its volumes.
pub(super) async fn of_cluster(
    config: &AgentConfig,
    cluster: Kubernetes,
    secrets: Arc<PullSecrets>,
    certificate: &RotatingCertificate,
) -> Result<(Arc<dyn Driver>, DiskBackups), RunError> {
    let (tenant, host) = tenant_and_host(&certificate.current(), config)?;
    let mut charts = HelmDriver::open(&config.data, cluster, secrets).await?;
    let backups = DiskBackups::without_guards(&config.data);
    charts.use_volumes(backups.store.clone(), tenant, host, Arc::new(AtomicBool::new(true)));
    Ok((Arc::new(charts), backups))
}

/// Adds charts to the driver of a host that may have its own Kubernetes.
pub(super) fn with_charts(
    config: &AgentConfig,
    guards: Arc<dyn Driver>,
    backups: &DiskBackups,
    certificate: &RotatingCertificate,
) -> Result<(Arc<dyn Driver>, Option<HostKubernetes>), RunError> {
    let Some(local) = HostKubernetes::of(config) else { return Ok((guards, None)) };
    let names = tenant_and_host(&certificate.current(), config)?;
    Ok((local.driver(guards, certificate.clone(), backups.store.clone(), names)?, Some(local)))
}
