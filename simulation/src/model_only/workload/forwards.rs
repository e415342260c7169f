//! Forwarded ports. Their records change the rows of hosts between all other commands.

use super::features::{Feature, TENANT, some_deployment, some_host};
use crate::{names::name, rng::Rng};
use model::{Command, ForwardTarget, PortForward, State, Timestamp};

pub(super) const FEATURE: Feature = Feature { name: "forwards", request, ..Feature::EMPTY };

fn request(rng: &mut Rng, state: &State, _: Timestamp) -> Option<Command> {
    let target = if rng.permille(500) {
        let jobs = some_deployment(rng, state)?.to_string();
        ForwardTarget::Job { jobs, host: None, port: "http".to_owned() }
    } else {
        let host = some_host(rng, state)?.meta.name.clone();
        ForwardTarget::Device { host, address: format!("camera-{}:443", rng.below(2)) }
    };
    let forward = PortForward {
        tenant: name(TENANT),
        target,
        continues: rng.permille(500),
        pod: Default::default(),
    };
    Some(Command::ForwardPort(Box::new(forward)))
}
