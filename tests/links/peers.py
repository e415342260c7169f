"""Three hosts with `peers` behind one uplink: they download once, take an image from a stick, and keep serving when the uplink and a host die."""

import gzip
import hashlib
import io
import json
import os
import platform
import shutil
import subprocess
import tarfile
import time
from pathlib import Path

from lan import NODE, add_lan, join_all, kill, start_agent
from world import background, begin, done, finish, image, inside, muster, shell, start_node, until, world

HOSTS, LARGE = {"h1": "192.168.7.11", "h2": "192.168.7.12", "h3": "192.168.7.13"}, 8_000_000
ROUTE = "apiVersion: muster/v1\nkind: Route\nmetadata: {name: shop}\nspec: {deployment: shop}\n"
PROXY = """pid nginx.pid; error_log stderr; daemon off; user root; events {}
http { client_body_temp_path t1; proxy_temp_path t2; fastcgi_temp_path t3; uwsgi_temp_path t4; scgi_temp_path t5;
access_log off; map "" $muster_secrets { default /none; } include h1/routes/nginx.conf; }
"""
RELOAD = 'while sleep 1; do now=$(cksum <h1/routes/nginx.conf); [ "$now" = "$seen" ] || { kill -HUP "$(cat nginx.pid)" && seen=$now; }; done'


def tar(files):
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(content), 0o755
            archive.addfile(entry, io.BytesIO(content))
    return packed.getvalue()


def push(tag, model):
    """Pushes a web server with a large file, and returns its OCI archive."""
    blobs = {}

    def blob(kind, content):
        digest = hashlib.sha256(content).hexdigest()
        blobs[f"blobs/sha256/{digest}"] = content
        return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": f"sha256:{digest}", "size": len(content)}

    layers = [tar({"busybox": Path(shutil.which("busybox")).read_bytes()}), tar({"www/index.html": tag.encode(), "model": model})]
    config = {
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
        "os": "linux",
        "config": {"Cmd": ["/busybox", "httpd", "-f", "-p", "8080", "-h", "/www"], "StopSignal": "SIGKILL"},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}" for layer in layers]},
    }
    parts = {
        "config": blob("config.v1+json", json.dumps(config).encode()),
        "layers": [blob("layer.v1.tar+gzip", gzip.compress(own, 1, mtime=0)) for own in layers],
    }
    index = {"schemaVersion": 2, "manifests": [blob("manifest.v1+json", json.dumps({"schemaVersion": 2, **parts}).encode())]}
    archive = Path(f"shop-{tag}.tar")
    archive.write_bytes(tar(blobs | {"index.json": json.dumps(index).encode(), "oci-layout": b'{"imageLayoutVersion": "1.0.0"}'}))
    shell(f"skopeo copy -q --dest-tls-verify=false --dest-creds ci:{TOKEN} oci-archive:{archive} docker://{NODE}:7402/acme/shop:{tag}")
    return str(archive)


def uplink_bytes():
    return json.loads(subprocess.check_output(["ip", "-json", "-statistics", "link", "show", "to-site"]))[0]["stats64"]["tx"]["bytes"]


def cost(*words):
    before = uplink_bytes()
    muster(*words, "--wait=5m")
    return uplink_bytes() - before


def ready(host):
    copies = json.loads(Path(host, "routes/endpoints.json").read_text())["applications"]["shop/shop"]["copies"]
    return {copy["address"] for copy in copies if copy["ready"]}


def routes_are(hosts, addresses):
    return all(ready(host) == addresses and Path(host, "routes/nginx.conf").read_text().count(":8080 ") == len(addresses) for host in hosts)


def answer():
    return subprocess.run([*inside("h1"), "curl", "-sf", "-m", "10", "http://127.0.0.1"], capture_output=True, text=True, check=False).stdout


