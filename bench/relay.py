#!/usr/bin/env python3
"""Compares nginx behind a published port with the same nginx in the host's network: docs/performance.md.

Usage: relay.py MUSTER [EARLIER_MUSTER..], as root. The first program is also the control node. It needs the parts of
`tests/parts/install`, with `tests/parts/env.sh` sourced, and wrk.
"""

import os
import re
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
PROGRAMS = [os.path.realpath(program) for program in sys.argv[1:]] or sys.exit(__doc__)
if os.getpid() != 1:
    # All processes, links and mounts end with the namespaces.
    with tempfile.TemporaryDirectory() as folder:
        command = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child", sys.executable, "-B", ROOT / "bench/relay.py", *PROGRAMS]
        sys.exit(subprocess.call(command, cwd=folder))
os.environ["MUSTER"] = PROGRAMS[0]
sys.path.insert(0, str(ROOT / "tests/links"))

from dockerd import WEB, push_image, run
from world import background, is_in_contact, muster, start_node, until, world

ROUNDS = 5
SECONDS = 3
FILE_BYTES = 16 << 20
# The path and the flags of wrk for each figure, and what one answer adds to it.
LOADS: dict[str, tuple[str, list[str], float]] = {
    "requests/s with keep-alive": ("/", ["--connections=64"], 1),
    "connections/s": ("/", ["--connections=64", "--header=Connection: close"], 1),
    "MB/s of one connection": ("/file", ["--connections=1"], FILE_BYTES / 1e6),
}
PROJECT = """services:
  published: {image: "nginx:debian", ports: ["%d:80"], volumes: ["./published.conf:/etc/nginx/nginx.conf:ro"], command: &start [%s]}
  direct: {image: "nginx:debian", network_mode: host, volumes: ["./direct.conf:/etc/nginx/nginx.conf:ro"], command: *start}
"""
START = f"""/bin/sh, -c, "busybox head -c {FILE_BYTES} /dev/zero >/tmp/file && exec /usr/sbin/nginx -g 'daemon off;'" """
NGINX = """user root; pid /tmp/nginx.pid; error_log stderr; events {}
http { access_log off; sendfile on; keepalive_requests 1000000000; server { listen %d; root /tmp; location = / { return 200 ok; } } }
"""


def deploy(number: int, program: str) -> tuple[int, int]:
    """Starts an agent with both servers. Returns the published port, and the one in the host's network."""
    host, token = f"host-{number}", muster("token", "create", "--kind", "agent").strip()
    background(host, [program, "agent", "run", "--data", os.path.abspath(host), "--host", host, "--server", "10.0.0.1:7400", "--join", token])
    until(f"{host} is in contact", 60, lambda: is_in_contact(host))
    muster("cluster", "create", host, "--members", host)
    published, direct, project = 8000 + number, 9000 + number, Path(f"pages-{number}")
    project.mkdir()
    for name, text in {"compose.yaml": PROJECT % (published, START), "published.conf": NGINX % 80, "direct.conf": NGINX % direct}.items():
        (project / name).write_text(text)
    muster("deploy", str(project), "--cluster", host, "--wait=2m")
    return published, direct


def rate(port: int, figure: str) -> float:
    path, flags, unit = LOADS[figure]
    report = run("wrk", "--threads=1", f"--duration={SECONDS}s", *flags, f"http://127.0.0.1:{port}{path}")
    found = re.search(r"Requests/sec: +(\S+)", report)
    assert found and "Socket errors" not in report and "Non-2xx" not in report, report
    return float(found[1]) * unit


def summary(pairs: list[tuple[float, float]]) -> str:
    ratios = [published / direct for published, direct in pairs]
    published, direct = map(statistics.median, zip(*pairs, strict=True))
    return f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f}): {published:,.0f} of {direct:,.0f}"


with world():
    start_node(1, "10.0.0.1", WEB)
    push_image("nginx")
    ports = [deploy(number, program) for number, program in enumerate(PROGRAMS)]
    print("| published port against the host's network, median (lowest to highest)", *map(os.path.basename, PROGRAMS), sep=" | ", end=" |\n")
    print("|---" * (1 + len(PROGRAMS)), end="|\n")
    for figure in LOADS:
        rounds = [[(rate(published, figure), rate(direct, figure)) for published, direct in ports] for _ in range(ROUNDS)]
        print(f"| {figure}", *(summary(list(column)) for column in zip(*rounds, strict=True)), sep=" | ", end=" |\n", flush=True)
