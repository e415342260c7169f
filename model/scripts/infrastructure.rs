//! Verbs about windows, operations and joining machines.

use crate::{
    ScriptRunner, control,
    parse::{self, ParseResult, ScriptWords},
    verbs::operator,
};
use model::{
    Calendar, Caller, Command, HostRunState, InfrastructureCommand, Interval, JoinRules, MachineId,
    ObjectKind, State,
};

/// `lease 90s ended=13` sets the lease of the fleet.
pub(crate) fn lease(words: &mut ScriptWords) -> ParseResult<(Caller, Command)> {
    let ttl_ms = parse::duration_ms(words.next()?)?;
    let ended = words.take("ended").map(|text| text.parse().map(model::Revision)).transpose()?;
    let command = InfrastructureCommand::SetLease { ttl_ms, ended };
    Ok((control(), Command::Infrastructure(Box::new(command))))
}

/// `promote acme/shop [force]` is about the present generation.
fn promotion(
    state: &State,
    (tenant, deployment): (model::Name, model::Name),
    words: &mut ScriptWords,
) -> ParseResult<InfrastructureCommand> {
    let generation = state.deployment(&tenant, &deployment).ok_or("no deployment")?.meta.generation;
    Ok(InfrastructureCommand::Promote {
        tenant,
        deployment,
        generation,
        force: words.flag("force"),
    })
}

/// `pin acme/shop north [to=2]`, or `unpin acme/shop north [now]`.
fn pin(
    tenant: model::Name,
    deployment: model::Name,
    words: &mut ScriptWords,
) -> ParseResult<InfrastructureCommand> {
    let cluster = words.name()?;
    let action = match words.take("to") {
        Some(generation) => model::PinAction::RollBack(generation.parse()?),
        None if words.verb() == "pin" => model::PinAction::Keep,
        None => model::PinAction::Lift { now: words.flag("now") },
    };
    let reason = String::new();
    Ok(InfrastructureCommand::Pin(model::PinRequest {
        tenant,
        deployment,
        cluster,
        action,
        reason,
    }))
}

/// `programs acme/IMAGE [none]`.
fn programs(
    tenant: model::Name,
    image: &model::Name,
    words: &mut ScriptWords,
) -> InfrastructureCommand {
    let (image, architectures) = (parse::digest(image.as_str()), ["aarch64".to_owned()].into());
    let programs = model::HostPrograms { tenant, image, architectures };
    InfrastructureCommand::SetPrograms((!words.flag("none")).then_some(programs))
}

