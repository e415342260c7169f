"""A machine: network, PID and mount namespaces with their own boot id, disk and clock."""

import os
import shlex
import signal
import struct
import subprocess
import time
import uuid
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from threading import Lock

from . import cgroups
from .waiting import PATIENCE, until

DISK_SIZE = "4G"
REHEARSAL = "+rehearsal"
"""The folder of rehearsals, beside those of the tenants' volumes."""

PORT_HOLDER = """
import select, socket, sys
held = [socket.create_server(("", int(port))) for port in sys.argv[1:]]
print()
while (ready := select.select([sys.stdin, *held], [], [])[0][0]) is not sys.stdin:
    ready.accept()[0].close()
"""


def shell(line: str) -> str:
    done = subprocess.run(line, shell=True, capture_output=True, text=True, timeout=PATIENCE, check=False)
    if done.returncode:
        raise RuntimeError(f"{line}: {done.stderr}")
    return done.stdout.strip()


@dataclass(frozen=True)
class Process:
    """A process, by its folder in the /proc of its machine. It may end at any time."""

    folder: Path

    def read(self, name: str) -> str:
        with suppress(OSError):
            return (self.folder / name).read_text(errors="replace")
        return ""

    def words(self) -> list[str]:
        return self.read("cmdline").split("\0")

    def send(self, number: signal.Signals) -> None:
        # The folder serves as a pidfd, which saves translating the id between PID namespaces.
        with suppress(OSError):
            descriptor = os.open(self.folder, os.O_RDONLY)
            try:
                signal.pidfd_send_signal(descriptor, number)
            finally:
                os.close(descriptor)


class Machine:
    """Its first process restarts muster, as systemd would, unless the file `hold` exists."""

    def __init__(self, name: str, number: int, arguments: list[str], program: Path) -> None:
        self.name = name
        self.address = f"10.9.0.{number}"
        self.data = Path(name).absolute()
        self.hold = Path(f"{name}.hold")
        self._one_fault = Lock()
        self._well_since = float("-inf")
        self._mac = f"02:00:00:00:00:{number:02}"
        self._link = Path(f"{name}.bin", "muster").absolute()
        self._command = shlex.join([str(self._link), *arguments, "--data", str(self.data)])
        self._clock = Path(f"{name}.clock").absolute()
        self._clock.write_bytes(bytes(4096))
        self._box: subprocess.Popen[bytes] | None = None
        self._link.parent.mkdir()
        self.data.mkdir()
        self.install(program)
        self.insert_empty_disk()

    def install(self, program: Path) -> None:
        """The next start of muster uses this program."""
        self.program = program
        self._link.with_suffix(".new").symlink_to(program)
        self._link.with_suffix(".new").replace(self._link)

    def insert_empty_disk(self) -> None:
        if self.data.is_mount():
            shell(f"umount --lazy {self.data}")
        shell(f"mount -t tmpfs -o size={DISK_SIZE},mode=700 disk {self.data}")
        self.cgroup = cgroups.note(self.data)

    def set_clock(self, seconds_ahead: int) -> None:
        """Writes the first field of the page that tests/faults/shim.c reads."""
        with self._clock.open("r+b") as page:
            page.write(struct.pack("<q", seconds_ahead * 10**9))

    def boot(self, *first_flags: str) -> None:
        Path(f"{self.name}.boot").write_text(f"{uuid.uuid4()}\n")
        run = f"LD_PRELOAD={Path('shim.so').absolute()} FAULTS_PAGE={self._clock} {self._command}"
        init = f"""
            exec 2>>{self.name}.log
            mount --bind {self.name}.boot /proc/sys/kernel/random/boot_id
            echo; read; exec >&2
            echo "$(date +%T) the machine boots"
            ip link set lo up; ip link set eth0 up; ip address add {self.address}/24 dev eth0
            {run} {shlex.join(first_flags)}
            while sleep 0.5; do [ -e {self.hold} ] || {run}; done"""
        line = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child", "bash", "-c", init]
        box = subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, start_new_session=True)
        assert box.stdin and box.stdout
        with box.stdin, box.stdout:
            box.stdout.readline()
            # The kernel removes the link of the previous boot only some time later, so each boot needs a new name.
            self.port = f"v{uuid.uuid4().hex[:8]}"
            shell(f"ip link add {self.port} up master lan type veth peer name eth0 address {self._mac} netns {box.pid}")
        self._box = box

    def power_off(self) -> None:
        if box := self._box:
            for first in self.processes()[:1]:
                first.send(signal.SIGKILL)
            self._box = None
            until(lambda: cgroups.remove(self.cgroup), every=0.1)
            box.wait()

    def is_on(self) -> bool:
        return self._box is not None

    def has_address(self, address: str) -> bool:
        if box := self._box:
            return f"-- {address}\n" in Process(Path(f"/proc/{box.pid}")).read("net/fib_trie")
        return False

    def in_network(self, line: str) -> None:
        assert self._box
        shell(f"nsenter --target {self._box.pid} --net {line}")

    @contextmanager
    def ports_taken(self, ports: Iterable[int]) -> Iterator[bool]:
        """Another program holds these ports. It hangs up at once, so the site's client passes over it. Yields whether they were free."""
        assert self._box
        line = ["nsenter", "--target", str(self._box.pid), "--net", "python3", "-uc", PORT_HOLDER, *map(str, ports)]
        with subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as holder:
            assert holder.stdout
            yield bool(holder.stdout.readline())

    @contextmanager
    def disturbed(self) -> Iterator[None]:
        """Surrounds a fault. A machine suffers one fault at a time."""
        with self._one_fault:
            self._well_since = float("inf")
            yield
            self._well_since = time.monotonic()

    def is_undisturbed(self, seconds: float) -> bool:
        return self._well_since < time.monotonic() - seconds

    def processes(self, word: str = "") -> list[Process]:
        """The processes with this word in their command line, the oldest first."""
        if box := self._box:
            proc = Path(f"/proc/{box.pid}/root/proc")
            with suppress(OSError):
                found = [Process(proc / name) for name in os.listdir(proc) if name.isdigit()]
                return [process for process in found if not word or word in process.words()]
        return []

    def daemon(self) -> list[Process]:
        """The control node or the agent, if it runs."""
        return [process for process in self.processes("--data") if {"serve", "agent"} & set(process.words())][:1]

    def containers(self) -> list[str]:
        """The services that really run: one for each PID namespace with a variable SERVICE, except those of a rehearsal."""
        found = {}
        for process in self.processes():
            service = ("\0" + process.read("environ")).partition("\0SERVICE=")[2].partition("\0")[0]
            if service and REHEARSAL not in process.read("mountinfo"):
                with suppress(OSError):
                    found[os.readlink(process.folder / "ns/pid")] = service
        return sorted(found.values())

    def disk_bytes(self) -> int:
        stat = os.statvfs(self.data)
        return (stat.f_blocks - stat.f_bfree) * stat.f_frsize
