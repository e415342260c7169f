//! Verbs of the scripts: one command each, or a helper that a planner or agent would be.

use crate::{
    ScriptRunner, catalog, content, control, loops,
    parse::{self, ParseResult, ScriptWords},
};
use model::{
    Application, Caller, ClusterOverride, ClusterSpec, Command, Contact, DeploymentSpec, Digest,
    Draft, Name, NodeId, ObjectKind, ObjectSpec, OnFailure, Override, Probe, ProbeCheck, ProbePort,
    Process, ReplicaMode, Resources, Revision, Role, Scope, SealedValue, Secret, ServiceSpec,
    Strategy, Targets, Timestamp, TokenKind, Value, Volume, Wave, WaveClusters,
};
use std::collections::{BTreeMap, BTreeSet};

/// The caller of people's commands.
pub(crate) fn operator() -> Caller {
    Caller::Operator(Name::new("root").unwrap())
}

pub(crate) fn run(world: &mut ScriptRunner, words: &mut ScriptWords) -> ParseResult<String> {
    let (usual, command) = match words.verb() {
        "run" => return loops::agent(world, words),
        "settle" => return loops::settle(world, words),
        "databases" => return crate::task::databases(world, words),
        "restarts" => return loops::restarts(world, words),
        "place" => return loops::place(world, words),
        "release" => crate::release::command(world, words)?,
        "fetch" => return crate::source::fetch(world, words),
        "source" => crate::source::command(world, words)?,
        "people" => crate::people::command(world, words)?,
        "sync" | "assign" | "explain" | "evict" | "move" => {
            (control(), loops::planner(world, words)?)
        }
        "task" | "database" | "tasks" | "task-report" => crate::task::command(world, words)?,
        "calendar" | "operate" | "retry-operation" | "update-now" | "host-report" | "restart"
        | "pin" | "unpin" | "promote" | "confirm-routes" | "programs" | "readmit" | "approve"
        | "accept-exposure" | "retire" => crate::infrastructure::command(world, words)?,
        "exposures" => return crate::infrastructure::exposures(world, words),
        "consent" | "stamp" => crate::host_config::report(world, words)?,
        "lease" => crate::infrastructure::lease(words)?,
        "return" => (operator(), return_to(world, words)?),
        "waited" => (control(), stop_wait(world, words)?),
        "restore" => {
            world.state.begin_history(Revision(words.next()?.parse()?));
            return Ok(String::new());
        }
        "claim" | "approve-claim" => crate::claims::command(world, words)?,
        "returns" => return crate::claims::returns(world, words),
        "lost" => return crate::newer::run(world, words),
        "data" => crate::volume::report(words)?,
        "doubt" => return crate::volume::doubt(world, words),
        "replace" | "recover" | "successor" => crate::restores::command(world, words)?,
        "moving" => crate::moves::command(world, words)?,
        "carry" => return crate::moves::carry(world, words),
        "moves" => return crate::moves::show(world, words),
        "restores" => return crate::restores::show(world, words),
        "expire" | "prune" => content::removal(world, words)?,
        "backup" => crate::backup::command(world, words)?,
        "volume" => crate::volume::command(words)?,
        "report" => loops::report(world, words)?,
        "connect" => (control(), connect(world, words)?),
        "lose" | "advance-time" | "image" | "use-token" | "node" | "mark" | "rules"
        | "advance-rollout" => (control(), node(world, words)?),
        "facts" => {
            let (tenant, host) = words.pair()?;
            let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
            let profile = Box::new(parse::profile(words)?);
            (caller, Command::ReportHost { tenant, host, profile })
        }
        _ => (operator(), person(words)?),
    };
    let caller = words.caller(usual);
    let request_id = words.request_id();
    Ok(world.apply(caller, request_id, command))
}

/// `waited acme/h1 60s`: the leader has counted that time since the last loss of the host, or that of `session=N`.
fn stop_wait(world: &ScriptRunner, words: &mut ScriptWords) -> ParseResult<Command> {
    let (tenant, host) = words.pair()?;
    let row = world.state.host(&tenant, &host).ok_or("no such host")?;
    let waited_ms = parse::duration_ms(words.next()?)?;
    let (uid, session) = (row.meta.uid, words.number("session")?.unwrap_or(row.contact.session()));
    Ok(Command::EndStopWait(Box::new(model::StopWait { tenant, host, uid, session, waited_ms })))
}

