"""The private repository `root1/fleet` in Gitea, over HTTPS and SSH, until standard input ends.

While the file `hold` is in the present folder, fetches over HTTPS get no answer, and each creates the file `held`.
"""

import asyncio
import os
import ssl
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from gitea import await_port, gitea, new_ssh_key

HTTP, HTTPS, SSH = (int(os.environ[name].rsplit(":", 1)[1]) for name in ["HTTP", "HTTPS", "SSH"])


async def copy(reader, writer):
    with suppress(OSError):
        while data := await reader.read(1 << 16):
            if b"command=fetch" in data and Path("hold").exists():
                Path("held").touch()
                continue
            writer.write(data)
            await writer.drain()
    writer.close()


async def relay(client_reader, client_writer):
    reader, writer = await asyncio.open_connection("127.0.0.1", HTTP)
    await asyncio.gather(copy(client_reader, writer), copy(reader, client_writer))


async def serve():
    names = ["-subj", "/CN=git", "-addext", "subjectAltName=IP:127.0.0.1"]
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "tls-key.pem"]
    await asyncio.to_thread(subprocess.run, ["openssl", "req", "-x509", *key, *names, "-out", "ca.pem"], check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("ca.pem", "tls-key.pem")
    await asyncio.start_server(relay, "127.0.0.1", HTTPS, ssl=context)
    print("ready", flush=True)
    await asyncio.to_thread(sys.stdin.read)


with gitea(HTTP, SSH) as server:
    server.call("POST", "user/repos", {"name": "fleet", "private": True, "default_branch": "main"})
    hook = {"url": os.environ["WEBHOOK"], "content_type": "json", "secret": os.environ["WEBHOOK_TOKEN"]}
    server.call("POST", "repos/root1/fleet/hooks", {"type": "gitea", "active": True, "events": ["push"], "config": hook})
    new_ssh_key("deploy-key")
    server.call("POST", "repos/root1/fleet/keys", {"title": "muster", "key": Path("deploy-key.pub").read_text().strip(), "read_only": True})
    Path("known-hosts").write_text(f"[127.0.0.1]:{SSH} {(server.folder / 'host-key.pub').read_text()}")
    await_port(server.process, SSH)
    asyncio.run(serve())
