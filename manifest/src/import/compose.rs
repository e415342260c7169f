//! Reads a Compose project as Docker Compose does, and translates it to a package and a deployment.
//!
//! [`load`] gets all files and variables through [`ProjectFiles`]. [`translate`] maps the services to applications. The
//! caller then stores the secrets, uploads the shipped paths, and gets the manifests from [`Translation::package`].
//!
//! Loading: `parse` (YAML to a `tree`), `variables`, `canonical` with `schema`, `short` and `scalars` (one form for each
//! key), `merge`, `complete`. Translating: `keys`, `process`, `network`, `secrets` and `commands` with `passwords`,
//! `mounts` with `relative`. Both use `site` for the values that differ by site, and `encrypted` for those from SOPS.

mod canonical;
mod commands;
mod complete;
mod config;
mod encrypted;
mod files;
mod gpus;
mod inputs;
mod keys;
mod load;
mod masked;
mod merge;
mod mounts;
mod network;
mod parse;
pub(crate) mod passwords;
mod paths;
mod process;
mod relative;
mod report;
mod scalars;
mod schema;
mod secrets;
mod short;
mod site;
mod translate;
mod translation;
mod tree;
mod variables;

pub use files::looks_like_data;
pub use inputs::Inputs;
pub use load::{deployment_name, load};
pub use paths::normalise;
pub use site::Variable;
pub use translate::translate;

use crate::sops::EncryptedFile;
use api::v1;
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

/// The names of a project's file, in the order in which they are tried.
pub const FILE_NAMES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
/// The names of the override file, in the order in which Docker Compose tries them.
pub const OVERRIDE_NAMES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];
/// Largest file that is read, in bytes.
pub const FILE_MAX_BYTES: usize = 1 << 20;
/// A larger folder is shipped only on request.
pub const SHIPPED_MAX_BYTES: u64 = 16 << 20;
/// A folder with more files is shipped only on request.
pub const SHIPPED_FILES_MAX: u64 = 2_000;

/// The files and variables of a project.
///
/// A path is normalised and relative to [`Options::folder`], which itself is `.`. It may begin with `../`, and it is
/// absolute if the project names a file outside the folder that way. Equal answers lead to equal questions, so a
/// recording of one run of [`load`] and [`translate`] is enough to repeat it.
pub trait ProjectFiles {
    /// The content of a file; `None` if there is no such file. More than [`FILE_MAX_BYTES`] + 1 are not needed.
    ///
    /// # Errors
    /// The reason why it cannot be read.
    fn read(&self, path: &str) -> Result<Option<Vec<u8>>, String>;

    /// A variable of the user's shell.
    fn variable(&self, name: &str) -> Option<String>;

    /// The thing that is at a path which a service mounts.
    fn inspect(&self, path: &str) -> PathKind;

    /// The [`Shipped::secret_files`] of a path. `has_password` gets each of its files, with its path in the archive.
    fn secret_files(&self, _shipped: &Shipped, _has_password: HasPassword<'_>) -> BTreeSet<String> {
        BTreeSet::new()
    }

    /// The plain text of an encrypted file, or its stand-in. `None` rejects the file.
    fn decrypt(&self, _path: &str, _file: &EncryptedFile) -> Option<Vec<u8>> {
        None
    }
}

/// Whether a file with this path and content has a password.
pub type HasPassword<'a> = &'a dyn Fn(&str, &[u8]) -> bool;

/// The thing that is at a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathKind {
    /// Nothing.
    Missing,
    /// A file.
    File {
        /// Its size.
        bytes: u64,
    },
    /// A folder. Counting may stop beyond [`SHIPPED_MAX_BYTES`] or [`SHIPPED_FILES_MAX`], or at the first sign of data.
    Folder {
        /// The size of the files at any depth.
        bytes: u64,
        /// The number of entries other than folders, at any depth.
        files: u64,
        /// An entry that [`looks_like_data`], is a socket or cannot be read, by its path in the folder.
        data: Option<String>,
    },
}

