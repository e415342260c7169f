//! Verbs about volumes.

use crate::{
    ScriptRunner,
    parse::{self, ParseResult, ScriptWords},
    verbs::operator,
};
use model::{
    Assignment, Caller, ClaimFacts, Command, DataMark, DataReport, FoundCopy, Revision,
    RunningCopy, Uid, VolumeCommand, VolumeKey,
};

/// `volume delete|import|use|accept|found|deleted|missing acme/h1 shop/north/data`, the same with `export|unpack` and the name of an
/// archive or with `changed` and a path, `volume purge acme/shop` and `volume recheck acme/h1`. For claims there are `released`
/// and `claim`, with `[obstacle=Unbound] [unused] [foreign]`.
pub(crate) fn command(words: &mut ScriptWords) -> ParseResult<(Caller, Command)> {
    let action = words.next()?;
    let (tenant, host) = words.pair()?;
    let mut caller = operator();
    let mut key = || -> ParseResult<VolumeKey> {
        Ok(VolumeKey::parse(&tenant, &words.next()?, &host).ok_or("no volume")?)
    };
    let command = match action.as_str() {
        "delete" => VolumeCommand::Delete(key()?),
        "import" => VolumeCommand::Imported(key()?),
        "use" => VolumeCommand::Choose(key()?),
        "accept" => VolumeCommand::AcceptLoss(key()?),
        "missing" | "recheck" => {
            caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
            match (action == "missing").then(&mut key).transpose()? {
                Some(key) => VolumeCommand::ReportMissing { tenant, host, missing: vec![key] },
                None => VolumeCommand::Recheck { tenant, host },
            }
        }
        "changed" => {
            caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
            VolumeCommand::ReportChangedFiles(key()?, vec![words.next()?])
        }
        "claim" | "released" => {
            caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
            let (key, mut claims, mut released) = (key()?, Vec::new(), Vec::new());
            let obstacle = words.take("obstacle").map(|word| serde_json::from_value(word.into()));
            let (is_unused, is_foreign) = (words.flag("unused"), words.flag("foreign"));
            if action == "claim" {
                claims.push((
                    key,
                    ClaimFacts { obstacle: obstacle.transpose()?, is_unused, is_foreign },
                ));
            } else {
                released.push(key);
            }
            VolumeCommand::ReportClaims { tenant, host, claims, released }
        }
        "export" => VolumeCommand::Exported(key()?, parse::digest(&words.next()?)),
        "unpack" => VolumeCommand::ImportedArchive(key()?, parse::digest(&words.next()?)),
        "purge" => VolumeCommand::DeleteWithDeployment { tenant, deployment: host, force: false },
        _ => {
            let (found, deleted) =
                if action == "found" { (vec![key()?], vec![]) } else { (vec![], vec![key()?]) };
            caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
            VolumeCommand::Report { tenant, host, found, deleted }
        }
    };
    Ok((caller, Command::Volume(Box::new(command))))
}

/// `data acme/h1 copy=shop/north/data mark=13 superseded=20 owner=50 runs=shop/north/db/0 image=db-v1`: a host's report
/// after a restore. A running job has the mark as its assignment. With `unlisted` the host cannot list its copies.
pub(crate) fn report(words: &mut ScriptWords) -> ParseResult<(Caller, Command)> {
    let (tenant, host) = words.pair()?;
    let mut revision = |key| Ok::<_, Box<dyn std::error::Error>>(words.number(key)?.map(Revision));
    let mark = DataMark {
        revision: revision("mark")?.unwrap_or_default(),
        owner: revision("owner")?.map(|revision| Uid { revision, ordinal: 0 }),
        superseded: revision("superseded")?.unwrap_or_default(),
    };
    let names = words.take("copy").unwrap_or_default();
    let keys = names.split(',').filter_map(|name| VolumeKey::parse(&tenant, name, &host));
    let copies = Vec::from_iter(keys.map(|key| FoundCopy { key, mark, is_empty: false }));
    let copies = (!words.flag("unlisted")).then_some(copies);
    let (assignment, image) =
        (Assignment(mark.revision.0), parse::digest(&words.take("image").unwrap_or_default()));
    let job = words.take("runs").map(|job| parse::job(&tenant, &job)).transpose()?;
    let running = Vec::from_iter(job.map(|key| RunningCopy { key, assignment, image }));
    let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
    let report = VolumeCommand::ReportData(DataReport {
        tenant,
        host,
        copies,
        running,
        newer: Default::default(),
    });
    Ok((caller, Command::Volume(Box::new(report))))
}

/// `doubt acme shop/north/db/0`: why a job waits after a restore.
pub(crate) fn doubt(world: &ScriptRunner, words: &mut ScriptWords) -> ParseResult<String> {
    let key = parse::job(&words.name()?, &words.next()?)?;
    let job = world.state.jobs.get(&key).ok_or("no such job")?;
    let doubt = model::data_doubt(&world.state, &key, &job.workload);
    Ok(doubt.map_or("no doubt\n".to_owned(), |doubt| format!("{doubt}\n")))
}

/// The row of a copy, without its key.
pub(crate) fn line(row: &model::StoredVolume) -> String {
    let left = row.left_on.as_ref().map(|host| format!(", data left on {host}"));
    let deleting = if row.deleting { ", deleting" } else { "" };
    let loss = row.loss.as_ref().map(|loss| format!(", {loss}")).unwrap_or_default();
    format!("used at {}{}{loss}{deleting}", row.used, left.unwrap_or_default())
}
