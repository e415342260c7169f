//! `Apply.ApplyManifests`: reads the manifests, checks access, finds their images, and collects all errors.

use super::{Changes, Options, Plan, images::Found, trial::Trial};
use crate::{
    access::Granted,
    service::{rejected, unknown},
};
use api::{
    json::Schema,
    reason::{INVALID_MANIFEST, bad_field},
    status::{ClientError, class_of, manifest_errors},
    v1::{self, ApplyMode, document::Draft},
};
use consensus::Ledger;
use futures::{StreamExt, stream};
use manifest::{Document, Errors, ImageDefaults, Kind, Target};
use model::{Class, Name, Rejection, rejection::Code};
use std::collections::{BTreeMap, BTreeSet};
use tonic::Status;

/// Images that are looked up at a time.
const LOOKUPS_MAX: usize = 8;
/// The name of the file in the field `data`.
const BODY: &str = "body";

type Call = Granted<v1::ApplyManifestsRequest>;

/// A manifest of the request.
struct Entry {
    document: Document,
    /// Its resource and, unless it is a patch, its draft.
    read: Result<(Target, v1::Document), Errors>,
    /// The rejections of its images.
    rejections: Vec<Rejection>,
    images: ImageDefaults,
}

struct Manifests {
    entries: Vec<Entry>,
    tenant: String,
    mode: ApplyMode,
}

/// The reason why a manifest cannot be applied.
enum Failure {
    Invalid(Errors),
    Rejected(Vec<Rejection>),
}

impl Manifests {
    fn read(
        schema: &Schema,
        request: &v1::ApplyManifestsRequest,
        mut files: Vec<v1::ManifestFile>,
    ) -> Result<Self, Status> {
        let text = manifest::text::decode(&request.data).map_err(|line| {
            let invalid = bad_field(
                "data",
                format!("line {line} is not valid UTF-8"),
                "save the file as UTF-8",
            );
            rejected(Rejection { code: INVALID_MANIFEST.to_owned(), ..invalid })
        })?;
        files.push(v1::ManifestFile { name: BODY.to_owned(), text });
        let unknown = |_| {
            rejected(bad_field(
                "mode",
                "the mode is unknown",
                "write merge, patch or patch_or_create",
            ))
        };
        let (tenant, mode) =
            (request.tenant.clone(), ApplyMode::try_from(request.mode).map_err(unknown)?);
        let entry = |document: Document| {
            let read = match mode {
                ApplyMode::Unspecified | ApplyMode::Merge => document
                    .draft(schema, &tenant)
                    .and_then(|draft| Ok((Target::of(&draft).ok_or_else(Vec::new)?, draft))),
                _ => document.patch_target(&tenant).map(|target| (target, v1::Document::default())),
            };
            Entry { document, read, rejections: Vec::new(), images: ImageDefaults::new() }
        };
        let entries =
            manifest::documents(&files).map_err(rejected)?.into_iter().map(entry).collect();
        Ok(Self { entries, tenant, mode })
    }

    fn add<L: Ledger>(
        &self,
        schema: &Schema,
        trial: &mut Trial<L>,
        entry: &Entry,
    ) -> Result<(), Failure> {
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
                entry.document.merge(schema, draft, present.as_ref())
            }
            (ApplyMode::Patch, None) => {
                return Err(one(unknown(
                    &api::resource::parse("resource", &target.resource).map_err(one)?,
                )));
            }
            _ => entry.document.patch((schema, trial.so_far()), &self.tenant, present.as_ref()),
        };
        trial.add(change.map_err(Failure::Invalid)?).map_err(one)
    }
}

