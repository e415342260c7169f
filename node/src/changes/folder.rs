//! Reads the manifests in a folder of a commit, with the files that they name. Nothing here opens a path or waits.
//!
//! `scan` finds the files, `attachments` selects and packs those that manifests name, `compose` gathers Compose projects, and
//! `encrypted` the files of SOPS.

mod attachments;
mod compose;
mod encrypted;
mod scan;

pub(crate) use encrypted::{Encrypted, EncryptedFiles, SecretItem};

use super::version_keys::VersionKeys;
use api::{json::Schema, limits::DOCUMENTS_MAX, reason::INVALID_MANIFEST, v1};
use artifact::{
    chart::PackagedChart,
    content::PackedContent,
    tree::{Reader, Tree, TreeError, ancestors},
};
use bytes::Bytes;
use manifest::{Document, Errors, Kind, Target, sops::SecretManifest};
use model::{Digest, Name, ObjectKind};
use scan::{Covers, Scan};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

/// Most bytes of the files that one manifest names, which are packed together.
const NAMED_BYTES_MAX: u64 = 512 << 20;
/// Most bytes of the files that all manifests name, each use counted.
const ALL_NAMED_BYTES_MAX: u64 = 4 << 30;
/// Most bytes of all Compose projects, which stay in memory.
const PROJECTS_BYTES_MAX: u64 = 64 << 20;

/// The reason why a folder gives no manifests.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum FolderError {
    /// Load these paths, and read it again.
    Missing(Vec<String>),
    /// The commit has no folder at the path.
    NoFolder,
    /// The folder has no manifest.
    Empty,
    /// All errors of its files.
    Invalid(Errors),
}

/// The manifests of a folder, in the order of their files. No resource occurs twice.
#[derive(Clone, Debug)]
pub(crate) struct Folder {
    pub(crate) items: Vec<Item>,
    pub(crate) warnings: Vec<v1::Warning>,
}

/// A manifest of a folder.
#[derive(Clone, Debug)]
pub(crate) struct Item {
    /// Its file is named from the top of the repository, and its content version is filled in.
    pub(crate) document: Document,
    pub(crate) target: Target,
    /// Follows from its parsed content and the files that it names, and not from comments, order or file names.
    pub(crate) fingerprint: Digest,
    /// The files and folders that it names, from the top of the repository.
    pub(crate) paths: BTreeSet<String>,
    /// Whether its version was written as `${content.version}`.
    pub(crate) has_content_version: bool,
    /// The project of a deployment with `spec.compose`.
    pub(crate) compose: Option<ComposeFiles>,
    /// Set for the manifest of a secret, which has no draft.
    pub(crate) secret: Option<SecretItem>,
}

/// A Compose project, as `DeployRequest` has it. `project.folder` is `/` and its folder in the repository.
#[derive(Clone)]
pub(crate) struct ComposeFiles {
    pub(crate) project: v1::ComposeProject,
    pub(crate) data: Bytes,
    pub(crate) encrypted: EncryptedFiles,
}

/// The files have passwords.
impl fmt::Debug for ComposeFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ComposeFiles").field("folder", &self.project.folder).finish_non_exhaustive()
    }
}

/// The packed files of a field that has a path. The positions and names are those of `v1::ManifestImage`.
#[derive(Debug)]
pub(crate) enum Attachment {
    /// An application image, which is not validated yet.
    Image {
        application: u32,
        migration: String,
        zip: Bytes,
    },
    Chart {
        application: u32,
        migration: String,
        chart: PackagedChart,
        warnings: Vec<String>,
    },
    Content {
        application: u32,
        key: String,
        content: PackedContent,
    },
    Icon(Bytes),
}

impl Item {
    /// Packs the files that it names. `tree` is the one that it was read from.
    pub(crate) fn attachments(
        &self,
        schema: &Schema,
        tree: &Tree,
    ) -> Result<Vec<Attachment>, Errors> {
        if self.compose.is_some() || self.secret.is_some() {
            return Ok(Vec::new());
        }
        let tenant = self.target.resource.split('/').nth(1).unwrap_or_default();
        attachments::pack(&Reader::new(tree), &self.document, (schema, tenant))
    }

    /// A deployment of a Compose project as an ordinary one.
    pub(crate) fn with_package(&self, package: &Name, version: &str) -> Document {
        self.document.with_package(package.as_str(), version)
    }
}

