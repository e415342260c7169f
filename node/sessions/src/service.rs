//! The service for agents: sessions, renewals between two sessions, and commands in jobs.

use crate::Sessions;
use api::{
    BoxStream,
    limits::SESSION_BYTES_MAX,
    v1::{self, agents_server::Agents as Service},
};
use consensus::Ledger;
use model::{Caller, Command, RestoreCommand, Timestamp, VolumeCommand};
use tokio_stream::{StreamExt as _, wrappers::ReceiverStream};
use tonic::{Request, Response, Status, Streaming, service::Routes};

/// The service.
pub struct Agents(pub(crate) Sessions);

#[tonic::async_trait]
impl Service for Agents {
    type SessionStream = BoxStream<'static, Result<v1::ControlMessage, Status>>;
    type ExecStream = BoxStream<'static, Result<v1::ExecInput, Status>>;

    async fn session(
        &self,
        request: Request<Streaming<v1::AgentMessage>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let connection = request.extensions().get::<node_core::access::ConnectionInfo>();
        let valid_from_ms = connection.and_then(|own| Some(own.peer.as_ref()?.not_before_ms));
        let turn = request.extensions().get::<node_core::limits::PortTurn>().cloned();
        let context = self.0.context();
        let call = context.granted(request)?;
        let (Caller::Agent { tenant, host }, Some(key)) = (call.caller, call.key) else {
            return Err(Status::internal("the caller is not an agent"));
        };
        let backdate_ms = context.config.certificates.backdate_ms;
        let issued_at = Timestamp(valid_from_ms.unwrap_or(0)).plus_ms(backdate_ms);
        if context.ledger.read(|state| state.is_lost_successor((&tenant, &host), key, issued_at)) {
            let (tenant, host) = (tenant.clone(), host.clone());
            let adopt = RestoreCommand::Adopt { tenant, host, agent_key: key, issued_at };
            let command = Command::Volume(Box::new(VolumeCommand::Restore(Box::new(adopt))));
            let caller = Caller::Node(context.node_id);
            Box::pin(context.decided(caller, None, command, call.deadline)).await?;
        }
        let messages = self.0.open((tenant, host), (key, issued_at), call.request, turn)?;
        let messages = ReceiverStream::new(messages).map(|sent| sent.map(|message| *message));
        Ok(Response::new(Box::pin(messages)))
    }

    async fn renew(
        &self,
        request: Request<v1::RenewLeaseRequest>,
    ) -> Result<Response<v1::RenewLeaseResponse>, Status> {
        let call = self.0.context().granted(request)?;
        let (Caller::Agent { tenant, host }, Some(key)) = (call.caller, call.key) else {
            return Err(Status::internal("the caller is not an agent"));
        };
        let ttl_ms = self.0.route_renewal(((tenant, host), key), call.request).await?;
        Ok(Response::new(v1::RenewLeaseResponse { ttl_ms }))
    }

    async fn exec(
        &self,
        request: Request<Streaming<v1::ExecOutput>>,
    ) -> Result<Response<Self::ExecStream>, Status> {
        let call = self.0.context().granted(request)?;
        let Caller::Agent { tenant, host } = call.caller else {
            return Err(Status::internal("the caller is not an agent"));
        };
        Ok(Response::new(self.0.route_exec((tenant, host), call.request).await?))
    }
}

/// Adds the sessions of agents.
pub fn with_agents(routes: Routes, sessions: &Sessions) -> Routes {
    routes.add_service(
        v1::agents_server::AgentsServer::new(Agents(sessions.clone()))
            .max_decoding_message_size(SESSION_BYTES_MAX)
            .max_encoding_message_size(SESSION_BYTES_MAX),
    )
}
