//! Applies several documents together or not at all. Each document needs the same role as the
//! `Apply` of its own service.

use crate::{
    changes::{
        ChangeApplier, DraftRequest,
        secrets::{generates_passwords, missing_seeds},
    },
    service::{ResourceApi, WriteOptions},
};
use api::{
    convert::schedule::{DraftSchedule, follow_stored},
    v1::{self, apply_server::Apply as Service},
};
use model::{Command, Revision};
use node_core::{grpc_status, grpc_status::rejected};
use tonic::{Request, Response, Status};

/// The service.
pub(crate) struct Apply(pub(crate) ResourceApi, pub(crate) ChangeApplier);

fn is_package(document: &v1::Document) -> bool {
    matches!(document.draft, Some(v1::document::Draft::Package(_)))
}

#[tonic::async_trait]
impl Service for Apply {
    async fn apply_manifests(
        &self,
        request: Request<v1::ApplyManifestsRequest>,
    ) -> Result<Response<v1::ApplyResponse>, Status> {
        self.1.apply_manifests(self.0.context.granted(request)?).await.map(Response::new)
    }

    async fn apply(
        &self,
        request: Request<v1::ApplyRequest>,
    ) -> Result<Response<v1::ApplyResponse>, Status> {
        let call = self.0.context.granted(request)?;
        let v1::ApplyRequest {
            mut documents,
            validate_only,
            request_id,
            at_revision,
            allow_removal,
        } = call.request.clone();
        let batch = |documents: Vec<v1::Document>| {
            api::convert::draft::batch(documents).map(|command| match command {
                Command::Batch(commands) if at_revision > 0 => {
                    Command::BatchSince { since: Revision(at_revision), commands }
                }
                command => command,
            })
        };
        let has_schedule =
            documents.iter_mut().any(|document| DraftSchedule::of(document).is_some());
        let has_package = documents.iter().any(is_package);
        // Malformed or too large requests fail before any role check.
        let mut command = batch(documents.clone());
        if command.is_ok() {
            for document in &call.request.documents {
                let (requirement, tenant) = api::access::document(document).map_err(rejected)?;
                let target = node_core::audit::target_of_document(document);
                call.require_on(&self.0.context, (requirement, tenant.as_ref()), target).await?;
            }
        }
        if command.is_ok() && (has_schedule || has_package) {
            self.0.context.linearize(call.deadline).await?;
            let state = self.0.context.fork().0;
            for document in &mut documents {
                if let Some(v1::document::Draft::Package(package)) = &mut document.draft {
                    manifest::fill_networks(&state, package);
                }
            }
            command = follow_stored(&state, &mut documents).and_then(|()| batch(documents.clone()));
        }
        let drafts = DraftRequest {
            documents: &documents,
            is_batch: true,
            validate_only,
            request_id: &request_id,
            at_revision,
            allow_removal: &allow_removal,
        };
        if command.is_ok()
            && let Some(answer) = self.1.apply_with_passwords(&call, drafts).await?
        {
            return Ok(Response::new(answer));
        }
        if let Ok(Command::Batch(commands) | Command::BatchSince { commands, .. }) = &mut command
            && commands.iter().any(|command| generates_passwords(command).is_some())
        {
            self.0.context.linearize(call.deadline).await?;
            commands.extend(missing_seeds(&self.0.context, &self.0.context.fork().0, commands)?);
        }
        let options = WriteOptions { validate_only, request_id: &request_id };
        self.0.check_consent(&call, &command, &allow_removal, &options).await?;
        let (outcome, forecast) = self.0.change(&call, command, options).await?;
        let answer = api::convert::outcome::apply_response(&outcome);
        let answer = answer.map(|answer| v1::ApplyResponse { forecast, ..answer });
        answer.map(Response::new).map_err(|rejection| grpc_status::of_decision(&rejection))
    }
}
