//! `muster run`: applies a one-time task, and follows it to its end.

mod input;

use super::{TASK, TaskAction, send, show};
use crate::{
    client::request_id,
    command::{Session, apply, deploy::volume},
    failure::{Failure, exit},
    manifest_files::ManifestFiles,
    parse,
    render::{number, word},
    resource_kind::{ListFilter, ResourceKind},
};
use api::v1;
use serde_json::{Value, json};
use std::{collections::BTreeMap, path::Path, process::ExitCode, time::Duration};
use tokio::time::{Instant, sleep};

const POLL: Duration = Duration::from_millis(100);

/// Time for which targets that no host can take are waited for.
const WAITING_PATIENCE: Duration = Duration::from_secs(5);

/// The exit code for one target whose program gave none, as in `docker run`.
const NO_CODE: u8 = 125;

/// Arguments of `muster run`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster run busybox --selector kind=shop --parallel 10 --max-failures 2 -- df -h\n  \
    muster run busybox --host till-17 -- uname -a\n  \
    muster run postgres:17 --cluster north --env-database URL=shop/url -- sh -c 'psql \"$URL\" -c \"select 1\"'\n  \
    muster run -i postgres:17 --env-database URL=shop/ownerUrl -- sh -c 'psql \"$URL\"' < dump.sql\n  \
    muster run --from task/nightly-dump --cluster north\n\
    \n\
    On one target it prints the output and exits with the code of the program, or 125 if there is none.\n\
    On several it exits with 0 if all succeeded, 4 if any did not, and 3 if others still wait. Ctrl-C cancels the task.")]
pub struct Arguments {
    /// Image: NAME[:TAG] in the registry, a digest, or a path to push
    #[arg(required_unless_present = "from")]
    image: Option<String>,
    /// Run the program of a schedule now, with its volumes and on its clusters
    #[arg(long, value_name = "task/NAME", conflicts_with_all = ["image", "Program", "task_timeout", "retries", "idempotent"])]
    from: Option<String>,
    /// Pass standard input to the program, which starts once its host has all of it; for one target
    #[arg(short = 'i', long, visible_alias = "stdin", conflicts_with = "detach")]
    interactive: bool,
    /// Name of the task; if it exists with the same settings, it does not run again [default: run- and 8 digits]
    #[arg(long)]
    name: Option<String>,
    /// Cluster to run on; repeat for more [default: the only one]
    #[arg(long = "cluster", value_name = "CLUSTER")]
    clusters: Vec<String>,
    /// Run on all clusters with these labels: K=V, K!=V, K in (V,..), K notin (V,..), K or !K
    #[arg(long, value_name = "SELECTOR", value_parser = parse::targets, conflicts_with = "clusters")]
    selector: Option<BTreeMap<String, String>>,
    /// Host to run on; repeat for more
    #[arg(long = "host", value_name = "HOST")]
    hosts: Vec<String>,
    /// Run on each host of the clusters, not on one
    #[arg(long)]
    every_host: bool,
    /// Maximum number of targets that run at a time [default: all]
    #[arg(long, value_name = "NUMBER", value_parser = parse::whole)]
    parallel: Option<u32>,
    /// Start no more targets once more than this number have failed [default: no limit]
    #[arg(long, value_name = "NUMBER", value_parser = parse::whole)]
    max_failures: Option<u32>,
    /// Stop an attempt after this time
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = parse::span)]
    task_timeout: Duration,
    /// Number of retries after a failure
    #[arg(long, value_name = "NUMBER", value_parser = parse::whole)]
    retries: Option<u32>,
    /// Repeat an attempt whose outcome is unknown, for example after a power failure
    #[arg(long)]
    idempotent: bool,
    /// Do not start on a target after this time
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = parse::span)]
    deadline: Duration,
    /// Return once the task is accepted
    #[arg(short, long)]
    detach: bool,
    /// Also wait for targets that cannot start now, such as sites that are out of contact
    #[arg(long, conflicts_with = "detach")]
    wait: bool,
    #[command(flatten, next_help_heading = "Program")]
    program: Program,
}

