//! `Apply.ApplyManifests`: reads the manifests, checks access, finds their images, and collects all errors.

use super::{
    ChangeApplier, Plan, consent::Consent, dry_run::DryRun, passwords, secrets::set_command,
    versions,
};
use api::{
    json::Schema,
    reason::bad_field,
    status::{ClientError, class_of, manifest_errors},
    v1::{self, ApplyMode, document::Draft},
};
use consensus::Ledger;
use manifest::{Change, Document, Errors, ImageDefaults, Kind, Target, import::Import};
use model::{Class, Command, Name, Rejection, State, rejection::Code};
use node_core::{NodeContext, access::AuthorizedCall, grpc_status::rejected, rows::unknown};
use std::collections::{BTreeMap, BTreeSet};
use tonic::Status;

pub(super) type ApplyCall = AuthorizedCall<v1::ApplyManifestsRequest>;

/// A manifest of the request.
pub(super) struct ManifestEntry {
    pub(super) document: Document,
    /// Its resource and, unless it is a patch, its draft.
    pub(super) read: Result<(Target, v1::Document), Errors>,
    /// The rejections of its images.
    pub(super) rejections: Vec<Rejection>,
    pub(super) images: ImageDefaults,
}

impl ManifestEntry {
    /// Reads a complete manifest.
    pub(super) fn complete(schema: &Schema, document: Document, tenant: &str) -> Self {
        let read = document
            .draft(schema, tenant)
            .and_then(|draft| Ok((Target::of(&draft).ok_or_else(Vec::new)?, draft)));
        Self { document, read, rejections: Vec::new(), images: ImageDefaults::new() }
    }
}

pub(super) struct Manifests {
    pub(super) entries: Vec<ManifestEntry>,
    /// The rest of an import, whose documents are the entries.
    pub(super) import: Import,
    /// Whether they are in the plan of a viewer, who must not test guesses of passwords.
    pub(super) is_offline: bool,
    tenant: String,
    mode: ApplyMode,
}

/// The reason why a manifest cannot be applied.
pub(super) enum Failure {
    Invalid(Errors),
    Rejected(Vec<Rejection>),
}

impl Manifests {
    pub(super) fn read(
        schema: &Schema,
        mut import: Import,
        tenant: String,
        mode: i32,
    ) -> Result<Self, Status> {
        let unknown = |_| {
            rejected(bad_field("mode", "unknown mode", "write merge, patch or patch_or_create"))
        };
        let mode = ApplyMode::try_from(mode).map_err(unknown)?;
        let entry = |document: Document| {
            if matches!(mode, ApplyMode::Unspecified | ApplyMode::Merge) {
                return ManifestEntry::complete(schema, document, &tenant);
            }
            let read =
                document.patch_target(&tenant).map(|target| (target, v1::Document::default()));
            ManifestEntry { document, read, rejections: Vec::new(), images: ImageDefaults::new() }
        };
        let entries = std::mem::take(&mut import.documents).into_iter().map(entry).collect();
        Ok(Self { entries, import, is_offline: false, tenant, mode })
    }

    /// The drafts of the manifests that could be read.
    pub(super) fn drafts(&self) -> impl Iterator<Item = &Draft> {
        self.entries.iter().filter_map(|entry| entry.read.as_ref().ok()?.1.draft.as_ref())
    }

    /// The commands that store the logins of imported registries.
    pub(super) fn logins(
        &self,
        context: &NodeContext,
        state: &State,
    ) -> Result<Vec<Command>, Status> {
        let Ok(tenant) = Name::new(&self.tenant) else { return Ok(Vec::new()) };
        self.import
            .logins
            .iter()
            .map(|(name, (user, password))| {
                set_command(
                    context,
                    state,
                    (&tenant, name),
                    &[("username", user), ("password", password)],
                )
            })
            .collect()
    }

