//! Verbs about backups.

use crate::{
    ScriptRunner,
    parse::{self, ParseResult, ScriptWords},
    verbs::operator,
};
use model::{
    BackedUpVolume, Backup, BackupCommand, BackupDump, BackupFailure, BackupKey, BackupMethod,
    BackupPolicy, BackupReport, BackupVerification, Caller, Command, Draft, Name, ObjectSpec,
    Retention, Revision, Schedule, State, VolumeCommand,
};
use std::fmt::Write as _;

/// `backup policy acme/nightly for=shop,till [to=/mnt/nas] [password=key] [login=s3] [rate=1MB] [dump=shop:db]`, or
/// `backup run|verify|forget|report|drill|plan|rehearsed acme/h1 shop/north`.
pub(crate) fn command(
    world: &ScriptRunner,
    words: &mut ScriptWords,
) -> ParseResult<(Caller, Command)> {
    let action = words.next()?;
    let (tenant, host) = words.pair()?;
    if action == "policy" {
        let (labels, annotations) = Default::default();
        let draft = Draft { name: host, labels, annotations, if_revision: None };
        let spec = Box::new(ObjectSpec::BackupPolicy(policy(words)?));
        return Ok((operator(), Command::ApplyObject { tenant, draft, spec }));
    }
    let (deployment, cluster) = words.pair()?;
    let key = BackupKey { tenant: tenant.clone(), deployment, cluster, host: host.clone() };
    let (caller, command) = match action.as_str() {
        "run" => (operator(), BackupCommand::Run),
        "verify" => {
            (operator(), BackupCommand::Verify { id: words.take("backup").unwrap_or_default() })
        }
        "forget" => (operator(), BackupCommand::Forget),
        "drill" => (operator(), BackupCommand::Rehearse(None)),
        "plan" => (
            operator(),
            BackupCommand::Rehearse(Some(Box::new(world.state.rehearsed_version(&key)))),
        ),
        "rehearsed" => (Caller::Agent { tenant, host }, rehearsed(&world.state, &key, words)?),
        _ => (
            Caller::Agent { tenant, host },
            BackupCommand::Report(Box::new(report(world, &key, words)?)),
        ),
    };
    Ok((caller, Command::Volume(Box::new(VolumeCommand::Backup(key, command)))))
}

/// `Update Failed` answers the present order of that kind, and with `late` another one.
fn rehearsed(
    state: &State,
    key: &BackupKey,
    words: &mut ScriptWords,
) -> ParseResult<BackupCommand> {
    let kind = serde_json::from_value(words.next()?.into())?;
    let id = state.rehearsal_order(key, kind).map_or(0, |order| order.id);
    Ok(BackupCommand::Rehearsed(Box::new(model::RehearsalResult {
        kind,
        outcome: serde_json::from_value(words.next()?.into())?,
        id: id ^ u64::from(words.flag("late")),
        message: "the rows are not unique".to_owned(),
        version: String::new(),
        backup: String::new(),
        restore_ms: 0,
        checked: Vec::new(),
        left_out: Default::default(),
        output: String::new(),
    })))
}

