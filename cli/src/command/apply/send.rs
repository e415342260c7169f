//! Sends manifests and resources as changes.

use crate::{client::request_id, command::Session, failure::Failure, retry::CallKind};
use api::{
    reason::IMAGE_FETCHING,
    rpc,
    v1::{self, document::Draft},
};

/// Applies all manifests, or none.
pub(in crate::command) async fn send_manifests(
    session: &Session,
    request: v1::ApplyManifestsRequest,
) -> Result<v1::ApplyResponse, Failure> {
    // The control nodes fetch the charts of an import themselves, which may take long.
    let is_slow = !request.data.is_empty()
        || request.files.iter().any(|file| manifest::import::is_foreign(&file.text));
    let sent = session.guarded_change(async |validate_only, confirmed| {
        let request = v1::ApplyManifestsRequest {
            validate_only,
            request_id: request_id()?,
            at_revision: if request.at_revision == 0 { confirmed } else { request.at_revision },
            allow_removal: session.allow_removal(confirmed),
            ..request.clone()
        };
        loop {
            match call(session, &request, is_slow).await {
                Err(failure)
                    if failure.reason == IMAGE_FETCHING && (!validate_only || request.rehearse) =>
                {
                    session.printer.say(&failure.message)
                }
                answer => return answer,
            }
        }
    });
    sent.await
}

pub(super) async fn call(
    session: &Session,
    request: &v1::ApplyManifestsRequest,
    is_slow: bool,
) -> Result<v1::ApplyResponse, Failure> {
    let (method, request) = (rpc::apply::ApplyManifests, request.clone());
    if is_slow {
        session.client.call_as(CallKind::Idempotent, method, request).await
    } else {
        session.client.computed_change(method, request).await
    }
}

/// Applies one complete resource.
pub(in crate::command) async fn send(
    session: &Session,
    draft: Draft,
) -> Result<v1::ApplyResponse, Failure> {
    let sent = session.guarded_change(async |validate_only, confirmed| {
        let request = v1::ApplyRequest {
            documents: vec![v1::Document { draft: Some(draft.clone()) }],
            validate_only,
            request_id: request_id()?,
            at_revision: confirmed,
            allow_removal: session.allow_removal(confirmed),
        };
        session.client.change(rpc::apply::Apply, request).await
    });
    sent.await
}