/// Name, revision guard and labels; what is left of the pairs is labels.
pub(crate) fn draft(name: Name, words: &mut ScriptWords) -> ParseResult<Draft> {
    let if_revision = words.number("rev")?.map(Revision);
    let annotations = words.take("note").map(|note| ("note".to_owned(), note));
    let now = words.flag("now").then(|| (model::NOW_ANNOTATION.to_owned(), String::new()));
    let is_compose = words.flag("compose") || words.take("compose").is_some();
    let compose = is_compose.then(|| (model::COMPOSE_ANNOTATION.into(), String::new()));
    let expires =
        words.take("generated").map(|_| (model::EXPIRES_ANNOTATION.into(), String::new()));
    let rollback = words.take("rollback").map(|to| (model::ROLLBACK_ANNOTATION.into(), to));
    let canary = words.take("canary").map(|names| (model::CANARY_ANNOTATION.into(), names));
    let kept = ["by", "id"];
    let labels: BTreeMap<String, String> = words
        .pairs
        .iter()
        .filter(|(key, _)| !kept.contains(&key.as_str()))
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect();
    words.pairs.retain(|key, _| kept.contains(&key.as_str()));
    Ok(Draft {
        name,
        labels,
        annotations: annotations
            .into_iter()
            .chain(now)
            .chain(compose)
            .chain(expires)
            .chain(rollback)
            .chain(canary)
            .collect(),
        if_revision,
    })
}

fn cordon(words: &mut ScriptWords) -> ParseResult<Command> {
    let (tenant, host) = words.pair()?;
    let (cordoned, drain) = (words.verb() != "uncordon", (words.verb() == "drain").into());
    let without_data = words.flag("without-data").into();
    Ok(Command::CordonHost { tenant, host, cordoned, drain, without_data })
}

fn person(words: &mut ScriptWords) -> ParseResult<Command> {
    Ok(match words.verb() {
        "tenant" => {
            let name = words.name()?;
            let display_name = words.take("display").unwrap_or_else(|| name.to_string());
            Command::ApplyTenant { draft: draft(name, words)?, display_name }
        }
        "host" => host(words)?,
        "cordon" | "uncordon" | "drain" => cordon(words)?,
        "pause" | "resume" => {
            let (tenant, deployment) = words.pair()?;
            Command::PauseRollout { tenant, deployment, paused: words.verb() == "pause" }
        }
        "declare-lost" | "declare-found" => {
            let (tenant, host) = words.pair()?;
            Command::DeclareHostLost { tenant, host, lost: words.verb() == "declare-lost" }
        }
        "distrust" => {
            let (tenant, host) = words.pair()?;
            Command::DistrustHost { tenant, host, reason: words.rest().join(" ") }
        }
        "forward" | "tunnel" => forward(words)?,
        "retry" | "retry-job" | "restart-job" | "exec" => jobs(words)?,
        "cluster" => {
            let (tenant, name) = words.pair()?;
            let members = words.take("members").unwrap_or_default();
            let members = members.split(',').filter(|member| !member.is_empty()).map(parse::name);
            let members = members.collect::<ParseResult<BTreeSet<Name>>>()?;
            let environment = words.take("env").map(|text| parse::name(&text)).transpose()?;
            let peers = words.flag("peers").into();
            let (draft, spec) = (draft(name, words)?, ClusterSpec { environment, members, peers });
            Command::ApplyCluster { tenant, draft, spec }
        }
        "package" => package(words)?,
        "deploy" => deploy(words)?,
        "delete" => delete(words)?,
        "bind" => Command::BindRole {
            operator: words.name()?,
            scope: scope(words)?,
            role: role(words.next()?),
            limit: crate::people::limit(words)?,
            more_roles: words.rest().into_iter().map(role).collect::<Vec<_>>().into(),
        },
        "unbind" => Command::UnbindRole { operator: words.name()?, scope: scope(words)? },
        "token" => Command::CreateToken {
            id: words.name()?,
            kind: match (words.take("tenant"), words.take("operator")) {
                (Some(tenant), _) => {
                    let host = words.take("for").map(|name| parse::name(&name)).transpose()?;
                    let (approval, host) = (words.flag("approval"), host.into());
                    let rules = model::JoinRules { approval, host, ..Default::default() };
                    TokenKind::Agent { rules: rules.into(), tenant: parse::name(&tenant)? }
                }
                (None, Some(name)) => TokenKind::Operator { name: parse::name(&name)? },
                (None, None) => TokenKind::Node,
            },
            secret_hash: hash(&words.take("secret").unwrap_or_default()),
            expires_at: Timestamp(words.number("expires")?.unwrap_or(2_000_000_000)),
            uses: u32::try_from(words.number("uses")?.unwrap_or(1))?,
        },
        "secret" => secret(words)?,
        "extensions" => catalog::command(words)?,
        "push" | "unpush" => content::command(words)?,
        verb if ObjectKind::ALL.iter().any(|kind| kind.word() == verb) => object(words)?,
        verb => return Err(format!("unknown verb {verb}").into()),
    })
}

