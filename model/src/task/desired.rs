//! Derives what a target should run from its owner; pure functions.

pub(crate) mod database;

use super::{
    Database, DatabaseSetup, Migration, Schedule, Task, TaskKey, TaskOwner, TaskPart, TaskRules,
    gate::migration_key, place::WaitReason,
};
use crate::{
    Added, Cluster, DriverKind, JobKey, Name, Object, ObjectSpec, OnDisconnect, Process,
    ReplicaMode, Revision, ServiceSpec, Slot, State, Targets, Uid, Value, Workload,
    expected_workload, job::hold::first_not_running,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// As a spec revision, it selects the newest value of each secret.
const NEWEST: Revision = Revision(u64::MAX);

const STOP_GRACE_MS: u64 = 10_000;

/// A target as its owner wants it.
pub(crate) struct DesiredTask {
    pub(crate) owner_uid: Uid,
    /// Revision of the spec that needs a migration.
    pub(crate) needed_by: Option<Revision>,
    /// The work, or why it has to wait.
    pub(crate) work: Result<TaskWork, WaitReason>,
    /// Whether it waits for another migration, whose own limits count.
    pub(crate) is_in_line: bool,
    /// Why the work may not start, although it is known.
    pub(crate) obstacle: Option<WaitReason>,
    /// Why a migration need not run.
    pub(crate) skip_reason: Option<String>,
}

/// The parts of an order that do not depend on its host.
pub(crate) struct TaskWork {
    pub(crate) job: JobKey,
    pub(crate) deployment: Option<Uid>,
    pub(crate) workload: Arc<Workload>,
    pub(crate) rules: TaskRules,
    pub(crate) schedule: Option<Schedule>,
    pub(crate) provision: Option<DatabaseSetup>,
    /// The host that it prefers.
    pub(crate) near: Option<Name>,
    pub(crate) servers: Vec<(String, u16)>,
    pub(crate) has_input: bool,
}

impl TaskWork {
    fn new(key: &TaskKey, data_of: &Name, workload: Arc<Workload>, rules: TaskRules) -> Self {
        let (tenant, cluster, application) =
            (key.tenant.clone(), key.cluster.clone(), key.owner.name().clone());
        let job = JobKey {
            tenant,
            deployment: data_of.clone(),
            cluster,
            application,
            slot: Slot::Run(0),
        };
        let (deployment, schedule, provision, near, servers, has_input) = Default::default();
        Self { job, deployment, workload, rules, schedule, provision, near, servers, has_input }
    }

    /// The schedule in the order of a host. As for windows, a host without a site or a zone has UTC.
    pub(crate) fn schedule_on(&self, state: &State, host: &Name) -> Option<Schedule> {
        let (mut schedule, tenant) = (self.schedule.clone()?, &self.job.tenant);
        if std::mem::take(&mut schedule.site_time.0) {
            let site = state.host(tenant, host).and_then(|row| row.site.as_ref());
            let site = site.and_then(|site| state.site(tenant, site));
            schedule.time_zone = site.map(|site| site.time_zone.clone()).unwrap_or_default();
        }
        Some(schedule)
    }
}

/// The clusters on which a task or database may have targets, in order: those that it names, or else all.
pub(crate) fn candidates<'a>(
    state: &'a State,
    tenant: &'a Name,
    row: &'a Object,
) -> impl Iterator<Item = &'a Cluster> {
    let named: Option<BTreeSet<&Name>> = match &row.spec {
        ObjectSpec::Task(task) if !task.hosts.is_empty() => {
            Some(task.hosts.iter().filter_map(|host| state.cluster_of(tenant, host)).collect())
        }
        ObjectSpec::Task(Task { targets: Some(Targets::Clusters(names)), .. })
        | ObjectSpec::Database(Database { targets: Targets::Clusters(names), .. }) => {
            Some(names.iter().collect())
        }
        _ => None,
    };
    let all = named.is_none().then(|| {
        let all = state.clusters.range((tenant.clone(), Name::first())..);
        all.take_while(move |((of, _), _)| of == tenant).map(|(_, cluster)| cluster)
    });
    let named = named.into_iter().flatten().filter_map(move |name| state.cluster(tenant, name));
    named.chain(all.into_iter().flatten())
}

