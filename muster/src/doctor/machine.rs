//! Checks of the machine itself: kernel, control groups, disks and free ports.

use super::{
    blocking,
    report::{Section, Status},
    subjects::{AGENT_DATA, Subjects},
};
use agent::{
    driver::{Capability, Driver, DriverKind, GuardPhase, JobSpec},
    drivers::guarded::{GuardedConfig, GuardedDriver},
    guard::{
        files, is_guarded,
        state::{JobState, ShortfallKind},
    },
    host::discover::{HostFacts, discover},
};
use cli::bytes_text;
use nix::sys::statfs::{NFS_SUPER_MAGIC, OVERLAYFS_SUPER_MAGIC, statfs};
use nix::{
    sys::statvfs::{FsFlags, statvfs},
    unistd::geteuid,
};
use serde_json::json;
use std::{env, path::Path, time::Duration};
use tokio::time::timeout;

const FREE_BYTES_LOW: u64 = 2 << 30;
const FREE_BYTES_MIN: u64 = 128 << 20;
const FREE_FILES_MIN: u64 = 1_000;
/// The client, peer and web port of a control node.
const NODE_PORTS: [u16; 3] = [7400, 7401, 7402];
const AS_ROOT: &str = "run `sudo muster doctor`";

pub(super) async fn check(subjects: &Subjects, limit: Duration) -> Section {
    let mut section = Section::new("this machine");
    let Subjects { host, node, unused, unreadable, .. } = subjects;
    for (folder, error) in unreadable {
        let folder = folder.display();
        let message = format!("{folder} cannot be read, so nothing in it is checked: {error}");
        section.skipped("data folder", &message, AS_ROOT);
    }
    // The install line runs the agent as root.
    let is_closed = unreadable.iter().any(|(folder, _)| folder == Path::new(AGENT_DATA));
    let agent_user =
        host.as_ref().map(|host| host.owner).or((unused.is_some() || is_closed).then_some(0));
    let drivers = match agent_user {
        Some(_) => Some(try_drivers(limit * 3).await),
        None => None,
    };
    let found = drivers.clone().and_then(Result::ok).unwrap_or_default();
    let facts = discover(Path::new("/"), found);
    match drivers.zip(agent_user) {
        Some((Ok(_), user)) => judge_isolation(&mut section, &facts, (geteuid().as_raw(), user)),
        Some((Err(why), _)) => section.all_skipped(
            &["kernel", "cgroups"],
            &format!("the trial could not be made: {why}"),
            "set TMPDIR to a folder that this user can write, and try again",
        ),
        None => {}
    }
    let HostFacts { arch, kernel, os, cpu, memory_bytes, cgroups, drivers, .. } = facts;
    section.attach(
        "machine.json",
        json!({
            "arch": arch, "kernel": kernel, "os": os, "cpu": cpu, "memory_bytes": memory_bytes,
            "cgroups": cgroups, "drivers": drivers, "user_id": geteuid().as_raw(),
        }),
    );
    let of_agent = host.iter().map(|host| &host.data).chain(unused).map(|data| (data, true));
    let others = node.iter().map(|node| &node.config.node.data);
    let others = others.chain(unreadable.iter().map(|(data, _)| data)).map(|data| (data, false));
    for (data, runs_programs) in of_agent.chain(others) {
        check_disk(&mut section, data, runs_programs, limit).await;
    }
    if let Some(host) = host {
        // The trial has told that another user gets no limits.
        if host.owner == 0 {
            check_job_limits(&mut section, &host.data);
        }
        check_restic(&mut section, &host.data);
        super::firewall::check(&mut section, &host.data);
        super::firewall::check_other_hosts(&mut section, &host.data).await;
        super::networks::check(&mut section, &host.data);
    }
    if unused.is_some() {
        check_node_ports(&mut section);
    }
    section
}

/// Only a host that has had orders for backups needs restic.
fn check_restic(section: &mut Section, data: &Path) {
    match agent::backups::find_restic() {
        Some(program) => section.ok("backups", &format!("restic is at {}", program.display())),
        None if data.join(agent::backups::JOURNAL_FILE).exists() => {
            section.warning(
                "backups",
                "restic is not installed",
                model::BackupCause::NoRestic.remedy(),
            );
        }
        None => section.ok("backups", "restic is not installed, and no backup policy needs it"),
    }
}

