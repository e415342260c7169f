//! Takes the passwords out of the variables, arguments, probes, parameters and single values of a request.
//!
//! Each becomes a value of the deployment's secret. The variable of an argument belongs to the package, as the argument does.

mod files;
mod host_config;
mod manifests;
pub mod values;

pub use files::in_shipped_file;
pub use host_config::check_host_config;
pub(crate) use manifests::with_moved_words;
pub use manifests::{has_passwords, hide_in_change, is_temporary, replacement};

use super::{Source, invalid};
use crate::{
    import::compose::{Secret, passwords},
    path::quoted,
};
use api::{
    convert,
    v1::{self, probe::Check, value::Value},
};
use model::{
    FLAG_KEY, Name, PASSWORD_VARIABLE, Parameter, ParameterType, Rejection, State, interpolate,
    rejection::Code,
};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// The single value of a chart that stands in for a password. The secret at its path wins over it.
pub(super) const STAND_IN: &str = "\"(secret)\"";

/// Endings of the names of values that only say something about a password, in lower case.
const ABOUT: &str = "name ref file files path dir namespace passwordkey type mode method policy provider ttl header url";

/// The beginnings of the placeholders in a value.
const OF_SITES: [&str; 4] = ["cluster.name", "host.name", "cluster.labels.", "host.labels."];

/// Stores a value, and returns the name of its secret and its key.
pub type Store<'a> = &'a mut dyn FnMut(Secret) -> (String, String);

/// Replaces the passwords of a request by references. `declared` are the [`parameters`] of its package.
///
/// # Errors
/// `INVALID_OPTION` for a password that no host can fill in.
pub fn hide(
    request: &mut v1::DeployRequest,
    declared: &[Parameter],
    store: Store<'_>,
) -> Result<(), Rejection> {
    let mut hider = Hider { application: request.app.clone(), store };
    hider.parameters(&mut request.parameters, declared);
    check_placeholders(&request.parameters, "parameters")?;
    hider.variables(&mut request.env, true);
    let Some(settings) = &mut request.settings else { return Ok(()) };
    if settings.command.as_deref().is_some_and(passwords::is_in) {
        return Err(visible("command", "the program", "pass it in an argument, after --"));
    }
    let program = settings.command.as_deref().unwrap_or_default();
    hider.words("COMMAND", program, &mut settings.args, &mut request.env);
    let probes = [
        &mut settings.startup_probe,
        &mut settings.readiness_probe,
        &mut settings.liveness_probe,
        &mut settings.idle_probe,
    ];
    hider.probes("settings", probes, &mut request.env)?;
    if let Some((path, _)) =
        settings.set.iter().find(|own| has_own_text(own.1) && is_value(own.0, own.1))
    {
        let remedy = "store it with `muster secret set`, and use --set-secret or --env-secret";
        return Err(visible("settings.set", &quoted(path), remedy));
    }
    if let Some(chart) = &mut settings.chart {
        hider.single_values(chart);
    }
    Ok(())
}

/// The parameters of the stored package that a deployment gets from a source.
pub fn parameters(
    state: &State,
    (tenant, name): (&Name, &Name),
    source: &Source,
) -> Vec<Parameter> {
    let package = match source {
        Source::Package(name, version) | Source::Compose(name, version) => {
            state.packages_of(tenant).find(|own| own.meta.name == *name && own.version == *version)
        }
        Source::Image(_) | Source::Present => {
            state.deployment(tenant, name).and_then(|row| state.package_of(tenant, &row.spec))
        }
    };
    let profiles = package.into_iter().flat_map(|package| &package.catalog.profiles);
    let all = Vec::from_iter(profiles.flat_map(|profile| &profile.parameters));
    // Older rules reject a secret for a parameter with a validator.
    let is_matched = |name: &str| {
        all.iter().any(|parameter| parameter.name == name && !parameter.validator.is_empty())
    };
    let may_hide = |parameter: &&Parameter| !state.is_before(18) || !is_matched(&parameter.name);
    all.iter().copied().filter(may_hide).cloned().collect()
}

