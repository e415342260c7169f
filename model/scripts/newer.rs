//! Verbs about a restore that loses orders which hosts have.

use crate::{
    ScriptRunner,
    parse::{ParseResult, ScriptWords},
    verbs::operator,
};
use model::{
    Caller, Command, DataReport, InfrastructureCommand, NewerJob, Revision, State, VolumeCommand,
};
use std::fmt::Write as _;

/// `lost backup` notes the state, and `lost restore 1000` returns to it. Then `lost report acme/h1` names the orders that
/// the host had before, `lost accept acme/shop` accepts the backup, and `lost show acme` lists what hosts get and keep.
/// With the flag `running`, a report also has the jobs that ran. After `lost restore 1000 unconfirmed`, tokens are off
/// until `lost confirm`.
pub(crate) fn run(world: &mut ScriptRunner, words: &mut ScriptWords) -> ParseResult<String> {
    let (caller, command) = match words.next()?.as_str() {
        "backup" => {
            world.other_history = world.state.clone();
            return Ok(String::new());
        }
        "restore" => {
            std::mem::swap(&mut world.state, &mut world.other_history);
            if words.flag("unconfirmed") {
                world.state.await_confirmation();
            }
            world.state.begin_history(Revision(words.next()?.parse()?));
            return Ok(String::new());
        }
        "report" => report(world, words)?,
        "confirm" => {
            (operator(), Command::Infrastructure(Box::new(InfrastructureCommand::ConfirmRestore)))
        }
        "accept" => {
            let (tenant, deployment) = words.pair()?;
            let command = InfrastructureCommand::AcceptBackup { tenant, deployment };
            (operator(), Command::Infrastructure(Box::new(command)))
        }
        _ => return show(&world.state, &words.name()?),
    };
    Ok(world.apply(caller, None, command))
}

fn report(world: &ScriptRunner, words: &mut ScriptWords) -> ParseResult<(Caller, Command)> {
    let (tenant, host) = words.pair()?;
    let lost = *world.state.globals.lost.last().ok_or("no restore")?;
    let mut orders = world.other_history.orders(&tenant, &host);
    let is_running = words.flag("running");
    let running = orders.iter().filter(|own| is_running && own.scheduled.active).map(|own| {
        let (key, image) = (own.key.clone(), own.scheduled.workload.image);
        model::RunningCopy { key, assignment: own.assignment, image }
    });
    let running = running.collect();
    orders.retain(|order| lost.contains(order.scheduled.revision));
    let newer = orders
        .iter()
        .filter_map(|own| NewerJob::of(&own.key, own.assignment, &own.scheduled, &own.rules));
    let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
    let newer = Vec::from_iter(newer).into();
    let report = DataReport { tenant, host, copies: is_running.then(Vec::new), running, newer };
    Ok((caller, Command::Volume(Box::new(VolumeCommand::ReportData(report)))))
}

fn show(state: &State, tenant: &model::Name) -> ParseResult<String> {
    let mut out = String::new();
    for ((_, host), _) in state.hosts.iter().filter(|((own, _), _)| own == tenant) {
        if state.awaits_lost_leases(tenant, host) {
            writeln!(out, "{host} gets no orders")?;
            continue;
        }
        for (key, _) in state.kept_copies(tenant, host) {
            writeln!(out, "{host} keeps {key}")?;
        }
        for order in state.orders(tenant, host) {
            let (key, spec) = (&order.key, order.scheduled.workload.spec_revision);
            let row = state.deployment(tenant, &key.deployment).ok_or("no deployment")?;
            let verb = if order.scheduled.active { "runs" } else { "stops" };
            let version = &row.spec_at(spec).1.version;
            writeln!(out, "{host} {verb} {key} at version {version} under {}", order.assignment)?;
        }
    }
    for row in state.deployments_of(tenant) {
        writeln!(out, "{} is {}: {}", row.meta.name, row.state.as_str(), row.status.text)?;
    }
    Ok(out)
}
