//! Finds the changes that take its last host from a cluster with running jobs.

use api::v1;
use manifest::deploy::{listed, loss};
use model::{Host, HostState, Name, State};
use node_fleet::counted;
use std::collections::BTreeSet;

/// The members of a cluster that may have jobs.
fn members<'a>(state: &'a State, tenant: &Name, cluster: &Name) -> Vec<&'a Name> {
    let names = state.cluster(tenant, cluster).into_iter().flat_map(|row| &row.spec.members);
    let rows = names.filter_map(|name| state.host(tenant, name));
    let rows = rows.filter(|row| row.meta.deletion.is_none() && row.state != HostState::Untrusted);
    rows.map(|row| &row.meta.name).collect()
}

/// The loss of a cluster that is left without a host. With `force`, hosts out of contact are known to be gone.
fn of_stop(state: &State, tenant: &Name, cluster: &Name, force: bool) -> Option<v1::DeployLoss> {
    let may_run = |row: &Host| {
        row.state != HostState::Untrusted && !row.declared_lost && (row.is_connected() || !force)
    };
    let running = state.jobs_in(tenant, cluster).filter(|(_, job)| {
        let mut ordered = job.placements.iter().filter(|copy| copy.scheduled.active);
        ordered.any(|copy| state.host(tenant, &copy.host).is_some_and(may_run))
    });
    let owners: Vec<&str> = running.map(|(key, _)| key.deployment.as_str()).collect();
    let names =
        BTreeSet::from_iter(owners.iter().copied()).into_iter().map(str::to_owned).collect();
    loss(v1::LossKind::LastHost, names, |names| {
        let jobs = counted(owners.len(), "job");
        format!("the last host of cluster {cluster}, which stops {jobs} of {}", listed(names))
    })
}

pub(super) fn of_deletion(
    state: &State,
    tenant: &Name,
    host: &Name,
    force: bool,
) -> Option<v1::DeployLoss> {
    let cluster = state.cluster_of(tenant, host)?;
    let is_last = members(state, tenant, cluster) == [host];
    is_last.then(|| of_stop(state, tenant, cluster, force))?
}

pub(super) fn of_members(
    before: &State,
    after: &State,
    tenant: &Name,
    cluster: &Name,
) -> Option<v1::DeployLoss> {
    let has_host = |state: &State| !members(state, tenant, cluster).is_empty();
    (has_host(before) && !has_host(after)).then(|| of_stop(before, tenant, cluster, false))?
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{ClusterSpec, Command};
    use node_core::testing::{draft, host, name};
    use node_fleet::testing::Fleet;

    const STOPS: &str = "the last host of cluster c01, which stops 1 job of shop";

    fn deletion(fleet: &Fleet, force: bool) -> Option<String> {
        of_deletion(&fleet.state, &fleet.tenant, &name("h01"), force).map(|loss| loss.text)
    }

    fn set_members(fleet: &mut Fleet, hosts: &[&str]) -> Option<String> {
        let (before, mut draft) = (fleet.state.clone(), draft("c01"));
        draft.labels.insert("kind".to_owned(), "shop".to_owned());
        let spec = ClusterSpec::of(hosts.iter().copied().map(name).collect());
        fleet.user(Command::ApplyCluster { tenant: name("acme"), draft, spec });
        of_members(&before, &fleet.state, &fleet.tenant, &name("c01")).map(|loss| loss.text)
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