#[derive(Debug, clap::Args)]
struct Program {
    /// Environment variable; repeat for more
    #[arg(short = 'e', long = "env", value_name = "K=V", value_parser = parse::pair)]
    env: Vec<(String, String)>,
    /// Environment variable with a value from a secret; repeat for more
    #[arg(long, value_name = "K=SECRET/KEY", value_parser = parse::env_secret)]
    env_secret: Vec<(String, (String, String))>,
    /// Environment variable with a setting of a database, such as url; repeat for more
    #[arg(long, value_name = "K=DATABASE/FIELD", value_parser = parse::env_secret)]
    env_database: Vec<(String, (String, String))>,
    /// Volume, with or without a name, or folder of the host, for a container; repeat for more
    #[arg(short = 'v', long = "volume", value_name = "[NAME:|HOST_PATH:]PATH[:ro]")]
    volumes: Vec<String>,
    /// Deployment whose named volumes --volume mounts
    #[arg(long, value_name = "DEPLOYMENT")]
    volumes_from: Option<String>,
    /// Device of the host for a container; repeat for more
    #[arg(long = "device", value_name = "PATH")]
    devices: Vec<String>,
    /// Program to run in a container instead of the image's
    #[arg(long, visible_alias = "entrypoint", value_name = "PROGRAM")]
    command: Option<String>,
    /// User in a container, as USER or USER:GROUP; for an executable, root or nobody
    #[arg(long)]
    user: Option<String>,
    /// Working directory in a container
    #[arg(long, value_name = "PATH")]
    workdir: Option<String>,
    /// Network of a container: host or none [default: a private one that shares 127.0.0.1 with the host]
    #[arg(long, value_parser = ["host", "none"], hide_possible_values = true)]
    network: Option<String>,
    /// Memory limit, such as 64MiB
    #[arg(long, value_parser = parse::memory)]
    memory: Option<u64>,
    /// CPU limit, such as 250m
    #[arg(long, value_parser = parse::cpu_millis)]
    cpu: Option<u64>,
    /// Arguments instead of the image's, after --
    #[arg(last = true, value_name = "ARGUMENT")]
    args: Vec<String>,
}

/// The clusters of the flags. Without any flag a tenant's only cluster is meant.
async fn targets(session: &Session, arguments: &Arguments, tenant: &str) -> Result<Value, Failure> {
    Ok(match (&arguments.selector, &arguments.clusters[..]) {
        (Some(selector), _) => json!({ "selector": selector }),
        (None, []) if !arguments.hosts.is_empty() => Value::Null,
        (None, []) => {
            let filter = ListFilter { tenant: tenant.to_owned(), ..ListFilter::default() };
            let [only] = &ResourceKind::Cluster.list(&session.client, &filter).await?[..] else {
                return Err(Failure::usage(
                    "the task has no target".into(),
                    "add --cluster, --selector or --host",
                )
                .at("cluster"));
            };
            json!({ "clusters": [only["meta"]["name"]] })
        }
        (None, clusters) => json!({ "clusters": clusters }),
    })
}

