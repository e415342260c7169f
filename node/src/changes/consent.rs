//! Puts the losses of a request into its reports, and rejects a request that has not consented to them.

use super::{
    last_host,
    losses::{Comparison, Found, Freezes, Loss, Thing, has_freeze, volume_name},
};
use api::{
    reason::{FLAG_SINCE, NOT_CONFIRMED},
    v1::{self, LossKind, RemovalKind},
};
use manifest::deploy::{counted, loss};
use model::{Class, Command, DriverKind, Key, Name, Rejection, State, Timestamp};
use node_core::{
    NodeContext,
    access::AuthorizedCall,
    grpc_status::{rejected, rejection},
    validation_time::ValidationTime,
};
use std::collections::{BTreeMap, BTreeSet};
use tonic::Status;

/// Most reports that a rejection lists.
const REPORTS_SHOWN: usize = 10;

/// The kinds of losses that a request allows.
#[derive(Clone, Debug)]
pub(crate) struct Consent(BTreeSet<RemovalKind>);

impl Consent {
    /// `None` for a plan, which only lists its losses.
    pub(crate) fn of(allow_removal: &[i32], validate_only: bool) -> Option<Self> {
        let kinds = allow_removal.iter().filter_map(|kind| RemovalKind::try_from(*kind).ok());
        (!validate_only).then(|| Self(kinds.chain([RemovalKind::Unspecified]).collect()))
    }

    /// A request that ignores freezes may also stop jobs in one.
    pub(super) fn with_now(mut self, now: bool) -> Self {
        self.0.extend(now.then_some(RemovalKind::Frozen));
        self
    }

    /// Whether no loss could be rejected, so that none has to be found.
    pub(crate) fn allows_all(&self) -> bool {
        let mut kinds = (1..).map_while(|number: i32| RemovalKind::try_from(number).ok());
        kinds.all(|kind| self.0.contains(&kind))
    }

