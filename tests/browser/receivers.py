"""Receivers of alerts and logs for `story::observe`. Each appends what it gets to a file, one JSON object a line.

python3 receivers.py HOST:PORT FOLDER
python3 -m aiosmtpd -n -l HOST:PORT -c receivers.Mailbox FOLDER

The first takes OTLP at /v1/logs, and webhooks that are signed with $SIGNING_KEY at all other paths. It never answers
the first webhook, so that its sender cannot know whether it arrived.
"""

import email
import email.policy
import json
import os
import sys
import threading
from argparse import ArgumentParser
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from aiosmtpd.smtp import Envelope
from google.protobuf import json_format
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest
from standardwebhooks import Webhook, WebhookVerificationError

WRITING = threading.Lock()


def append(path: Path, *records: dict[str, object]) -> None:
    with WRITING, path.open("a") as file:
        file.write("".join(json.dumps(record) + "\n" for record in records))


class Mailbox:
    """A handler for aiosmtpd, which decodes each mail as a mail program does."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder

    @classmethod
    def from_cli(cls, _parser: ArgumentParser, folder: str) -> "Mailbox":
        return cls(Path(folder))

    async def handle_DATA(self, _server: object, _session: object, envelope: Envelope) -> str:
        mail = email.message_from_bytes(envelope.original_content or b"", policy=email.policy.default)
        body = mail.get_body(("plain",))
        text = body.get_content() if body else ""
        append(self.folder / "mails.jsonl", {"to": envelope.rcpt_tos, "subject": mail["Subject"], "text": text})
        return "250 OK"


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        folder, length = Path(sys.argv[2]), int(self.headers["Content-Length"])
        body = self.rfile.read(length)
        # The sender was killed, or has given up.
        if len(body) < length:
            return
        status = 200
        try:
            if self.path == "/v1/logs":
                self.take_logs(folder, body)
            else:
                self.take_webhook(folder, body)
        except (json_format.ParseError, WebhookVerificationError) as error:
            append(folder / "invalid.jsonl", {"path": self.path, "error": str(error)})
            status = 400
        with suppress(ConnectionError):
            self.send_response(status)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", "2")
            self.end_headers()
            self.wfile.write(b"{}")

    def take_logs(self, folder: Path, body: bytes) -> None:
        request = json_format.Parse(body, ExportLogsServiceRequest())
        records = (record for resource in request.resource_logs for scope in resource.scope_logs for record in scope.log_records)
        append(folder / "otlp.jsonl", *({"time_ms": record.time_unix_nano // 1_000_000, "text": record.body.string_value} for record in records))

    def take_webhook(self, folder: Path, body: bytes) -> None:
        message = Webhook(os.environ["SIGNING_KEY"]).verify(body, dict(self.headers.items()))
        is_first = not (folder / "webhooks.jsonl").exists()
        append(folder / "webhooks.jsonl", {"id": self.headers["webhook-id"], "message": message})
        if is_first:
            # This returns when the sender closes the connection.
            self.rfile.read(1)


if __name__ == "__main__":
    host, port = sys.argv[1].rsplit(":", 1)
    ThreadingHTTPServer((host, int(port)), Receiver).serve_forever()
