#!/bin/sh
# Writes ./initrd.cpio for the Debian in ./root. It loads the drivers of an emulated machine, and starts systemd from /dev/vda.
set -eu
kernel=$(basename root/lib/modules/*)
install -D root/bin/busybox initrd/bin/busybox
mkdir initrd/dev initrd/root
for applet in insmod mount switch_root; do ln -s busybox initrd/bin/$applet; done
modules=$(modprobe -d root -S "$kernel" --show-depends -a virtio_pci virtio_blk virtio_net virtio_console crc32c ext4 overlay | awk '$1 == "insmod" && !seen[$2]++ { print $2 }')
{
    echo '#!/bin/busybox sh'
    for module in $modules; do cp "$module" initrd && echo "insmod /${module##*/}"; done
    echo 'mount -t devtmpfs dev /dev; mount -t ext4 /dev/vda /root; exec switch_root /root /lib/systemd/systemd'
} >initrd/init
chmod +x initrd/init
(cd initrd && find . | cpio --quiet -o -H newc) >initrd.cpio
