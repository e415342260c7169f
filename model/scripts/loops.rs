//! Verbs that stand for planners and agents.

use crate::{
    ScriptRunner, control,
    parse::{self, ParseResult, ScriptWords},
};
use model::{
    Assignment, Caller, Command, JobAssignment, JobError, JobKey, Name, Phase, Report,
    ReportNumber, Revision,
};

/// The proposals of planners, one job at a time. `sync acme shop` names all jobs that differ from
/// their deployment.
pub(crate) fn planner(world: &ScriptRunner, words: &mut ScriptWords) -> ParseResult<Command> {
    let tenant = words.name()?;
    let text = words.next()?;
    if words.verb() == "sync" && !text.contains('/') {
        let mut keys = model::expected_jobs(&world.state, &tenant, &parse::name(&text)?);
        keys.retain(|key| !model::is_synced(&world.state, key));
        return Ok(Command::SyncJobs { keys });
    }
    let key = parse::job(&tenant, &text)?;
    let job = world.state.jobs.get(&key);
    let seen = job.map_or(Revision(0), |job| job.revision);
    Ok(match words.verb() {
        "sync" => Command::SyncJobs { keys: vec![key] },
        "assign" => {
            let host = words.name()?;
            let seen = words.number("seen")?.map_or(seen, Revision);
            Command::AssignJobs { items: vec![JobAssignment { key, host, seen }] }
        }
        "explain" => {
            let seen = words.number("seen")?.map_or(seen, Revision);
            Command::ExplainJobs { items: vec![(key, seen, words.rest().join(" "))] }
        }
        _ => {
            let first =
                job.and_then(|job| job.placements.first()).map(|placement| placement.assignment);
            let given = words.number("assignment")?.map(Assignment);
            let items = vec![(key, given.or(first).unwrap_or_default())];
            match words.verb() {
                "move" => Command::MoveJobs { items },
                _ => Command::EvictJobs { items },
            }
        }
    })
}

/// `place acme`: each job that may have a host gets the first that can take it, fewest jobs first.
pub(crate) fn place(world: &mut ScriptRunner, words: &mut ScriptWords) -> ParseResult<String> {
    let tenant = words.name()?;
    let mut out = String::new();
    let keys: Vec<JobKey> = world.state.jobs.iter().map(|(key, _)| key.clone()).collect();
    for key in keys.into_iter().filter(|key| key.tenant == tenant) {
        if !model::is_placeable(&world.state, &key) {
            continue;
        }
        let state = &world.state;
        let job = state.jobs.get(&key).unwrap();
        let mut hosts: Vec<(usize, Name)> = state
            .hosts
            .iter()
            .filter(|((of, _), _)| *of == tenant)
            .map(|((_, host), _)| (state.jobs_on(&tenant, host).count(), host.clone()))
            .collect();
        hosts.sort();
        let fits = |host: &Name| {
            let usage = state.usage(&tenant, host);
            model::feasible(state, &key, &job.workload, host, usage).is_ok()
                && !job.placements.iter().any(|placement| placement.host == *host)
        };
        let Some((_, host)) = hosts.into_iter().find(|(_, host)| fits(host)) else { continue };
        let items = vec![JobAssignment { key, host, seen: job.revision }];
        out += &world.apply(control(), None, Command::AssignJobs { items });
    }
    Ok(out)
}

/// `report acme/h1 shop/north/web/0 running error=OOM restarts=1 ..`: about the copy on that host.
pub(crate) fn report(
    world: &ScriptRunner,
    words: &mut ScriptWords,
) -> ParseResult<(Caller, Command)> {
    let (tenant, host) = words.pair()?;
    let key = parse::job(&tenant, &words.next()?)?;
    let phase = phase(&words.next()?)?;
    let job = world.state.jobs.get(&key);
    let placement =
        job.and_then(|job| job.placements.iter().find(|placement| placement.host == host));
    let attempt = u32::try_from(words.number("attempt")?.unwrap_or(1))?;
    let error = words.take("error").map(|reason| JobError {
        reason,
        text: "exit status 1".into(),
        retryable: phase == Phase::Failing,
        attempt,
    });
    let scheduled = placement.map(|placement| &placement.scheduled);
    let order = scheduled.map_or(Revision(0), |scheduled| scheduled.revision);
    let spec = scheduled.map_or(Revision(0), |scheduled| scheduled.workload.spec_revision);
    // `generation=1`: the host runs the spec of that generation.
    let (row, asked) =
        (world.state.deployment(&tenant, &key.deployment), words.number("generation")?);
    let earlier =
        row.and_then(|row| row.revisions.iter().find(|own| Some(own.generation) == asked));
    let spec = earlier.map_or(spec, |own| *own.note.revision);
    let item = Report {
        key,
        assignment: match words.number("assignment")? {
            Some(assignment) => Assignment(assignment),
            None => placement.map_or(Assignment(0), |placement| placement.assignment),
        },
        order: words.number("order")?.map_or(order, Revision),
        phase,
        spec_revision: words.number("spec")?.map_or(spec, Revision),
        image: scheduled.map_or(parse::digest("x"), |scheduled| scheduled.workload.image),
        restarts: u32::try_from(words.number("restarts")?.unwrap_or(0))?,
        data_left_behind: words.flag("data-left"),
        still_ready: words.flag("still-ready").into(),
        ready_on_other_ports: false.into(),
        download: download(words)?.into(),
        completed: words.flag("completed").into(),
        error,
    };
    let next = world.state.next_report(&tenant, &host);
    let first = ReportNumber {
        session: words.number("session")?.map_or(Ok(next.session), u32::try_from)?,
        item: words.number("number")?.map_or(Ok(next.item), u32::try_from)?,
    };
    let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
    Ok((caller, Command::ReportJobs { tenant, host, first, items: vec![item] }))
}

