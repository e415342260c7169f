"""The judge's own record of what the operators have asked for. It never reads what muster has stored."""

from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Generic, TypeVar

from .stack import Stack

SITES = {"a": ("a1",), "b": ("b1",), "c": ("c1", "c2")}
GENERATIONS_KEPT = 20

T = TypeVar("T")


class Fate(Enum):
    ACCEPTED = auto()
    REJECTED = auto()
    UNKNOWN = auto()
    """The answer was lost, so the change may take effect at any time, or never."""


class Allowed(Generic[T]):
    """The values that one setting may have. There are several if the outcome depends on timing."""

    def __init__(self, value: T) -> None:
        self.settle(value)

    def settle(self, value: T) -> None:
        self.values = {value}
        # A site may return to these after a failed update.
        self.since_rest = {value}
        self._late: set[T] = set()

    def ask(self, fate: Fate, *choices: T) -> None:
        if fate is Fate.REJECTED:
            return
        if fate is Fate.UNKNOWN:
            self._late.update(choices)
            self.values.update(choices)
        else:
            self.values = self._late | set(choices)
        self.since_rest.update(choices)


@dataclass
class Generation:
    versions: set[int]
    change: int
    has_run: bool = False


@dataclass
class Intent:
    stacks: dict[int, Stack] = field(default_factory=dict)
    version: Allowed[int] = field(default_factory=lambda: Allowed(1))
    secret: Allowed[str] = field(default_factory=lambda: Allowed("s0"))
    targets: Allowed[str] = field(default_factory=lambda: Allowed("abc"))
    labels: dict[str, Allowed[str]] = field(default_factory=lambda: {site: Allowed("l0") for site in SITES})
    started: dict[str, Allowed[bool]] = field(default_factory=lambda: {site: Allowed(True) for site in SITES})
    history: list[Generation] = field(default_factory=list)
    changes: int = 0
    """An upper bound of the number of generations."""
    is_frozen: bool = False
    is_paused: bool = False
    has_canary: bool = False
    """An update has had a canary since the last rest, so that its corrections may wait for approval too."""
    keeps_failed_updates: bool = False
    """The strategy has had `onFailure: pause` since the last rest, so that no site returns as a whole."""
    is_harmed: bool = False
    """A fault has hit jobs since the last rest, so that a good update may have failed."""
    without_fallback: set[str] = field(default_factory=set)
    """The sites whose jobs have started afresh since the last rest. They may have no working version to return to."""
    restarted_runs: set[str] = field(default_factory=set)
    """The runs of web servers that a restart has to end."""
    excused: set[str] = field(default_factory=set)
    """The beginnings of the ids of problems that need an operator's command."""

    def deploy(self, fate: Fate, *versions: int) -> None:
        self.version.ask(fate, *versions)
        if fate is not Fate.REJECTED:
            self.history.append(Generation(set(self.version.values), self.changes))

    def confirm_version(self) -> None:
        """Notes that the update has finished, so that no rollback passes over it."""
        if len(self.version.values) == 1:
            self.history.append(Generation(set(self.version.values), self.changes, has_run=True))

    def _earlier_than(self, present: int) -> tuple[set[int], bool]:
        """The versions that a rollback may choose, and whether one of them is certain to be available."""
        found: set[int] = set()
        for generation in reversed(self.history):
            found |= generation.versions - {present}
            is_kept = self.changes - generation.change < GENERATIONS_KEPT // 2
            if generation.has_run and is_kept and present not in generation.versions:
                return found, True
        return found, False

    def roll_back(self, fate: Fate) -> None:
        """A rollback returns to the last other version that has not failed, and changes nothing else."""
        if fate is Fate.REJECTED:
            return
        choices: set[int] = set()
        for present in self.version.values:
            found, is_certain = self._earlier_than(present)
            choices |= found
            if not is_certain:
                # Without another version, a rollback undoes a change of targets.
                choices.add(present)
                self.targets.ask(Fate.ACCEPTED, *self.targets.since_rest)
        if self.is_harmed or self.had_bad_secret():
            # A good version may then count as failed, and the rollback passes over it.
            choices.update(*(generation.versions for generation in self.history))
        for generation in self.history:
            generation.has_run &= not generation.versions & self.version.values
        self.deploy(fate, *choices)

    def should_run(self, site: str) -> set[bool]:
        return {started and site in targets for started in self.started[site].values for targets in self.targets.values}

    def is_good(self, version: int) -> bool:
        return version in self.stacks and self.stacks[version].flaw == "good"

    def had_bad_secret(self) -> bool:
        return any("bad" in value for value in self.secret.since_rest)

    def asks_for_bad(self) -> bool:
        return not all(map(self.is_good, self.version.values)) or any("bad" in value for value in self.secret.values)

    def may_fail(self) -> bool:
        return self.is_harmed or self.had_bad_secret() or self.asks_for_bad()

    def can_roll_back(self) -> bool:
        """Whether an earlier version has certainly run, and is still kept. A restored control plane may lack it."""
        return not self.may_fail() and "newer/" not in self.excused and all(self._earlier_than(present)[1] for present in self.version.values)

    def forgive(self) -> None:
        """The operator has corrected what could fail, so no further failure is allowed."""
        self.is_harmed = False
        self.secret.since_rest = set(self.secret.values)

    def come_to_rest(self, version: int, secret: str, labels: dict[str, str]) -> None:
        """All sites run these values, and every doubt has ended."""
        self.version.settle(version)
        self.secret.settle(secret)
        self.targets.settle("abc")
        for site in SITES:
            self.labels[site].settle(labels[site])
            self.started[site].settle(True)
        self.confirm_version()
        self.without_fallback.clear()
        self.keeps_failed_updates = self.has_canary = False
