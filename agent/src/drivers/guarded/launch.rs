//! Prepares a job's files and starts its guard.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::{chown, fchown};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use guard::cdi::{Edits, Hook, has_failed_hook};
use guard::files::{self, ImageRoot, LeaseFile, removed};
use guard::logs::{self, LogStream};
use guard::network::HostPort;
use guard::spec::OnDisconnect;
use guard::{GUARD, HostUser};
use identity::Secret;
use model::Workload;
use storage::Replacement;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;
use tokio::time::{sleep, timeout};

use super::host_access::{SEEN, check_host_paths, check_privileges, with_needed_paths};
use super::start_error::start_error;
use super::user::{hand_over, root_denied};
use super::{GuardedDriver, POLL_MS, blocking, former, guard_error, private_dir, running};
use crate::driver::{
    Cause, Driver, DriverError, DriverKind, ExitReason, GuardPhase, JobId, JobSpec, JobState,
    SecretVariable,
};
use crate::host::{cdi::cdi_edits, naming::DataFolder};
use crate::host_files::reserve::Need;
use crate::volumes::layout::JobFolders;

/// Number of further checks of a published port that is taken.
const PORT_POLLS_MAX: u32 = 10;

impl GuardedDriver {
    pub(super) async fn put_in_place(
        &self,
        job: &JobId,
        mut spec: JobSpec,
    ) -> Result<(), DriverError> {
        self.admit(job, &spec).await?;
        spec.lease = self.config.lease();
        spec.cgroup = self.config.cgroup_parent();
        if spec.process.network.is_some() {
            spec.default_subnet.clone_from(&self.config.containers.subnet);
        }
        if spec.driver == DriverKind::Wasm {
            for module in &mut spec.modules {
                module.compiled = Some(self.compile(&module.path).await?);
            }
        }
        let earlier = self.spec(job).await.map(Box::new);
        self.choose_account(&mut spec, earlier.as_deref().ok());
        // A job keeps the control group in which an earlier release has started it.
        let is_same = earlier.as_ref().is_ok_and(|earlier| {
            **earlier == JobSpec { cgroup: earlier.cgroup.clone(), ..spec.clone() }
        });
        let _volumes_stay = self.hold_volumes(&spec.data_dir).await?;
        self.mark_volumes(job, &spec, if is_same { Need::Restart } else { Need::Start }).await?;
        match earlier {
            Err(error) if error.cause() != Cause::Unknown => return Err(error),
            Ok(_) if is_same => {
                if matches!(self.is_up(job).await, Ok(false)) {
                    self.end_lines(job, &spec).await;
                }
                return Ok(());
            }
            Ok(_) if self.is_up(job).await? => return Err(running(job)),
            // The specification is damaged, so nobody knows which program this copy runs.
            Err(_) if self.is_up(job).await? => {
                self.end(job, spec.stop_grace_ms).await?;
            }
            Ok(_) | Err(_) => {}
        }
        self.end_lines(job, &spec).await;
        let (dir, named, root) = (self.dir(job), job.clone(), self.config.root.clone());
        blocking(format!("write the specification of {named}"), move || {
            private_dir(&dir)?;
            // The job mounts it, perhaps before the first table is written.
            fs::create_dir_all(root.join(guard::layout::ROUTES))?;
            let folders = DataFolder::of_path(&root, &spec.data_dir)
                .map(|own| JobFolders::new(&root, own.key));
            let earlier_files = folders.map(|folders| folders.adopt(&spec)).transpose()?;
            fs::create_dir_all(&spec.data_dir)?;
            // The start reports a missing user.
            if let Ok(Some(user)) = HostUser::of(&spec) {
                hand_over(&spec, &user, true)?;
            }
            remove_files(&spec, &earlier_files.unwrap_or_default());
            // The old state does not apply to the new specification.
            removed(fs::remove_file(dir.join(files::STATE)))?;
            former::continue_logs(&root, &named, &dir, &spec);
            files::write_json(&dir.join(files::SPEC), &spec)
        })
        .await
    }

