//! `muster apply` and `muster plan`: send all manifests in one request, which succeeds or fails as a whole.

mod contents;
mod export;
mod import;
mod plan;
mod send;
mod sources;

pub(super) use plan::{Arguments as PlanArguments, run as plan};
pub(super) use send::{send, send_manifests};

use crate::{
    command::{Session, image, wait::WaitFlag},
    failure::{Failure, exit},
    manifest_files::{ManifestFiles, joined, read_bytes},
    render::short,
    resource_kind::ResourceKind,
};
use api::{
    reason::INVALID_MANIFEST,
    rpc,
    v1::{self, document::Draft},
};
use sources::Sources;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

/// Flags of `muster apply`.
#[derive(Debug, Default, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster apply -f shop.yaml --wait\n  \
    muster apply -f ./site --dry-run\n  \
    muster apply -f packages/ -f shop.yaml\n  \
    cat shop.yaml | muster apply -f -\n  \
    muster apply -f shop.tar          an archive of `muster catalog export`\n  \
    muster apply -f ./deployment-package          files of Open Edge Platform, also as .tar.gz\n  \
    muster get deployment shop -o yaml > shop.yaml    export a manifest, to edit and apply again\n\
    \n\
    All manifests are applied, or none. Fields that a manifest names are changed. Fields\n\
    that only the previously applied manifest named return to their\n\
    default; all others stay. An exported manifest has `metadata.revision`: it is rejected\n\
    if another user has changed the resource since.")]
pub struct Arguments {
    /// File, folder or archive of manifests, or - for standard input; repeat for more
    #[arg(short, long, value_name = "FILE", required = true)]
    file: Vec<PathBuf>,
    /// Reject the change if a resource, package or cluster that it depends on changed after this revision
    #[arg(long, value_name = "REVISION", default_value_t = 0, hide_default_value = true)]
    at_revision: u64,
    /// Reason for the change, for `muster rollout history`
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Ignore maintenance windows and freezes
    #[arg(long)]
    now: bool,
    #[command(flatten)]
    wait: WaitFlag,
}

pub(super) async fn run(session: &Session, arguments: &Arguments) -> Result<(), Failure> {
    let Some(request) = request_for(session, &arguments.file, session.dry_run).await? else {
        if session.printer.is_structured() {
            return session.printer.document(&session.client.json(&v1::ApplyResponse::default())?);
        }
        session.printer.say("nothing to apply: the list is empty");
        return Ok(());
    };
    let response = send_manifests(
        session,
        v1::ApplyManifestsRequest {
            now: arguments.now,
            at_revision: arguments.at_revision,
            reason: arguments.reason.clone().unwrap_or_default(),
            ..request
        },
    )
    .await?;
    if session.printer.is_structured() {
        session.printer.document(&session.client.json(&response)?)?;
    } else {
        print(session, &response)?;
    }
    arguments.wait.for_change(session, &response).await
}

/// Applies manifests that were read from `path`. Prints the result, or returns it for output to programs.
pub(super) async fn texts(
    session: &Session,
    path: &Path,
    files: Vec<v1::ManifestFile>,
) -> Result<serde_json::Value, Failure> {
    let files = ManifestFiles::new(path, files, async || session.client.tenant().await).await?;
    let response = send_manifests(session, request_of(session, files).await?).await?;
    if !session.printer.is_structured() {
        print(session, &response)?;
    }
    session.client.json(&response)
}

/// The one request for all paths; `None` if they have only empty lists of `muster get -o yaml`. A `preview` uploads nothing.
async fn request_for(
    session: &Session,
    paths: &[PathBuf],
    preview: bool,
) -> Result<Option<v1::ApplyManifestsRequest>, Failure> {
    let tenant = async || session.client.tenant().await;
    let read = sources::read(paths);
    // An import reads subfolders.
    if !matches!(read, Ok(Sources::Foreign(_))) {
        sources::skipped(paths).iter().for_each(|warning| session.printer.say(warning));
    }
    let (files, data) = match read? {
        Sources::Nothing => return Ok(None),
        Sources::Archive(data) => (Vec::new(), data),
        Sources::Foreign(files) => (files, Vec::new()),
        Sources::Manifests { files, packed, exports } => {
            let files = ManifestFiles::new(&joined(paths), files, tenant).await?;
            let request = Box::pin(request_with(session, files, &packed, preview)).await?;
            return Box::pin(import::push_exports(session, request, &exports, preview))
                .await
                .map(Some);
        }
    };
    let (tenant, data) = (session.client.tenant().await?, data.into());
    Ok(Some(v1::ApplyManifestsRequest { tenant, files, data, ..Default::default() }))
}

