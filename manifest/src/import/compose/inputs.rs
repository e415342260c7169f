//! Notes the files, profiles and variables that a project is read with.

use super::{Place, paths::normalise, report::Report, tree::Tree};
use api::v1::{self, FileRole};
use std::collections::{BTreeMap, BTreeSet};

/// The things beside its Compose file that a project depends on. It has no values.
#[derive(Clone, Debug, Default)]
pub struct Inputs {
    /// The files, in the order in which they were read.
    pub files: Vec<v1::ProjectFile>,
    /// The profiles of its services, each with whether it is enabled.
    pub profiles: BTreeMap<String, bool>,
    /// The variables that it uses and that have a value.
    pub set: BTreeSet<String>,
    /// Those that are empty or not set, each with its first use. A name may be part of a password with a `$`.
    pub unset: BTreeMap<String, Place>,
    /// The variables that its services get from an `env_file`.
    pub of_env_files: BTreeSet<String>,
    /// How many variables each `env_file` adds to a service.
    pub env_file_sizes: BTreeMap<String, usize>,
    /// The path of its folder, if that gives the project its name.
    pub naming_folder: Option<String>,
    /// The applications of the services with `scale: 0`.
    pub stopped: BTreeSet<String>,
    /// The images of those services, and of the ones whose profile is not enabled.
    pub idle_images: BTreeSet<String>,
    /// The names and aliases of the same services.
    pub idle_names: BTreeSet<String>,
}

impl Inputs {
    /// Notes a service that the package will lack.
    pub(super) fn add_idle(&mut self, name: &str, service: &super::tree::Tree, image: String) {
        self.idle_images.insert(image);
        self.idle_names.insert(name.to_owned());
        for (_, network) in service.get("networks").entries() {
            self.idle_names.extend(network.get("aliases").texts().into_iter().map(str::to_owned));
        }
    }

    /// The paths of the files with one of these roles.
    pub fn paths(&self, roles: &[FileRole]) -> BTreeSet<String> {
        let chosen = self.files.iter().filter(|file| roles.contains(&file.role()));
        chosen.map(|file| file.path.clone()).collect()
    }
}

impl Report {
    pub(super) fn note_file(&self, path: &Tree, role: FileRole) {
        let file = v1::ProjectFile { path: normalise(path.text()), role: role.into() };
        let files = &mut self.inputs.borrow_mut().files;
        if !files.contains(&file) {
            files.push(file);
        }
    }

    pub(super) fn note_variable(&self, at: &Tree, name: &str, value: Option<&Tree>) {
        let inputs = &mut *self.inputs.borrow_mut();
        if value.is_some_and(Tree::is_on) {
            inputs.set.insert(name.to_owned());
        } else if !inputs.unset.contains_key(name)
            && self.afford(at, name.len() + at.file.len() + at.field.len())
        {
            inputs.unset.insert(name.to_owned(), at.place());
        }
    }
}
