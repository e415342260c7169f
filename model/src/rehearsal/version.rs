//! Chooses the jobs that a host rehearses, and gives them the values that they would get live.

use super::{RehearsedJob, RehearsedMigration, RehearsedVersion};
use crate::{
    BackupKey, DatabaseServer, Deployment, DriverKind, Grant, JobKey, Migration, Name, PortNumbers,
    ReplicaMode, Revision, ScheduledState, Slot, StartCondition, State, Workload, bound_hosts,
    deployment::workload::copies,
    job::resolve::resolved,
    task::{database::named_databases, desired::migration_workload, gate::migration_key},
};
use std::{collections::BTreeMap, sync::Arc};

/// The first number for automatic ports that no live job has. It is above those of outgoing connections.
const FIRST_SPARE_PORT: u16 = 61_000;

/// Applications with their workloads.
type Stack = [(Name, Arc<Workload>)];

impl Workload {
    /// The reason why it could reach the host or the site from a rehearsal.
    pub fn rehearsal_obstacle(&self) -> Option<&'static str> {
        let network = self.process.network.as_ref();
        if self.driver != DriverKind::Container {
            return Some("it is no container");
        }
        if network.is_none_or(|network| *network.host) {
            return Some("it uses the host's network");
        }
        if !self.process.devices.is_empty() {
            return Some("it uses a device");
        }
        self.process.grants().into_iter().find_map(|grant| match grant {
            Grant::Group(_) => None,
            Grant::HostPath(_) => Some("it mounts a path of the host"),
            _ => Some("it has privileges"),
        })
    }
}

fn databases(workload: &Workload) -> impl Iterator<Item = &Name> {
    let of_migrations = workload.process.migrations.iter().flat_map(|step| step.env.values());
    named_databases(workload.env.values().chain(of_migrations))
}

/// The applications that are left out, each with its reason, in one line.
pub(crate) fn reasons(left_out: &BTreeMap<Name, String>) -> String {
    let all = left_out.iter().take(5).map(|(name, reason)| format!("{name}: {reason}"));
    match Vec::from_iter(all).join("; ").as_str() {
        "" => "the deployment has no job there".to_owned(),
        all => format!("no application qualifies ({all})"),
    }
}

impl State {
    /// The application of a deployment that serves a database on a cluster, or by its spec.
    fn server_in(
        &self,
        (tenant, own, cluster): (&Name, &Name, Option<&Name>),
        database: &Name,
    ) -> Option<&Name> {
        let server = match cluster {
            Some(cluster) => {
                self.provision(tenant, cluster, database)
                    .filter(|setup| setup.ready.is_some() && !setup.drops)?;
                self.present_server((tenant, cluster, database))?
            }
            None => &self.database(tenant, database)?.server,
        };
        let DatabaseServer::Application { deployment, application, .. } = server else {
            return None;
        };
        (deployment == own).then_some(application)
    }

    /// The applications that cannot be rehearsed, on one cluster or on any.
    fn left_out_of_rehearsals(
        &self,
        at: (&Name, &Name, Option<&Name>),
        stack: &Stack,
    ) -> BTreeMap<Name, String> {
        let reason = |workload: &Workload, left_out: &BTreeMap<Name, String>| {
            if let Some(obstacle) = workload.rehearsal_obstacle() {
                return Some(obstacle.to_owned());
            }
            let process = &workload.process;
            let is_beside = |server: &Name| {
                let mut all = stack.iter().filter(|_| process.group.is_some());
                all.any(|(name, other)| name == server && other.process.group == process.group)
            };
            let is_outside = |name: &&Name| !self.server_in(at, name).is_some_and(is_beside);
            if let Some(name) = databases(workload).find(is_outside) {
                return Some(format!("its database {name} is outside its group, or not ready"));
            }
            let servers = databases(workload).filter_map(|name| self.server_in(at, name));
            let needs = process.depends_on.keys().chain(process.after.iter());
            let mut needs = needs.chain(process.sidecar_of.iter()).chain(servers);
            needs.find(|name| left_out.contains_key(*name)).map(|name| format!("it needs {name}"))
        };
        let mut left_out = BTreeMap::new();
        while let Some((name, text)) = (stack.iter())
            .filter(|(name, _)| !left_out.contains_key(name))
            .find_map(|(name, workload)| Some((name.clone(), reason(workload, &left_out)?)))
        {
            left_out.insert(name, text);
        }
        left_out
    }

