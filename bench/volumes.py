#!/usr/bin/env python3
"""Times backups against restic alone, and the other work on a volume: docs/performance.md.

Run it as root, with `tests/parts/env.sh` sourced. It needs restic, skopeo and a static busybox, and ten times the largest size in the temporary folder.
The volume has random files of 2 MB. The repositories are local folders, and exist before the first measurement.
"""

import argparse
import hmac
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("program", type=os.path.realpath)
parser.add_argument("--mb", type=int, nargs="+", default=[10, 200, 2000], help="the sizes of the volume")
parser.add_argument("--only-backups", action="store_true", help="leave out the restore, the rehearsals and the drain")
OPTIONS = parser.parse_args()
if os.getpid() != 1:
    # All processes, links and mounts end with the namespaces.
    with tempfile.TemporaryDirectory() as folder:
        command = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child", sys.executable, "-B", ROOT / "bench/volumes.py", OPTIONS.program]
        sys.exit(subprocess.call([*command, "--mb", *map(str, OPTIONS.mb), *["--only-backups"] * OPTIONS.only_backups], cwd=folder))
os.environ["MUSTER"] = OPTIONS.program
sys.path.insert(0, str(ROOT / "tests/links"))

from dockerd import WEB, push_image, run
from world import join, muster, shell, start_node, until, world

ROUNDS = 5
ROUNDS_UP_TO_MB = 200
FILE_MB = 2
PASSWORD = os.urandom(16).hex()
PROJECT = """services:
  app:
    image: box:debian
    restart: always
    command: [/busybox, sleep, "86400"]
    stop_signal: SIGKILL
    environment: {{VERSION: "{version}"}}
    volumes: ["data:/data"]
volumes: {{data: }}
"""
POLICY = """apiVersion: muster/v1
kind: BackupPolicy
metadata: {{name: {name}}}
spec: {{deployments: [{name}], repository: "{repository}", password: backups, schedule: "@yearly"}}
"""


def is_idle() -> bool:
    """A host lists and samples its repository after a backup, which must not slow down the next measurement."""
    for _ in range(10):
        if subprocess.run(["pgrep", "--exact", "restic"], capture_output=True, check=False).returncode == 0:
            return False
        time.sleep(0.1)
    return True


def seconds_of(work: Callable[..., object], *words: str) -> float:
    until("restic has ended", 600, is_idle)
    os.sync()
    began = time.monotonic()
    work(*words)
    return time.monotonic() - began


def deploy(name: str, version: int, *flags: str) -> None:
    Path("compose.yaml").write_text(PROJECT.format(version=version))
    muster("deploy", "compose.yaml", "--name", name, "--cluster", name, *flags, "--wait=10m")


def start_site(name: str) -> Path:
    """Makes a host, a cluster and a deployment of this name, and creates the repositories. Returns the volume."""
    repository = Path("repositories/muster").resolve()
    repository.mkdir(parents=True)
    join(name, "10.0.0.1:7400", MUSTER_AGENT_CONTAINERS__HOST_PATHS=f'["{repository}"]')
    deploy(name, 1)
    Path("policy.yaml").write_text(POLICY.format(name=name, repository=repository))
    muster("apply", "--file", "policy.yaml")
    muster("exec", name, "--", "/busybox", "touch", "/data/marker")
    (marker,) = Path(name, "data").rglob("marker")
    muster("backup", "run", name)
    until("restic has ended", 600, is_idle)
    # restic fits the cost of a new key to the machine's present speed, so both sides get the same key.
    shutil.copytree(repository / name, "repositories/alone")
    os.environ["RESTIC_PASSWORD"] = hmac.digest(PASSWORD.encode(), name.encode(), "sha256").hex()
    return marker.parent


def fill(volume: Path, mb: int) -> None:
    for start in range(0, mb, FILE_MB):
        (volume / f"file-{start}").write_bytes(os.urandom(min(FILE_MB, mb - start) * 1_000_000))
    # A host waits until new files have been at rest for two seconds.
    time.sleep(2)


def compare_backups(name: str, volume: Path, mb: int) -> None:
    sides: dict[str, Callable[[], object]] = {
        "muster": lambda: muster("backup", "run", name),
        "restic": lambda: run("restic", "backup", "--repo=repositories/alone", "--cache-dir=repositories/cache", str(volume)),
    }
    results: dict[str, list[dict[str, float]]] = {"first backup": [], "unchanged backup": []}
    for number in range(ROUNDS if mb <= ROUNDS_UP_TO_MB else 1):
        fill(volume, mb)
        for rounds in results.values():
            rounds.append({side: seconds_of(sides[side]) for side in sorted(sides, reverse=number % 2 == 1)})
    for action, rounds in results.items():
        own, alone = (statistics.median(one[side] for one in rounds) for side in sides)
        ratios = [one["muster"] / one["restic"] for one in rounds]
        print(f"| {mb} | {action} | {own:.1f} | {alone:.1f} | {statistics.median(ratios):.1f} ({min(ratios):.1f} to {max(ratios):.1f}) |", flush=True)


def time_other_work(name: str, mb: int) -> None:
    def show(action: str, seconds: float) -> None:
        print(f"| {mb} | {action} | {seconds:.1f} | | |", flush=True)

    show("restore", seconds_of(muster, "volume", "restore", f"{name}/{name}", "--yes", "--wait=10m"))
    show("`backup rehearse`", seconds_of(muster, "backup", "rehearse", f"{name}/{name}"))
    show("`deploy --rehearse`", seconds_of(lambda: deploy(name, 2, "--rehearse")))
    spare = f"{name}-spare"
    join(spare, "10.0.0.1:7400", MUSTER_AGENT_CONTAINERS__HOST_PATHS=f'["{Path("repositories/muster").resolve()}"]')
    muster("delete", "cluster", spare, "--yes")
    muster("cluster", "add-host", name, spare)
    show("drain", seconds_of(muster, "drain", name, "--wait=10m"))
    assert any(Path(spare, "data").rglob("file-0")), "the data has not moved"


with world():
    start_node(1, "10.0.0.1", WEB)
    shell('mkdir box; cp "$(command -v busybox)" box; tar -C box -cf box.tar .')
    push_image("box", "tarball:box.tar")
    Path("password").write_text(PASSWORD)
    muster("secret", "set", "backups", "--from-file", "password")
    print(run("restic", "version"))
    print("| MB | action | muster, s | restic alone, s | ratio: median (lowest to highest) |\n|---|---|---|---|---|")
    for size in OPTIONS.mb:
        site = f"mb{size}"
        compare_backups(site, start_site(site), size)
        if not OPTIONS.only_backups:
            time_other_work(site, size)
        muster("delete", "backuppolicy", site, "--yes")
        muster("delete", "deployment", site, "--volumes", "--yes")
        until("restic has ended", 600, is_idle)
        shutil.rmtree("repositories")
