"""An operator's command line, and what its exit says about a change."""

import json
import shlex
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .intent import Fate
from .waiting import PATIENCE, Stuck, say, until

REFUSALS = {"INVALID_ARGUMENT", "FAILED_PRECONDITION", "NOT_FOUND", "ALREADY_EXISTS", "ABORTED", "PERMISSION_DENIED", "REGISTRY", "USAGE"}


@dataclass(frozen=True)
class Answer:
    code: int
    output: str
    errors: str

    @property
    def error(self) -> dict[str, str]:
        lines = [line for line in self.errors.splitlines() if line.startswith('{"error"')]
        return json.loads(lines[-1])["error"] if lines else {"message": self.errors}

    @property
    def complaint(self) -> str:
        return f"exit code {self.code}: {self.error['message']}" if self.code else ""

    @property
    def fate(self) -> Fate:
        if self.code in (0, 3, 4):
            return Fate.ACCEPTED
        return Fate.REJECTED if self.error.get("code") in REFUSALS else Fate.UNKNOWN


@dataclass
class Operator:
    program: Path
    identity: Path

    def call(self, line: str, timeout: int = 30) -> Answer:
        flags = ["--identity", str(self.identity), "--timeout", str(timeout)]
        try:
            done = subprocess.run([self.program, *flags, *shlex.split(line)], capture_output=True, text=True, input="", timeout=3 * PATIENCE, check=False)
        except subprocess.TimeoutExpired:
            raise Stuck(f"`muster {line}` does not end") from None
        return Answer(done.returncode, done.stdout.strip(), done.stderr.strip())

    def run(self, line: str, wait: int = 0) -> Answer:
        """Runs a command that may fail, and logs its result."""
        line += f" --wait={wait}s" if wait else ""
        answer = self.call(f"-o json {line}")
        message = " ".join(answer.error["message"].split())[:400]
        say(f"    muster {line} -> {answer.code} {answer.error.get('reason', '')} {message}".rstrip())
        # A restart of a site without jobs is a usage error too.
        if answer.code == 2 and "no such jobs" not in message:
            raise RuntimeError(f"muster {line}: {answer.errors}")
        return answer

    def must(self, line: str) -> str:
        """Repeats a command until it succeeds."""
        end = time.monotonic() + PATIENCE
        while (answer := self.call(line)).code:
            if time.monotonic() > end or answer.code == 2:
                raise Stuck(f"muster {line}: {answer.errors}")
            time.sleep(0.3)
        return answer.output

    def delete(self, what: str) -> None:
        until(lambda: "" if (answer := self.run(f"delete {what} --yes")).code == 0 or answer.error.get("code") == "NOT_FOUND" else answer.errors)

    def read(self, line: str) -> Any:
        return json.loads(self.must(f"-o json {line}"))

    def apply(self, kind: str, name: str, spec: dict[str, Any]) -> None:
        Path("manifest.json").write_text(json.dumps(manifest(kind, name, spec)))
        self.must("apply -f manifest.json")


def manifest(kind: str, name: str, spec: dict[str, Any]) -> dict[str, Any]:
    return {"apiVersion": "muster/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}
