"""Measures the peak memory of a control node for each input at its limit: `peaks.py PROGRAM [INPUT..]`.

Each input gets a new node, and is sent by four tenants at once.
Everything listens on loopback. docs/limits.md has the results.
"""

import base64
import functools
import gzip
import hashlib
import http.server
import io
import json
import random
import ssl
import subprocess
import sys
import tarfile
import tempfile
import threading
import time
import urllib.error
import urllib.request
import zipfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

MIB = 1 << 20
TENANTS = [f"t{at}" for at in range(4)]
FILE = "application/octet-stream"
OCI = "application/vnd.oci.image.manifest.v1+json"
# The JSON that takes most memory for its size, with nearly 250,000 values.
VALUES = [{"": 0}] * 124_000


class Quiet(http.server.SimpleHTTPRequestHandler):
    """Serves the files of other registries."""

    def log_message(self, format: str, *args: Any) -> None:
        pass


class Node:
    """A control node with its tenants, and a web server for the files in its folder."""

    def __init__(self, program: str, folder: Path) -> None:
        self.program, self.folder = program, folder
        self.files = http.server.ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(Quiet, directory=str(folder)))
        threading.Thread(target=self.files.serve_forever, daemon=True).start()
        self.upstream = f"127.0.0.1:{self.files.server_port}"
        settings = ["node.client_addr=127.0.0.1:0", "node.peer_addr=127.0.0.1:0", f'artifacts.http_registries=["{self.upstream}"]']
        # A development build parses ten times more slowly.
        settings.append("server.call_timeout_ms=200000")
        command = [program, "serve", "--bootstrap", "--data", str(folder / "node"), *(f"--set={it}" for it in settings)]
        self.process = subprocess.Popen(command, stderr=subprocess.DEVNULL, stdout=subprocess.DEVNULL)

    def prepare(self) -> None:
        addresses = self.folder / "node/addr.json"
        for _ in range(300):
            self.addresses = json.loads(addresses.read_text()) if addresses.exists() else {}
            if self.addresses.get("web"):
                self.cli("t0", "tenant", "create", "t0")
                # A new cluster needs a moment to reach its feature level.
                if "error" not in self.cli("t0", "region", "create", "ready"):
                    break
            time.sleep(0.2)
        for tenant in TENANTS[1:]:
            self.cli(tenant, "tenant", "create", tenant)
        self.token = self.cli("t0", "token", "create", "--kind", "api", "--name", "admin").split()[0]
        self.tls = ssl.create_default_context(cafile=self.folder / "node/admin/ca.pem")

    def cli(self, tenant: str, *words: str, text: str = "") -> str:
        place = ["--identity", str(self.folder / "node/admin"), "--server", self.addresses["client"], "-t", tenant, "--timeout", "300"]
        done = subprocess.run([self.program, *place, *words], input=text, capture_output=True, text=True, check=False)
        return done.stdout + done.stderr

    def send(self, method: str, path: str, body: bytes | None = None, kind: str = "application/json", token: str = "") -> str:
        headers = {"Authorization": f"Bearer {token or self.token}", "Content-Type": kind}
        request = urllib.request.Request(f"https://{self.addresses['web']}{path}", body, headers, method=method)
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self.tls))
        try:
            with opener.open(request) as answer:
                return f"{answer.status} {answer.read().decode()[:2000]}"
        except urllib.error.HTTPError as error:
            return f"{error.code} {error.read().decode()[:2000]}"

    def apply(self, tenant: str, body: bytes) -> str:
        return self.send("POST", f"/v1/Apply/ApplyManifests?tenant={tenant}", body, FILE)

    def peak(self) -> int:
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.split("VmHWM:")[1].split()[0]) // 1024


# Prepares an input, and returns the function that sends it for a tenant and a number.
Send = Callable[[str, int], str]


def tar(files: dict[str, bytes], level: int = 6) -> bytes:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz", compresslevel=level) as archive:
        for name, data in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(data)
            archive.addfile(entry, io.BytesIO(data))
    return packed.getvalue()


def idle(node: Node) -> Send:
    return lambda tenant, _: node.send("GET", f"/v1/tenants/{tenant}/hosts")