/// The result of looking at the paths that one manifest names.
#[derive(Default)]
struct Uses {
    /// The digest of the files of each field.
    digests: BTreeMap<String, String>,
    /// The files and folders, without links.
    paths: BTreeSet<String>,
    bytes: u64,
    compose: Option<ComposeFiles>,
    secret: Option<SecretItem>,
    missing: Vec<String>,
    errors: Errors,
}

impl Uses {
    fn fail(&mut self, document: &Document, field: &str, error: TreeError) {
        match error {
            TreeError::NotLoaded(paths) => self.missing.extend(paths),
            error => self.errors.push(document.error_at(field, error.to_string(), error.remedy())),
        }
    }
}

/// An error of a whole file or folder.
fn file_error(file: &str, message: String, remedy: &str) -> v1::ManifestError {
    let file = if file.is_empty() { "." } else { file }.to_owned();
    let (reason, remedy) = (INVALID_MANIFEST.to_owned(), remedy.to_owned());
    v1::ManifestError { file, reason, message, remedy, ..Default::default() }
}

fn invalid(file: &str, message: String, remedy: &str) -> FolderError {
    FolderError::Invalid(vec![file_error(file, message, remedy)])
}

/// Reads the folder at `path` for a tenant. It takes time, so it needs a thread of its own.
pub(crate) fn read(
    schema: &Schema,
    tree: &Tree,
    path: &str,
    tenant: &Name,
    keys: Option<&VersionKeys>,
) -> Result<Folder, FolderError> {
    let reader = Reader::new(tree);
    let scan = Scan::new(&reader, path)?;
    let mut all: Vec<(Document, Uses)> = Vec::new();
    let (mut named_bytes, mut project_bytes) = (0, 0);
    for document in documents(&scan, path)? {
        let document = document.without_revision();
        let mut uses = uses_of(&reader, &document, (schema, tenant));
        if SecretManifest::is_kind_of(&document) {
            let last = all.iter().rev().find_map(|(_, uses)| uses.secret.as_ref());
            encrypted::gather(&scan.files, (&document, tenant), last, &mut uses);
        }
        named_bytes += uses.bytes;
        project_bytes += if uses.compose.is_some() { uses.bytes } else { 0 };
        if named_bytes > ALL_NAMED_BYTES_MAX || project_bytes > PROJECTS_BYTES_MAX {
            let message = format!(
                "the manifests name more than {} GiB of files, or {} MiB of Compose projects",
                ALL_NAMED_BYTES_MAX >> 30,
                PROJECTS_BYTES_MAX >> 20
            );
            return Err(invalid(path, message, "push large files to a registry as images"));
        }
        all.push((document, uses));
    }
    let covers = Covers::new(&scan, all.iter().map(|(own, uses)| (own.file(), &uses.paths)));
    let (mut report, read) = (scan.report(&covers, tenant), covers.into_files());
    all.retain(|(document, _)| read.contains(document.file()));
    report.missing.extend(all.iter().flat_map(|(_, uses)| uses.missing.iter().cloned()));
    if !report.missing.is_empty() {
        return Err(FolderError::Missing(outermost(&report.missing)));
    }
    if all.is_empty() && report.errors.is_empty() {
        let unnamed = Some(report.unnamed_projects).filter(|errors| !errors.is_empty());
        return Err(unnamed.map_or(FolderError::Empty, FolderError::Invalid));
    }
    let items = items(all, (schema, tenant), keys, &mut report.errors);
    if report.errors.is_empty() {
        return Ok(Folder { items, warnings: report.warnings });
    }
    report.errors.sort_by_key(|error| (error.file.clone(), error.line, error.column));
    // Deployments may share a Compose file.
    report.errors.dedup();
    Err(FolderError::Invalid(report.errors))
}

fn documents(scan: &Scan, path: &str) -> Result<Vec<Document>, FolderError> {
    if scan.files.is_empty() {
        return Ok(Vec::new());
    }
    manifest::documents(&scan.files).map_err(|rejection| {
        let remedy = format!(
            "divide them among several sources of at most {DOCUMENTS_MAX} manifests, and use few aliases"
        );
        invalid(path, rejection.message.replace("one request", "one source"), &remedy)
    })
}

/// The paths that are not inside another of them.
fn outermost(paths: &BTreeSet<String>) -> Vec<String> {
    let is_inner = |path: &str| ancestors(path).any(|above| above != path && paths.contains(above));
    paths.iter().filter(|path| !is_inner(path)).cloned().collect()
}

