//! Finds the changes that take its last host from a cluster with running jobs. The CLI makes them only with consent.

use api::v1;
use model::{Host, HostState, Key, Name, State};
use node_fleet::counted;
use std::collections::BTreeSet;

/// Most deployments that the warning names.
const NAMED_MAX: usize = 5;

/// The members of a cluster that may have jobs.
fn members<'a>(state: &'a State, tenant: &Name, cluster: &Name) -> Vec<&'a Name> {
    let names = state.cluster(tenant, cluster).into_iter().flat_map(|row| &row.spec.members);
    let rows = names.filter_map(|name| state.host(tenant, name));
    let rows = rows.filter(|row| row.meta.deletion.is_none() && row.state != HostState::Untrusted);
    rows.map(|row| &row.meta.name).collect()
}

/// The warning for a cluster that is left without a host. With `force`, hosts out of contact are known to be gone.
fn of_stop(state: &State, tenant: &Name, cluster: &Name, force: bool) -> Option<v1::Warning> {
    let may_run = |row: &Host| {
        row.state != HostState::Untrusted && !row.declared_lost && (row.is_connected() || !force)
    };
    let running = state.jobs_in(tenant, cluster).filter(|(_, job)| {
        let mut ordered = job.placements.iter().filter(|copy| copy.scheduled.active);
        ordered.any(|copy| state.host(tenant, &copy.host).is_some_and(may_run))
    });
    let owners: Vec<&str> = running.map(|(key, _)| key.deployment.as_str()).collect();
    let names = Vec::from_iter(BTreeSet::from_iter(owners.iter().copied()));
    let more = if names.len() > NAMED_MAX { ", ..." } else { "" };
    (!owners.is_empty()).then(|| v1::Warning {
        resource: format!("tenants/{tenant}/clusters/{cluster}"),
        code: "STOPS_CLUSTER".to_owned(),
        message: format!(
            "this leaves cluster {cluster} without a host and stops {} of {}{more}",
            counted(owners.len(), "job"),
            names[..names.len().min(NAMED_MAX)].join(", ")
        ),
    })
}

pub(crate) fn of_deletion(state: &State, request: &v1::DeleteRequest) -> Option<v1::Warning> {
    let Ok(Key::Host(tenant, host)) = api::resource::parse("resource", &request.resource) else {
        return None;
    };
    let cluster = state.cluster_of(&tenant, &host)?;
    let is_last = members(state, &tenant, cluster) == [&host];
    is_last.then(|| of_stop(state, &tenant, cluster, request.force))?
}

pub(super) fn of_members(
    before: &State,
    after: &State,
    tenant: &Name,
    cluster: &Name,
) -> Option<v1::Warning> {
    let has_host = |state: &State| !members(state, tenant, cluster).is_empty();
    (has_host(before) && !has_host(after)).then(|| of_stop(before, tenant, cluster, false))?
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{ClusterSpec, Command};
    use node_core::testing::{draft, host, name};
    use node_fleet::testing::Fleet;

    const STOPS: &str = "this leaves cluster c01 without a host and stops 1 job of shop";

    fn deletion(fleet: &Fleet, force: bool) -> Option<String> {
        let resource = "tenants/acme/hosts/h01".to_owned();
        let request = v1::DeleteRequest { resource, force, ..Default::default() };
        of_deletion(&fleet.state, &request).map(|warning| warning.message)
    }

    fn set_members(fleet: &mut Fleet, hosts: &[&str]) -> Option<String> {
        let (before, mut draft) = (fleet.state.clone(), draft("c01"));
        draft.labels.insert("kind".to_owned(), "shop".to_owned());
        let spec = ClusterSpec::of(hosts.iter().copied().map(name).collect());
        fleet.user(Command::ApplyCluster { tenant: name("acme"), draft, spec });
        let warning = of_members(&before, &fleet.state, &fleet.tenant, &name("c01"));
        warning.map(|warning| warning.message)
    }

    #[test]
    fn only_the_last_host_of_a_cluster_with_jobs_needs_consent() {
        let mut idle = Fleet::connected();
        assert_eq!((deletion(&idle, false), set_members(&mut idle, &[])), (None, None));

        let mut fleet = Fleet::running();
        assert_eq!(deletion(&fleet, true).as_deref(), Some(STOPS));
        fleet.user(host("acme", "spare"));
        assert_eq!(set_members(&mut fleet, &["h01", "spare"]), None);
        assert_eq!(deletion(&fleet, false), None);
        assert_eq!(set_members(&mut fleet, &["spare"]), None);
        assert_eq!(set_members(&mut fleet, &[]).as_deref(), Some(STOPS));
        assert_eq!(set_members(&mut fleet, &[]), None, "a repeated command stops nothing");
    }

    #[test]
    fn a_host_out_of_contact_runs_its_jobs_until_somebody_gives_it_up() {
        let mut fleet = Fleet::running();
        fleet.lose("h01", 0);
        assert_eq!(deletion(&fleet, false).as_deref(), Some(STOPS));
        assert_eq!(deletion(&fleet, true), None);
        let (tenant, host) = (name("acme"), name("h01"));
        fleet.user(Command::DeclareHostLost { tenant, host, lost: true });
        assert_eq!(deletion(&fleet, false), None);
    }
}