    /// Rejects the losses of other kinds.
    pub(crate) fn check(&self, reports: &[v1::DeployReport]) -> Result<(), Rejection> {
        let (mut missing, mut parts) = (BTreeSet::new(), Vec::new());
        for report in reports {
            let losses = report.losses.iter().filter(|loss| !self.0.contains(&loss.consent()));
            missing.extend(losses.clone().map(v1::DeployLoss::consent));
            let texts = Vec::from_iter(losses.map(|loss| loss.text.as_str()));
            if !texts.is_empty() {
                let name = report.resource.rsplit('/').next().unwrap_or_default();
                parts.push(format!("from {name}: {}", texts.join("; ")));
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
        if parts.len() > REPORTS_SHOWN {
            let more = parts.split_off(REPORTS_SHOWN).len();
            parts.push(format!("from {more} more"));
        }
        let word = |kind: RemovalKind| {
            kind.as_str_name().trim_start_matches("REMOVAL_KIND_").to_ascii_lowercase()
        };
        let kinds = Vec::from_iter(missing.into_iter().map(word)).join(",");
        let message = format!("nothing changed, because this removes {}", parts.join("; and "));
        let remedy = format!("if that is intended, add --allow-removal {kinds}{FLAG_SINCE}");
        Err(rejection(Class::FailedPrecondition, NOT_CONFIRMED, &message, &remedy))
    }
}

/// Tries a command with whole resources, and rejects the losses that `consent` lacks.
pub(crate) async fn check_command<T: api::json::Message>(
    context: &NodeContext,
    call: &AuthorizedCall<T>,
    command: &Command,
    consent: Option<Consent>,
    request_id: &str,
) -> Result<(), Status> {
    let can_lose = |member: &Command| {
        matches!(member, Command::ApplyDeployment { .. } | Command::ApplyCluster { .. })
    };
    let consent = consent.filter(|consent| !consent.allows_all());
    let Some(consent) = consent.filter(|_| command.members().iter().any(can_lose)) else {
        return Ok(());
    };
    context.linearize(call.deadline).await?;
    let (mut before, _) = context.fork();
    let exists = |member: &Command| match member {
        Command::ApplyDeployment { tenant, draft, .. } => {
            before.deployment(tenant, &draft.name).is_some()
        }
        Command::ApplyCluster { tenant, draft, .. } => {
            before.cluster(tenant, &draft.name).is_some()
        }
        _ => false,
    };
    let is_repeated =
        call.request_id(context, request_id)?.is_some_and(|id| before.answer_to(&id).is_some());
    if is_repeated || !command.members().iter().any(exists) {
        return Ok(());
    }
    let (node, caller, command) = (context.clone(), call.caller.clone(), command.clone());
    let check = move || {
        before.finish_work_for(command.members());
        let (mut after, mut reports) = (before.clone(), Vec::new());
        let (_, rows) = node.try_on(&mut after, caller, &command, &ValidationTime::default());
        let keys = rows.into_iter().map(|row| row.key).filter(is_cause).collect();
        add_losses(&mut reports, [&before, &after], command.members(), &keys);
        consent.check(&reports)
    };
    context.plan(call, check).await?.0.map_err(rejected)
}

/// Whether the comparison needs the key of a changed row. The rows of jobs and of a deployment's clusters follow from these.
pub(super) fn is_cause(key: &Key) -> bool {
    tenant_of(key).is_some()
}

fn tenant_of(key: &Key) -> Option<&Name> {
    match key {
        Key::Cluster(tenant, _) | Key::Host(tenant, _) | Key::Deployment(tenant, _) => Some(tenant),
        _ => None,
    }
}

/// The loss of the jobs on frozen clusters.
pub(super) fn frozen(clusters: &BTreeSet<Name>) -> Option<v1::DeployLoss> {
    loss(LossKind::Frozen, clusters.iter().map(Name::to_string).collect(), |names| {
        format!("the running jobs on {} during a freeze", counted("cluster", names))
    })
}

/// Adds what the clusters lose by `commands`, which have changed the rows with `keys`.
pub(super) fn add_losses(
    reports: &mut Vec<v1::DeployReport>,
    [before, after]: [&State; 2],
    commands: &[Command],
    keys: &BTreeSet<Key>,
) {
    let mut deployed = BTreeMap::<&Name, Vec<Name>>::new();
    for command in commands {
        if let Command::ApplyCluster { tenant, draft, .. } = command
            && let Some(loss) = last_host::of_members(before, after, tenant, &draft.name)
        {
            add(reports, format!("tenants/{tenant}/clusters/{}", draft.name), vec![loss]);
        }
        if let Command::ApplyDeployment { tenant, draft, .. } = command
            && let Some(was) = before.deployment(tenant, &draft.name)
            && let Some(is) = after.deployment(tenant, &draft.name)
            && (was.workload_revision != is.workload_revision
                || was.spec.targets != is.spec.targets
                || was.spec.overrides != is.spec.overrides)
        {
            deployed.entry(tenant).or_default().push(draft.name.clone());
        }
    }
    // Other changes lose nothing that needs consent, except in a freeze.
    for tenant in BTreeSet::from_iter(keys.iter().filter_map(tenant_of)) {
        if has_freeze(before, tenant) {
            deployed.entry(tenant).or_default();
        }
    }
    for (tenant, names) in deployed {
        let comparison = Comparison { tenant, before, after };
        let found = comparison.find(&Vec::from_iter(keys));
        for (name, clusters) in comparison.stops_in_freeze(&found) {
            let resource = format!("tenants/{tenant}/deployments/{name}");
            add(reports, resource, Vec::from_iter(frozen(&clusters)));
        }
        for name in before.with_providers(tenant, names) {
            let resource = format!("tenants/{tenant}/deployments/{name}");
            let is_project =
                |report: &v1::DeployReport| report.resource == resource && !report.files.is_empty();
            let noun = if reports.iter().any(is_project) { "service" } else { "application" };
            add(reports, resource, of_deployment(&found, &name, noun));
        }
    }
}

/// Adds losses to the report of a resource, before those of its values.
fn add(reports: &mut Vec<v1::DeployReport>, resource: String, mut losses: Vec<v1::DeployLoss>) {
    if let Some(report) = reports.iter_mut().find(|report| report.resource == resource) {
        losses.append(&mut report.losses);
        losses.sort_by_key(|loss| loss.kind() != LossKind::Project);
        report.losses = losses;
    } else if !losses.is_empty() {
        reports.push(v1::DeployReport { resource, losses, ..Default::default() });
    }
}

/// The loss of a cluster includes all that the deployment has there.
fn of_deployment(found: &Found, deployment: &Name, noun: &str) -> Vec<v1::DeployLoss> {
    let left = found.left.get(deployment).cloned().unwrap_or_default();
    let (mut services, mut displaced, mut volumes) = (Vec::new(), Vec::new(), Vec::new());
    for ((thing, loss), clusters) in &found.losses {
        if thing.owner() != Some(deployment) || clusters.is_subset(&left) {
            continue;
        }
        match (thing, loss) {
            (Thing::Application { name, .. }, Loss::Removed) => services.push(name.to_string()),
            (Thing::Application { name, .. }, Loss::Displaced) => displaced.push(name.to_string()),
            (Thing::Volume { id, .. }, Loss::Removed) => volumes.push(volume_name(id)),
            _ => {}
        }
    }
    let clusters = left.iter().map(Name::to_string).collect();
    let unmounted = |names: &[String]| format!("{}, whose data stays", counted("volume", names));
    let all = [
        loss(LossKind::Services, services, |names| counted(noun, names)),
        loss(LossKind::Services, displaced, |names| {
            format!("{} on hosts that no longer fit", counted(noun, names))
        }),
        loss(LossKind::Clusters, clusters, |names| counted("cluster", names)),
        loss(LossKind::Volumes, volumes, unmounted),
    ];
    all.into_iter().flatten().collect()
}

/// The losses of a deletion that its name does not imply.
pub(crate) fn of_deletion(
    state: &State,
    request: &v1::DeleteRequest,
    now: Timestamp,
) -> Vec<v1::DeployReport> {
    let Ok(key) = api::resource::parse("resource", &request.resource) else { return Vec::new() };
    let mut losses = Vec::from_iter(match &key {
        Key::Tenant(tenant) => data_of(state, tenant),
        Key::Host(tenant, host) => last_host::of_deletion(state, tenant, host, request.force),
        _ => None,
    });
    if let Key::Tenant(tenant) | Key::Cluster(tenant, _) | Key::Deployment(tenant, _) = &key
        && has_freeze(state, tenant)
    {
        losses.extend(frozen(&frozen_clusters(state, tenant, &key, now)));
    }
    let mut reports = Vec::new();
    add(&mut reports, request.resource.clone(), losses);
    reports
}

/// The frozen clusters whose jobs stop with a deployment, a cluster or the whole tenant.
fn frozen_clusters(state: &State, tenant: &Name, key: &Key, now: Timestamp) -> BTreeSet<Name> {
    let freezes = Freezes::new(state, tenant, now);
    let is_protected = |cluster: &Name| {
        state.deployments_on(tenant, cluster).any(|name| freezes.protect(name, cluster))
    };
    match key {
        Key::Deployment(_, name) => {
            let parts =
                state.deployment_clusters_of(tenant, name).filter(|(_, part)| part.targeted);
            let clusters = parts.map(|((.., cluster), _)| cluster);
            clusters.filter(|cluster| freezes.protect(name, cluster)).cloned().collect()
        }
        Key::Cluster(_, name) => is_protected(name).then(|| name.clone()).into_iter().collect(),
        _ => {
            let clusters = state.clusters_of(tenant).map(|row| &row.meta.name);
            clusters.filter(|cluster| is_protected(cluster)).cloned().collect()
        }
    }
}

/// The deployments whose data goes with a tenant. A chart may have claims that its agent has not reported.
fn data_of(state: &State, tenant: &Name) -> Option<v1::DeployLoss> {
    state.tenants.get(tenant).filter(|row| row.meta.deletion.is_none())?;
    let volumes = state.volumes_of(tenant, None).filter(|(_, row)| !row.deleting);
    let charts = state.deployments_of(tenant).filter(|row| {
        let mut jobs = state.jobs_of(tenant, &row.meta.name);
        jobs.any(|(_, job)| job.workload.driver == DriverKind::Helm)
    });
    let owners = volumes.map(|(key, _)| &key.deployment).chain(charts.map(|row| &row.meta.name));
    let names = BTreeSet::from_iter(owners).into_iter().map(Name::to_string).collect();
    loss(LossKind::Data, names, |names| {
        format!("the data of {} on all hosts, permanently", counted("deployment", names))
    })
}
