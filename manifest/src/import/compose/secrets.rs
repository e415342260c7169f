//! The variables, secrets and configs of a service. Passwords are replaced by references.

use super::{
    PathKind, Secret,
    complete::VALUE,
    encrypted::decrypt,
    files::read,
    passwords, paths, short,
    translate::{Application, Context, fingerprint},
    tree::{Tree, word},
};
use crate::{
    path::child,
    sops::{ONLY_SOURCES_DECRYPT, has_cipher_text},
};
use api::v1::FileRole;
use model::{
    FilePermissions,
    limits::{ENV_MAX, VOLUMES_MAX},
};
use serde_json::{Value, json};

/// Longest key of a secret.
const KEY_MAX_BYTES: usize = 63;

pub(super) fn add(application: &mut Application<'_>) {
    add_variables(application);
    let Application { context, service, report, .. } = *application;
    for (kind, folder) in [("secrets", "/run/secrets"), ("configs", "/")] {
        if service.get(kind).items().len() > VOLUMES_MAX {
            report.fail(
                service.get(kind),
                format!("a service has at most {VOLUMES_MAX} {kind}"),
                "use fewer",
            );
            continue;
        }
        for item in service.get(kind).items() {
            let source = context.project.tree.get(kind).get(item.get("source").text());
            let target = short::file_target(item, folder);
            context.ignore(source, "driver driver_opts labels template_driver");
            let is_mounted = kind == "configs" && is_mounted(context, item, source.get("file"));
            if is_mounted {
                context.ignore(item, "uid gid mode");
            } else {
                application.add_permissions(item, &target);
            }
            let text = source.get("content").or(source.get(VALUE));
            if source.get("external").is_on() {
                let remedy = "give it `file` or `environment`";
                report.fail(
                    source.get("external"),
                    format!("muster cannot read the {kind} of Docker"),
                    remedy,
                );
            } else if source.get("file").is_set() {
                if !is_mounted {
                    application.add_private_file(source.get("file"), &target, item);
                }
            } else if !text.is_set() {
                let message =
                    format!("the variable {} is not set", word(source.get("environment").text()));
                report.fail(source.get("environment"), message, context.options.how_to_set());
            } else if kind == "secrets"
                || text.is_secret
                || passwords::is_in(text.text())
                || context.known.are_in(text.text())
            {
                application.add_secret_file(text.text().into(), &target, item);
            } else {
                let executable = item.get("mode").int().is_some_and(|mode| mode & 0o111 != 0);
                application.manifest["files"][&target] =
                    json!({ "text": text.text(), "executable": executable, "template": false });
                application.origins.push((".files".to_owned(), item.place()));
            }
        }
    }
}

/// The `uid`, `gid` and `mode` of a secret or config, as `filePermissions` has them; empty if they are the defaults.
fn permissions(item: &Tree) -> String {
    let ids = ["uid", "gid"].into_iter().filter(|key| item.get(key).is_on());
    let ids = ids.map(|key| format!("{key}={}", item.get(key).text()));
    let mode = item.get("mode").int().map(|mode| format!("mode={mode:o}"));
    Some(Vec::from_iter(ids.chain(mode)).join(","))
        .filter(|all| all != "mode=444")
        .unwrap_or_default()
}

/// Whether the `file` of a config is mounted. One of the project that needs an owner or a mode is given like a secret.
pub(super) fn is_mounted(context: &Context<'_>, item: &Tree, file: &Tree) -> bool {
    let is_file =
        || matches!(context.files.inspect(&paths::normalise(file.text())), PathKind::File { .. });
    file.is_set() && (permissions(item).is_empty() || paths::is_absolute(file.text()) || !is_file())
}

fn add_variables(application: &mut Application<'_>) {
    let Application { context, service, report, .. } = *application;
    let (all, options) = (service.get("environment"), context.options);
    let variables: Vec<(&str, &Tree)> = all
        .entries()
        .filter(|(name, value)| !application.rejects_site_value(name, value) && value.is_set())
        .collect();
    if variables.len() > ENV_MAX {
        return report.fail(
            all,
            format!("a service has at most {ENV_MAX} variables"),
            "move some into a file that it mounts",
        );
    }
    application.origins.push((".env".to_owned(), all.or(service).place()));
    for (name, value) in variables {
        let is_name = (1..=128).contains(&name.len())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c))
            && !name.starts_with(|c: char| c.is_ascii_digit());
        if !is_name || name.starts_with("MUSTER_") {
            let remedy = "write NAME=VALUE; a name has letters, digits, `_`, `.` and `-`, and begins with neither a digit nor MUSTER_";
            report.fail(value, "the name of the variable is not valid", remedy);
            continue;
        }
        let repeats_one = !options.plain.contains(name) && context.has_password(value);
        // `keep_secret` rejects cipher text.
        let is_secret = repeats_one
            || options.is_secret(name, value)
            || has_cipher_text(value.text().as_bytes());
        if options.site_variable(value.text()).is_some() {
            application.add_site_variable(name, value, is_secret);
        } else if is_secret {
            application.add_secret(name, value.text().into(), json!({}), value);
        } else {
            application.manifest["env"][name] = escaped(value.text()).into();
            application.origins.push((child(".env", name), value.place()));
        }
    }
}

