//! Runs the restic program, 0.14 or later, for the backups of hosts and control nodes.
//!
//! Dropping a future interrupts its process. Secrets reach restic in its environment or in files in memory.
//!
//! Reading order: `sets` (the operations), `restore` (downloads that continue), `check` (damage), `create` (a new
//! repository), `locks`, `login` (arguments and environment), `process` (time limits), `messages` and `error` (restic's
//! output), `confine` (folders that others write).

mod check;
mod confine;
mod create;
mod error;
mod locks;
mod login;
mod messages;
mod process;
mod restore;
mod sets;
#[cfg(test)]
mod tests;

pub use check::{Damage, Depth};
pub use confine::{InPlace, can_read_in_place};
pub use error::{Error, Kind};
pub use restore::{Leaf, Restored};
pub use sets::{NewFiles, NewSet, Saved, Set};

use identity::Secret;
use model::RepositoryAddress;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::atomic::AtomicBool,
    time::Duration,
};

/// The place of a repository, and the means to open it.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The program, as an absolute path or a name in `PATH`.
    pub program: PathBuf,
    /// A private folder for the cache and temporary files. Repositories can share it.
    pub work_folder: PathBuf,
    /// The address.
    pub address: RepositoryAddress,
    /// The password that encrypts the repository.
    pub password: Secret<String>,
    /// The login. Only the keys of [`model::RepositoryKind`] are used.
    pub login: BTreeMap<String, Secret<String>>,
    /// The name of this machine, which differs from that of all other writers.
    pub writer: String,
    /// The limit in each direction; 0 for none.
    pub bytes_per_second: u64,
}

/// A repository, which need not exist yet.
#[derive(Debug)]
pub struct Repository {
    settings: Settings,
    /// Set once the server has answered only without the proxy.
    bypasses_proxy: AtomicBool,
    /// See [`Self::confined_to`].
    writable: Option<PathBuf>,
}

impl Repository {
    /// Checks the password and the login, without using them.
    pub fn new(mut settings: Settings) -> Result<Self, Error> {
        // Files add line breaks and byte order marks. restic's own `--password-file` ignores them too.
        let trim = |value: &Secret<String>| {
            Secret::new(value.expose().trim_start_matches('\u{feff}').trim().to_owned())
        };
        settings.password = trim(&settings.password);
        settings.login.values_mut().for_each(|value| *value = trim(value));
        settings.login.retain(|_, value| !value.expose().is_empty());
        if settings.password.expose().is_empty() {
            return Err(Kind::WrongPassword.because("it is empty"));
        }
        let mut required = settings.address.kind().required_keys().iter();
        if let Some(key) = required.find(|key| !settings.login.contains_key(**key)) {
            return Err(Kind::Login.because(format!("it lacks the key {key}")));
        }
        settings.work_folder = std::path::absolute(&settings.work_folder)?;
        Ok(Self { settings, bypasses_proxy: AtomicBool::new(false), writable: None })
    }

    /// Whether restic is 0.17 or later, which continues restores, restores holes, and replaces damaged packs.
    pub async fn is_modern(&self) -> Result<bool, Error> {
        Ok(is_at_least(&version(&self.settings.program).await?, 17))
    }
}

/// The version of the program, if it is installed and new enough.
pub async fn version(program: &Path) -> Result<String, Error> {
    let mut command = tokio::process::Command::new(program);
    let output = command.arg("version").kill_on_drop(true).output();
    let output = tokio::time::timeout(Duration::from_secs(30), output).await;
    let output = output.unwrap_or_else(|late| Err(late.into()));
    let output = output.map_err(|error| Error::of_start(program, &error))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let version = text.split_whitespace().nth(1).unwrap_or_default();
    if !is_at_least(version, 14) {
        return Err(Kind::NotInstalled.because(format!("{} is older", program.display())));
    }
    Ok(version.to_owned())
}

fn is_at_least(version: &str, minor: u32) -> bool {
    let numbers: Vec<u32> = version.split('.').map_while(|number| number.parse().ok()).collect();
    numbers >= vec![0, minor]
}
