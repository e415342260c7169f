"""Compose projects in the console, chosen and pasted, and on a terminal. It needs the cluster `south` of the tenant `acme`, without hosts."""

import hashlib
import json
import os
import pty
import shutil
import subprocess
import tempfile
from pathlib import Path

from console import Tab, answer, expect, muster

PROJECT = """services:
  web:
    image: page:${TAG:?}
    environment: [ADMIN_PASSWORD, "URL=${BACKEND:-}/shop"]
    volumes: ["./site:/site:ro", "./data:/data"]
    labels: {team: web}
"""
PASTED = """name: kiosk
services:
  db:
    image: page:1
    environment: {DB_PASSWORD: "${DB_PASSWORD:-changeme}"}
  till:
    image: page:1
    env_file: till.env
"""


def digest_of(content):
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def push_image(tab):
    """Pushes `page:1`, which has no files."""
    token = answer("token", "create", "--kind", "api", "--name", "admin")
    registry, login = f"{'/'.join(tab.base.split('/')[:3])}/v2/acme/page", {"Authorization": f"Bearer {token['token']}"}
    parts, layer = [], bytes(1024)
    config = {"os": "linux", "architecture": "amd64", "rootfs": {"type": "layers", "diff_ids": [digest_of(layer)]}}
    for kind, content in [("config.v1+json", json.dumps(config).encode()), ("layer.v1.tar", layer)]:
        digest = digest_of(content)
        assert tab.context.request.post(f"{registry}/blobs/uploads/?digest={digest}", data=content, headers=login).ok
        parts.append({"mediaType": f"application/vnd.oci.image.{kind}", "digest": digest, "size": len(content)})
    kind = "application/vnd.oci.image.manifest.v1+json"
    manifest = json.dumps({"schemaVersion": 2, "mediaType": kind, "config": parts[0], "layers": parts[1:]})
    assert tab.context.request.put(f"{registry}/manifests/1", data=manifest, headers={**login, "Content-Type": kind}).ok


def paste_project(tab):
    tab.open("acme/deploy")
    tab.press("Deploy a Compose file")
    tab.fill("compose.yaml", PASTED.replace("image:", "imagge:", 1))
    tab.press("Go to compose.yaml, line 4")
    editor = tab.page.get_by_label("compose.yaml", exact=True)
    expect(editor).to_be_focused()
    assert editor.evaluate("it => it.value.slice(it.selectionStart, it.selectionEnd)") == "    imagge: page:1"
    tab.check("compose-error")
    tab.fill("compose.yaml", PASTED)
    tab.page.get_by_label("Files or an archive").set_input_files({"name": "mounted.yml", "mimeType": "text/yaml", "buffer": b"a: 1"})
    tab.sees("Chosen: 1 file")
    expect(editor).to_have_value(PASTED)
    tab.press(".env", exact=True)
    tab.fill(".env", "DB_PASSWORD=hunter5")
    tab.fill("Another file", "till.env")
    tab.page.keyboard.press("Enter")
    tab.fill("till.env", "PRINTER=front")
    tab.press("By name")
    tab.fill("Cluster names", "south")
    tab.sees("till.env env_file")

    tab.open("acme/deployments")
    tab.page.get_by_role("button", name="Continue: Deploy a Compose file").click()
    expect(tab.page.get_by_label("till.env", exact=True)).to_have_value("PRINTER=front")
    stored = tab.page.evaluate("JSON.stringify([{...localStorage}, {...sessionStorage}, history.state, location.href])")
    assert "hunter5" not in stored + json.dumps(tab.context.storage_state())
    tab.page.locator(".plan footer button").click()
    expect(tab.page.locator("main h1")).to_contain_text("kiosk")

    # A chosen file is corrected in place. It comes without its .env, and has lost a service.
    tab.open("acme/compose?name=kiosk")
    broken = {"name": "compose.yaml", "mimeType": "text/yaml", "buffer": PASTED.encode()}
    tab.page.get_by_label("Files or an archive").set_input_files(broken)
    tab.sees("till.env does not exist")
    expect(editor).to_have_value(PASTED)
    tab.fill("compose.yaml", PASTED.split("  till:")[0])
    tab.sees("service till")
    tab.sees("the value of $DB_PASSWORD (compose.yaml:5), because .env, till.env are not read")
    expect(tab.page.locator(".plan footer button")).to_be_disabled()
    tab.check("compose-losses")
    tab.fill("Type kiosk to confirm", "kiosk")
    tab.page.locator(".plan footer button").click()
    expect(tab.page.locator("main h1")).to_contain_text("kiosk")
    assert answer("-t", "acme", "get", "deployment", "kiosk")["meta"]["generation"] in (2, "2")
    muster("-t", "acme", "delete", "deployment", "kiosk", "--yes")
    print("a Compose project is pasted and corrected, and its plan names what it reads and removes", flush=True)