/// Whether a task or database is meant for a cluster, or for some of its hosts.
fn is_meant_for(row: &Object, cluster: &Cluster) -> bool {
    let includes = |targets: &Targets| targets.includes(&cluster.meta.name, cluster);
    cluster.meta.deletion.is_none()
        && match &row.spec {
            ObjectSpec::Database(database) => includes(&database.targets),
            ObjectSpec::Task(task) => task.targets.as_ref().is_none_or(includes),
            _ => false,
        }
}

/// The spec of a task that has a target for each host.
fn per_host(row: &Object) -> Option<&Task> {
    match &row.spec {
        ObjectSpec::Task(task) if task.is_per_host() => Some(task),
        _ => None,
    }
}

/// The targets that a task or database has on a cluster now.
pub(crate) fn targets_on(
    tenant: &Name,
    owner: &TaskOwner,
    row: &Object,
    cluster: &Cluster,
) -> Vec<TaskKey> {
    if !is_meant_for(row, cluster) {
        return Vec::new();
    }
    let whole = TaskKey::first(tenant, owner, Some(&cluster.meta.name));
    let Some(task) = per_host(row) else { return vec![whole] };
    let members = cluster.spec.members.iter();
    let hosts = members.filter(|host| task.hosts.is_empty() || task.hosts.contains(*host));
    hosts.map(|host| TaskKey { part: TaskPart::Host(host.clone()), ..whole.clone() }).collect()
}

/// Whether [`targets_on`] has this part, without a look at the other hosts.
fn has_part(task: &Task, cluster: &Cluster, part: &TaskPart) -> bool {
    cluster.meta.deletion.is_none()
        && task.targets.as_ref().is_none_or(|own| own.includes(&cluster.meta.name, cluster))
        && task.has_part(part)
        && !matches!(part, TaskPart::Host(host) if !cluster.spec.members.contains(host))
}

/// The migrations that a deployment needs on a cluster, each with the first job of its application.
pub(crate) fn migrations_on(
    state: &State,
    tenant: &Name,
    deployment: &Name,
    cluster: &Name,
) -> Vec<(TaskKey, JobKey, Arc<Workload>, usize)> {
    let part =
        state.deployment_clusters.get(&(tenant.clone(), deployment.clone(), cluster.clone()));
    let Some((row, part)) = state.deployment(tenant, deployment).zip(part) else {
        return Vec::new();
    };
    let mut all = Vec::new();
    let workloads = state.workloads_of(tenant, deployment, row.revision_on(part));
    for ((.., application), _) in
        workloads.filter(|(_, workload)| !workload.process.migrations.is_empty())
    {
        let (tenant, deployment, cluster) = (tenant.clone(), deployment.clone(), cluster.clone());
        let job = JobKey {
            tenant,
            deployment,
            cluster,
            application: application.clone(),
            slot: Slot::Partition(0),
        };
        let Some(workload) = expected_workload(state, &job) else { continue };
        for (position, migration) in workload.process.migrations.iter().enumerate() {
            all.push((
                migration_key(&job, &workload, migration),
                job.clone(),
                workload.clone(),
                position,
            ));
        }
    }
    all
}

/// `None` if no owner wants the target.
pub(crate) fn wanted(state: &State, key: &TaskKey) -> Option<DesiredTask> {
    let Some(row) = state.task_owner(&key.tenant, &key.owner) else { return migration(state, key) };
    let cluster = state.cluster(&key.tenant, &key.cluster);
    let is_in = |spec: &Task| cluster.is_some_and(|cluster| has_part(spec, cluster, &key.part));
    let frozen = state.frozen_spec(key);
    let work = match &row.spec {
        // The targets of a one-time task stay when labels change.
        ObjectSpec::Task(spec) if spec.schedule.is_none() || is_in(frozen.unwrap_or(spec)) => {
            task(state, key, frozen.unwrap_or(spec))
        }
        ObjectSpec::Task(spec) if is_in(spec) => {
            Err(state.tasks.get(key)?.frozen.as_ref()?.text.clone().into())
        }
        ObjectSpec::Database(spec) => {
            let cluster = cluster.filter(|cluster| is_meant_for(row, cluster))?;
            let drops = row.control.dropping;
            database::SetupTarget { state, key, cluster, spec, drops }.newest_work()
        }
        _ => return None,
    };
    let obstacle = match &row.spec {
        ObjectSpec::Task(spec) => state.barred_image(key, frozen.unwrap_or(spec).image),
        _ => work.as_ref().ok().and_then(|work| database::rotation_obstacle(state, key, work)),
    };
    Some(DesiredTask {
        owner_uid: row.meta.uid,
        needed_by: None,
        work,
        is_in_line: false,
        obstacle: obstacle.map(WaitReason::from),
        skip_reason: None,
    })
}

