//! Restarts of the running versions, whatever the update of their deployment does, and of single jobs.

use super::features::{Feature, TENANT, some_deployment};
use crate::{names::name, rng::Rng};
use model::{Command, InfrastructureCommand, RestartScope, State, Timestamp};

pub(super) const FEATURE: Feature = Feature { name: "restarts", request, ..Feature::EMPTY };

fn request(rng: &mut Rng, state: &State, _: Timestamp) -> Option<Command> {
    let (tenant, deployment) = (name(TENANT), some_deployment(rng, state)?);
    if rng.permille(300) {
        let jobs: Vec<_> = state.jobs_of(&tenant, &deployment).map(|(key, _)| key).collect();
        let restart = InfrastructureCommand::RestartJob(rng.pick(&jobs).copied()?.clone());
        return Some(Command::Infrastructure(Box::new(restart)));
    }
    let scope =
        RestartScope { cluster: rng.permille(300).then(|| name("north")), ..Default::default() };
    let restart =
        InfrastructureCommand::Restart { tenant, deployment, scope, now: rng.permille(300) };
    Some(Command::Infrastructure(Box::new(restart)))
}