fn policy(words: &mut ScriptWords) -> ParseResult<BackupPolicy> {
    let (names, dump) =
        (words.take("for").unwrap_or_default(), words.take("dump").unwrap_or_default());
    let method = |name: &str| match dump.split_once(':').filter(|(own, _)| *own == name) {
        Some((_, application)) => BackupMethod::Dump(BackupDump {
            application: Name::new(application).unwrap(),
            dump: vec!["dump".to_owned()],
            load: vec!["load".to_owned()],
            files: Default::default(),
            pod: Default::default(),
        }),
        None => BackupMethod::Pause,
    };
    let deployments =
        names.split_terminator(',').map(|name| Ok((parse::name(name)?, method(name))));
    let [saved, omitted] = ["saves", "omits"].map(|word| {
        words.take(word).unwrap_or_default().split_terminator(',').map(str::to_owned).collect()
    });
    let (time_zone, overlap, catch_up_ms, suspended, site_time) = Default::default();
    let logins = words.take("logins");
    let cron = "@daily".to_owned();
    let schedule = Schedule { cron, time_zone, overlap, catch_up_ms, suspended, site_time };
    let mut checks = std::collections::BTreeMap::new();
    if let Some((name, application)) = words.take("check").unwrap_or_default().split_once(':') {
        let (application, command) = (parse::name(application)?, vec!["count".to_owned()]);
        checks.insert(parse::name(name)?, model::RehearsalCheck { application, command });
    }
    Ok(BackupPolicy {
        deployments: deployments.collect::<ParseResult<_>>()?,
        rehearse: words.take("drills").map(|cron| Schedule { cron, ..schedule.clone() }).into(),
        checks: checks.into(),
        schedule,
        repository: words.take("to").unwrap_or_else(|| "rest:https://nas/acme".to_owned()),
        password: parse::name(&words.take("password").unwrap_or_else(|| "key".to_owned()))?,
        credentials: words.take("login").map(|name| parse::name(&name)).transpose()?,
        retention: Some(Retention::DEFAULT),
        rate: words.take("rate").unwrap_or_default(),
        format: words.number("format")?.map_or(0, |format| format as u32).into(),
        before_update: Default::default(),
        host_paths: model::HostPathChoices { saved, omitted }.into(),
        login_per_cluster: (logins.as_deref() == Some("each")).into(),
        shared_login: (logins.as_deref() == Some("shared")).into(),
    })
}

/// `backup=a2` is the second backup of the copy `a`, with the volumes of the host's order. `failure=Unreachable` and
/// `detail=TEXT` describe the last attempt, `ran` answers a run, and `verified` or `damaged` a verification.
fn report(
    world: &ScriptRunner,
    key: &BackupKey,
    words: &mut ScriptWords,
) -> ParseResult<BackupReport> {
    let order = world
        .state
        .backup_target(&key.tenant, key.clone())
        .map(|own| world.state.backup_order(&own));
    let repository = words.take("in").or_else(|| Some(order.as_ref()?.repository.clone()));
    let volume = |id: &model::VolumeId| BackedUpVolume {
        id: id.clone(),
        size_bytes: 1,
        mark: Default::default(),
    };
    let newest = words.take("backup").map(|id| Backup {
        copy: id[..1].to_owned(),
        number: id[1..].parse().unwrap_or_default(),
        id,
        time: world.state.globals.time,
        mode: order.as_ref().map(|own| own.method.mode()).unwrap_or_default(),
        size_bytes: 1,
        sent_bytes: 1,
        pause_ms: 1,
        volumes: order
            .iter()
            .flat_map(|own| own.volumes.iter().chain(&*own.host_folders))
            .map(volume)
            .collect(),
        version: order.as_ref().map(|own| own.version.clone()).unwrap_or_default(),
        repository: repository.unwrap_or_default(),
        has_folders: order.as_ref().is_some_and(|own| *own.format == BackupPolicy::FOLDERS).into(),
        omission: None.into(),
    });
    let detail = words.take("detail").unwrap_or_default();
    let cause =
        words.take("failure").map(|word| serde_json::from_value(word.into())).transpose()?;
    let damaged = BackupFailure { cause: model::BackupCause::Damaged, detail: String::new() };
    let damaged = words.flag("damaged").then_some(damaged);
    let verified = order.as_ref().filter(|_| words.flag("verified") || damaged.is_some());
    Ok(BackupReport {
        newest,
        damage: None.into(),
        versions: words.take("versions").map(|all| all.split(',').map(Into::into).collect()).into(),
        update: copies(&world.state, key, words)?.into(),
        failure: cause.map(|cause| BackupFailure { cause, detail }),
        ran: order.as_ref().filter(|_| words.flag("ran")).map_or(Revision(0), |own| own.run),
        verification: verified.map(|own| BackupVerification {
            request: own.verify,
            id: own.verify_id.clone(),
            failure: damaged,
        }),
    })
}

