//! Sends the agent the secrets that its host's jobs, rehearsals, log sinks and backups name.

use super::{AgentGone, Session};
use crate::object_use::UsedObjects;
use api::v1::{self, control_message};
use model::{
    BackupOrder, BackupPolicy, DatabaseConnection, DatabaseField, Digest, Name, ObjectKind, Order,
    RehearsalOrder, Revision, SealedValue, State, TaskOrder, Workload, named_secrets,
};
use node_core::rows::HostKey;
use std::{collections::BTreeMap, sync::Arc};

/// A key of a secret, and for a previous value the revision that replaced it.
type Entry = (String, Option<Revision>);
/// The values of a secret that jobs name, and whether the agent keeps them in memory only.
pub(super) type Named = (BTreeMap<Entry, SecretSource>, bool);

/// The origin of a value.
pub(super) enum SecretSource {
    Stored(SealedValue),
    /// A password or URL of a database on a cluster.
    Database(Name, Box<DatabaseConnection>, DatabaseField),
    /// The password of a repository, which derives from its name and this value.
    Backup(String, SealedValue),
}

impl SecretSource {
    /// The digest of the stored value from which it derives.
    fn digest(&self) -> Digest {
        match self {
            Self::Stored(value) | Self::Backup(_, value) => value.digest,
            Self::Database(_, connection, field) => connection.login(*field).2.digest,
        }
    }
}

/// Digests of the values. They differ when a secret changed.
pub(super) type SecretDigests = (BTreeMap<Entry, Digest>, bool);

/// A workload that a host runs, with its cluster.
type OnCluster<'a> = (&'a Name, &'a Arc<Workload>);

/// The workloads of tasks and rehearsals.
pub(super) fn other_workloads<'a>(
    tasks: &'a [Arc<TaskOrder>],
    rehearsals: &'a [RehearsalOrder],
) -> Vec<OnCluster<'a>> {
    let mut all = Vec::from_iter(tasks.iter().map(|task| (&task.job.cluster, &task.workload)));
    for order in rehearsals {
        for job in order.subject.jobs.iter().chain(&order.earlier.jobs) {
            let migrations = job.migrations.iter().map(|migration| &migration.workload);
            all.extend(
                migrations.chain([&job.workload]).map(|workload| (&order.cluster, workload)),
            );
        }
    }
    all
}

