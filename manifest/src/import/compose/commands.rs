//! Keeps passwords out of the package. A word of a command that has one becomes a secret, which the host fills in. Any other
//! field with one is rejected.

use super::{
    Project, ProjectFiles,
    complete::VALUE,
    normalise,
    passwords::{self, PASSWORDS_MAX},
    translate::{Application, Context},
    tree::Tree,
};
use model::{PASSWORD_VARIABLE, limits::ENV_MAX};
use serde_json::json;
use std::collections::BTreeSet;

/// With more parts of passwords, none is searched for, and every text that has got a password counts as one.
const PARTS_MAX: usize = 1_024;

/// The passwords of a project, to find them in its texts.
pub(super) struct KnownPasswords {
    /// Those that are in no text by chance: of variables, commands and the secrets of services.
    pub(super) distinctive: Vec<String>,
    /// Those that were filled in, as the splitting of a command may have left them.
    parts: BTreeSet<String>,
}

impl KnownPasswords {
    pub(super) fn new(
        project: &Project,
        files: &dyn ProjectFiles,
        of_variables: &[String],
    ) -> Self {
        let services = project.tree.get("services").entries();
        let used = services.flat_map(|(_, service)| service.get("secrets").items());
        let used = BTreeSet::from_iter(used.map(|item| item.get("source").text()));
        let of_secrets = used.into_iter().take(PASSWORDS_MAX).filter_map(|name| {
            let secret = project.tree.get("secrets").get(name);
            if secret.get("file").is_on() {
                return String::from_utf8(files.read(&normalise(secret.get("file").text())).ok()??)
                    .ok();
            }
            let text = secret.get("content").or(secret.get(VALUE));
            text.decrypted_at.is_none().then(|| text.text().to_owned())
        });
        let of_secrets = Vec::from_iter(of_secrets);
        let all = of_variables.iter().chain(&project.filled).chain(&of_secrets);
        let services = project.tree.get("services").entries();
        let of_commands = services.flat_map(|(_, service)| {
            let keys = ["entrypoint", "command", "healthcheck.test"];
            passwords::of_flags(&keys.map(|keys| service.dig(keys).texts()).concat())
        });
        let all = all.map(String::as_str).chain(of_commands.map(|(_, value)| value));
        let all = all.filter(|value| !passwords::is_path(value));
        let is_gap = |c: char| c.is_whitespace() || "\"'\\;&|<>".contains(c);
        let parts = project.filled.iter().flat_map(|value| value.split(is_gap));
        let parts = parts.filter(|part| !part.is_empty()).take(PARTS_MAX).map(str::to_owned);
        let mut parts = Vec::from_iter(parts);
        if parts.len() == PARTS_MAX {
            parts = vec![String::new()];
        }
        Self { distinctive: passwords::recognisable(all), parts: parts.into_iter().collect() }
    }

    pub(super) fn are_in(&self, text: &str) -> bool {
        self.distinctive.iter().any(|password| text.contains(password.as_str()))
    }
}

fn has_secret(tree: &Tree) -> bool {
    tree.is_secret
        || tree.items().iter().chain(tree.entries().map(|(_, value)| value)).any(has_secret)
}

impl Context<'_> {
    /// Rejects a text of the package into which a variable in `at` has filled a password.
    pub(super) fn reject_password(&self, at: &Tree, text: &str) {
        let is_there = |part: &String| !passwords::is_path(part) && text.contains(part.as_str());
        if has_secret(at) && self.known.parts.iter().any(is_there) {
            self.fail_for_password(at);
        }
    }

    pub(super) fn fail_for_password(&self, at: &Tree) {
        let message = format!("{} has a password, which every viewer could read", at.field);
        let remedy = format!(
            "pass it in `environment`, `secrets` or an argument; if the variable is no password, {}",
            self.options.how_to_show()
        );
        self.report.fail(at, message, remedy);
    }

    /// Whether each word of a command has to be hidden. The program cannot be, so a password in it is rejected.
    pub(super) fn hidden_words(&self, words: &[&Tree], has_program: bool) -> Vec<bool> {
        let texts = Vec::from_iter(words.iter().map(|word| self.options.shared_text(word.text())));
        let texts = Vec::from_iter(texts.iter().map(|text| &**text));
        let by_form = passwords::in_words(&texts);
        let is_hidden = |(position, word): (usize, &&Tree)| {
            let text: &str = texts[position];
            if !self.report.afford(word, text.len()) {
                return false;
            }
            let is_found = by_form[position] || self.known.are_in(text);
            if has_program && position == 0 {
                if is_found {
                    self.fail_for_password(word);
                }
                return false;
            }
            // All words of a command that was one text are marked alike.
            let is_filled =
                word.is_secret && self.known.parts.iter().any(|part| text.contains(part.as_str()));
            // A host fills nothing into a value, so a text that looks like its placeholder arrives unchanged.
            is_found || is_filled || text.contains(PASSWORD_VARIABLE)
        };
        words.iter().enumerate().map(is_hidden).collect()
    }
}

impl Application<'_> {
    /// Puts a text of the command `field` into a secret, and returns its variable.
    pub(super) fn hide(&mut self, field: &str, text: &str, at: &Tree) -> String {
        let name = |number: usize| format!("{PASSWORD_VARIABLE}{field}_{number}");
        let is_free = |name: &String| {
            self.manifest["env"][name].is_null()
                && self.service.get("environment").find(name).is_none()
        };
        // Beyond the limit, the application is rejected for the number of its variables.
        let variable = (1..=ENV_MAX).map(name).find(is_free).unwrap_or_else(|| name(0));
        self.add_secret(&variable, text.into(), json!({}), at);
        // A host masks values, and cannot tell which words of a script are passwords.
        let known = &self.context.known;
        let inside = known.distinctive.iter().chain(&known.parts).map(String::as_str);
        let inside = inside.filter(|own| !own.is_empty() && *own != text && text.contains(*own));
        let inside = Vec::from_iter(BTreeSet::from_iter(inside)).join("\n");
        if !inside.is_empty() {
            self.add_secret(&format!("{variable}_MASK"), inside.into_bytes(), json!({}), at);
        }
        variable
    }

    /// The words of a probe's command, with placeholders for those that have passwords.
    pub(super) fn probe_command(&mut self, field: &str, words: &[Tree]) -> Vec<String> {
        let hidden = self.context.hidden_words(&Vec::from_iter(words), true);
        let shown = |(word, is_hidden): (&Tree, bool)| {
            if is_hidden {
                format!("${{env.{}}}", self.hide(field, word.text(), word))
            } else {
                word.text().to_owned()
            }
        };
        words.iter().zip(hidden).map(shown).collect()
    }

    /// The command that runs a script. The shell reads a hidden one from its variable, so no list of processes shows it.
    pub(super) fn probe_script(&mut self, words: &[Tree]) -> Vec<String> {
        let mut script = Vec::from_iter(words.iter().map(Tree::text)).join(" ");
        let hidden = self.context.hidden_words(&Vec::from_iter(words), false);
        if let Some(first) = words.first().filter(|_| hidden.contains(&true)) {
            script = format!("eval \"${}\"", self.hide("CHECK", &script, first));
        }
        vec!["/bin/sh".to_owned(), "-c".to_owned(), script]
    }
}
