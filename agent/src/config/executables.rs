//! The users as whom an agent runs executables, and the permission for root that an earlier host inherits.

use std::io;
use std::path::Path;

use guard::files::write_with_mode;
use model::{Grant, ROOT, UNPRIVILEGED};
use serde::{Deserialize, Serialize};

use super::consent;

/// The file that keeps a withdrawn permission from being given again.
const DECIDED: &str = "root-decided";
/// The text of a consent that the host's owner has not chosen.
const INHERITED: &[u8] = b"inherited\n";

/// The users of executables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ExecutablesConfig {
    /// If true, executables may ask for root, which gives every operator the whole host.
    pub allow_root: bool,
    /// Executables that do not ask for root run as this user, with its groups. An agent that is not root runs them as
    /// its own user.
    pub user: String,
}

impl Default for ExecutablesConfig {
    fn default() -> Self {
        Self { allow_root: false, user: UNPRIVILEGED.to_owned() }
    }
}

impl ExecutablesConfig {
    /// Whether a host allows root because it joined before 0.18.
    pub fn is_inherited(data: &Path) -> bool {
        std::fs::read(consent::path(data, &Grant::Root)).is_ok_and(|text| text == INHERITED)
    }

    /// Gives a host that has joined under an earlier release the permission, once. Call this before a new host joins.
    pub(crate) fn inherit(data: &Path, has_joined: bool) -> io::Result<()> {
        if data.join(DECIDED).exists() {
            return Ok(());
        }
        let decide = || write_with_mode(&data.join(DECIDED), b"", 0o600);
        if !has_joined {
            return decide();
        }
        // A full disk must not stop the agent. The permission holds while it is undecided.
        let file = consent::path(data, &Grant::Root);
        drop(write_with_mode(&file, INHERITED, 0o600).and_then(|()| decide()));
        Ok(())
    }

    /// These settings with the permission that the agent of this folder has inherited, or that its `user` implies.
    pub(crate) fn in_force(mut self, data: &Path) -> Self {
        let is_inherited = Self::is_inherited(data) || !data.join(DECIDED).exists();
        self.allow_root |= is_inherited || self.user == ROOT;
        self
    }

    pub(super) fn validate(&self) -> Result<(), (&'static str, &'static str)> {
        // A number without an account would get the group of root.
        let is_name =
            self.user.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_');
        is_name
            .then_some(())
            .ok_or(("executables.user", "expected the name of a user of this host"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_earlier_host_inherits_root_and_only_once() {
        let start = |data: &Path, has_joined| {
            ExecutablesConfig::inherit(data, has_joined).unwrap();
            ExecutablesConfig::default().in_force(data).allow_root
        };
        let (new, earlier) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        assert!(!start(new.path(), false) && !start(new.path(), true));
        assert!(start(earlier.path(), true) && start(earlier.path(), true));
        assert!(ExecutablesConfig::is_inherited(earlier.path()));
        std::fs::remove_file(earlier.path().join("allow-root")).unwrap();
        assert!(!start(earlier.path(), true));
        consent::give(earlier.path(), &Grant::Root).unwrap();
        assert!(!start(earlier.path(), true), "a chosen consent comes with the settings");
    }
}
