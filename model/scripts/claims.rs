//! Verbs about machines that claim a host, and wait for approval.

use crate::{
    ScriptRunner,
    parse::{ParseResult, ScriptWords},
    verbs::{key, operator},
};
use model::{
    APPROVAL, Caller, CertifiedMachine, Command, Draft, JoinDecision, JoinRules, MachineId,
    Timestamp,
};

/// `claim acme/pi key=a serial=SN-1` asks with a token that needs approval, and `approve-claim acme/pi` gives that.
pub(crate) fn command(
    world: &ScriptRunner,
    words: &mut ScriptWords,
) -> ParseResult<(Caller, Command)> {
    let ((tenant, name), state) = (words.pair()?, &world.state);
    if words.verb() == "claim" {
        let serial = words.take("serial").unwrap_or_default();
        let machine = MachineId { serial, uuid: String::new() };
        let rules = JoinRules { approval: true, ..JoinRules::default() };
        let decision = state.admission(&tenant, &rules, (&name, key(words)), &machine);
        let Ok(JoinDecision::Unknown(host, annotations)) = decision else {
            return Err("the machine is known".into());
        };
        return Ok((Caller::System, state.claim_command((&tenant, &host), annotations)));
    }
    let row = state.host(&tenant, &name).ok_or("no host")?;
    let (labels, mut annotations) = (row.meta.labels.clone(), row.meta.annotations.clone());
    annotations.remove(APPROVAL);
    let draft = Draft { name, labels, annotations, if_revision: None };
    let (site, zone) = (row.site.clone(), row.zone.clone());
    Ok((operator(), Command::ApplyHost { tenant, draft, site, zone }))
}

/// `returns acme/h2 key=a`: a machine with orders of the lost history is rejected, and asks for approval if it may. With
/// the flag `old`, its certificate is from long before the backup.
pub(crate) fn returns(world: &mut ScriptRunner, words: &mut ScriptWords) -> ParseResult<String> {
    let ((tenant, host), key) = (words.pair()?, key(words));
    let issued_at = if words.flag("old") { Timestamp(0) } else { world.time };
    let machine = CertifiedMachine { key, issued_at, newest: world.other_history.globals.revision };
    if !world.state.has_forgotten((&tenant, &host), machine) {
        return Ok(format!("{host} stops its jobs\n"));
    }
    let request = world.state.request_of_forgotten((&tenant, &host), key);
    let asked = request.map(|command| world.apply(Caller::System, None, command));
    Ok(format!("{host} keeps its jobs\n{}", asked.unwrap_or_default()))
}
