"""A throwaway control node on loopback, for the scripts that are run by hand."""

import json
import os
import subprocess
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path

from console import muster


@contextmanager
def control_node():
    """Yields the address of its web port and an admin's API token. The tenant is acme."""
    with tempfile.TemporaryDirectory() as folder:
        flags = ["--client-addr", "127.0.0.1:0", "--peer-addr", "127.0.0.1:0", "--set", "web.tls=false"]
        with subprocess.Popen([os.environ["MUSTER"], "serve", "--bootstrap", "--data", folder, *flags], stderr=subprocess.DEVNULL) as node:
            try:
                addresses = Path(folder, "addr.json")
                while not addresses.exists():
                    assert node.poll() is None, "the node did not start"
                    time.sleep(0.1)
                os.environ["MUSTER_IDENTITY"] = f"{folder}/admin"
                muster("tenant", "create", "acme")
                yield f"http://{json.loads(addresses.read_text())['web']}", muster("token", "create", "--kind", "api", "--name", "admin")
            finally:
                node.terminate()
