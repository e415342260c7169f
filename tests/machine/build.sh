#!/usr/bin/env bash
# Builds the disk, kernel and initrd of an x86-64 Debian 12 in FOLDER. It needs root, mmdebstrap, e2fsprogs, kmod and cpio.
# The same system with two slots goes into FOLDER/slots, and one with cloud-init into FOLDER/cloud.
set -euo pipefail
out=$(realpath -m "${1:?usage: build.sh FOLDER}") here=$(dirname "$(realpath "$0")")
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT
cd "$work"

# The kernel's package demands a builder of initrds, so it gets the smallest.
INITRD=No unshare --mount mmdebstrap --quiet --variant=essential --dpkgopt=force-unsafe-io \
    --include=linux-image-cloud-amd64,tiny-initramfs,systemd-sysv,dbus,curl,busybox-static,apt,rauc-service,grub-common \
    bookworm root /etc/apt/sources.list.d/debian.sources
echo east >root/etc/hostname
echo '/dev/vda / ext4 defaults' >root/etc/fstab
: >root/etc/resolv.conf
cp "$here"/units/* root/etc/systemd/system
rm -rf root/etc/apt/sources.list* root/etc/apt/apt.conf.d/99mmdebstrap
chroot root systemd-id128 new >root/etc/machine-id
chroot root systemctl --quiet enable wire commands
# The story boots four times, so the machine starts little. It has no udev either.
chroot root systemctl --quiet mask {getty,timers}.target {modprobe@,kmod-static-nodes}.service \
    systemd-{logind,modules-load,random-seed,sysusers,tmpfiles-setup-dev,update-utmp,update-utmp-runlevel}.service \
    {dev-hugepages,sys-kernel-debug,sys-kernel-tracing}.mount
rm root/lib/systemd/system-generators/systemd-{cryptsetup,getty,gpt,hibernate,integritysetup,rc,run,system,sysv,veritysetup}-*

"$here/../../packaging/check/initrd.sh"
mv root/boot/vmlinuz-* kernel
mke2fs -q -t ext4 -E lazy_itable_init=0 -d root disk 4G >/dev/null
mkdir -p "$out"
"$here/build-slots.sh" "$out/slots"
"$here/build-cloud.sh" "$out/cloud"
mv kernel initrd.cpio disk "$out"
