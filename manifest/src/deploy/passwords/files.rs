//! Takes the lines with passwords out of the `files` of an application, an override or a task, and finds those of shipped files.

use super::{Hider, OF_SITES, split};
use crate::import::compose::{FILE_MAX_BYTES, Secret, passwords};
use api::v1::{self, value::Value};
use model::FILE_PASSWORD_VARIABLE;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// A file with more lines to hide becomes one secret, because the number of variables is limited.
const LINES_MAX: usize = 8;
/// A private key is at most this long.
const KEY_MAX_BYTES: usize = 16 << 10;

/// The lines of a text. A private key counts as one line, because its later ones are not recognisable.
fn lines(text: &str) -> impl Iterator<Item = &str> {
    let (mut start, mut end, mut is_in_key) = (0, 0, false);
    text.split_inclusive('\n').filter_map(move |line| {
        end += line.len();
        if line.contains("PRIVATE KEY") {
            is_in_key = line.rfind("BEGIN") > line.rfind("-END");
        }
        (!is_in_key || end == text.len()).then(|| &text[std::mem::replace(&mut start, end)..end])
    })
}

/// The passwords of a shipped text file, or the lines that have them, for the mask of a job's output.
pub fn in_shipped_file<'a>(path: &'a str, text: &'a str) -> impl Iterator<Item = String> + 'a {
    let has_values = [".yaml", ".yml", ".json"].iter().any(|ending| path.ends_with(ending))
        && text.len() <= FILE_MAX_BYTES
        && !passwords::is_foreign(path);
    let values = if has_values { of_values(text) } else { Vec::new() };
    // The first line of a key without an end must not take the rest of the file with it.
    lines(text)
        .flat_map(|line| line.splitn(if line.len() > KEY_MAX_BYTES { usize::MAX } else { 1 }, '\n'))
        .map(str::trim)
        .filter(|line| (4..=KEY_MAX_BYTES).contains(&line.len()))
        .filter(move |line| passwords::in_file(path, line.as_bytes(), &[]))
        .map(str::to_owned)
        .chain(passwords::recognisable(values.iter().map(String::as_str)))
}

/// The lines of the passwords in a YAML or JSON text. Their names may be on other lines, as in a list of variables.
pub(super) fn of_values(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut store = |secret: Secret| {
        let value = String::from_utf8_lossy(&secret.value);
        let lines = value.lines().map(str::trim);
        let lines = lines.filter(|line| !line.is_empty() && !line.starts_with("${"));
        for line in lines {
            found.push(line.to_owned());
            // YAML folds several lines into one.
            if !text.contains(line) {
                found.extend(line.split_whitespace().map(str::to_owned));
            }
        }
        (String::new(), String::new())
    };
    let mut documents = crate::chart::values(text).unwrap_or_default();
    Hider { application: String::new(), store: &mut store }
        .values(&mut documents, &mut BTreeMap::new());
    found
}

