//! `Deployments.Deploy` for a Compose project: translates it, finds its images, and applies its package, its secret and its
//! deployment as one change.
//!
//! `files` answers the questions of the translation from the request, `secret` keeps the values of all versions, and `tags`
//! decides which images are looked up again. `kept` stores the files for a later `edit`. `outdated` finds the later changes that
//! a deploy undoes. `of_commit` offers the same steps to a Git source.

mod edit;
mod files;
mod images;
mod kept;
mod of_commit;
mod outdated;
mod secret;
mod tags;

pub(crate) use kept::compose_files;
pub(super) use of_commit::Project;
pub(crate) use secret::owner_of_secret;
pub(super) use secret::{ProjectSecret, has_passwords};

use super::{ChangeApplier, Options, Plan, deployer, dry_run::DryRun, folder::EncryptedFiles};
use api::{json::Schema, status::manifest_errors, v1};
use artifact::content::PackedContent;
use consensus::Ledger;
use edit::Edit;
use files::SentFiles;
use kept::KeptProject;
use manifest::{
    Document, ImageDefaults,
    deploy::compose::{self as stack, Choices},
    import::compose::{self, Bindings, Build, Inputs, Shipped},
};
use model::{Caller, Command, Name, Rejection, State, rejection::Code};
use node_core::{
    access::AuthorizedCall,
    audit::{self, Entry},
    grpc_status::rejected,
    limits::MEMORY_SHARE,
    rows::name_in,
};
use std::sync::Arc;
use tags::Tags;
use tonic::Status;

type DeployCall = AuthorizedCall<v1::DeployRequest>;

/// A translated project.
struct Stack {
    /// The request without its files.
    request: v1::DeployRequest,
    tenant: Name,
    name: Name,
    /// The choices with which it was translated, and those that it leaves.
    before: Choices,
    after: Choices,
    /// The manifest of the package, and its draft.
    document: Document,
    draft: v1::Document,
    images: ImageDefaults,
    tags: Tags,
    builds: Vec<Build>,
    secret: ProjectSecret,
    inputs: Inputs,
    kept: KeptProject,
    /// See [`v1::ComposeProject::edits`].
    edits: String,
    /// Whether it takes the rest of the project from the kept files.
    is_edit: bool,
}

/// The things that a project needs or shows beside its resources.
#[derive(Default)]
struct Attachments {
    /// The shipped paths that this node has packed.
    packed: Vec<PackedContent>,
    /// The commands that would register all shipped paths.
    registrations: Vec<Command>,
    /// The paths, secret variables and warnings.
    answer: v1::ApplyResponse,
}

impl Attachments {
    /// Adds the paths and the secret variables to the answer about the deployment `resource`.
    fn describe(&mut self, translation: &compose::Translation, before: &Choices, resource: &str) {
        let answer = &mut self.answer;
        answer.paths = before.outcomes(translation);
        let variables = translation.secrets.iter();
        answer.secret_variables =
            variables.map(|secret| format!("{}.{}", secret.application, secret.variable)).collect();
        answer.secret_variables.dedup();
        answer.warnings.iter_mut().for_each(|warning| resource.clone_into(&mut warning.resource));
    }
}

impl Stack {
    /// Adds the package version and its values. Returns the version.
    fn add_package(&self, schema: &Schema, trial: &mut DryRun) -> Result<String, Status> {
        let (tenant, name, error) = (&self.tenant, &self.name, |rejection| self.status(rejection));
        stack::check_name(trial.so_far(), tenant, name).map_err(rejected)?;
        if ![&self.before, &self.after].contains(&&Choices::of(trial.state(), tenant, name))
            || self.tags.is_outdated(trial.state(), tenant, name)
        {
            let message = format!("the paths, options or images of {name} have just been changed");
            let remedy = "look at a new plan, and deploy again".to_owned();
            return Err(rejected(Rejection { remedy, ..Code::Conflict.reject(message) }));
        }
        let mut draft = self.draft.clone();
        // Its warnings are about the defaults of earlier releases, which no such package had.
        self.document.fill_defaults(trial.state(), &self.images, &mut draft);
        let (version, change, warnings) = stack::package(
            (schema, trial.state()),
            (tenant, name),
            (draft, &self.after, &self.tags.images[..]),
        )
        .map_err(error)?;
        change.into_iter().try_for_each(|change| trial.add_generated(change)).map_err(error)?;
        trial.warnings.extend(warnings);
        self.secret.add_to(trial, &version)?;
        Ok(version)
    }

    /// The status for a rejection of one of its resources.
    fn status(&self, rejection: Rejection) -> Status {
        if rejection.field.contains("applications") {
            manifest_errors::status(vec![self.document.locate(&rejection)], Some(&rejection))
        } else {
            at_manifest_field(rejection)
        }
    }
}

