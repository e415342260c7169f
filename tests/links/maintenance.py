"""An upgrade, a forward and an import at a site with 128 kbit/s, a round trip of 1.5 s and a queue of 2 s."""

import io
import json
import os
import tarfile
from pathlib import Path

from link import Link
from world import MUSTER, add_site, background, begin, done, finish, image, is_in_contact, join, muster, shell, start_node, start_singleton, until, world

PROGRAM_BYTES = 1_500_000
ROWS = os.urandom(300_000)


def settle():
    link.break_every(None)
    until("a command runs", 180, lambda: is_in_contact("ship") and begin("exec", "pay/ship/pay/0", "--", "true").wait() == 0)


def upgrade():
    muster("image", "push", image("9.0.0", PROGRAM_BYTES, "muster", f'#!/bin/sh\nexec {MUSTER} "$@"\n'))
    before = link.bytes_to_site
    link.break_every(60)
    answer = muster("host", "upgrade", "ship", "--to", "9.0.0", "--now", "--soak=1s", "--wait=9m", "-o", "json")
    assert json.loads(answer)["operation"]["counts"] == {"SUCCEEDED": 1}, answer
    received = link.bytes_to_site - before
    assert link.breaks > 0 and received < PROGRAM_BYTES * 1.5, f"{received} bytes and {link.breaks} breaks"
    assert is_running(), "the `stop` job has ended"
    done(f"an upgrade of {PROGRAM_BYTES} bytes took {received} bytes and {link.breaks} breaks")


def forward():
    def begin_forward():
        settle()
        process = begin("port-forward", "--host", "ship", "--stdio", "127.0.0.1:9000")
        until("the forward has begun", 120, process.output)
        return process

    Path("rows").write_bytes(ROWS)
    background("camera", ["socat", "-U", "TCP-LISTEN:9000,bind=127.0.0.1,fork,reuseaddr", "OPEN:rows"], "ship")
    process = begin_forward()
    link.stall(30)
    assert finish(process) == ROWS
    process = begin_forward()
    link.break_now()
    assert process.wait(300) == 1 and "connection" in process.errors(), process.errors()
    done("a forward survives a stall of 30 s, and fails after a reset")


def import_volume():
    def begin_import():
        settle()
        before = link.bytes_to_site
        process = begin("volume", "import", "till/ship", "rows.tar", "--replace")
        until("the import has begun", 120, lambda: link.bytes_to_site - before > 50_000 or process.poll() is not None)
        return process

    def rows():
        settle()
        with tarfile.open(fileobj=io.BytesIO(finish(begin("volume", "export", "till/ship")))) as archive:
            return archive.extractfile(next(member for member in archive if member.name.endswith("rows"))).read()

    muster("deploy", image("1.0.0"), "--cluster", "ship", "--wait=5m")
    muster("stop", "till", "--wait=5m")
    earlier = rows()
    shell("tar -cf rows.tar rows")
    process = begin_import()
    link.break_now()
    assert process.wait(300) == 1 and "connection" in process.errors(), process.errors()
    assert rows() == earlier, "a part of the import has replaced the data"
    process = begin_import()
    link.stall(30)
    finish(process)
    assert rows() == ROWS
    done("an import changes nothing after a reset, and survives a stall of 30 s")


with world():
    start_node(1, "10.0.0.1")
    link = Link(["to-ship", "modem"], kbit_per_s=128, round_trip_s=1.5, queue_s=2)
    add_site("ship", "modem", 1)
    shell("ip -n ship route add default via 192.168.1.1")
    Path("ship.toml").write_text('[host]\nallow_upgrade = true\n[forward]\nallow = ["127.0.0.1:9000"]\n')
    join("ship", "10.0.0.1:7400", "--config", os.path.abspath("ship.toml"), site="ship")
    is_running = start_singleton("ship", "--stop-after", "3m")
    upgrade()
    forward()
    import_volume()