with world():
    start_node(1, NODE)
    add_lan(HOSTS)
    join_all(HOSTS)
    muster("cluster", "create", "north", "--members", ",".join(HOSTS), "--peers")
    until("the hosts hear each other", 60, lambda: all(Path(f"{host}.log").read_text().count("a peer answers") >= 2 for host in HOSTS))
    muster("role", "bind", "ci", "operator", "--tenant", "acme")
    TOKEN, model = muster("token", "create", "--kind", "api", "--name", "ci").strip(), os.urandom(LARGE)

    size = Path(push("1", model)).stat().st_size
    sent = cost("deploy", "shop:1", "--cluster", "north", "--replicas", "3", "--max-unavailable", "3", "--network", "host", "-p", "http=8080")
    assert size * 0.9 < sent < size * 1.1, f"{sent} bytes for an image of {size}"
    done(f"three hosts get a container image of {size} bytes for {sent}")
    push("2", model + b"more")
    sent = cost("deploy", "shop:2")
    assert sent < LARGE / 20, sent
    status = muster("rollout", "status", "shop")
    assert "its images are on 1 of 1 clusters" in status and "MiB saved" in status, status
    done(f"its update takes {sent} bytes")
    sent = cost("deploy", image("1.0.0", LARGE, every_host=True), "--cluster", "north")
    assert LARGE < sent < LARGE * 1.1, sent
    done(f"an application image of {LARGE} bytes takes {sent}")

    muster("site", "create", "ferry", "--download-rate", "100kbit")
    for host in HOSTS:
        muster("host", "register", host, "--site", "ferry")
    stick, before = push("3", os.urandom(LARGE)), uplink_bytes()
    update = begin("deploy", "shop:3", "--wait=3m")
    until("the download has begun", 60, lambda: "is downloading" in muster("rollout", "status", "shop"))
    assert muster("agent", "import", stick, "--data", "h2").startswith("imported 2 layers of the image ")
    finish(update)
    sent = uplink_bytes() - before
    assert sent < LARGE / 8, sent
    done(f"a stick in one host ends the slow download of all, after {sent} bytes")

    Path("route.yaml").write_text(ROUTE)
    muster("apply", "-f", "route.yaml")
    until("all replicas are in the routes", 30, lambda: routes_are(HOSTS, set(HOSTS.values())))
    Path("proxy.conf").write_text(PROXY)
    Path("muster-listen.conf").write_text("listen 80;")
    background("nginx", ["nginx", "-p", os.getcwd(), "-c", "proxy.conf"], "h1")
    until("nginx answers", 30, lambda: answer() == "3")
    background("reload", ["sh", "-c", RELOAD])

    shell("ip link set router down; ip link set h3 down")
    died_at = time.monotonic()
    kill("h3", "")
    while not routes_are(["h1", "h2"], {HOSTS["h1"], HOSTS["h2"]}):
        assert time.monotonic() < died_at + 10, "the dead host is still in the routes"
        assert answer() == "3"
    done(f"without the uplink, a dead host leaves the routes after {time.monotonic() - died_at:.1f} s")
    assert [answer() for _ in range(20)] == ["3"] * 20

    kill("h2", "agent.run")
    restarted_at = time.monotonic()
    while time.monotonic() < restarted_at + 10:
        assert ready("h1") == {HOSTS["h1"], HOSTS["h2"]} and answer() == "3"
    shell(f"ip -n h2 address del {HOSTS['h2']}/24 dev eth0; ip -n h2 address add 192.168.7.22/24 dev eth0; ip -n h2 route replace {NODE} via 192.168.7.1")
    start_agent("h2")
    until("both hosts use the new address", 20, lambda: routes_are(["h1", "h2"], {HOSTS["h1"], "192.168.7.22"}))
    done("a host keeps its replica while its agent is down, and is found at a new address")

    shell("ip link set router up; ip link set h3 up")
    start_agent("h3")
    until("all hosts are back", 180, lambda: routes_are(HOSTS, {HOSTS["h1"], "192.168.7.22", HOSTS["h3"]}))
    done("the dead host returns to the routes")
