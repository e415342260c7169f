//! The profile and the parameters of `muster deploy`: flags, a file, and questions on a terminal.

use crate::{
    command::{Session, catalog, get, secret},
    failure::{Failure, exit},
    manifest_files::read_text,
    parse,
    render::{say, visible, word},
    resource_kind::ResourceKind,
};
use api::v1::{self, deploy_request::Source, value::Value};
use manifest::catalog::{Parameter, ParameterProblem};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use std::{
    collections::BTreeMap,
    io::{self, IsTerminal, Write},
    path::PathBuf,
};

/// The byte of Ctrl-C.
const INTERRUPT: u8 = 3;

/// Flags for packages with profiles.
#[derive(Debug, clap::Args)]
pub(super) struct ParameterFlags {
    /// Profile of the package [default: the deployment's, or else the package's default], or of a Compose file, which may have several
    #[arg(long, value_name = "NAME")]
    pub(super) profile: Vec<String>,
    /// Value of a parameter; repeat for more
    #[arg(long = "param", value_name = "[APP:]NAME=VALUE", value_parser = parse::pair)]
    params: Vec<(String, String)>,
    /// Parameter with a value from a secret; repeat for more
    #[arg(long, value_name = "[APP:]NAME=SECRET/KEY", value_parser = parse::env_secret)]
    param_secret: Vec<(String, (String, String))>,
    /// YAML or JSON file with values of parameters; later ones and --param win
    #[arg(long = "params", value_name = "FILE")]
    param_files: Vec<PathBuf>,
}

fn reference(name: String, key: String) -> v1::Value {
    v1::Value { value: Some(Value::SecretRef(v1::SecretRef { name, key, ..Default::default() })) }
}

fn literal(text: String) -> v1::Value {
    v1::Value { value: Some(Value::Literal(text)) }
}

impl ParameterFlags {
    pub(super) fn one_profile(&self) -> Result<Option<String>, Failure> {
        if self.profile.len() > 1 {
            let message = "--profile can be repeated only for a Compose file".to_owned();
            return Err(Failure::usage(message, "name one profile").at("profile"));
        }
        Ok(self.profile.first().cloned())
    }

    pub(super) fn values(&self) -> Result<BTreeMap<String, v1::Value>, Failure> {
        let mut values = BTreeMap::new();
        for file in &self.param_files {
            let text = read_text(file).map_err(|failure| failure.at("params"))?;
            let read =
                manifest::parameters(&crate::client::load_schema()?, &text).map_err(|errors| {
                    let messages: Vec<_> = errors.iter().map(ToString::to_string).collect();
                    let remedy = errors.first().map_or("", |error| &error.remedy);
                    Failure::usage(format!("{}: {}", file.display(), messages.join("; ")), remedy)
                        .at("params")
                });
            values.extend(read?);
        }
        values.extend(self.params.iter().cloned().map(|(key, text)| (key, literal(text))));
        values.extend(
            self.param_secret.iter().cloned().map(|(key, (name, own))| (key, reference(name, own))),
        );
        Ok(values)
    }
}

/// Names the flags that solve the problems of a rejection.
pub(super) fn with_flags(failure: Failure) -> Failure {
    let problems = failure.parameter_problems();
    let has = |wanted: ParameterProblem| {
        problems.iter().any(|(_, problem, _)| *problem == wanted.as_str())
    };
    let remedies = [
        (
            has(ParameterProblem::Missing) || has(ParameterProblem::Invalid),
            "set values with --param NAME=VALUE, and secret ones with --param-secret NAME=SECRET/KEY",
        ),
        (has(ParameterProblem::NoSecret), "create secrets with `muster secret set`"),
        (
            has(ParameterProblem::Unknown),
            "remove a value that the deployment has with --unset param.NAME",
        ),
        (true, "`muster catalog show` lists the parameters"),
    ];
    let remedy = remedies
        .iter()
        .filter(|(applies, _)| *applies)
        .map(|(_, text)| *text)
        .collect::<Vec<_>>()
        .join("; ");
    if problems.is_empty() { failure } else { failure.with_remedy(&remedy).at("param") }
}

