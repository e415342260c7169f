//! Finds the files of a project and merges them, with `include` and `extends`.

mod extends;
mod variable_files;

use super::{
    FILE_NAMES, OVERRIDE_NAMES, Options, Project, ProjectFiles,
    canonical::canonical,
    complete,
    files::read,
    merge, parse,
    paths::{self, normalise},
    report::Report,
    schema::PROJECT,
    tree::{Map, Tree},
    variables::Filler,
};
use crate::{Errors, text};
use api::v1::FileRole;
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

/// Longest chain of `include` or of `extends`.
const CHAIN_MAX: usize = 16;
/// A merge walks all of the project so far, and counts as this fraction of its size.
const MERGE_SHARE: usize = 16;
const PROJECT_NAME: &str = "COMPOSE_PROJECT_NAME";

pub(super) struct Loader<'a> {
    files: &'a dyn ProjectFiles,
    options: &'a Options,
    pub(super) report: Report,
    /// The project's name, once it is known.
    name: Option<String>,
}

/// A project, or one that it includes.
#[derive(Default)]
pub(super) struct Scope {
    /// The folder to which its paths are relative.
    folder: String,
    /// Its files of variables. The shell wins over them, and an earlier one over a later one.
    variables: Vec<Rc<Map>>,
    /// The first files of the projects that include it, and its own.
    chain: Vec<String>,
    /// The services of the files that `extends` has named.
    extended: RefCell<BTreeMap<String, Tree>>,
}

/// The name of a project's deployment, whose stored choices [`load`] needs.
///
/// # Errors
/// If none of its Compose files can be read. Other errors may depend on those choices.
pub fn deployment_name(files: &dyn ProjectFiles, options: &Options) -> Result<String, Errors> {
    let loader = Loader { files, options, report: Report::default(), name: None };
    let (scope, _, documents) = loader.open();
    let name = super::translate::valid_name(&loader.project_name(&scope, &documents));
    if documents.is_empty() { loader.report.finish().map(|_| name) } else { Ok(name) }
}

/// Reads a project.
///
/// # Errors
/// All errors of its files.
pub fn load(files: &dyn ProjectFiles, options: &Options) -> Result<Project, Errors> {
    let mut loader = Loader { files, options, report: Report::default(), name: None };
    let (scope, names, documents) = loader.open();
    loader.check_values(&scope);
    let name = loader.project_name(&scope, &documents);
    loader.name = Some(name.clone());
    let mut tree = loader.project(&scope, documents);
    if !tree.is_on() {
        tree = Tree::at(names.first().map_or(FILE_NAMES[0], String::as_str), 1);
        if !loader.report.has_errors() {
            loader.report.fail(&tree, "the Compose file is empty", "write its `services`");
        }
    }
    let secrets = tree.get("secrets").entries().map(|(_, secret)| secret.get("file"));
    let mut private_files: BTreeSet<String> =
        secrets.filter(|file| file.is_on()).map(|file| normalise(file.text())).collect();
    // The services of other profiles have passwords too.
    let env_files =
        tree.get("services").entries().flat_map(|(_, service)| service.get("env_file").items());
    private_files.extend(env_files.map(|file| normalise(file.get("path").text())));
    if !loader.report.has_errors() {
        let of_variable = loader.variable(&scope, "COMPOSE_PROFILES").unwrap_or_default();
        let profiles: Vec<&str> = match &options.profiles[..] {
            [] => of_variable.text().split(',').map(str::trim).collect(),
            profiles => profiles.iter().map(String::as_str).collect(),
        };
        complete::complete(&mut tree, &name, &profiles, &loader, &scope);
    }
    let inputs = loader.report.inputs.take();
    private_files.extend(inputs.paths(&[
        FileRole::Variables,
        FileRole::EnvFile,
        FileRole::LabelFile,
    ]));
    let of_compose = [FileRole::Compose, FileRole::Override, FileRole::Include, FileRole::Extends];
    Ok(Project {
        name,
        files: names,
        tree,
        options: options.clone(),
        compose_files: inputs.paths(&of_compose),
        inputs,
        private_files,
        filled: loader.report.passwords.take(),
        warnings: loader.report.finish()?,
    })
}