fn plain_workload(
    driver: DriverKind,
    image: crate::Digest,
    env: BTreeMap<String, Value>,
) -> Workload {
    Workload {
        spec_revision: NEWEST,
        version: "0".to_owned(),
        driver,
        num_partitions: 1,
        image,
        limits: Default::default(),
        on_disconnect: OnDisconnect::KeepRunning,
        stop_grace_ms: STOP_GRACE_MS,
        env,
        zones: Vec::new(),
        serving: Added(ServiceSpec { copies: ReplicaMode::Stateless, ..ServiceSpec::default() }),
        process: Added::default(),
    }
}

fn task(state: &State, key: &TaskKey, task: &Task) -> Result<TaskWork, WaitReason> {
    let image =
        state.images.get(&(key.tenant.clone(), task.image)).ok_or("its image was deleted")?;
    let defaults = &image.application;
    let env = defaults.env.clone().into_iter().chain(task.env.clone()).collect();
    let mut workload = Workload {
        limits: task.limits.unwrap_or(defaults.limits),
        process: Added(Process::clone(&task.process)),
        ..plain_workload(defaults.driver, task.image, env)
    };
    workload.process.container.pack_for_host();
    let owner = state.task_owner(&key.tenant, &key.owner);
    let is_earlier =
        owner.is_some_and(|row| row.meta.uid.revision < *state.globals.unprivileged_since);
    workload.choose_user(state.is_before(18) || is_earlier);
    workload.choose_task_network(state.is_before(18) || is_earlier);
    let workload =
        state.with_databases((&key.tenant, key.owner.name(), &key.cluster), Arc::new(workload));
    let data_of = task.volumes_from.as_ref().unwrap_or(key.owner.name());
    let work = TaskWork {
        schedule: task.schedule.clone(),
        has_input: *task.has_input,
        ..TaskWork::new(key, data_of, workload, task.rules)
    };
    let missing = state.missing_input(&work.job, &work.workload).map(WaitReason::from);
    missing
        .or_else(|| missing_secret(state, &key.tenant, task).map(WaitReason::from))
        .map_or(Ok(work), Err)
}

/// The first value of a secret that a task needs and that is not set.
pub(crate) fn missing_secret(state: &State, tenant: &Name, task: &Task) -> Option<String> {
    let is_set = |(name, key): &(&Name, &str)| {
        state.secret(tenant, name).is_some_and(|secret| secret.values.contains_key(*key))
    };
    let (name, key) =
        crate::named_secrets(task.env.values()).find(|reference| !is_set(reference))?;
    Some(format!("secret {name} has no value {key}"))
}

