//! Asks hosts to rehearse a plan or a backup. Of a plan, only the workloads of each host enter the log.

use super::{ChangeApplier, Options, dry_run::DryRun};
use api::{reason::bad_field, v1};
use consensus::Ledger;
use futures::{StreamExt, TryStreamExt, stream};
use model::{
    BackupCommand, BackupKey, Command, Name, RehearsalKind, RehearsedVersion, State, VolumeCommand,
    named_secrets,
};
use node_core::{NodeContext, access::AuthorizedCall, grpc_status::rejected};
use node_fleet::rehearsals::request_entry;
use std::collections::BTreeSet;
use tonic::Status;

/// Requests that wait for the log at a time. Each may have the workloads of a whole stack.
const REQUESTS_AT_ONCE: usize = 64;

/// The request for one site.
pub(crate) enum Site {
    /// A drill, or a planned version.
    Asked(BackupKey, Option<Box<RehearsedVersion>>),
    NotRehearsed(Box<v1::RehearsalEntry>),
}

impl Site {
    /// `obstacle` is known beforehand, and so stays out of the log.
    pub(crate) fn new(
        key: BackupKey,
        plan: Option<RehearsedVersion>,
        obstacle: Option<String>,
    ) -> Self {
        let kind = if plan.is_some() { RehearsalKind::Plan } else { RehearsalKind::Restore };
        match obstacle {
            Some(reason) => Self::NotRehearsed(Box::new(request_entry(&key, kind, Err(reason)))),
            None => Self::Asked(key, plan.map(Box::new)),
        }
    }
}

/// Names the applications that the rehearsals of a trial's deployments leave out.
pub(super) fn warnings(trial: &DryRun, is_rehearsed: bool) -> Vec<v1::Warning> {
    let state = trial.so_far();
    let warning = |(tenant, name): (&Name, &Name)| {
        let row = state.deployment(tenant, name)?;
        let is_asked = is_rehearsed || *row.spec.strategy.rehearse;
        let left_out = is_asked.then(|| state.never_rehearsed(tenant, row))?;
        let named = Vec::from_iter(left_out.iter().map(|(own, why)| format!("{own} ({why})")));
        (!named.is_empty()).then(|| v1::Warning {
            resource: format!("tenants/{tenant}/deployments/{name}"),
            code: "NOT_REHEARSED".to_owned(),
            message: format!("rehearsals of {name} leave out {}", named.join(", ")),
        })
    };
    trial.deployments().filter_map(warning).collect()
}

/// The sites of a trial's deployments, each with the version that it would get.
pub(super) fn sites(trial: &DryRun) -> Vec<Site> {
    let (before, after, mut all) = (trial.state(), trial.so_far(), Vec::new());
    for (tenant, name) in BTreeSet::from_iter(trial.deployments()) {
        let parts = after.deployment_clusters_of(tenant, name);
        for ((.., cluster), _) in parts.filter(|(_, part)| part.targeted) {
            let is_deployed = (before.deployment(tenant, name))
                .is_some_and(|row| before.target(tenant, row, cluster).is_some());
            let (here, earlier) =
                (before.cluster(tenant, cluster).filter(|_| is_deployed), all.len());
            all.extend(here.into_iter().flat_map(|row| &row.spec.members).filter_map(|host| {
                let (tenant, deployment, cluster) = (tenant.clone(), name.clone(), cluster.clone());
                site([before, after], BackupKey { tenant, deployment, cluster, host: host.clone() })
            }));
            if all.len() == earlier {
                let reason = if is_deployed {
                    "it has no job there"
                } else {
                    "it is not deployed there yet"
                };
                all.push(Site::NotRehearsed(Box::new(v1::RehearsalEntry {
                    deployment: name.to_string(),
                    cluster: cluster.to_string(),
                    kind: v1::rehearsal_entry::Kind::Plan.into(),
                    state: v1::rehearsal_entry::State::NotRehearsed.into(),
                    message: reason.to_owned(),
                    ..Default::default()
                })));
            }
        }
    }
    all
}

