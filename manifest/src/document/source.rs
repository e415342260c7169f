//! The steps that a Git source takes with a manifest before it is read. All fields keep their lines.

use super::{Document, Errors};
use crate::{
    Kind,
    field::{Field, Object},
    import::compose::Variable,
    path::locate,
    yaml::{Content, Node},
};
use api::{reason::INVALID_MANIFEST, v1};
use std::collections::{BTreeMap, BTreeSet};

/// Most Compose files of one deployment.
const COMPOSE_FILES_MAX: usize = 16;
/// The keys of `spec.compose` as an object. All but the first stand for options of `muster deploy`.
const COMPOSE_KEYS: [&str; 8] = [
    "path",
    "envFiles",
    "variables",
    "profiles",
    "ship",
    "volume",
    "secretVariables",
    "plainVariables",
];

/// The field `spec.compose` of a deployment.
#[derive(Debug)]
pub struct ComposeField {
    /// Its Compose files, or their folder, relative to the manifest.
    pub paths: Vec<String>,
    /// Whether they are written as a list.
    pub is_list: bool,
    /// Its options. The paths in `env_files` are relative to the manifest too.
    pub options: v1::ComposeProject,
}

fn variable(value: Field<'_>) -> Variable {
    if !value.is_object() {
        return Variable::Text(value.text());
    }
    let secret = value.object(&["secret"]).require("secret").object(&["name", "key"]);
    Variable::Secret { name: secret.require("name").text(), key: secret.require("key").text() }
}

fn compose_options(object: &Object<'_>) -> v1::ComposeProject {
    let (mut variables, mut values) = (BTreeMap::new(), BTreeMap::new());
    for (name, value) in object.get("variables").map(variable) {
        match value {
            Variable::Text(text) if !Variable::is_template(&text) => {
                _ = variables.insert(name, text)
            }
            value => _ = values.insert(name, value.into_proto()),
        }
    }
    v1::ComposeProject {
        env_files: object.get("envFiles").texts(),
        variables,
        values,
        profiles: object.get("profiles").texts(),
        ship: object.get("ship").texts(),
        volume: object.get("volume").texts(),
        secret_variables: object.get("secretVariables").texts(),
        plain_variables: object.get("plainVariables").texts(),
        ..Default::default()
    }
}

impl Document {
    /// Removes `metadata.revision`. An export has it, and it would reject every later commit.
    #[must_use]
    pub fn without_revision(mut self) -> Self {
        if let Some(Node { content: Content::Map(fields), .. }) = self.tree.get_mut("metadata") {
            fields.retain(|(key, _)| key != "revision");
        }
        self
    }

    /// The paths and options in `spec.compose` of a deployment.
    ///
    /// # Errors
    /// If the field is invalid, or the deployment also names a package.
    pub fn compose_paths(&self) -> Result<Option<ComposeField>, Errors> {
        if self.kind() != Some(Kind::Deployment) {
            return Ok(None);
        }
        self.read(&self.tree, |root| {
            let (spec, field) = (root.peek("spec"), root.peek("spec").peek("compose"));
            let object = matches!(field.node()?.content, Content::Map(_))
                .then(|| field.object(&COMPOSE_KEYS));
            let options = object.as_ref().map(compose_options).unwrap_or_default();
            let plain = BTreeSet::from_iter(&options.plain_variables);
            if options.secret_variables.iter().any(|name| plain.contains(name)) {
                field.must("names a variable as secret and as plain", "name it once");
            }
            let field = object.map_or(field, |object| object.require("path"));
            let is_list = matches!(field.node()?.content, Content::List(_));
            for (key, other) in spec.members() {
                if matches!(key, "package" | "version") {
                    other.must("cannot be used with `compose`", "keep one of them");
                }
            }
            let paths = if is_list { field.texts() } else { vec![field.text()] };
            let is_valid = (1..=COMPOSE_FILES_MAX).contains(&paths.len())
                && paths.iter().all(|path| !path.is_empty());
            if !is_valid && !field.has_problems() {
                let rule = format!("must have 1 to {COMPOSE_FILES_MAX} paths");
                field.must(&rule, "write a path such as ./compose.yaml");
            }
            Some(ComposeField { paths, is_list, options })
        })
    }

    /// The deployment with a package and its version in the place of `spec.compose`.
    #[must_use]
    pub fn with_package(&self, package: &str, version: &str) -> Self {
        let (mut own, position) = (self.clone(), locate(&self.tree, None, "spec.compose").position);
        if let Some(Node { content: Content::Map(fields), .. }) = own.tree.get_mut("spec") {
            fields.retain(|(key, _)| !["compose", "package", "version"].contains(&key.as_str()));
            for (key, text) in [("package", package), ("version", version)] {
                fields
                    .push((key.to_owned(), Node { content: Content::Text(text.into()), position }));
            }
        }
        own
    }

    /// An `INVALID_MANIFEST` at one of its fields, such as `kind` or `spec.applications[0].image`.
    pub fn error_at(&self, field: &str, message: String, remedy: &str) -> v1::ManifestError {
        let below = || locate(&self.tree, self.kind(), field).position;
        let position = self.tree.get(field).map_or_else(below, |top| top.position);
        self.error(position, field.to_owned(), INVALID_MANIFEST, message, remedy.to_owned())
    }
}
