//! `muster deploy` for a Compose project, which takes only some of its flags.

use super::{Arguments, finish};
use crate::{
    command::{
        Session,
        compose::{self, ProjectFlags, Selection, is_project},
    },
    failure::Failure,
};
use api::v1;
use std::{path::PathBuf, process::ExitCode};

/// The arguments that a project takes, by their long names.
const ALLOWED: &[&str] = &[
    "what",
    "values",
    "name",
    "cluster",
    "selector",
    "canary",
    "stopped",
    "profile",
    "volume",
    "max-unavailable",
    "rehearse",
    "unset",
    "at-revision",
    "reason",
    "now",
    "wait",
    "env-file",
    "var",
    "var-secret",
    "project-directory",
    "pull",
    "diff",
    "ship",
    "host-selector",
    "secret-variable",
    "plain-variable",
];

/// The Compose project that the arguments name, if any. Rejects the flags that are for other sources.
pub(super) fn named_by(arguments: &Arguments) -> Result<Option<Selection>, Failure> {
    let what = (!arguments.what.is_empty()).then(|| PathBuf::from(&arguments.what));
    let files: Vec<_> = arguments.chart.values.iter().map(PathBuf::from).collect();
    // In `RELEASE CHART` the first word is a name, even if a folder has it.
    if arguments.keep_version
        || arguments.second.is_some()
            && !what.as_deref().is_some_and(|what| what.is_file() && is_project(what))
        || what.as_deref().map_or(files.is_empty(), |what| !is_project(what))
    {
        let rule = ("is only for Compose files", "omit it, or name a Compose file");
        return arguments.given.reject::<ProjectFlags>(&[], rule).map(|()| None);
    }
    let remedy =
        "write the setting into the Compose file, or into another one that you add with -f";
    arguments.given.reject::<Arguments>(ALLOWED, ("cannot be used with a Compose file", remedy))?;
    Ok(Some(Selection {
        what,
        files,
        profiles: arguments.parameters.profile.clone(),
        volume: arguments.settings.volumes.clone(),
        flags: arguments.project.clone(),
    }))
}

pub(super) async fn run(
    session: &Session,
    arguments: &Arguments,
    project: &Selection,
) -> Result<ExitCode, Failure> {
    let rehearse = arguments.rehearses_plan(session);
    let request = v1::DeployRequest { rehearse, ..arguments.common_request() };
    let mut response = match compose::deploy(session, project, request).await {
        Ok(response) if rehearse => return finish(session, response, arguments).await,
        Ok(response) => response,
        Err(failure) if failure.reason == "UNKNOWN_CLUSTER" => {
            return Err(super::with_suggestion(session, arguments, failure).await);
        }
        Err(failure) => return Err(failure),
    };
    compose::print_choices(session, &response)?;
    if session.printer.is_structured() && (arguments.wait.is_none() || session.dry_run) {
        let (outcome, all) = (super::take_outcome(&mut response), session.client.json(&response)?);
        let warnings = response.warnings;
        let mut json = session.client.json(&v1::Outcome {
            warnings,
            forecast: response.forecast,
            ..outcome
        })?;
        for field in ["paths", "reports", "secret_variables"] {
            json[field] = all[field].clone();
        }
        return session.printer.document(&json).map(|()| ExitCode::SUCCESS);
    }
    finish(session, response, arguments).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Args, FromArgMatches};

    fn named(words: &[&str]) -> Result<Option<Selection>, String> {
        let command = Arguments::augment_args(clap::Command::new("deploy"));
        let matches = command.try_get_matches_from([&["deploy"], words].concat()).unwrap();
        named_by(&Arguments::from_arg_matches(&matches).unwrap()).map_err(|failure| failure.message)
    }

    #[test]
    fn flags_of_other_sources_are_rejected() {
        let project = [
            "-f",
            "a.yaml",
            "-f",
            "b.yaml",
            "--profile",
            "x",
            "--profile",
            "y",
            "--volume",
            "./data",
            "--pull",
            "--diff",
        ];
        let found = named(&project).unwrap().unwrap();
        assert_eq!(
            (found.files.len(), found.profiles.len(), found.volume),
            (2, 2, vec!["./data".to_owned()])
        );
        for (flag, shown) in [
            (&["-e", "A=1"][..], "--env"),
            (&["--port", "80"], "--port"),
            (&["--create-namespace"], "--create-namespace"),
            (&["--", "x"], "a further argument"),
        ] {
            let error = named(&[&["compose.yaml"], flag].concat()).unwrap_err();
            assert_eq!(error, format!("{shown} cannot be used with a Compose file"));
        }
        assert!(named(&["./chart", "-f", "values.yaml"]).unwrap().is_none());
        assert!(named(&["--name=a", "--keep-version", "-f", "values.yaml"]).unwrap().is_none());
        assert_eq!(
            named(&["web:1", "--ship", "x"]).unwrap_err(),
            "--ship is only for Compose files"
        );
    }
}
