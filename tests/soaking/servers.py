"""The servers that the control plane calls: a receiver of alerts and a Git server."""

import json
import os
import ssl
import subprocess
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

from .machine import shell

ADDRESS = "10.9.0.99"


class Handler(BaseHTTPRequestHandler):
    def body(self) -> bytes:
        return self.rfile.read(int(self.headers.get("Content-Length", 0)))

    def log_message(self, format: str, *args: object) -> None:
        pass


class Server(ThreadingHTTPServer):
    def handle_error(self, request: object, client_address: object) -> None:
        """Faults break connections at any time."""

    def start(self) -> None:
        Thread(target=self.serve_forever, daemon=True).start()


class Receiver:
    """Keeps the incidents that have fired and are not resolved."""

    URL = f"http://{ADDRESS}:9000/"

    def __init__(self) -> None:
        self.firing: dict[str, str] = {}
        self.closed_by_hand: set[str] = set()
        self._all: set[str] = set()
        firing, announced, seen = self.firing, self._all, set()

        class Webhook(Handler):
            def do_POST(self) -> None:
                message = json.loads(self.body())
                with open("alerts.log", "a") as log:
                    print(self.log_date_time_string(), message["status"], message["commonLabels"], message["commonAnnotations"], file=log)
                if self.headers["webhook-id"] not in seen:
                    seen.add(self.headers["webhook-id"])
                    if message["status"] == "firing":
                        firing[message["groupKey"]] = message["commonLabels"]["key"]
                        announced.add(message["commonLabels"]["key"])
                    else:
                        firing.pop(message["groupKey"], None)
                self.send_response(204)
                self.end_headers()

        Server((ADDRESS, 9000), Webhook).start()

    def alerts(self) -> set[str]:
        return set(self.firing.copy().values())

    def close_all(self) -> None:
        """A restored control plane resolves no incident that it lacks, and does not repeat those that it has."""
        self.closed_by_hand = set(self._all)
        self.firing.clear()


class GitBackend(Handler):
    def do_GET(self) -> None:
        path, _, query = self.path.partition("?")
        variables = {
            "GIT_PROJECT_ROOT": os.getcwd(),
            "GIT_HTTP_EXPORT_ALL": "1",
            "GIT_PROTOCOL": self.headers.get("Git-Protocol", ""),
            "HTTP_CONTENT_ENCODING": self.headers.get("Content-Encoding", ""),
            "CONTENT_TYPE": self.headers.get("Content-Type", ""),
            "REQUEST_METHOD": self.command,
            "PATH_INFO": path,
            "QUERY_STRING": query,
        }
        answer = subprocess.run(["git", "http-backend"], input=self.body(), env=os.environ | variables, capture_output=True, check=False)
        self.send_response(200)
        head, _, content = answer.stdout.partition(b"\r\n\r\n")
        for line in head.decode().splitlines():
            self.send_header(*line.split(": ", 1))
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    do_POST = do_GET


class Repository:
    """A Git repository that is served over HTTPS."""

    URL = f"https://{ADDRESS}:9001/git/.git"

    def __init__(self) -> None:
        self.folder = Path("git")
        shell("git init --quiet --initial-branch main git")
        key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout git.key"
        shell(f"openssl req -x509 {key} -subj /CN=git -addext subjectAltName=IP:{ADDRESS} -out git.pem")
        self.certificate = Path("git.pem").read_text()
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain("git.pem", "git.key")
        server = Server((ADDRESS, 9001), GitBackend)
        # The handshake belongs into the thread of its request, because a frozen node would block all others.
        server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        server.start()

    def commit(self) -> str:
        return shell("cd git; git add --all && git -c user.name=ann -c user.email=ann@example.com commit --quiet -m Update && git rev-parse HEAD")
