//! Runs native executables in a PID namespace with an init process and limits.
//!
//! Safe Rust has neither `fork` nor `pre_exec`. So the guard unshares the PID namespace for its
//! children and starts its own program again as `guard --init`. That process becomes PID 1 and
//! starts the modules (see `init`). After that the guard can have no threads and no other children,
//! and needs none.

use std::fs;
use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};

use nix::sched::{CloneFlags, unshare};
use nix::unistd::{getgid, getuid};
use serde::{Deserialize, Serialize};

use crate::GUARD;
use crate::cdi::hooks::HookServer;
use crate::cgroup::{Cgroups, JobCgroup, LimitHits};
use crate::container::{Container, ContainerFolder, HostFiles};
use crate::freezer::Freezer;
use crate::fs_sandbox::FsAccess;
use crate::host_user::HostUser;
use crate::init::{CHECK, END_CHECK, InitPlan, KILL, TERM};
use crate::init_process::InitProcess;
use crate::network::NetworkLink;
use crate::running_job::{LaunchedJob, RunningJob};
use crate::spec::JobSpec;
use crate::state::{Containment, Isolation};

mod program;

use program::program;

/// The job's init process, which owns all others.
pub(crate) struct ExecJob {
    init: Child,
    orders: UnixStream,
    contained: bool,
    cgroup: JobCgroup,
    freezer: Freezer,
    hits: LimitHits,
    container: Option<ContainerFolder>,
    files: Option<HostFiles>,
    network: Option<NetworkLink>,
    hooks: Option<HookServer>,
    /// The plan of the init process as JSON.
    plan: String,
}

/// The program or container that the init process starts.
pub(crate) enum InitTarget {
    /// The job's modules, as the user with these ids, or as another user than the agent's.
    Modules(Option<OriginalIds>, Option<HostUser>),
    /// The program of a container image, with the link to its private network and the process for its hooks.
    Container(Box<(Container, Option<NetworkLink>, Option<HookServer>)>),
}

/// User and group of a process before it became root of its own user namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OriginalIds {
    user: u32,
    group: u32,
}

const ROOT: OriginalIds = OriginalIds { user: 0, group: 0 };

impl OriginalIds {
    /// The ids of this process.
    pub(crate) fn now() -> Self {
        Self { user: getuid().as_raw(), group: getgid().as_raw() }
    }

    /// Enters new namespaces, a user namespace among them, in which these ids are called `user` and `group`.
    pub(crate) fn become_inside(
        self,
        namespaces: CloneFlags,
        (user, group): (u32, u32),
    ) -> nix::Result<()> {
        enter_user_namespace(namespaces, self, Self { user, group })
    }

    /// Gives this process and its children their user and group back. Its other namespaces stay, but
    /// it has no rights over them any more.
    pub(crate) fn restore(self) -> nix::Result<()> {
        enter_user_namespace(CloneFlags::empty(), ROOT, self)
    }
}

/// Moves this process into new namespaces. A PID namespace applies to its next child only. Without
/// the right to do so, this process becomes root of a new user namespace. Only root keeps its rights
/// when it starts another program, and the init process needs them to mount. Then returns the
/// earlier ids, for the init process to restore.
pub(crate) fn separate(namespaces: CloneFlags) -> nix::Result<Option<OriginalIds>> {
    let Err(error) = unshare(namespaces) else { return Ok(None) };
    let own = OriginalIds::now();
    if !may_have_user_namespaces() {
        return Err(error);
    }
    enter_user_namespace(namespaces, own, ROOT)?;
    Ok(Some(own).filter(|own| *own != ROOT))
}

/// Whether this user may have user namespaces. A process in a namespace that it may not map is `nobody` for ever. So a
/// child tries it first.
pub(crate) fn may_have_user_namespaces() -> bool {
    let mut trial = Command::new("/proc/self/exe");
    let trial = trial.args([GUARD, USER_NAMESPACE]).env_clear().stdin(Stdio::null());
    trial.stdout(Stdio::null()).status().is_ok_and(|ended| ended.success())
}

/// Argument of the process that tries to enter a user namespace.
pub(crate) const USER_NAMESPACE: &str = "--user-namespace";

