//! One manifest of a request: its draft, its merge or patch, and the location of its errors.
//!
//! `content` derives versions and fingerprints from its content, and `source` has the steps that only Git sources take.

mod content;
mod merged;
mod source;
mod spelling;
mod start;

pub use content::{NamedPath, PathRole, fill_content_versions};
pub use source::ComposeField;

use crate::{
    Change, Kind, Present, Target,
    change::metadata,
    defaults::{self, ImageDefaults},
    field::{self, Field, Problem},
    patch, path, read,
    sops::{ONLY_SOURCES_DECRYPT, reject_cipher_text},
    text::{self, Part},
    yaml::{self, Node, Position},
};
use api::{
    json::Schema,
    limits::DOCUMENTS_MAX,
    reason::{INVALID_MANIFEST, bad_field},
    v1,
};
use model::{Rejection, State};
use serde_json::json;
use std::collections::BTreeSet;

/// Most memory that the trees of one request take, in bytes. Aliases can make them much larger than their text.
const TREES_BYTES_MAX: usize = 64 << 20;

/// The errors of a manifest; never empty.
pub type Errors = Vec<v1::ManifestError>;

/// One manifest.
#[derive(Clone, Debug)]
pub struct Document {
    file: String,
    /// Its number in the file, from 1.
    number: u32,
    part: Part,
    tree: Node,
    syntax_error: Option<Problem>,
    /// If it was converted from other files: the places of its fields there, by the beginning of their paths.
    origins: Vec<(String, Origin)>,
    /// Whether its version stands in the place of `${content.version}`.
    has_content_version: bool,
}

/// The place of a field in a file.
#[derive(Clone, Debug, Default)]
pub(crate) struct Origin {
    pub(crate) file: String,
    /// The number of its document, from 1.
    pub(crate) document: u32,
    pub(crate) position: Position,
    pub(crate) field: String,
}

impl Origin {
    pub(crate) fn error(&self, reason: &str, message: String, remedy: String) -> v1::ManifestError {
        let (Self { file, document, position, field }, reason) = (self.clone(), reason.to_owned());
        let Position { line, column } = position;
        v1::ManifestError { file, document, line, column, field, reason, message, remedy }
    }
}

/// Splits files into their manifests. A document that is not valid YAML returns its error when it is read.
///
/// # Errors
/// `INVALID_MANIFEST` if there is no manifest, or if there are too many or they are too large.
pub fn documents(files: &[v1::ManifestFile]) -> Result<Vec<Document>, Rejection> {
    documents_among(files, |_| true)
}

/// [`documents`], of the parts that are `wanted`.
pub(crate) fn documents_among(
    files: &[v1::ManifestFile],
    wanted: impl Fn(&Part) -> bool,
) -> Result<Vec<Document>, Rejection> {
    let invalid = |message: &str, remedy: &str| Rejection {
        code: INVALID_MANIFEST.to_owned(),
        ..bad_field("files", message, remedy)
    };
    let (mut documents, mut bytes) = (Vec::new(), 0);
    for file in files {
        for (part, number) in
            text::split(&file.text).into_iter().zip(1..).filter(|(part, _)| wanted(part))
        {
            if documents.len() == DOCUMENTS_MAX {
                let remedy = format!("apply at most {DOCUMENTS_MAX} at a time");
                return Err(invalid("there are too many manifests for one request", &remedy));
            }
            let (tree, syntax_error) = match Node::parse(&part) {
                Ok(tree) => (tree, None),
                Err(yaml::SyntaxError { position, message, remedy, is_too_large }) => {
                    bytes += if is_too_large { TREES_BYTES_MAX / 4 } else { 0 };
                    (
                        Node::default(),
                        Some(Problem { position, path: String::new(), message, remedy }),
                    )
                }
            };
            bytes += tree.size();
            if bytes > TREES_BYTES_MAX {
                let size = TREES_BYTES_MAX >> 20;
                let message = format!(
                    "the manifests are too large: with their aliases expanded, they take more than {size} MiB"
                );
                return Err(invalid(&message, "apply fewer at a time, or use fewer aliases"));
            }
            documents.push(Document {
                part,
                syntax_error,
                ..Document::new(&file.name, number, tree)
            });
        }
    }
    if documents.is_empty() {
        let remedy = "write at least one manifest, with apiVersion, kind and metadata";
        return Err(invalid("there is no manifest", remedy));
    }
    Ok(documents)
}

