//! The programs of muster that the control plane gives to hosts.

use crate::{Digest, Image, Name, State};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The name of the application in an image of muster's own programs.
pub const PROGRAMS_APPLICATION: &str = "muster";

/// An image with muster's program for several architectures. New hosts of every tenant run it as root, so it is
/// named by an admin: an image that merely has the name could come from any publisher.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HostPrograms {
    /// The tenant that keeps the image.
    pub tenant: Name,
    /// The image.
    pub image: Digest,
    /// The architectures that it has a program for.
    pub architectures: BTreeSet<String>,
}

impl State {
    /// The programs for hosts, with their image.
    pub fn host_programs(&self) -> Option<(&HostPrograms, &Image)> {
        let programs = self.globals.host_programs.as_deref()?;
        Some((programs, self.images.get(&(programs.tenant.clone(), programs.image))?))
    }
}
