//! The programs for hosts: an admin sets and removes them, while somebody tries to delete their image.

use super::{
    features::{Feature, TENANT},
    package_of,
};
use crate::{names::name, rng::Rng};
use model::{
    Command, Digest, HostPrograms, InfrastructureCommand, PROGRAMS_APPLICATION, State, Timestamp,
};

pub(super) const FEATURE: Feature =
    Feature { name: "programs", found: || vec![push()], request, ..Feature::EMPTY };

pub(super) const IMAGE: Digest = Digest([0x70; 32]);

/// Pushes an image of muster's programs.
pub(super) fn push() -> Command {
    let [mut push, _] = package_of(TENANT, 6, 1);
    if let Command::RegisterImage { digest, application, .. } = &mut push {
        (*digest, application.name) = (IMAGE, name(PROGRAMS_APPLICATION));
        application.artifacts.insert(name("main"), IMAGE);
    }
    push
}

fn request(rng: &mut Rng, state: &State, _: Timestamp) -> Option<Command> {
    let tenant = name(TENANT);
    if state.host_programs().is_some() && rng.permille(400) {
        return Some(Command::DeleteImage { tenant, digest: IMAGE });
    }
    let architectures = ["aarch64".to_owned()].into();
    let programs =
        rng.permille(700).then_some(HostPrograms { tenant, image: IMAGE, architectures });
    Some(Command::Infrastructure(Box::new(InfrastructureCommand::SetPrograms(programs))))
}
