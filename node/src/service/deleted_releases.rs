//! Says what a deletion does to Helm releases.

use api::v1;
use model::{DriverKind, Job, JobKey, Key, State};
use std::collections::BTreeSet;

/// Most releases that a warning names.
const NAMED_MAX: usize = 20;

fn named<'a>(jobs: impl Iterator<Item = (&'a JobKey, &'a Job)>) -> Option<String> {
    let charts = jobs
        .filter(|(_, job)| job.workload.driver == DriverKind::Helm && !job.placements.is_empty());
    let releases = charts.map(|(key, job)| {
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
    let noun = if releases.len() == 1 { "release" } else { "releases" };
    (!releases.is_empty()).then(|| format!("the Helm {noun} {}", names.join(", ")))
}

pub(super) fn warnings(state: &State, request: &v1::DeleteRequest) -> Vec<v1::Warning> {
    let claims = |releases| {
        ("DELETES_CLAIMS", format!("this deletes the volume claims of {releases} for good"))
    };
    let uninstalls = |releases, more| {
        ("UNINSTALLS", format!("this uninstalls {releases}; volume claims stay{more}"))
    };
    let warning = match api::resource::parse("resource", &request.resource) {
        Ok(Key::Cluster(tenant, cluster)) => {
            let deletion =
                state.cluster(&tenant, &cluster).and_then(|row| row.meta.deletion.as_ref());
            let releases = named(state.jobs_in(&tenant, &cluster));
            match request.keep_releases || deletion.is_some_and(|it| *it.keep_releases) {
                // Always, because this confirms that the node knows the option.
                true => Some((
                    "KEEPS_RELEASES",
                    format!(
                        "this leaves {} installed",
                        releases.as_deref().unwrap_or("all Helm releases")
                    ),
                )),
                false => releases.map(|it| uninstalls(it, ", and --keep-releases leaves all")),
            }
        }
        Ok(Key::Host(tenant, host)) => {
            named(state.jobs_on(&tenant, &host)).map(|it| uninstalls(it, ""))
        }
        Ok(Key::Deployment(tenant, name)) => named(state.jobs_of(&tenant, &name)).map(|it| {
            if request.volumes { claims(it) } else { uninstalls(it, ", unless --volumes is given") }
        }),
        Ok(Key::Tenant(tenant)) => named(
            state.deployments_of(&tenant).flat_map(|row| state.jobs_of(&tenant, &row.meta.name)),
        )
        .map(claims),
        _ => None,
    };
    let warning = warning.map(|(code, message)| v1::Warning {
        resource: request.resource.clone(),
        code: code.to_owned(),
        message,
    });
    warning.into_iter().collect()
}