fn spec(arguments: &Arguments, targets: Value) -> Result<Value, Failure> {
    let program = &arguments.program;
    let literals = program.env.iter().map(|(name, text)| (name, json!(text)));
    let secrets = program
        .env_secret
        .iter()
        .map(|(name, (of, key))| (name, json!({ "secret": { "name": of, "key": key } })));
    let databases = program
        .env_database
        .iter()
        .map(|(name, (of, field))| (name, json!({ "database": { "name": of, "field": field } })));
    let env: BTreeMap<_, _> = literals.chain(secrets).chain(databases).collect();
    let volumes: Vec<v1::Volume> =
        program.volumes.iter().map(|text| volume(text)).collect::<Result<_, _>>()?;
    if volumes.iter().any(|volume| !volume.name.is_empty())
        && program.volumes_from.is_none()
        && arguments.name.is_none()
    {
        let remedy = "add --volumes-from DEPLOYMENT, or --name for volumes of the task's own";
        return Err(Failure::usage("a named volume needs an owner".into(), remedy).at("volume"));
    }
    let volume = |volume: &v1::Volume| json!({ "name": Some(&volume.name).filter(|name| !name.is_empty()), "path": volume.path, "hostPath": volume.host_path, "readOnly": volume.read_only });
    let limits = program.cpu.or(program.memory).map(|_| {
        json!({ "cpu": program.cpu.map(|millis| format!("{millis}m")), "memory": program.memory.map(|bytes| bytes.to_string()) })
    });
    let ms = |span: Duration| format!("{}ms", span.as_millis());
    Ok(json!({
        "image": arguments.image, "targets": targets, "hosts": arguments.hosts, "everyHost": arguments.every_host,
        "parallel": arguments.parallel, "maxFailures": arguments.max_failures, "timeout": ms(arguments.task_timeout),
        "retries": arguments.retries, "idempotent": arguments.idempotent, "deadline": ms(arguments.deadline),
        "temporary": arguments.name.is_none(), "env": env, "limits": limits,
        "volumes": volumes.iter().map(volume).collect::<Vec<_>>(), "volumesFrom": program.volumes_from,
        "devices": program.devices, "command": Vec::from_iter(&program.command), "args": program.args,
        "user": program.user, "workingDir": program.workdir, "network": program.network,
    }))
}

/// The spec of a schedule, for one run now.
async fn spec_from(
    session: &Session,
    arguments: &Arguments,
    (tenant, from): (&str, &str),
) -> Result<Value, Failure> {
    let from = from.strip_prefix("task/").unwrap_or(from);
    let found = crate::command::get::read(session, TASK, from).await?;
    let export = |kind| manifest::export(session.client.schema(), kind, &found);
    let mut spec = TASK.manifest_kind().map(export).unwrap_or_default()["spec"].take();
    for field in
        ["schedule", "eitherDay", "timeZone", "overlap", "catchUp", "suspended", "includeNew"]
    {
        spec[field] = Value::Null;
    }
    if found["status"]["inherited_root"] == true {
        spec["user"] = json!(model::ROOT);
    }
    if spec["volumesFrom"].is_null()
        && spec["volumes"].as_array().into_iter().flatten().any(|volume| volume["name"].is_string())
    {
        spec["volumesFrom"] = json!(from);
    }
    if arguments.selector.is_some() || !arguments.clusters.is_empty() || !arguments.hosts.is_empty()
    {
        (spec["targets"], spec["hosts"]) =
            (targets(session, arguments, tenant).await?, json!(arguments.hosts));
    }
    let given = [
        ("everyHost", json!(arguments.every_host.then_some(true))),
        ("parallel", json!(arguments.parallel)),
        ("maxFailures", json!(arguments.max_failures)),
        ("deadline", json!(format!("{}ms", arguments.deadline.as_millis()))),
        ("temporary", json!(arguments.name.is_none())),
    ];
    given
        .into_iter()
        .filter(|(_, value)| !value.is_null())
        .for_each(|(field, value)| spec[field] = value);
    Ok(spec)
}

