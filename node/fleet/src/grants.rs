//! Warnings about the settings that a deployment needs and its hosts lack.

use crate::labels::with_providers;
use api::v1;
use model::{
    Command, Deployment, Grant, Host, Name, ReplicaMode, State, Workload, limits::HOST_PATHS_MAX,
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

/// Most warnings about one deployment. Each is about the hosts that lack the same.
const WARNINGS_MAX: usize = 5;
/// Most hosts that a warning names.
const HOSTS_SHOWN: usize = 3;

/// Most clusters from which a problem takes the missing permissions.
const CLUSTERS_READ: usize = 10;
const CAUTION: &str =
    "with this, any deployment can take over the host, even if this one only reads.";

type Grants = BTreeSet<Grant>;

/// The warnings in the state after these commands. Only the clusters of their deployments are read.
pub fn warnings(state: &State, commands: &[Command]) -> Vec<v1::Warning> {
    let mut deployments = BTreeMap::new();
    for command in commands {
        if let Command::ApplyDeployment { tenant, draft, .. } = command {
            let rows = with_providers(state, tenant, &draft.name);
            deployments.extend(rows.into_iter().map(|row| ((tenant, &row.meta.name), row)));
        }
    }
    let of_one = |((tenant, name), row)| {
        messages(state, tenant, row).into_iter().map(move |message| v1::Warning {
            resource: format!("tenants/{tenant}/deployments/{name}"),
            code: "HOST_SETTINGS".to_owned(),
            message,
        })
    };
    deployments.into_iter().flat_map(of_one).collect()
}

fn messages(state: &State, tenant: &Name, row: &Deployment) -> Vec<String> {
    let name = &row.meta.name;
    let workloads = state.workloads_of(tenant, name, row.workload_revision);
    let mut needed: Grants = workloads.flat_map(|(_, workload)| workload.grants()).collect();
    if needed.is_empty() && row.spec.on_clusters.is_empty() {
        return Vec::new();
    }
    let (mut by_host, mut has_hosts) = (BTreeMap::new(), false);
    for (at, _) in state.deployment_clusters_of(tenant, name).filter(|(_, part)| part.targeted) {
        let hosts = hosts_in(state, tenant, &at.2);
        has_hosts |= !hosts.is_empty();
        add_cluster(state, (at, row), &hosts, &mut by_host);
    }
    needed = fewest(&needed);
    if !has_hosts && !needed.is_empty() {
        let subject = format!("the hosts of deployment {name} will need");
        return vec![message(&subject, &needed, Remedies { new: true, ..Remedies::default() })];
    }
    let remedies = |hosts: &[&Name], new| {
        let is_managed = |host: &&Name| state.host(tenant, host).is_some_and(Host::is_managed);
        let deployment = hosts.iter().any(is_managed).then_some(name);
        Remedies { deployment, locked: !hosts.iter().all(is_managed), new }
    };
    let mut by_grants = BTreeMap::<Grants, Vec<&Name>>::new();
    by_host
        .into_iter()
        .for_each(|(host, missing)| by_grants.entry(missing).or_default().push(host));
    let mut all = Vec::from_iter(by_grants);
    all.sort_by_key(|(_, hosts)| Reverse(hosts.len()));
    // The last warning then serves all remaining hosts, and may have more than one of them lacks.
    let rest = all.split_off(if all.len() > WARNINGS_MAX { WARNINGS_MAX - 1 } else { all.len() });
    let exact = all.iter().map(|(missing, hosts)| {
        let verb = if hosts.len() == 1 { "lacks" } else { "lack" };
        let missing = fewest(missing);
        message(
            &format!("for deployment {name}, {} {verb}", named(hosts)),
            &missing,
            remedies(hosts, missing == needed),
        )
    });
    let others = (!rest.is_empty()).then(|| {
        let hosts = Vec::from_iter(rest.iter().flat_map(|(_, hosts)| hosts).copied());
        let missing = rest.iter().flat_map(|(missing, _)| missing).cloned().collect();
        message(
            &format!("for deployment {name}, {} lack some of", named(&hosts)),
            &fewest(&missing),
            remedies(&hosts, false),
        )
    });
    exact.chain(others).collect()
}

fn hosts_in<'a>(state: &'a State, tenant: &Name, cluster: &Name) -> Vec<&'a Host> {
    let names = state.cluster(tenant, cluster).into_iter().flat_map(|row| &row.spec.members);
    names.filter_map(|host| state.host(tenant, host)).collect()
}