    /// The applications of a deployment's newest spec that no cluster rehearses, each with the reason.
    pub fn never_rehearsed(&self, tenant: &Name, row: &Deployment) -> BTreeMap<Name, String> {
        let all = self.workloads_of(tenant, &row.meta.name, row.workload_revision);
        let stack = Vec::from_iter(all.map(|(at, workload)| (at.3.clone(), workload.clone())));
        self.left_out_of_rehearsals((tenant, &row.meta.name, None), &stack)
    }

    /// The jobs of an application on a host. One that has no host yet goes to its data, or else to the other jobs.
    fn keys_to_rehearse(
        &self,
        (key, row): (&BackupKey, &Deployment),
        (application, workload): (&Name, &Workload),
    ) -> Vec<JobKey> {
        let BackupKey { tenant, deployment, cluster, host } = key;
        let placed = || {
            let all = self.jobs_of_deployment_cluster(tenant, deployment, cluster);
            all.filter_map(|(key, job)| Some((key, job, job.last_host()?)))
        };
        if placed().any(|(job, ..)| job.application == *application) {
            let number = copies(self, (tenant, row), (cluster, application), workload);
            let is_wanted = |job: &JobKey| match job.slot {
                Slot::Partition(n) => u64::from(n) < number,
                _ => true,
            };
            let own =
                placed().filter(|(job, _, on)| *on == host && job.application == *application);
            return own.map(|(job, ..)| job.clone()).filter(is_wanted).collect();
        }
        let is_everywhere = workload.serving.copies == ReplicaMode::EveryHost;
        let first = JobKey {
            tenant: tenant.clone(),
            deployment: deployment.clone(),
            cluster: cluster.clone(),
            application: application.clone(),
            slot: if is_everywhere { Slot::Host(host.clone()) } else { Slot::Partition(0) },
        };
        let group = &workload.process.group;
        let mate =
            placed().find(|(_, job, _)| group.is_some() && job.workload.process.group == *group);
        let stored = self.volumes_in(tenant, deployment, cluster).map(|(volume, _)| &volume.host);
        let bound = bound_hosts(self, &first, workload);
        let mut homes = (mate.map(|(.., on)| on).into_iter().chain(&bound))
            .chain(placed().map(|(.., on)| on).chain(stored))
            .filter(|on| self.cluster_of(tenant, on) == Some(cluster));
        Vec::from_iter((homes.next() == Some(host)).then_some(first))
    }

    /// The jobs of a workload revision that a host rehearses, with plain workloads, and the applications there that it
    /// leaves out.
    pub(super) fn jobs_to_rehearse(
        &self,
        (key, row): (&BackupKey, &Deployment),
        revision: Revision,
    ) -> RehearsedVersion {
        let at = (key.tenant.clone(), key.deployment.clone(), key.cluster.clone());
        let stack = self.workloads_on(&at, row, revision);
        let mut left_out = self.left_out_of_rehearsals((&at.0, &at.1, Some(&at.2)), &stack);
        let mut jobs = Vec::new();
        for (application, workload) in &stack {
            let keys = self.keys_to_rehearse((key, row), (application, workload));
            if keys.is_empty() {
                left_out.remove(application);
            } else if !left_out.contains_key(application) {
                let job =
                    |key| RehearsedJob { key, workload: workload.clone(), migrations: vec![] };
                jobs.extend(keys.into_iter().map(job));
            }
        }
        RehearsedVersion { version: row.spec_at(revision).1.version.clone(), jobs, left_out }
    }