    /// Moves each new package version before its first deployment, as in a folder with `deployment.yaml` and `package.yaml`.
    fn put_packages_first(&mut self, state: &State) {
        let deployed = |entry: &ManifestEntry| {
            let (target, document) = entry.read.as_ref().ok()?;
            let Some(Draft::Deployment(draft)) = &document.draft else { return None };
            let (tenant, spec) = (api::resource::tenant(&target.resource)?, draft.spec.as_ref()?);
            let is_new =
                state.package(&tenant, &Name::new(&spec.package).ok()?, &spec.version).is_none();
            is_new.then(|| {
                format!("tenants/{tenant}/packages/{}/versions/{}", spec.package, spec.version)
            })
        };
        for position in 0..self.entries.len() {
            let Some(package) = deployed(&self.entries[position]) else { continue };
            let first = self.entries.iter().position(|entry| {
                entry.read.as_ref().is_ok_and(|(target, _)| target.resource == package)
            });
            if let Some(later) = first.filter(|first| *first > position) {
                self.entries[position..=later].rotate_right(1);
            }
        }
    }

    /// Moves each deployment behind those whose packages it requires. Else it would create them itself.
    /// Host configurations come last, because they name hosts and secrets, and keep the permissions that jobs use.
    pub(super) fn put_providers_first(&mut self, state: &State) {
        let config = Some(Kind::Simple(model::ObjectKind::HostConfig));
        self.entries.sort_by_key(|entry| entry.document.kind() == config);
        let mut requires: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        let deployed = self
            .entries
            .iter()
            .filter_map(|entry| entry.read.as_ref().ok())
            .filter(|(document, _)| document.kind == Kind::Deployment);
        let tenants: BTreeSet<Name> =
            deployed.filter_map(|(target, _)| api::resource::tenant(&target.resource)).collect();
        for package in tenants.iter().flat_map(|tenant| state.packages_of(tenant)) {
            for requirement in package.catalog.requirements() {
                requires
                    .entry(package.meta.name.to_string())
                    .or_default()
                    .insert(requirement.package.to_string());
            }
        }
        for draft in self.drafts() {
            let Draft::Package(v1::PackageDraft { resource, catalog: Some(catalog), .. }) = draft
            else {
                continue;
            };
            let required = catalog
                .profiles
                .iter()
                .flat_map(|profile| &profile.requires)
                .map(|requirement| requirement.package.clone());
            requires
                .entry(resource.split('/').nth(3).unwrap_or_default().to_owned())
                .or_default()
                .extend(required);
        }
        let package_of = |entry: &ManifestEntry| match &entry.read.as_ref().ok()?.1.draft {
            Some(Draft::Deployment(draft)) => Some(draft.spec.as_ref()?.package.clone()),
            _ => None,
        };
        // From the end, so that the entries behind one are in order already.
        for position in (0..self.entries.len()).rev() {
            let (mut open, mut needed) =
                (Vec::from_iter(package_of(&self.entries[position])), BTreeSet::new());
            while let Some(name) = open.pop() {
                open.extend(
                    requires
                        .get(&name)
                        .into_iter()
                        .flatten()
                        .filter(|package| needed.insert(*package))
                        .cloned(),
                );
            }
            let later = &mut self.entries[position..];
            if let Some(last) = later
                .iter()
                .rposition(|entry| package_of(entry).is_some_and(|name| needed.contains(&name)))
            {
                later[..=last].rotate_left(1);
            }
        }
    }

