//! Role bindings that select people by their claims.

use super::Person;
use crate::{
    BindingLimit, ExtraRoles, Name, Rejection, Role, RoleBinding, Scope, State,
    decide::check::{shown, too_many},
    limits::{BINDING_CLAIMS_MAX, PROVIDER_TEXT_MAX_BYTES},
    rejection::Code,
    state::{counted::OrdSet, hash::row_hash},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    ops::Bound::{Included, Unbounded},
    sync::Arc,
};

/// The claims that tie a CI job to an owner: two of GitHub and two of GitLab. Unlike a name, an id is never given to
/// another owner.
const OWNER_CLAIMS: [&str; 4] =
    ["repository_id", "repository_owner_id", "project_id", "namespace_id"];
/// Those of Azure Pipelines, Bitbucket and CircleCI, from level 16 on.
const LATER_OWNER_CLAIMS: [&str; 7] = [
    "rpo_id",
    "prj_id",
    "org_id",
    "repositoryUuid",
    "workspaceUuid",
    "oidc.circleci.com/project-id",
    "oidc.circleci.com/org-id",
];

/// Each binding of people under one of its claims: (provider, hash of the claim and its value, name, scope).
pub(crate) type BindingIndex = OrdSet<(Name, u128, Name, Scope)>;

/// The people who get the roles of a binding.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PeopleSelector {
    /// Their identity provider.
    pub provider: Name,
    /// The claims that they must all have. A claim that is a list must contain the value.
    pub claims: BTreeMap<String, String>,
}

/// The fields that a user sets in a binding of people.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PeopleBinding {
    /// The name of the binding, which gives nothing to an operator of that name.
    pub name: Name,
    /// Scope.
    pub scope: Scope,
    /// Role.
    pub role: Role,
    /// Further roles.
    pub more_roles: ExtraRoles,
    /// The people.
    pub people: PeopleSelector,
    /// The part of the tenant to which the roles are limited.
    pub limit: BindingLimit,
}

impl PeopleSelector {
    /// Whether it selects a person.
    pub fn matches(&self, person: &Person) -> bool {
        self.provider == person.provider
            && !self.claims.is_empty()
            && self.claims.iter().all(|(claim, value)| {
                person.claims.get(claim).is_some_and(|values| values.contains(value))
            })
    }

    /// The claim that ties it to a repository, a project or an owner at this feature level.
    pub(crate) fn owner_claim(&self, level: u32) -> Option<(&String, &String)> {
        let later = LATER_OWNER_CLAIMS.into_iter().filter(|_| level >= 16);
        OWNER_CLAIMS.into_iter().chain(later).find_map(|claim| self.claims.get_key_value(claim))
    }

    pub(crate) fn check(&self, is_for_ci: bool, level: u32) -> Result<(), Rejection> {
        if self.claims.is_empty() {
            let message = "without claims, every account at the provider would get the role";
            return Err(Code::Claims.reject(message).at("claims"));
        }
        if self.claims.len() > BINDING_CLAIMS_MAX {
            return Err(too_many("claims", self.claims.len(), BINDING_CLAIMS_MAX));
        }
        let fits = |text: &str| {
            (1..=PROVIDER_TEXT_MAX_BYTES).contains(&text.len())
                && !text.chars().any(char::is_control)
        };
        for (claim, value) in &self.claims {
            if !fits(claim) || !fits(value) {
                let message = format!(
                    "a claim and its value have 1 to {PROVIDER_TEXT_MAX_BYTES} bytes each, without control characters"
                );
                return Err(Code::Claims.reject(message).at(format!("claims[{}]", shown(claim))));
            }
        }
        if is_for_ci && self.owner_claim(level).is_none() {
            let message = "without the id of a repository, project or owner, jobs of strangers could get the role";
            let remedy = if level < 16 {
                crate::replay::v15::OWNER_CLAIM_REMEDY
            } else {
                "add repository_id for GitHub, project_id for GitLab, prj_id for Azure Pipelines, repositoryUuid for Bitbucket, or oidc.circleci.com/project-id for CircleCI; docs/sign-on.md has the ids of owners"
            };
            let rejection = Code::Claims.reject(message).at("claims");
            return Err(Rejection { remedy: remedy.to_owned(), ..rejection });
        }
        Ok(())
    }
}

fn claim_hash(claim: &str, value: &str) -> u128 {
    row_hash(&claim, &value)
}

/// The entry of a binding in the index. Many bindings of CI share `ref`, so the id comes first.
fn index_entry(row: &RoleBinding) -> Option<(Name, u128, Name, Scope)> {
    let people = row.selector()?;
    let (claim, value) = people.owner_claim(16).or_else(|| people.claims.first_key_value())?;
    let hash = claim_hash(claim, value);
    Some((people.provider.clone(), hash, row.meta.name.clone(), row.scope.clone()))
}

impl State {
    /// The bindings that select a person. The cost depends on the person's claims, not on the number of bindings.
    pub fn bindings_matching<'a>(
        &'a self,
        person: &'a Person,
    ) -> impl Iterator<Item = &'a RoleBinding> {
        let mut found: Vec<&'a RoleBinding> = Vec::new();
        for (claim, values) in &person.claims {
            for value in values {
                let hash = claim_hash(claim, value);
                let start = (person.provider.clone(), hash, Name::first(), Scope::Cluster);
                let entries = self.index.people_bindings.range((Included(start), Unbounded));
                for (provider, own, name, scope) in entries {
                    if *provider != person.provider || *own != hash {
                        break;
                    }
                    found.extend(self.bindings.get(&(name.clone(), scope.clone())));
                }
            }
        }
        found.retain(|row| row.selector().is_some_and(|people| people.matches(person)));
        found.into_iter()
    }

    /// The bindings of the people of a provider, in key order.
    pub fn bindings_of_provider(&self, provider: &Name) -> Vec<&RoleBinding> {
        let all = self.bindings.iter().map(|(_, row)| row);
        all.filter(|row| row.selector().is_some_and(|people| people.provider == *provider))
            .collect()
    }

    /// Writes or removes a role binding.
    pub(crate) fn put_binding(&mut self, key: (Name, Scope), row: Option<Arc<RoleBinding>>) {
        if let Some(entry) = self.bindings.get(&key).and_then(index_entry) {
            self.index.people_bindings.remove(&entry);
        }
        if let Some(entry) = row.as_deref().and_then(index_entry) {
            self.index.people_bindings.insert(entry);
        }
        match row {
            Some(row) => self.bindings.put_arc(key, row),
            None => {
                self.bindings.remove(&key);
            }
        }
    }
}
