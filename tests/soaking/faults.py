"""The faults. Each lasts for some seconds while the next steps run, and then ends by itself."""

import functools
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress

from .intent import SITES
from .machine import DISK_SIZE, Machine, Process, shell
from .plan import step
from .soak import Soak
from .waiting import say

HOSTS = "a1|a1|b1|c1|c2"
MACHINES = f"{HOSTS}|n1|n2|n3"

Fault = Callable[[Soak, Machine], Iterator[None]]


def fault(weight: float, machines: str, *, ends_jobs: bool = False, fails_updates: bool = False) -> Callable[[Fault], Fault]:
    """Adds the step `NAME:MACHINE:SECONDS`. The function begins the fault, yields, and ends it."""

    def add(function: Fault) -> Fault:
        @step(weight, machines, "1|6|20")
        @functools.wraps(function)
        def begin(soak: Soak, name: str, seconds: str) -> None:
            machine = soak.fleet.machines[name]
            if machine in soak.fleet.hosts:
                soak.intent.is_harmed |= fails_updates
                soak.intent.excused.add("hosts/flapping")
                if ends_jobs:
                    soak.harm(site for site, members in SITES.items() if name in members)

            def suffer() -> None:
                with machine.disturbed(), contextmanager(function)(soak, machine):
                    time.sleep(int(seconds))

            soak.begin_fault(suffer)

        return function

    return add


def suspend(processes: list[Process]) -> Iterator[None]:
    for process in processes:
        process.send(signal.SIGSTOP)
    yield
    for process in processes:
        process.send(signal.SIGCONT)


def any_guard(soak: Soak, machine: Machine) -> list[Process]:
    """One of the processes that run a job or its network, if there is any."""
    guards = [process for process in machine.processes("guard") if "--init" not in process.words()]
    chosen = [soak.dice.choice(guards)] if guards else []
    for guard in chosen:
        say(f"    the fault hits process {guard.folder.name}: {' '.join(guard.words())}")
    return chosen


@fault(3, MACHINES)
def kill(soak: Soak, machine: Machine) -> Iterator[None]:
    machine.hold.touch()
    for daemon in machine.daemon():
        daemon.send(signal.SIGKILL)
    yield
    machine.hold.unlink()


@fault(2, MACHINES)
def hang(soak: Soak, machine: Machine) -> Iterator[None]:
    yield from suspend(machine.daemon())


@fault(1.5, HOSTS, ends_jobs=True, fails_updates=True)
def kill_guard(soak: Soak, machine: Machine) -> Iterator[None]:
    for guard in any_guard(soak, machine):
        guard.send(signal.SIGKILL)
    yield


@fault(1.5, HOSTS, ends_jobs=True, fails_updates=True)
def hang_guard(soak: Soak, machine: Machine) -> Iterator[None]:
    yield from suspend(any_guard(soak, machine))


@fault(3, MACHINES, ends_jobs=True)
def reboot(soak: Soak, machine: Machine) -> Iterator[None]:
    machine.power_off()
    yield
    machine.boot()


@fault(3, MACHINES)
def cut(soak: Soak, machine: Machine) -> Iterator[None]:
    """Cuts the links to the control nodes. The client stays connected, like a till in the shop."""
    chain = "chain {0} {{ type filter hook {0} priority 0; ip {1} 10.9.0.0/30 drop; }};"
    machine.in_network(f"nft 'table ip cut {{ {chain.format('input', 'saddr')} {chain.format('output', 'daddr')} }}'")
    yield
    machine.in_network("nft delete table ip cut")


@fault(1.5, MACHINES)
def slow(soak: Soak, machine: Machine) -> Iterator[None]:
    """Limits the link to 64 kbit/s in each direction, with a queue of two seconds."""
    queue = "root tbf rate 64kbit burst 4kb latency 2s"
    shell(f"tc qdisc add dev {machine.port} {queue}")
    machine.in_network(f"tc qdisc add dev eth0 {queue}")
    yield
    shell(f"tc qdisc delete dev {machine.port} root")
    machine.in_network("tc qdisc delete dev eth0 root")


@fault(2, MACHINES, ends_jobs=True, fails_updates=True)
def full_disk(soak: Soak, machine: Machine) -> Iterator[None]:
    # Shrinking the disk first keeps the filler small.
    shell(f"mount -o remount,size={machine.disk_bytes() + (64 << 20)} {machine.data}")
    filler = machine.data / "filler"
    with suppress(OSError), filler.open("wb", buffering=0) as file:
        while True:
            file.write(bytes(1 << 20))
    yield
    shell(f"mount -o remount,size={DISK_SIZE} {machine.data}")
    filler.unlink(missing_ok=True)


@fault(1.5, HOSTS)
def clock(soak: Soak, machine: Machine) -> Iterator[None]:
    """Sets the clock of a host, and then corrects it."""
    seconds = soak.dice.choice([-1800, -90, 90, 86400])
    say(f"    the clock of {machine.name} jumps by {seconds} s")
    machine.set_clock(seconds)
    yield
    machine.set_clock(0)


@fault(2.5, HOSTS, ends_jobs=True, fails_updates=True)
def bad_boot(soak: Soak, machine: Machine) -> Iterator[None]:
    """A host reboots without its link, with a full disk, or with a wrong clock."""
    other = soak.dice.choice([cut, cut, full_disk, clock])
    say(f"    {machine.name} boots with the fault {other.__name__}")
    machine.power_off()
    with ExitStack() as faults:
        # The rules of a cut belong to the namespace of one boot.
        if other is cut:
            machine.boot()
        faults.enter_context(contextmanager(other)(soak, machine))
        if other is not cut:
            machine.boot()
        yield