/// The secrets that the orders name, as far as they exist.
pub(super) fn named_by(
    state: &State,
    (tenant, host): &HostKey,
    orders: &[Order],
    others: &[OnCluster<'_>],
) -> BTreeMap<Name, Named> {
    let jobs = orders
        .iter()
        .filter(|order| order.scheduled.active || order.rules.standby)
        .map(|order| (&order.key.cluster, &order.scheduled.workload));
    let active = jobs.chain(others.iter().copied());
    let mut found: BTreeMap<Name, Named> = BTreeMap::new();
    for (cluster, workload) in active {
        for (name, key) in named_secrets(workload.env.values()) {
            let Some(secret) = state.secret(tenant, name) else { continue };
            let (values, memory_only) = found.entry(name.clone()).or_default();
            *memory_only = secret.memory_only;
            if let Some((connection, field)) = state.database_secret(tenant, cluster, key) {
                values.insert(
                    (key.to_owned(), None),
                    SecretSource::Database(cluster.clone(), Box::new(connection), field),
                );
            }
            let current = secret.values.get(key);
            values.extend(
                current.map(|value| ((key.to_owned(), None), SecretSource::Stored(value.clone()))),
            );
            let previous =
                state.previous_values(tenant, name).iter().filter(|previous| previous.key == key);
            values.extend(previous.map(|previous| {
                (
                    (key.to_owned(), Some(previous.until)),
                    SecretSource::Stored(previous.value.clone()),
                )
            }));
        }
    }
    for (_, sink) in state.log_sinks_of_host(tenant, host) {
        let Some(name) = &sink.credentials else { continue };
        let Some(secret) = state.secret(tenant, name) else { continue };
        let (values, memory_only) = found.entry(name.clone()).or_default();
        *memory_only = secret.memory_only;
        values.extend(sink.keys_in(secret).into_iter().filter_map(|key| {
            let value = SecretSource::Stored(secret.values.get(&key)?.clone());
            Some(((key, None), value))
        }));
    }
    // It would open the backups of all clusters.
    for (_, policy) in state.backup_policies(tenant) {
        if let Some((values, _)) = found.get_mut(&policy.password) {
            values.retain(|(key, _), _| key != BackupPolicy::PASSWORD_KEY);
        }
    }
    found.retain(|_, (values, _)| !values.is_empty());
    found
}

/// Adds the logins of backups, and the cluster's own password in place of the policy's.
pub(super) fn add_of_backups(
    state: &State,
    tenant: &Name,
    backups: &[BackupOrder],
    found: &mut BTreeMap<Name, Named>,
) {
    let mut add =
        |name: &Name, stored: &str, key: String, source: &dyn Fn(SealedValue) -> SecretSource| {
            let Some(secret) = state.secret(tenant, name) else { return };
            let Some(value) = secret.values.get(stored) else { return };
            let (values, memory_only) = found.entry(name.clone()).or_default();
            *memory_only = secret.memory_only;
            values.insert((key, None), source(value.clone()));
        };
    for order in backups {
        for one in order.for_each_repository() {
            let derived = |value| SecretSource::Backup(one.password_salt(), value);
            add(&order.password, BackupPolicy::PASSWORD_KEY, one.password_key(), &derived);
        }
        let Some(name) = &order.credentials else { continue };
        order.login_keys.iter().for_each(|key| add(name, key, key.clone(), &SecretSource::Stored));
    }
}

/// The secrets, log sinks and backup policies whose changes concern a host.
pub(super) fn used_by(
    state: &State,
    (tenant, host): &HostKey,
    (orders, others): (&[Order], &[OnCluster<'_>]),
    backups: &[BackupOrder],
) -> UsedObjects {
    let mut used = Vec::new();
    let jobs = orders.iter().map(|order| &order.scheduled.workload);
    for workload in jobs.chain(others.iter().map(|(_, workload)| *workload)) {
        for (name, key) in named_secrets(workload.env.values()) {
            // Such a key names the login of a database, which may follow from other secrets.
            if key.contains('/') {
                return None;
            }
            used.push((ObjectKind::Secret, name.clone()));
        }
    }
    for (meta, sink) in state.log_sinks_of_host(tenant, host) {
        used.push((ObjectKind::LogSink, meta.name.clone()));
        used.extend(sink.credentials.clone().map(|name| (ObjectKind::Secret, name)));
    }
    for order in backups.iter().filter(|order| order.has_repository()) {
        let policy = state.backup_policy_of(tenant, &order.deployment);
        used.extend(policy.map(|(meta, _)| (ObjectKind::BackupPolicy, meta.name.clone())));
        let secrets = order.credentials.iter().chain([&order.password]);
        used.extend(secrets.map(|name| (ObjectKind::Secret, name.clone())));
    }
    used.sort();
    used.dedup();
    Some(used)
}

impl Session {
    /// Sends the secrets that changed since they were last sent.
    pub(super) async fn send_secrets(
        &mut self,
        secrets: BTreeMap<Name, Named>,
    ) -> Result<(), AgentGone> {
        let mark = |(values, memory_only): &Named| {
            let digests = values.iter().map(|(key, value)| (key.clone(), value.digest()));
            (digests.collect(), *memory_only)
        };
        let now: BTreeMap<Name, SecretDigests> =
            secrets.iter().map(|(name, secret)| (name.clone(), mark(secret))).collect();
        let before = std::mem::replace(&mut self.secrets_sent, now);
        for (name, named) in secrets {
            if before.get(&name) == Some(&mark(&named)) {
                continue;
            }
            let (mut values, mut previous) = (BTreeMap::new(), Vec::new());
            for ((key, until), value) in named.0 {
                let (context, tenant) = (self.sessions.context(), &self.host.0);
                let plain = match &value {
                    SecretSource::Stored(value) => context.open((tenant, &name, &key), value),
                    SecretSource::Backup(salt, value) => {
                        context.backup_password(tenant, &name, salt, value)
                    }
                    SecretSource::Database(cluster, connection, field) => {
                        context.database_value(tenant, cluster, connection, *field)
                    }
                };
                match plain {
                    Some(plain) => {
                        let value = plain.expose().clone().into();
                        match until {
                            Some(Revision(until)) => {
                                previous.push(v1::PreviousSecretValue { key, until, value })
                            }
                            None => drop(values.insert(key, value)),
                        }
                    }
                    None => tracing::error!(
                        tenant = %self.host.0,
                        secret = %name,
                        key,
                        remedy = "set it again",
                        "this control plane's authority cannot decrypt a secret"
                    ),
                }
            }
            let secret =
                v1::HostSecret { name: name.to_string(), values, memory_only: named.1, previous };
            // One in each message: a secret may be large.
            let secrets = v1::HostSecrets { secrets: vec![secret] };
            self.send(control_message::Message::Secrets(secrets)).await?;
        }
        Ok(())
    }
}
