//! Variables whose value differs by site: they come from labels or secrets.
//!
//! While a project is read, each such value is a marker inside its text. A marker has no character that variables, quotes or
//! the splitting of a command act on, so these work as usual, and no text of a file can turn into a placeholder.
//! `application` turns the markers into placeholders and references to secrets.

mod application;

use super::{
    Options,
    schema::EXTENSION,
    tree::{Content, Tree, word},
    variables::Filler,
};
use api::v1::{self, value::Value};
use model::{Name, interpolate, is_label_key, is_label_value, is_name_pattern};
use serde::{Deserialize, Serialize};
use std::{borrow::Cow, cell::Cell, collections::BTreeMap};

/// Begins a marker. Unicode reserves it for internal use.
const MARKER: char = '\u{fdd0}';
/// Longest value with placeholders.
const TEXT_MAX_BYTES: usize = 1 << 10;
/// The keys of a service that take such values, and those without effect.
const SERVICE_KEYS: [&str; 6] =
    ["environment", "command", "entrypoint", "labels", "annotations", "logging"];

/// The value that a deploy gives a variable of the project.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Variable {
    /// A text, which may have placeholders.
    Text(String),
    /// A value of a secret.
    Secret {
        /// The secret's name, which may have placeholders.
        name: String,
        /// The key.
        key: String,
    },
}

/// A part of a text with markers.
enum Piece<'a> {
    Text(String),
    /// `placeholder` is the text between `${` and `}`.
    Label {
        variable: &'a str,
        placeholder: String,
    },
    Secret {
        variable: &'a str,
        name: &'a str,
        key: &'a str,
    },
}

fn is_placeholder(name: &str) -> bool {
    let label = name.split_once(":-").map_or(name, |(label, _)| label);
    let key = label.strip_prefix("cluster.labels.").or(label.strip_prefix("host.labels."));
    matches!(name, "cluster.name" | "host.name")
        || key.is_some_and(is_label_key) && !name.contains("${")
}

fn marker(variable: &str, placeholder: &str) -> String {
    format!("{MARKER}{variable}.{}}}", hex::encode(placeholder))
}

impl Variable {
    /// `None` for a kind of value that a variable cannot have.
    pub fn from_proto(value: &v1::Value) -> Option<Self> {
        match value.value.clone()? {
            Value::Literal(text) => Some(Self::Text(text)),
            Value::SecretRef(v1::SecretRef { name, key, file: false, path }) if path.is_empty() => {
                Some(Self::Secret { name, key })
            }
            _ => None,
        }
    }

    /// Its form in the API.
    pub fn into_proto(self) -> v1::Value {
        let value = match self {
            Self::Text(text) => Value::Literal(text),
            Self::Secret { name, key } => {
                Value::SecretRef(v1::SecretRef { name, key, ..Default::default() })
            }
        };
        v1::Value { value: Some(value) }
    }

    /// Whether only a site knows it.
    pub fn is_of_site(&self) -> bool {
        let Self::Text(text) = self else { return true };
        let with = |value| interpolate(text, |name| is_placeholder(name).then_some(value));
        text.len() <= TEXT_MAX_BYTES && with("") != with("x")
    }

    /// Whether a text in a Git manifest is meant to have placeholders. Earlier releases passed on every text, also the
    /// `${host.ip}` of another program.
    pub fn is_template(text: &str) -> bool {
        let starts = ["${cluster.name}", "${host.name}", "${cluster.label", "${host.label"];
        !text.contains('\n') && starts.iter().any(|start| text.contains(start))
    }

    /// Whether it is plain text, which has not even the beginning of a placeholder.
    fn is_plain(&self) -> bool {
        matches!(self, Self::Text(text) if !text.contains("${cluster.") && !text.contains("${host."))
    }

