//! Gives pinned clusters the new passwords of a Compose project.
//!
//! The key of such a password ends with its digest, so a new password comes with a new version of the package. The spec of
//! a pin gets it as an override.

use crate::{
    Application, Deployment, DeploymentSpec, Name, ObjectKind, Override, Revision, State, Value,
    ValuePart, deployment::workload::applications, named_secrets,
};
use std::collections::{BTreeMap, BTreeSet};

/// The key of a Compose project's password without its digest. It is `None` for other secrets.
pub(crate) fn password_stem<'a>(secret: &Name, key: &'a str) -> Option<&'a str> {
    let is_of_project = secret.as_str().rsplit_once('-')?.0.ends_with("-compose");
    is_of_project.then(|| key.rsplit_once('-').map_or(key, |(stem, _)| stem))
}

/// A value in which the passwords of a Compose project have other keys. `rename` gets the stem of each.
pub(crate) fn with_password_keys(
    mut value: Value,
    rename: impl Fn(&str) -> Option<String>,
) -> Value {
    let replace = |secret: &Name, key: &mut String| {
        if let Some(next) = password_stem(secret, key).and_then(&rename) {
            *key = next;
        }
    };
    match &mut value {
        Value::SecretRef { name, key, .. } => replace(name, key),
        Value::Joined(parts) => {
            for part in parts {
                if let ValuePart::Secret { name, key } = part {
                    replace(name, key);
                }
            }
        }
        Value::Literal(_) | Value::DatabaseRef { .. } => {}
    }
    value
}

impl DeploymentSpec {
    /// The spec of a pin without the passwords that it has got later.
    pub fn without_later_passwords(&self) -> Self {
        let mut spec = self.clone();
        spec.overrides.retain(|_, changes| {
            let count = changes.env.len();
            changes.env.retain(|_, value| {
                !named_secrets([&*value]).any(|(name, key)| password_stem(name, key).is_some())
            });
            changes.env.len() == count || *changes != Override::default()
        });
        spec
    }
}

impl Deployment {
    /// The newest spec that has proved itself, and whose passwords are therefore safe to pass on.
    pub fn proven_spec(&self) -> &DeploymentSpec {
        let is_proven = self.rollout.as_ref().is_none_or(|rollout| {
            *rollout.has_run && !super::renewal::is_halted(self) && !self.has_approval_ahead()
        });
        let overtaken = self.rollout.as_ref().and_then(|rollout| *rollout.overtaken);
        match overtaken {
            _ if is_proven => &self.spec,
            Some(revision) => self.spec_at(revision).1,
            None => self.stable_spec(),
        }
    }
}

impl State {
    /// The secrets and keys that the applications of a spec get.
    fn secrets_in(&self, tenant: &Name, spec: &DeploymentSpec) -> Vec<(Name, String)> {
        let all = applications(self, tenant, spec);
        let secrets = named_secrets(all.iter().flat_map(|(_, workload)| workload.env.values()));
        secrets.map(|(name, key)| (name.clone(), key.to_owned())).collect()
    }

    /// The stems of the Compose passwords that two specs have with different values.
    pub fn changed_passwords(
        &self,
        tenant: &Name,
        specs: [&DeploymentSpec; 2],
    ) -> BTreeSet<String> {
        let [one, other] = specs.map(|spec| {
            let mut keys = BTreeMap::new();
            for (name, key) in self.secrets_in(tenant, spec) {
                if let Some(stem) = password_stem(&name, &key) {
                    keys.insert(stem.to_owned(), key.clone());
                }
            }
            keys
        });
        let mut stems = BTreeSet::new();
        for (stem, key) in one {
            if other.get(&stem).is_some_and(|present| *present != key) {
                stems.insert(stem);
            }
        }
        stems
    }

    /// The other secrets of a spec that have changed after a revision. A secret does not record which of its keys has.
    pub fn secrets_changed_after(
        &self,
        tenant: &Name,
        spec: &DeploymentSpec,
        revision: Revision,
    ) -> BTreeSet<Name> {
        let mut names = BTreeSet::new();
        for (name, key) in self.secrets_in(tenant, spec) {
            let row = self.objects.get(&(tenant.clone(), ObjectKind::Secret, name.clone()));
            if password_stem(&name, &key).is_none()
                && row.is_some_and(|row| row.meta.spec_revision > revision)
            {
                names.insert(name);
            }
        }
        names
    }

    /// Whether two specs have the same version and settings, except for the passwords of their Compose project.
    pub fn differ_only_in_passwords(&self, tenant: &Name, specs: [&DeploymentSpec; 2]) -> bool {
        let [Some(one), Some(other)] = specs.map(|spec| self.package_of(tenant, spec)) else {
            return false;
        };
        let without_digests = |application: &Application| {
            let mut plain = application.clone();
            for value in plain.env.values_mut() {
                *value = with_password_keys(value.clone(), |stem| Some(stem.to_owned()));
            }
            plain
        };
        let [mut first, second] = specs.map(DeploymentSpec::without_later_passwords);
        first.version.clone_from(&second.version);
        first.runs_like(&second)
            && one.applications != other.applications
            && one.catalog.profiles == other.catalog.profiles
            && one
                .applications
                .iter()
                .map(without_digests)
                .eq(other.applications.iter().map(without_digests))
    }

    /// The spec of a pin with the passwords of `newest`, if it lacks any.
    pub(crate) fn with_new_passwords(
        &self,
        tenant: &Name,
        pinned: &DeploymentSpec,
        newest: &DeploymentSpec,
    ) -> Option<DeploymentSpec> {
        let applications = self.package_of(tenant, newest)?.applications.iter();
        let keys = named_secrets(applications.flat_map(|application| application.env.values()));
        let present: BTreeMap<_, _> =
            keys.filter_map(|(name, key)| Some((password_stem(name, key)?, key))).collect();
        if present.is_empty() || newest.package != pinned.package {
            return None;
        }
        let mut spec = pinned.clone();
        for application in &self.package_of(tenant, pinned)?.applications {
            let changes = pinned.overrides.get(&application.name);
            for (variable, original) in &application.env {
                let value =
                    changes.and_then(|changes| changes.env.get(variable)).unwrap_or(original);
                let next = with_password_keys(value.clone(), |stem| {
                    present.get(stem).map(|key| (*key).to_owned())
                });
                if next != *value {
                    let changes = spec.overrides.entry(application.name.clone()).or_default();
                    changes.env.insert(variable.clone(), next);
                }
            }
        }
        (spec != *pinned).then_some(spec)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_compose_password_is_the_same_variable_under_another_key() {
        for (secret, is_same) in [("shop-compose-0a1b2c3d", true), ("shop-passwords", false)] {
            let [one, other] = ["db.PASSWORD-11aa", "db.PASSWORD-22bb"].map(|key| {
                let (name, key) = (Name::new(secret).unwrap(), key.to_owned());
                with_password_keys(Value::Joined(vec![ValuePart::Secret { name, key }]), |stem| {
                    Some(stem.to_owned())
                })
            });
            assert_eq!(one == other, is_same, "{secret}");
        }
    }
}