    /// The change that a manifest makes after those of the trial.
    pub(super) fn change(
        &self,
        schema: &Schema,
        trial: &mut DryRun,
        entry: &ManifestEntry,
    ) -> Result<Change, Failure> {
        let (target, draft) =
            entry.read.as_ref().map_err(|errors| Failure::Invalid(errors.clone()))?;
        if !entry.rejections.is_empty() {
            return Err(Failure::Rejected(entry.rejections.clone()));
        }
        let one = |rejection| Failure::Rejected(vec![rejection]);
        let present = trial.present(schema, target);
        let change = match (self.mode, &present) {
            (ApplyMode::Unspecified | ApplyMode::Merge, _) => {
                let mut draft = draft.clone();
                let warnings =
                    entry.document.fill_defaults(trial.so_far(), &entry.images, &mut draft);
                trial.warnings.extend(warnings);
                if trial.so_far().is_before(18) {
                    entry.document.merge(schema, draft, present.as_ref())
                } else {
                    entry.document.merge_for_hiding(schema, draft, present.as_ref())
                }
            }
            (ApplyMode::Patch, None) => {
                return Err(one(unknown(
                    &api::resource::parse("resource", &target.resource).map_err(one)?,
                )));
            }
            _ => entry.document.patch((schema, trial.so_far()), &self.tenant, present.as_ref()),
        };
        let mut change = change.map_err(Failure::Invalid)?;
        let kept = passwords::hide(
            schema,
            trial,
            (target, present.as_ref()),
            &mut change,
            self.is_offline,
        )
        .map_err(|status| {
            one(rejection_of(status).unwrap_or_else(|other| Code::Conflict.reject(other.message())))
        })?;
        kept.map_or(Ok(change), |rejection| Err(one(rejection)))
    }

    pub(super) fn add(
        &self,
        schema: &Schema,
        trial: &mut DryRun,
        entry: &ManifestEntry,
    ) -> Result<(), Failure> {
        let change = self.change(schema, trial, entry)?;
        let is_generated = trial.is_of_source() && entry.document.content_version().is_some();
        let add = match self.mode {
            _ if is_generated => DryRun::add_generated,
            ApplyMode::Patch => DryRun::add_patch,
            ApplyMode::PatchOrCreate => DryRun::add_fields,
            ApplyMode::Unspecified | ApplyMode::Merge => DryRun::add,
        };
        add(trial, change).map_err(|rejection| Failure::Rejected(vec![rejection]))
    }
}

impl Plan for Manifests {
    fn build(&self, schema: &Schema, trial: &mut DryRun) -> Result<(), Status> {
        let mut failures = Vec::new();
        for entry in &self.entries {
            if tokio::time::Instant::now() > trial.deadline {
                return Err(api::status::overloaded());
            }
            let failure = self.add(schema, trial, entry).err();
            failures.extend(failure.map(|failure| (&entry.document, failure)));
        }
        if !failures.is_empty() || !self.import.errors.is_empty() {
            return Err(status_of(self.import.errors.clone(), failures));
        }
        let logins = self.logins(&trial.context, trial.state())?;
        logins.into_iter().try_for_each(|command| trial.add_command(command)).map_err(rejected)?;
        trial.add_passwords()
    }

    fn error(&self, position: usize, rejection: Rejection) -> Status {
        match self.entries.get(position) {
            Some(entry) => {
                manifest_errors::status(vec![entry.document.locate(&rejection)], Some(&rejection))
            }
            None => rejected(rejection),
        }
    }
}

/// The status for `errors` and the failures of manifests, without those that follow from an earlier one.
pub(super) fn status_of(mut errors: Errors, failures: Vec<(&Document, Failure)>) -> Status {
    let (mut failed, mut first) = (Vec::<&Document>::new(), None);
    for (document, failure) in failures {
        match failure {
            Failure::Invalid(found) => errors.extend(found),
            Failure::Rejected(rejections) => {
                for rejection in rejections {
                    if !failed.iter().any(|earlier| follows_from(earlier, document, &rejection)) {
                        errors.push(document.locate(&rejection));
                        first.get_or_insert(rejection);
                    }
                }
            }
        }
        failed.push(document);
    }
    manifest_errors::status(errors, first.as_ref())
}

/// Whether a manifest is rejected only because it refers to an `earlier` one that has an error of its own.
fn follows_from(earlier: &Document, document: &Document, rejection: &Rejection) -> bool {
    if earlier.name().is_none() {
        // It could not be read, so it may be the missing resource.
        return rejection.class == Class::NotFound;
    }
    if rejection.code == Code::UnknownTenant.as_str() {
        return earlier.kind() == Some(Kind::Tenant);
    }
    rejection.class == Class::NotFound
        && earlier.name().is_some_and(|name| document.rejected_value(rejection) == Some(name))
}