    /// Its text, with markers.
    pub(super) fn marked(&self, variable: &str) -> String {
        match self {
            Self::Secret { .. } => marker(variable, ""),
            Self::Text(text) if self.is_plain() || text.len() > TEXT_MAX_BYTES => text.clone(),
            Self::Text(text) => {
                let names = text.split("${").filter_map(|rest| Some(rest.split_once('}')?.0));
                let names = names.filter(|name| is_placeholder(name));
                let all: BTreeMap<_, _> =
                    names.map(|name| (name, marker(variable, name))).collect();
                interpolate(text, |name| all.get(name).map(String::as_str))
            }
        }
    }

    /// The rule of syntax that it breaks, and the remedy.
    pub fn mistake(&self, variable: &str) -> Option<(&'static str, &'static str)> {
        self.problem(
            variable,
            &Options { plain: [variable.to_owned()].into(), ..Options::default() },
        )
    }

    /// The same for all rules.
    fn problem(&self, variable: &str, options: &Options) -> Option<(&'static str, &'static str)> {
        let is_letter = |c: char| c.is_ascii_alphanumeric() || c == '_';
        if !(1..=100).contains(&variable.len()) || !variable.chars().all(is_letter) {
            return Some(("has an invalid name", "use letters, digits and `_`"));
        }
        let text = match self {
            _ if self.is_plain() => return None,
            Self::Text(text) => text,
            Self::Secret { name, key } => {
                let is_name = Name::new(name).is_ok() || is_name_pattern(name);
                return (!is_name || key.is_empty() || !is_label_value(key)).then_some((
                    "names an invalid secret or key",
                    "write a name such as shop-${cluster.name} or shop-${cluster.labels.KEY}, and a key such as url",
                ));
            }
        };
        if text.len() > TEXT_MAX_BYTES || text.contains(char::is_control) {
            return Some(("is too long, or has several lines", "put it into the site's secret"));
        }
        let (known, asked) =
            (Cell::new(0), text.matches("${cluster.").chain(text.matches("${host.")));
        interpolate(text, |name| {
            known.set(known.get() + usize::from(is_placeholder(name)));
            None
        });
        if known.into_inner() != asked.count() {
            return Some((
                "has an unknown placeholder",
                "write ${cluster.name}, ${cluster.labels.KEY}, ${host.name} or ${host.labels.KEY}",
            ));
        }
        let marked = Tree::default().with(self.marked(variable));
        (self.is_of_site() && options.is_secret(variable, &marked)).then_some((
            "seems to have a password, and would be stored for everyone to read",
            "put it into the site's secret, or name it as a plain variable",
        ))
    }
}

impl Options {
    /// The variables that later deploys keep.
    pub(super) fn site_values(&self) -> BTreeMap<String, Variable> {
        let all = self.values.iter().filter(|(_, value)| value.is_of_site());
        all.map(|(name, value)| (name.clone(), value.clone())).collect()
    }

