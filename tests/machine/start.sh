#!/usr/bin/env bash
# Runs the machine of build.sh from the present folder: start.sh IMAGE HTTP_PORT [CONTROL_PORT..]. SIGKILL is a power cut.
# 127.0.0.1:HTTP_PORT leads to the guest's port 8080. The guest reaches only 127.0.0.1:CONTROL_PORT, under that same address.
# Its journal goes to standard output, and the socket ./commands leads to units/commands.service.
# With MUSTER_PROGRAM set, IMAGE is that of build-slots.sh, and the machine boots with GRUB and has this program.
set -euo pipefail
image=$1 network="user,id=wire,restrict=on,ipv6=off,hostfwd=tcp:127.0.0.1:$2-:8080"
options=(console=ttyS0 loglevel=4 systemd.show_status=0 systemd.journald.forward_to_console=1)
# These save time under emulation, and tolerate a busy processor.
options+=(norandmaps init_on_alloc=0 mitigations=off cryptomgr.notests no_timer_check tsc=reliable)
for port in "${@:3}"; do
    network+=",guestfwd=tcp:10.0.2.100:$port-cmd:busybox nc 127.0.0.1 $port"
    options+=("systemd.wants=control@$port.socket")
done
[ -f disk ] || cp "$image/disk" .
boot=(-kernel "$image/kernel" -initrd "$image/initrd.cpio" -append "${options[*]}") disks=(disk)
if [ -n "${MUSTER_PROGRAM:-}" ]; then
    boot=(-kernel "$image/grub.img") disks+=(second shared loader)
    if [ ! -f shared ]; then
        cp -r "$image/shared" files
        strip -o files/program "$MUSTER_PROGRAM"
        grub-editenv files/grub/grubenv set ORDER='A B' A_OK=1 A_TRY=0 B_OK=0 B_TRY=0 options="${options[*]}"
        mke2fs -q -t ext2 -d files/grub loader 8M
        truncate -r disk second
        mke2fs -q -t ext4 -E lazy_itable_init=0 -d files shared 2G
    fi
fi
for disk in "${disks[@]}"; do boot+=(-drive "file=$disk,format=raw,if=virtio,cache=unsafe"); done
exec qemu-system-x86_64 -nodefaults -display none -serial stdio -cpu Westmere,+rdrand -m 2G \
    "${boot[@]}" \
    -netdev "$network" -device virtio-net-pci,netdev=wire,romfile= \
    -chardev socket,id=commands,path=commands,server=on,wait=off \
    -device virtio-serial -device virtserialport,chardev=commands,name=commands
