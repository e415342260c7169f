//! Takes the passwords out of the manifest of a package, a deployment or a task.

use super::{Hider, Store, check_placeholders, hidden_words, is_of_word, is_value, visible};
use crate::{
    Change, Present,
    import::compose::{Secret, passwords},
};
use api::{
    json::Schema,
    v1::{self, document::Draft, object_spec::Spec},
};
use model::{Parameter, Rejection};

/// The beginnings of the fields that may have passwords, and of those whose change restarts the jobs anyway.
const FIELDS: [&str; 11] = [
    "spec.package",
    "spec.version",
    "spec.files",
    "spec.profiles",
    "spec.parameters",
    "spec.applications",
    "spec.overrides",
    "spec.onClusters",
    "spec.env",
    "spec.args",
    "spec.command",
];

/// Replaces the passwords of a change by references. One that touches none of their fields stays as it is, so what an
/// earlier release has stored with its passwords still applies as unchanged. `declared` are the parameters of a
/// deployment's package.
///
/// # Errors
/// `INVALID_OPTION` for a password that no host can fill in. The change then still has that one.
pub fn hide_in_change(
    schema: &Schema,
    present: Option<&Present>,
    change: &mut Change,
    declared: &[Parameter],
    store: Store<'_>,
) -> Result<(), Rejection> {
    if present.is_some() && !touches_passwords(change) {
        return Ok(());
    }
    let mut document = change.document.clone();
    let result = hide(&mut document, declared, store);
    if document != change.document {
        let hidden = Change::new(schema, present, document);
        change.fields.retain(|own| !own.field.starts_with("spec"));
        change.fields.extend(hidden.fields.into_iter().filter(|own| own.field.starts_with("spec")));
        change.document = hidden.document;
    }
    result
}

/// Whether [`hide_in_change`] or [`super::check_host_config`] may find a password in a document.
pub fn has_passwords(document: &v1::Document) -> bool {
    if let Some(Draft::Deployment(v1::DeploymentDraft { spec: Some(spec), .. })) = &document.draft {
        let of_clusters = spec.on_clusters.iter().flat_map(|entry| &entry.parameters);
        for (key, value) in spec.parameters.iter().chain(of_clusters) {
            if let Some(v1::value::Value::Literal(text)) = &value.value
                && is_value(key.rsplit(':').next().unwrap_or_default(), text)
            {
                return true;
            }
        }
    }
    let mut is_found = false;
    let mut store = |secret: Secret| {
        is_found = true;
        ("unused".to_owned(), secret.key)
    };
    hide(&mut document.clone(), &[], &mut store).is_err()
        || is_found
        || super::check_host_config(document).is_err()
}

/// The change to a complete resource, which is not merged with the present one.
pub fn replacement(schema: &Schema, present: Option<&Present>, document: v1::Document) -> Change {
    let mut change = Change::new(schema, present, document);
    let is_new = present.is_none() || touches_passwords(&change);
    if let Some(task) = task_of(&mut change.document).filter(|_| is_new) {
        move_rest(task);
    }
    change
}

/// The draft of a task with the passwords of its command among its arguments. `None` if it has none there, or if its
/// `change` is not hidden.
pub(crate) fn with_moved_words(
    mut draft: v1::Document,
    present: Option<&Present>,
    change: &Change,
) -> Option<v1::Document> {
    let is_new = present.is_none() || touches_passwords(change);
    (is_new && task_of(&mut draft).is_some_and(move_rest)).then_some(draft)
}

/// Whether a document is a task that muster deletes by itself.
pub fn is_temporary(document: &v1::Document) -> bool {
    let Some(Draft::Object(draft)) = &document.draft else { return false };
    matches!(&draft.spec, Some(v1::ObjectSpec { spec: Some(Spec::Task(task)) }) if task.temporary)
}

fn touches_passwords(change: &Change) -> bool {
    change.fields.iter().any(|changed| FIELDS.iter().any(|start| changed.field.starts_with(start)))
}

fn task_of(document: &mut v1::Document) -> Option<&mut v1::TaskSpec> {
    let Some(Draft::Object(draft)) = &mut document.draft else { return None };
    let Some(v1::ObjectSpec { spec: Some(Spec::Task(task)) }) = &mut draft.spec else {
        return None;
    };
    Some(task)
}

/// Makes arguments of the words that [`take_rest`] finds in the command of a task. Returns whether there were any.
fn move_rest(task: &mut v1::TaskSpec) -> bool {
    let Some(process) = &mut task.process else { return false };
    let rest = take_rest(&mut process.command);
    let is_moved = !rest.is_empty();
    process.args = [rest, std::mem::take(&mut process.args)].concat();
    is_moved
}