/// `downloaded=3`: so many of 8 MiB have arrived.
pub(crate) fn download(words: &mut ScriptWords) -> ParseResult<Option<Box<model::Download>>> {
    Ok(words.number("downloaded")?.map(|mib| {
        Box::new(model::Download {
            received_bytes: mib << 20,
            total_bytes: 8 << 20,
            bytes_per_second: 4_000,
        })
    }))
}

fn phase(text: &str) -> ParseResult<Phase> {
    let all = [
        Phase::Accepted,
        Phase::Downloading,
        Phase::Starting,
        Phase::Running,
        Phase::Stopping,
        Phase::Stopped,
        Phase::Failing,
        Phase::Failed,
    ];
    let found = all.into_iter().find(|phase| phase.as_str() == text.to_uppercase());
    found.ok_or_else(|| format!("phase {text}").into())
}

/// `run acme/h1`: the agent carries out all its orders at once and reports.
pub(crate) fn agent(world: &mut ScriptRunner, words: &mut ScriptWords) -> ParseResult<String> {
    let (tenant, host) = words.pair()?;
    let items: Vec<Report> = world
        .state
        .orders(&tenant, &host)
        .into_iter()
        .map(|order| Report {
            key: order.key,
            assignment: order.assignment,
            order: order.scheduled.revision,
            phase: if order.scheduled.active { Phase::Running } else { Phase::Stopped },
            spec_revision: order.scheduled.workload.spec_revision,
            image: order.scheduled.workload.image,
            restarts: 0,
            data_left_behind: order.data_elsewhere,
            still_ready: false.into(),
            ready_on_other_ports: false.into(),
            download: None.into(),
            completed: false.into(),
            error: None,
        })
        .collect();
    let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
    let first = world.state.next_report(&tenant, &host);
    Ok(world.apply(caller, None, Command::ReportJobs { tenant, host, first, items }))
}

/// `settle acme`: planners and the agents in contact do all that is due, and ten seconds pass. Shows only the steps of
/// rollouts, and the jobs that start or end.
pub(crate) fn settle(world: &mut ScriptRunner, words: &mut ScriptWords) -> ParseResult<String> {
    let tenant = words.name()?;
    let mut lines = Vec::new();
    for row in world.state.deployments_of(&tenant) {
        let name = &row.meta.name;
        lines.extend([format!("advance-rollout {tenant}/{name}"), format!("sync {tenant} {name}")]);
    }
    lines.push(format!("place {tenant}"));
    let hosts = world
        .state
        .hosts
        .iter()
        .filter(|(_, row)| matches!(row.contact, model::Contact::Connected { .. }));
    lines.extend(hosts.map(|((_, host), _)| format!("run {tenant}/{host}")));
    let mut out = String::new();
    for line in lines {
        out += &crate::verbs::run(world, &mut ScriptWords::of_line(&line))?;
    }
    world.time = world.time.plus_ms(10_000);
    out += &world.apply(control(), None, Command::AdvanceTime { tenant });
    let is_shown = |line: &&str| {
        ["rollout of", "restart of", "changed labels"].iter().any(|words| line.contains(words))
            || [" created", " updated", " restarted", " retired"]
                .iter()
                .any(|end| line.ends_with(end))
    };
    Ok(out.lines().filter(is_shown).map(|line| format!("{line}\n")).collect())
}

/// `restarts acme`: settles an update of two waves, and shows the jobs whose agents have to restart them.
pub(crate) fn restarts(world: &mut ScriptRunner, words: &mut ScriptWords) -> ParseResult<String> {
    let (before, line) = (world.state.clone(), format!("settle {}", words.name()?));
    for _ in 0..3 {
        settle(world, &mut ScriptWords::of_line(&line))?;
    }
    let changed = world.state.jobs.iter().filter(|(key, job)| {
        before.jobs.get(key).is_some_and(|was| !was.workload.runs_like(&job.workload))
    });
    Ok(changed.map(|(key, _)| format!("{key} restarts\n")).collect())
}