impl Loader<'_> {
    /// The scope of the project, its Compose files, and their documents.
    fn open(&self) -> (Scope, Vec<String>, Vec<Tree>) {
        let (scope, names) = self.find_files();
        let roles = std::iter::once(FileRole::Compose).chain(std::iter::repeat(FileRole::Override));
        let read = |(name, role): (&String, _)| {
            self.documents(&Tree::at(name, 0).with(name.as_str()), role)
        };
        let documents = names.iter().zip(roles).flat_map(read).collect();
        (scope, names, documents)
    }

    /// Checks the variables of the deploy, and that the project is the same at all sites.
    fn check_values(&self, scope: &Scope) {
        let filler = self.filler(&|_| None);
        let at = Tree::at(scope.chain.first().map_or("", String::as_str), 0);
        filler.check_values(&at);
        for name in ["COMPOSE_FILE", "COMPOSE_PATH_SEPARATOR", "COMPOSE_PROFILES", PROJECT_NAME] {
            let mut value = self.variable(scope, name).unwrap_or_default();
            filler.reject_decrypted(&mut value);
            filler.reject_site_values(&mut if value.line == 0 {
                at.with(value.content)
            } else {
                value
            });
        }
    }

    /// The scope of the project, and its Compose files.
    fn find_files(&self) -> (Scope, Vec<String>) {
        let mut names: Vec<String> =
            self.options.files.iter().map(|name| normalise(name)).collect();
        let folder_of = |names: &[String]| {
            let of_first = || names.first().map_or(".".to_owned(), |name| paths::parent(name));
            self.options.project_directory.clone().unwrap_or_else(of_first)
        };
        let mut scope = Scope { folder: folder_of(&names), ..Scope::default() };
        let of_shell = self.files.variable("COMPOSE_ENV_FILES").unwrap_or_default();
        let named: Vec<&str> = match &self.options.env_files[..] {
            [] => of_shell.split(',').filter(|name| !name.is_empty()).collect(),
            names => names.iter().map(String::as_str).collect(),
        };
        let named: Vec<Tree> = named.into_iter().map(|name| Tree::at(name, 0).with(name)).collect();
        self.add_variables(&mut scope, &named);
        if names.is_empty()
            && let Some(list) = self.variable(&scope, "COMPOSE_FILE").filter(Tree::is_on)
        {
            let separator = self.variable(&scope, "COMPOSE_PATH_SEPARATOR").filter(Tree::is_on);
            names = list
                .text()
                .split(separator.as_ref().map_or(":", Tree::text))
                .map(normalise)
                .collect();
            scope.folder = folder_of(&names);
            if scope.folder != "." && named.is_empty() {
                self.add_variables(&mut scope, &[]);
            }
        }
        if names.is_empty() {
            let first = |names: [&'static str; 4]| {
                names.into_iter().find(|name| self.files.read(name) != Ok(None))
            };
            names.push(first(FILE_NAMES).unwrap_or(FILE_NAMES[0]).to_owned());
            names.extend(first(OVERRIDE_NAMES).map(str::to_owned));
        }
        scope.chain.extend(names.first().cloned());
        (scope, names)
    }

    /// Adds the variables of these files, or else of the scope's `.env`.
    fn add_variables(&self, scope: &mut Scope, named: &[Tree]) {
        let mut variables = Map::new();
        let lookup = |name: &str| self.variable(scope, name);
        for path in named.iter().filter(|path| path.text() != "/dev/null") {
            self.read_variables(path, FileRole::Variables, (true, false), &lookup, &mut variables);
        }
        let is_disabled = || {
            self.files
                .variable("COMPOSE_DISABLE_ENV_FILE")
                .is_some_and(|text| text == "1" || text == "true")
        };
        if named.is_empty() && !is_disabled() {
            let path = paths::join(&scope.folder, ".env");
            self.read_variables(
                &Tree::at(&path, 0).with(path.as_str()),
                FileRole::Variables,
                (false, false),
                &lookup,
                &mut variables,
            );
        }
        scope.variables.push(Rc::new(variables));
    }

    fn filler<'a>(&'a self, lookup: &'a dyn Fn(&str) -> Option<Tree>) -> Filler<'a> {
        Filler { report: &self.report, options: self.options, lookup }
    }

    pub(super) fn variable(&self, scope: &Scope, name: &str) -> Option<Tree> {
        let own = self.name.clone().filter(|_| name == PROJECT_NAME);
        let own = own.or_else(|| Some(self.options.values.get(name)?.marked(name)));
        let of_shell =
            own.or_else(|| self.files.variable(name)).map(|text| Tree::default().with(text));
        of_shell.or_else(|| scope.variables.iter().find_map(|file| file.get(name).cloned()))
    }

    fn project_name(&self, scope: &Scope, documents: &[Tree]) -> String {
        let mut names = documents.iter().map(|document| document.get("name"));
        let mut written = names.rfind(|name| name.is_on()).cloned().unwrap_or_default();
        self.filler(&|name| self.variable(scope, name)).fill("name", &mut written);
        let of_variable = self.variable(scope, PROJECT_NAME).unwrap_or_default();
        let folder = paths::join(&self.options.folder.replace('\\', "/"), &scope.folder);
        let given = self.options.name.as_deref().unwrap_or_default();
        let simplified = |name: &str| {
            let mut name = name.to_lowercase();
            name.retain(|c| c.is_ascii_alphanumeric() || "_-".contains(c));
            name.trim_start_matches(['_', '-']).to_owned()
        };
        let names = [given, of_variable.text(), written.text(), paths::last_part(&folder)];
        let is_unnamed = names[..3].iter().all(|name| simplified(name).is_empty());
        self.report.inputs.borrow_mut().naming_folder = is_unnamed.then(|| folder.clone());
        names.into_iter().map(simplified).find(|name| !name.is_empty()).unwrap_or_else(|| {
            let at = Tree::at(scope.chain.first().map_or("", String::as_str), 1);
            self.report.fail(
                &at,
                "the project has no name",
                "write `name: NAME` at the top of the file, or name the deployment",
            );
            String::new()
        })
    }

    /// The documents of the file that a value names.
    fn documents(&self, path: &Tree, role: FileRole) -> Vec<Tree> {
        let file = normalise(path.text());
        let Some(bytes) = read(self.files, path, true, &self.report) else { return Vec::new() };
        self.report.note_file(path, role);
        match text::decode(&bytes) {
            Ok(text) => parse::documents(&file, &text, &self.report).unwrap_or_default(),
            Err(line) => {
                let at = Tree::at(&file, line.try_into().unwrap_or(u32::MAX));
                self.report.fail(&at, "the line is not UTF-8", "save the file as UTF-8");
                Vec::new()
            }
        }
    }

    /// Merges the documents of a project.
    fn project(&self, scope: &Scope, documents: Vec<Tree>) -> Tree {
        let lookup = |name: &str| self.variable(scope, name);
        let mut project = Tree::default();
        for mut document in documents {
            self.filler(&lookup).fill("", &mut document);
            self.filler(&lookup).check_document(&mut document);
            let is_extension = |key: &String, _: &mut Tree| key.starts_with("x-");
            let extensions: Map = document
                .map_mut()
                .map(|keys| keys.extract_if(.., is_extension).collect())
                .unwrap_or_default();
            let mut document = canonical(document, &PROJECT, &self.report);
            document.map_mut().into_iter().for_each(|keys| keys.extend(extensions.clone()));
            paths::each(&mut document, &mut |path| self.resolve(&scope.folder, path));
            for include in document.take("include").unwrap_or_default().items() {
                if !self.report.afford(include, document.size() / MERGE_SHARE) {
                    break;
                }
                document = merge::merge(self.included(scope, include), document, &PROJECT);
            }
            let services = document.get("services").clone();
            document.each("services.*", &mut |service| self.extend(scope, service, &services));
            if !self.report.afford(&document, project.size() / MERGE_SHARE) {
                break;
            }
            project = merge::merge(project, document, &PROJECT);
            merge::settle(&mut project);
        }
        project.each("services.*.build", &mut |build| {
            if build.is_set() {
                build.set_default("context", scope.folder.as_str());
            }
        });
        complete::inherit(&mut project, self.filler(&lookup));
        project
    }

    /// Makes a path relative to the project's folder.
    fn resolve(&self, folder: &str, path: &mut Tree) {
        let own_folder = &self.options.folder;
        let resolved = match path.text().strip_prefix('~') {
            _ if !path.is_on() => return,
            Some(rest) => match self.files.variable("HOME") {
                Some(home) => normalise(&format!("{home}/{rest}")),
                None => {
                    return self.report.fail(
                        path,
                        "`~` needs the variable HOME",
                        "write an absolute path",
                    );
                }
            },
            // `${PWD}/data` means the user's files, as `./data` does, and no path of a host.
            None if path.has_pwd && path.text().starts_with('/') => {
                // Otherwise the path, and so the volume, would depend on where somebody types the command.
                let pwd = self.files.variable("PWD");
                if pwd.is_none_or(|pwd| normalise(&pwd) != normalise(own_folder)) {
                    let remedy = "run the command in that folder, or begin the path with ./";
                    return self.report.fail(path, "PWD is not the project's folder", remedy);
                }
                paths::relative(path.text(), own_folder)
            }
            None => paths::join(folder, path.text()),
        };
        path.content = resolved.into();
    }

    /// The resources of an item of `include`.
    fn included(&self, outer: &Scope, include: &Tree) -> Tree {
        let mut include = include.clone();
        let is_remote = |path: &Tree| paths::is_remote(path.text());
        if !include.get("path").is_on() || include.get("path").items().iter().any(is_remote) {
            self.report.fail(
                &include,
                "`include` needs the path of a local file",
                "copy the file into the project",
            );
            return Tree::default();
        }
        for keys in ["path.*", "env_file.*", "project_directory"] {
            include.each(keys, &mut |path| self.resolve(&outer.folder, path));
        }
        let files = include.get("path").items();
        let first = normalise(files.first().map_or("", Tree::text));
        if outer.chain.contains(&first) || outer.chain.len() > CHAIN_MAX {
            let message =
                format!("the file includes itself, or is more than {CHAIN_MAX} includes deep");
            self.report.fail(&include, message, "remove this item");
            return Tree::default();
        }
        let folder = Some(include.get("project_directory")).filter(|folder| folder.is_on());
        let mut scope = Scope {
            folder: folder.map_or_else(|| paths::parent(&first), |folder| folder.text().to_owned()),
            variables: outer.variables.clone(),
            chain: [&outer.chain[..], &[first]].concat(),
            extended: RefCell::default(),
        };
        self.add_variables(&mut scope, include.get("env_file").items());
        let documents = files.iter().flat_map(|path| self.documents(path, FileRole::Include));
        let mut project = self.project(&scope, documents.collect());
        if let Some(keys) = project.map_mut() {
            keys.retain(|key, _| !key.starts_with("x-") && key != "name");
        }
        project
    }
}
