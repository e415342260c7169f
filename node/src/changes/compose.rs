//! `Deployments.Deploy` for a Compose project: translates it, finds its images, and applies its package, its secret and its
//! deployment as one change.
//!
//! `files` answers the questions of the translation from the request, `secret` keeps the values of all versions, and `tags`
//! decides which images are looked up again. `of_commit` offers the same steps to a Git source.

mod files;
mod of_commit;
mod secret;
mod tags;

pub(super) use of_commit::Project;
pub(super) use secret::has_passwords;
pub(crate) use secret::owner_of_secret;

use super::{
    ChangeApplier, Options, Plan, dry_run::DryRun, folder::EncryptedFiles, images::ResolvedImage,
    lookup::LOOKUPS_MAX, manifests::rejection_of,
};
use api::{json::Schema, status::manifest_errors, v1};
use artifact::{Reference, content::PackedContent};
use consensus::Ledger;
use files::SentFiles;
use futures::{StreamExt, stream};
use manifest::{
    Document, ImageDefaults,
    deploy::compose::{self as stack, Choices},
    import::compose::{self, Bindings, Build, Inputs, Shipped},
};
use model::{Class, Command, Name, Rejection, Repository, State, rejection::Code};
use node_core::{
    access::AuthorizedCall, grpc_status::rejected, limits::MEMORY_SHARE, rows::name_in,
};
use secret::ProjectSecret;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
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
        let version = own.add_package(schema, trial)?;
        let named = (&own.name, version.as_str());
        let changes = stack::deployment((schema, trial.so_far()), &own.request, named, &own.after);
        changes
            .map_err(rejected)?
            .into_iter()
            .try_for_each(|change| trial.add(change))
            .map_err(|rejection| own.status(rejection))?;
        trial.reports.extend(trial.report(Some(&own.inputs)));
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
            return self.commit(call, options, None::<Arc<Stack>>).await;
        }
        // The size of an archive and of aliases is unknown until they are read.
        let party = call.party(&self.context);
        let mut memory =
            self.context.turns.requests.wait(&party, MEMORY_SHARE, call.deadline).await?;
        let state = self.context.ledger.read(State::clone);
        let read = move |changes: &Self| changes.translate(&state, request, project, None, false);
        let (mut own, Attachments { packed, registrations, answer }) =
            Box::pin(self.compute(call, read)).await?;
        // The request may now wait for other registries.
        let layers: usize = packed.iter().map(|content| content.layer.len()).sum();
        memory.shrink(layers + own.secret.size() + 4 * own.document.size());
        options.warnings.extend(own.keep_images(self.images.as_ref()));
        let images = self.find_images(call, &mut own, &mut options).await?;
        options.warnings.extend(own.updated_images());
        let own = Arc::new(own);
        if options.validate_only {
            options.registrations.extend(registrations);
        } else if !packed.is_empty() {
            // A request that is rejected stores no files.
            let trial =
                Options { validate_only: true, request_id: None, registrations, ..options.clone() };
            self.commit(call, trial, Some(own.clone())).await?;
            for content in &packed {
                self.store_content(&own.tenant, content, (false, call.deadline)).await?;
            }
        }
        options.warnings.extend(answer.warnings);
        let v1::ApplyResponse { paths, secret_variables, site_values, .. } = answer;
        let mut response = self.commit(call, options, Some(own)).await?;
        if response.outcomes.last().is_some_and(|deployment| !deployment.changed) {
            // Its package has at most got a new record of its inputs.
            response
                .outcomes
                .retain(|outcome| outcome.resource.split('/').nth(2) != Some("packages"));
        }
        Ok(v1::ApplyResponse { images, paths, secret_variables, site_values, ..response })
    }

    /// With `hides_passwords` the result does not depend on secret values: see [`ProjectSecret::stand_in`]. Only a source
    /// has `encrypted`.
    fn translate(
        &self,
        state: &State,
        mut request: v1::DeployRequest,
        mut project: v1::ComposeProject,
        encrypted: Option<&EncryptedFiles>,
        hides_passwords: bool,
    ) -> Result<(Stack, Attachments), Status> {
        let tenant = name_in("tenant", &request.tenant)?;
        let files = SentFiles::take(&mut project, &std::mem::take(&mut request.data), encrypted)?;
        let is_of_source = encrypted.is_some();
        let options = Choices::default().options(&request.name, &project);
        let name = name_in("name", &files.outcome(compose::deployment_name(&files, &options))?)?;
        let before = Choices::of(state, &tenant, &name);
        let kept =
            if is_of_source { before.without_drift(state, &tenant, &name) } else { before.clone() };
        let options = kept.without(&request.unset, is_of_source).options(&request.name, &project);
        let options = compose::Options { is_of_source, ..options };
        let loaded = files.outcome(compose::load(&files, &options))?;
        stack::check_name(state, &tenant, &name).map_err(rejected)?;
        let translation = files.outcome(compose::translate(&loaded, &files, &options))?;
        files.check_links(&translation, &options)?;
        let after = kept.after((&project, &request.unset), &translation);
        let mut attachments = Attachments::default();
        attachments.answer.warnings.clone_from(&translation.warnings);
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
        let answer = &mut attachments.answer;
        answer.paths = before.outcomes(&translation);
        let variables = translation.secrets.iter();
        answer.secret_variables =
            variables.map(|secret| format!("{}.{}", secret.application, secret.variable)).collect();
        answer.secret_variables.dedup();
        answer.site_values = after.site_values(state).map_err(rejected)?;
        for warning in &mut answer.warnings {
            warning.resource = format!("tenants/{tenant}/deployments/{name}");
        }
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
            inputs: translation.inputs,
        };
        Ok((own, attachments))
    }

    /// Replaces the names of images by their digests. Returns their full names, or the errors of all services.
    async fn find_images(
        &self,
        call: &DeployCall,
        own: &mut Stack,
        options: &mut Options,
    ) -> Result<BTreeMap<String, String>, Status> {
        let fields = manifest::image_fields(&mut own.draft);
        let names: BTreeSet<String> = fields.iter().map(|field| field.text.clone()).collect();
        let (tenant, builds, preview) = (&own.tenant, &own.builds, options.validate_only);
        let tags = &own.tags;
        let lookups = stream::iter(names).map(|name: String| async move {
            let found = match builds.iter().find(|build| build.image == name) {
                Some(build) => {
                    self.built_image(call, tenant, build, (preview, tags.pulls(&name))).await
                }
                None => self.named_image(call, tenant, &name, preview).await,
            };
            (name, found)
        });
        let resolved: BTreeMap<_, _> = lookups.buffer_unordered(LOOKUPS_MAX).collect().await;
        let (mut full_names, mut rejections) = (BTreeMap::new(), Vec::new());
        for field in fields {
            match resolved.get(field.text.as_str()).cloned() {
                Some(Ok(found)) if found.application.driver() == v1::DriverKind::Container => {
                    full_names.extend(found.full_name.map(|full| (field.text.clone(), full)));
                    *field.text =
                        found.application.artifacts.get("main").cloned().unwrap_or_default();
                    own.images.insert(field.application as usize, found.application);
                    options.warnings.extend(found.warning);
                    options.registrations.extend(found.registration);
                }
                Some(Ok(_)) => {
                    let message = format!("{} is not a container image", field.text);
                    rejections.push(api::reason::bad_field(
                        &field.path,
                        message,
                        "name the image of a container",
                    ));
                }
                Some(Err(status)) => rejections.push(rejection_of(status)?.at(field.path)),
                None => {}
            }
        }
        // The caller repeats the request for an image that is being fetched, which is in vain while another is missing.
        rejections.sort_by_key(|rejection| rejection.code == api::reason::IMAGE_FETCHING);
        let errors: Vec<_> =
            rejections.iter().map(|rejection| own.document.locate(rejection)).collect();
        if errors.is_empty() {
            Ok(full_names)
        } else {
            Err(manifest_errors::status(errors, rejections.first()))
        }
    }

    /// The image of a service with `build`. A name such as `shop-web` means the tenant's own: Docker Hub may have
    /// something else under it. A registry in the name is asked with `pull`, and for a tag that is not here.
    async fn built_image(
        &self,
        call: &DeployCall,
        tenant: &Name,
        build: &Build,
        (preview, pull): (bool, bool),
    ) -> Result<ResolvedImage, Status> {
        let pushed = format!("{tenant}/{}", build.image);
        let repository = Reference::read(&pushed)
            .ok()
            .and_then(|reference| Repository::new(reference.repository.split_once('/')?.1).ok());
        let is_pushed = repository.is_some_and(|repository| {
            self.context
                .ledger
                .read(|state| state.tags_after(tenant, &repository, "").next().is_some())
        });
        let mut rejection =
            Code::UnknownContent.reject(format!("there is no image {}", build.image));
        // The copies of another registry's images are in the same repository as a push under their name.
        let has_registry = Reference::read(&build.image).is_ok_and(|name| name.registry.is_some());
        let has_tag =
            self.images.as_ref().is_some_and(|all| all.known_tag(tenant, &pushed).is_some());
        let asks_registry =
            if is_pushed { has_registry && (pull || !has_tag) } else { build.image.contains('/') };
        let mut warning = None;
        if asks_registry {
            match self.named_image(call, tenant, &build.image, preview).await {
                Ok(found) => return Ok(found),
                Err(status) => rejection = rejection_of(status)?,
            }
            warning = Some(v1::Warning {
                resource: format!("tenants/{tenant}"),
                code: "EARLIER_COPY".to_owned(),
                message: format!("{}; {pushed} is used instead", rejection.message),
            });
        }
        if is_pushed && (has_tag || !asks_registry) && rejection.class != Class::Aborted {
            match self.named_image(call, tenant, &pushed, preview).await {
                Ok(found) => return Ok(ResolvedImage { warning, ..found }),
                Err(status) => rejection = rejection_of(status)?,
            }
        }
        if rejection.class != Class::Aborted {
            let public = self.context.config.web.public_registry();
            let registry = public.unwrap_or_else(|| self.context.web_addr());
            let [make, push] = build.commands(&format!("{registry}/{tenant}"));
            rejection.remedy = format!(
                "muster does not build images; in the project's folder, run `{make} && {push}`"
            );
        }
        Err(rejected(rejection))
    }
}

#[cfg(test)]
mod tests;