/// The first variable or argument of a task that has a password, in words.
fn first_in(variables: &[(String, String)], program: &str, arguments: &[String]) -> Option<String> {
    let is_hidden =
        |own: &&(String, String)| has_own_text(&own.1) && passwords::is_variable(&own.0, &own.1);
    let variable = variables.iter().find(is_hidden).map(|own| format!("the variable {}", own.0));
    let argument = hidden_words(program, arguments).iter().position(|is_hidden| *is_hidden);
    let in_program = passwords::is_in(program).then(|| "the program".to_owned());
    variable.or(in_program).or(argument.map(|position| format!("argument {}", position + 1)))
}

/// Rejects a password that remains in a task of `muster run` or the console, unless it is taken from a stored task.
///
/// # Errors
/// `INVALID_OPTION`.
pub fn check_task(state: &State, document: &v1::Document) -> Result<(), Rejection> {
    let Some(v1::document::Draft::Object(draft)) = &document.draft else { return Ok(()) };
    let spec = draft.spec.as_ref().and_then(|own| own.spec.as_ref());
    let Some(v1::object_spec::Spec::Task(task)) = spec else { return Ok(()) };
    let literals = task.env.iter().filter_map(|(name, own)| {
        let Some(Value::Literal(text)) = &own.value else { return None };
        Some((name.clone(), text.clone()))
    });
    let arguments = task.process.as_ref().map_or(&[][..], |process| &process.args[..]);
    let literals = Vec::from_iter(literals);
    let program =
        task.process.as_ref().map(|process| process.command.join(" ")).unwrap_or_default();
    let Some(place) = first_in(&literals, &program, arguments).filter(|_| task.temporary) else {
        return Ok(());
    };
    let is_stored = state.objects.iter().any(|((tenant, ..), row)| {
        let model::ObjectSpec::Task(stored) = &row.spec else { return false };
        let has = |(name, text): &(String, String)| {
            matches!(stored.env.get(name), Some(model::Value::Literal(own)) if own == text)
        };
        draft.resource.starts_with(&format!("tenants/{tenant}/"))
            && stored.process.args == arguments
            && literals.iter().all(has)
    });
    let remedy =
        "store it as a secret, and take a variable from that; in an argument, write ${env.NAME}";
    if is_stored { Ok(()) } else { Err(visible("spec.env", &place, remedy)) }
}

/// Rejects a probe with a password below level 18, where nothing keeps it from agents that would not fill it.
///
/// # Errors
/// `RULES_UNKNOWN`.
pub fn check_level(state: &State, package: &v1::PackageDraft) -> Result<(), Rejection> {
    let is_filled = |own: &v1::Application| {
        let read = convert::package::application_from_proto(own.clone());
        read.is_ok_and(|read| read.serving.probes.have_passwords())
    };
    if state.is_before(18) && package.applications.iter().any(is_filled) {
        return Err(Code::RulesUnknown.reject("a password in a probe needs feature level 18"));
    }
    Ok(())
}

/// Whether muster has made a variable for a word of a command.
pub(super) fn is_of_word(name: &str) -> bool {
    let fields = ["COMMAND", "STARTUP", "CHECK", "LIVENESS", "IDLE", "MIGRATION"];
    let parts = name.strip_prefix(PASSWORD_VARIABLE).and_then(|rest| rest.split_once('_'));
    parts.is_some_and(|(field, number)| fields.contains(&field) && number.parse::<u32>().is_ok())
}

/// Gives an application the variables for the words of a request, and removes those that no command has any more.
pub(super) fn follow_words(application: &mut v1::Application, request: &v1::DeployRequest) {
    let mut env = std::mem::take(&mut application.env);
    // Arguments, probes and migrations may all name one.
    let commands = format!("{application:?}");
    env.retain(|name, _| !is_of_word(name) || commands.contains(name.as_str()));
    env.extend(request.env.clone().into_iter().filter(|(name, _)| is_of_word(name)));
    application.env = env;
}

fn visible(field: &str, place: &str, remedy: &str) -> Rejection {
    invalid(field, format!("{place} has a password, which every viewer could read"), remedy)
}

