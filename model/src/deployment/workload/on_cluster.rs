//! Workloads with the changes for one cluster.

use crate::{
    Cluster, Deployment, Name, Revision, State, Value, Workload, catalog::sidecar::override_of,
    deployment::settings::ProfileSelection, state::index::DeploymentClusterKey,
};

/// The variable whose change restarts the jobs of one cluster. Agents do not pass it on.
pub const RESTARTS_HERE: &str = "MUSTER_RESTARTS_HERE";

/// The workloads of a spec on one cluster.
pub(crate) fn on_one_cluster(
    state: &State,
    (tenant, deployment, cluster): &DeploymentClusterKey,
    (row, revision): (&Deployment, Revision),
) -> Vec<(Name, Workload)> {
    let (here, spec) = (state.cluster(tenant, cluster), row.spec_at(revision).1);
    let all = state.workloads_of(tenant, deployment, revision);
    all.filter(|((.., application), workload)| {
        here.is_none_or(|here| spec.runs_on(workload.process.lead(application), here))
    })
    .map(|((.., application), workload)| {
        let changed =
            here.and_then(|here| overridden(state, (tenant, row), here, application, workload));
        let workload = changed.unwrap_or_else(|| Workload::clone(workload));
        (application.clone(), Workload { spec_revision: Revision::default(), ..workload })
    })
    .collect()
}

/// The workload with the changes for a cluster; `None` if there are none.
pub(crate) fn overridden(
    state: &State,
    (tenant, row): (&Name, &Deployment),
    cluster: &Cluster,
    application: &Name,
    workload: &Workload,
) -> Option<Workload> {
    let spec = row.spec_at(workload.spec_revision).1;
    let package = state.package_of(tenant, spec);
    let entries = state.entries_on((tenant, row), workload.spec_revision, cluster);
    let chooses =
        entries.iter().any(|entry| entry.profile.is_some() || !entry.parameters.is_empty());
    let mut changed = package.filter(|_| chooses).and_then(|package| {
        let own = package.applications.iter().find(|own| own.name == *application)?;
        let own = ProfileSelection::new(package, spec, entries.iter().copied()).configured(own);
        let mut own = super::workload(package, &own, spec);
        own.spec_revision = workload.spec_revision;
        own.choose_user(workload.process.user.is_empty());
        Some(own)
    });
    let lead = workload.process.lead(application);
    for change in
        entries.iter().filter_map(|entry| override_of(&entry.overrides, application, lead))
    {
        let workload = changed.get_or_insert_with(|| workload.clone());
        workload.env.extend(change.env.clone());
        workload.limits = change.limits.unwrap_or(workload.limits);
        change.process.apply(workload.driver, &mut workload.process);
    }
    if let Some(workload) = &mut changed {
        state.add_secret_types((tenant, spec, &entries[..]), application, workload);
    }
    let here = |application| spec.restarts_in(cluster.meta.name.as_str(), application);
    let restarts = here("*").saturating_add(here(application.as_str()));
    if restarts > 0 {
        let env = &mut changed.get_or_insert_with(|| workload.clone()).env;
        env.insert(RESTARTS_HERE.into(), Value::Literal(restarts.to_string()));
    }
    changed
}
