//! Secrets: values that only the hosts of their jobs read. The log and the state have them encrypted.

use crate::{
    Deployment, Digest, Key, Name, ObjectKind, ObjectSpec, Rejection, Revision, State, Task,
    TaskOwner, Value, ValuePart,
    decide::check,
    limits::{SECRET_KEYS_MAX, SECRET_MAX_BYTES},
    rejection::Code,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// An encrypted value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SealedValue {
    /// Number of the tenant's key that encrypts it.
    pub key: u32,
    /// A digest that only holders of the cluster's key can make. Equal ones mean equal values.
    pub digest: Digest,
    /// The encrypted value.
    pub sealed: Vec<u8>,
}

/// A value that a secret had. Jobs get it if their spec is older than the change.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PreviousValue {
    /// Its key.
    pub key: String,
    /// Revision of the change that replaced it.
    pub until: Revision,
    /// The value.
    pub value: SealedValue,
}

/// A secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Secret {
    /// The values by key.
    pub values: BTreeMap<String, SealedValue>,
    /// Whether agents keep it in memory only. After a reboot its jobs wait for control.
    pub memory_only: bool,
}

impl Secret {
    /// Checks number, keys and size of the values.
    pub fn check(&self) -> Result<(), Rejection> {
        let at = "spec.values";
        if self.values.is_empty() {
            return Err(Code::Empty.reject("a secret has at least one value").at(at));
        }
        if self.values.len() > SECRET_KEYS_MAX {
            return Err(check::too_many(at, self.values.len(), SECRET_KEYS_MAX));
        }
        if !self.values.keys().all(|key| check::label_word(key)) {
            // Without the key: it may be a mistyped `KEY=VALUE`.
            let message = "the key of a secret's value breaks the rules";
            return Err(Code::LabelSyntax.reject(message).at(at));
        }
        let bytes = self.values.iter().map(|(key, value)| key.len() + value.sealed.len()).sum();
        if bytes > SECRET_MAX_BYTES {
            Err(check::too_large(at, bytes, SECRET_MAX_BYTES))
        } else {
            Ok(())
        }
    }

    /// Whether another secret has the same values, perhaps encrypted by another key.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        self.memory_only == other.memory_only
            && self.values.len() == other.values.len()
            && self.values.iter().all(|(key, value)| {
                other.values.get(key).is_some_and(|other| other.digest == value.digest)
            })
    }
}

/// The keys that an environment names, by secret. Names with placeholders are left out.
pub fn named_secrets<'a>(
    env: impl IntoIterator<Item = &'a Value>,
) -> impl Iterator<Item = (&'a Name, &'a str)> {
    env.into_iter().flat_map(|value| {
        let whole = match value {
            Value::SecretRef { name, key, .. } => Some((name, key.as_str())),
            Value::Literal(_) | Value::DatabaseRef { .. } | Value::Joined(_) => None,
        };
        whole.into_iter().chain(value.parts().iter().filter_map(|part| match part {
            ValuePart::Secret { name, key } => Some((name, key.as_str())),
            ValuePart::Text(_) | ValuePart::SiteSecret { .. } => None,
        }))
    })
}

/// The resources that use each secret, such as `deployments/shop`.
pub type SecretUsers = BTreeMap<Name, BTreeSet<String>>;

impl State {
    /// A secret.
    pub fn secret(&self, tenant: &Name, name: &Name) -> Option<&Secret> {
        let at = (tenant.clone(), ObjectKind::Secret, name.clone());
        match &self.objects.get(&at)?.spec {
            ObjectSpec::Secret(secret) => Some(secret),
            _ => None,
        }
    }

    /// The previous values of a secret, oldest first.
    pub fn previous_values(&self, tenant: &Name, name: &Name) -> &[PreviousValue] {
        let row = self.objects.get(&(tenant.clone(), ObjectKind::Secret, name.clone()));
        row.map_or(&[], |row| &row.previous)
    }

    /// The value that jobs of the spec of this revision get.
    pub fn secret_value(
        &self,
        tenant: &Name,
        (name, key): (&Name, &str),
        spec_revision: Revision,
    ) -> Option<&SealedValue> {
        let mut previous = self.previous_values(tenant, name).iter();
        let then = previous.find(|previous| previous.key == key && spec_revision < previous.until);
        then.map(|previous| &previous.value).or_else(|| self.secret(tenant, name)?.values.get(key))
    }