/// `return acme/shop`: applies the spec before the present one, as a rollback does.
fn return_to(world: &ScriptRunner, words: &mut ScriptWords) -> ParseResult<Command> {
    let (tenant, name) = words.pair()?;
    let row = world.state.deployment(&tenant, &name).ok_or("no such deployment")?;
    let earlier = row.revisions.last().ok_or("no earlier spec")?.spec.clone();
    let spec = Box::new(world.state.rolled_back((&tenant, row), &earlier));
    Ok(Command::ApplyDeployment { tenant, draft: draft(name, words)?, spec })
}

fn host(words: &mut ScriptWords) -> ParseResult<Command> {
    let (tenant, name) = words.pair()?;
    let site = words.take("site").map(|text| parse::name(&text)).transpose()?;
    let zone = words.take("zone").map(|text| parse::name(&text)).transpose()?;
    let ids = [
        (model::SERIAL, words.take("serial")),
        (model::UUID, words.take("uuid")),
        (model::CLAIM, words.take("claim")),
    ];
    let mut draft = draft(name, words)?;
    draft
        .annotations
        .extend(ids.into_iter().filter_map(|(key, text)| Some((key.to_owned(), text?))));
    Ok(Command::ApplyHost { tenant, draft, site, zone })
}

fn machine(words: &mut ScriptWords) -> u64 {
    let serial = words.take("serial").unwrap_or_default();
    model::MachineId { serial, uuid: String::new() }.fingerprint(model::FEATURE_LEVEL_MAX)
}

/// Requests about running jobs.
fn jobs(words: &mut ScriptWords) -> ParseResult<Command> {
    Ok(match words.verb() {
        "retry" => {
            let (tenant, deployment) = words.pair()?;
            let cluster = words.take("cluster").map(|text| parse::name(&text)).transpose()?;
            Command::RetryDeployment { tenant, deployment, cluster }
        }
        "retry-job" => Command::RetryJob { key: parse::job(&words.name()?, &words.next()?)? },
        "restart-job" => {
            let key = parse::job(&words.name()?, &words.next()?)?;
            Command::Infrastructure(Box::new(model::InfrastructureCommand::RestartJob(key)))
        }
        _ => Command::ExecJob {
            key: parse::job(&words.name()?, &words.next()?)?,
            host: words.name()?,
            command: words.next()?,
        },
    })
}

/// `forward acme shop/north http host=h1` or `tunnel acme h1 "10.0.4.20:443"`; `continues` for a further connection.
fn forward(words: &mut ScriptWords) -> ParseResult<Command> {
    let (continues, tenant) = (words.flag("continues"), words.name()?);
    let target = if words.verb() == "tunnel" {
        model::ForwardTarget::Device { host: words.name()?, address: words.next()? }
    } else {
        let host = words.take("host").map(|text| parse::name(&text)).transpose()?;
        model::ForwardTarget::Job { jobs: words.next()?, host, port: words.next()? }
    };
    let pod = Default::default();
    Ok(Command::ForwardPort(Box::new(model::PortForward { tenant, target, continues, pod })))
}

