//! Keeps executables and wasm modules from loading kernel modules, rebooting and changing the swap.
//!
//! Containers have a stricter filter. This one is written by hand, because those of `seccompiler` kill 32-bit programs.

use nix::libc::{self, c_long};
use seccompiler::{BpfProgram, apply_filter_all_threads, sock_filter};

/// The arguments of `personality` that Docker allows. None of them weakens the protection of memory.
pub(crate) const PERSONALITIES: [u32; 5] = [0, 8, 0x2_0000, 0x2_0008, u32::MAX];

/// systemd's `@module`, `@reboot` and `@swap`.
const REFUSED: &[c_long] = &[
    libc::SYS_swapon,
    libc::SYS_reboot,
    libc::SYS_swapoff,
    libc::SYS_init_module,
    libc::SYS_delete_module,
    libc::SYS_kexec_load,
    libc::SYS_finit_module,
    libc::SYS_kexec_file_load,
    // `kexec_load` of x32.
    #[cfg(target_arch = "x86_64")]
    528,
];
/// The same calls of 32-bit programs, in the same order.
const REFUSED_32: &[c_long] = if cfg!(target_arch = "x86_64") {
    &[87, 88, 115, 128, 129, 283, 350]
} else {
    &[87, 88, 115, 128, 129, 347, 379, 401]
};
const PERSONALITY_32: c_long = 136;

// Instructions of BPF.
const LOAD: u16 = 0x20;
const AND: u16 = 0x54;
const IF_EQUAL: u16 = 0x15;
const IF_SET: u16 = 0x45;
const RETURN: u16 = 0x06;
// Offsets in `seccomp_data`.
const NUMBER: u32 = 0;
const ARCH: u32 = 4;
const FIRST_ARGUMENT: u32 = 16;

const ARCH_64_BIT: u32 = 1 << 31;
const NUMBER_X32_BIT: u32 = 1 << 30;

/// Filters this process and its later children. Returns a shortfall if the kernel has no filters.
pub(crate) fn protect_host() -> Option<String> {
    let native = rules(REFUSED, libc::SYS_personality);
    let mut program = vec![step(LOAD, ARCH, 0), step(IF_SET, ARCH_64_BIT, native.len() as u8)];
    program.extend(native);
    program.extend(rules(REFUSED_32, PERSONALITY_32));
    let error = apply_filter_all_threads(&program).err()?;
    Some(format!("system calls are not filtered: {error}"))
}

/// An instruction. A condition that does not hold skips the next `skipped` ones.
fn step(code: u16, value: u32, skipped: u8) -> sock_filter {
    sock_filter { code, jt: 0, jf: skipped, k: value }
}

fn rules(refused: &[c_long], personality: c_long) -> BpfProgram {
    let allow = || step(RETURN, libc::SECCOMP_RET_ALLOW, 0);
    let deny = || step(RETURN, libc::SECCOMP_RET_ERRNO | libc::EPERM.cast_unsigned(), 0);
    let mut program = vec![step(LOAD, NUMBER, 0), step(AND, !NUMBER_X32_BIT, 0)];
    program.extend(refused.iter().flat_map(|call| [step(IF_EQUAL, *call as u32, 1), deny()]));
    let mut argument = vec![step(LOAD, FIRST_ARGUMENT, 0)];
    argument.extend(PERSONALITIES.iter().flat_map(|value| [step(IF_EQUAL, *value, 1), allow()]));
    argument.push(deny());
    program.push(step(IF_EQUAL, personality as u32, argument.len() as u8));
    program.extend(argument);
    program.push(allow());
    program
}
