#!/bin/sh
# Tries a mixed fleet with the release files in FOLDER, as root: packaging/check/aarch64.sh FOLDER [DEBIAN_SUITE]
# An emulated aarch64 machine with Debian's kernel and systemd joins an x86-64 control node by the install line, runs a
# container, and is upgraded. It also runs the unit of a control node of its own, on port 443.
# It needs qemu-system-aarch64, mmdebstrap, curl, e2fsprogs, kmod, busybox-static, cpio, umoci and skopeo.
set -eu
files=$(realpath "$1") suite=${2:-bullseye} address=192.0.2.1

# The second half runs in namespaces of its own, so all that it starts ends with it.
if [ "${3:-}" != --inside ]; then
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    mmdebstrap --quiet --variant=extract --architectures=arm64 --skip=check/qemu \
        --include=base-files,dash,coreutils,grep,sed,gzip,findutils,mount,util-linux,systemd,curl,busybox-static,linux-image-cloud-arm64 \
        "$suite" "$work/root" "$("$(dirname "$0")/mirror.sh" "$suite")"
    unshare --net --pid --fork --kill-child --mount-proc "$0" "$files" "$suite" --inside "$work" || { tail -n 40 "$work/console.log"; exit 1; }
    exit
fi
work=$4 scripts=$(dirname "$(realpath "$0")")
cd "$work"
busybox ip link set lo up
busybox ip address add "$address/32" dev lo
wait_for() { timeout "$1" sh -c "until $2; do sleep 2; done"; }

tar -xf "$files"/muster_*_linux_x86_64.tar.gz --strip-components=1
export PATH="$work:$PATH" HOME="$work" MUSTER_IDENTITY="$work/node/admin"
muster serve --data node --client-addr "$address:7400" --peer-addr "$address:7401" --bootstrap >node.log 2>&1 &
wait_for 60 'muster tenant create acme 2>/dev/null'
muster control set-programs "$files"/muster_*_programs.zip

# A container of two layers: the second deletes a file of the first, and replaces a folder.
install -D root/bin/busybox layer/bin/busybox
mkdir -p layer/old top/old
touch layer/gone layer/old/gone top/.wh.gone top/old/.wh..wh..opq top/old/new
umoci init --layout image
umoci new --image image:1
for folder in layer top; do tar -cf layer.tar -C "$folder" . && umoci raw add-layer --image image:1 layer.tar; done
# shellcheck disable=SC2016
umoci config --image image:1 --os linux --architecture arm64 --config.cmd /bin/busybox --config.cmd sh --config.cmd -c \
    --config.cmd 'echo $(busybox uname -mr) has $(busybox find /gone /old -type f 2>/dev/null); exec busybox sleep 86400'
skopeo --insecure-policy copy --quiet --dest-tls-verify=false --dest-creds "admin:$(muster token create --kind api --name admin)" \
    oci:image:1 "docker://$address:7402/acme/hello:1"

# The packages are only unpacked, so the machine gets by hand what their scripts would write.
kernel=$(basename root/lib/modules/*)
depmod -b root "$kernel"
printf '%s\n' 'root:x:0:0::/root:/bin/sh' 'muster:x:900:900::/var/lib/muster:/bin/false' >root/etc/passwd
printf '%s\n' 'root:x:0:' 'muster:x:900:' >root/etc/group
cp muster-node.service root/etc/systemd/system
echo pi >root/etc/hostname
: >root/etc/machine-id
ln -sf dash root/bin/sh
mkdir -p root/etc/muster
printf '[web]\naddr = "127.0.0.1:443"\n' >root/etc/muster/node.toml
muster host add --cluster-per-host >root/line
cat >root/node <<'END'
export HOME=/root
muster init 127.0.0.1
systemctl start muster-node
curl --fail --silent --show-error --retry 100 --retry-delay 2 --retry-connrefused --output /dev/null \
    --cacert /root/.config/muster/ca.pem https://127.0.0.1/
systemctl stop muster-node
END
cat >root/etc/systemd/system/check.service <<'END'
[Service]
Type=oneshot
RemainAfterExit=yes
StandardOutput=journal+console
ExecStart=/bin/busybox ip link set eth0 up
ExecStart=/bin/busybox ip address add 10.0.2.15/24 dev eth0
ExecStart=/bin/busybox ip route add default via 10.0.2.2
ExecStart=/bin/sh -c 'sh /line; echo "the line ended with $$?"'
ExecStart=/bin/sh -c 'sh -e /node; echo "the node ended with $$?"'
END
mke2fs -q -t ext4 -d root disk 3G >/dev/null

"$scripts/initrd.sh"
qemu-system-aarch64 -M virt -cpu cortex-a72 -m 1024 -display none -serial file:console.log -no-reboot \
    -kernel "root/boot/vmlinuz-$kernel" -initrd initrd.cpio -drive file=disk,format=raw,if=virtio,cache=unsafe \
    -netdev user,id=net -device virtio-net-pci,netdev=net,romfile= -device virtio-rng-pci \
    -append 'console=ttyAMA0 quiet panic=-1 systemd.unit=check.service systemd.journald.forward_to_console=1' &

wait_for 900 'grep -Eqs "the node ended with|Kernel panic|check.service: Failed" console.log'
grep -a 'the line ended with 0' console.log
grep -a 'the node ended with 0' console.log
muster deploy hello:1 --cluster pi --network host --wait=10m
wait_for 60 'muster logs hello | grep "aarch64 has"'
muster logs hello | grep -q 'aarch64 has /old/new$'
muster host upgrade pi --to "$(muster version | cut -d ' ' -f 2)" --soak 1s --wait=15m
muster describe host pi
muster status hello --wait=1m
echo "ok: an aarch64 host with Linux $kernel has joined, runs a container, was upgraded, and has served port 443"