/// `copies="a:1:2:Needed"` is the copy `a`, written by generation 1 and made before generation 2. With `returned` the
/// host has restored a copy by itself, with `blocked=2` it cannot make the copy that generation 2 requires, and with
/// `lacks=store` its copies lack that volume.
fn copies(
    state: &State,
    key: &BackupKey,
    words: &mut ScriptWords,
) -> ParseResult<model::UpdateCopies> {
    let revision = |generation: &str| -> ParseResult<Revision> {
        let row = state.deployment(&key.tenant, &key.deployment).ok_or("no such deployment")?;
        let mut all = row.generations().into_iter();
        let found = all.find(|(number, ..)| number.to_string() == generation);
        Ok(*found.ok_or("no such generation")?.2.revision)
    };
    let (mut all, lacks) = (model::UpdateCopies::default(), words.take("lacks"));
    let mut volumes = Vec::from_iter(state.volumes_to_back_up(key).map(|(at, _)| at.id.clone()));
    volumes.retain(|id| Some(id.to_string()) != lacks);
    for text in words.take("copies").unwrap_or_default().split_terminator(',') {
        let [id, written_by, before, word] = text.split(':').collect::<Vec<_>>()[..] else {
            return Err("a copy has four parts".into());
        };
        all.copies.push(model::UpdateCopy {
            id: id.to_owned(),
            volumes: volumes.clone(),
            written_by: revision(written_by)?,
            before: revision(before)?,
            state: serde_json::from_value(word.into())?,
            ..Default::default()
        });
    }
    all.event = words.flag("returned").then_some(model::CopyEvent {
        kind: model::CopyEventKind::Returned(Revision(1)),
        before: Revision(1),
        time: all.copies.last().map_or(state.globals.time, |copy| copy.time),
    });
    if let Some(generation) = words.take("blocked") {
        let failure = BackupFailure { cause: model::BackupCause::NoSpace, detail: String::new() };
        let (kind, time) = (model::CopyEventKind::Blocked(failure), state.globals.time);
        all.event = Some(model::CopyEvent { kind, before: revision(&generation)?, time });
    }
    Ok(all)
}

/// `show backups acme/h1`: the policies' problems, and the orders and records of a host.
pub(crate) fn show(state: &State, words: &mut ScriptWords) -> ParseResult<String> {
    let ((tenant, host), mut out) = (words.pair()?, String::new());
    for (meta, policy) in state.backup_policies(&tenant) {
        let left_out = state
            .unprotected_by(&tenant, policy)
            .into_iter()
            .map(|own| format!("leaves out {own}"));
        let shared = state.check_shared_login(&tenant, &meta.name, policy).err();
        let problems = state.backup_policy_problem(&tenant, policy).into_iter();
        for text in problems.chain(shared.map(|rejection| rejection.message)).chain(left_out) {
            writeln!(out, "{}: {text}", meta.name)?;
        }
    }
    for order in state.backup_orders(&tenant, &host) {
        let volumes: Vec<_> =
            order.volumes.iter().chain(&*order.host_folders).map(ToString::to_string).collect();
        let (name, mode) = (&order.deployment, order.method.mode());
        if !order.has_repository() {
            writeln!(
                out,
                "order {name}: copies of {volumes:?} {:?}",
                order.update.0.map(|own| own.mode)
            )?;
            continue;
        }
        write!(
            out,
            "order {name}: {mode:?} {volumes:?} to {} {:?}",
            order.repository, order.login_keys
        )?;
        let flags = [
            (" held", order.hold),
            (" run", order.run.0 > 0),
            (" verify", order.verify.0 > 0),
            (" folders", *order.format == BackupPolicy::FOLDERS),
            (" exists", *order.has_backups),
            (" after a theft", !order.retired.is_empty()),
        ];
        writeln!(out, "{}", String::from_iter(flags.iter().filter(|own| own.1).map(|own| own.0)))?;
    }
    for order in state.rehearsal_orders(&tenant, &host) {
        let model::RehearsedVersion { version, jobs, left_out } = order.subject;
        let (due, check) = (order.due.map(|due| due.0.cron), order.check.map(|own| own.command));
        writeln!(out, "rehearse {:?} of {version}, due {due:?}, check {check:?}", order.kind)?;
        for model::RehearsedJob { key, workload, migrations } in jobs {
            let (count, env) = (migrations.len(), serde_json::to_string(&workload.env)?);
            writeln!(out, "  {key} after {count} migrations, with {env}")?;
        }
        for (application, reason) in left_out {
            writeln!(out, "  without {application}: {reason}")?;
        }
    }
    for (key, record) in state.backups_of(&tenant, None, None).filter(|(key, _)| key.host == host) {
        writeln!(out, "record {key}: {record}")?;
    }
    Ok(if out.is_empty() { "no backups\n".to_owned() } else { out })
}