/// The rejection in a status; the status itself if another try may succeed.
pub(super) fn rejection_of(status: Status) -> Result<Rejection, Status> {
    let error = ClientError::from(status.clone());
    let class =
        class_of(error.code).filter(|_| !error.reason.is_empty() && !error.is_worth_repeating());
    let ClientError { reason: code, field, message, remedy, metadata: details, .. } = error;
    Ok(Rejection { class: class.ok_or(status)?, code, message, field, remedy, details })
}

impl ChangeApplier {
    pub(crate) async fn apply_manifests(
        &self,
        mut call: ApplyCall,
    ) -> Result<v1::ApplyResponse, Status> {
        let v1::ApplyManifestsRequest { validate_only, request_id, at_revision, .. } =
            &call.request;
        let mut options = self.options(&call, *validate_only, request_id, *at_revision)?;
        options.reason.clone_from(&call.request.reason);
        options.now = call.request.now;
        options.consent = Consent::of(&call.request.allow_removal, *validate_only)
            .map(|consent| consent.with_now(call.request.now));
        let mut memory = self.admit(&call).await?;
        let mut import = self.sources(&mut call).await?;
        // The request may now wait for other registries. Its drafts and changes are copies of the documents.
        memory.shrink(4 * import.documents.iter().map(Document::size).sum::<usize>());
        let (tenant, mode) = (call.request.tenant.clone(), call.request.mode);
        let given = std::mem::take(&mut call.request.content_versions);
        let read = move |changes: &Self| {
            let keys = super::VersionKeys { context: changes.context.clone(), is_offline: false };
            versions::fill(changes.schema()?, &mut import.documents, &tenant, &given, &keys);
            Manifests::read(changes.schema()?, import, tenant, mode)
        };
        let mut manifests = self.compute(&call, read).await?;
        self.context.linearize(call.deadline).await?;
        // Before any resource or image is read: errors and changed fields would show them.
        options.is_limited = Box::pin(self.authorize_manifests(&call, &manifests)).await?;
        if call.request.rehearse {
            let targets = manifests.entries.iter().filter_map(|entry| entry.read.as_ref().ok());
            let targets = targets.filter(|(target, _)| target.kind == Kind::Deployment);
            let tenants =
                targets.filter_map(|(own, _)| api::resource::tenant(&own.resource)).collect();
            Box::pin(self.admit_rehearsal(&call, tenants, &mut options)).await?;
        }
        let mut images = BTreeMap::new();
        if self.remembered(&options).is_none() {
            let state = self.context.ledger.read(State::clone);
            versions::keep_stored(&state, &mut manifests, &mut call.request.images);
            drop(state);
            images = self.put_digests(&call, &mut manifests, &mut options).await?;
        }
        options.warnings.append(&mut manifests.import.warnings);
        let state = self.context.ledger.read(State::clone);
        manifests.put_packages_first(&state);
        manifests.put_providers_first(&state);
        // Role bindings need their identity provider, whatever the order of the files.
        manifests
            .entries
            .sort_by_key(|entry| entry.document.kind() != Some(Kind::IdentityProvider));
        drop(state);
        let sheet_parts = manifests.import.sheet_parts;
        Ok(v1::ApplyResponse {
            images,
            sheet_parts,
            ..self.commit(&call, options, manifests).await?
        })
    }

    /// Checks that the caller may apply a resource.
    pub(super) async fn require_applying(
        &self,
        call: &ApplyCall,
        kind: v1::Kind,
        resource: &str,
    ) -> Result<(), Status> {
        let (requirement, tenant) = api::access::applying(kind, resource).map_err(rejected)?;
        call.require_on(&self.context, (requirement, tenant.as_ref()), resource).await
    }
}
