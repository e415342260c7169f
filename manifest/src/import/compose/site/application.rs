//! The variables, the arguments and the address of an application that have values for each site.

use super::Piece;
use crate::{
    import::compose::{
        passwords,
        schema::EXTENSION,
        secrets::escaped,
        translate::{Application, fingerprint},
        tree::{Tree, word},
    },
    path::child,
};
use serde_json::{Value, json};

/// Adds a text to the last part. A text that ends like the beginning of a placeholder, or of its escape, ends its part.
fn add_text(parts: &mut Vec<Value>, text: &str) {
    let is_open = |last: &str| last.ends_with('$') || last.rfind("${") > last.rfind('}');
    match parts.last_mut().and_then(|last| last.get_mut("text")) {
        Some(Value::String(last)) if !is_open(last) => last.push_str(text),
        _ => parts.push(json!({ "text": text })),
    }
}

impl Application<'_> {
    /// Rejects a text that has a value for each site. Returns whether it has.
    pub(in crate::import::compose) fn rejects_site_value(&self, text: &str, at: &Tree) -> bool {
        let options = self.context.options;
        let variable = options.site_variable(text);
        variable.inspect(|variable| options.reject_site_value(self.report, at, variable)).is_some()
    }

    /// With `is_secret`, the texts around the values go into the project's secret.
    pub(in crate::import::compose) fn add_site_variable(
        &mut self,
        name: &str,
        at: &Tree,
        is_secret: bool,
    ) {
        let (options, mut parts) = (self.context.options, Vec::new());
        for piece in options.pieces(at.text()) {
            match piece {
                Piece::Text(text) if is_secret => {
                    self.keep_secret(name, Some(parts.len()), text.into(), at);
                    parts.push(json!({ "secret": {} }));
                }
                Piece::Text(text) => add_text(&mut parts, &escaped(&text)),
                Piece::Label { variable, placeholder } => {
                    if passwords::is_name(variable) && !options.plain.contains(variable) {
                        let message = format!(
                            "the password {} comes from a label, which every viewer can read",
                            word(variable)
                        );
                        let remedy = format!(
                            "take it from a secret; if it is no password, {}",
                            options.how_to_show()
                        );
                        self.report.fail(at, message, remedy);
                    }
                    add_text(&mut parts, &format!("${{{placeholder}}}"));
                }
                Piece::Secret { name, key, .. } => {
                    parts.push(json!({ "secret": { "name": name, "key": key } }));
                }
            }
        }
        self.manifest["env"][name] = match &parts[..] {
            [only] => only.get("text").unwrap_or(only).clone(),
            _ => json!({ "join": { "parts": parts } }),
        };
        self.origins.push((child(".env", name), at.place()));
    }

    /// An empty text sets no address, as with a variable that is not set.
    pub(in crate::import::compose) fn add_lasting_address(&mut self) {
        let (options, service) = (self.context.options, self.service);
        let (at, mut address) = (service.get(EXTENSION).get("address"), String::new());
        for piece in options.pieces(at.text()) {
            match piece {
                Piece::Text(text) => address.push_str(&text),
                Piece::Label { placeholder, .. } => {
                    address = format!("{address}${{{placeholder}}}")
                }
                Piece::Secret { variable, .. } => {
                    options.reject_site_value(self.report, at, variable);
                }
            }
        }
        if !address.is_empty() {
            self.manifest["address"] = address.into();
            self.origins.push((".address".to_owned(), at.place()));
        }
    }

    /// A program and its arguments. A host fills only arguments, so these begin at the first word with a password or with a
    /// value for each site. `field` names the variables of the passwords.
    pub(in crate::import::compose) fn program(
        &mut self,
        field: &str,
        program: &[Tree],
        arguments: &[Tree],
    ) -> [Vec<String>; 2] {
        let words = Vec::from_iter(program.iter().chain(arguments));
        let hidden = self.context.hidden_words(&words, !program.is_empty());
        let count = self.fixed_words(program);
        if let Some(name) = program.first() {
            self.rejects_site_value(name.text(), name);
        }
        let fixed = program[..count].iter().map(|word| word.text().to_owned()).collect();
        let rest = words.into_iter().zip(hidden).skip(count);
        [
            fixed,
            rest.map(|(word, is_hidden)| self.argument(word, is_hidden.then_some(field))).collect(),
        ]
    }

    /// The number of the first words of a program into which a host fills nothing.
    pub(in crate::import::compose) fn fixed_words(&self, program: &[Tree]) -> usize {
        let hidden = self.context.hidden_words(&Vec::from_iter(program), true);
        let first = program.iter().zip(hidden).position(|(word, is_hidden)| {
            is_hidden || self.context.options.site_variable(word.text()).is_some()
        });
        first.unwrap_or(program.len()).max(1).min(program.len())
    }

    /// An argument gets a label through a variable, and with `hidden_in` its texts too.
    fn argument(&mut self, at: &Tree, hidden_in: Option<&str>) -> String {
        let (options, mut out) = (self.context.options, String::new());
        for piece in options.pieces(at.text()) {
            match piece {
                Piece::Text(text) => match hidden_in {
                    Some(field) => out = format!("{out}${{env.{}}}", self.hide(field, &text, at)),
                    None => out.push_str(&text),
                },
                Piece::Secret { variable, .. } => {
                    options.reject_site_value(self.report, at, variable)
                }
                Piece::Label { variable, .. } if out.ends_with('$') => {
                    let message = format!(
                        "in a command, the variable {variable} cannot follow a dollar sign"
                    );
                    self.report.fail(at, message, "put both into a variable of `environment`");
                }
                Piece::Label { variable, placeholder } => {
                    let (mut name, value) =
                        (format!("COMPOSE_VAR_{variable}"), format!("${{{placeholder}}}"));
                    let taken = self.manifest.get("env").and_then(|all| all.get(&name));
                    if taken.is_some_and(|other| *other != value)
                        || self.service.get("environment").find(&name).is_some()
                    {
                        name = format!("{name}_{}", fingerprint(&value).to_ascii_uppercase());
                    }
                    out = format!("{out}${{env.{name}}}");
                    self.manifest["env"][&name] = value.into();
                }
            }
        }
        out
    }
}
