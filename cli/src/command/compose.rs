//! `muster deploy` and `muster plan` for a Compose project.
//!
//! The project is read here only to learn which files, variables and paths it names. Those are sent, and a control node
//! reads it again. `flags` finds the project, `local` answers from this machine, and `convert` needs no control node.

mod convert;
mod flags;
mod local;

pub(super) use convert::{Arguments as ConvertArguments, run as convert};
pub(super) use flags::{ProjectFlags, Selection, SharedFlags, is_project};

use crate::{
    client::request_id,
    command::{Session, apply, image},
    failure::Failure,
    global::Output,
    resource_kind::{ListFilter, ResourceKind},
    retry::CallKind,
};
use api::{
    reason::IMAGE_FETCHING,
    rpc,
    v1::{self, deploy_request::Source},
};
use manifest::{
    deploy::compose::{self as stack, Choices},
    import::compose,
};
use std::cell::RefCell;

fn invalid(errors: manifest::Errors) -> Failure {
    Failure::from_status(&api::status::manifest_errors::status(errors, None))
}

/// Checks the options that need no control node.
fn check(request: &v1::DeployRequest, project: &v1::ComposeProject) -> Result<(), Failure> {
    stack::check(request, project)
        .map_err(|rejection| Failure::from_status(&api::status::rejected(&rejection)))
}

/// Deploys a project, or with `--dry-run` plans that. `request` has the options that are not about the project.
pub(super) async fn deploy(
    session: &Session,
    selection: &Selection,
    mut request: v1::DeployRequest,
) -> Result<v1::ApplyResponse, Failure> {
    let (files, project) = selection.open()?;
    check(&request, &project)?;
    let options = Choices::default().options(&request.name, &project);
    let name = compose::deployment_name(&files, &options).map_err(invalid)?;
    request.tenant = session.client.tenant().await?;
    let choices = stored_choices(session, &request.tenant, &name).await?;
    let options = choices.without(&request.unset, false).options(&request.name, &project);
    let loaded = compose::load(&files, &options).map_err(invalid)?;
    let translation = compose::translate(&loaded, &files, &options).map_err(invalid)?;
    let (contents, warnings) = files.pack(&translation, &options)?;
    request.source = Some(Source::Compose(files.into_project(project)));
    let contents = RefCell::new(contents);
    let sent = session.guarded_change(async |validate_only, confirmed| {
        let request = super::deploy::guarded(session, &request, confirmed);
        if (!validate_only || request.rehearse) && !contents.borrow().is_empty() {
            // A project that is rejected uploads nothing.
            send(session, &v1::DeployRequest { rehearse: false, ..request.clone() }, true).await?;
            for content in contents.take() {
                image::push_content(session, &request.tenant, content).await?;
            }
        }
        let mut response = send(session, &request, validate_only).await?;
        response.warnings.extend(warnings.iter().cloned());
        Ok(response)
    });
    Box::pin(sent).await
}

async fn stored_choices(session: &Session, tenant: &str, name: &str) -> Result<Choices, Failure> {
    let resource = ResourceKind::Deployment.resource(tenant, name)?;
    match ResourceKind::Deployment.get(&session.client, &resource).await {
        Ok(found) => {
            let annotations = serde_json::from_value(found["meta"]["annotations"].clone());
            let [package, version] =
                ["package", "version"].map(|key| found["spec"][key].as_str().unwrap_or_default());
            let resource = format!("tenants/{tenant}/packages/{package}/versions/{version}");
            let package = ResourceKind::Package.get(&session.client, &resource).await?;
            let package = serde_json::from_value(package["meta"]["annotations"].clone()).ok();
            Ok(Choices::read(&annotations.unwrap_or_default()).with_values_of(package.as_ref()))
        }
        Err(failure) if failure.code == "NOT_FOUND" => {
            let filter = ListFilter { tenant: tenant.to_owned(), ..ListFilter::default() };
            let packages = ResourceKind::Package.list(&session.client, &filter).await?;
            let own =
                packages.iter().map(|package| &package["meta"]).filter(|meta| meta["name"] == name);
            let own: Vec<(u64, _)> = own
                .map(|meta| {
                    let revision = meta["revision"].as_str().and_then(|text| text.parse().ok());
                    let annotations = serde_json::from_value(meta["annotations"].clone());
                    (revision.unwrap_or_default(), annotations.unwrap_or_default())
                })
                .collect();
            Ok(Choices::left_in(own.iter().map(|(revision, annotations)| (*revision, annotations))))
        }
        Err(failure) => Err(failure),
    }
}

async fn send(
    session: &Session,
    request: &v1::DeployRequest,
    validate_only: bool,
) -> Result<v1::ApplyResponse, Failure> {
    let fetches = !validate_only || request.rehearse;
    loop {
        // A pull may take longer than a request id is valid, and until its end the log has seen none.
        let request =
            v1::DeployRequest { validate_only, request_id: request_id()?, ..request.clone() };
        match session.client.call_as(CallKind::Idempotent, rpc::deployments::Deploy, request).await
        {
            Err(failure) if failure.reason == IMAGE_FETCHING && fetches => {
                session.printer.say(&failure.message);
            }
            Err(failure) if failure.field == "targets" => return Err(failure.at("cluster")),
            answer => return answer,
        }
    }
}

/// `muster plan`, which shows the package and the secret too.
pub(super) async fn plan(
    session: &Session,
    selection: &Selection,
    request: v1::DeployRequest,
) -> Result<(), Failure> {
    let response = deploy(session, selection, request).await?;
    if session.printer.is_structured() {
        return session.printer.document(&session.client.json(&response)?);
    }
    print_choices(session, &response)?;
    apply::print(session, &response)
}

/// Prints the meaning of each relative path, the values for each site, and the variables that are secrets.
pub(super) fn print_choices(
    session: &Session,
    response: &v1::ApplyResponse,
) -> Result<(), Failure> {
    if !matches!(session.printer.output, Output::Table | Output::Wide) {
        return Ok(());
    }
    let mut text: String =
        response.paths.iter().map(|path| format!("{}\n", path_line(path))).collect();
    for (name, value) in &response.site_values {
        text += &match compose::Variable::from_proto(value) {
            Some(compose::Variable::Text(value)) => format!("{name} is {value}\n"),
            Some(compose::Variable::Secret { name: secret, key }) => {
                format!("{name} is the value {key} of secret {secret}\n")
            }
            None => continue,
        };
    }
    if !response.secret_variables.is_empty() {
        text += &format!("secrets: {}\n", response.secret_variables.join(", "));
    }
    session.printer.text(&text)
}

fn path_line(outcome: &v1::PathOutcome) -> String {
    let now = if outcome.changed { "now " } else { "" };
    let meaning = match (outcome.shipped, outcome.volume.as_str()) {
        (true, "") => "shipped with the package".to_owned(),
        (true, volume) => format!("shipped with the package, into the volume {volume}"),
        (false, volume) => format!("the volume {volume}; nothing is uploaded"),
    };
    format!("{} is {now}{meaning}", dotted(&outcome.path))
}

/// A path of the project as a Compose file writes it.
fn dotted(path: &str) -> String {
    match path.split('/').next() {
        Some("." | ".." | "") if path.contains('/') => path.to_owned(),
        Some("." | "..") => format!("{path}/"),
        _ => format!("./{path}"),
    }
}

#[cfg(test)]
mod tests;
