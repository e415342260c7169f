//! Events about identity providers and the bindings of their people.

use super::{PeopleBinding, ProviderSpec};
use crate::{Event, Name, Uid, WrittenMeta};
use serde::{Deserialize, Serialize};
use std::fmt;

/// An event about a provider or its people. Variants are appended only.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PeopleEvent {
    /// A provider was created or changed.
    ProviderApplied {
        /// Its envelope.
        written: WrittenMeta,
        /// Its fields.
        spec: ProviderSpec,
    },
    /// The client secret of a provider was set or dropped.
    SecretSet {
        /// The provider.
        name: Name,
        /// The encrypted secret.
        secret: Option<String>,
    },
    /// A provider is gone.
    ProviderRemoved {
        /// The provider.
        name: Name,
    },
    /// People got roles.
    Bound {
        /// The binding.
        binding: PeopleBinding,
        /// Its uid, if it is new.
        created: Option<Uid>,
    },
}

impl From<PeopleEvent> for Event {
    fn from(event: PeopleEvent) -> Self {
        Self::People(Box::new(event))
    }
}

impl fmt::Display for PeopleEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ProviderApplied { written, .. } => write!(f, "identity provider {written}"),
            Self::SecretSet { name, secret } => {
                let what = if secret.is_some() { "set" } else { "dropped" };
                write!(f, "secret of identity provider {name} {what}")
            }
            Self::ProviderRemoved { name } => write!(f, "identity provider {name} removed"),
            Self::Bound { binding, .. } => {
                let PeopleBinding { name, scope, role, more_roles, people, limit } = binding;
                write!(f, "people {name} of {} are {role:?}", people.provider)?;
                more_roles.iter().try_for_each(|role| write!(f, " and {role:?}"))?;
                write!(f, " {scope}")?;
                limit.iter().try_for_each(|limit| write!(f, " for {limit}"))
            }
        }
    }
}
