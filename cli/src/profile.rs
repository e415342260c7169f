//! The identity and the servers of the CLI: the folder with the operator's certificate, and the
//! file `client.json` in it.
//!
//! The first of these folders is used: `--identity` or `MUSTER_IDENTITY`; `$XDG_CONFIG_HOME/muster`
//! (else `~/.config/muster`); the folder of the development cluster that runs on this machine.
//! `muster dev` writes the path of that folder below `$XDG_RUNTIME_DIR` (else below the temporary
//! folder).

use crate::{failure::Failure, global::GlobalFlags, render::say};
use identity::CertificateBundle;
use serde::{Deserialize, Serialize};
use std::{
    env, fs,
    io::{self, IsTerminal},
    iter,
    os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};
use storage::Replacement;

/// The file with the servers, beside the certificate.
const CLIENT_FILE: &str = "client.json";

/// `client.json` holds at most this many addresses.
const SERVERS_MAX: usize = 16;

/// Larger files are rejected, in bytes.
const FILE_BYTES_MAX: u64 = 64 * 1024;

/// The contents of `client.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientFile {
    /// Client addresses of control nodes.
    #[serde(default)]
    pub servers: Vec<String>,
    /// Id of the cluster that issued the certificate.
    #[serde(default)]
    pub cluster_id: String,
    /// Default tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The command that repeats a login by single sign-on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<String>,
}

impl ClientFile {
    /// The remedy for a login by single sign-on that ends.
    pub fn login_remedy(&self) -> String {
        format!("run `{}`", self.login.as_deref().unwrap_or("muster login URL"))
    }

    /// Parses `client.json`. Ignores unknown fields.
    ///
    /// # Errors
    /// The syntax error with its line.
    pub fn parse(text: &str) -> Result<Self, String> {
        serde_json::from_str(text).map_err(|error| error.to_string())
    }

    /// Puts the answering server first, then the servers that the cluster names, then the known
    /// ones. Known addresses stay, because this machine may not reach the addresses that the
    /// cluster names.
    pub(crate) fn learn(&mut self, answers: &str, named: impl IntoIterator<Item = String>) {
        let known = std::mem::take(&mut self.servers);
        for addr in iter::once(answers.to_owned()).chain(named).chain(known) {
            if !addr.is_empty() && !self.servers.contains(&addr) && self.servers.len() < SERVERS_MAX
            {
                self.servers.push(addr);
            }
        }
    }
}

/// The identity and the servers of the CLI.
pub(crate) struct ClientProfile {
    pub(crate) bundle: CertificateBundle,
    /// The folder of the certificate.
    pub(crate) folder: PathBuf,
    pub(crate) servers: Vec<String>,
    pub(crate) tenant: Option<String>,
}

impl ClientProfile {
    /// Finds and loads the identity.
    pub(crate) fn load(global: &GlobalFlags) -> Result<Self, Failure> {
        let folder = find(global)?;
        let bundle = CertificateBundle::load(&folder).map_err(|error| {
            if let Some(failure) = logged_out(&folder) {
                return failure;
            }
            Failure::usage(
                format!("the certificate in {} cannot be used: {error}", folder.display()),
                "name a folder that `muster login` or `muster serve --bootstrap` created",
            )
        })?;
        let file = read_client_file(&folder)?;
        let servers = if global.server.is_empty() { file.servers } else { global.server.clone() };
        if servers.is_empty() {
            return Err(Failure::usage(
                "no control node is configured".into(),
                "name one with --server host:port or MUSTER_SERVER",
            ));
        }
        let tenant = global.tenant.clone().or(file.tenant);
        Ok(Self { bundle, folder, servers, tenant })
    }
}

/// The failure for a folder from which `muster logout` has deleted the key.
fn logged_out(folder: &Path) -> Option<Failure> {
    if CertificateBundle::exists(folder) || !folder.join(CLIENT_FILE).exists() {
        return None;
    }
    let login = read_client_file(folder).ok()?.login;
    let login = login.as_deref().unwrap_or("muster login --token TOKEN --server host:port");
    let place = folder.display();
    let remedy = format!("run `{login} --identity '{place}'`");
    Some(Failure::usage(format!("there is no login in {place}"), &remedy))
}

/// Returns the folder of the identity that commands use, if there is one.
pub fn identity_folder(global: &GlobalFlags) -> Option<PathBuf> {
    find(global).ok()
}

fn find(global: &GlobalFlags) -> Result<PathBuf, Failure> {
    if let Some(folder) = &global.identity {
        return Ok(folder.clone());
    }
    let login = config_folder().filter(|folder| CertificateBundle::exists(folder));
    match (login, running_dev()) {
        (Some(login), Some(dev)) => {
            // The user may expect the development cluster.
            if io::stderr().is_terminal() {
                say(&two_clusters_notice(&login, &dev));
            }
            Ok(login)
        }
        (Some(folder), None) | (None, Some(folder)) => Ok(folder),
        (None, None) => Err(Failure::usage(
            "no login was found".into(),
            "run `muster login URL` or `muster login --token TOKEN --server host:port`, set \
             MUSTER_TOKEN to an API token, start `muster dev`, or name a folder with --identity; on a control node's machine, `muster \
             storage admin DIR` creates an identity",
        )),
    }
}

/// Says which of two known clusters is used, and how to use the other.
fn two_clusters_notice(login: &Path, dev: &Path) -> String {
    format!(
        "using the control plane of the login in {}; for that of `muster dev`, add --identity {}",
        login.display(),
        dev.display()
    )
}