/// The trial shows only what the kernel can do. A job may be older than the default limit, or share its unit's limits.
fn check_job_limits(section: &mut Section, data: &Path) {
    let lacks_limit = |dir: &Path| {
        files::read_json::<JobSpec>(&dir.join(files::SPEC)).is_ok_and(|spec| {
            spec.driver != DriverKind::Wasm && spec.process.container.given_pids_limit() >= 0
        }) && files::read_json::<JobState>(&dir.join(files::STATE))
            .is_ok_and(|state| state.phase == GuardPhase::Running && !state.isolation.pids_limited)
            && is_guarded(dir).unwrap_or(false)
    };
    let jobs = std::fs::read_dir(data.join("jobs")).into_iter().flatten().flatten();
    for job in jobs.filter(|job| lacks_limit(&job.path())) {
        section.warning(
            "cgroups",
            &format!("job {} has no limit of processes", job.file_name().to_string_lossy()),
            "restart it; if the agent's unit limits memory or CPU, give the job limits of its own",
        );
    }
}

/// Makes the trials of a starting agent, in a folder and a control group of their own.
async fn try_drivers(limit: Duration) -> Result<Vec<Capability>, String> {
    // /var/tmp is usually on the file system of the agent's folder, and /tmp often is not.
    let place = env::var_os("TMPDIR").filter(|place| !place.is_empty());
    let place = place.unwrap_or_else(|| "/var/tmp".into());
    let folder = tempfile::TempDir::with_prefix_in("muster-doctor-", place)
        .or_else(|_| tempfile::TempDir::with_prefix_in("muster-doctor-", "/tmp"))
        .map_err(|error| error.to_string())?;
    let opened = timeout(limit, GuardedDriver::open(GuardedConfig::new(folder.path().into())));
    let driver = opened.await.map_err(|_| format!("it took more than {} s", limit.as_secs()))?;
    Ok(driver.map_err(|error| error.to_string())?.capabilities())
}

/// Judges a trial by the user `own` for an agent that runs as `agent`.
fn judge_isolation(section: &mut Section, facts: &HostFacts, (own, agent): (u32, u32)) {
    // Root can do all that another user can. In any other case the trial says nothing about the agent.
    if own != agent && agent != 0 {
        let remedy = format!("run `sudo -u '#{agent}' muster doctor`");
        let message = format!("the agent runs as user {agent}, who has other rights");
        return section.all_skipped(&["kernel", "cgroups"], &message, &remedy);
    }
    let mut shortfalls: Vec<&String> = Vec::new();
    for shortfall in facts.drivers.iter().flat_map(|driver| &driver.isolation.shortfalls) {
        if !shortfalls.contains(&shortfall) {
            shortfalls.push(shortfall);
        }
    }
    let (limits, features): (Vec<_>, Vec<_>) = shortfalls
        .into_iter()
        .partition(|text| matches!(ShortfallKind::of(text), ShortfallKind::Limit { .. }));
    let kinds = facts.drivers.iter().map(|driver| match driver.kind {
        DriverKind::Exec => "programs",
        DriverKind::Wasm => "WebAssembly modules",
        DriverKind::Container => "containers",
        DriverKind::Helm => "charts",
    });
    let kinds = kinds.collect::<Vec<_>>().join(", ");
    let kernel = format!("Linux {} on {} runs {kinds}", facts.kernel, facts.arch);
    let cgroups = &facts.cgroups;
    let enforced = format!(
        "limits are enforced: memory ({}), cpu ({}), processes ({})",
        cgroups.memory, cgroups.cpu, cgroups.pids
    );
    let remedies = if own == 0 {
        [
            "use a newer kernel, with namespaces, overlayfs and seccomp; in a container, the agent \
             needs to be privileged",
            "mount /sys/fs/cgroup writable, and enable the controller: a Raspberry Pi needs \
             cgroup_enable=memory in cmdline.txt",
        ]
    } else {
        ["run the agent as root"; 2]
    };
    let both = [("kernel", features, kernel), ("cgroups", limits, enforced)];
    for ((check, missing, passed), remedy) in both.into_iter().zip(remedies) {
        if missing.is_empty() {
            section.ok(check, &passed);
        } else if own == agent {
            missing.into_iter().for_each(|text| section.warning(check, text, remedy));
        } else {
            section.skipped(check, "the trial needs root, as whom the agent runs", AS_ROOT);
        }
    }
}