    /// The keys of secrets that the jobs of a deployment get.
    pub fn secrets_of(&self, tenant: &Name, row: &Deployment) -> BTreeSet<(Name, String)> {
        row.specs().flat_map(|(revision, ..)| self.secrets_at(tenant, row, revision)).collect()
    }

    /// The keys that its jobs get at a workload revision.
    pub(crate) fn secrets_at(
        &self,
        tenant: &Name,
        row: &Deployment,
        revision: Revision,
    ) -> BTreeSet<(Name, String)> {
        let env = self.variables_at(tenant, row, revision);
        let mut all: BTreeSet<_> =
            named_secrets(env).map(|(name, key)| (name.clone(), key.to_owned())).collect();
        if !self.is_before(18) {
            let spec = row.spec_at(revision).1;
            let of_package = self.package_of(tenant, spec).into_iter();
            let of_charts = of_package.flat_map(crate::Package::stand_ins).chain(spec.stand_ins());
            all.extend(of_charts.map(|(name, key)| (name, key.to_owned())));
        }
        all
    }

    /// Whether no job of a deployment gets a value at a workload revision. Like tasks, its migrations need no rollout.
    pub(crate) fn is_only_for_migrations(
        &self,
        (tenant, row): (&Name, &Deployment),
        revision: Revision,
        (secret, key): &(Name, String),
    ) -> bool {
        if self.is_before(16) {
            return false;
        }
        let is_meant = |named: &(&Name, &str)| *named == (secret, key.as_str());
        let workloads = self.workloads_of(tenant, &row.meta.name, revision);
        let migrations = workloads.flat_map(|(_, workload)| workload.process.migrations.iter());
        let uses =
            named_secrets(migrations.flat_map(|own| own.env.values())).filter(is_meant).count();
        uses > 0
            && uses
                == named_secrets(self.variables_at(tenant, row, revision)).filter(is_meant).count()
    }