impl Document {
    fn new(file: &str, number: u32, tree: Node) -> Self {
        let (file, part, origins) = (file.to_owned(), Part::default(), Vec::new());
        Self { file, number, part, tree, syntax_error: None, origins, has_content_version: false }
    }

    /// The memory that it takes, roughly, in bytes.
    pub fn size(&self) -> usize {
        self.part.text.len() + self.tree.size()
    }

    /// The manifest that this document of another format becomes. Of the `origins` that match a field, the last counts.
    pub(crate) fn converted(
        &self,
        manifest: &serde_json::Value,
        origins: Vec<(String, Origin)>,
    ) -> Self {
        let origins = std::iter::once((String::new(), self.origin(self.tree.position, "")))
            .chain(origins)
            .collect();
        Self { origins, ..Self::new(&self.file, self.number, Node::from_json(manifest)) }
    }

    /// A manifest that was made from files which are no documents themselves.
    pub(crate) fn generated(
        file: &str,
        manifest: &serde_json::Value,
        origins: Vec<(String, Origin)>,
    ) -> Self {
        Self { origins, ..Self::new(file, 1, Node::from_json(manifest)) }
    }

    pub(crate) fn origin(&self, position: Position, field: &str) -> Origin {
        Origin { file: self.file.clone(), document: self.number, position, field: field.to_owned() }
    }

    /// A string at its top, even if it is invalid otherwise.
    pub(crate) fn top(&self, key: &str) -> Option<&str> {
        self.tree.get(key)?.text()
    }

