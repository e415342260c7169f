"""A throwaway Gitea on loopback, as an identity provider or a Git server."""

import base64
import json
import os
import pwd
import shutil
import socket
import subprocess
import tempfile
import time
import urllib.request
from contextlib import contextmanager
from pathlib import Path

PASSWORD = "test-pass-1"
SETTINGS = """[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = {port}
ROOT_URL = http://localhost:{port}/
OFFLINE_MODE = true
{ssh}
[webhook]
ALLOWED_HOST_LIST = loopback
SKIP_TLS_VERIFY = true
[database]
DB_TYPE = sqlite3
SQLITE_JOURNAL_MODE = MEMORY
[security]
INSTALL_LOCK = true
[cron.update_checker]
ENABLED = false
[log]
LEVEL = Warn
"""
SSH = """START_SSH_SERVER = true
SSH_LISTEN_HOST = 127.0.0.1
SSH_PORT = {port}
BUILTIN_SSH_SERVER_USER = git
SSH_SERVER_HOST_KEYS = {folder}/host-key"""


def await_port(process, port):
    deadline = time.monotonic() + 60
    while True:
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                return
        assert process.poll() is None and time.monotonic() < deadline, f"{process.args[0]} did not start"
        time.sleep(0.1)


def new_ssh_key(path):
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "", "-f", path], check=True)


class Gitea:
    def __init__(self, process, port, folder):
        self.folder = Path(folder)
        # Another site than the console's 127.0.0.1, so that the browser treats cookies as it does in production.
        self.process, self.issuer = process, f"http://localhost:{port}"

    def call(self, method, path, body=None):
        login = base64.b64encode(f"root1:{PASSWORD}".encode()).decode()
        headers = {"Authorization": f"Basic {login}", "Content-Type": "application/json"}
        request = urllib.request.Request(f"{self.issuer}/api/v1/{path}", json.dumps(body).encode(), headers, method=method)
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60) as response:
            return json.loads(response.read() or "null")

    def add_user(self, name):
        self.call("POST", "admin/users", {"username": name, "email": f"{name}@example.com", "password": PASSWORD, "must_change_password": False})

    def add_team(self, organization, name, member):
        """The member gets the group `ORGANIZATION:NAME`."""
        self.call("POST", "orgs", {"username": organization})
        team = self.call("POST", f"orgs/{organization}/teams", {"name": name, "permission": "read", "units": ["repo.code"]})
        self.call("PUT", f"teams/{team['id']}/members/{member}")

    def add_client(self, redirect_url):
        client = self.call("POST", "user/applications/oauth2", {"name": "muster", "redirect_uris": [redirect_url], "confidential_client": True})
        return client["client_id"], client["client_secret"]

    def stop(self):
        self.process.kill()
        self.process.wait()


def sign_in_at_gitea(page, name):
    """Fills in the pages of a user's first visit."""
    page.locator("#user_name").fill(name)
    page.locator("#password").fill(PASSWORD)
    page.get_by_role("button", name="Sign In", exact=True).click()
    page.locator("#authorize-app").click()


@contextmanager
def gitea(port, ssh_port=None):
    with tempfile.TemporaryDirectory() as folder:
        ssh = SSH.format(port=ssh_port, folder=folder) if ssh_port else "DISABLE_SSH = true"
        Path(folder, "app.ini").write_text(SETTINGS.format(port=port, ssh=ssh))
        if ssh_port:
            new_ssh_key(f"{folder}/host-key")
        # Gitea would generate a key of 4096 bits, which takes seconds.
        Path(folder, "data/jwt").mkdir(parents=True)
        subprocess.run(["openssl", "genpkey", "-quiet", "-algorithm", "RSA", "-out", f"{folder}/data/jwt/private.pem"], check=True)
        program, user = shutil.which("gitea"), pwd.getpwuid(os.getuid())
        options = {"cwd": folder, "stdin": subprocess.DEVNULL, "stdout": 2}
        if user.pw_uid == 0:
            # Gitea does not run as root, and another user may not be able to reach root's copy.
            program, user = shutil.copy(program, folder), pwd.getpwnam("nobody")
            for path in [Path(folder), *Path(folder).rglob("*")]:
                os.chown(path, user.pw_uid, user.pw_gid)
            options |= {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": []}
        options["env"] = {"HOME": folder, "USER": user.pw_name, "PATH": os.environ["PATH"]}
        command = [program, "--work-path", folder, "--config", f"{folder}/app.ini"]
        admin = ["--admin", "--username", "root1", "--password", PASSWORD, "--email", "root1@example.com", "--must-change-password=false"]
        subprocess.run([*command, "migrate"], check=True, **options)
        subprocess.run([*command, "admin", "user", "create", *admin], check=True, **options)
        server = Gitea(subprocess.Popen([*command, "web"], **options), port, folder)
        try:
            await_port(server.process, port)
            yield server
        finally:
            server.stop()
