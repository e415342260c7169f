"""The ways in which the stack of site c leaves its host with its data. Every write stays required."""

from collections.abc import Iterator
from contextlib import contextmanager

from . import faults, steps
from .cli import Answer
from .machine import Machine
from .plan import action_of, step
from .soak import Soak
from .stack import PORTS
from .waiting import PATIENCE, until


class Move:
    """The two hosts, at a time without faults."""

    def __init__(self, soak: Soak) -> None:
        site, intent = soak.sites["c"], soak.intent
        soak.end_faults()
        until(soak.fleet.absent_hosts)
        self.soak = soak
        self.new, self.old = sorted(site.hosts, key=lambda host: len(host.containers()))
        is_held_up = intent.may_fail() or intent.is_frozen or intent.is_paused or site.is_moving or "newer/" in intent.excused
        self.must_end = not is_held_up and soak.judge.report().is_done
        # The new host has no version to return to.
        intent.without_fallback.add("c")
        soak.harm(["c"])

    def wait(self, line: str) -> Answer:
        return self.soak.ann.run(f"{line} --yes", PATIENCE if self.must_end else 20)

    def finish(self, line: str) -> None:
        answer = self.wait(line)
        if self.must_end:
            left = stack_on(self.old)
            self.soak.judge.check("stuck", answer.complaint if answer.code == 3 else "")
            self.soak.judge.check("false-success", f"the move has left {left} on {self.old.name}" if left and answer.code == 0 else "")

    def take_back(self, *lines: str) -> None:
        # The end of an unfinished move restarts the jobs, so their last reports may be untrue.
        with self.old.disturbed():
            for line in lines:
                self.soak.ann.must(line)


def stack_on(host: Machine) -> list[str]:
    return [name for name in host.containers() if name != "solo"]


@contextmanager
def out_of_contact(soak: Soak, host: Machine) -> Iterator[None]:
    soak.intent.excused.add("hosts/flapping")
    with host.disturbed(), contextmanager(faults.cut)(soak, host):
        until(lambda: "" if soak.ann.read(f"get host {host.name}")["contact"]["state"] == "LOST" else f"{host.name} is not lost")
        yield


@step(0.5, "none|deploy|reboot|reboot|kill|cut", "old|new|n1", "0|1|2|4", is_extra=True)
def move(soak: Soak, other: str, whom: str, seconds: str) -> None:
    """A drain meets an update or a fault."""
    moving = Move(soak)
    old = moving.old.name
    moving.must_end &= other != "deploy"
    soak.ann.must(f"drain {old} --yes --wait=0s")
    steps.sleep(soak, seconds)
    if other == "deploy":
        steps.deploy(soak, "none", "good", "go")
    elif other != "none":
        machine = {"old": old, "new": moving.new.name}.get(whom, whom)
        action, words = action_of(f"{other}:{machine}:{soak.dice.choice([1, 6, 20])}")
        action(soak, *words)
    soak.end_faults()
    moving.finish(f"drain {old}")
    moving.take_back(f"uncordon {old}")


@step(0.3, "remove|away|declare|blocked", is_extra=True)
def leave(soak: Soak, how: str) -> None:
    """The host leaves its cluster, is drained or declared lost while it is out of contact, or is drained to a host without free ports."""
    moving, ann = Move(soak), soak.ann
    old = moving.old.name
    if how == "remove":
        moving.finish(f"cluster remove-host c {old}")
        moving.take_back(f"cluster add-host c {old}")
    elif how == "blocked":
        had_stack = bool(stack_on(moving.old)) and not stack_on(moving.new)
        with moving.new.ports_taken(PORTS) as are_taken:
            answer = ann.run(f"drain {old} --yes", 20)
            is_false = moving.must_end and had_stack and are_taken and answer.code == 0
            soak.judge.check("false-success", f"the drain has succeeded, although the ports of {moving.new.name} are taken" if is_false else "")
            moving.take_back(f"uncordon {old}")
    else:
        with out_of_contact(soak, moving.old):
            ann.must(f"drain {old} --yes --wait=0s" if how == "away" else f"host declare-lost {old}")
            steps.sleep(soak, "4")
        until(soak.fleet.absent_hosts)
        moving.finish(f"drain {old}")
        moving.take_back(f"uncordon {old}")