    /// Gives those jobs their open migrations, and the values of their cluster and host.
    pub(super) fn with_live_values(
        &self,
        host: &Name,
        mut version: RehearsedVersion,
    ) -> RehearsedVersion {
        let here = Vec::from_iter(version.jobs.iter().map(|job| job.key.application.clone()));
        let mut spare = FIRST_SPARE_PORT..u16::MAX;
        for (position, job) in version.jobs.iter_mut().enumerate() {
            let (key, mut plain) = (&job.key, Workload::clone(&job.workload));
            let at = (&key.tenant, &key.deployment, Some(&key.cluster));
            // Live jobs wait for the setup of their database instead.
            for server in databases(&job.workload).filter_map(|name| self.server_in(at, name)) {
                plain.process.depends_on.entry(server.clone()).or_insert(StartCondition::Healthy);
            }
            plain
                .process
                .depends_on
                .retain(|name, _| *name != key.application && here.contains(name));
            let is_open = |migration: &&Migration| {
                let target = migration_key(key, &plain, migration);
                !here[..position].contains(&key.application)
                    && !self.tasks.get(&target).is_some_and(|row| row.succeeded)
                    && self.higher_migration(&target, &plain).is_none()
            };
            let migration = |step: &Migration| RehearsedMigration {
                name: step.name.clone(),
                workload: self.as_ordered((key, host), migration_workload(&plain, step), None),
                timeout_ms: step.rules.timeout_ms,
            };
            job.migrations =
                plain.process.migrations.iter().filter(is_open).map(migration).collect();
            let live = self.jobs.get(key).and_then(|row| row.placements.last());
            let live = live.and_then(|copy| copy.scheduled.ports.as_deref());
            let ports = plain.serving.ports.iter().filter_map(|(name, fixed)| {
                let number = fixed.or_else(|| live?.get(name).copied()).or_else(|| spare.next())?;
                Some((name.clone(), number))
            });
            let ports = Some(Arc::new(BTreeMap::from_iter(ports)));
            job.workload = self.as_ordered((key, host), plain, ports);
        }
        version
    }

    fn as_ordered(
        &self,
        (key, host): (&JobKey, &Name),
        mut workload: Workload,
        ports: PortNumbers,
    ) -> Arc<Workload> {
        workload.process.container.pack_for_host();
        let workload =
            self.with_databases((&key.tenant, &key.deployment, &key.cluster), Arc::new(workload));
        let (revision, ending) = Default::default();
        // An active order would lose its dependencies on the applications that an update adds.
        let order =
            ScheduledState { active: false, workload, revision, ports: ports.into(), ending };
        resolved(self, key, (host, self.kept_for_job(key)), &order).workload
    }

    /// The reason why a rehearsal would say nothing about the newest spec: all that it changes on the host is left out.
    /// `live` has what runs there, because on the fork of a plan the cluster may have the new revision already.
    pub fn unrehearsed_change(&self, live: &Self, key: &BackupKey) -> Option<String> {
        let at = (key.tenant.clone(), key.deployment.clone(), key.cluster.clone());
        let (row, old) = (self.deployment(&at.0, &at.1)?, live.deployment(&at.0, &at.1)?);
        let runs = old.revision_on(live.target(&at.0, old, &at.2)?);
        let next = self.jobs_to_rehearse((key, row), row.workload_revision);
        let is_same = |a: &Workload, b: &Workload| {
            a.runs_like(b) && a.process.migrations == b.process.migrations
        };
        let before = BTreeMap::from_iter(live.workloads_on(&at, old, runs));
        let after = self.workloads_on(&at, row, row.workload_revision);
        let changed = Vec::from_iter(after.iter().filter_map(|(name, new)| {
            let why = next.left_out.get(name)?;
            let is_kept = before.get(name).is_some_and(|was| is_same(was, new));
            (!is_kept).then(|| format!("{name}, which is left out: {why}"))
        }));
        if changed.is_empty() {
            return None;
        }
        let mut earlier = live.jobs_to_rehearse((key, old), runs);
        earlier.jobs.retain(|job| !next.left_out.contains_key(&job.key.application));
        let earlier = live.with_live_values(&key.host, earlier).jobs;
        let next = self.with_live_values(&key.host, next).jobs;
        let is_kept = |(was, new): (&RehearsedJob, &RehearsedJob)| {
            was.key == new.key && is_same(&was.workload, &new.workload) && new.migrations.is_empty()
        };
        (earlier.len() == next.len() && earlier.iter().zip(&next).all(is_kept))
            .then(|| format!("it changes only {}", changed.join("; and ")))
    }

    /// The newest spec of a deployment, as a host would rehearse it.
    pub fn rehearsed_version(&self, key: &BackupKey) -> RehearsedVersion {
        let row = self.deployment(&key.tenant, &key.deployment);
        let plain = row.map(|row| self.jobs_to_rehearse((key, row), row.workload_revision));
        self.with_live_values(&key.host, plain.unwrap_or_default())
    }
}
