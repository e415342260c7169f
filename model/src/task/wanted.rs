//! Derives what a target should run from its owner; pure functions.

use super::{
    Connection, Database, DatabaseField, DatabaseServer, Migration, OWN_PROGRAM, PASSWORD_SEED,
    Provision, Schedule, Task, TaskKey, TaskOwner, TaskPart, TaskRules, gate::migration_key,
};
use crate::{
    Added, Cluster, Copies, DriverKind, JobKey, Name, Object, ObjectSpec, OnDisconnect, Phase,
    Process, Revision, Serving, Slot, State, Uid, Value, Workload, expected_workload, filled,
    retry::stable_hash, waits_for,
};
use std::{collections::BTreeMap, sync::Arc};

/// As a spec revision, it selects the newest value of each secret.
const NEWEST: Revision = Revision(u64::MAX);

const STOP_GRACE_MS: u64 = 10_000;

const DATABASE_RULES: TaskRules = TaskRules { timeout_ms: 300_000, retries: 0, idempotent: true };

/// A target as its owner wants it.
pub(crate) struct Wanted {
    pub(crate) of: Uid,
    /// Revision of the spec that needs a migration.
    pub(crate) needed_by: Option<Revision>,
    /// The work, or why it has to wait.
    pub(crate) work: Result<Work, String>,
    /// Whether it waits for another migration, whose own limits count.
    pub(crate) is_in_line: bool,
}

/// The parts of an order that do not depend on its host.
pub(crate) struct Work {
    pub(crate) job: JobKey,
    pub(crate) deployment: Option<Uid>,
    pub(crate) workload: Arc<Workload>,
    pub(crate) rules: TaskRules,
    pub(crate) schedule: Option<Schedule>,
    pub(crate) provision: Option<Provision>,
    /// The host that it prefers.
    pub(crate) near: Option<Name>,
}

impl Work {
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
        Self { job, deployment: None, workload, rules, schedule: None, provision: None, near: None }
    }
}