fn hide(
    document: &mut v1::Document,
    declared: &[Parameter],
    store: Store<'_>,
) -> Result<(), Rejection> {
    let (mut hider, mut result) = (Hider { application: String::new(), store }, Ok(()));
    match &mut document.draft {
        Some(Draft::Package(draft)) => {
            for (position, application) in draft.applications.iter_mut().enumerate() {
                result = result
                    .and(hider.application(application, &format!("spec.applications[{position}]")));
            }
            for profile in draft.catalog.iter_mut().flat_map(|catalog| &mut catalog.profiles) {
                move_defaults(profile, &draft.applications);
                for (name, changes) in &mut profile.overrides {
                    hider.changes(format!("profiles/{}/{name}", profile.name), changes);
                }
            }
        }
        Some(Draft::Deployment(v1::DeploymentDraft { spec: Some(spec), .. })) => {
            hider.parameters(&mut spec.parameters, declared);
            result = check_placeholders(&spec.parameters, "spec.parameters");
            for (name, changes) in &mut spec.overrides {
                hider.changes(format!("overrides/{name}"), changes);
            }
            for (position, entry) in spec.on_clusters.iter_mut().enumerate() {
                hider.application = format!("onClusters/{position}");
                hider.parameters(&mut entry.parameters, declared);
                let at = format!("spec.onClusters[{position}].parameters");
                result = result.and(check_placeholders(&entry.parameters, &at));
                for (name, changes) in &mut entry.overrides {
                    hider.changes(format!("onClusters/{position}/{name}"), changes);
                }
            }
        }
        _ => {}
    }
    task_of(document).map_or(result, |task| hider.task(task))
}