/// Whether a text is a Compose file rather than a manifest, even if it is invalid.
pub fn is_compose(text: &str) -> bool {
    let text = text.trim_start_matches('\u{feff}');
    let documents = parse::documents("", text, &report::Report::default());
    let has = |key: &str| match &documents {
        Some(documents) => documents.iter().any(|document| document.find(key).is_some()),
        None => text.lines().any(|line| line.trim_start_matches(['"', '\'']).starts_with(key)),
    };
    (has("services") || has("include")) && !has("apiVersion") && !has("specSchema")
}

/// The meaning of a relative path that a service mounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    /// Its files are shipped with the package.
    Ship,
    /// It is a volume that begins empty.
    Volume,
}

/// The flags of a command, and the stored choices of a deployment. Paths are those of [`ProjectFiles`].
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The project's name. Default: `COMPOSE_PROJECT_NAME`, the file's `name`, or the name of its folder.
    pub name: Option<String>,
    /// The absolute path of the project's folder, or only its name.
    pub folder: String,
    /// The files of `-f`. Default: `COMPOSE_FILE`, or one of [`FILE_NAMES`] with its override file.
    pub files: Vec<String>,
    /// The files of `--env-file`. Default: `.env`.
    pub env_files: Vec<String>,
    /// The folder of `--project-directory`. Default: that of the first Compose file.
    pub project_directory: Option<String>,
    /// The profiles to enable. Default: `COMPOSE_PROFILES`.
    pub profiles: Vec<String>,
    /// The [`Translation::stored`] of the deployment so far.
    pub stored: BTreeMap<String, Choice>,
    /// The paths of `--ship`.
    pub ship: BTreeSet<String>,
    /// The paths of `--volume`.
    pub volume: BTreeSet<String>,
    /// Variables that are secrets, whatever their names.
    pub secret: BTreeSet<String>,
    /// Variables that are no secrets, whatever their names and values.
    pub plain: BTreeSet<String>,
    /// The variables of `--var`, with those that the deployment keeps. They win over the shell.
    pub values: BTreeMap<String, Variable>,
    /// Whether a Git source reads it. No person sees a warning first, so a variable without a value is an error.
    pub is_of_source: bool,
}

impl Options {
    /// The remedy for a variable that has to have a value.
    fn how_to_set(&self) -> &'static str {
        if self.is_of_source {
            "set it in the file .env, or in `variables` of spec.compose"
        } else {
            "set it in your shell or in the file .env"
        }
    }

    /// The step that makes a variable plain.
    fn how_to_show(&self) -> &'static str {
        if self.is_of_source {
            "add it to spec.compose.plainVariables"
        } else {
            "pass `--plain-variable NAME`"
        }
    }

    /// The name of the option `ship` or `volume`. A source has no flags.
    fn name_of(&self, option: &str) -> String {
        format!("{}{option}", if self.is_of_source { "spec.compose." } else { "--" })
    }

    /// The step that gives a path to the option `ship` or `volume`.
    fn step(&self, option: &str, path: &str) -> String {
        let option = self.name_of(option);
        if self.is_of_source {
            format!("add {path} to {option}")
        } else {
            format!("pass `{option} {path}`")
        }
    }

    /// Whether `--ship` names a path, or has named it at an earlier deploy.
    pub fn is_asked(&self, path: &str) -> bool {
        self.ship.contains(path) || self.stored.get(&format!("{path}/")) == Some(&Choice::Ship)
    }
}

/// A line of a file of the project.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Place {
    /// The file.
    pub file: String,
    /// The line, from 1; 0 for the whole file.
    pub line: u32,
    /// The key, such as `services.web.ports`.
    pub field: String,
}

/// A project with its variables filled in and its files merged. It has passwords, so it has no `Debug`.
pub struct Project {
    /// Its name in Docker Compose, which may have `_`.
    pub name: String,
    /// The Compose files, in the order in which they were merged.
    pub files: Vec<String>,
    tree: tree::Tree,
    options: Options,
    inputs: Inputs,
    /// All Compose files that were read, with those of `include` and `extends`.
    compose_files: BTreeSet<String>,
    /// The files of variables and secrets.
    private_files: BTreeSet<String>,
    /// The passwords that variables have filled in.
    filled: BTreeSet<String>,
    warnings: Vec<v1::Warning>,
}