/// The targets that a task or database has on a cluster now.
pub(crate) fn targets_on(
    tenant: &Name,
    owner: &TaskOwner,
    row: &Object,
    cluster: &Cluster,
) -> Vec<TaskKey> {
    let (name, whole) =
        (&cluster.meta.name, TaskKey::first(tenant, owner, Some(&cluster.meta.name)));
    match &row.spec {
        _ if cluster.meta.deletion.is_some() => Vec::new(),
        ObjectSpec::Database(it) if it.targets.includes(name, cluster) => vec![whole],
        ObjectSpec::Task(it)
            if it.targets.as_ref().is_none_or(|targets| targets.includes(name, cluster)) =>
        {
            if !it.is_per_host() {
                return vec![whole];
            }
            let hosts = cluster
                .spec
                .members
                .iter()
                .filter(|host| it.hosts.is_empty() || it.hosts.contains(host));
            hosts
                .map(|host| TaskKey { part: TaskPart::Host(host.clone()), ..whole.clone() })
                .collect()
        }
        _ => Vec::new(),
    }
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
    for ((.., application), _) in workloads.filter(|(_, it)| !it.process.migrations.is_empty()) {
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
pub(crate) fn wanted(state: &State, key: &TaskKey) -> Option<Wanted> {
    let Some(row) = state.task_owner(&key.tenant, &key.owner) else { return migration(state, key) };
    let cluster = state.cluster(&key.tenant, &key.cluster);
    let matching = cluster.filter(|it| targets_on(&key.tenant, &key.owner, row, it).contains(key));
    let work = match &row.spec {
        // The targets of a one-time task stay when labels change.
        ObjectSpec::Task(it) if it.schedule.is_none() || matching.is_some() => task(state, key, it),
        ObjectSpec::Database(it) => database(state, key, matching?, it, row.control.dropping),
        _ => return None,
    };
    Some(Wanted { of: row.meta.uid, needed_by: None, work, is_in_line: false })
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
        serving: Added(Serving { copies: Copies::Stateless, ..Serving::default() }),
        process: Added::default(),
    }
}

fn task(state: &State, key: &TaskKey, task: &Task) -> Result<Work, String> {
    let image =
        state.images.get(&(key.tenant.clone(), task.image)).ok_or("its image was deleted")?;
    let defaults = &image.application;
    let env = defaults.env.clone().into_iter().chain(task.env.clone()).collect();
    let workload = Workload {
        limits: task.limits.unwrap_or(defaults.limits),
        process: Added(Process::clone(&task.process)),
        ..plain_workload(defaults.driver, task.image, env)
    };
    let workload = state.with_databases(&key.tenant, &key.cluster, Arc::new(workload));
    let data_of = task.volumes_from.as_ref().unwrap_or(key.owner.name());
    let work =
        Work { schedule: task.schedule.clone(), ..Work::new(key, data_of, workload, task.rules) };
    state.missing_input(&work.job, &work.workload).map_or(Ok(work), Err)
}

fn migration(state: &State, key: &TaskKey) -> Option<Wanted> {
    let TaskOwner::Deployment(deployment) = &key.owner else { return None };
    let of = state.deployment(&key.tenant, deployment)?.meta.uid;
    let all = migrations_on(state, &key.tenant, deployment, &key.cluster);
    let (_, job, application, position) = all.into_iter().find(|(own, ..)| own == key)?;
    let (earlier, [own, ..]) = application.process.migrations.split_at(position) else {
        return None;
    };
    let workload = state.with_databases(
        &key.tenant,
        &key.cluster,
        Arc::new(migration_workload(&application, own)),
    );
    // That of another version may still run after a rollback.
    let runs_beside =
        state.targets_of(&key.tenant, &key.owner, Some(&key.cluster)).any(|(other, row)| {
            other != key
                && row.order.as_ref().is_some_and(|order| order.job == job && order.claim != 0)
        });
    let in_line = state.open_migration(&job, &application, earlier);
    let in_line =
        in_line.or_else(|| runs_beside.then(|| "another migration has to end first".to_owned()));
    let first =
        waits_for(state, &job, &application).or_else(|| state.missing_provider(&job, &application));
    let first = first.map(|first| format!("{first} has to run on the cluster first"));
    let is_in_line = in_line.is_some();
    let work = match in_line.or(first).or_else(|| state.missing_input(&job, &workload)) {
        Some(reason) => Err(reason),
        None => Ok(Work {
            job,
            deployment: Some(of),
            ..Work::new(key, deployment, workload, own.rules)
        }),
    };
    Some(Wanted { of, needed_by: Some(application.spec_revision), work, is_in_line })
}

/// The application's workload with another program, and without ports and probes.
fn migration_workload(application: &Workload, migration: &Migration) -> Workload {
    let mut workload = application.clone();
    let process = &mut workload.process.0;
    if migration.image.is_some() {
        (process.command, process.user, process.working_dir, process.stop_signal) =
            Default::default();
    }
    if !migration.command.is_empty() {
        process.command.clone_from(&migration.command);
    }
    process.args.clone_from(&migration.args);
    process.migrations.clear();
    // Process 1 ignores the signal of a timeout.
    process.container.without_init = false;
    workload.image = migration.image.unwrap_or(application.image);
    workload.env.extend(migration.env.clone());
    workload.serving.0 = Serving { copies: application.serving.copies, ..Serving::default() };
    workload.on_disconnect = OnDisconnect::KeepRunning;
    workload
}

/// Address and port of a server. If it is an application, also its host and the uid of its job.
type Server = (String, u16, Option<(Name, Uid)>);

fn server(
    state: &State,
    key: &TaskKey,
    cluster: &Cluster,
    server: &DatabaseServer,
) -> Result<Server, String> {
    let (deployment, application, port) = match server {
        DatabaseServer::Address { host, port } => return Ok((on(cluster, host), *port, None)),
        DatabaseServer::Application { deployment, application, port } => {
            (deployment, application, port)
        }
    };
    let mut jobs = state.jobs_of_deployment_cluster(&key.tenant, deployment, &key.cluster);
    let job = jobs.find(|(job, _)| job.application == *application).map(|(_, job)| job);
    let copy = job.and_then(|job| job.placements.iter().rfind(|copy| copy.scheduled.active));
    let copy =
        copy.filter(|copy| copy.current.as_ref().is_some_and(|it| it.phase == Phase::Running));
    let Some((job, copy)) = job.zip(copy) else {
        return Err(format!("its server {deployment}/{application} does not run on the cluster"));
    };
    if job.workload.driver == DriverKind::Helm {
        return Err(format!("{deployment}/{application} is a chart: set server.address"));
    }
    let ports = copy.scheduled.ports.as_deref().cloned().unwrap_or_default();
    let port = match port {
        Some(name) => {
            *ports.get(name).ok_or(format!("{deployment}/{application} has no port {name}"))?
        }
        None if ports.is_empty() || ports.values().any(|number| *number == 5432) => 5432,
        None => *ports
            .values()
            .next()
            .filter(|_| ports.len() == 1)
            .ok_or("its server has several ports: set server.port")?,
    };
    // On the only host, the address stays valid when the host gets another one.
    let host = state.host(&key.tenant, &copy.host).filter(|_| cluster.spec.members.len() > 1);
    let address =
        host.and_then(|host| host.agent.addresses.first()).map_or("127.0.0.1", String::as_str);
    Ok((address.to_owned(), port, Some((copy.host.clone(), job.uid))))
}

/// A text with the name and the labels of a cluster.
fn on(cluster: &Cluster, text: &str) -> String {
    filled(text, |name| match name.strip_prefix("cluster.")? {
        "name" => Some(cluster.meta.name.as_str()),
        rest => Some(cluster.label(rest.strip_prefix("labels.")?).unwrap_or_default()),
    })
}

fn database(
    state: &State,
    key: &TaskKey,
    cluster: &Cluster,
    spec: &Database,
    drops: bool,
) -> Result<Work, String> {
    let (tenant, name, admin) = (&key.tenant, key.owner.name(), &spec.admin);
    let value = |secret: &Name, key: &str| state.secret(tenant, secret)?.values.get(key);
    let missing = |secret: &Name, key: &str| format!("secret {secret} has no value {key}");
    let admin_value =
        value(&admin.secret, &admin.key).ok_or_else(|| missing(&admin.secret, &admin.key))?;
    let secret = spec.secret(name).ok_or("its name is too long")?;
    let login = |role: &str, word: &str| {
        let shared = if spec.passwords.is_some() { word } else { PASSWORD_SEED };
        let keys = [format!("{}.{word}", key.cluster), shared.to_owned()];
        let found = keys
            .into_iter()
            .find_map(|key| Some((on(cluster, role), value(&secret, &key)?.clone(), key)));
        found.map(|(role, value, key)| (role, key, value)).ok_or_else(|| missing(&secret, shared))
    };
    let logins = [login(&spec.owner, "owner")?, login(&spec.user, "user")?];
    let (host, port, job) = server(state, key, cluster, &spec.server)?;
    let (database, schema) = (on(cluster, &spec.database), on(cluster, &spec.schema));
    let asked = Connection { host, port, tls: spec.tls, database, schema, secret, logins };

    use DatabaseField::{Host, Owner, OwnerPassword, Password, Port, User};
    let fields = [
        ("HOST", Host),
        ("PORT", Port),
        ("NAME", DatabaseField::Database),
        ("SCHEMA", DatabaseField::Schema),
        ("OWNER", Owner),
        ("OWNER_PASSWORD", OwnerPassword),
        ("USER", User),
        ("PASSWORD", Password),
    ];
    let texts = [
        ("ACTION", if drops { "drop" } else { "create" }.to_owned()),
        ("MARK", format!("muster: {tenant}/{name} on {}", key.cluster)),
        ("TLS", spec.tls.as_str().to_owned()),
        ("CA", spec.ca.clone()),
        ("ADMIN", on(cluster, &admin.user)),
    ];
    let (file, path) = Default::default();
    let password =
        Value::SecretRef { name: admin.secret.clone(), key: admin.key.clone(), file, path };
    let env = fields
        .map(|(word, field)| (word, asked.value(name, field)))
        .into_iter()
        .chain(texts.map(|(word, text)| (word, Value::Literal(text))))
        .chain([("ADMIN_PASSWORD", password)]);
    let env: BTreeMap<String, Value> =
        env.map(|(word, value)| (format!("DATABASE_{word}"), value)).collect();
    let values = env.values().map(|value| match value {
        Value::Literal(text) | Value::SecretRef { key: text, .. } => text.as_str(),
        Value::DatabaseRef { .. } => "",
    });
    // A server that was deployed again may be empty.
    let (admin, server) =
        (admin_value.digest.to_string(), job.as_ref().map(|(_, uid)| uid.to_string()));
    let inputs = stable_hash(values.chain([&*admin]).chain(server.as_deref()));
    let workload = Arc::new(plain_workload(DriverKind::Exec, OWN_PROGRAM, env));
    let provision = Some(Provision { asked, inputs, drops, ready: None });
    Ok(Work {
        provision,
        near: job.map(|(host, _)| host),
        ..Work::new(key, name, workload, DATABASE_RULES)
    })
}
