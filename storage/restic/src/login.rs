//! The arguments and the environment of restic. Of this process's environment, it gets only the listed variables.

use crate::{Error, Repository};
use model::RepositoryKind;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rustix::fs::{MemfdFlags, Mode, fchmod, memfd_create};
use std::{
    env,
    fs::File,
    io,
    os::{fd::AsRawFd, unix::fs::FileExt},
};
use tokio::process::Command;

const INHERITED: [&str; 4] = ["PATH", "LD_LIBRARY_PATH", "SSL_CERT_FILE", "SSL_CERT_DIR"];
const PROXIES: [&str; 4] = ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy"];
const SSH: &str = "ssh -F /dev/null -o BatchMode=yes -o LogLevel=ERROR -o ConnectTimeout=30 \
    -o ServerAliveInterval=60 -o ServerAliveCountMax=15 -o StrictHostKeyChecking=yes -o CheckHostIP=no \
    -o UpdateHostKeys=no -o GlobalKnownHostsFile=/dev/null -o IdentitiesOnly=yes -o IdentityAgent=none \
    -o PreferredAuthentications=publickey";

/// A file that never reaches a disk.
pub(crate) struct MemoryFile(pub(crate) File);

impl MemoryFile {
    pub(crate) fn new(text: &str) -> io::Result<Self> {
        let file = File::from(memfd_create("restic", MemfdFlags::CLOEXEC)?);
        // ssh rejects a key that others may read.
        fchmod(&file, Mode::RUSR | Mode::WUSR)?;
        file.write_all_at(text.as_bytes(), 0)?;
        Ok(Self(file))
    }

    /// A path through this process, because ssh closes the descriptors that it inherits.
    pub(crate) fn path(&self) -> String {
        let process = std::fs::read_link("/proc/self").unwrap_or_default();
        format!("/proc/{}/fd/{}", process.display(), self.0.as_raw_fd())
    }
}

/// A command with the files that it reads.
pub(crate) struct Prepared {
    pub(crate) command: Command,
    /// The messages of ssh, which restic 0.18 drops.
    pub(crate) ssh_log: MemoryFile,
    _files: Vec<MemoryFile>,
}

pub(crate) fn has_proxy() -> bool {
    PROXIES.iter().any(|name| env::var_os(name).is_some_and(|value| !value.is_empty()))
}

fn escaped(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

impl Repository {
    fn login(&self, key: &str) -> Option<&str> {
        self.settings.login.get(key).map(|value| value.expose().as_str())
    }

    pub(crate) fn command(&self, password: &str, uses_proxy: bool) -> Result<Prepared, Error> {
        let (settings, work) = (&self.settings, &self.settings.work_folder);
        let mut command = Command::new(&settings.program);
        let proxies = PROXIES.into_iter().chain(["NO_PROXY", "no_proxy"]).filter(|_| uses_proxy);
        let inherited = INHERITED.into_iter().chain(proxies);
        command.env_clear().envs(inherited.filter_map(|name| Some((name, env::var_os(name)?))));
        command.envs([("HOME", work), ("TMPDIR", work), ("RESTIC_CACHE_DIR", &self.cache())]);
        // Progress goes to a pipe, so a restic that outlives this process soon ends with SIGPIPE.
        command.envs([("RESTIC_PROGRESS_FPS", "0.2"), ("GOMAXPROCS", "2")]);
        // Small packs lose little when a link breaks, and two connections leave room for the lease.
        command.args(["--pack-size=4", "-o", "s3.connections=2", "-o", "rest.connections=2"]);
        if settings.bytes_per_second > 0 {
            let kib = settings.bytes_per_second.div_ceil(1 << 10);
            command.args([format!("--limit-upload={kib}"), format!("--limit-download={kib}")]);
        }
        let (ssh_log, mut files) = (MemoryFile::new("")?, Vec::new());
        let mut file_of = |key: &str| {
            let file = MemoryFile::new(&format!("{}\n", self.login(key).unwrap_or_default()))?;
            let path = file.path();
            files.push(file);
            io::Result::Ok(path)
        };
        let (kind, mut address) = (settings.address.kind(), settings.address.to_string());
        for key in kind.required_keys().iter().chain(kind.optional_keys()) {
            match self.login(key) {
                Some(value) if key.starts_with("AWS_") => _ = command.env(key, value),
                Some(_) if *key == "ca.crt" => _ = command.arg("--cacert").arg(file_of(key)?),
                _ => {}
            }
        }
        if let Some((user, host, port)) = settings.address.ssh() {
            let (key, hosts, log) = (file_of("identity")?, file_of("known_hosts")?, ssh_log.path());
            command.arg("-o").arg(format!(
                "sftp.command={SSH} -E {log} -i {key} -o UserKnownHostsFile={hosts} -l {user} -p {port} {host} -s sftp"
            ));
        }
        // restic 0.14 has no variables for this login.
        if let Some(user) = self.login("username").filter(|_| kind == RepositoryKind::Rest) {
            let password = escaped(self.login("password").unwrap_or_default());
            address = address.replacen("://", &format!("://{}:{password}@", escaped(user)), 1);
        }
        command.env("RESTIC_REPOSITORY", address).env("RESTIC_PASSWORD", password);
        Ok(Prepared { command, ssh_log, _files: files })
    }

    /// Removes secrets from a line of output, which a server may have repeated.
    pub(crate) fn without_secrets(&self, line: &str) -> String {
        let keys = ["password", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
        let secrets = keys.into_iter().filter_map(|key| self.login(key));
        secrets
            .chain([self.settings.password.expose().as_str()])
            .fold(line.replace("://:***@", "://"), |line, secret| {
                line.replace(secret, "***").replace(&escaped(secret), "***")
            })
    }
}
