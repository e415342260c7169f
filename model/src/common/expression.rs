//! Conditions on labels, for the filters of lists and the targets of resources. `api::selector` reads their text.

use crate::{
    Labels, Rejection,
    decide::check,
    limits::{SELECTOR_BYTES_MAX, SELECTOR_MAX},
    rejection::Code,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt};

/// Terms that must all hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LabelExpression(pub BTreeSet<LabelTerm>);

/// A condition on one label.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LabelTerm {
    /// The key of the label.
    pub key: String,
    /// The label has one of these values; `None`: any value.
    pub values: Option<BTreeSet<String>>,
    /// Whether the opposite must hold. A missing label then passes.
    pub is_negated: bool,
}

impl LabelTerm {
    /// The value of a term that means `KEY=VALUE`.
    pub fn required_value(&self) -> Option<&String> {
        self.values.as_ref().filter(|values| values.len() == 1 && !self.is_negated)?.first()
    }

    fn accepts(&self, value: Option<&str>) -> bool {
        let is_listed = |own: &str| self.values.as_ref().is_none_or(|values| values.contains(own));
        value.is_some_and(is_listed) != self.is_negated
    }
}

impl From<Labels> for LabelExpression {
    fn from(pairs: Labels) -> Self {
        let term = |(key, value): (String, String)| LabelTerm {
            key,
            values: Some([value].into()),
            is_negated: false,
        };
        Self(pairs.into_iter().map(term).collect())
    }
}

impl LabelExpression {
    /// Whether all terms hold for the labels that a function looks up.
    pub fn matches_by<'a>(&self, label: impl Fn(&str) -> Option<&'a str>) -> bool {
        self.0.iter().all(|term| term.accepts(label(&term.key)))
    }

    /// A key whose terms exclude each other.
    pub fn contradiction(&self) -> Option<&str> {
        self.0.iter().map(|term| term.key.as_str()).find(|key| {
            let terms = || self.0.iter().filter(|term| term.key == *key);
            let listed = terms().flat_map(|term| term.values.iter().flatten());
            // No label has the value `*`, so it stands for all that are not listed.
            let mut values = listed.map(|value| Some(value.as_str())).chain([None, Some("*")]);
            !values.any(|value| terms().all(|term| term.accepts(value)))
        })
    }

    /// Checks that a resource can store it, and that its text can be read again.
    pub(crate) fn check(&self, field: &str) -> Result<(), Rejection> {
        let lacks_values = |term: &LabelTerm| term.values.as_ref().is_some_and(BTreeSet::is_empty);
        if self.0.is_empty() || self.0.len() > SELECTOR_MAX || self.0.iter().any(lacks_values) {
            let message = format!("a selector has 1 to {SELECTOR_MAX} complete terms");
            return Err(Code::UnsuitableSelector.reject(message).at(field));
        }
        if self.to_string().len() > SELECTOR_BYTES_MAX {
            let message = format!("the selector is longer than {SELECTOR_BYTES_MAX} bytes");
            return Err(Code::TooLarge.reject(message).at(field));
        }
        for term in &self.0 {
            check::label_key(&term.key, field)?;
            for value in term.values.iter().flatten() {
                check::labels(&Labels::from([(term.key.clone(), value.clone())]), field, 1)?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for LabelTerm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = &self.key;
        let (not, word) = if self.is_negated { ("!", "notin") } else { ("", "in") };
        let Some(values) = &self.values else { return write!(f, "{not}{key}") };
        let list = values.iter().map(String::as_str).collect::<Vec<_>>().join(",");
        if values.len() == 1 {
            write!(f, "{key}{not}={list}")
        } else {
            write!(f, "{key} {word} ({list})")
        }
    }
}

impl fmt::Display for LabelExpression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(LabelTerm::to_string).collect::<Vec<_>>().join(", "))
    }
}
