#!/usr/bin/env python3
"""Measures the traffic and the pause of backups of PostgreSQL: docs/performance.md.

Usage: backup.py MUSTER, as root. It needs the parts of `tests/parts/install --long`, with `tests/parts/env.sh` sourced.
It fails if a later backup sends more than a tenth of the first, or if the client has to wait for more than 3 s.
"""

import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
PROGRAM = os.path.realpath(sys.argv[1]) if len(sys.argv) == 2 else sys.exit(__doc__)
if os.getpid() != 1:
    # All processes, links and mounts end with the namespaces.
    with tempfile.TemporaryDirectory() as folder:
        command = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child", sys.executable, "-B", ROOT / "bench/backup.py", PROGRAM]
        sys.exit(subprocess.call(command, cwd=folder))
os.environ["MUSTER"] = PROGRAM
sys.path.insert(0, str(ROOT / "tests/links"))

from dockerd import IMAGES, REGISTRY, WEB, run
from world import add_site, background, begin, join, muster, shell, start_node, until, world

ROWS = 1_100_000
LATER_BACKUPS = 3
PSQL = ["psql", "postgresql://postgres:sales@127.0.0.1/postgres", "--quiet", "--tuples-only", "--no-align", "--set=ON_ERROR_STOP=1"]
POLICY = """apiVersion: muster/v1
kind: BackupPolicy
metadata: {name: yearly}
spec: {deployments: [pg], repository: "rest:http://192.168.1.2:8000/", password: backups, schedule: "@yearly"}
"""


def sql(*statements: str) -> None:
    run(*PSQL, *(f"--command={statement}" for statement in statements))


def add_rows(count: int) -> None:
    values = "n % 40, clock_timestamp(), random() * 10000, md5(random()::text), md5(random()::text)"
    sql(f"insert into sales (till, at, cents, receipt, signature) select {values} from generate_series(1, {count}) n", "checkpoint")


def start_database() -> None:
    muster("role", "bind", "ci", "operator", "--tenant", "acme")
    login = "ci:" + muster("token", "create", "--kind", "api", "--name", "ci").strip()
    image = f"{REGISTRY}/acme/postgres:debian"
    run("skopeo", "copy", "--insecure-policy", f"oci:{IMAGES}/postgres", f"docker://{image}", "--dest-tls-verify=false", "--dest-creds", login)
    flags = ["--name", "pg", "--cluster", "till", "--network", "host", "--volume", "data:/var/lib/postgresql", "--env", "POSTGRES_PASSWORD=sales"]
    muster("deploy", "postgres:debian", *flags, "--wait=5m")
    until("PostgreSQL answers", 120, lambda: subprocess.call(["pg_isready", "--quiet", "--host=127.0.0.1"]) == 0)
    # Otherwise most of the volume would be the log of the first insert.
    sql("alter system set max_wal_size = '64MB'", "select pg_reload_conf()")
    sql("create table sales (id bigserial primary key, till int, at timestamptz, cents int, receipt text, signature text)")
    sql("create table beats as select 0 as count")
    add_rows(ROWS)
    sql("vacuum analyze", "checkpoint")


def sent_bytes() -> int:
    """All bytes towards the repository, with their headers."""
    return json.loads(run("ip", "-json", "-statistics", "link", "show", "to-store"))[0]["stats64"]["tx"]["bytes"]


def longest_commit(is_done: Callable[[], bool]) -> float:
    """Commits every 10 ms over one connection, and returns the longest wait in seconds."""
    longest = 0.0
    with subprocess.Popen(PSQL, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1) as client:
        assert client.stdin and client.stdout
        while not is_done():
            began = time.monotonic()
            client.stdin.write("update beats set count = count + 1 returning count;\n")
            assert client.stdout.readline(), "the client has lost its connection"
            longest = max(longest, time.monotonic() - began)
            time.sleep(0.01)
    return longest


def measure(name: str) -> tuple[int, float]:
    before, began = sent_bytes(), time.monotonic()
    backup = begin("backup", "run", "pg", "--wait=10m")
    wait = longest_commit(lambda: backup.poll() is not None)
    assert backup.returncode == 0, muster("get", "backups")
    sent, seconds = sent_bytes() - before, time.monotonic() - began
    size = int(run("du", "--summarize", "--bytes", "till/data/acme/pg").split()[0])
    print(f"| {name} | {size / 1e6:.0f} | {sent / 1e6:.1f} | {wait:.2f} | {seconds:.0f} |", flush=True)
    return sent, wait


with world():
    shell("ip link add to-store type veth peer name uplink")
    add_site("store", "uplink", 1)
    background("store", ["rclone", "serve", "restic", "--addr", "192.168.1.2:8000", os.path.abspath("repository")], "store")
    start_node(1, "10.0.0.1", WEB)
    join("till", "10.0.0.1:7400")
    start_database()
    Path("password").write_text(os.urandom(16).hex())
    muster("secret", "set", "backups", "--from-file", "password")
    Path("policy.yaml").write_text(POLICY)
    muster("apply", "--file", "policy.yaml")
    os.sync()
    print(run("restic", "version"))
    print("| backup | volume, MB | sent, MB | longest commit, s | duration, s |\n|---|---|---|---|---|")
    results = [measure("first")]
    for _ in range(LATER_BACKUPS):
        add_rows(ROWS // 100)
        results.append(measure("after 1 % more rows"))
    assert all(sent <= results[0][0] / 10 for sent, _ in results[1:]), "a later backup has sent more than a tenth of the first"
    assert all(wait <= 3 for _, wait in results), "the client has waited for more than 3 s"
