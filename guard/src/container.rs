//! Runs the program of a container image, without any other container software.
//!
//! The guard finds the program's user in the image and makes namespaces (`identity`). The job's init process makes the
//! program's root folder of the image's layers (`rootfs`, `overlay`, `volumes`, `files`) and starts this program once more: `guard
//! --enter` changes the root, gives up its rights (`restrict`) and becomes the program (`enter`). It is started before the
//! root changes, because its libraries are missing afterwards.
//!
//! The program is process 1 of a PID namespace inside that of the init process, unless it asks for the init. So it dies
//! with the guard whatever it does: a change of user would clear its own parent-death signal.
//!
//! A container shares the host's network, or has a private one (`namespaces`).
//! As root there is no user namespace: root in the container is root outside,
//! held by the capabilities and system calls that it lacks, as with Docker. An agent of an ordinary user can map one
//! identity, so all files belong to the image's user, and programs that change their user fail.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use artifact::container::ImageProcess;
use model::{ContainerOptions, FileOptions};
use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};

use super::cdi::Edits;
use super::init::Program;
use super::layout::{ContainerImage, LAYERS};
use super::secrets::SecretVariable;
use super::spec::{JobSpec, ModuleSpec};

mod apparmor;
mod cdi;
mod content;
pub(crate) mod enter;
mod files;
mod folder;
mod handover;
mod host_files;
mod host_paths;
mod identity;
mod limits;
mod mounts;
mod name_files;
mod namespaces;
mod opened;
mod overlay;
mod own_volumes;
mod restrict;
mod rootfs;
mod self_executable;
mod shared_memory;
mod terminal;
mod tree;
mod trial;
mod ulimits;
mod volumes;

pub use content::{changed_files, take_shipped};
pub use folder::ContainerFolder;
pub(crate) use folder::FOLDER;
pub(crate) use host_files::HostFiles;
pub(crate) use identity::{ImageUser, contain, keep_rights};
pub(crate) use restrict::restrict;
pub(crate) use self_executable::SelfExecutable;
pub(crate) use terminal::TerminalLog;
pub(crate) use trial::try_host;
pub(crate) use ulimits::set_ulimits;

/// The job's data, as the program sees it.
const DATA: &str = "/muster";
/// The routes, as the program sees them. No volume lies above this path.
pub(super) const ROUTES: &str = "/muster-routes";

/// Everything that the init process needs to start a container.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Container {
    /// The folder with all layers.
    pub(crate) store: PathBuf,
    pub(crate) image: ContainerImage,
    /// Folder for its root and its writable layer.
    pub(crate) folder: PathBuf,
    /// The job's data folder.
    pub(crate) data: PathBuf,
    pub(crate) identity: ImageUser,
    /// Whether an ordinary user runs it, in a user namespace.
    pub(crate) rootless: bool,
    /// Files of the control group.
    pub(crate) join: Vec<PathBuf>,
    /// Files of groups that only count.
    #[serde(default)]
    pub(crate) measured: Vec<PathBuf>,
    /// The program with its arguments.
    pub(crate) command: Vec<String>,
    pub(crate) env: Vec<(String, String)>,
    /// Text files to write, by path.
    pub(crate) files: BTreeMap<String, String>,
    /// Further folders, and devices of the host.
    pub(crate) volumes: Vec<model::Volume>,
    pub(crate) devices: Vec<String>,
    /// The changes that its CDI devices make.
    #[serde(default)]
    pub(crate) cdi: Edits,
    #[serde(default)]
    pub(crate) file_options: BTreeMap<String, FileOptions>,
    /// Secrets that it gets as files.
    #[serde(default)]
    pub(crate) secrets: Vec<SecretVariable>,
    #[serde(default)]
    pub(crate) options: ContainerOptions,
    /// The folder with the routes.
    #[serde(default)]
    pub(crate) routes: PathBuf,
    /// The file of the host that is its program's standard input.
    #[serde(default)]
    pub(crate) input: Option<PathBuf>,
    /// Whether it is an attempt of a task or migration.
    #[serde(default)]
    pub(crate) is_task: bool,
    /// Its host name, unless it has the host's.
    #[serde(default)]
    pub(crate) hostname: Option<String>,
    /// Its place in a private network.
    #[serde(default)]
    pub(crate) network: Option<crate::network::Attachment>,
}

/// The image's process, with the job's changes. A command replaces the image's arguments too.
fn changed(image: ImageProcess, job: &model::Process) -> ImageProcess {
    let or = |own: &str, image: Option<String>| {
        if own.is_empty() { image } else { Some(own.to_owned()) }
    };
    let (entrypoint, cmd) = if job.command.is_empty() {
        (image.entrypoint, image.cmd)
    } else {
        (Some(job.command.clone()), None)
    };
    ImageProcess {
        entrypoint,
        cmd,
        user: or(&job.user, image.user),
        working_dir: or(&job.working_dir, image.working_dir),
        stop_signal: or(&job.stop_signal, image.stop_signal),
        ..image
    }
}