fn migration(state: &State, key: &TaskKey) -> Option<DesiredTask> {
    let TaskOwner::Deployment(deployment) = &key.owner else { return None };
    let owner_uid = state.deployment(&key.tenant, deployment)?.meta.uid;
    let all = migrations_on(state, &key.tenant, deployment, &key.cluster);
    let (_, job, application, position) = all.into_iter().find(|(own, ..)| own == key)?;
    let (earlier, [own, ..]) = application.process.migrations.split_at(position) else {
        return None;
    };
    let workload = state.with_databases(
        (&key.tenant, deployment, &key.cluster),
        Arc::new(migration_workload(&application, own)),
    );
    // That of another version may still run after a rollback.
    let runs_beside =
        state.targets_of(&key.tenant, &key.owner, Some(&key.cluster)).any(|(other, row)| {
            other != key
                && row.order.as_ref().is_some_and(|order| order.job == job && order.claim != 0)
        });
    let in_line = state.open_migration(&job, &application, earlier).map(|hold| hold.to_string());
    let in_line =
        in_line.or_else(|| runs_beside.then(|| "another migration has to end first".to_owned()));
    // No agent orders tasks, so the migration waits here for all that its application waits for.
    let Process { after, depends_on, .. } = &*application.process;
    let first = first_not_running(state, &job, &application, after.iter().chain(depends_on.keys()))
        .or_else(|| state.missing_provider(&job, &application));
    let first = first.map(|first| format!("{first} has to run on the cluster first"));
    let is_in_line = in_line.is_some();
    let input = || state.missing_input(&job, &workload).map(WaitReason::from);
    let missing = in_line.or(first).map(WaitReason::from).or_else(input);
    let work = match missing.map_or_else(|| servers(state, &job).map_err(WaitReason::from), Err) {
        Err(reason) => Err(reason),
        Ok(servers) => Ok(TaskWork {
            job,
            servers,
            deployment: Some(owner_uid),
            ..TaskWork::new(key, deployment, workload, own.rules)
        }),
    };
    let (obstacle, skip_reason) =
        (state.revoked_version(key, &application), state.higher_migration(key, &application));
    Some(DesiredTask {
        owner_uid,
        needed_by: Some(application.spec_revision),
        work,
        is_in_line,
        obstacle: obstacle.map(WaitReason::from),
        skip_reason,
    })
}

/// The servers of the databases that the migrations of a job use, or the database that they wait for.
fn servers(state: &State, job: &JobKey) -> Result<Vec<(String, u16)>, String> {
    if state.is_before(15) {
        return Ok(Vec::new());
    }
    let (at, mut all) =
        ((job.tenant.clone(), job.deployment.clone(), job.cluster.clone()), Vec::new());
    for name in state.databases_of(&at, &job.application) {
        let Some(provision) = state.provision(&job.tenant, &job.cluster, name) else { continue };
        if *provision.outdated {
            return Err(format!("database {name} has to be set up again first"));
        }
        // The passwords that it would get may be replaced before it logs in.
        let key =
            TaskKey::first(&job.tenant, &TaskOwner::Database(name.clone()), Some(&job.cluster));
        if state.tasks.get(&key).is_some_and(|row| row.order.is_some() && !row.state.is_final()) {
            return Err(format!("the setup of database {name} has to end first"));
        }
        if state.holds_migrations(&key, job) {
            return Err(format!("database {name} has to get its new settings first"));
        }
        all.extend(provision.ready.iter().map(|server| (server.host.clone(), server.port)));
    }
    Ok(all)
}

/// The application's workload with another program, and without ports and probes.
pub(crate) fn migration_workload(application: &Workload, migration: &Migration) -> Workload {
    let mut workload = application.clone();
    let process = &mut workload.process.0;
    // Only containers have these, and an executable's migration keeps its user.
    if migration.image.is_some() && application.driver != DriverKind::Exec {
        (process.command, process.user, process.working_dir, process.stop_signal) =
            Default::default();
    }
    if !migration.command.is_empty() {
        process.command.clone_from(&migration.command);
    }
    process.args.clone_from(&migration.args);
    process.migrations.clear();
    process.stop_after_ms.0 = 0;
    (process.depends_on, process.restart) = Default::default();
    // The version that runs beside it has these.
    process.address.clear();
    if let Some(network) = &mut *process.network {
        (network.aliases, network.addresses, network.publish) = Default::default();
    }
    // Process 1 ignores the signal of a timeout.
    process.container.without_init = false;
    // A prompt or a pager would wait until the timeout.
    (process.container.tty, process.container.stdin_open) = Default::default();
    process.container.pack_for_host();
    workload.image = migration.image.unwrap_or(application.image);
    workload.env.extend(migration.env.clone());
    workload.serving.0 =
        ServiceSpec { copies: application.serving.copies, ..ServiceSpec::default() };
    workload.on_disconnect = OnDisconnect::KeepRunning;
    workload
}
