"""Polling, the log's lines, and the watchdog that notices a starved machine."""

import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from threading import Thread

PATIENCE = 120
"""Seconds for anything that must happen eventually."""


def say(text: str) -> None:
    print(f"{time.strftime('%T')} {text}\n", end="", flush=True)


def eventually(complaint: Callable[[], str], seconds: float = PATIENCE, every: float = 0.5) -> str:
    """Polls until the complaint is empty. Returns the complaint that is left after that time."""
    end = time.monotonic() + seconds
    while (text := complaint()) and time.monotonic() < end:
        time.sleep(every)
    return text


class Stuck(Exception):
    """The fleet has not done something that the next steps depend on."""


def until(complaint: Callable[[], str], every: float = 0.5) -> None:
    if text := eventually(complaint, every=every):
        raise Stuck(text)


def stalled_seconds(resource: str, kind: str) -> float:
    """The time for which `some` or all (`full`) tasks have waited for a resource, or 0 if the kernel does not count it."""
    with suppress(OSError):
        for line in Path("/proc/pressure", resource).read_text().splitlines():
            if line.startswith(kind):
                return int(line.rpartition("=")[2]) / 1e6
    return 0


class Watchdog:
    """Measures whether processes got their turn in time since the last `reset`."""

    DELAY_MAX = 2.0
    # The scheduler favours a thread that mostly sleeps, so its delay alone misses an overloaded processor.
    SHARES_MAX = (("cpu", "some", 0.9), ("memory", "full", 0.1), ("io", "full", 0.3))

    def __init__(self) -> None:
        self.reset()
        Thread(target=self._watch, daemon=True).start()

    def reset(self) -> None:
        self._since = time.monotonic()
        self._delay = 0.0
        self._stalled = {resource: stalled_seconds(resource, kind) for resource, kind, _ in self.SHARES_MAX}

    def _watch(self) -> None:
        while True:
            due = time.monotonic() + 0.2
            time.sleep(0.2)
            self._delay = max(self._delay, time.monotonic() - due)

    def starvation(self) -> str:
        if self._delay > self.DELAY_MAX:
            return f"a thread woke {self._delay:.1f} s late"
        for resource, kind, share_max in self.SHARES_MAX:
            share = (stalled_seconds(resource, kind) - self._stalled[resource]) / (time.monotonic() - self._since)
            if share > share_max:
                return f"tasks waited for {resource} {share:.0%} of the time"
        return ""
