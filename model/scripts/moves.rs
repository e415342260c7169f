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

/// `moves acme/h1`
pub(crate) fn show(world: &ScriptRunner, words: &mut ScriptWords) -> ParseResult<String> {
    let (tenant, host) = words.pair()?;
    let all = world.state.move_statuses(&tenant, &host);
    Ok(all.into_iter().map(|status| status.text + "\n").collect())
}
