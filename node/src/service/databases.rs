//! Drops databases, and generates their passwords. No node ever connects to a database.

use super::{ResourceApi, WriteOptions};
use crate::changes::secrets::new_seed;
use api::{
    reason::bad_field,
    v1::{self, databases_server::Databases as Service},
};
use model::{Command, Key, Name, ObjectKind, TaskCommand};
use node_core::{grpc_status::rejected, rows::unknown};
use tonic::{Request, Response, Status};

pub(crate) struct Databases(pub(crate) ResourceApi);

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
impl Service for Databases {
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
            api::convert::command::add_now(&mut command);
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