/// The name of a file, as a part of a variable's name.
fn variable_part(path: &str) -> String {
    paths::last_part(path).to_ascii_uppercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_")
}

/// Keeps muster from filling `${cluster.name}` and the like into a value.
pub(super) fn escaped(text: &str) -> String {
    let forms = ["cluster.name}", "host.name}", "cluster.labels.", "host.labels."];
    let (mut out, mut done, last_brace) = (String::new(), 0, text.rfind('}'));
    for (at, _) in text.match_indices("${").filter(|(at, _)| Some(*at) < last_brace) {
        if forms.iter().any(|form| text[at + 2..].starts_with(form)) {
            out.extend([&text[done..at], "$"]);
            done = at;
        }
    }
    out + &text[done..]
}

impl Context<'_> {
    /// Whether a text repeats a password of any service.
    fn has_password(&self, text: &Tree) -> bool {
        self.passwords.iter().any(|password| text.text().contains(password))
            || text.decrypted_at.is_none() && self.known.are_in(text.text())
    }
}

impl Application<'_> {
    fn add_permissions(&mut self, item: &Tree, target: &str) {
        let text = permissions(item);
        if FilePermissions::parse(&text).is_some() {
            self.manifest["filePermissions"][target] = text.into();
            self.origins.push((".filePermissions".to_owned(), item.place()));
        } else if !text.is_empty() {
            let remedy = "write numbers, such as uid: \"70\" and mode: 0440";
            self.report.fail(item, "`uid`, `gid` or `mode` is not valid", remedy);
        }
    }

    /// The variable that gives a host the content of a shipped file.
    pub(super) fn add_shipped_secret(&mut self, path: &Tree) -> String {
        let variable = format!(
            "SHIPPED_{:.24}_{}",
            variable_part(path.text()),
            fingerprint(path.text()).to_ascii_uppercase()
        );
        if self.manifest["env"][&variable].is_null()
            && let Some(bytes) = read(self.context.files, path, true, self.report)
        {
            self.report.note_file(path, FileRole::Secret);
            self.add_secret(&variable, bytes, json!({ "file": true }), path);
        }
        variable
    }

    /// `reference` gets the name and the key of the secret later.
    pub(super) fn add_secret(
        &mut self,
        variable: &str,
        value: Vec<u8>,
        reference: Value,
        at: &Tree,
    ) {
        self.manifest["env"][variable]["secret"] = reference;
        self.origins.push((child(".env", variable), at.place()));
        self.keep_secret(variable, None, value, at);
    }

    /// Adds the value of a variable, or of one of its parts, to the project's secret.
    pub(super) fn keep_secret(
        &mut self,
        variable: &str,
        part: Option<usize>,
        value: Vec<u8>,
        at: &Tree,
    ) {
        if !self.report.afford(at, value.len() + size_of::<Tree>()) {
            return;
        }
        if has_cipher_text(&value) {
            self.report.fail(at, "the value is encrypted by SOPS", ONLY_SOURCES_DECRYPT);
        }
        let number = part.map(|position| format!(".part{}", position + 1)).unwrap_or_default();
        let mut key = format!("{}.{variable}{number}", self.name);
        if key.len() > KEY_MAX_BYTES || !key.ends_with(|c: char| c.is_ascii_alphanumeric()) {
            key = format!("{}.{}", &key[..key.len().min(50)], fingerprint(&key));
        }
        self.secrets.push(Secret {
            application: self.name.clone(),
            variable: variable.to_owned(),
            part,
            key,
            value,
        });
    }

    /// A manifest gets a secret's file through a variable, which holds its path.
    fn add_secret_file(&mut self, value: Vec<u8>, target: &str, at: &Tree) {
        let name = variable_part(target);
        // Not `_FILE`, which many images act on.
        let mut variable = format!("COMPOSE_{}_PATH", &name[..name.len().min(64)]);
        if !self.manifest["env"][&variable].is_null() {
            variable = format!("{variable}_{}", fingerprint(target).to_ascii_uppercase());
        }
        self.add_secret(&variable, value, json!({ "path": target }), at);
    }

    /// Gives the container a file of the project as a secret.
    pub(super) fn add_private_file(&mut self, path: &Tree, target: &str, at: &Tree) {
        let Some(bytes) = read(self.context.files, path, true, self.report) else { return };
        self.report.note_file(path, FileRole::Secret);
        if !has_cipher_text(&bytes) {
            self.add_secret_file(bytes, target, at);
        } else if let Some((_, plain)) = decrypt(self.context.files, path, &bytes, self.report) {
            self.add_secret_file(plain, target, at);
        }
    }
}
