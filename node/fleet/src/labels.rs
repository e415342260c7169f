//! Warnings about the labels that placeholders need, and that clusters or hosts lack after a change or have to wait for.

use api::v1;
use model::{Command, Deployment, MissingLabels, Name, ObjectKind, ObjectSpec, State, TaskOwner};
use std::collections::{BTreeMap, BTreeSet};

/// Most warnings of one change.
const WARNINGS_MAX: usize = 20;
/// Most clusters or hosts that a warning names.
const PLACES_SHOWN: usize = 3;

/// The places that lack the same labels for the same user.
struct Finding {
    resource: String,
    first: MissingLabels,
    places: BTreeSet<Name>,
}

/// Findings by their user, their labels or values, whether those are of hosts, and whether values are kept.
#[derive(Default)]
struct Findings(BTreeMap<(String, String, bool, bool), Finding>);

impl Findings {
    fn add(&mut self, (resource, user): (String, String), missing: MissingLabels) {
        let place = missing.host.clone().unwrap_or_else(|| missing.cluster.clone());
        let key = (user, missing.labels(), missing.host.is_some(), missing.is_kept);
        let new = || Finding { resource, first: missing, places: BTreeSet::new() };
        self.0.entry(key).or_insert_with(new).places.insert(place);
    }

    fn add_deployment(&mut self, state: &State, (tenant, row): (&Name, &Deployment), on: &Name) {
        let name = &row.meta.name;
        for (application, missing) in state.missing_labels((tenant, row), on, row.workload_revision)
        {
            let resource = format!("tenants/{tenant}/deployments/{name}");
            self.add((resource, format!("app {application} of deployment {name}")), missing);
        }
    }

    fn add_tasks(
        &mut self,
        state: &State,
        (tenant, owner): (&Name, &TaskOwner),
        on: Option<&Name>,
    ) {
        let word = owner.kind().map_or("deployment", ObjectKind::word);
        for (key, row) in state.targets_of(tenant, owner, on) {
            let Some(missing) = state.labels_missing_for(key, row) else { continue };
            let resource = format!("tenants/{tenant}/{owner}");
            self.add((resource, format!("{word} {}", owner.name())), missing);
        }
    }
}

impl Finding {
    fn warning(self, user: &str) -> v1::Warning {
        let Self { resource, first, places } = self;
        let kind = if first.host.is_some() { "host" } else { "cluster" };
        let names: Vec<_> = places.iter().take(PLACES_SHOWN).map(Name::as_str).collect();
        let (names, labels) = (names.join(", "), first.labels());
        let subject = match places.len() {
            1 => format!("{kind} {names} lacks"),
            ..=PLACES_SHOWN => format!("{kind}s {names} lack"),
            all => format!("{kind}s {names} and {} more lack", all - PLACES_SHOWN),
        };
        let effect = if first.is_kept { "keeps what it had" } else { "waits" };
        // A remark may follow the key.
        let key = first.keys.first().and_then(|key| key.split(' ').next()).unwrap_or("KEY");
        if let Some(secret) = &first.secret {
            let lack =
                if places.len() == 1 { first.to_string() } else { format!("{subject} {labels}") };
            let message = format!(
                "{lack}, so {user} waits there; set it, as with `muster secret set {} {key}`",
                secret.name
            );
            return v1::Warning { resource, code: "SECRET_MISSING".to_owned(), message };
        }
        let message = format!(
            "{subject} {labels}, so {user} {effect} there; add the label, or write a default as in \
             ${{{kind}.labels.{key}:-DEFAULT}}"
        );
        v1::Warning { resource, code: "LABEL_MISSING".to_owned(), message }
    }
}

/// The clusters whose labels or hosts a command may have changed.
fn relabelled<'a>(state: &'a State, command: &'a Command) -> Vec<(&'a Name, &'a Name)> {
    let of_host = |tenant: &'a Name, host: &Name| Some((tenant, state.cluster_of(tenant, host)?));
    match command {
        Command::ApplyCluster { tenant, draft, .. } => vec![(tenant, &draft.name)],
        Command::ApplyHost { tenant, draft, .. } => Vec::from_iter(of_host(tenant, &draft.name)),
        Command::ApplyObject { tenant, draft, spec }
            if matches!(**spec, ObjectSpec::Site(_) | ObjectSpec::Region(_)) =>
        {
            let hosts = state.hosts_below(tenant, spec.kind(), &draft.name);
            hosts.filter_map(|host| of_host(tenant, host)).collect()
        }
        _ => Vec::new(),
    }
}