def answer_prompt(words, reply, meanwhile=lambda: None):
    """Runs a command on a terminal. Returns the text up to its question, and its exit code."""
    screen, terminal = pty.openpty()
    with subprocess.Popen([os.environ["MUSTER"], *words], stdin=terminal, stdout=terminal, stderr=terminal) as command:
        os.close(terminal)
        shown = b""
        while not shown.endswith(b"[y/N] "):
            shown += os.read(screen, 4096)
        meanwhile()
        os.write(screen, reply)
    os.close(screen)
    return shown.decode(), command.returncode


def ask_on_terminal(folder):
    def deploy(*services):
        (folder / "compose.yaml").write_text(json.dumps({"services": {name: {"image": "page:1"} for name in services}}))
        return ["-t", "acme", "deploy", str(folder / "compose.yaml"), "--name", "stall", "--cluster", "south"]

    def version():
        return answer("-t", "acme", "get", "deployment", "stall")["spec"]["version"]

    manifests = muster("convert", *deploy("db", "till")[3:])
    muster("-t", "acme", "apply", "-f", "-", text=manifests)
    first = version()
    shown, code = answer_prompt(deploy("db"), b"n\n")
    assert "files: compose.yaml" in shown and "  service till" in shown and (code, version()) == (1, first), shown
    _, code = answer_prompt(deploy("db"), b"y\n", lambda: muster(*deploy("db", "till", "scale"), text=""))
    assert code != 0 and answer(*deploy("db"), "--dry-run")["reports"][0]["losses"][0]["names"] == ["scale", "till"]
    assert answer_prompt(deploy("db", "till"), b"y\n")[1] == 0
    script = subprocess.run([os.environ["MUSTER"], *deploy("db")], input="", capture_output=True, text=True, check=False)
    assert script.returncode == 1 and "--allow-removal service" in script.stderr, script
    script = subprocess.run([os.environ["MUSTER"], *deploy("db"), "--allow-removal", "service"], input="", capture_output=True, text=True, check=True)
    assert "removed from deployment/stall:\n  service till\n" in script.stderr, script
    muster("-t", "acme", "delete", "deployment", "stall", "--yes")


def edit_project(tab):
    """Edits `blog`, which has a password in .env, a variable from the form, a secret for each site and a shipped folder."""

    def web():
        version = answer("-t", "acme", "get", "deployment", "blog")["spec"]["version"]
        return answer("-t", "acme", "get", "package", f"blog@{version}")["applications"][-1]

    def apply(text, line):
        tab.press("Edit")
        expect(tab.page.get_by_label("compose.yaml", exact=True)).to_have_value(muster("-t", "acme", "rollout", "files", "blog") + "\n")
        tab.fill("compose.yaml", text)
        expect(tab.page.locator(".plan .diff.file ins").first).to_have_text(line)
        tab.check("compose-edit")
        assert "hunter3" not in tab.page.content()
        shown = tab.page.locator(".plan").inner_text()
        tab.page.locator(".plan footer button").click()
        expect(tab.page.locator("main h1")).to_have_text("blog")
        return shown

    before, commented = web(), f"# our blog\n{PROJECT}"
    assert "No job restarts" in apply(commented, "+# our blog")
    shown = apply(
        commented.replace("services:", "services:\n  cache: {image: 'page:1', ports: ['6379:6379']}"), "+  cache: {image: 'page:1', ports: ['6379:6379']}"
    )
    assert "cache.image" in shown and "web." not in shown.split("compose.yaml")[-1] and "applications[" not in shown, shown
    assert web() == before, "its variables, secrets and shipped files have stayed"
    expect(tab.page.locator(".service").filter(has_text="cache")).to_contain_text("port 6379:6379")
    expect(tab.page.locator(".service").filter(has_text="web")).to_contain_text("files /site")
    tab.sees("cache added")
    tab.check("stack")
    tab.press("File changes of generation 2")
    expect(tab.page.locator("dialog[open] ins")).to_contain_text("cache:")
    tab.page.keyboard.press("Escape")

    tab.press("Values of one site")
    tab.sees("Values of blog at one site")
    tab.fill("BACKEND", "http://south")
    tab.sees("secret set blog-south")
    tab.check("site-values")
    tab.confirm("Change")
    assert "url" in muster("-t", "acme", "get", "secret", "blog-south")
    view_project(tab)