pub(in crate::command) async fn run(
    session: &Session,
    arguments: &Arguments,
) -> Result<ExitCode, Failure> {
    let (tenant, random) = (session.client.tenant().await?, request_id()?);
    let name = arguments
        .name
        .clone()
        .unwrap_or_else(|| format!("run-{}", &random[random.len().saturating_sub(8)..]));
    let mut spec = match &arguments.from {
        Some(from) => spec_from(session, arguments, (&tenant, from)).await?,
        None => spec(arguments, targets(session, arguments, &tenant).await?)?,
    };
    if arguments.interactive {
        spec["stdin"] = json!(true);
    }
    let text = json!({ "apiVersion": "muster/v1", "kind": "Task", "metadata": { "name": name }, "spec": spec }).to_string();
    let files = vec![v1::ManifestFile { name: "flags".to_owned(), text }];
    let files = ManifestFiles::new(Path::new("flags"), files, async || Ok(tenant.clone())).await?;
    let applied =
        async { apply::send_manifests(session, apply::request_of(session, files).await?).await };
    let response = Box::pin(applied).await.map_err(Failure::without_location)?;
    if !arguments.interactive && input::has_bytes() {
        session
            .printer
            .say("warning: the program does not get this command's standard input: add -i");
    }
    if session.dry_run || arguments.detach {
        session.warn(&response.warnings);
        return response
            .outcomes
            .iter()
            .try_for_each(|outcome| session.print_changed(outcome, "created"))
            .map(|()| ExitCode::SUCCESS);
    }
    let exists = response.outcomes.iter().all(|outcome| !outcome.changed);
    if exists {
        session.printer.say(&format!("task/{name} already exists, and does not run again"));
    }
    let resource = TASK.resource(&tenant, &name)?;
    if arguments.interactive && !exists {
        input::send(session, &resource, arguments.wait).await?;
    }
    let mut followed = Box::pin(follow(session, &name, &resource, arguments.wait));
    tokio::select! {
        code = &mut followed => return code,
        _ = tokio::signal::ctrl_c() => session.printer.say(&format!("cancelling task/{name}")),
    }
    let cancelled = async {
        tokio::try_join!(send(session, TaskAction::Cancel, &resource, None, (false, 0)), followed)
    };
    tokio::select! {
        ended = cancelled => ended.map(|(_, code)| code),
        _ = tokio::signal::ctrl_c() => Ok(ExitCode::from(130)),
    }
}

async fn follow(
    session: &Session,
    name: &str,
    resource: &str,
    waits: bool,
) -> Result<ExitCode, Failure> {
    let (mut said, mut said_at, mut busy_at) = (String::new(), Instant::now(), Instant::now());
    let mut output = None;
    let status = loop {
        let status = TASK.get(&session.client, resource).await?["status"].take();
        let (is_single, text) = (status["targets"] == 1, word(&status["text"]));
        let has = |states: &[&str]| states.iter().any(|state| number(&status["counts"][state]) > 0);
        if is_single
            && output.is_none()
            && !has(&["WAITING", "QUEUED", "PENDING"])
            && !session.printer.is_structured()
        {
            let request = v1::ReadTaskOutputRequest {
                resource: resource.to_owned(),
                follow: true,
                ..Default::default()
            };
            output = Some(show::print_output(session, request).await);
            continue;
        }
        if has(&["QUEUED", "PENDING", "RUNNING"]) {
            busy_at = Instant::now();
        }
        if status["finished"] == true || !waits && busy_at.elapsed() >= WAITING_PATIENCE {
            break status;
        }
        if text != said && said_at.elapsed() >= Duration::from_secs(1) {
            session.printer.say(&format!("task/{name}: {text}"));
            (said, said_at) = (text, Instant::now());
        }
        sleep(if is_single { POLL } else { 3 * POLL }).await;
    };
    let results = show::results(session, resource).await?;
    if status["targets"] != 1 || session.printer.is_structured() {
        show::print_results(session, &results)?;
    }
    let say = |line: String| session.printer.say(&format!("task/{name}: {line}"));
    if status["finished"] != true {
        say(format!(
            "waiting targets start when they can, until the deadline; `muster cancel {name}` prevents that"
        ));
    }
    let is_failure = |result: &v1::TaskResult| {
        !matches!(result.state(), v1::TaskState::Succeeded | v1::TaskState::Waiting)
    };
    Ok(ExitCode::from(match (&results.results[..], output) {
        ([only], output) if status["targets"] == 1 => {
            // The exit code is passed on, so only a message that says more is printed.
            let plain = only.exit_code.map(api::job_reason::exit_message).unwrap_or_default();
            if !only.message.is_empty() && only.message != plain {
                say(format!("{}: {}", word(&status["state"]), only.message));
            }
            let lost = output.and_then(Result::err).inspect(|lost| {
                say(format!(
                    "{}; `muster logs task/{name}` shows the end of the output",
                    lost.message
                ))
            });
            let code = only.exit_code.and_then(|code| u8::try_from(code).ok());
            code.filter(|code| *code != 0 || lost.is_none() && !is_failure(only)).unwrap_or(NO_CODE)
        }
        (all, _) if all.iter().any(is_failure) => exit::FAILED,
        _ if status["finished"] != true => exit::NOT_REACHED,
        _ => 0,
    }))
}