/// A resource of a simple kind: `registry acme/main {"address":"registry.example.com"}`.
fn object(words: &mut ScriptWords) -> ParseResult<Command> {
    let kind = ObjectKind::ALL.iter().find(|kind| kind.word() == words.verb());
    let kind = kind.ok_or("unknown kind")?.field();
    let (tenant, name) = words.pair()?;
    let fields: serde_json::Value = serde_json::from_str(&words.next()?)?;
    let spec = serde_json::from_value(serde_json::json!({ kind: fields }))?;
    Ok(Command::ApplyObject { tenant, draft: draft(name, words)?, spec })
}

/// `secret acme/db password=one user=shop`: the values are as if they were encrypted; `keyed=2` names their key.
fn secret(words: &mut ScriptWords) -> ParseResult<Command> {
    let (tenant, name) = words.pair()?;
    let (key, memory_only) = (words.number("keyed")?.unwrap_or(1), words.flag("memory-only"));
    let value = |text: &String| SealedValue {
        key: u32::try_from(key).unwrap_or_default(),
        digest: parse::digest(text),
        sealed: format!("{key}:{text}").into_bytes(),
    };
    let values = words.pairs.iter().filter(|(key, _)| !["rev", "by", "id"].contains(&key.as_str()));
    let values = values.map(|(key, text)| (key.clone(), value(text))).collect();
    words.pairs.retain(|key, _| ["rev", "by", "id"].contains(&key.as_str()));
    let spec = Box::new(ObjectSpec::Secret(Secret { values, memory_only }));
    Ok(Command::ApplyObject { tenant, draft: draft(name, words)?, spec })
}

/// The key of a machine, all alike unless one is named.
pub(crate) fn key(words: &mut ScriptWords) -> Digest {
    parse::digest(&words.take("key").unwrap_or_else(|| "machine".into()))
}

/// 64 digits that follow from a letter; another text is taken as it is.
fn hash(secret: &str) -> String {
    if secret.len() == 1 { secret.repeat(64) } else { secret.into() }
}

/// `everywhere`, or a tenant.
fn role(word: String) -> Role {
    match word.as_str() {
        "viewer" => Role::Viewer,
        "secrets" => Role::Secrets,
        "exec" => Role::Exec,
        "tunnel" => Role::Tunnel,
        "support" => Role::Support,
        "deployer" => Role::Deployer,
        "operator" => Role::Operator,
        _ => Role::Admin,
    }
}

fn scope(words: &mut ScriptWords) -> ParseResult<Scope> {
    let word = words.next()?;
    Ok(match word.as_str() {
        "everywhere" => Scope::Cluster,
        tenant => Scope::Tenant(parse::name(tenant)?),
    })
}

fn delete(words: &mut ScriptWords) -> ParseResult<Command> {
    let force = words.flag("force");
    let kind = words.next()?;
    Ok(match kind.as_str() {
        "tenant" => Command::DeleteTenant { tenant: words.name()? },
        "token" => Command::RevokeToken { id: words.name()? },
        "node" => Command::RemoveNode { id: NodeId(words.next()?.parse()?) },
        kind => {
            let (tenant, name) = words.pair()?;
            match kind {
                "host" => Command::DeleteHost { tenant, host: name, force },
                "cluster" => Command::DeleteCluster {
                    tenant,
                    cluster: name,
                    force,
                    keep_releases: words.flag("keep-releases").into(),
                },
                "deployment" => Command::DeleteDeployment { tenant, deployment: name, force },
                "image" => Command::DeleteImage { tenant, digest: parse::digest(name.as_str()) },
                "package" => {
                    Command::DeletePackage { tenant, package: name, version: words.next()? }
                }
                word => {
                    let kind = ObjectKind::ALL.iter().find(|kind| kind.word() == word);
                    let kind = *kind.ok_or_else(|| format!("unknown kind {word}"))?;
                    Command::DeleteObject { tenant, kind, name }
                }
            }
        }
    })
}