/// On a terminal, asks for the mandatory values that a request lacks. Secret ones are stored only when the control nodes have
/// no other objection.
pub(super) async fn ask_for_missing(
    session: &Session,
    request: &mut v1::DeployRequest,
) -> Result<(), Failure> {
    let is_terminal = io::stdin().is_terminal() && io::stderr().is_terminal();
    let Some(Source::Package(package)) =
        request.source.clone().filter(|_| is_terminal && !session.dry_run)
    else {
        return Ok(());
    };
    let Err(failure) = super::send(session, request, true).await else { return Ok(()) };
    let problems = failure.parameter_problems();
    if problems.is_empty()
        || problems.iter().any(|(_, problem, _)| *problem != ParameterProblem::Missing.as_str())
    {
        return Err(failure);
    }
    let found = catalog::get(session, &package).await?.package.unwrap_or_default();
    let mut profiles = found.catalog.unwrap_or_default().profiles;
    profiles.sort_by_key(|profile| Some(&profile.name) != request.profile.as_ref());
    let profiles: Vec<_> = profiles
        .into_iter()
        .filter_map(|profile| api::convert::catalog::profile_from_proto(profile).ok())
        .collect();
    let deployment = if request.name.is_empty() {
        found.meta.unwrap_or_default().name
    } else {
        request.name.clone()
    };
    let (name, mut secrets) = (format!("{deployment:.52}-parameters"), BTreeMap::new());
    let mut taken = stored_keys(session, &name).await?;
    let declared = profiles.iter().flat_map(|profile| {
        profile.parameters.iter().map(move |parameter| (profile.key_of(parameter), parameter))
    });
    let mut missing: Vec<&str> = problems.iter().map(|(key, ..)| *key).collect();
    for (key, parameter) in declared.filter(|(_, parameter)| parameter.mandatory) {
        let Some(position) = missing.iter().position(|own| *own == key) else { continue };
        let key = missing.remove(position);
        let answer = answer_for(key, parameter)?;
        let value = if parameter.secret {
            let own = secret_key(key, &taken);
            taken.push(own.clone());
            secrets.insert(own.clone(), answer.into_bytes().into());
            reference(name.clone(), own)
        } else {
            literal(answer)
        };
        request.parameters.insert(key.to_owned(), value);
    }
    if secrets.is_empty() {
        return Ok(());
    }
    if let Err(failure) = super::send(session, request, true).await {
        let is_expected = |(key, problem, _): &(&str, &str, &str)| {
            *problem == ParameterProblem::NoSecret.as_str()
                && problems.iter().any(|(own, ..)| own == key)
        };
        if failure.parameter_problems().is_empty()
            || !failure.parameter_problems().iter().all(is_expected)
        {
            return Err(failure);
        }
    }
    let resource = format!("tenants/{}/secrets/{name}", request.tenant);
    secret::send(session, v1::SetSecretRequest { resource, values: secrets, ..Default::default() })
        .await
        .map(drop)
}

/// The keys that a secret has. Other deployments may use their values.
async fn stored_keys(session: &Session, name: &str) -> Result<Vec<String>, Failure> {
    match get::read(session, ResourceKind::Simple("secret"), name).await {
        Ok(secret) => {
            Ok(secret["spec"]["keys"].as_array().into_iter().flatten().map(word).collect())
        }
        Err(failure) if failure.code == "NOT_FOUND" => Ok(Vec::new()),
        Err(failure) => Err(failure),
    }
}

/// Asks for a parameter until the answer is valid.
fn answer_for(key: &str, parameter: &Parameter) -> Result<String, Failure> {
    let about = parameter.description.lines().next().map(str::to_owned);
    let suggested = Some(parameter.suggested_values.join(", ")).filter(|text| !text.is_empty());
    let hints = [
        about,
        suggested.map(|text| format!("such as {text}")),
        parameter.secret.then(|| "hidden".to_owned()),
    ];
    let hints = hints.into_iter().flatten().collect::<Vec<_>>().join("; ");
    let question = if hints.is_empty() { format!("{key}: ") } else { format!("{key} ({hints}): ") };
    loop {
        let answer = ask(&question, parameter.secret)?;
        let objection = if parameter.secret {
            answer.is_empty().then(|| "cannot be empty".to_owned())
        } else {
            parameter.objection(parameter.canonical(&answer))
        };
        match objection {
            Some(rule) => say(&format!("{key} {rule}")),
            None => return Ok(answer),
        }
    }
}

/// A valid key of a secret for a parameter, which is none of those that are `taken`.
fn secret_key(parameter: &str, taken: &[String]) -> String {
    let words: Vec<_> =
        parameter.split(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c)).collect();
    let whole = words.join("-");
    let end = whole
        .get(whole.len().saturating_sub(58)..)
        .unwrap_or_default()
        .trim_matches(['.', '_', '-']);
    let stem = if end.is_empty() { "value" } else { end };
    let all =
        std::iter::once(stem.to_owned()).chain((2..).map(|number| format!("{stem}-{number}")));
    all.into_iter().find(|key| !taken.contains(key)).unwrap_or_default()
}

/// Reads a line of the terminal, which does not show it if it is `hidden`.
fn ask(question: &str, hidden: bool) -> Result<String, Failure> {
    let cancelled = || {
        say("");
        Failure::of(
            exit::ERROR,
            "NOT_CONFIRMED",
            "no value was entered for a parameter: nothing changed".to_owned(),
            "enter a value, or use --param and --param-secret",
        )
    };
    let before = tcgetattr(io::stdin()).map_err(|_| cancelled())?;
    let mut modes = before.clone();
    if hidden {
        // Ctrl-C would end the process before the echo is back on. So it ends the line instead.
        modes.local_modes.remove(LocalModes::ECHO | LocalModes::ISIG);
        modes.special_codes[rustix::termios::SpecialCodeIndex::VEOL] = INTERRUPT;
    }
    tcsetattr(io::stdin(), OptionalActions::Now, &modes).map_err(|_| cancelled())?;
    // If the question cannot be written, nobody answers it.
    let _ = write!(io::stderr(), "{}", visible(question));
    let (mut line, mut part) = (Vec::new(), [0; 4096]);
    while !matches!(line.last(), Some(&(b'\n' | INTERRUPT))) {
        match rustix::io::read(io::stdin(), &mut part) {
            Ok(length @ 1..) => line.extend_from_slice(&part[..length]),
            _ => break,
        }
    }
    let _ = tcsetattr(io::stdin(), OptionalActions::Now, &before);
    let line = String::from_utf8(line)
        .ok()
        .and_then(|line| Some(line.strip_suffix('\n')?.to_owned()))
        .ok_or_else(cancelled)?;
    if hidden {
        say("");
    }
    Ok(if hidden { line } else { line.trim().to_owned() })
}
