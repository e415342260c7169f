"""Machines of `tests/machine/build-cloud.sh` at a site of `world.py`, one at a time. They show only their screen, a serial port and their network."""

import os
import selectors
import socket
import socketserver
import subprocess
import threading
from contextlib import suppress
from pathlib import Path

from world import shell

IMAGE = Path(os.environ["MUSTER_MACHINE"], "cloud")
# The addresses of tests/machine/units/wire.service.
ADDRESS, ROUTER = "10.0.2.15", "10.0.2.2"
KERNEL = "console=ttyS0 loglevel=4 net.ifnames=0 systemd.show_status=0 systemd.journald.forward_to_console=1"
# These save time under emulation, and tolerate a busy processor.
KERNEL += " norandmaps init_on_alloc=0 mitigations=off cryptomgr.notests no_timer_check tsc=reliable"


def add_wire():
    shell(f"ip tuntap add wire mode tap; ip address add {ROUTER}/24 dev wire; ip link set wire up")


def write_seed(user_data):
    Path("seed").mkdir()
    Path("seed/user-data").write_text(user_data)
    Path("seed/meta-data").write_text("instance-id: shipped\n")


class Machine:
    """Boots a fresh copy of the disk with the seed. Its screen, which also shows the journal, is the file SERIAL.log."""

    def __init__(self, serial, mac):
        self.serial = serial
        shell(f"cp {IMAGE}/disk {serial}.disk; ip neighbour flush dev wire")
        command = f"""qemu-system-x86_64 -nodefaults -display none -cpu Westmere,+rdrand -m 2G -smbios type=1,serial={serial}
            -serial file:{serial}.log -serial unix:{serial}.port,server=on,wait=off
            -drive file={serial}.disk,format=raw,if=virtio,cache=unsafe
            -drive driver=vvfat,dir=seed,label=CIDATA,readonly=on,if=virtio
            -netdev tap,id=wire,ifname=wire,script=no,downscript=no -device virtio-net-pci,netdev=wire,mac={mac},romfile="""
        boot = ["-kernel", IMAGE / "kernel", "-initrd", IMAGE / "initrd.cpio", "-append", KERNEL]
        self.emulator = subprocess.Popen([*command.split(), *boot], stdin=subprocess.DEVNULL)

    def screen(self):
        assert self.emulator.poll() is None, "the emulator has ended"
        with suppress(FileNotFoundError):
            return Path(f"{self.serial}.log").read_text(errors="replace")
        return ""

    def plug_in(self):
        """The other end of the machine's /dev/ttyS1."""
        cable = socket.socket(socket.AF_UNIX)
        cable.connect(f"{self.serial}.port")
        return cable

    def die(self):
        self.emulator.kill()
        self.emulator.wait()
        Path(f"{self.serial}.disk").unlink()


class Tunnel(socketserver.StreamRequestHandler):
    def handle(self):
        with suppress(OSError), selectors.DefaultSelector() as ends:
            host, port = self.rfile.readline().split()[1].decode().rsplit(":", 1)
            while self.rfile.readline().strip():
                pass
            with socket.create_connection((host, int(port))) as server:
                self.request.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
                self.server.tunnels += 1
                ends.register(self.request, selectors.EVENT_READ, server)
                ends.register(server, selectors.EVENT_READ, self.request)
                while True:
                    for end, _ in ends.select():
                        if not (chunk := end.fileobj.recv(1 << 16)):
                            return
                        end.data.sendall(chunk)


def start_proxy(port):
    """The site's HTTP proxy, which counts its `tunnels`."""
    proxy = socketserver.ThreadingTCPServer((ROUTER, port), Tunnel)
    proxy.daemon_threads, proxy.tunnels = True, 0
    threading.Thread(target=proxy.serve_forever, daemon=True).start()
    return proxy
