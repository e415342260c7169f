//! The work of a database's target: its setup, or its removal.

use super::{TaskWork, plain_workload};
use crate::{
    Cluster, DriverKind, Job, Name, Phase, State, Uid, Value, expected_workload, interpolate,
    job::hold::waits_for_task,
    placeholder::Placeholder,
    retry::stable_hash,
    state::index::in_contact,
    task::{
        Database, DatabaseConnection, DatabaseField, DatabaseServer, DatabaseSetup, OWN_PROGRAM,
        PASSWORD_SEED, SetupOrigin, TaskKey, TaskRules, TaskTarget,
        database::{EXTENSIONS, change::ClusterSettings, inside::server_port},
        place::WaitReason,
    },
};
use std::{collections::BTreeMap, sync::Arc};

const DATABASE_RULES: TaskRules = TaskRules { timeout_ms: 300_000, retries: 0, idempotent: true };

/// Address and port of a server. If it is an application, also its host and the uid of its job.
type Server = (String, u16, Option<(Name, Uid)>);

/// The job of a server that is an application.
pub(crate) fn server_job<'a>(
    state: &'a State,
    key: &'a TaskKey,
    server: &'a DatabaseServer,
) -> Option<&'a Job> {
    let DatabaseServer::Application { deployment, application, .. } = server else { return None };
    let mut all = state.jobs_of_deployment_cluster(&key.tenant, deployment, &key.cluster);
    all.find(|(job, _)| job.application == *application).map(|(_, job)| job)
}

fn server(
    state: &State,
    key: &TaskKey,
    cluster: &Cluster,
    server: &DatabaseServer,
) -> Result<Server, String> {
    let (deployment, application, port) = match server {
        DatabaseServer::Address { host, port } => {
            return Ok((host.clone(), *port, None));
        }
        DatabaseServer::Application { deployment, application, port } => {
            (deployment, application, port)
        }
    };
    let job = server_job(state, key, server);
    let copy = job.and_then(|job| job.placements.iter().rfind(|copy| copy.scheduled.active));
    let copy = copy.filter(|copy| {
        copy.current.as_ref().is_some_and(|current| current.phase == Phase::Running)
    });
    let Some((job, copy)) = job.zip(copy) else {
        return Err(format!("its server {deployment}/{application} does not run on the cluster"));
    };
    if job.workload.driver == DriverKind::Helm {
        return Err(format!("{deployment}/{application} is a chart: set server.address"));
    }
    let ports = copy.scheduled.ports.as_deref().cloned().unwrap_or_default();
    let workload = &copy.scheduled.workload;
    let port = match &*workload.process.network {
        Some(_) => Some(server_port(workload, port.as_ref()).ok_or(
            "its server is in a private network: publish its port, and name it in server.port",
        )?),
        None => port.as_ref(),
    };
    let bound = port.and_then(|name| workload.process.bound_address(name));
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
    let address = bound.map_or_else(|| address.to_owned(), |ip| ip.to_string());
    Ok((address, port, Some((copy.host.clone(), job.uid))))
}

/// A text with the name and the labels of a cluster.
fn on(state: &State, cluster: &Cluster, text: &str) -> Result<String, WaitReason> {
    let made = interpolate(text, |name| match name.strip_prefix("cluster.")? {
        "name" => Some(cluster.meta.name.as_str()),
        _ if !state.is_before(15) => {
            let placeholder = Placeholder::all_in(text).find(|own| own.name == name)?;
            placeholder.with(cluster.label(placeholder.key))
        }
        rest => cluster.label(rest.strip_prefix("labels.")?),
    });
    if made.contains("${cluster.") {
        Err(WaitReason::label(format!("the cluster has no value for {made}")))
    } else {
        Ok(made)
    }
}

fn ready<'a>(state: &'a State, key: &TaskKey) -> Option<&'a DatabaseConnection> {
    state.tasks.get(key)?.ready()
}

/// Database, schema, owner and user on a cluster. Once they exist, other labels do not rename them.
fn names(
    state: &State,
    key: &TaskKey,
    cluster: &Cluster,
    spec: &Database,
) -> Result<[String; 4], WaitReason> {
    Ok(match ready(state, key) {
        Some(provision) => {
            [&provision.database, &provision.schema, &provision.logins[0].0, &provision.logins[1].0]
                .map(String::clone)
        }
        None => [
            on(state, cluster, &spec.database)?,
            on(state, cluster, &spec.schema)?,
            on(state, cluster, &spec.owner)?,
            on(state, cluster, &spec.user)?,
        ],
    })
}

