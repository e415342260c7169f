//! Says what a deletion or another change does to Helm releases.

use api::v1;
use model::{Command, DriverKind, Job, JobKey, Key, ObjectKind, ObjectSpec, State};
use std::collections::BTreeSet;

/// Most releases that a warning names.
const NAMED_MAX: usize = 20;

type Jobs<'a> = Vec<(&'a JobKey, &'a Job)>;

fn charts<'a>(jobs: impl Iterator<Item = (&'a JobKey, &'a Job)>) -> Jobs<'a> {
    jobs.filter(|(_, job)| job.workload.driver == DriverKind::Helm && !job.placements.is_empty())
        .collect()
}

fn named(jobs: &Jobs<'_>) -> String {
    let releases = jobs.iter().map(|(key, job)| {
        job.workload.process.release_of(key.deployment.as_str(), key.application.as_str())
    });
    let releases: BTreeSet<_> = releases.collect();
    let mut names: Vec<_> = releases
        .iter()
        .take(NAMED_MAX)
        .map(|(name, namespace)| format!("{namespace}/{name}"))
        .collect();
    names.extend(
        (releases.len() > NAMED_MAX).then(|| format!("{} more", releases.len() - NAMED_MAX)),
    );
    match names.len() {
        0 => "all Helm releases".to_owned(),
        1 => format!("the Helm release {}", names.concat()),
        _ => format!("the Helm releases {}", names.join(", ")),
    }
}

fn warning(resource: &str, code: &str, message: String) -> v1::Warning {
    v1::Warning { resource: resource.to_owned(), code: code.to_owned(), message }
}

/// The warning that the releases of jobs are uninstalled. `more` ends its sentence.
fn uninstalls(
    state: &State,
    resource: &str,
    jobs: &Jobs<'_>,
    deletes_claims: bool,
    more: &str,
) -> Option<v1::Warning> {
    let has_outdated_agent = |(key, job): &(&JobKey, &Job)| {
        let mut hosts =
            job.placements.iter().filter_map(|copy| state.host(&key.tenant, &copy.host));
        hosts.any(model::Host::has_outdated_agent)
    };
    let releases = named(jobs);
    let (code, message) = if deletes_claims {
        let how = "permanently, but not the files of Retain or host-path volumes";
        ("DELETES_CLAIMS", format!("this deletes the volume claims of {releases} {how}"))
    } else if jobs.iter().any(has_outdated_agent) {
        let claims = "an outdated agent may delete volume claims too, unless you first run `muster host upgrade`";
        ("DELETES_CLAIMS", format!("this uninstalls {releases}, and {claims}"))
    } else {
        ("UNINSTALLS", format!("this uninstalls {releases}; volume claims stay{more}"))
    };
    (!jobs.is_empty()).then(|| warning(resource, code, message))
}

pub(crate) fn of_deletion(state: &State, request: &v1::DeleteRequest) -> Option<v1::Warning> {
    let resource = &request.resource;
    let (jobs, deletes_claims, more) = match api::resource::parse("resource", resource).ok()? {
        Key::Cluster(tenant, cluster) => {
            let deletion =
                state.cluster(&tenant, &cluster).and_then(|row| row.meta.deletion.as_ref());
            let jobs = charts(state.jobs_in(&tenant, &cluster));
            if request.keep_releases || deletion.is_some_and(|deletion| *deletion.keep_releases) {
                // Also without jobs, because this confirms that the node knows the option.
                return Some(warning(
                    resource,
                    "KEEPS_RELEASES",
                    format!("this leaves {} installed", named(&jobs)),
                ));
            }
            (jobs, false, ", and --keep-releases leaves all")
        }
        Key::Host(tenant, host) => {
            let jobs = charts(state.jobs_on(&tenant, &host));
            if state.host(&tenant, &host).is_some_and(|row| row.kubernetes().is_some()) {
                let stays = "Kubernetes stays on the machine, unless you first run `muster kubernetes remove`";
                return uninstalls(state, resource, &jobs, false, &format!(", and {stays}"))
                    .or_else(|| Some(warning(resource, "KEEPS_KUBERNETES", stays.to_owned())));
            }
            (jobs, false, "")
        }
        Key::Deployment(tenant, name) => {
            (charts(state.jobs_of(&tenant, &name)), request.volumes, ", unless --volumes is given")
        }
        Key::Tenant(tenant) => (
            charts(
                state
                    .deployments_of(&tenant)
                    .flat_map(|row| state.jobs_of(&tenant, &row.meta.name)),
            ),
            true,
            "",
        ),
        _ => return None,
    };
    uninstalls(state, resource, &jobs, deletes_claims, more)
}

/// The data that a new operation deletes with the Kubernetes of its hosts, one warning for each.
pub(crate) fn of_removal(before: &State, command: &Command) -> Vec<v1::Warning> {
    let Command::ApplyObject { tenant, draft, spec } = command else { return Vec::new() };
    let ObjectSpec::Operation(operation) = &**spec else { return Vec::new() };
    if before.object(tenant, ObjectKind::Operation, &draft.name).is_some() {
        return Vec::new();
    }
    let resource = format!("tenants/{tenant}/operations/{}", draft.name);
    let hosts = operation.delete_data.keys().filter_map(|host| before.host(tenant, host));
    hosts
        .map(|host| warning(&resource, "DELETES_KUBERNETES", before.kubernetes_loss(tenant, host)))
        .collect()
}

/// The warning about charts that lose their host, their cluster or their place in the package.
pub(crate) fn of_change(before: &State, after: &State, command: &Command) -> Option<v1::Warning> {
    let (resource, mut jobs) = match command {
        Command::ApplyCluster { tenant, draft, .. } => (
            format!("tenants/{tenant}/clusters/{}", draft.name),
            charts(before.jobs_in(tenant, &draft.name)),
        ),
        Command::ApplyDeployment { tenant, draft, .. } => (
            format!("tenants/{tenant}/deployments/{}", draft.name),
            charts(before.jobs_of(tenant, &draft.name)),
        ),
        _ => return None,
    };
    let stays = |state: &State, key: &JobKey, job: &Job| {
        let part = state.deployment_clusters.get(&(
            key.tenant.clone(),
            key.deployment.clone(),
            key.cluster.clone(),
        ));
        let package = state
            .deployment(&key.tenant, &key.deployment)
            .and_then(|row| state.packages.get(&row.spec.release(&key.tenant).package()));
        let rows = state
            .deployment(&key.tenant, &key.deployment)
            .zip(state.cluster(&key.tenant, &key.cluster));
        part.is_some_and(|part| part.targeted)
            && rows.is_some_and(|(row, cluster)| row.spec.runs_on(&key.application, cluster))
            && package.is_some_and(|package| {
                package.applications.iter().any(|application| application.name == key.application)
            })
            && job
                .placements
                .iter()
                .all(|copy| state.cluster_of(&key.tenant, &copy.host) == Some(&key.cluster))
    };
    jobs.retain(|(key, job)| stays(before, key, job) && !stays(after, key, job));
    uninstalls(before, &resource, &jobs, false, "")
}