/// The request for manifests, after the upload of the files that they name.
pub(super) async fn request_of(
    session: &Session,
    files: ManifestFiles,
) -> Result<v1::ApplyManifestsRequest, Failure> {
    request_with(session, files, &BTreeSet::new(), session.dry_run).await
}

/// [`request_of`], where the `packed` files come from archives. Their paths name nothing on this machine.
async fn request_with(
    session: &Session,
    files: ManifestFiles,
    packed: &BTreeSet<String>,
    preview: bool,
) -> Result<v1::ApplyManifestsRequest, Failure> {
    let (images, mut unreadable) = prepare_images(session, &files, packed, preview).await?;
    let mut icons = BTreeMap::new();
    for (document, position) in files.documents.iter().zip(0..) {
        let icon = document.icon_path().filter(|_| !packed.contains(document.file()));
        let Some(icon) = icon else { continue };
        match read_bytes(&Path::new(document.file()).with_file_name(icon)) {
            Ok(bytes) => _ = icons.insert(position, bytes.into()),
            Err(failure) => unreadable.push(path_error(
                document,
                "spec.icon",
                failure.with_remedy("name an image file next to the manifest"),
            )),
        }
    }
    let ManifestFiles { files, tenant, documents } = files;
    let content_versions = crate::content_version::by_position(&documents);
    let request = v1::ApplyManifestsRequest {
        tenant,
        files,
        images,
        icons,
        content_versions,
        ..Default::default()
    };
    if unreadable.is_empty() {
        Ok(request)
    } else {
        Err(with_other_errors(session, request, unreadable).await)
    }
}

/// The error of a field whose path cannot be read.
fn path_error(document: &manifest::Document, field: &str, failure: Failure) -> v1::ManifestError {
    let invalid = api::reason::bad_field(field, failure.message, failure.remedy);
    v1::ManifestError { reason: INVALID_MANIFEST.to_owned(), ..document.locate(&invalid) }
}

/// Uploads the images and contents that manifests name by a path, which begins at the manifest. Fetches the images of
/// other registries too, because that may take longer than one call. Also returns the errors of unreadable paths.
async fn prepare_images(
    session: &Session,
    files: &ManifestFiles,
    packed: &BTreeSet<String>,
    preview: bool,
) -> Result<(Vec<v1::ManifestImage>, manifest::Errors), Failure> {
    let drafts = files
        .documents
        .iter()
        .map(|document| document.draft(session.client.schema(), &files.tenant));
    let drafts: Vec<_> = drafts.collect();
    // The control node will reject the request with all its errors, so nothing is stored for it.
    let preview = preview || drafts.iter().any(Result::is_err);
    let (mut images, mut errors) = (Vec::new(), Vec::new());
    for ((draft, source), document) in drafts.into_iter().zip(&files.documents).zip(0..) {
        let draft = draft.ok().filter(|_| !packed.contains(source.file()));
        let Some(mut draft) = draft else { continue };
        let resource =
            manifest::Target::of(&draft).map(|target| target.resource).unwrap_or_default();
        if is_stored_version(session, source, &resource).await {
            continue;
        }
        let tenant = resource.split('/').nth(1).unwrap_or_default();
        let manifest = contents::Manifest { source, document, tenant, preview };
        images.extend(manifest.upload(session, &mut draft, &mut errors).await?);
        let names: Vec<String> = match &draft.draft {
            Some(Draft::Package(package)) => {
                package.applications.iter().map(|application| application.name.clone()).collect()
            }
            _ => Vec::new(),
        };
        for manifest::ImageField { application, migration, path: field, text } in
            manifest::image_fields(&mut draft)
        {
            let (text, own) = (text.as_str(), names.get(application as usize));
            let image = if text.starts_with(['.', '/']) {
                let path = Path::new(source.file()).with_file_name(text);
                match image::local(session, tenant, &path, own.map(String::as_str), preview).await {
                    Err(failure) if failure.exit == exit::USAGE => {
                        errors.push(path_error(source, &field, failure));
                        None
                    }
                    image => Some(image.map_err(|failure| failure.with_context(source.file()))?),
                }
            } else if !preview && own.is_some() && image::is_name(text) {
                // The control node fetches that of a task: the role `exec` may not call this.
                match image::resolve(session, tenant, text).await {
                    // The control node reports it with its line.
                    Err(failure)
                        if matches!(failure.code.as_str(), "NOT_FOUND" | "INVALID_ARGUMENT") =>
                    {
                        None
                    }
                    resolved => {
                        Some(resolved.map_err(|failure| failure.with_context(source.file()))?)
                    }
                }
            } else {
                None
            };
            images.extend(image.map(|image| v1::ManifestImage {
                document,
                application,
                migration,
                image: Some(image),
            }));
        }
    }
    Ok((images, errors))
}

