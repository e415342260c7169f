//! Requests of other nodes for a host whose session is, or was, on this node.

use api::{
    BoxStream,
    v1::{self, peer_relay_server::PeerRelay as Service},
};
use futures::{StreamExt, TryStreamExt, future, stream};
use model::{Digest, Name};
use node_core::{grpc_status::rejected, rows::name_in};
use node_sessions::{ExecInputs, Sessions};
use tonic::{Request, Response, Status, Streaming};

/// The service.
pub(crate) struct PeerRelay(pub(crate) Sessions);

#[tonic::async_trait]
impl Service for PeerRelay {
    type ReadLogsStream = BoxStream<'static, Result<v1::LogsChunk, Status>>;
    type ExecStream = BoxStream<'static, Result<v1::ExecOutput, Status>>;
    type AnswerExecStream = ExecInputs;

    async fn list_usage(
        &self,
        request: Request<v1::PeerUsageRequest>,
    ) -> Result<Response<v1::PeerUsage>, Status> {
        let context = self.0.context();
        let asked = context.granted(request)?.request;
        let tenant = name_in("tenant", &asked.tenant)?;
        Ok(Response::new(super::usage::peers::answer(&context.usage, &tenant, &asked)))
    }

    async fn read_usage(
        &self,
        request: Request<v1::PeerHistoryRequest>,
    ) -> Result<Response<v1::UsageHistory>, Status> {
        let asked = self.0.context().granted(request)?.request;
        let host = (name_in("tenant", &asked.tenant)?, name_in("host", &asked.host)?);
        self.0.read_usage(&host, asked.request.unwrap_or_default()).await.map(Response::new)
    }

    async fn read_logs(
        &self,
        request: Request<v1::ReadLogsRequest>,
    ) -> Result<Response<Self::ReadLogsStream>, Status> {
        let context = self.0.context();
        let asked = context.granted(request)?.request;
        let key = api::convert::job::key_from_proto("job", asked.job.clone());
        let key = key.map_err(rejected)?;
        let host = asked.host.as_deref().and_then(|host| Name::new(host).ok());
        let host = host.ok_or_else(api::status::host_not_connected)?;
        let host = (key.tenant, host);
        Ok(Response::new(Box::pin(self.0.read_logs(&host, &asked).await?)))
    }

    async fn list_last_lines(
        &self,
        request: Request<v1::ListLastLinesRequest>,
    ) -> Result<Response<v1::LastLinesList>, Status> {
        let context = self.0.context();
        let asked = context.granted(request)?.request;
        Ok(Response::new(node_sessions::last_lines::list(context, &asked).await))
    }

    async fn read_audit(
        &self,
        request: Request<v1::AuditExchange>,
    ) -> Result<Response<v1::AuditExchange>, Status> {
        let context = self.0.context();
        let asked = context.granted(request)?.request;
        node_core::audit::answer(&context.audit, asked).await.map(Response::new)
    }

    async fn exec(
        &self,
        request: Request<Streaming<v1::ExecInput>>,
    ) -> Result<Response<Self::ExecStream>, Status> {
        let mut input = self.0.context().granted(request)?.request;
        let first = input.message().await?.unwrap_or_default();
        let tenant = first.job.as_ref().and_then(|job| Name::new(&job.tenant).ok());
        let host = first.host.as_deref().and_then(|host| Name::new(host).ok());
        let host = tenant.zip(host).ok_or_else(api::status::host_not_connected)?;
        let is_forward = first.forward.is_some();
        let input = stream::once(future::ready(Ok(first))).chain(input).boxed();
        if is_forward {
            return self.0.forward(&host, input).map(Response::new);
        }
        self.0.exec(&host, input).map(Response::new)
    }

    async fn answer_exec(
        &self,
        request: Request<Streaming<v1::PeerExecOutput>>,
    ) -> Result<Response<Self::AnswerExecStream>, Status> {
        let mut messages = self.0.context().granted(request)?.request;
        let first = messages.message().await?.unwrap_or_default();
        let host = (name_in("tenant", &first.tenant)?, name_in("host", &first.host)?);
        let id = first.output.unwrap_or_default().id;
        let output = messages.map_ok(|message| message.output.unwrap_or_default());
        self.0.answer_exec((&host, id), output.boxed(), true).map(Response::new)
    }

    async fn renew_lease(
        &self,
        request: Request<v1::PeerRenewRequest>,
    ) -> Result<Response<v1::RenewLeaseResponse>, Status> {
        let asked = self.0.context().granted(request)?.request;
        let host = (name_in("tenant", &asked.tenant)?, name_in("host", &asked.host)?);
        let key = <[u8; 32]>::try_from(&asked.agent_key[..]).map(Digest);
        let key = key.map_err(|_| Status::invalid_argument("agent_key must have 32 bytes"))?;
        let v1::RenewLeaseRequest { session, incarnation } = asked.request.unwrap_or_default();
        let ttl_ms = self.0.renew(&host, session, &(key, incarnation))?;
        Ok(Response::new(v1::RenewLeaseResponse { ttl_ms }))
    }
}