impl Container {
    /// Reads the image of a job.
    pub(crate) fn of(dir: &Path, spec: &JobSpec) -> io::Result<Self> {
        let module = spec.modules.first().ok_or(io::ErrorKind::InvalidInput)?;
        let mut image: ContainerImage = serde_json::from_slice(&fs::read(&module.path)?)?;
        image.process = changed(image.process, &spec.process);
        let store = spec.lease.parent().unwrap_or(Path::new("")).join(LAYERS);
        let has_cdi = spec.process.cdi_devices().next().is_some();
        let cdi = if has_cdi { Edits::load(dir)? } else { Edits::default() };
        let mut options = spec.process.container.0.clone();
        options
            .groups
            .extend(cdi.additional_gids.iter().filter(|gid| **gid != 0).map(u32::to_string));
        let identity = ImageUser::find(&store, &image, &options.groups)?;
        let command = command(&image.process, module)?;
        let env = environment(spec, module, &image.process, &identity, &cdi);
        Ok(Self {
            store,
            folder: dir.join(FOLDER),
            data: spec.data_dir.clone(),
            identity,
            rootless: false,
            join: Vec::new(),
            measured: Vec::new(),
            command,
            env,
            files: spec.process.files.clone(),
            volumes: spec.process.volumes.0.clone(),
            devices: spec.process.device_files().map(str::to_owned).collect(),
            cdi,
            file_options: spec.process.file_options.0.clone(),
            secrets: spec.secret_files.clone(),
            options,
            routes: spec.routes_dir(),
            input: spec.input.clone(),
            is_task: spec.is_task(),
            hostname: namespaces::own_hostname(spec),
            network: None,
            image,
        })
    }

    /// Leaves out the files, secrets and mounts of devices, which are needed once.
    pub(crate) fn drop_files(&mut self) {
        self.files.clear();
        self.secrets.clear();
        self.cdi.mounts.clear();
    }

    /// Changes the user, for a command that runs beside the program.
    pub(crate) fn set_user(&mut self, user: &str) -> io::Result<()> {
        self.image.process.user = Some(user.to_owned());
        let identity = ImageUser::find(&self.store, &self.image, &self.options.groups)?;
        if self.rootless && identity.uid != self.identity.uid {
            return Err(io::Error::other(
                "running as a different user requires an agent that runs as root",
            ));
        }
        let home = ("HOME".to_owned(), std::mem::replace(&mut self.identity, identity).home);
        if let Some((_, value)) = self.env.iter_mut().find(|variable| **variable == home) {
            value.clone_from(&self.identity.home);
        }
        Ok(())
    }

    /// A program that runs like the container's, for the commands of probes.
    pub(crate) fn like(&self) -> Program {
        Program {
            module: String::new(),
            path: PathBuf::new(),
            args: Vec::new(),
            env: self.env.clone(),
            directory: self.directory().to_owned(),
            ids: (!self.rootless).then_some((self.identity.uid, self.identity.gid)),
        }
    }

    /// The signal that asks the program to stop.
    pub(crate) fn stop_signal(&self) -> Signal {
        let wanted = self.image.process.stop_signal.as_deref().unwrap_or_default();
        let by_number =
            || wanted.parse::<i32>().ok().and_then(|number| Signal::try_from(number).ok());
        let by_name = || format!("SIG{}", wanted.trim_start_matches("SIG")).parse().ok();
        by_number().or_else(by_name).unwrap_or(Signal::SIGTERM)
    }

    /// The folder in which the program starts.
    pub(crate) fn directory(&self) -> &Path {
        let given = self.image.process.working_dir.as_deref().filter(|dir| !dir.is_empty());
        Path::new(given.unwrap_or("/"))
    }
}

/// The paths at which a job's container has unnamed volumes.
pub fn unnamed_volumes(spec: &JobSpec) -> io::Result<Vec<String>> {
    let module = spec.modules.first().ok_or(io::ErrorKind::InvalidInput)?;
    let image: ContainerImage = serde_json::from_slice(&fs::read(&module.path)?)?;
    let all = volumes::mounts_of(&image, &spec.process.volumes, &spec.process.container);
    let unnamed = all.into_iter().filter(|(_, mount)| mount.is_unnamed());
    Ok(unnamed.map(|(path, _)| path).collect())
}

/// The image's entrypoint with the job's arguments, or else the image's.
fn command(process: &ImageProcess, module: &ModuleSpec) -> io::Result<Vec<String>> {
    let entrypoint = process.entrypoint.clone().unwrap_or_default();
    let arguments = if module.args.is_empty() {
        process.cmd.clone().unwrap_or_default()
    } else {
        module.args.clone()
    };
    let command = [entrypoint, arguments].concat();
    if command.first().is_some_and(|program| !program.is_empty()) {
        Ok(command)
    } else {
        Err(io::Error::other("the image has no entrypoint or command"))
    }
}

/// Later values win: those of the system, the image, the job, its CDI devices, muster.
fn environment(
    spec: &JobSpec,
    module: &ModuleSpec,
    process: &ImageProcess,
    identity: &ImageUser,
    cdi: &Edits,
) -> Vec<(String, String)> {
    let usual = [
        ("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"),
        ("HOME", identity.home.as_str()),
        ("HOSTNAME", &namespaces::hostname(spec)),
    ];
    let usual = usual.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let split = |pair: &String| {
        pair.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()))
    };
    let own = process.env.iter().flatten().filter_map(split);
    let all = usual.into_iter().chain(own).chain(module.env.iter().cloned());
    let all = all.chain(cdi.env.iter().filter_map(split));
    let mut env: Vec<(String, String)> = Vec::new();
    for (name, value) in all.chain(spec.environment(DATA)).chain([spec.routes_variable()]) {
        env.retain(|(known, _)| *known != name);
        env.push((name, value));
    }
    env
}

#[cfg(test)]
mod tests;
