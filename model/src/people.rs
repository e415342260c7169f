//! People and CI jobs of identity providers.
//!
//! A person has no row. A sign-in is a token that holds the claims of the person's ID token, and the role bindings are
//! compared with those claims at each call. A person is never a local operator, whatever the names are.

mod binding;
mod creator;
mod event;
mod provider;

pub(crate) use binding::BindingIndex;
pub use binding::{PeopleBinding, PeopleSelector};
pub use event::PeopleEvent;
pub use provider::{IdentityProvider, ProviderSpec};

use crate::{
    Added, Caller, Name, Role, RoleBinding, State, Timestamp, Token, TokenKind,
    limits::{CI_SIGN_IN_MAX_MS, SIGN_IN_MAX_MS},
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The claims of an ID token. Strings, numbers and booleans are text, and a list has several values.
pub type Claims = BTreeMap<String, BTreeSet<String>>;

/// A person or CI job, as an ID token describes it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Person {
    /// The identity provider.
    pub provider: Name,
    /// Its issuer at the time of the sign-in.
    pub issuer: String,
    /// The claim `sub`. With the issuer it identifies the person.
    pub subject: String,
    /// The name for lists and events. The person may be able to choose it, so it gives no rights.
    pub name: String,
    /// The claims that role bindings are compared with.
    pub claims: Claims,
}

impl Person {
    /// Whether both are the same person of the same provider.
    pub fn is_same(&self, other: &Self) -> bool {
        self.provider == other.provider
            && self.issuer == other.issuer
            && self.subject == other.subject
    }
}

/// The holder of a person's sign-in. Variants are appended only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PersonUse {
    /// A link, which is exchanged once for a browser's sign-in.
    Link,
    /// A browser.
    Browser,
    /// An approved login of the command line that has not fetched its certificate yet.
    Approval,
    /// The certificate of a command line.
    Cli,
    /// The certificate of a CI job.
    Ci,
}

impl PersonUse {
    /// The longest life of such a sign-in, in ms.
    pub fn life_max_ms(self) -> u64 {
        if self == Self::Ci { CI_SIGN_IN_MAX_MS } else { SIGN_IN_MAX_MS }
    }
}

/// The sign-in of a person.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PersonSignIn {
    /// The person.
    pub person: Person,
    /// Its holder.
    pub used_by: PersonUse,
    /// The sign-in that began it. Links and browsers end with their parent. A login of the command line outlasts
    /// the browser that approved it, so its parent is checked but not stored.
    pub parent: Option<Name>,
    /// The end of the whole sign-in, which links, logins and passes inherit. The log shortens it to that of the parent
    /// and to [`PersonUse::life_max_ms`].
    pub ends_at: Timestamp,
}

/// The person who created a token. The token may outlast all sign-ins of that person, but not the role.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TokenCreator {
    /// The identity provider.
    pub provider: Name,
    /// The claim `sub`.
    pub subject: String,
    /// The person's name at that time.
    pub name: String,
    /// The claims of the person's last sign-in; `None` if that was below feature level 18.
    pub claims: Added<1877, Option<Claims>>,
}

impl TokenCreator {
    /// The person as [`Caller::author`] names it.
    pub fn author(&self) -> String {
        author(&self.name, &self.provider)
    }
}

/// The name of a local operator has no brackets, so no person can look like one.
pub(crate) fn author(name: &str, provider: &Name) -> String {
    format!("{name} ({provider})")
}

impl Caller {
    /// The name of an operator, or that of a person with the provider: `ann@example.com (company)`. A source is
    /// `stores@4f2a9c1 (git)`.
    pub fn author(&self) -> Option<String> {
        match self {
            Self::Operator(name) => Some(name.to_string()),
            Self::Person { provider, name, .. } => Some(author(name, provider)),
            Self::Source { source, commit, .. } => {
                Some(format!("{} (git)", crate::source::with_commit(source, commit)))
            }
            Self::System | Self::Node(_) | Self::Agent { .. } => None,
        }
    }
}

impl TokenKind {
    /// The sign-in, if it is that of a person.
    pub fn as_person(&self) -> Option<&PersonSignIn> {
        if let Self::Person(sign_in) = self { Some(&**sign_in) } else { None }
    }

    /// Whether it is a sign-in, a link or a login, of a person or of a local operator.
    pub fn is_sign_in(&self) -> bool {
        matches!(self, Self::SignIn(_) | Self::Person(_))
    }

    /// The token with which it ends.
    pub fn parent(&self) -> Option<&Name> {
        match self {
            Self::SignIn(sign_in) => sign_in.parent.as_ref(),
            Self::Person(sign_in) => sign_in.parent.as_ref(),
            Self::Node | Self::Agent { .. } | Self::Operator { .. } | Self::Api { .. } => None,
        }
    }

