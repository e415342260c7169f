//! A Compose project in a commit. It takes the steps of `Deploy`, but a manifest describes its deployment.

use super::{Attachments, Stack};
use crate::changes::{ChangeApplier, Options, dry_run::DryRun, folder::ComposeFiles};
use api::{json::Schema, v1};
use artifact::content::PackedContent;
use manifest::import::compose::normalise;
use model::{Name, State};
use node_core::access::AuthorizedCall;
use tonic::Status;

/// A translated project.
pub(in crate::changes) struct Project {
    stack: Stack,
    /// Its folder in the repository.
    folder: String,
    /// The paths that it ships.
    pub(in crate::changes) packed: Vec<PackedContent>,
}

impl Project {
    /// The name of its deployment and of its package.
    pub(in crate::changes) fn name(&self) -> &Name {
        &self.stack.name
    }

    /// The annotation with the choices that its deployment keeps.
    pub(in crate::changes) fn choices(&self) -> String {
        self.stack.after.text()
    }

    /// The draft of its package.
    pub(in crate::changes) fn draft(&mut self) -> &mut v1::Document {
        &mut self.stack.draft
    }

    /// Adds the package version and its values. Returns the version.
    pub(in crate::changes) fn add_package(
        &self,
        schema: &Schema,
        trial: &mut DryRun,
    ) -> Result<String, Status> {
        self.stack.add_package(schema, trial)
    }

    /// Adds the report of its deployment, which `trial` has just got.
    pub(in crate::changes) fn add_report(&self, trial: &mut DryRun) {
        let Some(mut report) = trial.report(Some(&self.stack.inputs)) else { return };
        for file in &mut report.files {
            file.path = in_repository(&self.folder, &file.path);
        }
        trial.reports.push(report);
    }
}

fn in_repository(folder: &str, file: &str) -> String {
    normalise(&format!("{folder}/{file}")).trim_start_matches('/').to_owned()
}

/// Names the file at the start of a project's warning from the top of the repository.
fn from_the_top(folder: &str, mut warning: v1::Warning) -> v1::Warning {
    if let Some((file, rest)) = warning.message.split_once(':') {
        warning.message = format!("{}:{rest}", in_repository(folder, file));
    }
    warning
}

impl ChangeApplier {
    /// Translates a project, and keeps the digests that its deployment has. `is_offline` is for the plan of a viewer's files.
    pub(in crate::changes) fn read_project(
        &self,
        state: &State,
        (tenant, name): (&Name, &Name),
        files: &ComposeFiles,
        is_offline: bool,
        options: &mut Options,
    ) -> Result<Project, Status> {
        let (tenant, name, data) = (tenant.to_string(), name.to_string(), files.data.clone());
        let request = v1::DeployRequest { tenant, name, data, ..Default::default() };
        let (project, encrypted) = (files.project.clone(), &files.encrypted);
        let hides_passwords = is_offline || encrypted.values().any(|own| own.plain.get().is_none());
        let (mut stack, Attachments { packed, registrations, answer }) =
            self.translate((state, None), request, project, Some(encrypted), hides_passwords)?;
        let folder = files.project.folder.as_str();
        options.warnings.extend(answer.warnings.into_iter().map(|own| from_the_top(folder, own)));
        options.warnings.extend(stack.keep_images(self.images.as_ref()));
        if options.validate_only {
            options.registrations.extend(registrations);
        }
        Ok(Project { stack, folder: folder.to_owned(), packed })
    }

    /// Replaces the other names of its images by their digests.
    pub(in crate::changes) async fn find_project_images(
        &self,
        call: &AuthorizedCall<v1::DeployRequest>,
        project: &mut Project,
        options: &mut Options,
    ) -> Result<(), Status> {
        self.find_images(call, &mut project.stack, options).await?;
        options.warnings.extend(project.stack.updated_images());
        Ok(())
    }
}