/// A public key that consists of one letter.
pub(crate) fn signing_key(letter: &str) -> String {
    format!("MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAE{}==", letter.repeat(86))
}

/// `ports=http,admin:9000 copies=stateless ready=http`.
fn serving(words: &mut ScriptWords) -> ParseResult<ServiceSpec> {
    let ports = words.take("ports").unwrap_or_default();
    let port = |text: &str| -> ParseResult<(Name, Option<u16>)> {
        Ok(match text.split_once(':') {
            Some((port, number)) => (parse::name(port)?, Some(number.parse()?)),
            None => (parse::name(text)?, None),
        })
    };
    let mut serving = ServiceSpec {
        ports: ports
            .split(',')
            .filter(|port| !port.is_empty())
            .map(port)
            .collect::<ParseResult<_>>()?,
        copies: match words.take("copies").as_deref() {
            Some("stateless") => ReplicaMode::Stateless,
            Some("every-host") => ReplicaMode::EveryHost,
            _ => ReplicaMode::Partitions,
        },
        ..ServiceSpec::default()
    };
    if let Some(port) = words.take("ready") {
        let port = ProbePort::Named(parse::name(&port)?);
        let check = ProbeCheck::HttpGet { path: "/health".into(), port };
        serving.probes.readiness = Some(Probe::new(check));
    }
    Ok(serving)
}

/// `1,50%,color:blue`, each with the same time to soak. One that ends with `!` needs approval.
fn waves(words: &mut ScriptWords) -> ParseResult<Vec<Wave>> {
    let soak_ms = words.take("soak").map(parse::duration_ms).transpose()?.unwrap_or(0);
    let text = words.take("waves").unwrap_or_default();
    let wave = |text: &str| -> ParseResult<Wave> {
        let (text, approval) = (text.trim_end_matches('!'), text.ends_with('!').into());
        let clusters = match (text.strip_suffix('%'), text.split_once(':')) {
            (Some(percent), _) => WaveClusters::Percent(percent.parse()?),
            (None, Some((key, value))) => {
                WaveClusters::Selector([(key.into(), value.into())].into())
            }
            (None, None) => WaveClusters::Count(text.parse()?),
        };
        Ok(Wave { clusters, soak_ms, approval })
    };
    text.split(',').filter(|wave| !wave.is_empty()).map(wave).collect()
}

/// `after="web:db,db:disk"` orders applications, `mount=/srv` gives them a folder of the host,
/// `volume="data:/data"` a volume.
fn process(application: &Name, words: &mut ScriptWords) -> ParseResult<Process> {
    let mut process = Process::default();
    process.namespace.0 = words.take("namespace").unwrap_or_default();
    process.stop_after_ms.0 =
        words.take("stop-after").map(parse::duration_ms).transpose()?.unwrap_or(0);
    process.failover_without_data.0 = words.take("failover-empty").map(|word| word == "yes");
    process.address.0 = words.take("lasting").unwrap_or_default();
    let after = words.take("after").unwrap_or_default();
    for (later, first) in after.split(',').filter_map(|pair| pair.split_once(':')) {
        if later == application.as_str() {
            process.after.push(parse::name(first)?);
        }
    }
    if let Some(host_path) = words.take("mount") {
        let (path, read_only) =
            ("/host".into(), words.take("mode").is_some_and(|mode| mode == "ro"));
        process.volumes.push(Volume { path, host_path, read_only, ..Volume::default() });
    }
    if let Some(text) = words.take("volume") {
        let (name, path) =
            text.split_once(':').map_or((None, text.as_str()), |(name, path)| (Some(name), path));
        let name = name.map(parse::name).transpose()?.into();
        let external = words.take("external").is_some().into();
        process.volumes.push(Volume { path: path.into(), name, external, ..Volume::default() });
    }
    crate::task::add_to(&mut process, words)?;
    let mut process = crate::group::with_settings(process, words)?;
    process.container.cap_add.extend(words.take("capability"));
    process.container.privileged = words.take("privileged").is_some();
    Ok(process)
}