/// A value that must not be in a manifest. `Debug` leaves it out.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret {
    /// The application that gets it.
    pub application: String,
    /// The variable in that application which refers to it.
    pub variable: String,
    /// Its position in the variable's `join`, if it is the text between values for each site.
    pub part: Option<usize>,
    /// A valid key of a secret, which is unique in the project and depends on no other service: `APPLICATION.VARIABLE`.
    pub key: String,
    /// The value.
    pub value: Vec<u8>,
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secret").field("key", &self.key).finish_non_exhaustive()
    }
}

/// A file or folder that becomes an archive of the package.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shipped {
    /// Its path.
    pub path: String,
    /// Whether it is a file. The archive then has this one file, under the last part of `path`.
    pub is_file: bool,
    /// Files and folders that the archive must not have, such as `.env`, by their paths in the folder.
    pub excluded: BTreeSet<String>,
    /// The files that are empty in the archive, by their paths in it. They have passwords, so hosts fill them from secrets.
    pub secret_files: BTreeSet<String>,
    /// Its first mount.
    pub place: Place,
}

impl Shipped {
    /// The last part of its path.
    pub fn name(&self) -> &str {
        paths::last_part(&self.path)
    }

    /// The path in the project of a file of its archive.
    pub fn path_of(&self, inner: &str) -> String {
        if self.is_file { self.path.clone() } else { normalise(&format!("{}/{inner}", self.path)) }
    }

    /// Whether a path in its folder stays out of the archive.
    pub fn excludes(&self, inner: &str) -> bool {
        let folders = inner.match_indices('/').map(|(end, _)| &inner[..end]);
        folders.chain([inner]).any(|path| self.excluded.contains(path))
    }
}

/// The image that a service names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceImage {
    /// The service's application.
    pub application: String,
    /// The name of the image, with its variables filled in.
    pub name: String,
    /// Whether the service has `pull_policy: always`.
    pub is_always_pulled: bool,
}

/// A service with `build`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Build {
    /// Its application.
    pub application: String,
    /// The image that the application names.
    pub image: String,
    /// The arguments of `docker build` after the tag, quoted for a shell in the project's folder.
    pub arguments: String,
}

impl Build {
    /// The commands that make the image. `repositories` is the registry's address with the tenant, such as `host:7443/acme`.
    pub fn commands(&self, repositories: &str) -> [String; 2] {
        let tag = format!("{repositories}/{}", self.image);
        [format!("docker build -t {tag} {}", self.arguments), format!("docker push {tag}")]
    }
}

/// The values of a package that its caller chooses.
#[derive(Clone, Copy)]
pub struct Bindings<'a> {
    /// The package's version.
    pub version: &'a str,
    /// The name of the secret and the key that have a value.
    pub secret: &'a dyn Fn(&Secret) -> (String, String),
    /// The `content` of a volume: the digest of an archive, or in `muster convert` a path.
    pub content: &'a dyn Fn(&Shipped) -> String,
}

/// The applications of a project, and the things that they need.
#[derive(Clone, Default)]
pub struct Translation {
    /// The name of the package and the deployment: the project's, as a valid name.
    pub name: String,
    /// Warnings of loading and translating. A message begins with `FILE:LINE: `, and `resource` is empty.
    pub warnings: Vec<v1::Warning>,
    /// The files, profiles and variables that it was read with.
    pub inputs: Inputs,
    /// The values to store as secrets.
    pub secrets: Vec<Secret>,
    /// The variables that come from labels or secrets, which the deployment keeps.
    pub site_values: BTreeMap<String, Variable>,
    /// The paths to upload.
    pub shipped: Vec<Shipped>,
    /// The meaning of each relative path, to show in the plan.
    pub choices: BTreeMap<String, Choice>,
    /// The entries to add to the deployment's [`Options::stored`], which keeps its others: `choices`, and notes that keep
    /// the data of nested paths in place and remember `--ship`.
    pub stored: BTreeMap<String, Choice>,
    /// The volume that holds each relative path, unless the path is only shipped and read.
    pub volumes: BTreeMap<String, String>,
    /// The image of each application, in the order of the package.
    pub images: Vec<ServiceImage>,
    /// The services with `build`.
    pub builds: Vec<Build>,
    /// The key `services`.
    place: Place,
    /// The manifest of each application, with the origins of its fields.
    applications: Vec<(Value, Vec<(String, Place)>)>,
}

#[cfg(test)]
mod tests;