    /// Reads it as a document of another format.
    pub(crate) fn read_as<T>(&self, reader: impl FnOnce(&Field<'_>) -> T) -> Result<T, Errors> {
        self.read(&self.tree, reader)
    }

    /// The name of its file.
    pub fn file(&self) -> &str {
        &self.file
    }

    /// Its kind, even if it is invalid otherwise.
    pub fn kind(&self) -> Option<Kind> {
        Kind::named(self.tree.get("kind")?.text()?)
    }

    /// Its name, even if it is invalid otherwise.
    pub fn name(&self) -> Option<&str> {
        self.tree.get("metadata")?.get("name")?.text()
    }

    /// The path of its icon, if it is a package that names one.
    pub fn icon_path(&self) -> Option<&str> {
        let icon = self.tree.get("spec")?.get("icon")?.text();
        icon.filter(|text| {
            self.kind() == Some(Kind::Package) && crate::catalog::icon::is_path(text)
        })
    }

    /// Whether its resource belongs to a tenant, and it names none.
    pub fn needs_tenant(&self) -> bool {
        let named = self.tree.get("metadata").and_then(|metadata| metadata.get("tenant")?.text());
        named.is_none() && self.kind().is_some_and(Kind::has_tenant)
    }

    /// Reads it as a complete manifest. `tenant` is the default tenant.
    ///
    /// # Errors
    /// All its errors.
    pub fn draft(&self, schema: &Schema, tenant: &str) -> Result<v1::Document, Errors> {
        self.read(&self.respelled(schema), |root| {
            if reject_cipher_text(root, ONLY_SOURCES_DECRYPT) {
                return v1::Document::default();
            }
            read::draft(root, schema, tenant)
        })
    }

    /// Reads only the fields that identify the resource of a patch.
    ///
    /// # Errors
    /// If they are invalid, or the kind cannot be patched.
    pub fn patch_target(&self, tenant: &str) -> Result<Target, Errors> {
        let target = self.read(&self.tree, |root| {
            if reject_cipher_text(root, ONLY_SOURCES_DECRYPT) {
                return None;
            }
            let target = read::target(root, tenant)?;
            root.peek("metadata").peek("name").required();
            if matches!(target.kind, Kind::Package | Kind::RoleBinding) {
                let message = format!("a {} cannot be patched", target.kind.name());
                root.peek("kind").reject(message, "apply its complete manifest");
            }
            Some(target)
        });
        target?.ok_or_else(Vec::new)
    }

    /// Sets the defaults in its `draft` that depend on images and on stored packages. Returns warnings about them.
    pub fn fill_defaults(
        &self,
        state: &State,
        images: &ImageDefaults,
        draft: &mut v1::Document,
    ) -> Vec<v1::Warning> {
        defaults::fill(state, &self.tree, images, draft)
    }

    /// Applies it as a patch to the present resource, or to an empty one.
    ///
    /// # Errors
    /// If the patch or the patched manifest is invalid.
    pub fn patch(
        &self,
        (schema, state): (&Schema, &State),
        tenant: &str,
        present: Option<&Present>,
    ) -> Result<Change, Errors> {
        let before = Node::from_json(present.map_or(&json!({}), |present| &present.manifest));
        let patch = self.respelled(schema);
        let after = self.read(&patch, |root| patch::patched(before.clone(), root))?;
        let mut draft = self.read(&after, |root| read::draft(root, schema, tenant))?;
        defaults::fill(state, &after, &ImageDefaults::new(), &mut draft);
        if let Some(present) = present {
            defaults::keep_days(&patch, present, &mut draft);
        }
        let kept = self.keep_waiting_clusters(state, &mut draft);
        let kept = kept.map_err(|rejection| vec![self.locate(&rejection)])?;
        let seen = metadata(&mut draft).and_then(|(_, revision)| *revision);
        let mut change = Change::new(schema, present, draft);
        change.warnings.extend(kept);
        let Some(present) = present else {
            return Ok(change.guarded(seen.unwrap_or(0), &BTreeSet::new()));
        };
        let resource = Target::of(&change.document).map(|own| own.resource).unwrap_or_default();
        change.warnings.extend(patch::missing_items(&before, &patch).into_iter().map(|message| {
            v1::Warning { resource: resource.clone(), code: "NOTHING_TO_REMOVE".into(), message }
        }));
        if change.fields.is_empty() {
            // Removing a missing field must not leave empty objects above it.
            change.document = self.read(&before, |root| read::draft(root, schema, tenant))?;
        }
        Ok(change.guarded(seen.unwrap_or(present.revision), &present.applied))
    }

    fn read<T>(&self, tree: &Node, reader: impl FnOnce(&Field<'_>) -> T) -> Result<T, Errors> {
        let read = match &self.syntax_error {
            Some(problem) => Err(vec![problem.clone()]),
            None => field::read(tree, reader),
        };
        let error = |Problem { position, path, message, remedy }| {
            let remedy = yaml::odd_spaces(&self.part, position.line).unwrap_or(remedy);
            self.error(position, path, INVALID_MANIFEST, message, remedy)
        };
        read.map_err(|problems| problems.into_iter().map(error).collect())
    }

    /// The value of the field that a rejection of its draft names.
    pub fn rejected_value(&self, rejection: &Rejection) -> Option<&str> {
        path::locate(&self.tree, self.kind(), &rejection.field).node?.text()
    }

    /// A rejection of its draft, as an error of the manifest.
    pub fn locate(&self, rejection: &Rejection) -> v1::ManifestError {
        let locate = |field: &str| path::locate(&self.tree, self.kind(), field);
        let mut found = locate(&rejection.field);
        let mut remedy = rejection.remedy.clone();
        if let ("PARTITIONS_CHANGED", Some(name)) =
            (rejection.code.as_str(), rejection.details.get("application"))
        {
            // If the deployment overrides the number, the error is about that override and not the package.
            found = Some(locate(&format!("spec.overrides[{name}].numPartitions")))
                .filter(|own| own.node.is_some())
                .unwrap_or(found);
        }
        if rejection.code == "CONFLICT" && found.path == "metadata.revision" && found.node.is_some()
        {
            let kind = self.kind().map(Kind::name).unwrap_or_default().to_lowercase();
            remedy = format!(
                "read it again with `muster get {kind} {} -o yaml` and repeat your change, or remove \
                 metadata.revision to change it in any case",
                self.name().unwrap_or_default()
            );
        }
        if rejection.code == "PACKAGE_IMMUTABLE" && self.origins.is_empty() {
            remedy += ", or write `version: \"${content.version}\"` here and in its deployments; \
                an unchanged chart folder needs that too, if it moves between `muster apply` and a Git source";
        }
        self.error(found.position, found.path, &rejection.code, rejection.message.clone(), remedy)
    }

    fn error(
        &self,
        position: Position,
        field: String,
        reason: &str,
        message: String,
        remedy: String,
    ) -> v1::ManifestError {
        match self.origins.iter().rfind(|(prefix, _)| field.starts_with(prefix)) {
            Some((_, origin)) => origin.error(reason, message, remedy),
            None => self.origin(position, &field).error(reason, message, remedy),
        }
    }
}