/// An application whose content is the image `image`.
fn application(name: Name, image: &str, words: &mut ScriptWords) -> ParseResult<Application> {
    let usual = Resources { cpu_millis: 100, memory_bytes: 64 << 20 };
    let role = words.take("role").unwrap_or_else(|| "main".into());
    let zones = words.take("zones").unwrap_or_default();
    let zones = zones.split(',').filter(|zone| !zone.is_empty()).map(parse::name);
    let value = words.take("value").unwrap_or_else(|| "value".into());
    let env = words.take("env").map(|name| (name, Value::Literal(value)));
    let secret = words.take("secret").map(|text| -> ParseResult<_> {
        let (name, key) = text.split_once('/').ok_or("wants secret=NAME/KEY")?;
        if name.contains('$') {
            let own = model::ValuePart::SiteSecret { pattern: name.into(), key: key.into() };
            let before = words.take("before-secret").map(model::ValuePart::Text);
            return Ok(("SECRET".into(), Value::Joined(before.into_iter().chain([own]).collect())));
        }
        let (name, key) = (parse::name(name)?, key.to_owned());
        let variable = words.take("secret-file");
        let (file, path) = (variable.is_some().into(), Default::default());
        Ok((
            variable.unwrap_or_else(|| "SECRET".to_owned()),
            Value::SecretRef { name, key, file, path },
        ))
    });
    let env = env.into_iter().chain(secret.transpose()?).chain(crate::task::variables(words)?);
    Ok(Application {
        version: words.take("app-version").unwrap_or_else(|| "1".into()),
        driver: parse::driver(&words.take("driver").unwrap_or_else(|| "wasm".into()))?,
        num_partitions: u32::try_from(words.number("partitions")?.unwrap_or(1))?,
        artifacts: [(parse::name(&role)?, parse::digest(image))].into(),
        limits: parse::resources(words, usual)?,
        on_disconnect: parse::policy(
            &words.take("policy").unwrap_or_else(|| "keep_running".into()),
        )?,
        stop_grace_ms: words.number("grace")?.unwrap_or(1_000),
        env: env.collect(),
        zones: zones.collect::<ParseResult<_>>()?,
        serving: serving(words)?.into(),
        process: process(&name, words)?.into(),
        name,
    })
}

/// `package acme/shop 1 web=web-v1 api=api-v1 partitions=4 ..`: options hold for all applications, and `web.memory=1G`
/// for one.
fn package(words: &mut ScriptWords) -> ParseResult<Command> {
    let (tenant, name) = words.pair()?;
    let version = words.next()?;
    let mut applications = Vec::new();
    for word in words.rest() {
        let (app, image) = word.split_once(':').ok_or("wants app:image")?;
        let kept = words.pairs.clone();
        crate::group::select_options(app, words);
        let mut application = application(parse::name(app)?, image, words)?;
        crate::group::add_contents(&mut application, words)?;
        applications.push(application);
        words.pairs = kept;
    }
    let is_own =
        |own: &str| applications.iter().any(|application| application.name.as_str() == own);
    words.pairs.retain(|key, _| {
        key != "artifact" && !key.split_once('.').is_some_and(|(own, _)| is_own(own))
    });
    application(name.clone(), "x", words)?;
    let catalog = Box::new(catalog::entry(words)?).into();
    Ok(Command::ApplyPackage { tenant, draft: draft(name, words)?, version, applications, catalog })
}

fn strategy(words: &mut ScriptWords) -> ParseResult<Strategy> {
    let mut strategy = Strategy::new(u32::try_from(words.number("max")?.unwrap_or(1))?);
    strategy.waves.0 = waves(words)?;
    strategy.max_surge.0 = u32::try_from(words.number("surge")?.unwrap_or(0))?;
    strategy.progress_deadline_ms.0 = words.take("deadline").map(parse::duration_ms).transpose()?;
    strategy.respect_maintenance.0 = words.flag("in-window");
    strategy.ignore_windows.0 = words.flag("ignore-windows");
    strategy.rehearse.0 = words.flag("rehearse");
    if let Some(word) = words.take("before-update") {
        strategy.before_update.0 = serde_json::from_value(word.into())?;
    }
    if words.take("on-failure").is_some_and(|action| action == "pause") {
        strategy.on_failure.0 = OnFailure::Pause;
    }
    Ok(strategy)
}

