"""usage: tests/soak SEED MINUTES [STEP...]

Runs a fleet under the commands and faults that follow from SEED, until a round ends after MINUTES or has a violation.
With steps, such as `deploy:none:good:go reboot:a1:6`, each round has those steps instead.

$MUSTER is the program under test, by default target/debug/muster. $MUSTER_OLD_PROGRAMS has the last release.
Exit codes: 0 passed, 1 violation, 2 the test could not run, 3 no verdict because the machine was starved.
"""

import os
import random
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from . import cgroups, plan, rounds
from .fleet import NODES, SERVERS, Fleet
from .intent import SITES
from .soak import Soak
from .waiting import Stuck, eventually, say

PASSED, VIOLATION, BROKEN, NO_VERDICT = range(4)
ROOT = Path(__file__).parents[2]
PROGRAMS = ("unshare", "nsenter", "setpriv", "ip", "tc", "nft", "cc", "git", "openssl", "busybox", "skopeo", "restic")
INSIDE = "MUSTER_SOAK_FOLDER"


def last_release() -> Path | None:
    """The program of the release that tests/fixtures describes last."""
    commit = re.findall(r"^`(\w+)` is release", (ROOT / "tests/fixtures/README.md").read_text(), re.MULTILINE)[-1]
    folder = os.environ.get("MUSTER_OLD_PROGRAMS")
    return Path(folder, f"muster-{commit}") if folder else None


def draw_rounds(seed: int, steps: list[str]) -> Iterator[list[str]]:
    dice, extra_dice = random.Random(seed), random.Random(f"extras {seed}")
    if steps:
        yield steps
    elif seed % 4 == 0:
        yield plan.draw_upgrade(dice, len(NODES) + sum(map(len, SITES.values())))
    while True:
        if given := [text for text in steps if text != "old"]:
            yield given
        else:
            drawn = plan.draw_round(dice)
            yield drawn if seed % 2 else plan.add_extras(extra_dice, drawn)


def replay_line(seed: int, steps: list[str], soak: Soak) -> str:
    """A command for the next round alone. Its first step rebuilds what earlier rounds have left."""
    if soak.judge.counts["rounds"]:
        steps = [f"deploy:{'+'.join(sorted(soak.stack.edits)) or 'none'}:good:wait", *steps]
    return f"tests/soak {seed} 0 {' '.join(steps)}"


def run_inside(seed: int, minutes: float, steps: list[str]) -> int:
    started = time.monotonic()
    program = Path("programs/new").absolute()
    fleet = Fleet(program.with_name("old") if next(draw_rounds(seed, steps))[0] == "old" else program, program)
    soak = Soak(fleet, seed)
    judge, replay, code = soak.judge, "", PASSED
    try:
        rounds.begin(soak)
        for texts in draw_rounds(seed, steps):
            if judge.complaints() or judge.counts["rounds"] and time.monotonic() > started + 60 * minutes:
                break
            replay = replay_line(seed, texts, soak)
            rounds.play(soak, texts)
        if not judge.complaints():
            rounds.end(soak)
    except Stuck as stuck:
        judge.check("stuck", str(stuck))
        judge.check_safety()
    except KeyboardInterrupt:
        code = BROKEN
    except Exception:  # noqa: BLE001
        traceback.print_exc()
        code = NO_VERDICT if judge.watchdog.starvation() else BROKEN
    code = VIOLATION if judge.counts["violations"] else code or (NO_VERDICT if judge.complaints() else PASSED)
    if code:
        # The disks are in memory, and vanish with the namespaces.
        subprocess.run(["tar", "--sparse", "-czf", "disks.tar.gz", *fleet.machines], stderr=subprocess.DEVNULL, check=False)
        say(f"REPLAY {replay}")
        say(f"KEPT {Path.cwd()}")
    judge.counts["acknowledged writes"] = sum(len(site.acknowledged) for site in soak.sites.values())
    counts = ", ".join(f"{count} {name}" for name, count in judge.counts.items())
    say(f"END seed {seed} after {time.monotonic() - started:.0f} s: {counts}")
    return code


def interrupt_once(*_: object) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    raise KeyboardInterrupt


def keep_program(source: Path, copy: Path) -> None:
    """A build may replace the program during the run."""
    try:
        copy.hardlink_to(source.resolve())
    except OSError:
        shutil.copy(source, copy)


def run_outside(seed: int, programs: dict[str, Path]) -> int:
    """Repeats the command in namespaces of its own, which reach nothing else and take all processes with them."""
    folder = Path(tempfile.mkdtemp(prefix=f"soak-{seed}-")).resolve()
    (folder / "programs").mkdir()
    for name, source in programs.items():
        keep_program(source, folder / "programs" / name)
    variables = {"PATH": os.environ["PATH"], "MUSTER_SERVER": SERVERS, "PYTHONDONTWRITEBYTECODE": "1"}
    variables |= dict.fromkeys((INSIDE, "HOME", "XDG_RUNTIME_DIR", "TMPDIR"), str(folder))
    line = ["setpriv", "--pdeathsig", "KILL", "unshare", "--net", "--pid", "--mount-proc", "--kill-child", sys.executable, str(ROOT / "tests/soak")]
    box = subprocess.Popen([*line, *sys.argv[1:]], cwd=folder, env=variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, process_group=0)

    def interrupt(*_: object) -> None:
        with suppress(ProcessLookupError):
            os.killpg(box.pid, signal.SIGINT)

    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, interrupt)
    assert box.stdout
    with (folder / "soak.log").open("w", buffering=1) as log:
        for text in box.stdout:
            log.write(text)
            print(text, end="", flush=True)
            if text.partition(" ")[2].startswith("END "):
                break
    left = eventually(lambda: cgroups.remove_listed(folder) or ("" if box.poll() is not None else "the namespaces"), 30, every=0.1)
    if left:
        print(f"error: cannot remove {left}", file=sys.stderr)
        return BROKEN
    shutil.rmtree(folder / "programs" if box.returncode else folder)
    return box.returncode if box.returncode in (PASSED, VIOLATION, NO_VERDICT) else BROKEN


def main() -> int:
    try:
        seed, minutes, steps = int(sys.argv[1]), float(sys.argv[2]), sys.argv[3:]
        for text in steps:
            plan.action_of(text)
    except (IndexError, ValueError) as error:
        print(f"error: {error}\n\n{__doc__}" if sys.argv[2:] else __doc__, file=sys.stderr)
        return BROKEN
    if INSIDE in os.environ:
        signal.signal(signal.SIGINT, interrupt_once)
        code = BROKEN
        try:
            code = run_inside(seed, minutes, steps)
        except Exception:  # noqa: BLE001
            traceback.print_exc()
        # The end of the namespace's first process ends all others, also the threads that are in a fault.
        os._exit(code)

    programs = {"new": Path(os.environ.get("MUSTER", ROOT / "target/debug/muster"))}
    lacking = [name for name in PROGRAMS if not shutil.which(name)] + ["root"] * (os.geteuid() != 0)
    if next(draw_rounds(seed, steps))[0] == "old":
        programs["old"] = last_release() or Path("$MUSTER_OLD_PROGRAMS")
    if lacking := lacking + [str(path) for path in programs.values() if not path.is_file()]:
        print(f"error: the soak test needs {', '.join(lacking)}: see docs/testing.md", file=sys.stderr)
        return BROKEN
    return run_outside(seed, programs)