fn at_manifest_field(rejection: Rejection) -> Status {
    rejected(Rejection { field: manifest::field_path(&rejection.field), ..rejection })
}

/// `None` if the log has the answer already.
impl Plan for Option<Arc<Stack>> {
    fn build(&self, schema: &Schema, trial: &mut DryRun) -> Result<(), Status> {
        let own = self.as_ref().ok_or_else(api::status::unknown_outcome)?;
        let at = (&own.tenant, &own.name);
        edit::check_current(trial.state(), at, &own.edits)?;
        let version = own.add_package(schema, trial)?;
        let outdated = own.outdated_warnings(trial, &version);
        trial.warnings.extend(outdated);
        let earlier = KeptProject::present(&trial.context, trial.state(), at).unwrap_or_default();
        let traced = own.is_edit.then(|| own.kept.edited_from(&earlier));
        traced.as_ref().unwrap_or(&own.kept).add_to(trial, at, &version)?;
        let named = (&own.name, version.as_str());
        let changes = stack::deployment((schema, trial.so_far()), &own.request, named, &own.after);
        changes
            .map_err(rejected)?
            .into_iter()
            .try_for_each(|change| trial.add(change))
            .map_err(|rejection| own.status(rejection))?;
        if let Some(mut report) = trial.report(Some(&own.inputs)) {
            report.losses.extend(own.undone_edits(trial.state(), &earlier, &version));
            trial.reports.push(report);
        }
        Ok(())
    }

    fn error(&self, _position: usize, rejection: Rejection) -> Status {
        match self {
            Some(own) => own.status(rejection),
            None => at_manifest_field(rejection),
        }
    }
}

impl ChangeApplier {
    /// `request` is that of `call`, without its source.
    pub(super) async fn deploy_project(
        &self,
        call: &DeployCall,
        (request, project): (v1::DeployRequest, v1::ComposeProject),
        mut options: Options,
    ) -> Result<v1::ApplyResponse, Status> {
        stack::check(&request, &project).map_err(rejected)?;
        self.context.linearize(call.deadline).await?;
        if self.remembered(&options).is_some() {
            let mut response = self.commit(call, options, None::<Arc<Stack>>).await?;
            kept::take_outcome(&mut response);
            return Ok(response);
        }
        if request.validate_only && (project.with_diff || !project.edits.is_empty()) {
            // Such a plan shows parts of the kept files, and has no command that the audit log would get.
            let resource = Name::new(&request.name).map(|name| format!("/deployments/{name}"));
            let resource = format!(
                "tenants/{}{}",
                name_in("tenant", &request.tenant)?,
                resource.unwrap_or_default()
            );
            audit::note(
                &self.context,
                &call.caller,
                Entry::new("call.Deployments.Deploy", resource).with("validate_only", true),
            );
        }
        // The size of an archive and of aliases is unknown until they are read.
        let party = call.party(&self.context);
        let mut memory =
            self.context.turns.requests.wait(&party, MEMORY_SHARE, call.deadline).await?;
        let state = self.context.ledger.read(State::clone);
        let deployer = options.is_limited.then(|| call.caller.clone());
        let read = move |changes: &Self| {
            changes.read_request((&state, deployer.as_ref()), request, project)
        };
        let (mut own, Attachments { packed, registrations, answer }) =
            Box::pin(self.compute(call, read)).await?;
        // The request may now wait for other registries.
        let layers: usize = packed.iter().map(|content| content.layer.len()).sum();
        memory.shrink(layers + own.secret.size() + own.kept.size() + 4 * own.document.size());
        options.warnings.extend(own.keep_images(self.images.as_ref()));
        let images = self.find_images(call, &mut own, &mut options).await?;
        options.warnings.extend(own.updated_images());
        let own = Arc::new(own);
        if options.is_preview() {
            options.registrations.extend(registrations);
        } else if !packed.is_empty() {
            // A request that is rejected stores no files.
            let trial = Options { rehearse: false, registrations, ..options.clone() };
            let trial = Options { validate_only: true, request_id: None, ..trial };
            self.commit(call, trial, Some(own.clone())).await?;
            for content in &packed {
                self.store_content(&own.tenant, content, (false, call.deadline)).await?;
                let sent = model::Digest(*content.digest.as_bytes());
                self.context.note_upload((&own.tenant, &call.caller), sent);
            }
        }
        options.warnings.extend(answer.warnings);
        let v1::ApplyResponse { paths, secret_variables, site_values, compose_files, .. } = answer;
        let mut response = self.commit(call, options, Some(own)).await?;
        let changed = kept::take_outcome(&mut response);
        response.compose_files =
            compose_files.map(|files| v1::ComposeFilesChange { changed, ..files });
        if response.outcomes.last().is_some_and(|deployment| !deployment.changed) {
            // Its package has at most got a new record of its inputs.
            response
                .outcomes
                .retain(|outcome| outcome.resource.split('/').nth(2) != Some("packages"));
        }
        Ok(v1::ApplyResponse { images, paths, secret_variables, site_values, ..response })
    }