    /// The marker at the start of a text, and the text after it.
    fn marker_at<'t>(&self, text: &'t str) -> Option<(Piece<'_>, &'t str)> {
        let (inner, rest) = text.split_once('}')?;
        let (variable, placeholder) = inner.split_once('.')?;
        let (variable, value) = self.values.get_key_value(variable)?;
        let piece = match value {
            Variable::Secret { name, key } => Piece::Secret { variable, name, key },
            Variable::Text(_) => {
                let placeholder = String::from_utf8(hex::decode(placeholder).ok()?).ok()?;
                is_placeholder(&placeholder).then_some(Piece::Label { variable, placeholder })?
            }
        };
        Some((piece, rest))
    }

    /// No text is empty, or follows another.
    fn pieces(&self, text: &str) -> Vec<Piece<'_>> {
        let (mut all, mut parts) = (Vec::new(), text.split(MARKER));
        let mut plain = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let Some((piece, rest)) = self.marker_at(part) else {
                plain.push(MARKER);
                plain.push_str(part);
                continue;
            };
            all.extend([Piece::Text(std::mem::replace(&mut plain, rest.to_owned())), piece]);
        }
        all.push(Piece::Text(plain));
        all.retain(|piece| !matches!(piece, Piece::Text(text) if text.is_empty()));
        all
    }

    /// The first variable whose value for each site is in a text.
    pub(super) fn site_variable(&self, text: &str) -> Option<&str> {
        match text.split(MARKER).skip(1).find_map(|part| self.marker_at(part))?.0 {
            Piece::Label { variable, .. } | Piece::Secret { variable, .. } => Some(variable),
            Piece::Text(_) => None,
        }
    }

    /// The part of a text that is the same at all sites.
    pub(super) fn shared_text<'t>(&self, text: &'t str) -> Cow<'t, str> {
        if !text.contains(MARKER) {
            return text.into();
        }
        let own = |piece| if let Piece::Text(text) = piece { Some(text) } else { None };
        self.pieces(text).into_iter().filter_map(own).collect::<String>().into()
    }

    /// Replaces the markers by something that people can read.
    pub(super) fn show_site_values(&self, tree: &mut Tree) {
        tree.each("*", &mut |inner| self.show_site_values(inner));
        if tree.text().contains(MARKER) {
            let shown = self.pieces(tree.text()).into_iter().map(|piece| match piece {
                Piece::Text(text) => text,
                Piece::Label { placeholder, .. } => format!("${{{placeholder}}}"),
                Piece::Secret { name, key, .. } => format!("(secret {name}/{key})"),
            });
            tree.content = shown.collect::<String>().into();
        }
    }
}

impl Filler<'_> {
    /// Checks the values that the deploy gives.
    pub(super) fn check_values(self, at: &Tree) {
        for (name, value) in &self.options.values {
            if let Some((rule, remedy)) = value.problem(name, self.options) {
                self.report.fail(at, format!("the variable {} {rule}", word(name)), remedy);
            }
        }
    }

    /// Rejects the values for each site, and the decrypted ones, that a Compose file has in other keys than those which take them.
    pub(super) fn check_document(self, document: &mut Tree) {
        self.check_keys(document, &["services"]);
        self.check_decrypted(document);
        document.each("services.*", &mut |service| self.check_service(service));
    }

    pub(super) fn check_service(self, service: &mut Tree) {
        // The address is the only key of the extension that takes such values.
        let mut address = None;
        service.each(EXTENSION, &mut |extension| address = extension.take("address"));
        self.check_keys(service, &SERVICE_KEYS);
        if let Some(address) = address {
            service.each(EXTENSION, &mut |extension| extension.insert("address", address.clone()));
        }
        self.check_decrypted_service(service);
    }

    fn check_keys(self, tree: &mut Tree, allowed: &[&str]) {
        let Some(entries) = tree.map_mut() else { return };
        entries.retain(|key, value| {
            key.starts_with("x-") && key != EXTENSION
                || allowed.contains(&key.as_str())
                || !self.reject_site_values(value)
        });
    }

    /// Rejects each value for each site, and removes it, so that no further error follows. Returns whether the tree is one.
    pub(super) fn reject_site_values(self, tree: &mut Tree) -> bool {
        match &mut tree.content {
            Content::Map(entries) => entries.retain(|_, value| !self.reject_site_values(value)),
            Content::List(items) => items.retain_mut(|item| !self.reject_site_values(item)),
            _ => {}
        }
        let variable = self.options.site_variable(tree.text());
        variable
            .inspect(|variable| self.options.reject_site_value(self.report, tree, variable))
            .is_some()
    }
}

impl Options {
    fn reject_site_value(&self, report: &super::report::Report, at: &Tree, variable: &str) {
        let (origin, places) = match self.values.get(variable) {
            Some(Variable::Secret { .. }) => ("comes from a secret", "the values of `environment`"),
            _ => (
                "differs by site",
                "the values of `environment`, and in the arguments of `command` and `entrypoint`",
            ),
        };
        let message = format!("the variable {variable} {origin}, which works only in {places}");
        let remedy = "use a value here that is the same at all sites; in a command or health check that a shell runs, \
            write $$NAME for a variable of `environment`";
        report.fail(at, message, remedy);
    }
}