/// Returns the folder in which `muster login` stores the identity; `None` for users without a home
/// folder.
pub fn config_folder() -> Option<PathBuf> {
    let given =
        env::var_os("XDG_CONFIG_HOME").map(PathBuf::from).filter(|folder| folder.is_absolute());
    let home = || env::var_os("HOME").map(|home| PathBuf::from(home).join(".config"));
    given.or_else(home).map(|folder| folder.join("muster"))
}

/// Reads `client.json`. Returns an empty value if the file does not exist.
///
/// # Errors
/// If the file cannot be read or parsed.
pub fn read_client_file(folder: &Path) -> Result<ClientFile, Failure> {
    let path = folder.join(CLIENT_FILE);
    let failed = |error: String| {
        Failure::usage(
            format!("{} cannot be read: {error}", path.display()),
            "correct or delete the file",
        )
    };
    match fs::metadata(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(ClientFile::default()),
        Err(error) => return Err(failed(error.to_string())),
        Ok(found) if found.len() > FILE_BYTES_MAX => {
            return Err(failed("the file is too large".into()));
        }
        Ok(_) => {}
    }
    let text = fs::read_to_string(&path).map_err(|error| failed(error.to_string()))?;
    ClientFile::parse(&text).map_err(failed)
}

/// Returns when `client.json` was last written, in Unix ms.
pub(crate) fn client_file_changed_ms(folder: &Path) -> Option<u64> {
    let changed = fs::metadata(folder.join(CLIENT_FILE)).and_then(|found| found.modified()).ok()?;
    u64::try_from(changed.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()
}

/// Writes `client.json`.
pub(crate) fn write_client_file(folder: &Path, file: &ClientFile) -> io::Result<()> {
    let text = serde_json::to_string_pretty(file).map_err(io::Error::other)?;
    Replacement::new(&folder.join(CLIENT_FILE), 0o666)?.with(text)?.commit()
}

/// Records the folder of the development cluster's operator, so that the CLI finds the cluster.
///
/// # Errors
/// If the record cannot be written, or its folder belongs to another user.
pub fn announce_dev(admin: &Path) -> io::Result<()> {
    let folder = dev_folder();
    let made = fs::DirBuilder::new().mode(0o700).create(&folder);
    if let Err(error) = made
        && error.kind() != io::ErrorKind::AlreadyExists
    {
        return Err(error);
    }
    if !is_private(&folder) {
        let text = format!("other users can access {}", folder.display());
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
    }
    let text = admin.to_str().ok_or(io::ErrorKind::InvalidInput)?;
    Replacement::new(&folder.join("current"), 0o666)?.with(text)?.commit_unsynced()
}

/// Deletes that record if it still names this cluster.
pub fn retire_dev(admin: &Path) {
    let file = dev_folder().join("current");
    if fs::read_to_string(&file).is_ok_and(|text| Path::new(&text) == admin) {
        // Another `muster dev` of this user may have deleted or replaced it just now.
        let _ = fs::remove_file(file);
        let _ = fs::remove_dir(dev_folder());
    }
}

/// The folder of the operator of the development cluster that the CLI uses, if there is one.
pub fn running_dev() -> Option<PathBuf> {
    let folder = dev_folder();
    if !is_private(&folder) {
        return None;
    }
    let text = fs::read_to_string(folder.join("current")).ok()?;
    let folder = PathBuf::from(text);
    CertificateBundle::exists(&folder).then_some(folder)
}

fn dev_folder() -> PathBuf {
    let runtime =
        env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from).filter(|folder| folder.is_absolute());
    match runtime {
        Some(folder) => folder.join("muster-dev"),
        None => env::temp_dir().join(format!("muster-dev-{}", own_uid())),
    }
}

/// Whether a folder belongs to this user and is closed to others. In a shared temporary folder
/// another user might have created it.
fn is_private(folder: &Path) -> bool {
    fs::symlink_metadata(folder).is_ok_and(|found| {
        found.is_dir() && found.uid() == own_uid() && found.permissions().mode() & 0o077 == 0
    })
}

/// Returns the user id of this process: the owner of its entry in `/proc`.
fn own_uid() -> u32 {
    fs::metadata("/proc/self").map_or(u32::MAX, |found| found.uid())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folder_without_its_key_names_the_login() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(logged_out(folder.path()), None);
        let login = Some("muster login https://muster.example.com".to_owned());
        write_client_file(folder.path(), &ClientFile { login, ..ClientFile::default() }).unwrap();
        let remedy = logged_out(folder.path()).unwrap().remedy;
        assert!(remedy.contains("login https://muster.example.com --identity '/"), "{remedy}");
    }

    #[test]
    fn answering_server_comes_first_and_known_servers_stay() {
        let all = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let mut file = ClientFile { servers: all(&["old:1", "tunnel:1"]), ..ClientFile::default() };
        file.learn("tunnel:1", all(&["a:1", "", "b:1", "a:1"]));
        assert_eq!(file.servers, all(&["tunnel:1", "a:1", "b:1", "old:1"]));
        file.learn("b:1", (0..50).map(|number| format!("node-{number}:1")));
        assert_eq!(file.servers.len(), SERVERS_MAX);
        assert_eq!(file.servers[..2], all(&["b:1", "node-0:1"]));
    }
}
