//! The settings by which a host puts secrets into commands and files.

use crate::{ProbeCheck, Probes, Workload};

/// The beginning of the variables that hold a word of a command. A host fills them into probes as it does into arguments.
pub const PASSWORD_VARIABLE: &str = "PASSWORD_OF_";

/// The beginning of the variables that hold a line of a file. A host fills them into that file, and gives them to no program.
pub const FILE_PASSWORD_VARIABLE: &str = "PASSWORD_OF_FILE_";

/// The owner and the mode of a file in a container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FilePermissions {
    /// Its owner; `None`: the container's user.
    pub uid: Option<u32>,
    /// Its group; `None`: that of the container's user.
    pub gid: Option<u32>,
    /// Its mode; `None`: the usual one.
    pub mode: Option<u32>,
}

impl FilePermissions {
    /// Reads a text such as `uid=70,gid=70,mode=440`.
    pub fn parse(text: &str) -> Option<Self> {
        let id = |text: &str| text.parse::<u32>().ok().filter(|id| *id != u32::MAX);
        let mode = |text: &str| u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o777);
        let mut own = Self::default();
        for option in text.split(',') {
            match option.split_once('=')? {
                ("uid", number) => own.uid = Some(id(number)?),
                ("gid", number) => own.gid = Some(id(number)?),
                ("mode", number) => own.mode = Some(mode(number)?),
                _ => return None,
            }
        }
        Some(own)
    }
}

impl Probes {
    /// Whether the host has to fill a [`PASSWORD_VARIABLE`] into one of them.
    pub fn have_passwords(&self) -> bool {
        let is_filled = |word: &String| {
            word.split("${env.").skip(1).any(|rest| rest.starts_with(PASSWORD_VARIABLE))
        };
        let mut all = self.named().map(|(_, probe)| probe).chain(self.idle.as_deref());
        all.any(|probe| matches!(&probe.check, ProbeCheck::Exec { command } if command.iter().any(is_filled)))
    }
}

impl Workload {
    /// Whether an agent of level 17 would leave a placeholder or a shipped file unfilled, or not know a file's owner or a shared tmpfs.
    pub(crate) fn has_filled_secrets(&self) -> bool {
        let mut options = self.process.container.tmpfs_options.values().flatten();
        self.serving.probes.have_passwords()
            || self.env.keys().any(|name| name.starts_with(FILE_PASSWORD_VARIABLE))
            || options.any(|option| crate::shared_tmpfs(option).is_some())
            || !self.process.container.file_permissions.is_empty()
            || self.process.volumes.iter().any(|volume| !volume.secret_files.is_empty())
    }
}
