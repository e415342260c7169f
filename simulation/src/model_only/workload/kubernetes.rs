//! Kubernetes: users install, upgrade and remove it, on one host at a time. The feature `operations` plans the steps.
//!
//! A host has the result at once, and brings its new facts with a new session, so that no report is left to repeat.

use super::features::{Feature, TENANT, apply_object, connected_hosts};
use crate::{model_only::simulation::ModelSimulation, names::name, rng::Rng};
use model::{
    Blob, Command, ContentManifest, ContentName, ContentValue, Digest, Host, HostAction, HostRun,
    HostRunState, InfrastructureCommand, InstalledKubernetes, KUBERNETES_REPOSITORY, ObjectKind,
    ObjectSpec, Operation, Repository, State, Timestamp,
};

pub(super) const FEATURE: Feature =
    Feature { name: "Kubernetes", found, request, work, ..Feature::EMPTY };

/// An upgrade from the first to the last skips a minor version.
const VERSIONS: [&str; 4] = ["v1.33.5", "v1.34.3", "v1.34.4", "v1.35.0"];
/// The only operation. Each request replaces it.
const OPERATION: &str = "kubernetes";

/// Stores the distributions. They share one manifest, because no simulated host reads it.
fn found() -> Vec<Command> {
    let Ok(repository) = Repository::new(KUBERNETES_REPOSITORY) else { return Vec::new() };
    let blob = Blob { digest: Digest([0x6b; 32]), size_bytes: 100 };
    let media_type = "application/vnd.oci.image.manifest.v1+json".to_owned();
    let manifest = ContentManifest { blob, media_type, uses: Vec::new(), subject: None };
    let mut items = vec![(
        ContentName::Manifest(blob.digest.into()),
        ContentValue::Manifest(Box::new(manifest)),
    )];
    items.extend(
        VERSIONS
            .map(|tag| (ContentName::Tag(tag.to_owned()), ContentValue::Tag(blob.digest.into()))),
    );
    vec![Command::PutContent { tenant: name(TENANT), repository, items }]
}

fn request(rng: &mut Rng, state: &State, _: Timestamp) -> Option<Command> {
    let (tenant, kind) = (name(TENANT), ObjectKind::Operation);
    let last = state.objects.get(&(tenant.clone(), kind, name(OPERATION)));
    let runs = |uid| state.runs_in(&tenant, uid, HostRunState::Running).next().is_some();
    if last.is_some_and(|row| runs(row.meta.uid)) {
        return None;
    }
    let own = connected_hosts(state).filter(|(of, _)| **of == tenant);
    let (with, without): (Vec<&Host>, Vec<&Host>) =
        own.map(|(_, host)| host).partition(|host| host.kubernetes().is_some());
    let hosts = if with.is_empty() || rng.permille(200) { without } else { with };
    let host = *rng.pick(&hosts)?;
    let mut operation = Operation {
        action: HostAction::InstallKubernetes,
        hosts: [host.meta.name.clone()].into(),
        selector: Default::default(),
        parallel: 1,
        repeat: false,
        now: rng.permille(800),
        soak_ms: Some(1_000_u64).into(),
        version: Default::default(),
        delete_data: Default::default(),
        config: Default::default(),
    };
    match host.kubernetes() {
        None => operation.version.0 = VERSIONS[rng.index(2)].parse().ok(),
        Some(installed) if rng.permille(400) => {
            operation.action = HostAction::RemoveKubernetes;
            operation.delete_data.insert(host.meta.name.clone(), installed.id);
        }
        Some(_) => {
            operation.action = HostAction::UpgradeKubernetes;
            operation.version.0 = VERSIONS[1 + rng.index(3)].parse().ok();
        }
    }
    if state.lacks_admins_choice(&tenant, &operation) {
        return found().pop();
    }
    let delete = last.map(|_| Command::DeleteObject { tenant, kind, name: name(OPERATION) });
    let create = apply_object(OPERATION, ObjectSpec::Operation(operation));
    Some(Command::Batch(delete.into_iter().chain([create]).collect()))
}

/// The Kubernetes of a machine after a run; an error if the agent skips it, as it may after a restore.
fn result(
    before: Option<&InstalledKubernetes>,
    (run, operation): (&HostRun, &Operation),
) -> Result<Option<InstalledKubernetes>, ()> {
    let version = operation.version.0.clone();
    let Some(before) = before else {
        let new = InstalledKubernetes { id: run.id.0.to_string(), version, claims: Vec::new() };
        return match run.action {
            HostAction::InstallKubernetes => Ok(Some(new)),
            HostAction::RemoveKubernetes => Ok(None),
            _ => Err(()),
        };
    };
    let fits = match (&before.version, &version) {
        (Some(own), Some(next)) if run.action == HostAction::UpgradeKubernetes => {
            own.obstacle_to(next).is_none()
        }
        (_, Some(_)) => before.version == version,
        (_, None) => operation.delete_data.values().any(|id| *id == before.id),
    };
    let after = version.is_some().then(|| InstalledKubernetes { version, ..before.clone() });
    fits.then_some(after).ok_or(())
}

/// Carries out the host's run, and then reports its end.
fn work(world: &mut ModelSimulation, node: usize, host: usize) {
    let (tenant, named) = world.hosts[host].at.clone();
    let state = &world.nodes[node].state;
    let run = state.host(&tenant, &named).and_then(Host::present_run);
    let Some(run) = run.filter(|run| run.action.is_of_kubernetes()) else { return };
    let Some(ObjectSpec::Operation(operation)) =
        state.object(&tenant, ObjectKind::Operation, &run.operation)
    else {
        return;
    };
    // The session repeats the report once the host has soaked.
    let now = state.time_at(world.nodes[node].wall(world.now));
    let is_soaking = run.watched().is_some() && state.soaked_run(&tenant, &named, now).is_none();
    let (after, run) = (result(world.hosts[host].kubernetes.as_ref(), (run, operation)), run.id);
    let state = match after {
        Ok(after) if after != world.hosts[host].kubernetes => {
            if after.is_none() {
                world.remove_claims(host);
            }
            world.hosts[host].kubernetes = after;
            return world.hang_up(host, 200);
        }
        Ok(_) if is_soaking => return,
        Ok(_) => HostRunState::Succeeded,
        Err(()) => HostRunState::Skipped,
    };
    let text = String::new();
    let report = InfrastructureCommand::Report { tenant, host: named, run, state, text };
    world.report_as_agent(node, host, Command::Infrastructure(Box::new(report)));
}