/// `on=north site-env=NAME site-secret=NAME site-profile=gpu site-params="A=1"`.
fn site(words: &mut ScriptWords) -> ParseResult<Option<ClusterOverride>> {
    let clusters = match (words.take("on"), words.take("on-color")) {
        (Some(cluster), _) => Targets::Clusters([parse::name(&cluster)?].into()),
        (_, Some(color)) => Targets::Selector([("color".to_owned(), color)].into()),
        _ => return Ok(None),
    };
    let env = words.take("site-env").map(|variable| (variable, Value::Literal("site".into())));
    let secret =
        words.take("site-secret").map(|text| parse::name(&text)).transpose()?.map(|name| {
            let (key, (file, path)) = ("site".to_owned(), Default::default());
            ("SITE".to_owned(), Value::SecretRef { name, key, file, path })
        });
    let changes = Override { env: env.into_iter().chain(secret).collect(), ..Override::default() };
    Ok(Some(ClusterOverride {
        clusters,
        overrides: [(parse::name("web")?, changes)].into(),
        profile: words.take("site-profile").map(|text| parse::name(&text)).transpose()?.into(),
        parameters: catalog::values(words.take("site-params"))?.into(),
    }))
}

/// `to=north,south`, `to=required`, `select=color:blue` or `terms="color:blue|red,!size"`.
fn targets(words: &mut ScriptWords) -> ParseResult<Targets> {
    let list = |text: Option<String>| -> Vec<String> {
        let text = text.unwrap_or_default();
        text.split(',').filter(|word| !word.is_empty()).map(str::to_owned).collect()
    };
    if let Some(terms) = words.take("terms") {
        let term = |text: String| {
            let mut parts = text.trim_start_matches('!').split(':');
            model::LabelTerm {
                key: parts.next().unwrap_or_default().to_owned(),
                values: parts.next().map(|all| all.split('|').map(str::to_owned).collect()),
                is_negated: text.starts_with('!'),
            }
        };
        let terms = list(Some(terms)).into_iter().map(term).collect();
        return Ok(Targets::Expression(model::LabelExpression(terms)));
    }
    Ok(match words.take("to") {
        Some(to) if to == "required" => Targets::Required,
        Some(to) => {
            let names = list(Some(to)).into_iter().map(|text| parse::name(&text));
            Targets::Clusters(names.collect::<ParseResult<_>>()?)
        }
        None => {
            let pairs = list(words.take("select"));
            let pairs = pairs.iter().map(|pair| pair.split_once(':').unwrap_or((pair, "")));
            Targets::Selector(pairs.map(|(key, value)| (key.into(), value.into())).collect())
        }
    })
}

/// `deploy acme/shop package version to=north,south select=color:blue max=1 partitions.web=3`.
fn deploy(words: &mut ScriptWords) -> ParseResult<Command> {
    let (tenant, name) = words.pair()?;
    let (package, version) = (words.name()?, words.next()?);
    let targets = targets(words)?;
    let mut overrides: BTreeMap<Name, Override> = BTreeMap::new();
    for (key, value) in words.pairs.clone() {
        let Some((what, app)) = key.split_once('.') else { continue };
        words.take(&key);
        let changes = overrides.entry(parse::name(app)?).or_default();
        match what {
            "partitions" => changes.num_partitions = Some(value.parse()?),
            "memory" => {
                let memory_bytes = parse::bytes(&value)?;
                changes.limits = Some(Resources { cpu_millis: 100, memory_bytes });
            }
            "env" => {
                changes.env.insert(value, Value::Literal("new".into()));
            }
            "only" => changes.targets.0 = Some(Targets::Selector([("color".into(), value)].into())),
            what => return Err(format!("unknown override {what}").into()),
        }
    }
    let strategy = strategy(words)?;
    let sites = site(words)?;
    let restarts = u32::try_from(words.number("restarts")?.unwrap_or(0))?;
    let (stopped, follows) = (words.flag("stopped"), words.flag("follow"));
    let profile = words.take("profile").map(|text| parse::name(&text)).transpose()?;
    let stopped_on = words.take("stopped-on").unwrap_or_default();
    let (later, named): (Vec<_>, Vec<_>) =
        stopped_on.split_terminator(',').partition(|name| *name == "later");
    let clusters = named.into_iter().map(parse::name).collect::<Result<_, _>>()?;
    let spec = Box::new(DeploymentSpec {
        stopped_on: model::StoppedOn { clusters, later: (!later.is_empty()).into() }.into(),
        package,
        version,
        profile,
        overrides,
        targets,
        strategy,
        on_clusters: sites.into_iter().collect::<Vec<_>>().into(),
        stopped: stopped.into(),
        restarts: restarts.into(),
        follows_certified: follows.into(),
        parameters: catalog::values(words.take("params"))?.into(),
        restarts_of: model::Added(
            words.take("restart").map(|part| (part, 1)).into_iter().collect(),
        ),
    });
    Ok(Command::ApplyDeployment { tenant, draft: draft(name, words)?, spec })
}