/// Makes each default with a password an override of its profile, because a default cannot name a secret.
fn move_defaults(profile: &mut v1::Profile, applications: &[v1::Application]) {
    for parameter in &mut profile.parameters {
        let is_text =
            !matches!(parameter.r#type(), v1::ParameterType::Number | v1::ParameterType::Boolean);
        // The rules reject the default of these two.
        let is_free = is_text && !parameter.mandatory && !parameter.secret;
        let name = parameter.name.clone();
        let Some(text) = parameter.default.take_if(|text| is_free && is_value(&name, text)) else {
            continue;
        };
        if std::mem::take(&mut parameter.preset) {
            continue;
        }
        for application in applications {
            if parameter.application.as_ref().is_some_and(|only| *only != application.name) {
                continue;
            }
            let changes = profile.overrides.entry(application.name.clone()).or_default();
            if application.driver() == v1::DriverKind::Helm {
                changes
                    .set
                    .insert(name.clone(), serde_json::Value::from(text.as_str()).to_string());
            } else {
                let value = Some(v1::value::Value::Literal(text.clone()));
                changes.env.insert(name.clone(), v1::Value { value });
            }
        }
    }
}

/// Removes the words from the first password on from a command, because a host fills only arguments.
fn take_rest(command: &mut Vec<String>) -> Vec<String> {
    let Some((program, words)) = command.split_first() else { return Vec::new() };
    let first = hidden_words(program, words).iter().position(|is_hidden| *is_hidden);
    first.map(|position| command.split_off(position + 1)).unwrap_or_default()
}

fn check_program(command: &[String], at: &str) -> Result<(), Rejection> {
    if command.first().is_some_and(|program| passwords::is_in(program)) {
        return Err(visible(at, "the program", "pass it in `args`"));
    }
    Ok(())
}

impl Hider<'_> {
    fn changes(&mut self, place: String, changes: &mut v1::Override) {
        self.application = place;
        self.variables(&mut changes.env, true);
        self.words("OVERRIDE", "", &mut changes.args, &mut changes.env);
        self.values(&mut changes.values, &mut changes.set);
        self.inline_files(&mut changes.files, &mut changes.env);
    }

    fn application(
        &mut self,
        application: &mut v1::Application,
        at: &str,
    ) -> Result<(), Rejection> {
        self.application = format!("applications/{}", application.name);
        if let Some(chart) = application.process.as_mut().and_then(|process| process.chart.as_mut())
        {
            self.values(&mut chart.values, &mut chart.set);
        }
        let v1::Application { env, artifacts, process, .. } = application;
        self.variables(env, true);
        // The typed API only warns, so the other passwords are hidden after an error too.
        let mut result = Ok(());
        if let Some(v1::Process { command, args, migrations, files, .. }) = process {
            self.inline_files(files, env);
            result = check_program(command, at);
            let rest = take_rest(command);
            let program = command.join(" ");
            *args = [rest.clone(), std::mem::take(args)].concat();
            self.words("COMMAND", &program, args, env);
            for migration in migrations {
                self.application = format!("{at}/{}", migration.name);
                let inherits =
                    migration.command.is_empty() && !artifacts.contains_key(&migration.name);
                result = result.and(check_program(&migration.command, at));
                let rest = if inherits { rest.clone() } else { take_rest(&mut migration.command) };
                let program = if inherits { program.clone() } else { migration.command.join(" ") };
                migration.args = [rest, std::mem::take(&mut migration.args)].concat();
                self.variables(&mut migration.env, false);
                result = result.and(check_placeholders(&migration.env, at));
                self.words("MIGRATION", &program, &mut migration.args, &mut migration.env);
            }
        }
        let probes = [
            &mut application.startup_probe,
            &mut application.readiness_probe,
            &mut application.liveness_probe,
            &mut application.idle_probe,
        ];
        result.and(self.probes(at, probes, &mut application.env))
    }

    fn task(&mut self, task: &mut v1::TaskSpec) -> Result<(), Rejection> {
        "task".clone_into(&mut self.application);
        // A patch of another task would keep moved words among the arguments, and so repeat them.
        if task.temporary {
            move_rest(task);
        }
        let mut process = task.process.clone().unwrap_or_default();
        // A merge keeps the variables of the last apply.
        task.env.retain(|name, _| {
            !is_of_word(name) || process.args.iter().any(|word| word.contains(name.as_str()))
        });
        self.variables(&mut task.env, false);
        if let Some(own) = &mut task.process {
            self.inline_files(&mut own.files, &mut task.env);
            self.words("COMMAND", &process.command.join(" "), &mut own.args, &mut task.env);
        }
        check_program(&process.command, "spec.command")?;
        if !take_rest(&mut process.command).is_empty() {
            return Err(visible("spec.command", "the command", "pass it in `args`"));
        }
        // `check_task` judges a temporary task, which may be the copy of a stored one.
        if task.temporary { Ok(()) } else { check_placeholders(&task.env, "spec.env") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a parameter and a task's variable with this password are accepted, and the stored values.
    fn hidden_in_parameter_and_task(text: &str) -> ([bool; 2], Vec<String>) {
        let value = v1::Value { value: Some(v1::value::Value::Literal(text.to_owned())) };
        let (mut task, mut spec) = (v1::TaskSpec::default(), v1::DeploymentSpec::default());
        task.env.insert("PASSWORD".to_owned(), value.clone());
        spec.parameters.insert("PASSWORD".to_owned(), value);
        let draft = v1::DeploymentDraft { spec: Some(spec), ..Default::default() };
        let mut document = v1::Document { draft: Some(Draft::Deployment(draft)) };
        let declared = [Parameter { name: "PASSWORD".to_owned(), ..Default::default() }];
        let mut stored = Vec::new();
        let mut store = |secret: Secret| {
            stored.push(String::from_utf8(secret.value).unwrap());
            ("shop".to_owned(), secret.key)
        };
        let of_parameter = hide(&mut document, &declared, &mut store);
        let of_task = Hider { application: String::new(), store: &mut store }.task(&mut task);
        ([of_parameter.is_ok(), of_task.is_ok()], stored)
    }

    #[test]
    fn password_with_braces_is_hidden_and_one_beside_a_placeholder_is_rejected() {
        let found = hidden_in_parameter_and_task;
        assert_eq!(found("a${b}-Pw"), ([true; 2], vec!["a${b}-Pw".to_owned(); 2]));
        assert_eq!(found("pg://u:a-Pw@${cluster.name}"), ([false; 2], Vec::new()));
        assert_eq!(found("${cluster.labels.pin}"), ([true; 2], Vec::new()));
    }

    #[test]
    fn new_version_hides_stored_passwords_and_new_targets_do_not() {
        let hides = |field: &str| {
            let fields = vec![v1::FieldChange { field: field.to_owned(), ..Default::default() }];
            touches_passwords(&Change {
                document: v1::Document::default(),
                fields,
                warnings: Vec::new(),
            })
        };
        assert!(hides("spec.version") && !hides("spec.targets.clusters"));
    }

    #[test]
    fn password_in_the_program_leaves_none_in_the_arguments() {
        let process = v1::Process {
            command: vec!["run --token=a-Pw".to_owned()],
            args: vec!["--password=b-Pw".to_owned()],
            ..Default::default()
        };
        let mut application = v1::Application { process: Some(process), ..Default::default() };
        let mut store = |secret: Secret| ("shop".to_owned(), secret.key);
        let mut hider = Hider { application: String::new(), store: &mut store };
        assert!(hider.application(&mut application, "spec").is_err());
        assert_eq!(application.process.unwrap().args, ["${env.PASSWORD_OF_COMMAND_1}"]);
    }
}
