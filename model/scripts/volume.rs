//! Verbs about volumes.

use crate::{
    parse::{Parsed, ScriptWords},
    verbs::operator,
};
use model::{Caller, Command, VolumeCommand, VolumeKey};

/// `volume delete|import|found|deleted acme/h1 shop/north/data`, and `volume purge acme/shop`.
pub(crate) fn command(words: &mut ScriptWords) -> Parsed<(Caller, Command)> {
    let action = words.next()?;
    let (tenant, host) = words.pair()?;
    let mut caller = operator();
    let mut key = || -> Parsed<VolumeKey> {
        Ok(VolumeKey::parse(&tenant, &words.next()?, &host).ok_or("no volume")?)
    };
    let command = match action.as_str() {
        "delete" => VolumeCommand::Delete(key()?),
        "import" => VolumeCommand::Imported(key()?),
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
