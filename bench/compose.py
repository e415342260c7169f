#!/usr/bin/env python3
"""Runs examples/compose with muster and with Docker Compose, and compares them: docs/performance.md.

Usage: compose.py MUSTER [EARLIER_MUSTER..], as root. The first program is also the control node. It needs the parts of
`tests/parts/install --long`, with `tests/parts/env.sh` sourced, and iperf3 and ab.
"""

import json
import os
import re
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
PROGRAMS = [os.path.realpath(program) for program in sys.argv[1:]] or sys.exit(__doc__)
if os.getpid() != 1:
    # All processes, links and mounts end with the namespaces.
    with tempfile.TemporaryDirectory() as folder:
        command = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child", sys.executable, "-B", ROOT / "bench/compose.py", *PROGRAMS]
        sys.exit(subprocess.call(command, cwd=folder))
os.environ["MUSTER"] = PROGRAMS[0]
sys.path.insert(0, str(ROOT / "tests/links"))

from dockerd import WEB, add_image, compose, dockerd, run
from world import add_site, background, begin, inside, is_in_contact, muster, shell, start_node, until, world

ROUNDS = 3
HOST, SITE = "192.168.1.1", "192.168.1.2"
OVERRIDE = """services:
  api: {stop_grace_period: 1s}
  iperf: {image: "iperf3:debian", restart: always, ports: ["5201:5201"]}
  page: {image: "nginx:debian", ports: ["8081:8081"], volumes: ["./page.conf:/etc/nginx/nginx.conf:ro"]}
"""
PAGE = "user root; pid /tmp/page.pid; error_log stderr; events {} http { access_log off; server { listen 8081; return 200 ok; } }"


def processes(is_wanted):
    for folder in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if is_wanted(os.readlink(folder / "exe")):
                yield folder


def gigabits(place, address):
    return json.loads(run(*place, "iperf3", "--client", address, "--time", "2", "--json"))["end"]["sum_received"]["bits_per_second"] / 1e9


def connections(place, address):
    """Eight clients, each with a new connection for each request."""
    report = run(*place, "ab", "-q", "-c", "8", "-t", "2", "-n", "20000", f"http://{address}:8081/")
    assert re.search(r"Failed requests: +0\n", report), report
    return float(re.search(r"Requests per second: +(\S+)", report)[1])


def await_stack():
    """The proxy starts last, and answers only when all other services do."""
    for _ in range(6000):
        with suppress(OSError), socket.create_connection(("127.0.0.1", 8080), 5) as proxy:
            proxy.sendall(b"GET / HTTP/1.0\r\n\r\n")
            if b" 200 " in proxy.recv(99):
                return
        time.sleep(0.05)
    raise TimeoutError("the stack does not answer")


def measure(start, supervises):
    began = time.monotonic()
    start()
    await_stack()
    seconds = time.monotonic() - began
    sizes = [
        re.search(r"Pss: +(\d+)", (own / "smaps_rollup").read_text())[1] for own in processes(supervises) if b"\0serve\0" not in (own / "cmdline").read_bytes()
    ]
    container = ["nsenter", f"--net={next(processes(lambda program: program.endswith('/iperf3')))}/ns/net"]
    return {
        "seconds until the stack answers": seconds,
        "MiB of the supervising processes": sum(map(int, sizes)) / 1024,
        "Gbit/s from the site": gigabits(inside("site"), HOST),
        "Gbit/s at 127.0.0.1": gigabits([], "127.0.0.1"),
        "connections/s from the site": connections(inside("site"), HOST),
        "connections/s at 127.0.0.1": connections([], "127.0.0.1"),
        "connections/s to the site": connections(container, SITE),
    }


def under_muster(number):
    figures = measure(lambda: muster("deploy", "project", "--cluster", f"host-{number}"), lambda program: program == PROGRAMS[number])
    muster("delete", "deployment", "readings", "--volumes", "--yes")
    until("the deployment is gone", 120, lambda: begin("get", "deployment", "readings").wait() != 0)
    return figures


def under_docker():
    figures = measure(lambda: compose("project", "up", "--detach"), lambda program: re.search("dockerd|containerd|docker-proxy", program))
    compose("project", "down", "--volumes")
    shutil.rmtree("project/broker-data")
    return figures


def prepare():
    shutil.copytree(ROOT / "examples/compose", "project")
    for name, text in {".env": "DB_PASSWORD=comparison", "compose.override.yaml": OVERRIDE, "page.conf": PAGE}.items():
        Path("project", name).write_text(text)
    shell("ip link add to-site type veth peer name eth0")
    add_site("site", "eth0", 1)
    Path("site.conf").write_text(
        PAGE.replace("/tmp/", "").replace("http {", "http {" + "".join(f"{kind}_temp_path .;" for kind in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]))
    )
    background("site", ["nginx", "-e", "stderr", "-p", os.getcwd(), "-c", "site.conf", "-g", "daemon off;"], "site")
    start_node(1, "10.0.0.1", WEB)
    for number, program in enumerate(PROGRAMS):
        host, token = f"host-{number}", muster("token", "create", "--kind", "agent").strip()
        background(host, [program, "agent", "run", "--data", os.path.abspath(host), "--host", host, "--server", "10.0.0.1:7400", "--join", token])
        until(f"{host} is in contact", 60, lambda: is_in_contact(host))  # noqa: B023
        muster("cluster", "create", host, "--members", host)
    for name in ["nginx", "python", "postgres", "mosquitto", "iperf3"]:
        add_image(name)


with world(), dockerd():
    prepare()
    # In a first round, which does not count, the hosts download and unpack the images.
    _, *rounds = ([*map(under_muster, range(len(PROGRAMS))), under_docker()] for _ in range(1 + ROUNDS))
    print("| median (lowest to highest)", *map(os.path.basename, PROGRAMS), "Docker Compose |", sep=" | ")
    for figure in rounds[0][0]:
        digits = 0 if figure.startswith(("connections", "MiB")) else 1
        columns = [[own[figure] for own in column] for column in zip(*rounds, strict=True)]
        print("|", figure, "|", *(f"{statistics.median(own):,.{digits}f} ({min(own):,.{digits}f} to {max(own):,.{digits}f}) |" for own in columns))