impl Plan for Manifests {
    fn build<L: Ledger>(&self, schema: &Schema, trial: &mut Trial<L>) -> Result<(), Status> {
        let (mut errors, mut first) = (Vec::new(), None);
        let mut failed: Vec<&Document> = Vec::new();
        for entry in &self.entries {
            match self.add(schema, trial, entry) {
                Ok(()) => continue,
                Err(Failure::Invalid(found)) => errors.extend(found),
                Err(Failure::Rejected(rejections)) => {
                    for rejection in rejections {
                        if !failed
                            .iter()
                            .any(|earlier| follows_from(earlier, &entry.document, &rejection))
                        {
                            errors.push(entry.document.locate(&rejection));
                            first.get_or_insert(rejection);
                        }
                    }
                }
            }
            failed.push(&entry.document);
        }
        if failed.is_empty() {
            Ok(())
        } else {
            Err(manifest_errors::status(errors, first.as_ref()))
        }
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
fn rejection_of(status: Status) -> Result<Rejection, Status> {
    let error = ClientError::from(status.clone());
    let class =
        class_of(error.code).filter(|_| !error.reason.is_empty() && !error.is_worth_repeating());
    let ClientError { reason: code, field, message, remedy, metadata: details, .. } = error;
    Ok(Rejection { class: class.ok_or(status)?, code, message, field, remedy, details })
}

/// The applications of a package that was read, with its tenant.
fn applications(entry: &mut Entry) -> Option<(Name, &mut [v1::Application])> {
    let (target, draft) = entry.read.as_mut().ok()?;
    let Some(Draft::Package(package)) = &mut draft.draft else { return None };
    Some((api::resource::tenant(&target.resource)?, &mut package.applications))
}

impl<L: Ledger> Changes<L> {
    pub(crate) async fn apply_manifests(
        &self,
        mut call: Call,
    ) -> Result<v1::ApplyResponse, Status> {
        let v1::ApplyManifestsRequest { validate_only, request_id, at_revision, .. } =
            &call.request;
        let mut options = self.options(&call, *validate_only, request_id, *at_revision)?;
        let files = std::mem::take(&mut call.request.files);
        let request = call.request.clone();
        let mut manifests = self
            .compute(call.deadline, move |changes| {
                Manifests::read(changes.schema()?, &request, files)
            })
            .await?;
        // Before any resource or image is read: errors and changed fields would show them.
        for (position, entry) in manifests.entries.iter().enumerate() {
            let Ok((target, _)) = &entry.read else { continue };
            let allowed = match api::access::applying(target.kind.api_kind(), &target.resource) {
                Ok((requirement, tenant)) => {
                    call.require(&self.context, requirement, tenant.as_ref()).await
                }
                Err(rejection) => Err(rejected(rejection)),
            };
            if let Err(status) = allowed {
                return Err(manifests.error(position, rejection_of(status)?));
            }
        }
        self.context.linearize(call.deadline).await?;
        let mut images = BTreeMap::new();
        if self.remembered(&options).is_none() {
            images = self.put_digests(&call, &mut manifests.entries, &mut options).await?;
        }
        Ok(v1::ApplyResponse { images, ..self.commit(&call, options, manifests).await? })
    }

    /// Replaces the names of images by their digests, because a stored package never changes. Returns the full names.
    async fn put_digests(
        &self,
        call: &Call,
        entries: &mut [Entry],
        options: &mut Options,
    ) -> Result<BTreeMap<String, String>, Status> {
        // A request with an invalid manifest stores nothing, not even an image.
        let preview = options.validate_only || entries.iter().any(|entry| entry.read.is_err());
        let given = call.request.images.iter();
        let given: BTreeMap<_, _> = given
            .filter_map(|given| {
                Some(((given.document as usize, given.application as usize), given.image.as_ref()?))
            })
            .collect();
        let mut names = BTreeSet::new();
        for (position, entry) in entries.iter_mut().enumerate() {
            let Some((tenant, applications)) = applications(entry) else { continue };
            let open = applications
                .iter()
                .enumerate()
                .filter(|(index, _)| !given.contains_key(&(position, *index)));
            let texts = open.filter_map(|(_, application)| application.artifacts.get("main"));
            names.extend(
                texts
                    .filter(|text| !text.starts_with("sha256:"))
                    .map(|text| (tenant.clone(), text.clone())),
            );
        }
        let lookups = stream::iter(names).map(|(tenant, name): (Name, String)| async move {
            let found = self.named_image(call, &tenant, &name, preview).await;
            ((tenant, name), found)
        });
        let resolved: BTreeMap<_, Result<Found, Status>> =
            lookups.buffer_unordered(LOOKUPS_MAX).collect().await;
        let mut full_names = BTreeMap::new();
        for (position, entry) in entries.iter_mut().enumerate() {
            let Some((tenant, applications)) = applications(entry) else { continue };
            let (mut rejections, mut images) = (Vec::new(), ImageDefaults::new());
            for (index, application) in applications.iter_mut().enumerate() {
                let chart = application.process.as_mut().and_then(|process| process.chart.as_mut());
                options
                    .registrations
                    .extend(self.store_values(&tenant, chart, (preview, call.deadline)).await?);
                let text = application.artifacts.get("main").cloned().unwrap_or_default();
                let found = match given.get(&(position, index)) {
                    Some(image) => Some(self.described_image(&tenant, image, preview)),
                    None => resolved.get(&(tenant.clone(), text.clone())).cloned(),
                };
                match found {
                    Some(Ok(found)) => {
                        application.artifacts.extend(found.application.artifacts.clone());
                        images.insert(index, found.application);
                        options.warnings.extend(found.warning);
                        options.registrations.extend(found.registration);
                        full_names.extend(found.full_name.map(|full_name| (text, full_name)));
                    }
                    Some(Err(status)) => rejections.push(
                        rejection_of(status)?.at(format!("spec.applications[{index}].image")),
                    ),
                    None => {}
                }
            }
            (entry.rejections, entry.images) = (rejections, images);
        }
        Ok(full_names)
    }
}
