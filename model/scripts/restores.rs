//! Verbs about replacements and restores of volumes.

use crate::{
    ScriptRunner,
    parse::{self, ParseResult, ScriptWords},
    verbs::operator,
};
use model::{
    BackupKey, Caller, Command, Name, ReplaceHost, RestoreCommand, RestoreProgress, Revision,
    VolumeCommand, VolumeId,
};
use std::fmt::Write as _;

fn list(words: &mut ScriptWords, key: &str) -> Vec<String> {
    words.take(key).unwrap_or_default().split_terminator(',').map(str::to_owned).collect()
}

/// `replace acme/h1 [with=h2] [empty=shop/north/data] [overwrite] [allow-newer] [powered-off]`, or
/// `recover begin|cancel|copy|fetched|emptied|done|undone|failed|not-empty acme/h1 shop/north`. All but the first three are reports.
pub(crate) fn command(
    world: &ScriptRunner,
    words: &mut ScriptWords,
) -> ParseResult<(Caller, Command)> {
    let wrap = |own| Command::Volume(Box::new(VolumeCommand::Restore(Box::new(own))));
    // `successor acme/h1 key=two age=5s`: the certificate was issued that long ago.
    if words.verb() == "successor" {
        let ((tenant, host), agent_key) = (words.pair()?, crate::verbs::key(words));
        let age_ms = parse::duration_ms(words.take("age").unwrap_or_default())?;
        let issued_at = model::Timestamp(world.state.globals.time.0.saturating_sub(age_ms));
        return Ok((
            Caller::System,
            wrap(RestoreCommand::Adopt { tenant, host, agent_key, issued_at }),
        ));
    }
    if words.verb() == "replace" {
        let (tenant, host) = words.pair()?;
        let request = ReplaceHost {
            tenant,
            host,
            spare: words.take("with").map(|name| parse::name(&name)).transpose()?,
            empty: list(words, "empty"),
            overwrite: words.flag("overwrite"),
            allow_newer: words.flag("allow-newer"),
            powered_off: words.flag("powered-off"),
        };
        return Ok((operator(), wrap(RestoreCommand::ReplaceHost(request))));
    }
    let (action, (tenant, host), (deployment, cluster)) =
        (words.next()?, words.pair()?, words.pair()?);
    let key = BackupKey { tenant: tenant.clone(), deployment, cluster, host: host.clone() };
    let set = world.state.restore_at(&key);
    let progress = match action.as_str() {
        "begin" => {
            let (backup, allow_newer) = (words.take("backup"), words.flag("allow-newer"));
            let from = words.take("from").map(|name| parse::name(&name)).transpose()?;
            let options = model::RestoreOptions { from, ..Default::default() }.into();
            return Ok((
                operator(),
                wrap(RestoreCommand::Begin { key, backup, allow_newer, options }),
            ));
        }
        "copy" => return Ok((operator(), wrap(copy_for_present_spec(&world.state, key)?))),
        "cancel" => return Ok((operator(), wrap(RestoreCommand::Cancel(key)))),
        // By default the backup is the one that was asked for, and has the volumes that wait.
        "fetched" => {
            let set = set.as_ref().ok_or("no restore")?;
            let named = list(words, "volumes")
                .into_iter()
                .map(|name| Ok(VolumeId::Named(parse::name(&name)?)));
            let named = named.collect::<ParseResult<Vec<_>>>()?;
            let taken_at = set.restore.source.time.filter(|_| words.flag("as-known"));
            let waiting = || set.volumes.iter().map(|key| key.id.clone()).collect();
            RestoreProgress::Fetched {
                backup: words.take("backup").unwrap_or_else(|| set.restore.source.id.clone()),
                time: taken_at.unwrap_or(world.state.globals.time),
                version: words.take("version").unwrap_or_default(),
                volumes: if named.is_empty() { waiting() } else { named },
                dump_application: words.take("dump").and_then(|name| Name::new(&name).ok()),
            }
        }
        "fetching" => RestoreProgress::Fetching,
        "emptied" => RestoreProgress::Emptied,
        "undone" => RestoreProgress::Undone,
        "done" => RestoreProgress::Done,
        "not-empty" => RestoreProgress::NotEmpty,
        _ => RestoreProgress::Failed(words.next()?),
    };
    let id =
        words.number("of")?.map(Revision).or(set.map(|set| set.restore.id)).unwrap_or_default();
    Ok((Caller::Agent { tenant, host }, wrap(RestoreCommand::Report { key, id, progress })))
}

/// `recover copy acme/h1 shop/north`: the second half of a rollback with data.
fn copy_for_present_spec(state: &model::State, key: BackupKey) -> ParseResult<RestoreCommand> {
    let row = state.deployment(&key.tenant, &key.deployment).ok_or("no such deployment")?;
    let part = state.target(&key.tenant, row, &key.cluster);
    let target =
        part.filter(|part| row.is_pinned(part)).map_or(&row.spec, |part| row.spec_on(part));
    let copy = state.backups.get(&key).and_then(|all| all.update.for_rollback(row, part, target));
    let id = copy.map_or("none", |copy| copy.id.as_str()).to_owned();
    let BackupKey { tenant, deployment, cluster, host } = key;
    let copies = vec![(cluster, host, id)];
    let missed = Vec::new().into();
    Ok(RestoreCommand::ReturnCopies(model::ReturnCopies { tenant, deployment, copies, missed }))
}

/// `restores acme`: each restore, with the step that its host may take.
pub(crate) fn show(world: &ScriptRunner, words: &mut ScriptWords) -> ParseResult<String> {
    let (state, tenant, mut out) = (&world.state, words.name()?, String::new());
    for set in state.restores_of(&tenant, None) {
        let volumes: Vec<_> = set.volumes.iter().map(|key| key.id.to_string()).collect();
        let (source, step) = (&set.restore.source, state.allowed_step(&set).as_str());
        let later = if source.or_later.is_some() { " or later" } else { "" };
        let mut overwrite = if set.restore.overwrite { ", overwrite" } else { "" }.to_owned();
        set.restore.set_aside.iter().try_for_each(|id| write!(overwrite, ", {id} aside"))?;
        writeln!(
            out,
            "{step} {volumes:?} from {}{later}{overwrite}: {}",
            source.id,
            state.restore_text(&set)
        )?;
    }
    Ok(if out.is_empty() { "no restores\n".to_owned() } else { out })
}