/// Whether each argument has a password. The program tells the meaning of short flags.
fn hidden_words(program: &str, words: &[String]) -> Vec<bool> {
    let all = std::iter::once(program).chain(words.iter().map(String::as_str));
    passwords::in_words(&Vec::from_iter(all)).split_off(1)
}

/// Whether a single value of a chart has a password. Names such as `existingSecret` mean a secret of Kubernetes.
fn is_value(path: &str, text: &str) -> bool {
    let name = path.rsplit('.').next().and_then(|last| last.rsplit("__").next());
    let name = name.unwrap_or(path).to_ascii_lowercase();
    let is_reference = name.contains("existing")
        || ABOUT.split(' ').any(|end| name.ends_with(end))
        || text.starts_with("{{");
    let is_setting = text.parse::<i64>().is_ok() && !name.ends_with("password");
    let is_named = passwords::is_setting(&name) && !is_reference && !is_setting;
    model::stand_ins(text).next().is_none()
        && passwords::is_variable(if is_named { "PASSWORD" } else { "" }, text)
}

/// The texts of a value and the names of its placeholders, in turns. It begins and ends with a text, which may be empty.
fn split(text: &str, starts: &[&str]) -> Vec<String> {
    let names = text.split("${").skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
    let names = names.filter(|name| starts.iter().any(|start| name.starts_with(start)));
    let marks = BTreeMap::from_iter(names.map(|name| (name, format!("\0{name}\0"))));
    let marked = interpolate(text, |name| marks.get(name).map(String::as_str));
    marked.split('\0').map(str::to_owned).collect()
}

/// Whether a value is more than its placeholders.
fn has_own_text(text: &str) -> bool {
    split(text, &OF_SITES).iter().step_by(2).any(|piece| !piece.is_empty())
}

fn has_placeholder(text: &str) -> bool {
    split(text, &OF_SITES).len() > 1
}

/// Rejects a password beside a placeholder, for values that cannot be joined from texts and secrets.
fn check_placeholders(values: &BTreeMap<String, v1::Value>, at: &str) -> Result<(), Rejection> {
    for (key, value) in values {
        if let Some(Value::Literal(text)) = &value.value
            && has_placeholder(text)
            && has_own_text(text)
            && is_value(key.rsplit(':').next().unwrap_or_default(), text)
        {
            let remedy = "give the password in a value of its own, without a placeholder";
            return Err(visible(at, &quoted(key), remedy));
        }
    }
    Ok(())
}

struct Hider<'a> {
    application: String,
    store: Store<'a>,
}

