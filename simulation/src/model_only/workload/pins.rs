//! Single clusters are pinned, rolled back and unpinned, whatever the update of their deployment does.

use super::features::{Feature, TENANT, some_deployment};
use crate::{names::name, rng::Rng};
use model::{Command, InfrastructureCommand, PinAction, PinRequest, State, Timestamp};

pub(super) const FEATURE: Feature = Feature { name: "pins", request, ..Feature::EMPTY };

fn request(rng: &mut Rng, state: &State, _: Timestamp) -> Option<Command> {
    let (tenant, deployment) = (name(TENANT), some_deployment(rng, state)?);
    let row = state.deployment(&tenant, &deployment)?;
    let pinned = Vec::from_iter(row.pins.sites.keys());
    let (cluster, action) = if !pinned.is_empty() && rng.permille(500) {
        (*rng.pick(&pinned)?, PinAction::Lift { now: rng.permille(300) })
    } else {
        let parts = state.deployment_clusters_of(&tenant, &deployment);
        let clusters = Vec::from_iter(parts.map(|(at, _)| &at.2));
        let earlier = rng.pick(&row.revisions).map(|past| PinAction::RollBack(past.generation));
        (*rng.pick(&clusters)?, earlier.filter(|_| rng.permille(600)).unwrap_or(PinAction::Keep))
    };
    let (cluster, reason) = (cluster.clone(), String::new());
    let request = PinRequest { tenant, deployment, cluster, action, reason };
    Some(Command::Infrastructure(Box::new(InfrastructureCommand::Pin(request))))
}