/// The permissions that managed hosts of these clusters lack for a deployment, and the command that gives them.
pub(crate) fn missing_on(
    state: &State,
    tenant: &Name,
    row: &Deployment,
    clusters: &BTreeSet<&Name>,
) -> Option<(v1::MissingPermissions, String)> {
    let (name, mut by_host) = (&row.meta.name, BTreeMap::new());
    for cluster in clusters.iter().take(CLUSTERS_READ) {
        let at = (tenant.clone(), name.clone(), (*cluster).clone());
        add_cluster(state, (&at, row), &hosts_in(state, tenant, cluster), &mut by_host);
    }
    by_host.retain(|host, _| state.host(tenant, host).is_some_and(Host::is_managed));
    let missing = fewest(&by_host.into_values().flatten().collect());
    let words = shell_words(&missing).filter(|words| !words.is_empty())?;
    let caution = missing.iter().any(gives_host).then(|| format!("Caution: {CAUTION}"));
    let permissions = v1::MissingPermissions {
        allow: missing.iter().map(Grant::to_string).collect(),
        caution: caution.unwrap_or_default(),
    };
    Some((permissions, format!("muster host allow {words} --deployment {name}")))
}

/// Notes what keeps the applications from the hosts of one cluster.
fn add_cluster<'a>(
    state: &State,
    (at, row): (&(Name, Name, Name), &Deployment),
    hosts: &[&'a Host],
    by_host: &mut BTreeMap<&'a Name, Grants>,
) {
    let workloads = state.workloads_on(at, row, row.workload_revision);
    let mut groups = BTreeMap::<_, BTreeMap<&Name, &Workload>>::new();
    for (name, workload) in &workloads {
        let group = workload.process.group.as_ref().unwrap_or(workload.process.lead(name));
        groups.entry(group).or_default().insert(name, workload);
    }
    for members in groups.values() {
        let needed: Grants = members.values().flat_map(|own| own.grants()).collect();
        if needed.is_empty() {
            continue;
        }
        let mut hosts = hosts.to_vec();
        hosts.retain(|host| members.values().all(|own| is_eligible(host, own)));
        let missing =
            |host: &Host| Vec::from_iter(needed.iter().filter(|own| !host.has_grant(own)));
        if members.values().all(|own| own.serving.copies != ReplicaMode::EveryHost) {
            // One host is enough: that of the jobs, or else one with the devices.
            let jobs = state.jobs_of_deployment_cluster(&at.0, &at.1, &at.2);
            let jobs = jobs.filter(|(key, _)| members.contains_key(&key.application));
            let taken = BTreeSet::from_iter(
                jobs.flat_map(|(_, job)| &job.placements).map(|copy| &copy.host),
            );
            let devices = || members.values().flat_map(|own| own.process.cdi_devices());
            prefer(&mut hosts, |host| devices().all(|name| host.has_cdi_device(name)));
            if !prefer(&mut hosts, |host| taken.contains(&host.meta.name)) {
                prefer(&mut hosts, |host| missing(host).is_empty());
            }
        }
        for host in hosts {
            for grant in missing(host) {
                if !is_on_its_way(state, &at.0, host, grant) {
                    by_host.entry(&host.meta.name).or_default().insert(grant.clone());
                }
            }
        }
    }
}

fn is_on_its_way(state: &State, tenant: &Name, host: &Host, grant: &Grant) -> bool {
    host.is_managed()
        && state.configured_grants(tenant, host).iter().any(|given| given.includes(grant))
}

