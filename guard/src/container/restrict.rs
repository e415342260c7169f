//! Takes the rights away that a program in a container does not get: Docker's defaults, and its rules for added
//! capabilities.

use std::collections::BTreeMap;
use std::io;

use caps::{CapSet, CapsHashSet};
use model::{ContainerOptions, DEFAULT_CAPABILITIES};
use nix::libc::{self, c_long};
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
    SeccompRule, apply_filter,
};

/// The newest system call of Linux 6.12. Newer ones do not exist for a container until someone has looked at them.
const NEWEST_CALL: c_long = 462;

/// Calls that act on the whole host, or that isolation depends on.
const REFUSED: &[c_long] = &[
    libc::SYS_acct,
    libc::SYS_add_key,
    libc::SYS_bpf,
    libc::SYS_clock_settime,
    libc::SYS_delete_module,
    libc::SYS_fanotify_init,
    libc::SYS_finit_module,
    libc::SYS_fsconfig,
    libc::SYS_fsmount,
    libc::SYS_fsopen,
    libc::SYS_fspick,
    libc::SYS_get_mempolicy,
    libc::SYS_init_module,
    libc::SYS_io_uring_enter,
    libc::SYS_io_uring_register,
    libc::SYS_io_uring_setup,
    libc::SYS_kcmp,
    libc::SYS_kexec_file_load,
    libc::SYS_kexec_load,
    libc::SYS_keyctl,
    libc::SYS_lookup_dcookie,
    libc::SYS_mbind,
    libc::SYS_migrate_pages,
    libc::SYS_mount,
    libc::SYS_mount_setattr,
    libc::SYS_move_mount,
    libc::SYS_move_pages,
    libc::SYS_nfsservctl,
    libc::SYS_open_by_handle_at,
    libc::SYS_open_tree,
    libc::SYS_perf_event_open,
    libc::SYS_pidfd_getfd,
    libc::SYS_pivot_root,
    libc::SYS_process_madvise,
    libc::SYS_quotactl,
    libc::SYS_reboot,
    libc::SYS_request_key,
    libc::SYS_set_mempolicy,
    libc::SYS_setdomainname,
    libc::SYS_sethostname,
    libc::SYS_setns,
    libc::SYS_settimeofday,
    libc::SYS_swapoff,
    libc::SYS_swapon,
    libc::SYS_syslog,
    libc::SYS_umount2,
    libc::SYS_unshare,
    libc::SYS_userfaultfd,
    libc::SYS_vhangup,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_ioperm,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_iopl,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_uselib,
];

/// Flags of `clone` that make a namespace.
const NAMESPACES: [i32; 7] = [
    libc::CLONE_NEWCGROUP,
    libc::CLONE_NEWIPC,
    libc::CLONE_NEWNET,
    libc::CLONE_NEWNS,
    libc::CLONE_NEWPID,
    libc::CLONE_NEWUSER,
    libc::CLONE_NEWUTS,
];

/// The calls that an added capability allows.
fn calls_of(capability: &str) -> &'static [c_long] {
    match capability {
        "BPF" => &[libc::SYS_bpf],
        "DAC_READ_SEARCH" => &[libc::SYS_open_by_handle_at],
        "PERFMON" => &[libc::SYS_perf_event_open],
        "SYSLOG" => &[libc::SYS_syslog],
        "SYS_ADMIN" => &[
            libc::SYS_bpf,
            libc::SYS_clone,
            libc::SYS_fanotify_init,
            libc::SYS_fsconfig,
            libc::SYS_fsmount,
            libc::SYS_fsopen,
            libc::SYS_fspick,
            libc::SYS_mount,
            libc::SYS_mount_setattr,
            libc::SYS_move_mount,
            libc::SYS_open_tree,
            libc::SYS_perf_event_open,
            libc::SYS_quotactl,
            libc::SYS_setdomainname,
            libc::SYS_sethostname,
            libc::SYS_setns,
            libc::SYS_syslog,
            libc::SYS_umount2,
            libc::SYS_unshare,
        ],
        "SYS_BOOT" => &[libc::SYS_reboot],
        "SYS_MODULE" => &[libc::SYS_delete_module, libc::SYS_finit_module, libc::SYS_init_module],
        "SYS_NICE" => &[libc::SYS_get_mempolicy, libc::SYS_mbind, libc::SYS_set_mempolicy],
        "SYS_PACCT" => &[libc::SYS_acct],
        "SYS_PTRACE" => &[libc::SYS_kcmp, libc::SYS_pidfd_getfd, libc::SYS_process_madvise],
        #[cfg(target_arch = "x86_64")]
        "SYS_RAWIO" => &[libc::SYS_ioperm, libc::SYS_iopl],
        "SYS_TIME" => &[libc::SYS_clock_settime, libc::SYS_settimeofday],
        "SYS_TTY_CONFIG" => &[libc::SYS_vhangup],
        _ => &[],
    }
}