/// `calendar acme/night from=1h to=2h` counts from now. `host-report acme/h1 failed` is about the present run.
pub(crate) fn command(
    world: &ScriptRunner,
    words: &mut ScriptWords,
) -> ParseResult<(Caller, Command)> {
    let (tenant, name) = words.pair()?;
    let (caller, command) = match words.verb() {
        "calendar" => {
            let key = (tenant.clone(), ObjectKind::Window, name.clone());
            let row = world.state.objects.get(&key).ok_or("no window")?;
            let mut time = |key| {
                ParseResult::Ok(
                    world.time.plus_ms(parse::duration_ms(words.take(key).ok_or(key)?)?),
                )
            };
            let intervals =
                vec![Interval { start: time("from")?, end: time("to")?, text: "02:00".to_owned() }];
            let (zone, calendar) =
                (words.take("zone").unwrap_or_default(), Calendar { intervals, known_until: None });
            let (window, generation) = (row.meta.uid, row.meta.generation);
            let set = InfrastructureCommand::SetCalendar {
                tenant,
                window,
                name,
                generation,
                zone,
                calendar,
            };
            (control(), set)
        }
        "operate" => {
            (control(), InfrastructureCommand::AdvanceOperation { tenant, operation: name })
        }
        "retry-operation" => {
            (operator(), InfrastructureCommand::RetryOperation { tenant, operation: name })
        }
        "programs" => (operator(), programs(tenant, &name, words)),
        "update-now" => (operator(), InfrastructureCommand::UpdateNow { tenant, deployment: name }),
        "promote" => (operator(), promotion(&world.state, (tenant, name), words)?),
        "pin" | "unpin" => (operator(), pin(tenant, name, words)?),
        "restart" => {
            let cluster = words.take("cluster").map(|text| parse::name(&text)).transpose()?;
            let (scope, now) =
                (model::RestartScope { cluster, ..Default::default() }, words.flag("now"));
            (operator(), InfrastructureCommand::Restart { tenant, deployment: name, scope, now })
        }
        "readmit" => {
            let agent_key = crate::verbs::key(words);
            (control(), InfrastructureCommand::RequestReadmission { tenant, host: name, agent_key })
        }
        "approve" => (operator(), approval(tenant, name)),
        "accept-exposure" => {
            (operator(), InfrastructureCommand::AcceptExposure { tenant, host: name })
        }
        "retire" => (operator(), InfrastructureCommand::RetireRepository { tenant, cluster: name }),
        "confirm-routes" => {
            let caller = Caller::Agent { tenant: tenant.clone(), host: name.clone() };
            let revision = world.state.globals.revision;
            (caller, InfrastructureCommand::ConfirmRoutes { tenant, host: name, revision })
        }
        _ => {
            let row = world.state.host(&tenant, &name);
            let run = row.and_then(model::Host::present_run).ok_or("no run")?.id;
            let state = reported_state(words);
            let caller = Caller::Agent { tenant: tenant.clone(), host: name.clone() };
            let text = words.take("text").unwrap_or_default();
            (caller, InfrastructureCommand::Report { tenant, host: name, run, state, text })
        }
    };
    Ok((caller, Command::Infrastructure(Box::new(command))))
}

fn reported_state(words: &mut ScriptWords) -> HostRunState {
    match (words.flag("failed"), words.flag("running")) {
        (true, _) => HostRunState::Failed,
        (_, true) => HostRunState::Running,
        _ => HostRunState::Succeeded,
    }
}

/// The state of an operation on each of its hosts, in one line.
fn hosts_of(state: &State, tenant: &model::Name, operation: &model::Name) -> String {
    let hosts = state.hosts.iter().filter(|((of, _), _)| of == tenant);
    let runs = hosts.filter_map(|((_, name), host)| {
        let run = host.runs.iter().rfind(|run| run.operation == *operation)?;
        let watched = run.watched().map(|_| state.watch_text((tenant, host), run));
        let text = watched.unwrap_or_else(|| run.text.clone());
        Some(format!("{name} {} {text}", run.state.as_str()).trim_end().to_owned())
    });
    format!("{operation}: [{}]\n", runs.collect::<Vec<_>>().join(" | "))
}

fn peers_of(state: &State, tenant: &model::Name, host: &model::Name) -> Option<Vec<String>> {
    Some(state.peers_of(tenant, host)?.map(|row| row.meta.name.to_string()).collect())
}