/// Succeeds if this user may have user namespaces.
pub(crate) fn user_namespace_main() -> ExitCode {
    let own = OriginalIds::now();
    match enter_user_namespace(CloneFlags::empty(), own, ROOT) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

/// Enters a new user namespace, in which the ids `outside` are called `inside`.
fn enter_user_namespace(
    namespaces: CloneFlags,
    outside: OriginalIds,
    inside: OriginalIds,
) -> nix::Result<()> {
    unshare(CloneFlags::CLONE_NEWUSER | namespaces)?;
    let written = fs::write("/proc/self/setgroups", "deny")
        .and_then(|()| {
            fs::write("/proc/self/uid_map", format!("{} {} 1", inside.user, outside.user))
        })
        .and_then(|()| {
            fs::write("/proc/self/gid_map", format!("{} {} 1", inside.group, outside.group))
        });
    written.map_err(|_| nix::errno::Errno::EPERM)
}

/// Puts this process's next child into a PID namespace, and records the result in `isolation`.
/// Returns the ids that the child has to restore.
pub(crate) fn contain(isolation: &mut Isolation) -> Option<OriginalIds> {
    match separate(CloneFlags::CLONE_NEWPID) {
        Ok(own_ids) => {
            isolation.containment = Containment::PidNamespace;
            own_ids
        }
        Err(error) => {
            isolation.shortfalls.push(format!(
                "a descendant may outlive a killed guard: the kernel rejects PID namespaces: {error}"
            ));
            None
        }
    }
}

/// Starts the container of a job.
pub(crate) fn launch_container(
    dir: &Path,
    spec: &JobSpec,
    isolation: &mut Isolation,
) -> io::Result<LaunchedJob> {
    let mut container = Container::of(dir, spec)?;
    isolation.shortfalls.extend(container.load_apparmor_profile());
    let hooks = HookServer::start(dir, &container.cdi)?;
    let mut network = NetworkLink::open(spec)?;
    let is_nested = network.as_ref().is_some_and(NetworkLink::is_rootless);
    container.rootless = super::container::contain(&container.identity, is_nested, isolation)?;
    container.enter_namespaces(network.as_mut())?;
    ContainerFolder::of(dir).open_for(&spec.workload_id)?;
    ExecJob::launch(
        dir,
        spec,
        InitTarget::Container(Box::new((container, network, hooks))),
        isolation,
    )
}

impl ExecJob {
    /// Starts the job's init process, which starts the programs and reports events. The caller has
    /// put this process's next child into namespaces.
    pub(crate) fn launch(
        dir: &Path,
        spec: &JobSpec,
        start: InitTarget,
        isolation: &mut Isolation,
    ) -> io::Result<LaunchedJob> {
        let name = dir.file_name().unwrap_or_default().to_string_lossy();
        let cgroup = Cgroups::detect().for_job(spec, &name, &spec.limits, isolation);
        let (orders, theirs) = UnixStream::pair()?;
        let (stdout, stdout_end) = io::pipe()?;
        let (stderr, stderr_end) = io::pipe()?;
        let init = Command::new("/proc/self/exe")
            .args([GUARD, "--init"])
            .env_clear()
            .stdin(Stdio::from(OwnedFd::from(theirs)))
            .stdout(stdout_end)
            .stderr(stderr_end)
            .spawn()?;
        // Recorded before the init process gets its plan and starts anything.
        InitProcess::note(dir, init.id())?;
        let (own_ids, user, container, network, hooks) = match start {
            InitTarget::Modules(own_ids, user) => (own_ids, user, None, None, None),
            InitTarget::Container(target) => {
                let ((container, network, hooks), join) = (*target, cgroup.procs_files());
                let measured = cgroup.measured_files();
                (None, None, Some(Container { join, measured, ..container }), network, hooks)
            }
        };
        let (files, hosts) = match &container {
            Some(container) => (Some(HostFiles::of(container)), None),
            None => {
                HostFiles::of_executable(dir, spec, own_ids.is_none() && user.is_none()).unzip()
            }
        };
        let mut plan = InitPlan {
            fs_access: FsAccess::of(spec, hosts),
            own_ids,
            user,
            join: cgroup.procs_files(),
            measured: cgroup.measured_files(),
            leave: cgroup.home_files(),
            programs: match container {
                Some(_) => Vec::new(),
                None => spec.modules.iter().map(|module| program(spec, module)).collect(),
            },
            container,
            input: spec.input.clone(),
        };
        let contained = isolation.containment == Containment::PidNamespace;
        let container = plan.container.is_some().then(|| ContainerFolder::of(dir));
        let line = format!("{}\n", serde_json::to_string(&plan)?);
        plan.container.iter_mut().for_each(Container::drop_files);
        let plan = serde_json::to_string(&plan)?;
        let mut job = Self {
            freezer: Freezer::new(init.id(), contained, cgroup.dirs()),
            init,
            orders: orders.try_clone()?,
            contained,
            cgroup,
            hits: LimitHits::default(),
            container,
            files,
            network,
            hooks,
            plan,
        };
        job.orders.write_all(line.as_bytes())?;
        Ok(LaunchedJob { job: Box::new(job), events: orders, stdout, stderr })
    }

    fn order(&mut self, order: &str) {
        // If the init process has ended, so has the job, and the socket's end reports it.
        drop(self.orders.write_all(format!("{order}\n").as_bytes()));
    }
}

impl RunningJob for ExecJob {
    fn ask_to_stop(&mut self) -> bool {
        self.order(TERM);
        true
    }

    fn kill(&mut self) {
        if self.contained {
            // The kernel kills the whole namespace with its init process. Fails only if that has
            // ended.
            drop(self.init.kill());
        } else {
            self.order(KILL);
            self.cgroup.kill();
        }
    }

    fn freeze(&mut self) -> io::Result<bool> {
        self.freezer.freeze()
    }

    fn thaw(&mut self) {
        self.freezer.thaw();
    }

    fn note_command(&mut self, pid: u32) {
        self.freezer.note_command(pid);
    }

    fn pids(&self) -> Vec<u32> {
        children(self.init.id())
    }

    fn oom_cause(&self) -> Option<&'static str> {
        self.hits.oom_cause(&self.cgroup)
    }

    fn limit_hit(&mut self, now_ms: u64) -> Option<String> {
        let outdated = self.network.as_mut().and_then(NetworkLink::take_outdated_note);
        outdated.or_else(|| self.hits.look(&self.cgroup, now_ms))
    }

    fn finish(&mut self) {
        // Returns when the kernel has removed the namespace, so no process of the job is left.
        drop(self.init.wait());
        self.network = None;
        if let Some(hooks) = self.hooks.take() {
            hooks.finish();
        }
        self.cgroup.remove();
        if let Some(folder) = &self.container {
            folder.release_volumes();
        }
    }

    fn follow_host(&mut self, now_ms: u64) -> Result<u64, String> {
        self.files.as_mut().map_or(Ok(u64::MAX), |files| files.follow(now_ms))
    }

    fn network(&self) -> Option<BorrowedFd<'_>> {
        self.network.as_ref().map(AsFd::as_fd)
    }

    fn read_network_notes(&mut self) -> Option<Vec<u8>> {
        self.network.as_mut()?.read_notes()
    }

    fn dies_with_guard(&self) -> bool {
        false
    }

    fn plan(&self) -> &str {
        &self.plan
    }

    fn begin_check(&mut self, id: u64, command: &[String]) {
        let command = serde_json::to_string(command).unwrap_or_default();
        self.order(&format!("{CHECK} {id} {command}"));
    }

    fn end_check(&mut self, id: u64) {
        self.order(&format!("{END_CHECK} {id}"));
    }
}