/// `connect acme/h1`. With `unjoined`, a machine that has not joined tries it.
fn connect(world: &mut ScriptRunner, words: &mut ScriptWords) -> ParseResult<Command> {
    let (tenant, host) = words.pair()?;
    let node = NodeId(words.number("node")?.unwrap_or(1));
    let agent_key = key(words);
    if !words.flag("unjoined") {
        crate::setup::join(world, &tenant, &host, agent_key);
    }
    let profile = Box::new(parse::profile(words)?);
    Ok(Command::ConnectHost { tenant, host, node, agent_key, profile })
}

fn node(world: &ScriptRunner, words: &mut ScriptWords) -> ParseResult<Command> {
    Ok(match words.verb() {
        "lose" => {
            let (tenant, host) = words.pair()?;
            let session = match words.number("session")? {
                Some(session) => session,
                None => {
                    let row = world.state.host(&tenant, &host);
                    row.map_or(Contact::Never, |row| row.contact).session()
                }
            };
            let lease_ms = words.take("lease").map_or(Ok(0), parse::duration_ms)?.into();
            Command::LoseHost { tenant, host, session, lease_ms }
        }
        "advance-time" => Command::AdvanceTime { tenant: words.name()? },
        "advance-rollout" => {
            let (tenant, deployment) = words.pair()?;
            Command::AdvanceRollout { tenant, deployment }
        }
        "image" => {
            let (tenant, image) = words.pair()?;
            let digest = parse::digest(image.as_str());
            let size_bytes = words.number("size")?.unwrap_or(1_000);
            let app = words.take("app").unwrap_or_else(|| "web".into());
            let main = words.take("main").unwrap_or_else(|| image.to_string());
            let interpreters = model::Added(words.take("needs").into_iter().collect());
            let placeholders = model::Added(words.take("fills").into_iter().collect());
            let mut parts = model::ImageParts { interpreters, placeholders, ..Default::default() };
            parts.names.extend(words.take("name"));
            parts.chosen_in.extend(words.take("chosen").as_deref().map(parse::name).transpose()?);
            parts.signers.extend(words.take("signer").map(|letter| signing_key(&letter)));
            let application = Box::new(application(parse::name(&app)?, &main, words)?);
            Command::RegisterImage { tenant, digest, size_bytes, application, parts: parts.into() }
        }
        "use-token" => Command::UseToken {
            id: words.name()?,
            secret_hash: hash(&words.take("secret").unwrap_or_default()),
            host: words.take("host").map(|text| parse::name(&text)).transpose()?,
            key: key(words),
            machine: machine(words).into(),
        },
        "node" => Command::ApplyNode {
            id: NodeId(words.next()?.parse()?),
            peer_addr: words.take("peer").unwrap_or_else(|| "10.0.0.1:7101".into()),
            client_addr: words.take("client").unwrap_or_else(|| "10.0.0.1:7100".into()),
            feature_level_max: parse::level(words, "rules")?,
        },
        "mark" => Command::MarkNode {
            id: NodeId(words.next()?.parse()?),
            alive: words.next()? == "alive",
        },
        _ => Command::RaiseFeatureLevel { level: words.next()?.parse()? },
    })
}
