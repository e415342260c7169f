//! Reads the fields of a tree by type. An invalid field is noted and read as its default, so that one pass finds
//! all errors.

use crate::{
    path::{child, quoted},
    suggest,
    yaml::{Content, Node, Position},
};
use serde_json::Value;
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

/// Most errors of one document.
const PROBLEMS_MAX: usize = 200;

/// Longest key of an object or a list, in bytes. The path of every field below it repeats the key.
const KEY_BYTES_MAX: usize = 253;

/// An invalid field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Problem {
    pub(crate) position: Position,
    pub(crate) path: String,
    pub(crate) message: String,
    pub(crate) remedy: String,
}

/// A field of a manifest, which may be missing.
#[derive(Clone)]
pub(crate) struct Field<'a> {
    node: Option<&'a Node>,
    /// Its position, or that of the nearest field above it.
    position: Position,
    path: String,
    /// Whether an error above it is noted already, so that its absence is none.
    is_excused: bool,
    problems: &'a RefCell<Vec<Problem>>,
}

/// A field whose keys are checked.
pub(crate) struct Object<'a> {
    field: Field<'a>,
    /// Known keys that an unknown one resembles.
    misspelled: Vec<String>,
}

/// Reads a tree, and returns the result or all errors in the order of their lines.
pub(crate) fn read<T>(
    tree: &Node,
    reader: impl FnOnce(&Field<'_>) -> T,
) -> Result<T, Vec<Problem>> {
    let problems = RefCell::default();
    let (position, path) = (tree.position, String::new());
    let result =
        reader(&Field { node: Some(tree), position, path, is_excused: false, problems: &problems });
    let mut problems: Vec<Problem> = problems.into_inner();
    problems.sort_by_key(|problem| (problem.position.line, problem.position.column));
    if problems.is_empty() { Ok(result) } else { Err(problems) }
}

impl<'a> Field<'a> {
    /// Its value, unless it is missing or null.
    pub(crate) fn node(&self) -> Option<&'a Node> {
        self.node.filter(|node| !matches!(node.content, Content::Null | Content::Removed))
    }

    pub(crate) fn position(&self) -> Position {
        self.position
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    pub(crate) fn is_set(&self) -> bool {
        self.node().is_some()
    }

    /// Whether its key is there, even without a value.
    pub(crate) fn is_written(&self) -> bool {
        self.node.is_some()
    }

    pub(crate) fn is_object(&self) -> bool {
        self.node().is_some_and(|node| matches!(node.content, Content::Map(_)))
    }

    /// Whether the document has an error so far.
    pub(crate) fn has_problems(&self) -> bool {
        !self.problems.borrow().is_empty()
    }

    /// Notes an error of this field.
    pub(crate) fn reject(&self, message: String, remedy: impl Into<String>) {
        let mut problems = self.problems.borrow_mut();
        if problems.len() < PROBLEMS_MAX {
            let (position, path) = (self.position, self.path.clone());
            problems.push(Problem { position, path, message, remedy: remedy.into() });
        }
    }

    /// Notes that the field breaks a rule, such as `must be a list`.
    pub(crate) fn must(&self, rule: &str, remedy: impl Into<String>) {
        let name = self.path.rsplit_once('.').filter(|_| !self.path.ends_with("\"]"));
        let subject = match name.map_or(self.path.as_str(), |(_, name)| name) {
            "" => "the document".to_owned(),
            name => format!("`{name}`"),
        };
        self.reject(format!("{subject} {rule}"), remedy);
    }

    fn below(&self, path: String, node: Option<&'a Node>) -> Self {
        let position = node.map(|node| node.position).filter(|position| position.line > 0);
        Self { node, position: position.unwrap_or(self.position), path, ..*self }
    }

    /// A field below this one, without a check of the others.
    pub(crate) fn peek(&self, key: &str) -> Self {
        self.below(child(&self.path, key), self.node.and_then(|node| node.get(key)))
    }

    /// Notes an error if the field is missing or null.
    pub(crate) fn required(mut self) -> Self {
        if !self.is_set() && !self.is_excused {
            let rule = if self.node.is_some() { "has no value" } else { "is missing" };
            self.must(rule, format!("set {}", self.path));
            self.is_excused = true;
        }
        self
    }

    /// All fields of an object, removed ones included.
    pub(crate) fn members(&self) -> Vec<(&'a str, Self)> {
        let Some(node) = self.node() else { return Vec::new() };
        let Content::Map(entries) = &node.content else {
            self.must("must be an object", "indent its fields below it, or write {NAME: VALUE}");
            return Vec::new();
        };
        let mut seen = BTreeSet::new();
        let mut members = Vec::new();
        for (key, node) in entries {
            let member = self.below(child(&self.path, key), Some(node));
            if key.len() > KEY_BYTES_MAX
                && matches!(node.content, Content::Map(_) | Content::List(_))
            {
                member.must("has too long a name", format!("use at most {KEY_BYTES_MAX} bytes"));
            } else if seen.insert(key) {
                members.push((key.as_str(), member));
            } else {
                member.must("is repeated", "keep one of them; put `---` between two manifests");
            }
        }
        members
    }

    /// An object with fixed keys.
    pub(crate) fn object(&self, known: &[&str]) -> Object<'a> {
        let mut misspelled = Vec::new();
        for (key, member) in self.members().into_iter().filter(|(key, _)| !known.contains(key)) {
            if self.problems.borrow().len() >= PROBLEMS_MAX {
                break;
            }
            let meant = suggest::nearest(key, known.iter().copied());
            let remedy = suggest::remedy(meant, known);
            member.reject(format!("unknown field `{}`", quoted(key).trim_matches('"')), remedy);
            misspelled.extend(meant.map(str::to_owned));
        }
        let is_other = self.node().is_some_and(|node| !matches!(node.content, Content::Map(_)));
        Object {
            field: Self { is_excused: self.is_excused || is_other, ..self.clone() },
            misspelled,
        }
    }

    /// An object with keys of the user's choice.
    pub(crate) fn map<T>(&self, read: impl Fn(Self) -> T) -> BTreeMap<String, T> {
        let is_kept =
            |member: &Self| member.node.is_some_and(|node| node.content != Content::Removed);
        let members = self.members().into_iter().filter(|(_, member)| is_kept(member));
        members.map(|(key, member)| (key.to_owned(), read(member))).collect()
    }

    pub(crate) fn list<T>(&self, read: impl Fn(Self) -> T) -> Vec<T> {
        let Some(node) = self.node() else { return Vec::new() };
        if !matches!(node.content, Content::List(_)) {
            self.must("must be a list", "write it like [a, b]");
        }
        let item = |(index, node)| self.below(format!("{}[{index}]", self.path), Some(node));
        node.items().iter().enumerate().map(|entry| read(item(entry).required())).collect()
    }

    pub(crate) fn optional_text(&self) -> Option<String> {
        let text = self.node()?.text();
        if text.is_none() {
            self.must("must be a string", "write one, in quotes if it has special characters");
        }
        text.map(str::to_owned)
    }

    pub(crate) fn text(&self) -> String {
        self.optional_text().unwrap_or_default()
    }

    pub(crate) fn texts(&self) -> Vec<String> {
        self.list(|item| item.text())
    }

    /// A string that follows a rule. The rule's error is the remedy.
    pub(crate) fn parse<T>(&self, rule: impl Fn(&str) -> Result<T, String>) -> Option<T> {
        let text = self.optional_text()?;
        rule(&text)
            .map_err(|remedy| self.must(&format!("cannot be {}", quoted(&text)), remedy))
            .ok()
    }

    pub(crate) fn number<T: TryFrom<u64>>(&self) -> Option<T> {
        let node = self.node()?;
        let decimal = node.text().and_then(|text| text.parse().ok());
        let number = match &node.content {
            Content::Plain(value, _) => value.as_u64().or(decimal),
            _ => decimal,
        };
        let number = number.and_then(|number| T::try_from(number).ok());
        if number.is_none() {
            self.must("must be a whole number", "write one without a unit, from 0 to 4294967295");
        }
        number
    }

    pub(crate) fn flag(&self) -> bool {
        let Some(node) = self.node() else { return false };
        if let Content::Plain(Value::Bool(flag), _) = node.content {
            return flag;
        }
        match node.text().unwrap_or_default().to_ascii_lowercase().as_str() {
            "true" | "yes" | "y" | "on" => true,
            "false" | "no" | "n" | "off" => false,
            _ => {
                self.must("must be a boolean", "write true or false");
                false
            }
        }
    }
}

impl<'a> Object<'a> {
    pub(crate) fn get(&self, key: &str) -> Field<'a> {
        let field = self.field.peek(key);
        let is_misspelled = !field.is_set() && self.misspelled.iter().any(|meant| meant == key);
        Field { is_excused: field.is_excused || is_misspelled, ..field }
    }

    pub(crate) fn require(&self, key: &str) -> Field<'a> {
        self.get(key).required()
    }

    /// Notes an error unless exactly one of these keys is set.
    pub(crate) fn require_one_of(&self, keys: &[&str]) {
        let set = keys.iter().filter(|key| self.get(key).is_set()).count();
        if set != 1 && self.misspelled.is_empty() && !self.field.is_excused {
            let keys = keys.join(", ");
            self.field
                .must(&format!("needs exactly one of {keys}"), format!("write one of {keys}"));
        }
    }
}
