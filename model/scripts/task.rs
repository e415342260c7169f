//! Verbs about tasks, migrations and databases.

use crate::{
    ScriptRunner,
    parse::{self, ParseResult, ScriptWords, duration_ms, name},
    verbs::{draft, operator},
};
use model::{
    Admin, Caller, Command, Database, DatabaseField, DatabaseServer, Key, Migration, Name,
    ObjectSpec, Process, Schedule, Targets, Task, TaskCommand, TaskOwner, TaskProgress, TaskReport,
    TaskRules, TaskState, TaskTarget, Value,
};

pub(crate) fn command(
    world: &ScriptRunner,
    words: &mut ScriptWords,
) -> ParseResult<(Caller, Command)> {
    let action = (words.verb() == "tasks").then(|| words.next()).transpose()?;
    let (tenant, own) = words.pair()?;
    let spec = match words.verb() {
        "task" => ObjectSpec::Task(task(words)?),
        "database" => ObjectSpec::Database(database(words)?),
        "task-report" => return report(world, tenant, own, words),
        // `tasks cancel|retry|repeat|drop acme/NAME [database|deployment]`
        _ => {
            let owner = match words.rest().first().map(String::as_str) {
                Some("database") => TaskOwner::Database(own.clone()),
                Some(_) => TaskOwner::Deployment(own.clone()),
                None => TaskOwner::Task(own.clone()),
            };
            let command = match action.as_deref() {
                Some("cancel") => TaskCommand::Cancel { tenant, owner },
                Some("retry") => TaskCommand::Retry { tenant, owner, cluster: None },
                Some("repeat") => {
                    TaskCommand::Repeat { tenant, deployment: own, cluster: None, migration: None }
                }
                _ => TaskCommand::DropDatabase { tenant, name: own },
            };
            return Ok((operator(), Command::Task(Box::new(command))));
        }
    };
    Ok((
        operator(),
        Command::ApplyObject { tenant, draft: draft(own, words)?, spec: Box::new(spec) },
    ))
}

/// `on=COLOR`, or `to=CLUSTER`.
fn targets(words: &mut ScriptWords) -> Targets {
    if let Some(cluster) = words.take("to") {
        return Targets::Clusters([name(&cluster).unwrap()].into());
    }
    Targets::Selector([("color".to_owned(), words.take("on").unwrap_or("blue".to_owned()))].into())
}

fn rules(words: &mut ScriptWords) -> TaskRules {
    TaskRules { timeout_ms: 60_000, retries: 0, idempotent: words.take("idempotent").is_some() }
}

/// `task acme/NAME IMAGE parallel=1 failures=0 deadline=1m cron="@daily" site-time volume=data from=shop`.
fn task(words: &mut ScriptWords) -> ParseResult<Task> {
    let volume = |own: String| -> ParseResult<_> {
        Ok(model::Volume {
            path: "/data".into(),
            name: Some(name(&own)?).into(),
            ..Default::default()
        })
    };
    let volumes = Vec::from_iter(words.take("volume").map(volume).transpose()?).into();
    let site_time = words.flag("site-time");
    let schedule = |cron| Schedule {
        cron,
        time_zone: String::new(),
        overlap: Default::default(),
        catch_up_ms: 1,
        suspended: false,
        site_time: site_time.into(),
    };
    let hosts = words.take("hosts");
    Ok(Task {
        image: parse::digest(&words.next()?),
        targets: hosts.is_none().then(|| targets(words)),
        hosts: hosts.iter().flat_map(|all| all.split(',')).map(name).collect::<Result<_, _>>()?,
        every_host: words.flag("every-host"),
        include_new: words.flag("include-new"),
        env: variables(words)?
            .chain(words.take("value").map(|text| ("VALUE".to_owned(), Value::Literal(text))))
            .collect(),
        limits: None,
        process: Box::new(crate::group::with_settings(
            Process { volumes, ..Process::default() },
            words,
        )?),
        volumes_from: words.take("from").map(|text| name(&text)).transpose()?,
        rules: rules(words),
        parallel: words.number("parallel")?.unwrap_or(0).try_into()?,
        max_failures: words.number("failures")?.map(u32::try_from).transpose()?,
        deadline_ms: words.take("deadline").map(duration_ms).transpose()?.unwrap_or(0),
        schedule: words.take("cron").map(schedule),
        temporary: false,
        has_input: words.flag("stdin").into(),
    })
}

/// `database acme/NAME schema=app`, in the application `pg` of the deployment `pg`, or at `address=HOST`.
fn database(words: &mut ScriptWords) -> ParseResult<Database> {
    Ok(Database {
        targets: targets(words),
        server: match words.take("address") {
            Some(host) => DatabaseServer::Address { host, port: 5432 },
            None => DatabaseServer::Application {
                deployment: name("pg")?,
                application: name(&words.take("app").unwrap_or("pg".into()))?,
                port: None,
            },
        },
        tls: Default::default(),
        ca: String::new(),
        admin: Admin { user: "postgres".into(), secret: name("admin")?, key: "password".into() },
        database: "shop".into(),
        schema: words.take("schema").unwrap_or("app".into()),
        owner: "owner".into(),
        user: "user_${cluster.name}".into(),
        passwords: words.take("passwords").map(|text| name(&text)).transpose()?,
        extensions: Vec::from_iter(words.take("extension")).into(),
    })
}