/// Whether a manifest is that of a stored content version. The control node keeps its images, so none is sent or looked up.
async fn is_stored_version(session: &Session, source: &manifest::Document, resource: &str) -> bool {
    source.kind() == Some(manifest::Kind::Package)
        && source.content_version().is_some()
        && Box::pin(ResourceKind::Package.get(&session.client, resource)).await.is_ok()
}

/// The errors of paths, together with those that a control node finds in the same manifests.
async fn with_other_errors(
    session: &Session,
    request: v1::ApplyManifestsRequest,
    mut errors: manifest::Errors,
) -> Failure {
    let request = v1::ApplyManifestsRequest { validate_only: true, ..request };
    let call = session.client.call(rpc::apply::ApplyManifests, request);
    let others = call.await.err().and_then(|failure| failure.errors).unwrap_or_default().errors;
    let place = |error: &v1::ManifestError| {
        (error.file.clone(), error.document, error.line, error.field.clone())
    };
    errors.extend(others);
    // The node rejects these paths too. The sort is stable, so the error of this machine stays.
    errors.sort_by_key(place);
    errors.dedup_by_key(|error| place(error));
    Failure::from_status(&api::status::manifest_errors::status(errors, None))
}

/// Prints the outcome of each resource; after a dry run also the changed fields and the effect on jobs.
pub(super) fn print(session: &Session, response: &v1::ApplyResponse) -> Result<(), Failure> {
    print_notes(session, response);
    print_required(session, response)?;
    for outcome in &response.outcomes {
        session.printer.outcome(&session.client.json(outcome)?, &session.done("applied"))?;
        if session.dry_run && outcome.changed && !session.printer.is_structured() {
            session.printer.text(&outcome.changes.iter().map(change_line).collect::<String>())?;
        }
    }
    session.print_forecast(response, response.revision)
}

/// Prints the effect on required deployments.
pub(super) fn print_required(
    session: &Session,
    response: &v1::ApplyResponse,
) -> Result<(), Failure> {
    for required in response.required.iter().filter(|_| session.printer.is_for_people()) {
        let (name, package, users) =
            (short(&required.resource), &required.package, required.required_by.join(", "));
        let done = match required.change() {
            v1::RequiredChange::Created => "created",
            v1::RequiredChange::Updated => "updated",
            v1::RequiredChange::Shared | v1::RequiredChange::Unspecified => "shared",
            v1::RequiredChange::Deleted => {
                let verb = if session.dry_run { "would be" } else { "is" };
                session.printer.text(&format!("{name} {verb} deleted after the update: nothing requires it any more; its volumes stay\n"))?;
                continue;
            }
        };
        session
            .printer
            .text(&format!("{name} {}: {package}, required by {users}\n", session.done(done)))?;
    }
    Ok(())
}

/// Prints the resolved images, the warnings and the report of a deploy to standard error.
pub(super) fn print_notes(session: &Session, response: &v1::ApplyResponse) {
    for (name, full_name) in &response.images {
        session.printer.say(&format!("{name} is {full_name}"));
    }
    session.warn(&response.warnings);
    session.say_reports(&response.reports);
    if let Some(files) = response.compose_files.as_ref().filter(|_| session.printer.is_for_people())
    {
        files.diffs.iter().for_each(|diff| session.printer.say(diff_text(diff).trim_end()));
    }
}

pub(super) fn diff_text(v1::FileDiff { path, text }: &v1::FileDiff) -> String {
    format!("--- a/{path}\n+++ b/{path}\n{text}")
}

pub(super) fn change_line(change: &v1::FieldChange) -> String {
    let field = change.shown_field.as_ref().unwrap_or(&change.field);
    match (&change.before, &change.after) {
        (Some(before), Some(after)) => format!("  {field}: {before} -> {after}\n"),
        (Some(before), None) => format!("  {field}: {before} removed\n"),
        (None, Some(after)) => format!("  {field}: {after} added\n"),
        (None, None) => String::new(),
    }
}
