"""The console behind real proxies, and its terminal. `tests/it/story/remote.rs` runs it, and prints its lines as steps.

It needs the running job `shop/north/ticker-exec/0` of the tenant `acme`.
WEB is the node's plain web port, and PROXIES has three free addresses.
"""

import hashlib
import os
import re
import socket
import subprocess
import tempfile
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path

from console import Tab, chromium, expect, muster

JOB = "shop/north/ticker-exec/0"
MANUAL = (Path(__file__).parents[2] / "docs/proxies.md").read_text()


def done(step):
    print(step, flush=True)


def until(what, condition, pause=time.sleep):
    end = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < end, f"not within 60 s: {what}"
        pause(0.1)


def in_job(script):
    return muster("-t", "acme", "exec", JOB, "--", "sh", "-c", script, text="")


def from_manual(language):
    return re.search(f"```{language}\n(.*?)```", MANUAL, re.DOTALL)[1].replace("127.0.0.1:7402", os.environ["WEB"])


def listens(address):
    host, port = address.split(":")
    with socket.socket() as probe:
        return probe.connect_ex((host, int(port))) == 0


@contextmanager
def proxies():
    """Yields the addresses of nginx with the manual's lines, of nginx with only `proxy_pass`, and of Traefik. All end TLS."""
    complete, plain, traefik = addresses = os.environ["PROXIES"].split()
    with tempfile.TemporaryDirectory() as folder, ExitStack() as running:
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "muster.key"]
        subprocess.run(["openssl", "req", "-x509", *key, "-out", "muster.crt", "-subj", "/CN=proxy"], cwd=folder, capture_output=True, check=True)
        server = from_manual("nginx").replace("/etc/nginx", folder)
        default = re.sub(r"(proxy_pass .*?;).*?}", r"\1 }", server, flags=re.DOTALL)
        paths = "".join(f"{name}_temp_path {folder}/{name};" for name in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
        servers = server.replace("listen 443", f"listen {complete}") + default.replace("listen 443", f"listen {plain}")
        process = f"daemon off; master_process off; user root; pid {folder}/pid;"
        Path(folder, "nginx.conf").write_text(f"{process} events {{}} http {{ access_log off; {paths} {servers} }}")
        Path(folder, "routes.yaml").write_text(from_manual("yaml").replace("muster.example.com", "127.0.0.1"))
        for words in [
            ["nginx", "-e", "stderr", "-c", f"{folder}/nginx.conf"],
            ["traefik", f"--entryPoints.web.address={traefik}", f"--providers.file.filename={folder}/routes.yaml", "--global.checkNewVersion=false"],
        ]:
            running.callback(running.enter_context(subprocess.Popen(words, cwd=folder, stdout=subprocess.DEVNULL)).kill)
        until("the proxies listen", lambda: all(listens(address) for address in addresses))
        yield [f"https://{address}/ui/" for address in addresses]


class TerminalTab(Tab):
    """The screen is a canvas, so the output is read from the socket."""

    def __init__(self, browser, url, token):
        super().__init__(browser, url)
        self.output, self.token = b"", token
        self.page.on("websocket", lambda opened: opened.on("framereceived", self.received))
        # Traefik accepts connections before it has read its routes.
        until("the console loads", lambda: self.page.title() == "muster" or not self.page.reload())
        self.page.locator("input[type=password]").fill(token)
        self.page.keyboard.press("Enter")
        self.sees("Live at revision")

    def received(self, frame):
        if isinstance(frame, bytes):
            self.output = (self.output + frame)[-100_000:]

    def prints(self, text):
        until(f"the terminal prints {text}", lambda: text.encode() in self.output, lambda seconds: self.page.wait_for_timeout(seconds * 1000))
        self.output = b""

    def enter(self, line):
        self.page.keyboard.insert_text(line)
        self.page.keyboard.press("Enter")

    def paste(self, text):
        self.context.grant_permissions(["clipboard-read", "clipboard-write"])
        self.page.evaluate("text => navigator.clipboard.writeText(text)", text)
        self.page.keyboard.press("Control+v")

    def connect(self):
        self.press("Connect")
        expect(self.page.locator("main [role=status]")).to_have_text("Connected")
        self.enter("echo $((6 * 7))-ready")
        self.prints("42-ready")


HAS_TEXT = """() => document.querySelector("canvas.xterm-text-layer").getContext("2d").getImageData(0, 0, 100, 60)
    .data.some((value, index) => index % 4 === 0 && value > 128)"""


def edit(tab):
    tab.open(f"acme/jobs/{JOB}")
    tab.press("Terminal")
    tab.sees("The command is recorded")
    tab.connect()
    tab.enter('busybox vi "$MUSTER_DATA_DIR/note"')
    tab.prints("1/1 100%")
    tab.page.keyboard.type("iprice/kg: 3")
    # A change draws the page again.
    muster("-t", "acme", "host", "label", "till-1", "rack=1")
    tab.page.keyboard.press("Enter")
    tab.paste("second\r\nthird")
    tab.prints("third")
    tab.check("terminal")
    # A picture of the whole page hides the terminal for less than a frame. It has to draw again afterwards.
    for width in (400, 400, 1440):
        tab.page.set_viewport_size({"width": width, "height": 900})
        tab.page.screenshot(full_page=True)
    tab.page.wait_for_function(HAS_TEXT)
    tab.page.keyboard.press("Escape")
    tab.prints("- ")
    tab.page.keyboard.type(":wq\n")
    tab.prints("\x1b[?1049l")
    assert in_job('cat "$MUSTER_DATA_DIR/note"') == "price/kg: 3\nsecond\nthird"
    events = muster("-t", "acme", "get", "events", "--by", "ann")
    assert re.search(r"command run on \S+: sh\b", events) and "ann" in events, events
    assert "exec bash" not in events
    done("vi edits a file behind nginx, and the event names the author")


def sign_in_again(tab):
    other = tab.context.new_page()
    with tab.page.expect_request("**/Fleet/Watch"):
        other.goto(f"{tab.base}#code={tab.token}")
        expect(other.get_by_role("navigation", name="Main")).to_be_visible()
        other.close()
    tab.page.locator(".terminal-screen").click()
    tab.enter("echo $((6 * 7))-still")
    tab.prints("42-still")
    done("the terminal outlasts a new sign-in in another tab")


def flood(tab):
    tab.enter("yes")
    tab.prints("y\r\n" * 10_000)
    tab.page.keyboard.press("Control+c")
    text = "größe 日本 🙂 line\n" * 20_000
    tab.enter("echo $((6 * 7))-reading; sha256sum")
    tab.prints("42-reading")
    tab.paste(text)
    tab.prints("line")
    tab.page.keyboard.press("Control+d")
    tab.prints(hashlib.sha256(text.encode()).hexdigest())
    tab.page.once("dialog", lambda dialog: dialog.dismiss())
    tab.page.get_by_role("navigation", name="Main").get_by_role("link", name="Hosts").click()
    expect(tab.page).to_have_url(re.compile("/terminal/"))
    tab.page.locator(".terminal-screen").click()
    tab.enter("exit 3")
    tab.sees("Exit code 3")
    done("Ctrl-C ends a flood, a large paste arrives whole, and a click on the menu asks first")


def end(tab):
    tab.fill("Command", "missing-program")
    tab.press("Connect again")
    tab.sees("The program was not found")
    tab.fill("Command", "")
    tab.connect()
    muster("role", "bind", "ann", "viewer", "--tenant", "acme")
    expect(tab.page.locator("main [role=status]")).to_have_text("Disconnected")
    tab.page.reload()
    tab.sees("Your role does not allow a terminal")
    tab.open(f"acme/jobs/{JOB}")
    expect(tab.page.get_by_role("button", name="Terminal")).to_be_disabled()
    done("an idle terminal closes with the role, and a viewer has none")


def behind_default_nginx(tab):
    muster("-t", "acme", "cluster", "create", "south")
    expect(tab.page.get_by_role("navigation", name="Main").get_by_role("link", name="Clusters")).to_contain_text("2")
    tab.open(f"acme/terminal/{JOB}")
    tab.press("Connect")
    for line in tab.page.locator(".terminal-end pre").inner_text().splitlines():
        assert line in MANUAL, line
    tab.sees("proxy_set_header Upgrade")
    tab.check("terminal-refused")
    tab.errors = [error for error in tab.errors if not error.startswith("WebSocket connection")]
    upload = "import('./api.js').then((api) => api.call('Apply/ApplyManifests', {data: new Blob([' '.repeat(2e6)])}).catch(api.details))"
    assert "client_max_body_size" in tab.page.evaluate(upload)["remedy"]
    tab.page.route("**/ControlPlane/Backup", lambda route: route.fulfill(body="half", headers={"Muster-End-Mark": "4711"}))
    download = "import('./api.js').then((api) => api.download('ControlPlane/Backup', {}).catch(api.details))"
    assert tab.page.evaluate(download)["message"] == "the download broke off"
    assert all(cookie["secure"] for cookie in tab.context.cookies())
    done("behind a default nginx the page is live, and names the lines for terminals and uploads")


def behind_traefik(tab):
    muster("-t", "acme", "cluster", "create", "west")
    expect(tab.page.get_by_role("navigation", name="Main").get_by_role("link", name="Clusters")).to_contain_text("3")
    tab.open(f"acme/terminal/{JOB}")
    tab.connect()
    tab.enter('echo $((6 * 7))-waiting; exec flock "$MUSTER_DATA_DIR/lock" sleep 600')
    tab.prints("42-waiting")
    is_held = 'flock -n "$MUSTER_DATA_DIR/lock" true || echo held'
    until("the command has the lock", lambda: in_job(is_held))
    tab.page.close()
    until("the command is killed", lambda: not in_job(is_held))
    done("behind a default Traefik the page is live, and a closed tab kills its command")


def main():
    muster("role", "bind", "ann", "operator", "exec", "--tenant", "acme")
    token = muster("token", "create", "--kind", "api", "--name", "ann")
    with proxies() as (complete, plain, traefik), chromium() as browser:
        for url, steps in [(plain, [behind_default_nginx]), (traefik, [behind_traefik]), (complete, [edit, sign_in_again, flood, end])]:
            tab = TerminalTab(browser, url, token)
            for step in steps:
                step(tab)
            assert not tab.errors, tab.errors
            tab.context.close()


if __name__ == "__main__":
    main()