def tar_headers(node: Node) -> Send:
    header = tarfile.TarInfo("././@LongLink")
    header.type, header.size = b"L", 250 * MIB
    body = gzip.compress(header.tobuf(tarfile.GNU_FORMAT) + b"\xff" * header.size)
    return lambda tenant, _: node.apply(tenant, body)


def host(number: int, extra: str) -> str:
    return f"---\napiVersion: muster/v1\nkind: Host\nmetadata: {{name: h{number}}}\nspec: {extra}\n"


def archive(node: Node) -> Send:
    values = "[" + "a," * 249_000 + "]"
    files = {f"{at}.yaml": host(at, values).encode() for at in range(3)}
    files |= {f"{at}.txt": b"x" * (4 * MIB) for at in range(3)} | {"large": bytes(238 * MIB)}
    body = tar(files)
    return lambda tenant, _: node.apply(tenant, body)


def yaml(node: Node) -> Send:
    body = "".join(host(at, "{a: &a [" + "a," * 497 + "], b: [" + "*a," * 497 + "]}") for at in range(9)).encode()
    return lambda tenant, _: node.apply(tenant, body)


def rest_json(node: Node) -> Send:
    body = json.dumps({"documents": [{"host": {}}] * 82_000, "request_id": "x" * 3 * MIB}).encode()
    return lambda _tenant, _: node.send("POST", "/v1/Apply/Apply", body)


def oci_manifest(node: Node) -> Send:
    body = json.dumps({"schemaVersion": 2, "annotations": {"a": VALUES, "b": "x" * 6 * MIB}}).encode()
    return lambda tenant, at: node.send("PUT", f"/v2/{tenant}/web/manifests/{at}", body, OCI)


def npm_tarball(node: Node) -> Send:
    def request(at: int) -> bytes:
        own = {"name": f"p{at}", "version": "1.0.0"}
        data = tar({"package/data": random.randbytes(MIB) * 255, "package/package.json": json.dumps(own).encode()}, 0)
        versions = {"1.0.0": {**own, "dist": {"shasum": hashlib.sha1(data).hexdigest()}}}
        text = json.dumps({"versions": versions, "_attachments": {"a.tgz": {"data": "@@"}}}).encode()
        return text.replace(b"@@", base64.b64encode(data))

    bodies = [request(at) for at in range(4)]
    return lambda tenant, at: node.send("PUT", f"/npm/{tenant}/p{at}", bodies[at])


def npm_metadata(node: Node) -> Send:
    version = {"dist": {"shasum": "0"}, "dependencies": {f"package-{at}": "^1.0.0" for at in range(58)}}
    for at in range(4):
        versions = {f"1.0.{it}": version for it in range(49_000)} | {"2.0.0": {"dist": {}, "a": VALUES[:49_000]}}
        (node.folder / f"p{at}").write_text(json.dumps({"name": f"p{at}", "versions": versions}))
    spec = {"type": "npm", "address": f"http://{node.upstream}"}
    for tenant in TENANTS:
        node.apply(tenant, json.dumps({"apiVersion": "muster/v1", "kind": "Registry", "metadata": {"name": "up"}, "spec": spec}).encode())
    # The second request copies the package again, beside the stored one.
    return lambda tenant, at: [node.send("GET", f"/npm/{tenant}/p{at}{end}") for end in (f"/-/p{at}-9.0.0.tgz", "")][1]


def chart(node: Node) -> Send:
    (node.folder / "web.tgz").write_bytes(tar({"web/data": random.randbytes(63 * MIB), "web/Chart.yaml": b"name: web\nversion: 1.0.0\n"}, 0))
    own = f"  - {{version: 1.0.0, urls: [web.tgz], description: {'x' * 600}}}\n" * 49_000
    (node.folder / "index.yaml").write_text(f"entries:\n  web:\n{own}  other:\n" + "  - {version: 1.0.0}\n" * 4_700_000)

    def send(tenant: str, at: int) -> str:
        return node.cli(tenant, "deploy", "web", "--repo", f"http://{node.upstream}/?{at}", "--selector", "a=b", "--name", f"w{at}", "-y")

    return send