/// Why a setup has to wait after a restore: it would lock out jobs that are newer than the backup.
pub(crate) fn newer_passwords(state: &State, key: &TaskKey, work: &TaskWork) -> Option<String> {
    let asked = &work.provision.as_ref()?.asked;
    let user = state.newer_user_of((&key.tenant, &key.cluster), key.owner.name(), asked)?;
    Some(format!("jobs of {user} have newer passwords than the restored backup"))
}

/// Why new passwords have to wait: a job that has the old ones cannot be updated now.
pub(super) fn rotation_obstacle(state: &State, key: &TaskKey, work: &TaskWork) -> Option<String> {
    if let Some(text) = newer_passwords(state, key, work) {
        return Some(text);
    }
    let (before, after) =
        (ready(state, key)?, work.provision.as_ref().filter(|provision| !provision.drops)?);
    let is_same =
        before.logins.iter().zip(&after.asked.logins).all(|(was, is)| was.2.digest == is.2.digest);
    if is_same && state.globals.lost.is_empty() {
        return None;
    }
    let prefix = format!("{}/", key.owner.name());
    let is_password = |value: &Value| matches!(value, Value::SecretRef { name, key, .. } if *name == before.secret && key.starts_with(&prefix));
    let hosts = &state.cluster(&key.tenant, &key.cluster)?.spec.members;
    let is_away = |host: &&Name| {
        let jobs = state.jobs_on(&key.tenant, host).flat_map(|(_, job)| &job.placements);
        let jobs = jobs.filter(|copy| copy.host == **host && copy.scheduled.active);
        let tasks = state.tasks_on(&key.tenant, host).filter(|(other, _)| *other != key);
        let tasks = tasks.filter_map(|(_, row)| Some(&row.order.as_ref()?.workload));
        let mut users = jobs.map(|copy| &copy.scheduled.workload).chain(tasks);
        // A host that has not reported since a restore may have other passwords than the backup.
        (!is_same || state.is_unreported(&key.tenant, host))
            && state
                .host(&key.tenant, host)
                .is_some_and(|row| !in_contact(row) && !row.declared_lost)
            && users.any(|workload| workload.env.values().any(is_password))
    };
    if let Some(host) = hosts.iter().filter(|_| !state.is_before(15)).find(is_away) {
        let absence = state.host(&key.tenant, host)?.absence();
        return Some(format!("the new passwords wait for host {host}, which is {absence}"));
    }
    // The server may not have the old ones either.
    if is_same
        || state.tasks.get(key)?.provision.as_ref().is_some_and(|provision| *provision.outdated)
    {
        return None;
    }
    let (job, _) =
        hosts.iter().flat_map(|host| state.jobs_on(&key.tenant, host)).find(|(at, job)| {
            job.workload.env.values().any(is_password)
                && expected_workload(state, at).is_some_and(|next| {
                    // A migration that waits for this change cannot come first.
                    let follows = state.holds_migrations(key, at)
                        && state.open_migration(at, &next, &next.process.migrations).is_some();
                    !follows && waits_for_task(state, at, job, &next)
                })
        })?;
    Some(format!("the new passwords wait for the update of deployment {}", job.deployment))
}

/// A database on one of its clusters.
pub(crate) struct SetupTarget<'a> {
    pub(super) state: &'a State,
    pub(super) key: &'a TaskKey,
    pub(super) cluster: &'a Cluster,
    pub(super) spec: &'a Database,
    pub(crate) drops: bool,
}

impl<'a> SetupTarget<'a> {
    pub(crate) fn of(state: &'a State, key: &'a TaskKey) -> Option<Self> {
        let drops = state.task_owner(&key.tenant, &key.owner)?.control.dropping;
        let spec = state.database(&key.tenant, key.owner.name())?;
        Some(Self { state, key, cluster: state.cluster(&key.tenant, &key.cluster)?, spec, drops })
    }