fn named<'a>(names: impl IntoIterator<Item = &'a str>) -> CapsHashSet {
    names.into_iter().filter_map(|name| format!("CAP_{name}").parse().ok()).collect()
}

/// The capabilities of root in a container.
fn of_root(options: &ContainerOptions) -> CapsHashSet {
    if options.privileged { caps::all() } else { added_to(&DEFAULT_CAPABILITIES, options) }
}

/// The added capabilities, and those of `defaults` that are not dropped.
fn added_to(defaults: &[&str], options: &ContainerOptions) -> CapsHashSet {
    let stays =
        |name: &&str| !options.cap_drop.contains("ALL") && !options.cap_drop.contains(*name);
    named(defaults.iter().copied().filter(stays).chain(options.cap_add.iter().map(String::as_str)))
}

/// Lets no later program of this thread get more capabilities than root has in the container.
pub(super) fn drop_bounding(options: &ContainerOptions) {
    for capability in caps::all().difference(&of_root(options)) {
        // The kernel may know fewer, and a container around the agent may have taken some.
        let _ = caps::drop(None, CapSet::Bounding, *capability);
    }
}

/// Takes capabilities from this thread and the programs that it starts. Other users than root keep the added ones, and
/// may listen on ports below 1024: Docker allows that by a setting of the container's own network.
pub(super) fn drop_capabilities(options: &ContainerOptions, is_root: bool) -> io::Result<()> {
    let failed = io::Error::other::<caps::errors::CapsError>;
    let wanted = if is_root { of_root(options) } else { added_to(&["NET_BIND_SERVICE"], options) };
    let had = caps::read(None, CapSet::Permitted).map_err(failed)?;
    let kept: CapsHashSet = had.intersection(&wanted).copied().collect();
    let passed_on = if is_root { CapsHashSet::new() } else { kept.clone() };
    caps::clear(None, CapSet::Ambient).map_err(failed)?;
    caps::set(None, CapSet::Inheritable, &passed_on).map_err(failed)?;
    caps::set(None, CapSet::Effective, &kept).map_err(failed)?;
    caps::set(None, CapSet::Permitted, &kept).map_err(failed)?;
    passed_on
        .into_iter()
        .try_for_each(|one| caps::raise(None, CapSet::Ambient, one))
        .map_err(failed)
}

/// Takes system calls from this thread and the programs that it starts. They gain no rights by their files either.
pub(super) fn filter_calls(options: &ContainerOptions) -> io::Result<()> {
    if options.privileged {
        return Ok(());
    }
    for filter in filters(options).map_err(io::Error::other)? {
        apply_filter(&filter).map_err(io::Error::other)?;
    }
    Ok(())
}

/// Restricts the programs that this thread starts like that of a container. The thread itself keeps dropped capabilities,
/// because it has to signal the program, and to start probes as its user.
pub(crate) fn restrict(options: &ContainerOptions) -> io::Result<()> {
    drop_bounding(options);
    drop_capabilities(&ContainerOptions { cap_drop: Default::default(), ..options.clone() }, true)?;
    filter_calls(options)
}

/// Two filters, because one knows a single error. The error of the second one wins.
fn filters(options: &ContainerOptions) -> Result<[BpfProgram; 2], seccompiler::BackendError> {
    let arch = std::env::consts::ARCH.try_into()?;
    // Libraries fall back to `clone`, whose flags can be looked at.
    let known = (0..=NEWEST_CALL).filter(|call| *call != libc::SYS_clone3);
    let known: BTreeMap<i64, Vec<SeccompRule>> = known.map(|call| (call, Vec::new())).collect();
    let missing = SeccompAction::Errno(libc::ENOSYS as u32);
    let known = SeccompFilter::new(known, missing, SeccompAction::Allow, arch)?;
    let mut refused: BTreeMap<i64, Vec<SeccompRule>> =
        REFUSED.iter().map(|call| (*call, Vec::new())).collect();
    let namespace = |flag: i32| {
        let flag = u64::from(flag.cast_unsigned());
        let op = SeccompCmpOp::MaskedEq(flag);
        SeccompRule::new(vec![SeccompCondition::new(0, SeccompCmpArgLen::Qword, op, flag)?])
    };
    let namespaces: Result<_, _> = NAMESPACES.into_iter().map(namespace).collect();
    refused.insert(libc::SYS_clone, namespaces?);
    let differs = |value: u32| {
        SeccompCondition::new(0, SeccompCmpArgLen::Dword, SeccompCmpOp::Ne, value.into())
    };
    let unusual: Result<Vec<_>, _> =
        crate::seccomp::PERSONALITIES.into_iter().map(differs).collect();
    refused.insert(libc::SYS_personality, vec![SeccompRule::new(unusual?)?]);
    for call in options.cap_add.iter().flat_map(|capability| calls_of(capability)) {
        refused.remove(call);
    }
    let denied = SeccompAction::Errno(libc::EPERM as u32);
    let refused = SeccompFilter::new(refused, SeccompAction::Allow, denied, arch)?;
    Ok([known.try_into()?, refused.try_into()?])
}
