//! Drops databases, and generates their passwords. No node ever connects to a database.

use super::{ResourceApi, WriteOptions, rejected, secrets::set_command, unknown};
use crate::NodeContext;
use api::{
    reason::bad_field,
    v1::{self, databases_server::Databases as Service},
};
use consensus::Ledger;
use model::{Command, Key, Name, ObjectKind, ObjectSpec, PASSWORD_SEED, State, TaskCommand};
use std::collections::BTreeSet;
use tonic::{Request, Response, Status};

pub(crate) struct Databases<L: Ledger>(pub(crate) ResourceApi<L>);

/// The tenant and the secret, if a command applies a database with generated passwords.
pub(crate) fn generates_passwords(command: &Command) -> Option<(Name, Name)> {
    let Command::ApplyObject { tenant, draft, spec } = command else { return None };
    let ObjectSpec::Database(database) = &**spec else { return None };
    Some((tenant.clone(), database.secret(&draft.name).filter(|_| database.passwords.is_none())?))
}

/// The commands that give the databases among `commands` their passwords, unless they have them.
pub(crate) fn missing_seeds<L: Ledger>(
    context: &NodeContext<L>,
    state: &State,
    commands: &[Command],
) -> Result<Vec<Command>, Status> {
    let secrets: BTreeSet<_> = commands.iter().filter_map(generates_passwords).collect();
    let has_seed = |(tenant, name): &&(Name, Name)| {
        state.secret(tenant, name).is_some_and(|secret| secret.values.contains_key(PASSWORD_SEED))
    };
    secrets
        .iter()
        .filter(|secret| !has_seed(secret))
        .map(|(tenant, name)| new_seed(context, state, tenant, name))
        .collect()
}

fn new_seed<L: Ledger>(
    context: &NodeContext<L>,
    state: &State,
    tenant: &Name,
    secret: &Name,
) -> Result<Command, Status> {
    let mut seed = [0; 32];
    context.entropy.fill(&mut seed).map_err(|error| Status::internal(error.to_string()))?;
    set_command(context, state, (tenant, secret), &[(PASSWORD_SEED, &hex::encode(seed))])
}

fn named(resource: &str) -> Result<(Name, Name), Status> {
    match api::resource::parse("resource", resource).map_err(rejected)? {
        Key::Object(tenant, ObjectKind::Database, name) => Ok((tenant, name)),
        _ => Err(rejected(bad_field(
            "resource",
            "the resource is not a database",
            "write tenants/TENANT/databases/NAME",
        ))),
    }
}

#[tonic::async_trait]
impl<L: Ledger> Service for Databases<L> {
    async fn drop(
        &self,
        request: Request<v1::TaskRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let v1::TaskRequest { resource, cluster, validate_only, request_id, .. } = &call.request;
        let (tenant, name) = named(resource)?;
        check_all_clusters(cluster.as_deref())?;
        let command = Command::Task(Box::new(TaskCommand::DropDatabase { tenant, name }));
        let command = api::convert::command::at_revision(command, call.request.at_revision);
        self.0
            .changed(&call, Ok(command), WriteOptions { validate_only: *validate_only, request_id })
            .await
    }

    async fn rotate_passwords(
        &self,
        request: Request<v1::TaskRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let context = &self.0.context;
        let call = context.granted_in_tenant(request).await?;
        let v1::TaskRequest { resource, cluster, validate_only, request_id, .. } = &call.request;
        let (tenant, name) = named(resource)?;
        check_all_clusters(cluster.as_deref())?;
        context.linearize(call.deadline).await?;
        let state = context.fork().0;
        let missing =
            || rejected(unknown(&Key::Object(tenant.clone(), ObjectKind::Database, name.clone())));
        let database = state.database(&tenant, &name).ok_or_else(missing)?;
        if let Some(given) = &database.passwords {
            let message = format!("database {name} takes its passwords from secret {given}");
            return Err(rejected(bad_field(
                "resource",
                message,
                format!("change them with `muster secret set {given}`"),
            )));
        }
        let mut command =
            new_seed(context, &state, &tenant, &database.secret(&name).ok_or_else(missing)?)?;
        if call.request.now {
            api::convert::command::add_now(&mut command, &state);
        }
        self.0
            .changed(&call, Ok(command), WriteOptions { validate_only: *validate_only, request_id })
            .await
    }
}

/// Rejects a cluster in a request that acts on all.
pub(super) fn check_all_clusters(cluster: Option<&str>) -> Result<(), Status> {
    cluster.map_or(Ok(()), |_| {
        Err(rejected(bad_field("cluster", "this call acts on all clusters", "omit cluster")))
    })
}
