//! Verbs about configurations of hosts.

use crate::{
    ScriptRunner,
    parse::{ParseResult, ScriptWords},
};
use model::{Caller, Command, Component, HostProfile, Name, State};

/// Changes one fact of a host. `consent acme/h1 [new]` reports its consent, and `stamp acme/h1` commits its present order.
/// With `config=NAME as=STAMP`, it reports that stamp.
pub(crate) fn report(
    world: &ScriptRunner,
    words: &mut ScriptWords,
) -> ParseResult<(Caller, Command)> {
    let (tenant, host) = words.pair()?;
    let row = world.state.host(&tenant, &host).ok_or("no host")?;
    let mut facts = row.facts.clone();
    if words.verb() == "consent" {
        let name =
            if words.flag("new") { Component::MANAGED_NEW } else { Component::MANAGED_IN_USE };
        let (kind, name) = (Component::MANAGED.to_owned(), name.to_owned());
        facts.components.retain(|part| part.kind != kind);
        facts.components.push(Component { kind, name, detail: String::new() });
    } else {
        let order = world.state.config_order(&tenant, row);
        let ordered = order.map(|order| (order.name.to_string(), order.stamp));
        let given = words.take("config").zip(words.take("as"));
        let (name, stamp) = given.or(ordered).ok_or("no order")?;
        let kind = Component::CONFIG.to_owned();
        facts.components.retain(|part| part.kind != kind || part.name != name);
        if !stamp.is_empty() {
            facts.components.push(Component { kind, name, detail: stamp });
        }
    }
    let profile = Box::new(HostProfile {
        facts: *facts,
        capacity: row.capacity,
        drivers: row.drivers.clone(),
        fenced: row.fenced,
        agent: row.agent.clone(),
    });
    let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
    Ok((caller, Command::ReportHost { tenant, host, profile }))
}

/// `show config acme/tills` has a line for each host: its standing, its run, and the filled settings of its order.
pub(crate) fn show(state: &State, tenant: &Name, config: &Name) -> ParseResult<String> {
    let (operation, mut lines) = (model::HostConfig::operation_name(config), Vec::new());
    for ((_, name), host) in state.hosts.iter() {
        let standing = state.config_standing(tenant, config, host);
        let mut parts = vec![standing.map_or("-".to_owned(), |standing| format!("{standing:?}"))];
        let run = host.runs.iter().rfind(|run| run.operation == operation);
        parts.extend(run.map(|run| run.state.as_str().to_owned()));
        parts.extend(state.awaited_config(tenant, host).map(|name| format!("awaits {name}")));
        if let Some(order) = state.config_order(tenant, host).filter(|order| order.name == *config)
        {
            parts.extend(order.stamp.is_empty().then(|| "removes".to_owned()));
            for text in order.content.settings.values() {
                parts.push(format!("gets {:?}", state.config_parts(tenant, host, text)?));
            }
        }
        lines.push(format!("{name}: {}\n", parts.join(", ")));
    }
    Ok(lines.concat())
}