def view_project(admin):
    muster("role", "bind", "vic", "viewer", "--tenant", "acme")
    tab = Tab(admin.context.browser, f"{admin.base}#/acme/deployments/blog")
    tab.fill("Or paste an API token", answer("token", "create", "--kind", "api", "--name", "vic")["token"])
    tab.press("Sign in")
    tab.sees("cache added")
    for name in ["Edit", "File changes of generation 2", "Values of one site…"]:
        expect(tab.page.get_by_role("button", name=name, exact=True)).to_be_disabled()
    tab.page.goto(f"{tab.base}#/acme/compose/blog")
    tab.sees("Your role does not include this page")
    assert "our blog" not in tab.page.content() and not tab.errors, tab.errors
    tab.context.close()
    muster("role", "unbind", "vic", "--tenant", "acme")


def draw_large_project(tab):
    needs = {"proxy": ["web", "api"], "web": ["api"], "api": ["db", "cache", "broker"], "backup": ["db"]}
    needs |= {f"worker-{number}": ["db", "broker"] for number in range(8)} | {
        name: [] for name in ["db", "cache", "broker", "clock", "logs", "printer", "scanner", "updater"]
    }
    services = {name: {"image": "page:1", "depends_on": others} for name, others in needs.items()}
    services["proxy"]["ports"], services["db"]["volumes"] = ["443:443", "80:80"], ["data:/var/lib/data"]
    # The cluster has no host, so no machine gets this address.
    services["proxy"]["x-muster"] = {"address": "192.0.2.50"}
    muster("-t", "acme", "deploy", "-f", "-", "--name", "mall", "--cluster", "south", text=json.dumps({"services": services, "volumes": {"data": {}}}))
    tab.open("acme/deployments/mall")
    boxes = {box.locator("b").inner_text(): box.bounding_box() for box in tab.page.locator(".service").all()}
    assert len(boxes) == 20 and all(boxes[name]["y"] < boxes[other]["y"] for name, others in needs.items() for other in others), boxes
    tab.check("large-stack")
    tab.open("acme/clusters/south?tab=network")
    expect(tab.page.get_by_role("row").filter(has_text="192.0.2.50")).to_contain_text("mall/proxy")
    assert "192.0.2.50" in muster("-t", "acme", "describe", "cluster", "south")
    muster("-t", "acme", "delete", "deployment", "mall", "--yes")


def upload_project(tab):
    push_image(tab)
    paste_project(tab)
    draw_large_project(tab)
    sent = []
    tab.page.on("request", lambda request: request.url.endswith("/Deploy") and sent.append(request.post_data))
    with tempfile.TemporaryDirectory() as root:
        folder = Path(root, "blog")
        files = {"compose.yaml": PROJECT, ".env": "ADMIN_PASSWORD=hunter3", "site/index.html": "hello", "data/PG_VERSION": "local-rows"}
        for path, text in files.items():
            (folder / path).parent.mkdir(parents=True, exist_ok=True)
            (folder / path).write_text(text)
        tab.open("acme/deploy")
        tab.press("Deploy a Compose file")
        tab.page.get_by_label("Or a folder").set_input_files(folder)
        tab.sees("compose.yaml, line 3")
        tab.press("Add variable")
        tab.fill("Variable", "TAG")
        tab.fill("Value", "1")
        tab.press("By name")
        tab.fill("Cluster names", "south")
        tab.sees("PG_VERSION")
        tab.fill("Paths that are volumes", "./data")
        tab.sees("./site is shipped with the package")
        tab.sees("web.ADMIN_PASSWORD")
        tab.press("Add value from a secret")
        tab.fill("Secret variable", "BACKEND")
        tab.fill("Secret", "blog-${cluster.name}")
        tab.fill("Key", "url")
        tab.sees("muster secret set blog-south url")
        tab.check("compose")
        assert "hunter3" not in tab.page.content()
        tab.page.locator(".plan footer button").click()
        expect(tab.page.locator("main h1")).to_contain_text("blog")
        assert not any("local-rows" in body for body in sent)

        edit_project(tab)
        tab.press("Edit")
        (folder / ".env").write_text("ADMIN_PASSWORD=hunter4\nTAG=1")
        tab.page.get_by_label("Files or an archive").set_input_files(shutil.make_archive(f"{root}/any", "zip", root, "blog"))
        tab.sees("./data is the volume")
        tab.sees("Read for blog")
        tab.sees("BACKEND comes from the secret blog-${cluster.name}/url")
        tab.press("Remove: BACKEND")
        tab.sees("the label or secret of BACKEND")
        tab.press("Make it a volume: site")
        tab.sees("./site is now the volume")
        ask_on_terminal(Path(root))
    muster("-t", "acme", "delete", "deployment", "blog", "--yes")
    print("a Compose project is deployed from its folder, without its local data, and planned again from an archive", flush=True)
