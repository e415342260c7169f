"""The state that steps share, and the commands that several of them use."""

import itertools
import random
import time
from collections.abc import Callable, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

from .cli import Answer, Operator
from .fleet import Fleet
from .intent import SITES, Fate, Intent
from .judge import Judge
from .rules import ALL_FACTS
from .stack import Stack
from .waiting import PATIENCE

WAIT = "wait|go|go|go|go"
"""The choices of a step that may use `--wait`."""

SELECTORS = {"abc": "kind=shop", "ab": "kind=shop,name!=c", "bc": "kind=shop,name!=a"}


class Soak:
    def __init__(self, fleet: Fleet, seed: int) -> None:
        self.fleet = fleet
        self.ann = fleet.ann
        self.intent = Intent()
        self.judge = Judge(fleet, self.intent)
        self.sites = self.judge.sites
        self.dice = random.Random(seed)
        self.serial = itertools.count(1)
        self.stack = Stack()
        self.strategy = "canary"
        self.has_source = False
        self.frozen_updates: list[tuple[int, set[str]]] = []
        """The versions that the present freeze holds, each with the sites that served when it was deployed."""
        self.threads = ThreadPoolExecutor(32)
        self._faults: list[Future[None]] = []

    def begin_fault(self, fault: Callable[[], None]) -> None:
        self._faults.append(self.threads.submit(fault))

    def end_faults(self) -> None:
        while self._faults:
            self._faults.pop().result()

    def harm(self, sites: Iterable[str]) -> None:
        """Notes a fault that may interrupt the tasks and backups of these sites."""
        self.judge.interrupted.update(sites)
        self.intent.excused |= {"tasks/", "backuppolicies/"}

    def is_calm(self) -> bool:
        """Whether all sites should run, and nothing fails or holds an update."""
        intent = self.intent
        is_held_up = intent.may_fail() or intent.is_frozen or intent.is_paused or intent.has_canary
        return not is_held_up and self.fleet.is_upgraded() and all(intent.should_run(site) == {True} for site in SITES)

    def seconds(self, wait: str) -> int:
        """The limit of `--wait`. It is short where the change probably cannot finish."""
        is_held_up = self.intent.is_frozen or self.intent.is_paused
        return {"go": 0, "wait": 3 if is_held_up else 40, "patient": PATIENCE}[wait]

    def change(self, line: str, wait: str, note: Callable[[Fate], object], facts: Iterable[str] = ALL_FACTS, sites: Iterable[str] = SITES) -> Answer:
        """Runs a command, and lets `note` put it into the intent. After a successful wait, these facts must hold on these sites."""
        seconds = self.seconds(wait)
        end = time.monotonic() + seconds
        answer = self.ann.run(line, seconds)
        self.intent.changes += 1
        note(answer.fate)
        if answer.code == 0 and wait != "go":
            self.judge.check_success(facts, sites)
        elif wait != "go" and (answer.code == 4 or answer.code == 3 and time.monotonic() < end):
            self.judge.check_failure(answer)
        return answer

    def next_stack(self, edits: str, flaw: str) -> Stack:
        """Each edit, as in `store+port`, switches one feature of the newest version."""
        ignored, version = {"none"}, self.stack.version + 1
        if not self.fleet.is_upgraded():
            # The CLI of the last release cannot consent to the removal of a service.
            ignored |= {"store", "front", "extra", "setup"}
            flaw = "store" if flaw == "setup" else flaw
            for site in self.sites.values():
                site.without_address.add(version)
        self.stack = Stack(version, self.stack.edits ^ (frozenset(edits.split("+")) - ignored), flaw, has_address=self.fleet.is_upgraded())
        self.intent.stacks[self.stack.version] = self.stack
        return self.stack

    def deploy_line(self, stack: Stack, *, is_first: bool = False) -> str:
        # The CLI of the last release has no --allow-removal.
        line = f"deploy {stack.write(Path('versions', str(stack.version)))} --yes"
        line += " --selector kind=shop --var LABEL=${cluster.labels.tag} --var-secret SECRET=key/value" * is_first
        # Variables are kept, but a rollback may have returned to a version without this one.
        lacks_variable = is_first or not all(earlier.has_address for earlier in self.intent.stacks.values())
        return line + " --var POS=${cluster.labels.pos}" * (stack.has_address and lacks_variable)

    def deploy(self, stack: Stack, wait: str, *, is_first: bool = False) -> Answer:
        answer = self.change(self.deploy_line(stack, is_first=is_first), wait, lambda fate: self.intent.deploy(fate, stack.version))
        self.confirm(answer, wait)
        return answer

    def confirm(self, answer: Answer, wait: str) -> None:
        if answer.code == 0 and wait != "go" and any(self.intent.should_run(site) == {True} for site in self.judge.undisturbed_sites()):
            self.intent.confirm_version()
            if all(self.intent.should_run(site) == {True} and site in self.judge.undisturbed_sites() for site in SITES):
                # A later failure must return to this version.
                self.intent.version.since_rest = set(self.intent.version.values)

    def generation(self, operator: Operator) -> int:
        return int(operator.read("status shop")["meta"]["generation"])


def sites_of(where: str) -> list[str]:
    return list(SITES) if where == "all" else [where]


def cluster_flag(where: str) -> str:
    return "" if where == "all" else f" --cluster {where}"