    /// Translates the project of an operator, and compares it with the kept one.
    fn read_request(
        &self,
        (state, deployer): (&State, Option<&Caller>),
        request: v1::DeployRequest,
        project: v1::ComposeProject,
    ) -> Result<(Stack, Attachments), Status> {
        let with_diff = project.with_diff;
        let (stack, mut attachments) =
            self.translate((state, deployer), request, project, None, false)?;
        let present = || KeptProject::present(&self.context, state, (&stack.tenant, &stack.name));
        let diffs = with_diff.then(present).flatten().map(|earlier| stack.kept.diffs(&earlier));
        attachments.answer.compose_files =
            Some(v1::ComposeFilesChange { diffs: diffs.unwrap_or_default(), changed: false });
        Ok((stack, attachments))
    }

    /// With `hides_passwords` the result does not depend on secret values: see [`ProjectSecret::stand_in`]. Only a source
    /// has `encrypted`. `deployer` is the caller, if it has only that role.
    fn translate(
        &self,
        (state, deployer): (&State, Option<&Caller>),
        mut request: v1::DeployRequest,
        mut project: v1::ComposeProject,
        encrypted: Option<&EncryptedFiles>,
        hides_passwords: bool,
    ) -> Result<(Stack, Attachments), Status> {
        let tenant = name_in("tenant", &request.tenant)?;
        let edit = Edit::complete(&self.context, state, (&tenant, &request), &mut project)?;
        let files = SentFiles::take(&mut project, &std::mem::take(&mut request.data), encrypted)?;
        let is_of_source = encrypted.is_some();
        let options = Choices::default().options(&request.name, &project);
        let name = name_in("name", &files.outcome(compose::deployment_name(&files, &options))?)?;
        deployer::check_name(&self.context, (state, deployer), (&tenant, &name))?;
        let before = Choices::of(state, &tenant, &name);
        let kept =
            if is_of_source { before.without_drift(state, &tenant, &name) } else { before.clone() };
        let options = kept.without(&request.unset, is_of_source).options(&request.name, &project);
        let options = compose::Options { is_of_source, ..options };
        let loaded = files.outcome(compose::load(&files, &options))?;
        stack::check_name(state, &tenant, &name).map_err(rejected)?;
        let mut translation = files.outcome(compose::translate(&loaded, &files, &options))?;
        files.check_links(&translation, &options)?;
        let mut attachments = Attachments::default();
        attachments.answer.warnings.clone_from(&translation.warnings);
        if let Some(edit) = &edit {
            attachments.answer.warnings.extend(edit.check(&translation, &options)?);
            edit.forget_guesses(&mut translation, &options);
        }
        let after = kept.after((&project, &request.unset), &translation);
        let digests = files.ship(&tenant, &translation, &mut attachments)?;
        let secret = if hides_passwords {
            ProjectSecret::stand_in(state, (&tenant, &name), &translation.secrets)?
        } else {
            ProjectSecret::new(&self.context, (&tenant, &name), &translation.secrets)?
        };
        let bindings = Bindings {
            version: "0",
            secret: &|value| secret.reference(&self.context, value),
            content: &|shipped: &Shipped| digests.get(&shipped.path).cloned().unwrap_or_default(),
        };
        let document = translation.document(&after.manifest(&translation, bindings));
        let draft = document.draft(self.schema()?, tenant.as_str());
        let mut draft = draft.map_err(|errors| manifest_errors::status(errors, None))?;
        stack::record_inputs(&translation.inputs, &mut draft);
        attachments.describe(
            &translation,
            &before,
            &format!("tenants/{tenant}/deployments/{name}"),
        );
        attachments.answer.site_values = after.site_values().map_err(rejected)?;
        // The choices keep the other values.
        project.values.retain(|name, _| !attachments.answer.site_values.contains_key(name));
        let seen = v1::ComposeProject { values: project.values, ..files.into_seen() };
        let (is_edit, carried) =
            (edit.is_some(), edit.map(|edit| edit.carried).unwrap_or_default());
        let (images, builds) = (ImageDefaults::new(), translation.builds);
        let tags = Tags::new(state, (&tenant, &name), translation.images, project.pull);
        let own = Stack {
            request,
            tenant,
            name,
            before,
            after,
            document,
            draft,
            images,
            tags,
            builds,
            secret,
            kept: KeptProject::new(seen, &translation.inputs, carried),
            inputs: translation.inputs,
            edits: project.edits,
            is_edit,
        };
        Ok((own, attachments))
    }
}

#[cfg(test)]
mod tests;