/// The children of all threads of a process.
pub(crate) fn children(pid: u32) -> Vec<u32> {
    let mut found = Vec::new();
    let Ok(threads) = fs::read_dir(format!("/proc/{pid}/task")) else { return found };
    for thread in threads.flatten() {
        match fs::read_to_string(thread.path().join("children")) {
            Ok(text) => found.extend(text.split_whitespace().filter_map(|t| t.parse::<u32>().ok())),
            Err(_) => return children_by_search(pid),
        }
    }
    found.sort_unstable();
    found
}

/// For kernels without the `children` file: checks the parent of every process.
fn children_by_search(pid: u32) -> Vec<u32> {
    let Ok(all) = fs::read_dir("/proc") else { return Vec::new() };
    let parent = pid.cast_signed();
    let mut found: Vec<u32> = all
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .filter(|other: &u32| crate::process_stat(other).is_ok_and(|stat| stat.ppid == parent))
        .collect();
    found.sort_unstable();
    found
}

#[cfg(test)]
mod tests {
    #[test]
    fn both_searches_find_the_same_children() {
        let mut child =
            std::process::Command::new("cat").stdin(std::process::Stdio::piped()).spawn().unwrap();
        let here = std::process::id();
        assert!(super::children(here).contains(&child.id()));
        assert!(super::children_by_search(here).contains(&child.id()));
        drop(child.stdin.take());
        child.wait().unwrap();
    }
}
