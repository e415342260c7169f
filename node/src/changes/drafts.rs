//! Complete resources of the typed methods that have passwords. They are hidden like those of manifests.

use super::{ChangeApplier, Options, Plan, consent::Consent, dry_run::DryRun, passwords};
use api::{convert::draft, json::Schema, v1};
use manifest::{
    Kind, Target,
    deploy::passwords::{has_passwords, replacement},
};
use model::Rejection;
use node_core::{
    access::AuthorizedCall,
    grpc_status::{of_decision, rejected},
};
use tonic::Status;

/// A typed request whose caller may apply all its documents.
#[derive(Default)]
pub(crate) struct DraftRequest<'a> {
    pub(crate) documents: &'a [v1::Document],
    /// Whether the field of a rejection begins with the position of its document.
    pub(crate) is_batch: bool,
    pub(crate) validate_only: bool,
    pub(crate) request_id: &'a str,
    pub(crate) at_revision: u64,
    pub(crate) allow_removal: &'a [i32],
}

struct Drafts {
    documents: Vec<v1::Document>,
    is_batch: bool,
}

impl Drafts {
    fn add(
        &self,
        schema: &Schema,
        trial: &mut DryRun,
        position: usize,
        document: &v1::Document,
    ) -> Result<(), Status> {
        let add = |dry_run: &mut DryRun, complete: v1::Document| {
            dry_run.attempt(|attempt| attempt.add_command(draft::command(complete)?))
        };
        let mut document = document.clone();
        if let Some(target) = Target::of(&document) {
            let present = trial.present(schema, &target);
            // A version never changes, also if an earlier release has stored it with its passwords.
            let is_stored = target.kind == Kind::Package && present.is_some();
            if is_stored && add(trial, document.clone()).is_ok() {
                return Ok(());
            }
            let mut change = replacement(schema, present.as_ref(), document);
            let at = (&target, present.as_ref());
            if let Some(kept) = passwords::hide(schema, trial, at, &mut change, false)? {
                trial.warnings.push(v1::Warning {
                    resource: target.resource.clone(),
                    code: "PASSWORD_VISIBLE".to_owned(),
                    message: format!("{}; {}", kept.message, kept.remedy),
                });
            }
            document = change.document;
        }
        add(trial, document).map_err(|mut rejection| {
            if self.is_batch {
                let dot = if rejection.field.is_empty() { "" } else { "." };
                rejection.field = format!("documents[{position}]{dot}{}", rejection.field);
            }
            of_decision(&rejection)
        })
    }
}

impl Plan for Drafts {
    fn build(&self, schema: &Schema, trial: &mut DryRun) -> Result<(), Status> {
        for (position, document) in self.documents.iter().enumerate() {
            self.add(schema, trial, position, document)?;
        }
        trial.add_passwords()
    }

    fn error(&self, _position: usize, rejection: Rejection) -> Status {
        rejected(rejection)
    }
}

impl ChangeApplier {
    /// Applies documents together with the secrets of their passwords. `None` if they have none, and nothing is applied.
    pub(crate) async fn apply_with_passwords<T: api::json::Message>(
        &self,
        call: &AuthorizedCall<T>,
        request: DraftRequest<'_>,
    ) -> Result<Option<v1::ApplyResponse>, Status> {
        let DraftRequest { documents, is_batch, validate_only, .. } = request;
        if !documents.iter().any(has_passwords) {
            return Ok(None);
        }
        let options = Options {
            consent: Consent::of(request.allow_removal, validate_only),
            ..self.options(call, validate_only, request.request_id, request.at_revision)?
        };
        let plan = Drafts { documents: documents.to_vec(), is_batch };
        let mut response = Box::pin(self.commit(call, options, plan)).await?;
        // A caller finds the outcome of a document by its position.
        let targets = Vec::from_iter(documents.iter().filter_map(Target::of));
        response
            .outcomes
            .retain(|outcome| targets.iter().any(|target| target.resource == outcome.resource));
        Ok(Some(response))
    }

    /// [`Self::apply_with_passwords`] for one document.
    pub(crate) async fn apply_one_with_passwords<T: api::json::Message>(
        &self,
        call: &AuthorizedCall<T>,
        request: DraftRequest<'_>,
    ) -> Result<Option<v1::Outcome>, Status> {
        let response = self.apply_with_passwords(call, request).await?;
        Ok(response.map(|mut all| v1::Outcome {
            forecast: all.forecast,
            warnings: all.warnings,
            ..all.outcomes.pop().unwrap_or_default()
        }))
    }
}