/// Whether only its settings could keep a workload away. A host has no drivers until its agent is installed.
fn is_eligible(host: &Host, workload: &Workload) -> bool {
    (host.drivers.is_empty() || host.drivers.contains(&workload.driver))
        && (workload.zones.is_empty()
            || host.zone.as_ref().is_some_and(|zone| workload.zones.contains(zone)))
        && workload.process.missing_label(host).is_none()
}

/// Keeps only the better hosts. Returns whether there are any.
fn prefer(hosts: &mut Vec<&Host>, is_better: impl Fn(&Host) -> bool) -> bool {
    let has_better = hosts.iter().any(|host| is_better(host));
    hosts.retain(|host| !has_better || is_better(host));
    has_better
}

/// The grants that no other one includes; one more than a host can have, at most.
fn fewest(all: &Grants) -> Grants {
    let mut kept = Grants::new();
    for grant in all {
        if kept.len() <= HOST_PATHS_MAX && !kept.iter().any(|other| other.includes(grant)) {
            kept.retain(|other| !grant.includes(other));
            kept.insert(grant.clone());
        }
    }
    kept
}

fn named(hosts: &[&Name]) -> String {
    let names = Vec::from_iter(hosts.iter().take(HOSTS_SHOWN).map(|name| name.as_str())).join(", ");
    match hosts.len() {
        1 => format!("host {names}"),
        ..=HOSTS_SHOWN => format!("hosts {names}"),
        all => format!("hosts {names} and {} more", all - HOSTS_SHOWN),
    }
}

/// Whether it is a well-known way to become root on the host.
fn gives_host(grant: &Grant) -> bool {
    let paths =
        ["/etc", "/root", "/run", "/var/run", "/var/lib", "/usr", "/home", "/proc", "/sys", "/dev"];
    let capabilities = ["SYS_ADMIN", "SYS_MODULE"].map(|name| Grant::Capability(name.to_owned()));
    let paths = paths.map(|path| Grant::HostPath(path.to_owned()));
    *grant == Grant::Root || paths.iter().chain(&capabilities).any(|risky| grant.includes(risky))
}

/// The grants as the words of a command; `None` if no command accepts them.
fn shell_words(grants: &Grants) -> Option<String> {
    let is_valid = grants.len() <= HOST_PATHS_MAX
        && grants.iter().all(|grant| grant.to_string().parse::<Grant>().is_ok());
    is_valid.then(|| Vec::from_iter(grants.iter().map(Grant::shell_word)).join(" "))
}

/// The commands that a warning shows.
#[derive(Clone, Copy, Default)]
struct Remedies<'a> {
    /// Set if some hosts are managed.
    deployment: Option<&'a Name>,
    /// Whether some hosts are not.
    locked: bool,
    /// Whether a new host needs exactly these grants.
    new: bool,
}

/// A sentence with the settings, and below it the commands that add them.
fn message(subject: &str, grants: &Grants, remedies: Remedies<'_>) -> String {
    let settings = Grant::settings(grants).into_iter();
    let settings = Vec::from_iter(
        settings.map(|(key, value)| format!("{}.{key} = {value}", Grant::section(key))),
    );
    let sentence = format!("{subject} {}", settings.join(", "));
    if grants.len() > HOST_PATHS_MAX {
        return format!(
            "{sentence}, and perhaps more; allow folders in place of the paths below them"
        );
    }
    let Some(words) = shell_words(grants) else { return sentence };
    let place = if remedies.deployment.is_some() { "each locked host" } else { "the host" };
    let parts = [
        Some(sentence),
        grants.iter().any(gives_host).then(|| format!("# Caution: {CAUTION}")),
        remedies.deployment.map(|name| {
            format!("# As an admin, once it is deployed:\n  muster host allow {words} --deployment {name}")
        }),
        remedies.locked.then(|| {
            format!("# As root on {place}:\n  muster agent allow {words} && systemctl restart muster-agent")
        }),
        remedies.new.then(|| format!("# For a new host:\n  muster host add --allow {words}")),
    ];
    Vec::from_iter(parts.into_iter().flatten()).join("\n  ")
}
