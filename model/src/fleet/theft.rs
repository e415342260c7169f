//! The credentials that the machines of distrusted hosts knew, and whether they have changed since.

use crate::{
    Contact, Digest, Host, HostState, Job, JobKey, Name, State, Timestamp, Token, TokenKind, Uid,
    named_secrets,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The thefts of a tenant. They outlast hosts and clusters, whose names may be used again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Thefts {
    /// By host.
    pub hosts: BTreeMap<Name, Theft>,
    /// The number of backup repositories that each cluster has given up.
    pub retired_repositories: BTreeMap<Name, u32>,
}

/// The machine of a distrusted host.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Theft {
    /// The time at which the host was distrusted.
    pub since: Timestamp,
    /// The cluster that the host has left, and that its successor enters.
    pub cluster: Option<Name>,
    /// The credentials that it knew. It is empty once the risk is accepted.
    pub exposures: BTreeSet<Exposure>,
}

/// A credential that a machine knew. Variants are appended only.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields name the resources of each variant")]
pub enum Exposure {
    /// A value of a secret, with the digests of its present and previous values.
    Value { secret: Name, key: String, digests: Vec<Digest> },
    /// The login of a log sink or a backup repository. It has changed if any of its values has.
    Login { secret: Name, values: BTreeMap<String, Digest> },
    /// The password of a database role on a cluster, which follows from this key of a secret.
    Database { database: Name, cluster: Name, role: String, key: String, digest: Digest },
    /// A backup repository, whose master key stays the same with any password.
    Repository { cluster: Name, address: String },
    /// A join token.
    Token { id: Name, uid: Uid },
}

impl State {
    /// The thefts of a tenant.
    pub fn thefts(&self, tenant: &Name) -> Option<&Thefts> {
        self.tenants.get(tenant)?.thefts.as_deref()
    }

    /// The record of a host's distrusted machine.
    pub fn theft(&self, tenant: &Name, host: &Name) -> Option<&Theft> {
        self.thefts(tenant)?.hosts.get(host)
    }

    /// The credentials that the machine of a host knew, and that still work.
    pub fn open_exposures(&self, tenant: &Name, host: &Name, now: Timestamp) -> Vec<&Exposure> {
        let all = self.theft(tenant, host).into_iter().flat_map(|theft| &theft.exposures);
        all.filter(|exposure| self.is_exposed(tenant, exposure, now)).collect()
    }

    /// The cluster that a host has left because it was distrusted.
    pub(crate) fn cluster_before_theft(&self, tenant: &Name, host: &Name) -> Option<&Name> {
        self.host(tenant, host).filter(|row| row.state == HostState::Untrusted)?;
        let cluster = self.theft(tenant, host)?.cluster.as_ref()?;
        self.cluster(tenant, cluster).filter(|row| row.meta.deletion.is_none()).map(|_| cluster)
    }

    /// A deployment on a cluster with data whose newest backup is in this repository.
    pub fn backed_up_only_in(&self, tenant: &Name, cluster: &Name, address: &str) -> Option<&Name> {
        self.deployments_on(tenant, cluster).find(|name| {
            let mut records = self.backups_of(tenant, Some(name), Some(cluster));
            self.backup_policy_of(tenant, name).is_some()
                && records.any(|(key, record)| {
                    record.newest.as_ref().is_some_and(|backup| backup.repository == address)
                        && (self.data_to_back_up(key).next().is_some()
                            || self.may_need_backups(key))
                })
        })
    }

    fn is_exposed(&self, tenant: &Name, exposure: &Exposure, now: Timestamp) -> bool {
        let digest_of = |name, key| Some(self.secret(tenant, name)?.values.get(key)?.digest);
        match exposure {
            Exposure::Value { secret, key, digests } => {
                digest_of(secret, key).is_some_and(|digest| digests.contains(&digest))
            }
            Exposure::Login { secret, values } => {
                values.iter().all(|(key, digest)| digest_of(secret, key) == Some(*digest))
            }
            Exposure::Database { database, cluster, role, digest, .. } => {
                // The server has the logins of the last setup that has succeeded.
                self.provision(tenant, cluster, database).is_some_and(|setup| {
                    let mut logins = setup.ready.as_ref().unwrap_or(&setup.asked).logins.iter();
                    logins.any(|(name, _, value)| name == role && value.digest == *digest)
                })
            }
            Exposure::Repository { cluster, address } => {
                self.backed_up_only_in(tenant, cluster, address).is_some()
            }
            Exposure::Token { id, uid } => self.tokens.get(id).is_some_and(|token| {
                token.meta.uid == *uid && token.uses_left > 0 && token.expires_at > now
            }),
        }
    }

