//! Takes the passwords out of the manifest of a package, a deployment or a task.

use super::{Hider, Store, hidden_words, is_of_word, visible};
use crate::{Change, Present, import::compose::passwords};
use api::{
    json::Schema,
    v1::{self, document::Draft, object_spec::Spec},
};
use model::Rejection;

/// The beginnings of the fields that may have passwords.
const FIELDS: [&str; 6] = [
    "spec.applications",
    "spec.overrides",
    "spec.onClusters",
    "spec.env",
    "spec.args",
    "spec.command",
];

/// Replaces the passwords of a change by references. One that touches none of their fields stays as it is, so what an
/// earlier release has stored with its passwords still applies as unchanged.
///
/// # Errors
/// `INVALID_OPTION` for a password that no host can fill in.
pub fn hide_in_change(
    schema: &Schema,
    present: Option<&Present>,
    change: &mut Change,
    store: Store<'_>,
) -> Result<(), Rejection> {
    let has_passwords =
        |own: &v1::FieldChange| FIELDS.iter().any(|start| own.field.starts_with(start));
    if present.is_some() && !change.fields.iter().any(has_passwords) {
        return Ok(());
    }
    let (mut hider, mut document) =
        (Hider { application: String::new(), store }, change.document.clone());
    match &mut document.draft {
        Some(Draft::Package(draft)) => {
            for (position, application) in draft.applications.iter_mut().enumerate() {
                hider.application(application, &format!("spec.applications[{position}]"))?;
            }
        }
        Some(Draft::Deployment(v1::DeploymentDraft { spec: Some(spec), .. })) => {
            let of_clusters = spec.on_clusters.iter_mut().flat_map(|entry| &mut entry.overrides);
            for (name, changes) in of_clusters.chain(&mut spec.overrides) {
                hider.application = format!("overrides/{name}");
                hider.variables(&mut changes.env, true);
            }
        }
        Some(Draft::Object(v1::ObjectDraft { spec: Some(v1::ObjectSpec { spec: Some(Spec::Task(task)) }), .. }))
            // Nothing would delete the secret of a temporary one, so that is rejected instead.
            if !task.temporary => hider.task(task)?,
        _ => {}
    }
    if document != change.document {
        let hidden = Change::new(schema, present, document);
        change.fields.retain(|own| !own.field.starts_with("spec"));
        change.fields.extend(hidden.fields.into_iter().filter(|own| own.field.starts_with("spec")));
        change.document = hidden.document;
    }
    Ok(())
}

/// Removes the words from the first password on from a command, because a host fills only arguments.
fn take_rest(command: &mut Vec<String>, at: &str) -> Result<Vec<String>, Rejection> {
    let Some((program, words)) = command.split_first() else { return Ok(Vec::new()) };
    if passwords::is_in(program) {
        return Err(visible(at, "the program", "pass it in `args`"));
    }
    let first = hidden_words(program, words).iter().position(|is_hidden| *is_hidden);
    Ok(first.map(|position| command.split_off(position + 1)).unwrap_or_default())
}

impl Hider<'_> {
    fn application(
        &mut self,
        application: &mut v1::Application,
        at: &str,
    ) -> Result<(), Rejection> {
        self.application = format!("applications/{}", application.name);
        let v1::Application { env, artifacts, process, .. } = application;
        self.variables(env, true);
        if let Some(v1::Process { command, args, migrations, .. }) = process {
            let rest = take_rest(command, at)?;
            let program = command.join(" ");
            *args = [rest.clone(), std::mem::take(args)].concat();
            self.words("COMMAND", &program, args, env);
            for migration in migrations {
                self.application = format!("{at}/{}", migration.name);
                let inherits =
                    migration.command.is_empty() && !artifacts.contains_key(&migration.name);
                let rest =
                    if inherits { rest.clone() } else { take_rest(&mut migration.command, at)? };
                let program = if inherits { program.clone() } else { migration.command.join(" ") };
                migration.args = [rest, std::mem::take(&mut migration.args)].concat();
                self.variables(&mut migration.env, false);
                self.words("MIGRATION", &program, &mut migration.args, &mut migration.env);
            }
        }
        let probes = [
            &mut application.startup_probe,
            &mut application.readiness_probe,
            &mut application.liveness_probe,
            &mut application.idle_probe,
        ];
        self.probes(at, probes, &mut application.env)
    }

    fn task(&mut self, task: &mut v1::TaskSpec) -> Result<(), Rejection> {
        "task".clone_into(&mut self.application);
        let mut process = task.process.clone().unwrap_or_default();
        // The next merge would keep moved words among the arguments, and so repeat them.
        if !take_rest(&mut process.command, "spec.command")?.is_empty() {
            return Err(visible("spec.command", "the command", "pass it in `args`"));
        }
        // A merge keeps the variables of the last apply.
        task.env.retain(|name, _| {
            !is_of_word(name) || process.args.iter().any(|word| word.contains(name.as_str()))
        });
        self.variables(&mut task.env, false);
        if let Some(own) = &mut task.process {
            self.words("COMMAND", &process.command.join(" "), &mut own.args, &mut task.env);
        }
        Ok(())
    }
}