impl Hider<'_> {
    fn keep(&mut self, name: &str, part: usize, value: &str) -> v1::SecretRef {
        let place = hex::encode(Sha256::digest(format!("{} {name} {part}", self.application)));
        let word = name.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        let (name, key) = (self.store)(Secret {
            application: self.application.clone(),
            variable: name.to_owned(),
            part: None,
            key: format!("{FLAG_KEY}{word:.36}.{place:.8}"),
            value: value.into(),
        });
        v1::SecretRef { name, key, ..Default::default() }
    }

    /// `may_join`: the variables may have placeholders beside their secrets.
    fn variables(&mut self, env: &mut BTreeMap<String, v1::Value>, may_join: bool) {
        for (name, value) in env {
            if let Some(Value::Literal(text)) = &value.value
                && passwords::is_variable(name, text)
                && (may_join || !has_placeholder(text))
                // A chart needs a number, such as that of `tokenLength`, with its type.
                && (text.parse::<u8>().is_err() || name.to_ascii_lowercase().ends_with("password"))
                && let Some(hidden) = self.variable(name, text)
            {
                value.value = Some(hidden);
            }
        }
    }

    /// Takes the startup, readiness, liveness and idle probe.
    fn probes(
        &mut self,
        at: &str,
        probes: [&mut Option<v1::Probe>; 4],
        env: &mut BTreeMap<String, v1::Value>,
    ) -> Result<(), Rejection> {
        let mut result = Ok(());
        for (field, probe) in ["STARTUP", "CHECK", "LIVENESS", "IDLE"].into_iter().zip(probes) {
            match probe.as_mut().and_then(|probe| probe.check.as_mut()) {
                Some(Check::Exec(exec)) if !exec.command.is_empty() => {
                    let (program, words) = exec.command.split_at_mut(1);
                    if passwords::is_in(&program[0]) {
                        result =
                            Err(visible(at, "the program of a probe", "pass it in an argument"));
                    }
                    self.words(field, &program[0], words, env);
                }
                Some(Check::HttpGet(get)) if passwords::is_in(&get.path) => {
                    result = Err(visible(at, "the path of a probe", "check with a command"));
                }
                _ => {}
            }
        }
        result
    }

    /// `None` if it has only placeholders, or is invalid.
    fn variable(&mut self, name: &str, text: &str) -> Option<Value> {
        let (pieces, mut parts) = (split(text, &OF_SITES), Vec::new());
        if text.contains('\0') || !has_own_text(text) {
            return None;
        }
        if let [whole] = &pieces[..] {
            return Some(Value::SecretRef(self.keep(name, 0, whole)));
        }
        for (position, piece) in pieces.iter().enumerate().filter(|own| !own.1.is_empty()) {
            parts.push(if position.is_multiple_of(2) {
                v1::ValuePart {
                    text: String::new(),
                    secret: Some(self.keep(name, position, piece)),
                }
            } else {
                v1::ValuePart { text: format!("${{{piece}}}"), secret: None }
            });
        }
        Some(Value::Join(v1::JoinedValue { parts }))
    }

    fn words(
        &mut self,
        field: &str,
        program: &str,
        words: &mut [String],
        env: &mut BTreeMap<String, v1::Value>,
    ) {
        // A client may send back the placeholders of an earlier request.
        let (hidden, all) = (hidden_words(program, words), words.join(" "));
        if all.len() > model::limits::ARGUMENT_MAX_BYTES || all.contains('\0') {
            // The rules reject it.
            return;
        }
        let names = (1_u32..).map(|number| format!("{PASSWORD_VARIABLE}{field}_{number}"));
        let mut names = names.filter(|name| !all.contains(&format!("{name}}}")));
        for (word, _) in words.iter_mut().zip(hidden).filter(|own| own.1) {
            let pieces = split(&std::mem::take(word), &["env."]);
            for (position, piece) in pieces.iter().enumerate().filter(|own| !own.1.is_empty()) {
                if !position.is_multiple_of(2) {
                    word.extend(["${", piece.as_str(), "}"]);
                } else if let Some(name) = names.next() {
                    word.extend(["${env.", name.as_str(), "}"]);
                    let value = Some(Value::SecretRef(self.keep(&name, 0, piece)));
                    env.insert(name, v1::Value { value });
                }
            }
        }
    }

    /// Only a text can come from a secret. An invalid one stays for the rules to reject, as does one for a secret parameter.
    fn parameters(&mut self, values: &mut BTreeMap<String, v1::Value>, declared: &[Parameter]) {
        for (key, value) in values {
            let name = key.rsplit(':').next().unwrap_or_default();
            let own = Vec::from_iter(declared.iter().filter(|own| own.name == name));
            let is_text = |parameter: &&Parameter| parameter.kind == ParameterType::String;
            if let Some(Value::Literal(text)) = &value.value
                && !own.is_empty()
                && own.iter().all(is_text)
                && is_value(name, text)
                && own.iter().all(|parameter| parameter.objection(text).is_none())
                && let [whole] = &split(text, &OF_SITES)[..]
            {
                let secret = self.keep(key, 0, whole);
                value.value = Some(Value::SecretRef(secret));
            }
        }
    }

    fn single_values(&mut self, chart: &mut v1::Chart) {
        for (path, json) in chart.set.iter_mut().filter(|own| own.1.as_str() != STAND_IN) {
            let text = match json.parse::<serde_json::Value>() {
                Ok(serde_json::Value::String(text)) => text,
                Ok(serde_json::Value::Number(number)) => number.to_string(),
                _ => continue,
            };
            if is_value(path, &text) && !text.contains("${") && !chart.secrets.contains_key(path) {
                chart.secrets.insert(path.clone(), self.keep(path, 0, &text));
                STAND_IN.clone_into(json);
            }
        }
    }
}