    /// The local operator that its holder is or becomes.
    pub fn operator(&self) -> Option<&Name> {
        match self {
            Self::Operator { name } | Self::Api { name } => Some(name),
            Self::SignIn(sign_in) => Some(&sign_in.name),
            Self::Node | Self::Agent { .. } | Self::Person(_) => None,
        }
    }
}

/// Provider, subject and name of the person who holds or created a token.
fn person_of(token: &Token) -> Option<(&Name, &str, &str)> {
    if let Some(PersonSignIn { person, .. }) = token.kind.as_person() {
        return Some((&person.provider, person.subject.as_str(), person.name.as_str()));
    }
    let creator = token.created_by.0.as_deref()?;
    Some((&creator.provider, creator.subject.as_str(), creator.name.as_str()))
}

impl State {
    /// The sign-in with this id, while it is valid at `now`.
    pub fn person_sign_in(&self, id: &Name, now: Timestamp) -> Option<&PersonSignIn> {
        let valid = |id: &Name| self.tokens.get(id).filter(|token| token.expires_at > now);
        let sign_in = valid(id)?.kind.as_person()?;
        let provider = self.providers.get(&sign_in.person.provider)?;
        let has_parent = sign_in.parent.as_ref().is_none_or(|parent| valid(parent).is_some());
        (has_parent && provider.spec.issuer == sign_in.person.issuer).then_some(sign_in)
    }

    /// The caller of a sign-in that was valid at the last command.
    pub fn person_caller(&self, sign_in: &Name) -> Option<Caller> {
        let person = &self.person_sign_in(sign_in, self.globals.time)?.person;
        Some(Caller::Person {
            sign_in: sign_in.clone(),
            provider: person.provider.clone(),
            name: person.name.clone(),
        })
    }

    /// The role bindings of a sign-in that was valid at the last command.
    pub fn bindings_of_sign_in(&self, id: &Name) -> Vec<&RoleBinding> {
        match self.person_sign_in(id, self.globals.time) {
            Some(sign_in) => self.bindings_matching(&sign_in.person).collect(),
            None => Vec::new(),
        }
    }

    /// The role bindings of an operator or a person. Other callers have none.
    pub fn bindings_of_caller(&self, caller: &Caller) -> Vec<&RoleBinding> {
        match caller {
            Caller::Operator(name) => self.bindings_of(name).collect(),
            Caller::Person { sign_in, .. } => self.bindings_of_sign_in(sign_in),
            Caller::System | Caller::Node(_) | Caller::Agent { .. } | Caller::Source { .. } => {
                Vec::new()
            }
        }
    }

    /// The roles of an operator, a person or a source that hold in `tenant`, or in the whole cluster if it is `None`.
    pub fn roles_of_caller(&self, caller: &Caller, tenant: Option<&Name>) -> Vec<Role> {
        if let Caller::Source { tenant: own, source, .. } = caller {
            let found = self.git_source(own, source).filter(|_| tenant == Some(own));
            return found.map(|(_, spec)| spec.roles()).unwrap_or_default();
        }
        let bindings = self.bindings_of_caller(caller).into_iter();
        bindings.filter(|binding| binding.holds_in(tenant)).flat_map(RoleBinding::roles).collect()
    }

    /// The tokens that the people with this name or subject hold or have created, also under another name. Without
    /// `provider`, those of the local operator with this name count too.
    pub fn tokens_of_person(&self, text: &str, provider: Option<&Name>) -> Vec<&Token> {
        let all = || self.tokens.iter().map(|(_, token)| token);
        let mut meant: BTreeSet<(&Name, &str)> = BTreeSet::new();
        for (of, subject, name) in all().filter_map(person_of) {
            let is_named =
                subject == text || name.eq_ignore_ascii_case(text) || author(name, of) == text;
            if is_named && provider.is_none_or(|wanted| wanted == of) {
                meant.insert((of, subject));
            }
        }
        let mut found = Vec::new();
        for token in all() {
            let is_local = provider.is_none()
                && token.kind.operator().is_some_and(|name| name.as_str() == text);
            if is_local
                || person_of(token).is_some_and(|(of, subject, _)| meant.contains(&(of, subject)))
            {
                found.push(token);
            }
        }
        found
    }

    /// Removes all sign-ins, because a lost history may have revoked any of them.
    pub(crate) fn end_sign_ins(&mut self) {
        let before = self.tokens.clone();
        for (id, _) in before.iter().filter(|(_, token)| token.kind.is_sign_in()) {
            self.tokens.remove(id);
        }
    }
}

#[cfg(test)]
mod tests;