    /// The credentials that the machine of a host may have. Where the state cannot tell, it names more.
    pub(crate) fn exposures_of(
        &self,
        tenant: &Name,
        row: &Host,
        cluster: Option<&Name>,
    ) -> BTreeSet<Exposure> {
        let host = &row.meta.name;
        let mut found: BTreeSet<_> = self.tokens_known_to(tenant, row).collect();
        if row.contact == Contact::Never {
            return found;
        }
        let jobs = self.jobs_known_to(tenant, row, cluster);
        for (key, job) in &jobs {
            for (secret, name) in self.values_of_job(key, job, host) {
                found.extend(self.exposed_value((tenant, &key.cluster), secret, name));
            }
        }
        for task in self.task_orders(tenant, host) {
            for (secret, key) in named_secrets(task.workload.env.values()) {
                let place = (tenant, &task.job.cluster);
                found.extend(self.exposed_value(place, secret.clone(), key.to_owned()));
            }
        }
        for job in self.rehearsal_orders(tenant, host).iter().flat_map(|order| &order.subject.jobs)
        {
            let all = job.migrations.iter().map(|step| &step.workload).chain([&job.workload]);
            for (secret, key) in all.flat_map(|workload| named_secrets(workload.env.values())) {
                let place = (tenant, &job.key.cluster);
                found.extend(self.exposed_value(place, secret.clone(), key.to_owned()));
            }
        }
        for (_, sink) in self.log_sinks_of_host(tenant, host) {
            // Its login and each of its headers are credentials of their own.
            for key in self.login_keys_of(tenant, sink) {
                found.extend(self.exposed_login(tenant, sink.credentials.as_ref(), vec![key]));
            }
        }
        let Some(cluster) = cluster else { return found };
        let stored = self.volumes_on(tenant, host).map(|(key, _)| &key.deployment);
        for deployment in stored.chain(jobs.iter().map(|(key, _)| &key.deployment)) {
            let Some((_, policy)) = self.backup_policy_of(tenant, deployment) else { continue };
            let keys = self.backup_login_keys(tenant, policy, cluster).unwrap_or_default();
            found.extend(self.exposed_login(tenant, policy.login_of(cluster).as_ref(), keys));
            let address = self.repository_of(tenant, policy, cluster);
            found.insert(Exposure::Repository { cluster: cluster.clone(), address });
        }
        found
    }

    /// The jobs on a host, and those of its cluster that may have left it since its loss.
    fn jobs_known_to<'a>(
        &'a self,
        tenant: &'a Name,
        row: &'a Host,
        cluster: Option<&'a Name>,
    ) -> Vec<(&'a JobKey, &'a Job)> {
        let mut jobs: Vec<_> = self.jobs_on(tenant, &row.meta.name).collect();
        if let (Contact::Lost { since, .. }, Some(cluster)) = (row.contact, cluster) {
            let all = (self.deployments_on(tenant, cluster))
                .flat_map(|name| self.jobs_of_deployment_cluster(tenant, name, cluster));
            jobs.extend(all.filter(|(_, job)| {
                let has_run_since = |copy: &crate::Placement| {
                    copy.current.as_ref().is_some_and(|report| report.since < since)
                };
                !job.placements.iter().any(has_run_since)
            }));
        }
        jobs
    }

    /// The keys that a job names, also in the version that the host has reported last.
    fn values_of_job(&self, key: &JobKey, job: &Job, host: &Name) -> BTreeSet<(Name, String)> {
        let ordered = job.placements.iter().map(|copy| (copy, &copy.scheduled));
        let ordered = ordered.map(|(copy, order)| self.for_host(key, copy, order).workload);
        let workloads: Vec<_> = ordered.chain([job.workload.clone()]).collect();
        let named = workloads.iter().flat_map(|workload| named_secrets(workload.env.values()));
        let mut values: BTreeSet<_> =
            named.map(|(name, key)| (name.clone(), key.to_owned())).collect();
        let copy = job.placements.iter().find(|copy| copy.host == *host);
        if let Some(report) = copy.and_then(|copy| copy.current.as_ref())
            && report.spec_revision != job.workload.spec_revision
            && let Some(row) = self.deployment(&key.tenant, &key.deployment)
        {
            values.extend(self.secrets_at(&key.tenant, row, report.spec_revision));
        }
        values
    }

    fn exposed_value(
        &self,
        (tenant, cluster): (&Name, &Name),
        secret: Name,
        key: String,
    ) -> Option<Exposure> {
        if let Some((connection, field)) = self.database_secret(tenant, cluster, &key) {
            let database = Name::new(key.split_once('/')?.0).ok()?;
            let (role, key, value) = connection.login(field).clone();
            let (cluster, digest) = (cluster.clone(), value.digest);
            return Some(Exposure::Database { database, cluster, role, key, digest });
        }
        let present = self.secret(tenant, &secret)?.values.get(&key)?;
        let previous = self.previous_values(tenant, &secret).iter().filter(|old| old.key == key);
        let digests = previous.map(|old| old.value.digest).chain([present.digest]).collect();
        Some(Exposure::Value { secret, key, digests })
    }

    fn exposed_login(
        &self,
        tenant: &Name,
        secret: Option<&Name>,
        keys: Vec<String>,
    ) -> Option<Exposure> {
        const PUBLIC: [&str; 4] = ["ca.crt", "known_hosts", "AWS_DEFAULT_REGION", "username"];
        let stored = &self.secret(tenant, secret?)?.values;
        let private = keys.into_iter().filter(|key| !PUBLIC.contains(&key.as_str()));
        let values: BTreeMap<_, _> =
            private.filter_map(|key| Some((key.clone(), stored.get(&key)?.digest))).collect();
        (!values.is_empty()).then_some(Exposure::Login { secret: secret?.clone(), values })
    }

    /// The token with which a machine has joined. Without that record it is any that existed at its last contact.
    fn tokens_known_to(&self, tenant: &Name, row: &Host) -> impl Iterator<Item = Exposure> {
        let has_machine = row.contact != Contact::Never || row.awaits_approval();
        let may_know = move |token: &&Token| match (&token.kind, row.contact) {
            (_, Contact::Lost { since, .. }) if token.meta.created_at > since => false,
            (TokenKind::Agent { tenant: owner, rules }, _) => {
                has_machine && owner == tenant && rules.host.is_none()
            }
            _ => false,
        };
        let known: Vec<&Token> = match &*row.joined_with {
            Some(id) => self.tokens.get(id).into_iter().collect(),
            None => self.tokens.iter().map(|(_, token)| token).filter(may_know).collect(),
        };
        known
            .into_iter()
            .map(|token| Exposure::Token { id: token.meta.name.clone(), uid: token.meta.uid })
    }
}
