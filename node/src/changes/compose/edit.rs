//! A deploy that edits the kept files. It sends the Compose files, and takes all else from the deployment.

use super::kept::{KeptProject, present_id};
use api::{
    reason::{INVALID_OPTION, bad_field},
    v1,
};
use manifest::import::compose::{Choice, Options, Translation, normalise};
use model::{Name, Rejection, State, rejection::Code};
use node_core::{NodeContext, grpc_status::rejected};
use std::collections::BTreeSet;
use tonic::Status;

pub(super) struct Edit {
    /// The paths that the request has sent itself.
    sent: BTreeSet<String>,
    /// The files, variables and paths that it has taken over.
    pub(super) carried: v1::ComposeProject,
}

fn invalid(field: &str, message: String, remedy: &str) -> Status {
    rejected(Rejection { code: INVALID_OPTION.to_owned(), ..bad_field(field, message, remedy) })
}

/// Rejects an edit of files that are no longer those of the deployment.
pub(super) fn check_current(state: &State, at: (&Name, &Name), edits: &str) -> Result<(), Status> {
    if edits.is_empty() || present_id(state, at).is_some_and(|id| id == edits) {
        return Ok(());
    }
    let message = format!("the files of {} have changed since you opened them", at.1);
    let remedy = "copy your changes, and open the files again".to_owned();
    Err(rejected(Rejection { remedy, ..Code::Conflict.reject(message) }))
}

impl Edit {
    /// Adds to a request all that it lacks; `None` if it is no edit, or has the whole project.
    pub(super) fn complete(
        context: &NodeContext,
        state: &State,
        (tenant, request): (&Name, &v1::DeployRequest),
        project: &mut v1::ComposeProject,
    ) -> Result<Option<Self>, Status> {
        if project.edits.is_empty() || project.is_whole {
            return Ok(None);
        }
        let Some(name) = Name::new(&request.name).ok().filter(|_| request.data.is_empty()) else {
            let message =
                "an edit needs the name of its deployment, and takes no archive".to_owned();
            return Err(invalid(
                "compose.edits",
                message,
                "set name, and send the files in compose.files",
            ));
        };
        if !project.plain_variables.is_empty() {
            let message = "an edit cannot make a kept password a plain value".to_owned();
            return Err(invalid("compose.plain_variables", message, "deploy the whole project"));
        }
        check_current(state, (tenant, &name), &project.edits)?;
        let KeptProject(mut kept) =
            KeptProject::present(context, state, (tenant, &name)).ok_or_else(api::status::fault)?;
        let paths = project.files.keys().chain(project.binary_files.keys());
        let paths = paths.chain(project.withheld_files.keys()).chain(project.paths.keys());
        let sent = BTreeSet::from_iter(paths.map(|path| normalise(path)));
        let stays = |name: &String| {
            !project.variables.contains_key(name)
                && !project.values.contains_key(name)
                && !request.unset.iter().any(|field| field.strip_prefix("var.") == Some(name))
        };
        kept.variables.retain(|name, _| stays(name));
        kept.values.retain(|name, _| stays(name));
        let replaced = BTreeSet::from_iter(
            kept.binary_files.extract_if(.., |path, _| sent.contains(path)).map(|(path, _)| path),
        );
        kept.paths.retain(|path, _| !sent.contains(path));
        project.variables.extend(kept.variables.clone());
        project.values.extend(kept.values.clone());
        project.binary_files.extend(kept.binary_files.clone());
        project.paths.extend(kept.paths.clone());
        project.folder.clone_from(&kept.folder);
        project.project_directory.clone_from(&kept.project_directory);
        if project.env_files.is_empty() {
            project.env_files.clone_from(&kept.env_files);
        }
        // The replacement of a kept file stays too, even if no service reads it now.
        let texts = project.files.iter().map(|(path, text)| (path, text.clone().into()));
        let files =
            texts.chain(project.binary_files.iter().map(|(path, bytes)| (path, bytes.clone())));
        let files = files.map(|(path, bytes)| (normalise(path), bytes));
        kept.binary_files.extend(files.filter(|(path, _)| replaced.contains(path)));
        Ok(Some(Self { sent, carried: kept }))
    }

    /// The paths that become volumes only because the edit has no files for them.
    fn guesses<'a>(&self, translation: &'a Translation, options: &Options) -> Vec<&'a String> {
        let empty = translation.choices.iter().filter(|(path, choice)| {
            let is_chosen = options.stored.contains_key(*path) || options.volume.contains(*path);
            **choice == Choice::Volume && !is_chosen && !self.carried.paths.contains_key(*path)
        });
        empty.map(|(path, _)| path).collect()
    }

    /// Leaves the choice for those paths to the next deploy of the folder, which sees their files.
    pub(super) fn forget_guesses(&self, translation: &mut Translation, options: &Options) {
        let guesses = Vec::from_iter(self.guesses(translation, options).into_iter().cloned());
        translation.stored.retain(|path, _| !guesses.contains(path));
    }

    /// A kept folder is only a digest. So a file for it would be ignored, and a mount of its part would become an empty
    /// volume. Rejects both, and returns warnings about the other new volumes, which the user's folder may have files for.
    pub(super) fn check(
        &self,
        translation: &Translation,
        options: &Options,
    ) -> Result<Vec<v1::Warning>, Status> {
        let is_in = |path: &str, folder: &str| {
            folder == "." && !path.starts_with("..") || path.starts_with(&format!("{folder}/"))
        };
        let is_read =
            |path: &&String| translation.inputs.files.iter().any(|file| file.path == **path);
        let is_shipped =
            |path: &&String| translation.shipped.iter().any(|shipped| shipped.path == **path);
        let new =
            translation.shipped.iter().filter(|new| !self.carried.paths.contains_key(&new.path));
        for folder in new.map(|shipped| &shipped.path) {
            let mut kept = self.carried.paths.keys().chain(self.carried.binary_files.keys());
            if kept.any(|path| is_in(path, folder)) {
                let message = format!(
                    "muster has kept only a part of the folder {folder:?}, so it cannot ship it"
                );
                return Err(invalid("compose.files", message, "deploy the project's folder"));
            }
        }
        let ignored = self.sent.iter().filter(|path| !is_read(path) && !is_shipped(path));
        let empty = self.guesses(translation, options);
        for path in ignored.chain(empty.iter().copied()) {
            let mut shipped =
                self.carried.paths.iter().filter(|(_, facts)| !facts.digest.is_empty());
            if let Some((folder, _)) = shipped.find(|(folder, _)| is_in(path, folder)) {
                let message = format!(
                    "{path:?} is in the shipped folder {folder:?}, which can only be replaced as a whole"
                );
                return Err(invalid("compose.files", message, "deploy the project's folder"));
            }
        }
        let warning = |path: &String| v1::Warning {
            resource: String::new(),
            code: "COMPOSE_DIFFERS".to_owned(),
            message: format!(
                "{path:?} is not among the kept files, so it becomes an empty volume; to ship files, deploy the project's folder"
            ),
        };
        let mut warnings = Vec::from_iter(empty.into_iter().map(warning));
        let names = Vec::from_iter(
            self.carried.variables.keys().chain(self.carried.values.keys()).cloned(),
        );
        let files = translation.inputs.paths(&[v1::FileRole::Variables]);
        if let Some(path) = files.intersection(&self.sent).next().filter(|_| !names.is_empty()) {
            let message = format!(
                "these kept variables win over {path:?} until you remove them: {}",
                names.join(", ")
            );
            warnings.push(v1::Warning { message, ..warning(path) });
        }
        Ok(warnings)
    }
}