    fn value(&self, secret: &Name, key: &str) -> Result<&'a crate::SealedValue, String> {
        let value = self.state.secret(&self.key.tenant, secret).and_then(|row| row.values.get(key));
        value.ok_or_else(|| format!("secret {secret} has no value {key}"))
    }

    /// The newest settings.
    pub(crate) fn settings(&self) -> Result<ClusterSettings, WaitReason> {
        let Self { state, key, cluster, spec, .. } = *self;
        let secret = spec.secret(key.owner.name()).ok_or("its name is too long")?;
        let login = |role: String, word: &str| {
            let shared = if spec.passwords.is_some() { word } else { PASSWORD_SEED };
            let own = format!("{}.{word}", key.cluster);
            let key = if self.value(&secret, &own).is_ok() { own } else { shared.to_owned() };
            self.value(&secret, &key).map(|value| (role, key, value.clone()))
        };
        let [.., owner, user] = names(state, key, cluster, spec)?;
        let logins = [login(owner, "owner")?, login(user, "user")?];
        let mut server = spec.server.clone();
        if let DatabaseServer::Address { host, .. } = &mut server {
            *host = on(state, cluster, host)?;
        }
        Ok(ClusterSettings {
            server,
            admin: spec.admin.clone(),
            tls: spec.tls,
            extensions: spec.extensions.0.clone(),
            secret,
            logins,
        })
    }

    pub(super) fn newest_work(&self) -> Result<TaskWork, WaitReason> {
        work(self, self.settings())
    }

    /// The work with the settings that the cluster's jobs have.
    pub(crate) fn present_work(&self) -> Result<TaskWork, WaitReason> {
        let mut present = ready(self.state, self.key).and_then(DatabaseConnection::settings);
        // Another admin belongs to the newest server.
        if let Some((present, newest)) = present.as_mut().zip(self.settings().ok())
            && present.server == newest.server
        {
            present.admin = newest.admin;
        }
        work(self, present.map_or_else(|| self.settings(), Ok))
    }

    /// Whether the server of those settings has moved, or may have lost them. No wave or freeze holds that setup.
    pub(crate) fn needs_repair(&self, row: &TaskTarget) -> bool {
        let Some(ready) = row.ready() else { return false };
        let Some(origin) = ready.origin.as_deref() else { return false };
        server(self.state, self.key, self.cluster, &origin.server).is_ok_and(|(host, port, job)| {
            (&host, port, job.map(|(_, uid)| uid)) != (&ready.host, ready.port, origin.job)
                || row.provision.as_ref().is_some_and(|setup| *setup.outdated)
        })
    }
}

fn work(
    target: &SetupTarget<'_>,
    settings: Result<ClusterSettings, WaitReason>,
) -> Result<TaskWork, WaitReason> {
    let SetupTarget { state, key, cluster, spec, drops } = *target;
    let (tenant, name) = (&key.tenant, key.owner.name());
    let admin = settings.as_ref().map_or(&spec.admin, |own| &own.admin).clone();
    let admin_value = target.value(&admin.secret, &admin.key)?;
    let ClusterSettings { server: place, tls, extensions, secret, logins, .. } = settings?;
    let [database, schema, ..] = names(state, key, cluster, spec)?;
    let (host, port, job) = server(state, key, cluster, &place)?;
    let uid = job.as_ref().map(|(_, uid)| *uid);
    let origin = SetupOrigin {
        server: place,
        job: uid,
        admin: admin.clone(),
        extensions: extensions.clone(),
    };
    let origin = (!state.is_before(16)).then(|| Box::new(origin)).into();
    let asked = DatabaseConnection { host, port, tls, database, schema, secret, logins, origin };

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
        ("TLS", tls.as_str().to_owned()),
        ("CA", spec.ca.clone()),
        ("ADMIN", on(state, cluster, &admin.user)?),
    ];
    let (file, path) = Default::default();
    let password =
        Value::SecretRef { name: admin.secret.clone(), key: admin.key.clone(), file, path };
    let env = fields
        .map(|(word, field)| (word, asked.value(name, field)))
        .into_iter()
        .chain(texts.map(|(word, text)| (word, Value::Literal(text))))
        .chain([("ADMIN_PASSWORD", password)]);
    let mut env: BTreeMap<String, Value> =
        env.map(|(word, value)| (format!("DATABASE_{word}"), value)).collect();
    let is_old =
        |row: &crate::Host| row.agent.feature_level > 0 && state.serves_agent_before(row, 15);
    let is_current = |host| !state.host(tenant, host).is_some_and(is_old);
    // Also without extensions: the setup runs again once all agents give the owner its further rights.
    if !extensions.is_empty() || !state.is_before(15) && cluster.spec.members.iter().all(is_current)
    {
        env.insert(EXTENSIONS.to_owned(), Value::Literal(extensions.join(",")));
    }
    let values = env.values().map(|value| match value {
        Value::Literal(text) | Value::SecretRef { key: text, .. } => text.as_str(),
        Value::DatabaseRef { .. } | Value::Joined(_) => "",
    });
    // A server that was deployed again may be empty.
    let (admin, server) = (admin_value.digest.to_string(), uid.map(|uid| uid.to_string()));
    let inputs = stable_hash(values.chain([&*admin]).chain(server.as_deref()));
    let workload = Arc::new(plain_workload(DriverKind::Exec, OWN_PROGRAM, env));
    let provision =
        Some(DatabaseSetup { asked, inputs, drops, ready: None, outdated: Default::default() });
    Ok(TaskWork {
        provision,
        near: job.map(|(host, _)| host),
        ..TaskWork::new(key, name, workload, DATABASE_RULES)
    })
}