/// The warnings in the state after these commands. Only the clusters that they concern are read.
pub fn warnings(state: &State, commands: &[Command]) -> Vec<v1::Warning> {
    let mut findings = Findings::default();
    let clusters: BTreeSet<_> =
        commands.iter().flat_map(|command| relabelled(state, command)).collect();
    for (tenant, cluster) in clusters {
        let deployments = state.deployments_on(tenant, cluster);
        for row in deployments.filter_map(|name| state.deployment(tenant, name)) {
            findings.add_deployment(state, (tenant, row), cluster);
        }
        for (owner, _) in state.task_owners(tenant) {
            findings.add_tasks(state, (tenant, &owner), Some(cluster));
        }
    }
    for command in commands {
        match command {
            Command::ApplyDeployment { tenant, draft, .. } => {
                for row in with_providers(state, tenant, &draft.name) {
                    for ((.., cluster), _) in state.deployment_clusters_of(tenant, &row.meta.name) {
                        findings.add_deployment(state, (tenant, row), cluster);
                    }
                }
            }
            Command::ApplyObject { tenant, draft, spec } => {
                if let Some(owner) = TaskOwner::of(spec.kind(), &draft.name) {
                    findings.add_tasks(state, (tenant, &owner), None);
                }
            }
            _ => {}
        }
    }
    let mut all: Vec<_> = findings.0.into_iter().collect();
    all.sort_by_key(|(_, finding)| finding.first.is_kept);
    all.into_iter().take(WARNINGS_MAX).map(|((user, ..), finding)| finding.warning(&user)).collect()
}

/// One warning for each deployment that a freeze, a window or the gate keeps from the labels of these commands.
pub fn waits([before, state]: [&State; 2], commands: &[Command]) -> Vec<v1::Warning> {
    let patient = commands.iter().filter(|command| match command {
        Command::ApplyCluster { draft, .. }
        | Command::ApplyHost { draft, .. }
        | Command::ApplyObject { draft, .. } => {
            !draft.annotations.contains_key(model::NOW_ANNOTATION)
        }
        _ => false,
    });
    let clusters: BTreeSet<_> = patient.flat_map(|command| relabelled(state, command)).collect();
    let mut found: BTreeMap<(&Name, &Name), v1::Warning> = BTreeMap::new();
    for (tenant, cluster) in clusters {
        for name in state.deployments_on(tenant, cluster) {
            let row =
                state.deployment(tenant, name).filter(|_| !found.contains_key(&(tenant, name)));
            let wait = row
                .and_then(|row| state.wait_of_labels((tenant, row), cluster, state.globals.time));
            let Some(wait) = wait else { continue };
            let message = format!(
                "deployment {name} does not get the labels of cluster {cluster} yet: it is {}; to override that, set them again with the `label` command and --now",
                wait.text
            );
            found.insert((tenant, name), label_waits(tenant, name, message));
        }
    }
    for (tenant, cluster) in commands.iter().flat_map(|command| relabelled(state, command)) {
        let waits = |state: &State, name| {
            let row = state.deployment(tenant, name)?;
            Some(state.waits_at_gate(tenant, row, Some(cluster)))
        };
        for row in state.deployments_of(tenant).filter(|row| row.flag().is_some()) {
            let name = &row.meta.name;
            if (waits(before, name), waits(state, name)) == (Some(false), Some(true)) {
                let message = format!(
                    "deployment {name} waits for the certification of its version, because cluster {cluster} is in production"
                );
                found.insert((tenant, name), label_waits(tenant, name, message));
            }
        }
    }
    found.into_values().take(WARNINGS_MAX).collect()
}

fn label_waits(tenant: &Name, deployment: &Name, message: String) -> v1::Warning {
    let resource = format!("tenants/{tenant}/deployments/{deployment}");
    v1::Warning { resource, code: "LABEL_WAITS".to_owned(), message }
}

/// A deployment and all that it requires.
pub(crate) fn with_providers<'a>(
    state: &'a State,
    tenant: &Name,
    name: &'a Name,
) -> Vec<&'a Deployment> {
    let (mut found, mut open) = (BTreeMap::new(), vec![name]);
    while let Some(name) = open.pop() {
        if let Some(row) = state.deployment(tenant, name)
            && found.insert(name, row).is_none()
        {
            open.extend(row.links.providers.values());
        }
    }
    found.into_values().collect()
}
