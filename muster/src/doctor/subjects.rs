//! Finds and reads the things to check: an agent's folder, a control node's folder, and a login.

use super::{control_node::NodeFolder, host::HostFolder};
use cli::{ClientFile, Failure, GlobalFlags};
use identity::CertificateBundle;
use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

/// The folders of the systemd units.
pub(super) const AGENT_DATA: &str = "/var/lib/muster-agent";
pub(super) use crate::packaged::NODE_DATA;

#[derive(Default)]
pub(super) struct Subjects {
    pub(super) host: Option<HostFolder>,
    pub(super) node: Option<NodeFolder>,
    pub(super) login: Option<Login>,
    /// The folder that a machine would use after it has joined.
    pub(super) unused: Option<PathBuf>,
    /// Folders that this user cannot read, with the error.
    pub(super) unreadable: Vec<(PathBuf, io::Error)>,
}

/// An operator's identity.
pub(super) struct Login {
    pub(super) certificate: Result<CertificateBundle, identity::Error>,
    pub(super) file: ClientFile,
}

impl Subjects {
    pub(super) fn find(data: Option<PathBuf>, global: &GlobalFlags) -> Result<Self, Failure> {
        let mut found = Self { login: Login::find(global)?, ..Self::default() };
        if let Some(data) = data {
            found.add_named(data)?;
            return Ok(found);
        }
        for data in [AGENT_DATA, NODE_DATA].map(Path::new) {
            match is_used(data) {
                Ok(true) if data == Path::new(AGENT_DATA) => {
                    found.host = Some(HostFolder::read(data));
                }
                Ok(true) => found.node = Some(NodeFolder::read(data)),
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    found.unreadable.push((data.to_owned(), error));
                }
                Ok(false) | Err(_) => {}
            }
        }
        let has_folder = found.host.is_some() || found.node.is_some();
        if !has_folder && found.login.is_none() && found.unreadable.is_empty() {
            found.unused = Some(AGENT_DATA.into());
        }
        Ok(found)
    }

    fn add_named(&mut self, data: PathBuf) -> Result<(), Failure> {
        let has = |names: &[&str]| names.iter().any(|name| data.join(name).exists());
        let wrong = |why: String| {
            let remedy = "name the folder that the agent or the control node has behind --data";
            Err(Failure::usage(format!("{} {why}", data.display()), remedy).at("data"))
        };
        match is_used(&data) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                self.unreadable.push((data, error));
            }
            Err(error) => return wrong(format!("cannot be read: {error}")),
            Ok(false) => self.unused = Some(data),
            Ok(true) if has(&["identity/node.json", "addr.json", "snapshots"]) => {
                self.node = Some(NodeFolder::read(&data));
            }
            Ok(true) if has(&["identity", "jobs", "lock"]) => {
                self.host = Some(HostFolder::read(&data));
            }
            Ok(true) => return wrong("belongs to no agent and to no control node".to_owned()),
        }
        Ok(())
    }
}

impl Login {
    fn find(global: &GlobalFlags) -> Result<Option<Self>, Failure> {
        let Some(folder) = cli::identity_folder(global) else { return Ok(None) };
        let certificate = CertificateBundle::load(&folder);
        let file = if certificate.is_ok() {
            cli::read_client_file(&folder)?
        } else {
            ClientFile::default()
        };
        Ok(Some(Self { certificate, file }))
    }
}

fn is_used(folder: &Path) -> io::Result<bool> {
    Ok(fs::read_dir(folder)?.flatten().any(|entry| entry.file_name() != "lost+found"))
}

/// Whether a folder is the one of a systemd unit, so that the unit's files in /etc/muster apply.
pub(super) fn is_same_folder(data: &Path, usual: &str) -> bool {
    fs::canonicalize(data).is_ok_and(|data| fs::canonicalize(usual).is_ok_and(|own| own == data))
}

/// The variables of a unit's `EnvironmentFile`; none if the file is missing. They include tokens and passwords.
pub(super) fn unit_variables(file: &str) -> io::Result<BTreeMap<String, String>> {
    match fs::read(file) {
        Ok(bytes) => Ok(parse_variables(&String::from_utf8_lossy(&bytes))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
        Err(error) => Err(error),
    }
}

fn parse_variables(text: &str) -> BTreeMap<String, String> {
    let lines = text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';']));
    let pair = |line: &str| {
        let (name, value) = line.split_once('=')?;
        let value = value.trim();
        let quoted = |mark| value.strip_prefix(mark)?.strip_suffix(mark);
        Some((name.trim().to_owned(), quoted('"').or(quoted('\'')).unwrap_or(value).to_owned()))
    };
    lines.filter_map(pair).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_read_without_comments_and_quotes() {
        let found = parse_variables("# A=1\nB = \"x=y\"\n\nC='z'\nC=last\nnothing\n");
        let pairs: Vec<_> = found.iter().map(|(name, value)| (&**name, &**value)).collect();
        assert_eq!(pairs, [("B", "x=y"), ("C", "last")]);
    }
}
