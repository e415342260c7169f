#!/usr/bin/env bash
# Builds a Debian 12 with cloud-init, udev and AppArmor in FOLDER, for tests/links/shipped.py. It needs the same as build.sh.
# The machine has no login and takes no commands.
set -euo pipefail
out=$(realpath -m "${1:?usage: build-cloud.sh FOLDER}") here=$(dirname "$(realpath "$0")")
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT
cd "$work"

INITRD=No unshare --mount mmdebstrap --quiet --variant=essential --dpkgopt=force-unsafe-io \
    --include=linux-image-cloud-amd64,tiny-initramfs,systemd-sysv,dbus,curl,busybox-static,cloud-init,udev,apparmor,restic \
    bookworm root /etc/apt/sources.list.d/debian.sources
echo debian >root/etc/hostname
echo '/dev/vda / ext4 defaults' >root/etc/fstab
: >root/etc/resolv.conf
: >root/etc/machine-id
cp "$here/units/wire.service" root/etc/systemd/system
# Locales, SSH keys and Debian's profiles would take minutes under emulation.
cat >root/etc/cloud/cloud.cfg.d/99-emulator.cfg <<'END'
datasource_list: [NoCloud]
network: {config: disabled}
cloud_init_modules: [write-files]
cloud_config_modules: [runcmd]
cloud_final_modules: [scripts-user]
END
find root/etc/apparmor.d -maxdepth 1 -type f -delete
chroot root systemctl --quiet enable wire
chroot root systemctl --quiet mask {getty,timers}.target {modprobe@,systemd-logind}.service

"$here/../../packaging/check/initrd.sh"
mv root/boot/vmlinuz-* kernel
mke2fs -q -t ext4 -E lazy_itable_init=0 -d root disk 4G >/dev/null
mkdir -p "$out"
mv kernel initrd.cpio disk "$out"