def image(node: Node, name: str, files: dict[str, bytes]) -> str:
    path = node.folder / f"{name}.zip"
    application = {"schema_version": 1, "name": name, "version": "1.0.0", "driver": "exec", "num_partitions": 1}
    with zipfile.ZipFile(path, "w") as packed:
        packed.writestr("application.json", json.dumps(application))
        packed.writestr("main/package.json", json.dumps({"name": "main", "version": "1.0.0"}))
        packed.writestr("main/package.exe.x86_64", "#!/bin/sh\n")
        packed.writestr("pages/static.json", json.dumps({"name": "pages"}))
        for file, data in files.items():
            packed.writestr(f"pages/{file}", data)
    return str(path)


def zip_image(node: Node) -> Send:
    data = random.randbytes(104_000)
    paths = [image(node, f"i{at}", {f"{'f' * 250}{it}": data for it in range(9_990)}) for at in range(4)]
    return lambda tenant, at: node.cli(tenant, "image", "push", paths[at])


def junit(node: Node) -> Send:
    tests = "".join(f"<testcase name='{'n' * 118}{at}'/>" for at in range(199_000))
    text = f"<testsuite>{tests}{('<system-out>' + 'x' * 31 * MIB + '</system-out>') * 7}</testsuite>".encode()
    path, tokens = image(node, "web", {}), []
    for at in range(4):
        tenant = TENANTS[at]
        node.cli(tenant, "product", "create", f"p{at}")
        node.cli(tenant, "validator", "create", f"v{at}", "--product", f"p{at}")
        tokens.append(node.cli(tenant, "validator", "token", f"v{at}").split()[0])

    def run(tenant: str, at: int, version: int) -> str:
        node.cli(tenant, "release", "submit", f"p{at}@{version}", "--image", path)
        task = node.send("POST", f"/v1/Validations/Next?tenant={tenant}&product=p{at}", b"{}", token=tokens[at])
        query = "resource=" + task.split('"run":"')[1].split('"')[0]
        for offset in range(0, len(text), 4 * MIB):
            node.send("POST", f"/v1/Validations/Upload?{query}&name=a.xml", text[offset : offset + 4 * MIB], FILE, tokens[at])
        return node.send("POST", f"/v1/Validations/Report?{query}&phase=success&no_logs_reason=none", b"{}", token=tokens[at])

    # The second run is compared with the first.
    return lambda tenant, at: [run(tenant, at, version) for version in (1, 2)][1]


def validators(node: Node) -> Send:
    path = image(node, "web", {})
    pushed = [node.cli(tenant, "image", "push", path, "-o", "json") for tenant in TENANTS]
    digest = pushed[0].split("sha256:")[1][:64]
    web = {"name": "web", "version": "1.0.0", "driver": "exec", "numPartitions": 1, "image": f"sha256:{digest}"}
    profiles = [{"name": "p", "parameters": [{"name": it, "validator": "(.*){200}", "default": it * 16_000} for it in "PQRS"]}]

    def send(tenant: str, at: int) -> str:
        spec = {"version": "1", "applications": [web], "profiles": profiles}
        return node.apply(tenant, json.dumps({"apiVersion": "muster/v1", "kind": "Package", "metadata": {"name": f"p{at}"}, "spec": spec}).encode())

    return send


INPUTS = [idle, tar_headers, archive, yaml, rest_json, oci_manifest, npm_tarball, npm_metadata, chart, zip_image, junit, validators]


def measure(program: str, prepare: Callable[[Node], Send]) -> bool:
    """Prints the peak, the time and the first answer. Returns whether the node stayed below 512 MiB."""
    with tempfile.TemporaryDirectory() as folder:
        node = Node(program, Path(folder))
        try:
            node.prepare()
            send, began = prepare(node), time.monotonic()
            with ThreadPoolExecutor(4) as pool:
                answers = list(pool.map(lambda at: send(TENANTS[at], at), range(4)))
            said = " ".join(answers[0].split())[:300]
            print(f"{prepare.__name__:13} {node.peak():4} MiB {time.monotonic() - began:6.1f} s  {[it[:3] for it in answers]} {said}", flush=True)
            return node.peak() < 512
        finally:
            node.process.kill()
            node.process.wait()
            node.files.shutdown()


if __name__ == "__main__":
    chosen = [it for it in INPUTS if it.__name__ in sys.argv[2:]] or INPUTS
    results = [measure(sys.argv[1], it) for it in chosen]
    sys.exit(0 if all(results) else 1)
