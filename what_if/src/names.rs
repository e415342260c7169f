//! Helpers for names in simulations.

use model::{Caller, Draft, Labels, Name};
use std::collections::BTreeMap;

/// Makes a name from text that is known to be valid.
pub fn name(text: &str) -> Name {
    Name::new(text).unwrap_or_else(|_| unreachable!("{text:?} is a name"))
}

/// Returns a draft with only a name.
pub fn draft(text: &str) -> Draft {
    Draft {
        name: name(text),
        labels: Labels::new(),
        annotations: BTreeMap::new(),
        if_revision: None,
    }
}

/// Returns the operator of the simulations.
pub fn operator() -> Caller {
    Caller::Operator(name("ann"))
}