impl Hider<'_> {
    /// Hides the passwords in files, and drops the variables that no file names any more.
    pub(super) fn inline_files(
        &mut self,
        files: &mut BTreeMap<String, String>,
        env: &mut BTreeMap<String, v1::Value>,
    ) {
        env.retain(|name, _| {
            !name.starts_with(FILE_PASSWORD_VARIABLE)
                || files.values().any(|text| text.contains(name.as_str()))
        });
        for (path, text) in files {
            let known = of_values(text);
            if passwords::in_file(path, text.as_bytes(), &known) {
                *text = self.inline_file(path, text, &known, env);
            }
        }
    }

    fn inline_file(
        &mut self,
        path: &str,
        text: &str,
        known: &[String],
        env: &mut BTreeMap<String, v1::Value>,
    ) -> String {
        let has_password = |line: &str| passwords::in_file(path, line.as_bytes(), known);
        let mut all = Vec::from_iter(lines(text));
        if !(1..=LINES_MAX).contains(&all.iter().filter(|line| has_password(line)).count()) {
            all = vec![text];
        }
        // An override of a file gets the same names, and so replaces the variables together with the text.
        let place = hex::encode_upper(Sha256::digest(path));
        let names = (1_u32..).map(|number| format!("{FILE_PASSWORD_VARIABLE}{place:.8}_{number}"));
        // An exported manifest has the placeholders of an earlier change.
        let mut names = names.filter(|name| !text.contains(&format!("{name}}}")));
        let mut hidden = String::new();
        for line in all {
            if !has_password(line) {
                hidden.push_str(line);
                continue;
            }
            let starts = [&OF_SITES[..], &["env.PASSWORD_OF_FILE_"][..]].concat();
            for (position, piece) in split(line, &starts).iter().enumerate() {
                let value = piece.trim_end_matches('\n');
                if !position.is_multiple_of(2) {
                    hidden.extend(["${", piece.as_str(), "}"]);
                } else if value.trim().is_empty() {
                    hidden.push_str(piece);
                } else if let Some(name) = names.next() {
                    hidden.extend(["${env.", name.as_str(), "}", &piece[value.len()..]]);
                    let value = Some(Value::SecretRef(self.keep(&name, 0, value)));
                    env.insert(name, v1::Value { value });
                }
            }
        }
        hidden
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lines_with_passwords_are_hidden_and_a_host_gets_the_same_file() {
        let key = "-----BEGIN PRIVATE KEY-----\nmxkey\n-----END PRIVATE KEY-----\n";
        let written =
            format!("port=1\n  password=mxone\n{key}url=pg://${{cluster.name}}/?token=mxtwo");
        let mut values = BTreeMap::new();
        let mut store = |secret: Secret| {
            values.insert(
                format!("env.{}", secret.variable),
                String::from_utf8(secret.value).unwrap(),
            );
            ("own".to_owned(), secret.key)
        };
        let mut hider = Hider { application: String::new(), store: &mut store };
        let mut files = BTreeMap::from([("/app.conf".to_owned(), written.clone())]);
        let mut env = BTreeMap::new();
        hider.inline_files(&mut files, &mut env);
        let first = (files.clone(), env.clone());
        hider.inline_files(&mut files, &mut env);
        assert_eq!((&files, &env), (&first.0, &first.1));
        hider.inline_files(&mut BTreeMap::new(), &mut env);
        assert!(env.is_empty());

        let text = &files["/app.conf"];
        assert!(text.starts_with("port=1\n") && text.contains("${cluster.name}"), "{text}");
        assert!(!text.contains("mx"), "{text}");
        assert_eq!(model::interpolate(text, |name| values.get(name).map(String::as_str)), written);
    }

    #[test]
    fn shipped_file_yields_its_passwords_and_no_other_lines() {
        let found = |path: &str, text: &str| Vec::from_iter(in_shipped_file(path, text));
        let key = "-----BEGIN PRIVATE KEY-----\nmxkey\n-----END PRIVATE KEY-----";
        let text = format!("port=1\n{key}\n  password=mxone\r\nuser=ann");
        assert_eq!(found("app.ini", &text), [key, "password=mxone"]);
        let text = format!("BEGIN PRIVATE KEY\n{}token=mxtwo", "port=1\n".repeat(KEY_MAX_BYTES));
        assert_eq!(found("app.ini", &text), ["token=mxtwo"]);
        let text = "env:\n- name: DB_PASSWORD\n  value: mx-three\n";
        assert_eq!(found("app.yaml", text), ["mx-three"]);
        assert!(found("locales/en.json", r#"{"password": "Password"}"#).is_empty());
    }

    #[test]
    fn each_line_of_a_folded_password_is_found() {
        let found = of_values("password: >-\n  mxone\n  mxtwo\n");
        assert_eq!(found, ["mxone mxtwo", "mxone", "mxtwo"]);
    }

    #[test]
    fn password_in_a_list_of_variables_is_hidden() {
        let written = "env:\n- name: DB_PASSWORD\n  value: mxone\nreplicas: 2\n";
        let mut store = |secret: Secret| ("shop".to_owned(), secret.key);
        let mut files = BTreeMap::from([("values.yaml".to_owned(), written.to_owned())]);
        Hider { application: String::new(), store: &mut store }
            .inline_files(&mut files, &mut BTreeMap::new());
        let text = &files["values.yaml"];
        assert!(!text.contains("mxone") && text.ends_with("}\nreplicas: 2\n"), "{text}");
    }
}
