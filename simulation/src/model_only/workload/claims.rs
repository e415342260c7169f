//! Claims: users deploy a chart where hosts have Kubernetes, and those hosts report its claims, and at times lose one.
//!
//! A claim is a copy on the host's disk, so it outlasts its release, and is deleted, backed up and restored like a volume.

use super::{
    features::{Feature, TENANT, connected_hosts},
    package_of,
};
use crate::{
    model_only::simulation::ModelSimulation,
    names::{draft, name},
    rng::Rng,
};
use model::{
    ClaimFacts, ClaimObstacle, Command, DeploymentSpec, DriverKind, JobKey, Name, OnDisconnect,
    State, Targets, Timestamp, VolumeCommand, VolumeId, VolumeKey, Workload,
};
use std::collections::BTreeSet;

pub(super) const FEATURE: Feature =
    Feature { name: "claims", found, request, work, ..Feature::EMPTY };

/// The deployment of the chart.
pub(super) const CHART: &str = "chart";
const PACKAGE: u64 = 5;

fn found() -> Vec<Command> {
    let mut commands: Vec<Command> =
        (1..=2).flat_map(|version| package_of(TENANT, PACKAGE, version)).collect();
    for command in &mut commands {
        let application = match command {
            Command::RegisterImage { application, .. } => &mut **application,
            Command::ApplyPackage { applications, .. } => &mut applications[0],
            _ => continue,
        };
        (application.driver, application.num_partitions) = (DriverKind::Helm, 1);
        application.on_disconnect = OnDisconnect::KeepRunning;
        // With equal limits, no update has to leave its host for lack of room.
        application.limits.cpu_millis = 50;
    }
    commands
}

/// Deploys or deletes the chart. Without a cluster for it, asks for Kubernetes first.
fn request(rng: &mut Rng, state: &State, now: Timestamp) -> Option<Command> {
    let (tenant, deployment) = (name(TENANT), name(CHART));
    let clusters: BTreeSet<Name> = connected_hosts(state)
        .filter(|(_, host)| host.kubernetes().is_some())
        .filter_map(|(of, host)| state.cluster_of(of, &host.meta.name).cloned())
        .collect();
    if clusters.is_empty() {
        return (super::kubernetes::FEATURE.request)(rng, state, now);
    }
    if state.deployment(&tenant, &deployment).is_some() && rng.permille(250) {
        return Some(Command::DeleteDeployment { tenant, deployment, force: false });
    }
    let (package, version) = (format!("package-{PACKAGE}"), format!("{}.0.0", rng.range(1, 2)));
    let spec = DeploymentSpec::new(name(&package), version, Targets::Clusters(clusters));
    Some(Command::ApplyDeployment { tenant, draft: draft(CHART), spec: Box::new(spec) })
}

/// Reports the host's claims, or lets one vanish.
fn work(world: &mut ModelSimulation, node: usize, host: usize) {
    let ((tenant, own), state) = (world.hosts[host].at.clone(), &world.nodes[node].state);
    if state.owes_data(&tenant, &own) {
        return;
    }
    let claims = world.unreported_claims(state, host);
    let present: Vec<VolumeKey> = world.claims_on(host).map(|(key, _)| key.clone()).collect();
    let may_lose = world.settings.faults.jobs && !world.healing && !present.is_empty();
    let report = if !claims.is_empty() {
        VolumeCommand::ReportClaims { tenant, host: own, claims, released: Vec::new() }
    } else if may_lose && world.rng.permille(60) {
        let key = present[world.rng.index(present.len())].clone();
        world.trace.line(world.now, || format!("host {host} loses {key}"));
        world.disks.remove(&key);
        VolumeCommand::ReportMissing { tenant, host: own, missing: vec![key] }
    } else {
        return;
    };
    world.report_as_agent(node, host, Command::Volume(Box::new(report)));
}

impl ModelSimulation {
    /// Gives a chart that has just started its claims. Version 2 binds `late`, and no longer uses `old`.
    pub(crate) fn create_claims(&mut self, host: usize, job: &JobKey, workload: &Workload) {
        if workload.driver != DriverKind::Helm || self.hosts[host].kubernetes.is_none() {
            return;
        }
        let (plain, is_second) = (ClaimFacts::default(), workload.version.starts_with('2'));
        for (claim, facts) in [
            ("data", plain),
            (
                "late",
                ClaimFacts { obstacle: (!is_second).then_some(ClaimObstacle::Unbound), ..plain },
            ),
            ("old", ClaimFacts { is_unused: is_second, ..plain }),
            ("nfs", ClaimFacts { obstacle: Some(ClaimObstacle::NotAFolder), ..plain }),
        ] {
            let key =
                VolumeKey::of(job, VolumeId::of_claim(job, CHART, claim), &self.hosts[host].at.1);
            // A bound claim stays bound.
            if facts.has_data() || !self.disks.contains_key(&key) {
                self.disks.entry(key).or_default().claim = facts;
            }
        }
    }

    /// Follows the removal of a host's Kubernetes.
    pub(super) fn remove_claims(&mut self, host: usize) {
        let own = &self.hosts[host].at.1;
        self.disks.retain(|key, _| key.host != *own || key.id.claim().is_none());
    }

    fn claims_on(&self, host: usize) -> impl Iterator<Item = (&VolumeKey, ClaimFacts)> {
        let own = &self.hosts[host].at.1;
        let all = self.disks.iter().map(|(key, copy)| (key, copy.claim));
        all.filter(move |(key, _)| key.host == *own && key.id.claim().is_some())
    }

    /// The claims of a host that the state lacks, or has with other facts.
    pub(crate) fn unreported_claims(
        &self,
        state: &State,
        host: usize,
    ) -> Vec<(VolumeKey, ClaimFacts)> {
        let news = self.claims_on(host).filter(|(key, facts)| state.is_news_of_claim(key, *facts));
        news.map(|(key, facts)| (key.clone(), facts)).collect()
    }
}
