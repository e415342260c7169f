//! Collects the errors and warnings of a project, and bounds the memory that it may take.

use super::{Inputs, Place, tree::Tree};
use crate::{Errors, document::Origin, yaml::Position};
use api::{reason::INVALID_MANIFEST, v1};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
};

/// Most bytes of all values, with aliases, variables, `extends`, `include` and ranges of ports expanded.
const EXPANDED_BYTES_MAX: usize = 64 << 20;
/// Most errors, and most warnings. Further ones are left out.
const MESSAGES_MAX: usize = 500;

/// The code of the one warning that lists the keys without effect.
pub(super) const IGNORED: &str = "IGNORED";
/// The code of a warning about something that works differently than under Docker.
pub(super) const DIFFERS: &str = "COMPOSE_DIFFERS";
/// The code of a warning about a variable without a value.
pub(super) const VARIABLE_UNSET: &str = "VARIABLE_UNSET";

#[derive(Default)]
pub(super) struct Report {
    errors: RefCell<Errors>,
    warnings: RefCell<Vec<v1::Warning>>,
    spent: Cell<usize>,
    pub(super) inputs: RefCell<Inputs>,
    /// The passwords that variables have filled in, except the decrypted ones.
    pub(super) passwords: RefCell<BTreeSet<String>>,
}

impl Place {
    pub(super) fn origin(&self) -> Origin {
        let position = Position { line: self.line, column: self.line.min(1) };
        let (file, field) = (self.file.clone(), self.field.clone());
        Origin { file, document: self.line.min(1), position, field }
    }

    /// An error of the project at this place.
    pub fn error(&self, message: String, remedy: String) -> v1::ManifestError {
        self.origin().error(INVALID_MANIFEST, message, remedy)
    }

    pub(super) fn warning(&self, code: &str, message: &str) -> v1::Warning {
        let message = format!("{}:{}: {message}", self.file, self.line);
        v1::Warning { resource: String::new(), code: code.to_owned(), message }
    }
}

impl Report {
    pub(super) fn fail(&self, at: &Tree, message: impl Into<String>, remedy: impl Into<String>) {
        let errors = &mut *self.errors.borrow_mut();
        if errors.len() >= MESSAGES_MAX || self.is_exhausted() {
            return;
        }
        let error = at.place().error(message.into(), remedy.into());
        // An anchor repeats its errors for each alias.
        let is_same = |other: &v1::ManifestError| {
            (other.line, &other.message, &other.file) == (error.line, &error.message, &error.file)
        };
        if !errors.iter().any(is_same) {
            errors.push(error);
        }
    }

    /// Adds a warning, unless it has been given for another place.
    pub(super) fn warn(&self, code: &str, at: &Tree, message: &str) {
        let warnings = &mut *self.warnings.borrow_mut();
        if warnings.len() < MESSAGES_MAX
            && !warnings.iter().any(|earlier| earlier.message.ends_with(message))
        {
            warnings.push(at.place().warning(code, message));
        }
    }

    /// Counts memory; `false`, with an error, if the project has become too large.
    pub(super) fn afford(&self, at: &Tree, bytes: usize) -> bool {
        let after = self.spent.get().saturating_add(bytes);
        if after > EXPANDED_BYTES_MAX {
            let message = format!(
                "the project takes more than {} MiB once it is expanded",
                EXPANDED_BYTES_MAX >> 20
            );
            self.fail(at, message, "use fewer aliases, variables, includes or ports");
        }
        self.spent.set(after);
        !self.is_exhausted()
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.spent.get() > EXPANDED_BYTES_MAX
    }

    pub(super) fn has_errors(&self) -> bool {
        !self.errors.borrow().is_empty()
    }

    /// The warnings, or the errors in the order of their lines.
    pub(super) fn finish(self) -> Result<Vec<v1::Warning>, Errors> {
        let mut errors = self.errors.into_inner();
        errors.sort_by_key(|error| (error.file.clone(), error.line));
        if errors.is_empty() { Ok(self.warnings.into_inner()) } else { Err(errors) }
    }
}
