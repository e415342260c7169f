#!/usr/bin/env bash
# Turns the ./root of build.sh into the machine of examples/rauc: build-slots.sh FOLDER. It needs rauc, squashfs-tools, openssl
# and grub-pc-bin. The first slot has version 1. Of the bundles, version 2 has no network, and version 3 works.
set -euo pipefail
out=$1 top=$(realpath "$(dirname "$0")/../..")
example=$top/examples/rauc units=root/etc/systemd/system
rm -rf "$out" && mkdir -p "$out/shared"/{grub,server,mirror,muster,muster-agent}

# Without udev, systemd cannot mount the shared disk.
# shellcheck disable=SC2016
sed -i '$d' initrd/init && echo 'mount -t devtmpfs dev /dev; mount -t proc proc /root; read -r line </root/cmdline; line=${line#*root=}
mount -t ext4 "${line%% *}" /root; mount -t ext4 /dev/vdc /root/data; mount -t ext4 /dev/vdd /root/grub
mount -o bind /root/data/muster-agent /root/var/lib/muster-agent
exec switch_root /root /lib/systemd/systemd' >>initrd/init
(cd initrd && find . | cpio --quiet -o -H newc) >root/initrd.new
rm -f root/{vmlinuz,initrd.img}* && cp kernel root/vmlinuz && mv root/initrd.new root/initrd.img
: >root/etc/fstab
mkdir -p root/{data,grub,etc/rauc,var/lib/muster-agent}
# Each megabyte is hashed and copied under emulation.
rm -rf root/usr/share/{doc,man,locale} root/var/{cache,lib/apt/lists}/* root/lib/modules/*/kernel/net root/etc/dpkg/dpkg.cfg.d/99mmdebstrap
printf '%s\n' 'loop' 'squashfs' >root/etc/modules-load.d/rauc.conf
chroot root systemctl --quiet unmask systemd-modules-load.service

openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=updates -days 3650 -keyout key.pem -out root/etc/rauc/keyring.pem 2>/dev/null
cp "$example/system.conf" root/etc/rauc
sed 's|^server=.*|server=file:///data/server|' "$example/muster-rauc" | install /dev/stdin root/usr/local/bin/muster-rauc
cp "$example"/muster-rauc-return.* "$top/packaging/muster-agent.service" $units
ln -s /data/muster root/etc/muster
ln -s /data/program root/usr/local/bin/muster
chroot root systemctl --quiet enable muster-agent
cp "$example/grub.cfg" "$out/shared/grub"
grub-mkimage -O i386-pc -p '(hd3)/' -o "$out/grub.img" biosdisk ext2 normal linux loadenv test boot reboot

# package VERSION [POSTINST]: the later version also brings a kernel.
package() {
    install -d tls/{DEBIAN,boot}
    printf 'Package: tls\nVersion: %s\nArchitecture: all\nMaintainer: none <none@example.com>\nDescription: a library\n' "$1" >tls/DEBIAN/control
    printf '#!/bin/sh\n%s\n' "${2:-}" | install /dev/stdin tls/DEBIAN/postinst
    echo "$1" >"tls/boot/vmlinuz-$1"
    dpkg-deb -b tls "$out/shared/mirror/tls.deb" >/dev/null
}
package 1.0
dpkg --root=root -i "$out/shared/mirror/tls.deb" >/dev/null
package 1.1 '[ -e /data/halfway ] || { touch /data/halfway && sync /data && exec sleep 600; }'
(cd "$out/shared/mirror" && dpkg-deb -f tls.deb && printf 'Filename: ./tls.deb\nSize: %s\nSHA256: %.64s\n' "$(stat -c %s tls.deb)" "$(sha256sum tls.deb)") \
    >"$out/shared/mirror/Packages"
echo 'deb [trusted=yes] http://127.0.0.1:8099/ ./' >root/etc/apt/sources.list

system() { echo "$1" >root/etc/system-version && mke2fs -q -F -t ext4 -d root "$2" 400M >/dev/null; }
bundle() {
    rm -rf content && mkdir content
    system "$1" content/root.ext4
    printf '[update]\ncompatible=shop\nversion=%s\n[bundle]\nformat=plain\n[image.rootfs]\nfilename=root.ext4\n' "$1" >content/manifest.raucm
    rauc bundle --cert=root/etc/rauc/keyring.pem --key=key.pem --mksquashfs-args='-comp zstd -Xcompression-level 1' \
        content "$out/shared/server/$1.raucb" >/dev/null 2>&1
}
system 1 "$out/disk"
bundle 3
chroot root systemctl --quiet disable wire
bundle 2