    /// Ends the lines that the previous attempt left unfinished. A failure must not hold up the start.
    async fn end_lines(&self, job: &JobId, spec: &JobSpec) {
        let (dir, limits) = (self.dir(job), spec.logs.clone());
        let ended = blocking(format!("end the last lines of {job}"), move || {
            [LogStream::Stdout, LogStream::Stderr]
                .into_iter()
                .try_for_each(|stream| logs::end_line(&dir, stream, &limits, files::wall_ms()))
        });
        drop(ended.await);
    }

    pub(super) fn check(&self, spec: &JobSpec) -> Result<(), DriverError> {
        let permanent = |cause, message: String| Err(DriverError::permanent(cause, message));
        let Some(capability) = self.capabilities().into_iter().find(|c| c.kind == spec.driver)
        else {
            let mut message = format!("driver {} is not available", spec.driver);
            if spec.driver == DriverKind::Container
                && let Some(why) = self.detected().exec.shortfalls.last()
            {
                message = format!("{message}: {why}");
            }
            return Err(DriverError::transient(Cause::NoDriver, message));
        };
        if spec.input.is_some() && spec.driver == DriverKind::Wasm {
            return permanent(Cause::Spec, "wasm modules do not support standard input".to_owned());
        }
        if spec.modules.is_empty() {
            return permanent(Cause::Spec, format!("the application {} has no module", spec.app));
        }
        if spec.on_disconnect == OnDisconnect::Stop && !capability.stop_jobs {
            let why = capability.isolation.shortfalls.join("; ");
            let message = format!("this host cannot run jobs with `onDisconnect: stop`: {why}");
            return Err(DriverError::transient(Cause::Isolation, message));
        }
        for module in &spec.modules {
            if !module.path.is_file() {
                let path = module.path.display();
                return permanent(
                    Cause::Program,
                    format!("the module {} has no file {path}", module.name),
                );
            }
        }
        Ok(())
    }

    /// Fails if the host lacks a port, an address, a path or a device of the job. Returns the edits of its CDI devices.
    pub(super) async fn check_host(&self, spec: &JobSpec) -> Result<Option<Edits>, DriverError> {
        let (offered, seen) =
            (self.config.containers.host_paths.clone(), self.config.root.join(SEEN));
        let (process, folders) =
            (Box::new(spec.process.clone()), self.config.containers.cdi_spec_dirs.clone());
        let check = move || {
            check_host_paths(&offered, &process, &seen).and_then(|()| cdi_edits(&folders, &process))
        };
        let edits = blocking("check the host paths", move || Ok(check())).await??;
        check_ports(&spec.ports)?;
        check_published(&spec.published).await.map(|()| edits)
    }

    /// The checks of a start, without the folders that it creates.
    pub(super) async fn check_newcomer(&self, workload: &Workload) -> Result<(), DriverError> {
        let (containers, seen) = (self.config.containers.clone(), self.config.root.join(SEEN));
        check_privileges(&containers.privileges(), &workload.process)?;
        if workload.needs_root() && !self.config.executables.allow_root {
            return Err(root_denied());
        }
        let process = Box::new(workload.process.0.clone());
        let check = move || {
            check_host_paths(&containers.host_paths, &with_needed_paths(&process, &seen), &seen)?;
            cdi_edits(&containers.cdi_spec_dirs, &process).map(drop)
        };
        blocking("check the host paths", move || Ok(check())).await??;
        if workload.process.network.is_none() {
            check_ports(&Vec::from_iter(workload.serving.ports.values().copied().flatten()))?;
        }
        check_published(&HostPort::all_of(&workload.serving, &workload.process)).await
    }

    #[cfg(not(feature = "driver-wasm"))]
    async fn compile(&self, _module: &Path) -> Result<std::path::PathBuf, DriverError> {
        Err(DriverError::permanent(Cause::NoDriver, "driver wasm is not available"))
    }

