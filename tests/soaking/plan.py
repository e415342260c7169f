"""The list of steps, and the rounds that follow from a seed. A step is written `NAME:WORD:WORD`."""

import random
from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeVar

Action = TypeVar("Action", bound=Callable[..., object])


@dataclass(frozen=True)
class Kind:
    action: Callable[..., object]
    weight: float
    choices: tuple[str, ...]

    def draw(self, dice: random.Random) -> str:
        return ":".join([self.action.__name__, *(dice.choice(words.split("|")) for words in self.choices)])


KINDS: list[Kind] = []
EXTRA_KINDS: list[Kind] = []
"""Any addition to `KINDS` changes the rounds of all seeds. These steps have their own dice, and leave odd seeds alone."""
ALWAYS = ("deploy", "rollback")
BESIDE_UPGRADE = ("deploy", "secret", "label", "restart", "task", "backup", "kill", "cut", "reboot")


def step(weight: float, *choices: str, is_extra: bool = False) -> Callable[[Action], Action]:
    """Adds a step with the name of the function. That gets the `Soak`, and one word of each choice, such as "a|b"."""

    def add(action: Action) -> Action:
        (EXTRA_KINDS if is_extra else KINDS).append(Kind(action, weight, choices))
        return action

    return add


def action_of(text: str) -> tuple[Callable[..., object], list[str]]:
    name, *words = text.split(":")
    for kind in KINDS + EXTRA_KINDS:
        if kind.action.__name__ == name and len(kind.choices) == len(words):
            return kind.action, words
    raise ValueError(f"there is no step {text}")


def draw_from(dice: random.Random, kinds: list[Kind], count: int) -> list[str]:
    pauses = dice.choice(["0", "0|0|0|1|2", "0|0|0|0|0|1|4|11"]).split("|")
    steps = []
    for kind in dice.choices(kinds, [kind.weight for kind in kinds], k=count):
        steps += [kind.draw(dice), f"sleep:{dice.choice(pauses)}"]
    return [text for text in steps[:-1] if text != "sleep:0"]


def draw_round(dice: random.Random) -> list[str]:
    """A round leaves out most kinds of steps, so that the others meet each other more often."""
    kinds = [kind for kind in KINDS if dice.random() < 0.4 or kind.action.__name__ in ALWAYS]
    steps = draw_from(dice, kinds, dice.randint(8, 14))
    return ["strategy:canary", *steps] if dice.random() < 0.25 else steps


def add_extras(dice: random.Random, steps: list[str]) -> list[str]:
    """The weight of an extra step is its chance to be in a round."""
    steps = list(steps)
    for kind in EXTRA_KINDS:
        if dice.random() < kind.weight:
            steps.insert(dice.randint(1, len(steps)), kind.draw(dice))
    return steps


def draw_upgrade(dice: random.Random, machines: int) -> list[str]:
    """A round that begins on the last release. Its other steps mean the same in both releases."""
    kinds = [kind for kind in KINDS if kind.action.__name__ in BESIDE_UPGRADE]
    return ["old", *(text for _ in range(machines + 1) for text in (*draw_from(dice, kinds, 1), "upgrade"))]