    /// The values of all variables and parameters of a deployment at a workload revision.
    pub(crate) fn variables_at<'a>(
        &'a self,
        tenant: &Name,
        row: &'a Deployment,
        revision: Revision,
    ) -> Vec<&'a Value> {
        let workloads = self.workloads_of(tenant, &row.meta.name, revision);
        let spec = row.spec_at(revision).1;
        let profiles = self.package_of(tenant, spec).map(|package| spec.profiles(package));
        let of_profiles = profiles.into_iter().flatten().filter(|_| !spec.on_clusters.is_empty());
        let overrides = spec
            .on_clusters
            .iter()
            .map(|entry| &entry.overrides)
            .chain(of_profiles.map(|profile| &profile.overrides));
        let changes = overrides.flat_map(BTreeMap::values).map(|changes| &changes.env);
        let parameters =
            spec.on_clusters.iter().map(|entry| &*entry.parameters).chain([&*spec.parameters]);
        let own = workloads.flat_map(|(_, workload)| {
            workload
                .process
                .migrations
                .iter()
                .map(|migration| &migration.env)
                .chain([&workload.env])
        });
        own.chain(changes).chain(parameters).flat_map(BTreeMap::values).collect()
    }

    /// The tasks of a tenant that may still start, also in the earlier specs that freezes keep.
    pub(crate) fn open_tasks<'a>(
        &'a self,
        tenant: &'a Name,
    ) -> impl Iterator<Item = (TaskOwner, &'a Task)> {
        let open = self.task_owners(tenant).filter_map(|(owner, row)| match &row.spec {
            ObjectSpec::Task(task)
                if task.is_open() || !self.task_counts(tenant, &owner).is_finished() =>
            {
                Some((owner, task))
            }
            _ => None,
        });
        open.flat_map(move |(owner, task)| {
            let kept = self.frozen_targets(tenant, &owner).filter_map(|key| self.frozen_spec(key));
            let mut specs: Vec<&Task> = std::iter::once(task).chain(kept).collect();
            specs.dedup();
            specs.into_iter().map(move |task| (owner.clone(), task))
        })
    }

    /// The values that tasks and databases need: user, secret and key. The key is empty if it differs by cluster.
    pub(crate) fn secrets_of_tasks(&self, tenant: &Name) -> Vec<(TaskOwner, Name, String)> {
        let mut all = Vec::new();
        for (owner, task) in self.open_tasks(tenant) {
            all.extend(
                named_secrets(task.env.values())
                    .map(|(name, key)| (owner.clone(), name.clone(), key.to_owned())),
            );
        }
        for (owner, row) in self.task_owners(tenant) {
            let ObjectSpec::Database(database) = &row.spec else { continue };
            all.extend(
                database.secret(owner.name()).map(|name| (owner.clone(), name, String::new())),
            );
            all.push((owner, database.admin.secret.clone(), database.admin.key.clone()));
        }
        all
    }

    /// The users of a secret and perhaps of others, if the key is that of a secret.
    pub fn users_of_secrets_at(&self, key: &Key) -> SecretUsers {
        match key {
            Key::Object(tenant, ObjectKind::Secret, name) => self.users_with(tenant, Some(name)),
            _ => SecretUsers::new(),
        }
    }

    /// The users of a tenant's secrets.
    pub fn users_of_secrets(&self, tenant: &Name) -> SecretUsers {
        self.users_with(tenant, None)
    }

    /// `only`: the one secret for which the names with placeholders are filled.
    pub(crate) fn users_with(&self, tenant: &Name, only: Option<&Name>) -> SecretUsers {
        let mut users = SecretUsers::new();
        let deployments = self.deployments.range((tenant.clone(), Name::first())..);
        for ((_, name), row) in deployments.take_while(|((of, _), _)| of == tenant) {
            let of_sites = row
                .specs()
                .flat_map(|(revision, ..)| {
                    self.site_secrets_at((tenant, row), revision, (only, None))
                })
                .map(|(_, value)| value);
            for (secret, _) in self.secrets_of(tenant, row).into_iter().chain(of_sites) {
                users.entry(secret).or_default().insert(format!("deployments/{name}"));
            }
        }
        for (user, secret, _) in self.secrets_of_tasks(tenant) {
            users.entry(secret).or_default().insert(user.to_string());
        }
        for (name, notifier) in self.notifiers(tenant) {
            for (secret, _) in notifier.secrets() {
                users.entry(secret.clone()).or_default().insert(format!("notifiers/{name}"));
            }
        }
        for (meta, sink) in self.log_sinks(tenant) {
            if let Some(secret) = &sink.credentials {
                users.entry(secret.clone()).or_default().insert(format!("logsinks/{}", meta.name));
            }
        }
        for (meta, policy) in self.backup_policies(tenant) {
            let logins: Vec<Name> = match only {
                _ if !*policy.login_per_cluster => policy.credentials.iter().cloned().collect(),
                Some(secret) => (policy.cluster_of_login(secret).iter())
                    .filter_map(|cluster| self.cluster(tenant, cluster).map(|_| secret.clone()))
                    .collect(),
                None => (self.clusters_of(tenant))
                    .filter_map(|cluster| policy.login_of(&cluster.meta.name))
                    .collect(),
            };
            for secret in logins.iter().chain([&policy.password]) {
                let user = format!("backuppolicies/{}", meta.name);
                users.entry(secret.clone()).or_default().insert(user);
            }
        }
        for (meta, source) in self.git_sources_of(tenant) {
            for secret in source.credentials.iter().chain(&source.webhook_secret) {
                let user = format!("gitsources/{}", meta.name);
                users.entry(secret.clone()).or_default().insert(user);
            }
        }
        for (name, config) in self.host_configs(tenant) {
            for (secret, _) in config.content.secrets() {
                users.entry(secret).or_default().insert(format!("hostconfigs/{name}"));
            }
        }
        for (name, route) in self.routes(tenant) {
            if let Some(secret) = &route.tls_secret {
                users.entry(secret.clone()).or_default().insert(format!("routes/{name}"));
            }
        }
        for row in self.objects_of(tenant, ObjectKind::Registry) {
            if let ObjectSpec::Registry(registry) = &row.spec
                && let Some(secret) = &registry.credentials
            {
                users
                    .entry(secret.clone())
                    .or_default()
                    .insert(format!("registries/{}", row.meta.name));
            }
        }
        users
    }
}