/// `None` if the host would get no job.
fn site([before, after]: [&State; 2], key: BackupKey) -> Option<Site> {
    let version = after.rehearsed_version(&key);
    if version.jobs.is_empty() && version.left_out.is_empty() {
        return None;
    }
    let migrations = version.jobs.iter().flat_map(|job| &job.migrations).map(|own| &own.workload);
    let workloads = version.jobs.iter().map(|job| &job.workload).chain(migrations);
    let is_new = named_secrets(workloads.flat_map(|own| own.env.values())).any(|(name, entry)| {
        let value =
            |state: &State| Some(state.secret(&key.tenant, name)?.values.get(entry)?.digest);
        value(before) != value(after)
    });
    let new = || "the change has new secret values, which a plan does not store".to_owned();
    let obstacle = after.rehearsal_obstacle(&key, RehearsalKind::Plan).or_else(|| is_new.then(new));
    let obstacle = obstacle.or_else(|| after.unrehearsed_change(before, &key));
    Some(Site::new(key, Some(version), obstacle))
}

/// Proposes a command for each site, so that a host that cannot follow it stops no other.
pub(crate) async fn request<T>(
    context: &NodeContext,
    call: &AuthorizedCall<T>,
    sites: Vec<Site>,
) -> Result<v1::RehearsalsRequested, Status> {
    let asked = sites.into_iter().map(|site| Box::pin(ask(context, call, site)));
    let asked = stream::iter(Vec::from_iter(asked)).buffered(REQUESTS_AT_ONCE);
    let (rehearsals, revision) = (asked.try_collect().await?, context.ledger.read(revision_of));
    Ok(v1::RehearsalsRequested { rehearsals, revision })
}

fn revision_of(state: &State) -> u64 {
    state.globals.revision.0
}

async fn ask<T>(
    context: &NodeContext,
    call: &AuthorizedCall<T>,
    site: Site,
) -> Result<v1::RehearsalEntry, Status> {
    let (key, plan) = match site {
        Site::Asked(key, plan) => (key, plan),
        Site::NotRehearsed(entry) => return Ok(*entry),
    };
    let kind = if plan.is_some() { RehearsalKind::Plan } else { RehearsalKind::Restore };
    let command = VolumeCommand::Backup(key.clone(), BackupCommand::Rehearse(plan));
    let command = Command::Volume(Box::new(command));
    let outcome = context.propose(call.caller.clone(), None, command, call.deadline).await?;
    if let Err(rejection) = outcome.result {
        return Ok(request_entry(&key, kind, Err(rejection.message)));
    }
    let mut id = outcome.revision.0;
    if kind == RehearsalKind::Restore {
        // The request joins a drill that is open, which may just have ended.
        context.linearize(call.deadline).await?;
        let joined = context.ledger.read(|state| {
            let known = &state.backups.get(&key)?.rehearsals;
            let open = known.drill.map(|request| request.0).filter(|open| *open <= id);
            open.or_else(|| Some(known.results.get(&kind)?.0.id))
        });
        id = joined.unwrap_or(id);
    }
    Ok(request_entry(&key, kind, Ok(id)))
}

impl ChangeApplier {
    /// Lets a plan be rehearsed, if the caller may request drills in the tenant of its deployments.
    pub(super) async fn admit_rehearsal<T>(
        &self,
        call: &AuthorizedCall<T>,
        tenants: BTreeSet<Name>,
        options: &mut Options,
    ) -> Result<(), Status> {
        let rule = api::access::requirement("/muster.v1.Backups/RehearseBackup");
        let rule = rule.ok_or_else(api::status::fault)?;
        for tenant in &tenants {
            call.require(&self.context, rule, Some(tenant)).await?;
        }
        if !options.validate_only || tenants.len() != 1 {
            let message = "rehearse applies to a plan with the deployments of one tenant";
            let remedy =
                "set validate_only, and send the deployments of each tenant in one request";
            return Err(rejected(bad_field("rehearse", message, remedy)));
        }
        options.rehearse = true;
        Ok(())
    }
}