/// `task-report acme/HOST OWNER running claim=2 run=60000 output=text`, about the host's first order of that owner.
fn report(
    world: &ScriptRunner,
    tenant: Name,
    host: Name,
    words: &mut ScriptWords,
) -> ParseResult<(Caller, Command)> {
    use TaskState::*;
    let (owner, word) = (words.name()?, words.next()?.to_uppercase());
    let state = [Waiting, Pending, Running, Succeeded, Failed, Unknown, Cancelled]
        .into_iter()
        .find(|state| state.as_str() == word);
    let found = world.state.tasks_on(&tenant, &host).find(|(key, _)| *key.owner.name() == owner);
    let order = found.and_then(|(_, row)| row.order.as_deref());
    let (uid, assignment, run) =
        order.map_or_else(Default::default, |order| (order.uid, order.assignment, order.run));
    let output = words.take("output").unwrap_or_default();
    let progress = TaskProgress {
        state: state.ok_or("unknown state")?,
        message: word.to_lowercase(),
        download: crate::loops::download(words)?.into(),
        output,
        ..Default::default()
    };
    let (run, claim) = (words.number("run")?.unwrap_or(run), words.number("claim")?.unwrap_or(1));
    let report = TaskReport { uid, assignment, run, claim, progress };
    let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
    Ok((caller, Command::Task(Box::new(TaskCommand::Report { tenant, host, report }))))
}

/// `migrations=schema,seed`, `migration-key=KEY` of the secret `keys`, and `after-task=NAME` of an application.
pub(crate) fn add_to(process: &mut Process, words: &mut ScriptWords) -> ParseResult<()> {
    let rules = rules(words);
    let (secret, (file, path)) = (name("keys")?, Default::default());
    let value =
        words.take("migration-key").map(|key| Value::SecretRef { name: secret, key, file, path });
    for own in
        words.take("migrations").unwrap_or_default().split(',').filter(|name| !name.is_empty())
    {
        let env = value.iter().map(|value| ("SECRET".to_owned(), value.clone())).collect();
        process.migrations.push(Migration {
            name: name(own)?,
            image: None,
            command: Vec::new(),
            args: vec![own.into()],
            env,
            rules,
        });
    }
    process.after_tasks.extend(words.take("after-task").map(|text| name(&text)).transpose()?);
    Ok(())
}

/// `uses=DATABASE` gives an application or task its user and password, `reaches=DATABASE` its host and URL.
pub(crate) fn variables(
    words: &mut ScriptWords,
) -> ParseResult<impl Iterator<Item = (String, Value)> + use<>> {
    let wants_address = words.pairs.contains_key("reaches");
    let database =
        words.take("uses").or(words.take("reaches")).map(|text| name(&text)).transpose()?;
    Ok(database.into_iter().flat_map(move |name| {
        let fields = if wants_address {
            [("HOST", DatabaseField::Host), ("URL", DatabaseField::Url)]
        } else {
            [("USER", DatabaseField::User), ("PASSWORD", DatabaseField::Password)]
        };
        fields.map(|(variable, field)| {
            (variable.to_owned(), Value::DatabaseRef { name: name.clone(), field })
        })
    }))
}

/// `databases acme status=NAME`: their targets, and the deployments that wait for their changes.
pub(crate) fn databases(world: &ScriptRunner, words: &mut ScriptWords) -> ParseResult<String> {
    let (state, tenant, mut out) = (&world.state, words.name()?, String::new());
    for (key, row) in state.tasks.iter() {
        let values = row.provision.as_ref().and_then(|setup| setup.ready.as_ref()).map(|ready| {
            format!(
                " with {} at {}",
                String::from_utf8_lossy(&ready.logins[1].2.sealed),
                ready.host
            )
        });
        out += format!(
            "{}{}: {} {}",
            key.target(),
            values.unwrap_or_default(),
            row.state.as_str(),
            row.reason
        )
        .trim_end();
        out += "\n";
    }
    if let Some(own) = words.take("status") {
        let status = state.task_status(&tenant, &TaskOwner::Database(name(&own)?));
        out += &format!("{}: {}\n", status.state.as_str(), status.text);
    }
    for row in state.deployments_of(&tenant) {
        let waiting = state.progress((&tenant, row), None, world.time).waiting;
        out.extend((!waiting.is_empty()).then(|| format!("{} waits: {waiting}\n", row.meta.name)));
    }
    Ok(out)
}

pub(crate) fn line(key: &Key, row: &TaskTarget) -> String {
    let order = row.order.as_ref().zip(row.host.as_ref()).map(|(order, host)| {
        let (stop, release) = (
            if order.cancel > 0 { ", stop" } else { "" },
            if order.release { ", release" } else { "" },
        );
        let zone = order.schedule.as_ref().map(|schedule| &schedule.time_zone);
        let zone = zone.filter(|zone| !zone.is_empty()).map(|zone| format!(", {zone}"));
        format!(" at {host} (claim {}{stop}{release}{})", order.claim, zone.unwrap_or_default())
    });
    format!("target {key}: {}{} {}", row.state.as_str(), order.unwrap_or_default(), row.reason)
        .trim_end()
        .to_owned()
}
