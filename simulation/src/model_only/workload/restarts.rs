//! Restarts of the running versions, whatever the update of their deployment does.

use super::features::{Feature, TENANT, some_deployment};
use crate::{names::name, rng::Rng};
use model::{Command, InfrastructureCommand, RestartScope, State, Timestamp};

pub(super) const FEATURE: Feature = Feature { name: "restarts", request, ..Feature::EMPTY };

fn request(rng: &mut Rng, state: &State, _: Timestamp) -> Option<Command> {
    let (tenant, deployment) = (name(TENANT), some_deployment(rng, state)?);
    let scope =
        RestartScope { cluster: rng.permille(300).then(|| name("north")), application: None };
    let restart =
        InfrastructureCommand::Restart { tenant, deployment, scope, now: rng.permille(300) };
    Some(Command::Infrastructure(Box::new(restart)))
}
