//! Verbs about moves of volumes.

use crate::{
    ScriptRunner, control,
    parse::{ParseResult, ScriptWords},
};
use model::{Caller, Command, MoveCommand, MoveProgress, Revision, VolumeCommand};

/// `moving advance acme/north`, or `moving done|failed|unfit acme/h1 [stepped=REVISION]` about the host's first move.
pub(crate) fn command(
    world: &ScriptRunner,
    words: &mut ScriptWords,
) -> ParseResult<(Caller, Command)> {
    let wrap = |own| Command::Volume(Box::new(VolumeCommand::Move(own)));
    let (action, (tenant, name)) = (words.next()?, words.pair()?);
    let progress = match action.as_str() {
        "advance" => return Ok((control(), wrap(MoveCommand::Advance { tenant, cluster: name }))),
        "done" => MoveProgress::Done(7),
        "failed" => MoveProgress::Failed("it has no room".to_owned()),
        "unfit" => MoveProgress::Unfit("host port 80 is not available".to_owned()),
        other => return Err(format!("unknown action {other}").into()),
    };
    let present = world.state.ordered_moves(&tenant, &name).next().map(|own| own.stepped);
    let stepped = words.number("stepped")?.map(Revision).or(present).unwrap_or_default();
    let caller = Caller::Agent { tenant: tenant.clone(), host: name.clone() };
    Ok((caller, wrap(MoveCommand::Report { tenant, host: name, stepped, progress })))
}

/// `carry acme/north acme/h1`: control and the hosts do all steps of the moves of that host. Shows their beginnings and ends.
pub(crate) fn carry(world: &mut ScriptRunner, words: &mut ScriptWords) -> ParseResult<String> {
    let ((tenant, cluster), (_, host), mut out) = (words.pair()?, words.pair()?, String::new());
    for _ in 0..100 {
        let actor = world.state.moves_of(&tenant, &host).find_map(|own| own.actor());
        let line = match actor {
            _ if world.state.has_move_to_advance(&tenant, &cluster) => {
                format!("moving advance {tenant}/{cluster}")
            }
            Some(actor) => format!("moving done {tenant}/{actor}"),
            None => {
                let is_shown = |line: &&str| {
                    [": Copy", ": Trial", ": Returned", " ended"]
                        .iter()
                        .any(|end| line.ends_with(end))
                        || line.contains(": volume ")
                };
                return Ok(out
                    .lines()
                    .filter(is_shown)
                    .map(|line| line.to_owned() + "\n")
                    .collect());
            }
        };
        out += &crate::verbs::run(world, &mut ScriptWords::of_line(&line))?;
    }
    Err("the moves do not end".into())
}

/// `moves acme/h1`
pub(crate) fn show(world: &ScriptRunner, words: &mut ScriptWords) -> ParseResult<String> {
    let (tenant, host) = words.pair()?;
    let all = world.state.move_statuses(&tenant, &host);
    Ok(all
        .into_iter()
        .map(|status| status.text + if status.has_failed { " [failed]\n" } else { "\n" })
        .collect())
}