pub(crate) fn show(state: &State, what: &str, words: &mut ScriptWords) -> ParseResult<String> {
    let (tenant, name) = words.pair()?;
    Ok(match what {
        "labels" => {
            let of_host = state.host(&tenant, &name).into_iter().flat_map(model::Host::labels);
            let all = of_host
                .chain(state.cluster(&tenant, &name).into_iter().flat_map(model::Cluster::labels));
            format!(
                "{name}: {}\n",
                all.map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" ")
            )
        }
        "progress" => progress(state, (&tenant, &name), words)?,
        "obstacle" => {
            let (host, now) =
                (state.host(&tenant, &words.name()?).ok_or("no host")?, state.globals.time);
            let Some(model::ObjectSpec::Operation(operation)) =
                state.object(&tenant, ObjectKind::Operation, &name)
            else {
                return Err("no operation".into());
            };
            format!("{:?}\n", state.obstacle_in_cluster(&tenant, operation, host, now))
        }
        "download-rate" => format!("{name}: {:?}\n", state.download_rate_of(&tenant, &name)),
        "prefetch" => {
            format!("{name}: {} images\n", state.upcoming_images(&tenant, &name).due.len())
        }
        "peers" => format!("{name}: {:?}\n", peers_of(state, &tenant, &name)),
        "config" => crate::host_config::show(state, &tenant, &name)?,
        "hosts-of" => hosts_of(state, &tenant, &name),
        "loss" => {
            let host = state.host(&tenant, &name).ok_or("no host")?;
            format!("{}\n", state.kubernetes_loss(&tenant, host))
        }
        "runs-of" => {
            let row = state
                .objects
                .get(&(tenant.clone(), ObjectKind::Operation, name))
                .ok_or("no operation")?;
            format!("{:?}\n", state.operation_counts(&tenant, row.meta.uid))
        }
        _ => {
            let machine = MachineId {
                serial: words.take("serial").unwrap_or_default(),
                uuid: words.take("uuid").unwrap_or_default(),
            };
            let rules = JoinRules { approval: words.flag("approval"), ..JoinRules::default() };
            let key = parse::digest(&words.take("key").unwrap_or_else(|| "key".into()));
            format!(
                "{:?}\n",
                state
                    .admission(&tenant, &rules, (&name, key), &machine)
                    .map_err(|rejection| rejection.message)
            )
        }
    })
}

fn approval(tenant: model::Name, host: model::Name) -> InfrastructureCommand {
    let (as_host, site) = Default::default();
    InfrastructureCommand::ApproveHost { tenant, host, as_host, site }
}

fn progress(
    state: &State,
    (tenant, name): (&model::Name, &model::Name),
    words: &mut ScriptWords,
) -> ParseResult<String> {
    let row = state.deployment(tenant, name).ok_or("no deployment")?;
    let now = state.globals.time;
    let ago = words.take("outage-ended").map(parse::duration_ms).transpose()?;
    let outage_end = ago.map(|ms| model::Timestamp(now.0.saturating_sub(ms)));
    let progress = state.progress((tenant, row), outage_end, now);
    let absent: Vec<_> = progress.absent.iter().map(|name| name.as_str()).collect();
    let downloads =
        progress.downloads.iter().map(|(name, own)| format!("{name} downloads {own}\n"));
    let behind: Vec<_> =
        progress.behind.iter().map(|(name, version)| format!("{name}@{version}")).collect();
    let leaving =
        progress.leaving.first().map(|(cluster, host)| format!("leaves {host} of {cluster}\n"));
    Ok(format!(
        "done: {}, absent: {absent:?}, behind: {behind:?}, waiting: {:?}\n{}",
        progress.is_done,
        progress.waiting,
        downloads.chain(leaving).collect::<Vec<_>>().concat()
    ))
}

/// `exposures acme/h1` lists the credentials that the distrusted machine knew, and that still work.
pub(crate) fn exposures(world: &ScriptRunner, words: &mut ScriptWords) -> ParseResult<String> {
    let (tenant, host) = words.pair()?;
    let open = world.state.open_exposures(&tenant, &host, world.state.globals.time);
    let lines = open.into_iter().map(|exposure| match exposure {
        model::Exposure::Value { secret, key, .. } => format!("value {secret}/{key}\n"),
        model::Exposure::Login { secret, values } => {
            format!("login {secret} {:?}\n", values.keys())
        }
        model::Exposure::Database { database, role, .. } => format!("database {database} {role}\n"),
        model::Exposure::Repository { address, .. } => format!("repository {address}\n"),
        model::Exposure::Token { id, .. } => format!("token {id}\n"),
    });
    Ok(Some(String::from_iter(lines))
        .filter(|text| !text.is_empty())
        .unwrap_or("none\n".to_owned()))
}
