//! Requests of other nodes for a host whose session is, or was, on this node.

use api::{
    BoxStream,
    v1::{self, peer_relay_server::PeerRelay as Service},
};
use futures::{StreamExt, future, stream};
use model::Name;
use node_core::{grpc_status::rejected, rows::name_in};
use node_sessions::Sessions;
use tonic::{Request, Response, Status, Streaming};

/// The service.
pub(crate) struct PeerRelay(pub(crate) Sessions);

#[tonic::async_trait]
impl Service for PeerRelay {
    type ReadLogsStream = BoxStream<'static, Result<v1::LogsChunk, Status>>;
    type ExecStream = BoxStream<'static, Result<v1::ExecOutput, Status>>;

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
            return self.0.forward(&host, input).await.map(Response::new);
        }
        self.0.exec(&host, input).await.map(Response::new)
    }
}