    fn check_lease(&self, job: &JobId, spec: &JobSpec) -> Result<(), DriverError> {
        let reserve = spec.stop_grace_ms.saturating_add(spec.kill_margin_ms);
        let deadline = LeaseFile::deadline(&spec.lease, &self.boot_id);
        if spec.on_disconnect != OnDisconnect::Stop
            || files::boottime_ms() < deadline.saturating_sub(reserve)
        {
            return Ok(());
        }
        let message = format!("{job} needs a lease to run, and too little of the lease is left");
        Err(DriverError::transient(Cause::Lease, message))
    }

    pub(super) async fn launch(
        &self,
        job: &JobId,
        secrets: &[SecretVariable],
    ) -> Result<JobState, DriverError> {
        let mut spec = self.spec(job).await?;
        let state = self.state(job).await?;
        match state.phase {
            GuardPhase::Starting | GuardPhase::Running => return Ok(state),
            GuardPhase::Stopping => {
                let message = format!("{job} is still stopping");
                return Err(DriverError::transient(Cause::Running, message));
            }
            GuardPhase::Prepared | GuardPhase::Exited => {}
        }
        self.share_lease(job, &spec).await;
        self.check_lease(job, &spec)?;
        check_privileges(&self.config.containers.privileges(), &spec.process)?;
        let user = self.user_of(&spec)?;
        let edits = self.check_host(&spec).await.inspect_err(|_| self.note_rejected(job))?;
        let hooks_s: u64 = edits.iter().flat_map(|edits| &edits.hooks).map(Hook::seconds_max).sum();
        if let Some((edits, dir)) = edits.map(|edits| (edits, self.dir(job))) {
            blocking(format!("write the devices of {job}"), move || edits.store(&dir)).await?;
        }
        let volumes_stay = self.hold_for_launch(&spec, user.clone()).await?;
        let mounts = (spec.driver == DriverKind::Container).then(|| spec.data_dir.clone());
        if spec.driver != DriverKind::Container && !spec.process.files.is_empty() {
            spec.fill_files(secrets);
            let write = move || write_files(&spec, user.as_ref());
            blocking(format!("write the files of {job}"), write).await?;
        }
        self.spawn(job, secrets, Duration::from_secs(hooks_s)).await?;
        drop(volumes_stay);
        if let Some(data_dir) = mounts {
            self.register_volumes(&data_dir).await;
        }
        let state = self.state(job).await?;
        let Some(exit) = &state.exit else { return Ok(state) };
        let message = format!("{job}: {}", exit.message);
        match exit.reason {
            // Its driver may not be ready. An update can be the cause too, so this must allow a fallback.
            ExitReason::StartFailed if hooks_s > 0 && has_failed_hook(&self.dir(job)) => {
                Err(DriverError::transient(Cause::Program, message))
            }
            ExitReason::StartFailed => Err(start_error(message)),
            ExitReason::LeaseExpired => Err(DriverError::transient(Cause::Lease, message)),
            ExitReason::GuardLost => {
                let log = fs::read_to_string(self.dir(job).join(files::GUARD_LOG));
                let log = log.unwrap_or_default();
                let message = format!("{message}: {}", log.trim());
                Err(DriverError::transient(Cause::Guard, message.trim_end_matches(": ")))
            }
            // It started and has already ended.
            ExitReason::Completed
            | ExitReason::Crashed
            | ExitReason::Oom
            | ExitReason::Unhealthy
            | ExitReason::Stopped => Ok(state),
        }
    }

