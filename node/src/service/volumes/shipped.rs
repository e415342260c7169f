//! Replaces the files that sites have changed with the shipped ones. Agents note the request, and a restart carries it out.

use super::{HOSTS_AT_ONCE, Volumes, end_of_input, transfer};
use api::{
    reason::bad_field,
    v1::{self, volume_task::Action},
};
use consensus::Ledger;
use futures::{StreamExt, TryStreamExt, future, stream};
use model::{
    Command, InfrastructureCommand, Name, Rejection, RestartScope, State, VolumeKey,
    is_among_paths, limits::CHANGED_FILES_MAX,
};
use node_core::{
    access::AuthorizedCall,
    audit,
    grpc_status::{self, rejected},
    rows::deployment_named,
};
use std::collections::BTreeSet;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

/// The volumes with changed files that a request names.
fn wanted(state: &State, asked: &v1::TakeShippedRequest) -> Result<Vec<VolumeKey>, Rejection> {
    let (tenant, name) = deployment_named(state, &asked.resource)?;
    let rows = state.deployment(&tenant, &name).into_iter();
    let all = rows.flat_map(|row| state.changed_files(&tenant, row)).filter(|(key, copy)| {
        (asked.cluster.is_empty() || key.cluster.as_str() == asked.cluster)
            && (copy.changed_files.len() >= CHANGED_FILES_MAX
                || copy.changed_files.iter().any(|path| is_among_paths(&asked.paths, path)))
    });
    let all = Vec::from_iter(all.map(|(key, _)| key.clone()));
    if all.is_empty() {
        let message = format!("{name} has no changed file that matches");
        let remedy = format!("`muster status {name}` names the sites and the paths");
        return Err(bad_field("paths", message, remedy));
    }
    Ok(all)
}

/// The restart of the clusters on which a job uses one of these volumes.
fn restart(state: &State, all: &[VolumeKey]) -> Option<Command> {
    let used = all.iter().filter(|key| state.users_of_volume(key).next().is_some());
    let among: BTreeSet<Name> = used.map(|key| key.cluster.clone()).collect();
    let VolumeKey { tenant, deployment, .. } = all.first().filter(|_| !among.is_empty())?.clone();
    let scope = RestartScope { among: among.into(), ..RestartScope::default() };
    let restart = InfrastructureCommand::Restart { tenant, deployment, scope, now: false };
    Some(Command::Infrastructure(Box::new(restart)))
}

impl Volumes {
    pub(super) async fn take_shipped_files(
        &self,
        call: &AuthorizedCall<v1::TakeShippedRequest>,
    ) -> Result<v1::TakeShippedResponse, Status> {
        let (context, asked) = (&self.0.context, &call.request);
        context.linearize(call.deadline).await?;
        let mut taken = context.ledger.read(|state| wanted(state, asked)).map_err(rejected)?;
        if let Some(command) = context.ledger.read(|state| restart(state, &taken)) {
            context.dry_run(call.caller.clone(), &command).result.map_err(rejected)?;
        }
        let (mut unreached, mut revision) = (Vec::new(), 0);
        if !asked.validate_only {
            let entry = audit::Entry::new("volume.take-shipped", &asked.resource);
            let entry = entry.with("cluster", &asked.cluster).with("paths", asked.paths.join(","));
            Box::pin(audit::record(context, &call.caller, entry)).await;
            // The rest of the time is for the restart.
            let until = Instant::now() + call.deadline.duration_since(Instant::now()) / 2;
            let asks = Vec::from_iter(
                taken.drain(..).map(|key| self.ask_to_take(key, &asked.paths, until)),
            );
            let answers: Vec<_> =
                stream::iter(asks).buffer_unordered(HOSTS_AT_ONCE).collect().await;
            for (key, has_noted) in answers {
                if has_noted { taken.push(key) } else { unreached.push(key) }
            }
            if let Some(command) = context.ledger.read(|state| restart(state, &taken)) {
                let outcome =
                    context.propose(call.caller.clone(), None, command, call.deadline).await?;
                let outcome = api::convert::outcome::outcome(&outcome);
                revision = outcome.map_err(|why| grpc_status::of_decision(&why))?.revision;
            }
        }
        let named = |mut all: Vec<VolumeKey>| -> Vec<String> {
            all.sort();
            all.iter().map(|key| format!("{key} on {}", key.host)).collect()
        };
        Ok(v1::TakeShippedResponse { taken: named(taken), unreached: named(unreached), revision })
    }

    /// Returns whether the agent has noted the request.
    async fn ask_to_take(
        &self,
        key: VolumeKey,
        paths: &[String],
        until: Instant,
    ) -> (VolumeKey, bool) {
        if Instant::now() >= until {
            return (key, false);
        }
        let (action, volumes) = (Action::TakeShipped.into(), vec![key.to_string()]);
        let task = v1::VolumeTask { action, volumes, paths: paths.to_vec(), ..Default::default() };
        let ask = async {
            let output = self.task((&key.tenant, &key.host), task, end_of_input()).await?;
            transfer::until_done(output).try_for_each(|_| future::ready(Ok(()))).await
        };
        let has_noted = matches!(timeout_at(until, ask).await, Ok(Ok(())));
        (key, has_noted)
    }
}