/// The errors of a manifest itself are reported later, when its version is known.
fn uses_of(reader: &Reader<'_>, document: &Document, (schema, tenant): (&Schema, &Name)) -> Uses {
    let mut uses = Uses::default();
    if let Ok(Some(paths)) = document.compose_paths() {
        compose::gather(reader, document, &paths, &mut uses);
    }
    for named in document.named_paths(schema, tenant.as_str()).unwrap_or_default() {
        match attachments::select(reader, document, &named) {
            Ok(files) => {
                uses.bytes += files.size();
                uses.digests.insert(named.field, files.digest().to_string());
                uses.paths.extend(files.sources().iter().cloned());
            }
            Err(error) => {
                // Otherwise the scan would add errors about the same files.
                let path = attachments::path_of(document, &named.text);
                uses.paths.extend(reader.find(&path).ok().map(|place| place.path));
                uses.fail(document, &named.field, error);
            }
        }
    }
    if uses.bytes > NAMED_BYTES_MAX {
        uses.fail(document, "spec", TreeError::TooLarge(NAMED_BYTES_MAX));
    }
    uses
}

/// Fills in the content versions, and checks each manifest.
fn items(
    all: Vec<(Document, Uses)>,
    (schema, tenant): (&Schema, &Name),
    keys: Option<&VersionKeys>,
    errors: &mut Errors,
) -> Vec<Item> {
    let (mut documents, uses): (Vec<Document>, Vec<Uses>) = all.into_iter().unzip();
    manifest::fill_content_versions(&mut documents, tenant.as_str(), |position, package| {
        let plain = package.version_for(&uses.get(position)?.digests);
        Some(match keys {
            Some(keys) => keys.version(schema, package, tenant.as_str(), plain),
            None => plain,
        })
    });
    let (mut items, mut places) = (Vec::new(), BTreeMap::<String, String>::new());
    for (document, uses) in documents.into_iter().zip(uses) {
        errors.extend(uses.errors);
        let target = match target_of(&document, (schema, tenant)) {
            Ok(target) => target,
            Err(found) => {
                errors.extend(found);
                continue;
            }
        };
        let mut twice = document.error_at("metadata.name", String::new(), "keep one of them");
        let place = format!("{}:{}", twice.file.escape_debug(), twice.line);
        if let Some(first) = places.get(&target.resource) {
            let (kind, name) = (target.kind.name(), document.name().unwrap_or_default());
            twice.message = format!("{kind} {name} has two manifests: {first} and {place}");
            errors.push(twice);
            continue;
        }
        places.insert(target.resource.clone(), place);
        let of_secret = uses.secret.as_ref().map(|secret| secret.fingerprint);
        items.push(Item {
            fingerprint: of_secret.unwrap_or_else(|| document.fingerprint(&uses.digests)),
            has_content_version: document.content_version().is_some(),
            compose: uses.compose,
            paths: uses.paths,
            secret: uses.secret,
            target,
            document,
        });
    }
    items
}

/// The resource of a manifest that is valid and that a source may apply.
fn target_of(document: &Document, (schema, tenant): (&Schema, &Name)) -> Result<Target, Errors> {
    let forbidden = document.kind().filter(|kind| {
        [Kind::Tenant, Kind::RoleBinding, Kind::IdentityProvider].contains(kind)
            || *kind == Kind::Simple(ObjectKind::GitSource)
    });
    if let Some(kind) = forbidden {
        let message = format!("a source cannot apply the kind {}", kind.name());
        let remedy = "move it out of the source's folder, and apply it with `muster apply -f`";
        return Err(vec![document.error_at("kind", message, remedy)]);
    }
    let target = match document.compose_paths()? {
        Some(_) => {
            Target::of(&document.with_package("compose", "0").draft(schema, tenant.as_str())?)
        }
        None if SecretManifest::is_kind_of(document) => {
            Some(SecretManifest::read(document, tenant.as_str())?.target)
        }
        None => Target::of(&document.draft(schema, tenant.as_str())?),
    };
    let unknown = || vec![document.error_at("kind", "the kind is unknown".into(), "correct it")];
    let target = target.ok_or_else(unknown)?;
    if target.resource.split('/').nth(1) != Some(tenant.as_str()) {
        let message = format!("a source of tenant {tenant} cannot change another tenant");
        let remedy = "remove metadata.tenant, or move the manifest to a source of that tenant";
        return Err(vec![document.error_at("metadata.tenant", message, remedy)]);
    }
    api::resource::parse("resource", &target.resource)
        .map_err(|rejection| vec![document.locate(&rejection)])?;
    Ok(target)
}

#[cfg(test)]
mod tests;