    /// Starts the guard and waits until all modules have started, or the guard ends.
    async fn spawn(
        &self,
        job: &JobId,
        secrets: &[SecretVariable],
        for_hooks: Duration,
    ) -> Result<(), DriverError> {
        let dir = self.dir(job);
        let failed = |error| guard_error(format!("cannot start a guard for {job}"), error);
        let complaints = File::create(dir.join(files::GUARD_LOG)).map_err(failed)?;
        let mut child = Command::new(&self.config.program)
            .args([GUARD, "--dir"])
            .arg(&dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(complaints)
            .spawn()
            .map_err(failed)?;
        let (announcement, pipe) = (child.stdout.take(), child.stdin.take());
        {
            let mut reapers = storage::lock(&self.reapers);
            while reapers.try_join_next().is_some() {}
            reapers.spawn(async move {
                // The job's state tells how it ended.
                drop(child.wait().await);
            });
        }
        let Some(mut announcement) = announcement else { return Ok(()) };
        let secrets = Secret::new(serde_json::to_vec(secrets).unwrap_or_default());
        let started = async {
            if let Some(mut pipe) = pipe {
                // Fails if the guard has ended, and its state tells why.
                drop(pipe.write_all(secrets.expose()).await);
            }
            announcement.read(&mut [0; 1]).await
        };
        let patience = Duration::from_millis(self.config.limits.start_ms_max) + for_hooks;
        match timeout(patience, started).await {
            Ok(_) => Ok(()),
            Err(_) => {
                let message = format!("the guard of {job} did not start within {patience:?}");
                Err(DriverError::transient(Cause::Guard, message))
            }
        }
    }
}

/// Fails if another program has one of these ports.
fn check_ports(ports: &[u16]) -> Result<(), DriverError> {
    for port in ports {
        if let Err(error) = TcpListener::bind((Ipv4Addr::UNSPECIFIED, *port)) {
            let message = format!("host port {port} is not available: {error}");
            return Err(DriverError::transient(Cause::Port, message));
        }
    }
    Ok(())
}

/// Fails if another program has one of these ports. The guard of a network needs a moment to close those of a container
/// whose own guard was killed.
async fn check_published(ports: &[HostPort]) -> Result<(), DriverError> {
    let check = || ports.iter().try_for_each(HostPort::check);
    for _ in 0..PORT_POLLS_MAX {
        match check() {
            Ok(()) => return Ok(()),
            Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {
                return Err(DriverError::transient(Cause::Address, error.to_string()));
            }
            Err(_) => sleep(Duration::from_millis(POLL_MS)).await,
        }
    }
    check().map_err(|error| DriverError::transient(Cause::Port, error.to_string()))
}

/// Writes the files of an application below its data. A container gets them in its own root.
fn write_files(spec: &JobSpec, user: Option<&HostUser>) -> io::Result<()> {
    for (path, text) in &spec.process.files {
        // The job may have put links there.
        let root = ImageRoot::open(&spec.data_dir)?;
        let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
        let inside = Path::new(folder).ancestors().filter(|own| !own.as_os_str().is_empty());
        let missing = Vec::from_iter(inside.filter(|own| root.find(own).is_err()));
        let folder = root.folder(Path::new(folder))?;
        let (part, at) = (folder.path().join(format!(".{name}.partial")), folder.path().join(name));
        let is_program = spec.process.file_options.get(path).is_some_and(|file| file.executable);
        let mode = if is_program { 0o777 } else { 0o666 };
        let new = Replacement::via(part, &at, mode)?;
        if let Some(user) = user {
            fchown(&new.file, Some(user.uid), Some(user.gid))?;
            for created in missing {
                chown(root.find(created)?.path(), Some(user.uid), Some(user.gid))?;
            }
        }
        new.with(text)?.commit_unsynced()?;
    }
    Ok(())
}

/// Removes the files of the workload before that this one does not have.
fn remove_files(spec: &JobSpec, earlier: &BTreeSet<String>) {
    for path in earlier.iter().filter(|path| !spec.process.files.contains_key(*path)) {
        let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
        let folder = ImageRoot::open(&spec.data_dir).and_then(|root| root.find(Path::new(folder)));
        // The job may have removed it.
        drop(folder.and_then(|folder| fs::remove_file(folder.path().join(name))));
    }
}
