//! Named volumes: the partitions of one package share a volume, so they have to stay and move together.

use super::features::Feature;
use crate::{names::name, rng::Rng};
use model::{Application, CatalogEntry, Command, State, Timestamp, Volume, VolumeId, VolumeKey};

pub(super) const FEATURE: Feature =
    Feature { name: "named volumes", package, request, ..Feature::EMPTY };

/// Package 3 is a container, and has another disconnect policy in each version.
fn package((number, _): (u64, u64), application: &mut Application, _: &mut CatalogEntry) {
    if number == 3 {
        let name = Some(name("shared")).into();
        let volume = Volume { path: "/shared".into(), name, ..Volume::default() };
        application.process.volumes.push(volume);
    }
}

/// Drains a host with a copy of the volume, or ends its drain.
fn request(rng: &mut Rng, state: &State, _: Timestamp) -> Option<Command> {
    let all = state.volumes.iter().map(|(key, _)| key);
    let named: Vec<&VolumeKey> = all.filter(|key| matches!(key.id, VolumeId::Named(_))).collect();
    let key = rng.pick(&named)?;
    let (tenant, host, drain) = (key.tenant.clone(), key.host.clone(), rng.permille(400));
    Some(Command::CordonHost {
        tenant,
        host,
        cordoned: drain,
        drain: drain.into(),
        without_data: drain.into(),
    })
}
