//! Values of secrets, on their way from the agent through a pipe to a job. No disk has them.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, IntoRawFd};
use std::os::unix::fs::FileExt;

use model::FILE_PASSWORD_VARIABLE;
use nix::sys::memfd::{MFdFlags, memfd_create};
use serde::{Deserialize, Serialize};

use super::spec::{DriverKind, JobSpec};

/// A variable of a job with the value of a secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretVariable {
    /// Name of the variable.
    pub name: String,
    /// The value.
    pub value: Vec<u8>,
    /// Whether the variable names a file in memory with the value, instead of holding it.
    pub file: bool,
    /// The path of that file in a container; empty: the variable's name in `/run/secrets`.
    #[serde(default)]
    pub path: String,
}

impl fmt::Debug for SecretVariable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SecretVariable").field("name", &self.name).finish_non_exhaustive()
    }
}

impl SecretVariable {
    /// The name of its file in a container's memory, if that may be a certificate or its key, which the agent replaces.
    pub(super) fn replaceable_file(&self) -> Option<String> {
        let is_tls = self.name.starts_with("TLS_")
            && (self.name.ends_with("_CRT") || self.name.ends_with("_KEY"));
        is_tls.then(|| format!("secret-{}", self.name))
    }
}

/// Overwrites the files in memory that a running job has open or mounted. Its guard has them open, or the init process of
/// its container. All are found before the first is written, because a certificate needs its key.
pub fn replace_secrets(guard: u32, secrets: &[SecretVariable]) -> io::Result<()> {
    let holders = [guard].into_iter().chain(super::exec::children(guard));
    let folders = holders.filter_map(|pid| fs::read_dir(format!("/proc/{pid}/fd")).ok());
    let open = folders.flatten().flatten().map(|entry| entry.path());
    let open: Vec<_> = open.filter_map(|path| Some((fs::read_link(&path).ok()?, path))).collect();
    let mut changed = Vec::new();
    for secret in secrets {
        let names = [Some(format!("memfd:{} (deleted)", secret.name)), secret.replaceable_file()];
        let found = open
            .iter()
            .find(|(target, _)| names.iter().flatten().any(|name| target.ends_with(name)));
        let (_, path) = found.ok_or(io::ErrorKind::NotFound)?;
        if fs::read(path)? != secret.value {
            changed.push((File::options().write(true).open(path)?, &secret.value));
        }
    }
    changed.iter().try_for_each(|(file, value)| {
        file.write_all_at(value, 0)?;
        file.set_len(value.len() as u64)
    })
}

/// The text of a file with its lines that have passwords.
pub fn filled_file(text: &str, secrets: &[SecretVariable]) -> String {
    model::interpolate(text, |name| {
        let wanted = name.strip_prefix("env.")?;
        let secret = secrets.iter().find(|secret| secret.name == wanted)?;
        str::from_utf8(&secret.value).ok().filter(|_| wanted.starts_with(FILE_PASSWORD_VARIABLE))
    })
}

impl JobSpec {
    /// Puts the lines with passwords back into the job's files.
    pub fn fill_files(&mut self, secrets: &[SecretVariable]) {
        for text in self.process.files.values_mut() {
            *text = filled_file(text, secrets);
        }
    }

    /// Reads the secrets from the agent's pipe, and fills in variables and arguments.
    pub(crate) fn complete(&mut self, mut pipe: impl Read) -> io::Result<()> {
        let mut sent = Vec::new();
        pipe.read_to_end(&mut sent)?;
        if sent.is_empty() && self.has_secrets {
            return Err(io::Error::other("the agent sent no secrets"));
        }
        let secrets: Vec<SecretVariable> =
            if sent.is_empty() { Vec::new() } else { serde_json::from_slice(&sent)? };
        let mut env = Vec::with_capacity(secrets.len());
        self.fill_files(&secrets);
        for SecretVariable { name, value, file, path } in secrets {
            if name.starts_with(FILE_PASSWORD_VARIABLE) {
                continue;
            }
            let value = if !file {
                String::from_utf8(value).map_err(io::Error::other)?
            } else if self.driver == DriverKind::Container {
                let path = if path.is_empty() { format!("/run/secrets/{name}") } else { path };
                let secret = SecretVariable { name: name.clone(), value, file, path: path.clone() };
                self.secret_files.push(secret);
                if is_shipped(&self.process.volumes, &name) {
                    continue;
                }
                path
            } else {
                in_memory(&name, &value)?
            };
            env.push((name, value));
        }
        let routes = self.routes_variable();
        for module in &mut self.modules {
            module.env.extend(env.iter().cloned());
            let known = [&module.env[..], std::slice::from_ref(&routes)].concat();
            module.args = module.args.iter().map(|arg| interpolate_env(arg, &known)).collect();
        }
        Ok(())
    }
}

/// Whether the secret of a variable goes into a shipped file, instead of getting a file of its own.
pub(crate) fn is_shipped(volumes: &[model::Volume], variable: &str) -> bool {
    volumes.iter().flat_map(|volume| volume.secret_files.values()).any(|name| name == variable)
}

/// An argument with the values of the variables that it names as `${env.NAME}`.
pub(crate) fn interpolate_env(text: &str, env: &[(String, String)]) -> String {
    model::interpolate(text, |name| {
        let wanted = name.strip_prefix("env.")?;
        env.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.as_str())
    })
}

/// The path of a new file in memory. All processes of the job inherit it as an open file.
fn in_memory(name: &str, value: &[u8]) -> io::Result<String> {
    let mut file = File::from(memfd_create(name, MFdFlags::empty())?);
    file.write_all(value)?;
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    // It stays open for as long as this process.
    let _ = file.into_raw_fd();
    Ok(path)
}