async fn check_disk(section: &mut Section, data: &Path, runs_programs: bool, limit: Duration) {
    let (folder, name) = (data.to_owned(), data.display());
    let read = move || {
        let nearest = folder.ancestors().find(|above| above.exists()).unwrap_or(&folder);
        statvfs(nearest).and_then(|disk| Ok((disk, statfs(nearest)?.filesystem_type())))
    };
    let (disk, kind) = match blocking(limit, read).await {
        Some(Ok(disk)) => disk,
        Some(Err(error)) => {
            return section.skipped("disk", &format!("{name} cannot be read: {error}"), AS_ROOT);
        }
        None => {
            let message = format!("the disk of {name} does not answer");
            return section.failed("disk", &message, "look for its errors with `dmesg`");
        }
    };
    let free = disk.blocks_available().saturating_mul(disk.fragment_size());
    // Some file systems have no fixed number of files.
    let files = (disk.files() > 0).then(|| disk.files_available());
    let (status, text, remedy) = judge_disk((free, files), disk.flags(), runs_programs);
    section.add(status, "disk", &format!("{name} {text}"), remedy);
    // The trial of the kernel ran in another folder.
    if runs_programs && [OVERLAYFS_SUPER_MAGIC, NFS_SUPER_MAGIC].contains(&kind) {
        let message =
            format!("{name} is on overlayfs or NFS, where containers cannot keep their files");
        section.warning("disk", &message, "mount a local file system such as ext4 or XFS there");
    }
}

fn judge_disk(
    (free, files): (u64, Option<u64>),
    flags: FsFlags,
    runs_programs: bool,
) -> (Status, String, &'static str) {
    let failed = |text: &str, remedy| (Status::Failed, text.to_owned(), remedy);
    let (space, more) = (bytes_text(free), "free up space, or enlarge the disk");
    if flags.contains(FsFlags::ST_RDONLY) {
        failed("is on a read-only disk", "look for errors with `dmesg`, and mount it writable")
    } else if runs_programs && flags.contains(FsFlags::ST_NOEXEC) {
        failed("is on a disk that runs no programs", "mount it without noexec")
    } else if free < FREE_BYTES_MIN {
        failed(&format!("has only {space} free"), more)
    } else if let Some(files) = files.filter(|files| *files < FREE_FILES_MIN) {
        failed(&format!("has room for only {files} more files"), "delete files; see `df -i`")
    } else if free < FREE_BYTES_LOW {
        (Status::Warning, format!("has only {space} free"), more)
    } else {
        (Status::Ok, format!("has {space} free"), "")
    }
}

fn check_node_ports(section: &mut Section) {
    let used = match agent::host::listeners::all() {
        Ok(used) => used,
        Err(error) => {
            let message = format!("/proc/net/tcp cannot be read: {error}");
            return section.skipped("ports", &message, "mount /proc");
        }
    };
    let is_used = |port: &&u16| used.iter().any(|addr| addr.port() == **port);
    let used: Vec<_> = NODE_PORTS.iter().filter(is_used).map(u16::to_string).collect();
    if used.is_empty() {
        return section.ok("ports", "7400 to 7402 are free for a control node");
    }
    section.warning(
        "ports",
        &format!("a program listens on {}, which a control node would use", used.join(", ")),
        "a host needs none of them; for a control node, find the program with `ss -ltnp`",
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent::driver::Isolation;

    #[test]
    fn disk_is_judged_by_space_files_and_flags() {
        let (none, large) = (FsFlags::empty(), 100 << 30);
        for (room, flags, runs_programs, status) in [
            ((large, None), none, true, Status::Ok),
            ((1 << 30, None), none, true, Status::Warning),
            ((1 << 20, None), none, true, Status::Failed),
            ((large, Some(3)), none, true, Status::Failed),
            ((large, None), FsFlags::ST_RDONLY, false, Status::Failed),
            ((large, None), FsFlags::ST_NOEXEC, true, Status::Failed),
            ((large, None), FsFlags::ST_NOEXEC, false, Status::Ok),
        ] {
            assert_eq!(judge_disk(room, flags, runs_programs).0, status, "{room:?} {flags:?}");
        }
    }

    #[test]
    fn trial_by_another_user_neither_passes_nor_blames_the_machine() {
        let texts = ["the memory limit is not enforced: denied"];
        let shortfalls = texts.map(str::to_owned).into();
        let isolation = Isolation { shortfalls, ..Isolation::default() };
        let drivers = vec![Capability { kind: DriverKind::Exec, isolation, stop_jobs: true }];
        let facts = HostFacts { drivers, ..HostFacts::default() };
        let judged = |users| {
            let mut section = Section::new("");
            judge_isolation(&mut section, &facts, users);
            section.findings.iter().map(|finding| finding.status).collect::<Vec<_>>()
        };
        assert_eq!(judged((0, 0)), [Status::Ok, Status::Warning]);
        assert_eq!(judged((1000, 0)), [Status::Ok, Status::Skipped]);
        assert_eq!(judged((0, 1000)), [Status::Skipped, Status::Skipped]);
    }
}
