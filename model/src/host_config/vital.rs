//! The files without which no agent starts. A trial could not revert them, because the agent does the revert.

use std::path::Path;

/// Files and folders of the boot, the accounts, the loader and the init program, and the system's programs.
const PATHS: &str = "/boot /efi /etc/default/grub /etc/default/grub.d /etc/grub.d /etc/kernel \
    /etc/initramfs-tools /etc/dracut.conf /etc/dracut.conf.d /etc/mkinitcpio.conf /etc/mkinitcpio.conf.d \
    /etc/fstab /etc/crypttab /etc/veritytab /etc/integritytab /etc/selinux/config /etc/machine-id \
    /etc/passwd /etc/shadow /etc/group /etc/gshadow \
    /etc/ld.so.cache /etc/ld.so.conf /etc/ld.so.conf.d /etc/ld.so.preload \
    /etc/inittab /etc/systemd/system.conf /etc/systemd/system.conf.d /etc/systemd/system-generators \
    /etc/systemd/system-environment-generators /usr/local/lib/systemd/system.conf.d \
    /bin /sbin /lib /lib64 /usr/bin /usr/sbin /usr/lib /usr/lib64 \
    /usr/local/bin/muster /usr/local/sbin/muster";
const UNIT_FOLDERS: [&str; 3] =
    ["/etc/systemd/system/", "/etc/systemd/system.control/", "/usr/local/lib/systemd/system/"];
/// The agent's units, the drop-ins that apply to them, and the units that it needs.
const UNITS: &str = "muster-agent.service muster-agent-jobs.service muster-.service muster-agent-.service \
    service system.slice slice -.slice target mount -.mount usr.mount usr-local.mount var.mount var-lib.mount \
    var-lib-muster\\x2dagent.mount default.target graphical.target multi-user.target basic.target \
    sysinit.target local-fs.target network.target";

/// Whether a wrong file at this plain path can keep the machine or its agent from starting.
pub(super) fn is_vital(path: &str) -> bool {
    let below = UNIT_FOLDERS.into_iter().find_map(|folder| path.strip_prefix(folder));
    let unit = below.and_then(|rest| rest.split('/').next()).map(|name| {
        [".d", ".requires"].into_iter().find_map(|end| name.strip_suffix(end)).unwrap_or(name)
    });
    UNITS.split_whitespace().any(|vital| Some(vital) == unit)
        || PATHS.split_whitespace().any(|vital| Path::new(path).starts_with(vital))
}

#[cfg(test)]
mod tests {
    use super::is_vital;

    #[test]
    fn only_files_that_the_agent_needs_to_start_are_vital() {
        for (path, expected) in [
            ("/boot/firmware/config.txt", true),
            ("/etc/ld.so.conf.d/shop.conf", true),
            ("/usr/local/bin/muster", true),
            ("/etc/systemd/system/muster-agent.service.d/limits.conf", true),
            ("/etc/systemd/system/service.d/all.conf", true),
            ("/etc/systemd/system/default.target", true),
            ("/etc/systemd/system/shop.service", false),
            ("/etc/systemd/system/systemd-networkd.service.d/debug.conf", false),
            ("/etc/systemd/timesyncd.conf.d/muster.conf", false),
            ("/usr/local/sbin/muster-k3s", false),
            ("/etc/groups", false),
        ] {
            assert_eq!(is_vital(path), expected, "{path}");
        }
    }
}
