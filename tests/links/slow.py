"""A site with 128 kbit/s, a round trip of 1.5 s, a queue of 2 s and a break every minute. All settings are the defaults."""

import hashlib
import tarfile
from pathlib import Path

from link import Link
from world import LOG_LINES, add_site, begin, done, finish, image, is_in_contact, join, muster, shell, start_node, until, world

JOB = "till/ship/till/0"
LOG = "".join(f"{line:079}\n" for line in range(1, LOG_LINES + 1)).encode()
UPDATE_BYTES = 1_500_000


def settle():
    """Waits for a session that works, with no break to come."""
    link.break_every(None)
    until("a command runs", 180, lambda: is_in_contact("ship") and begin("exec", JOB, "--", "true").wait() == 0)


def update():
    before, breaks = link.bytes_to_site, link.breaks
    deploy = begin("deploy", image("2.0.0", UPDATE_BYTES), "--name", "till", "--cluster", "ship", "--wait=9m")
    until("the download has begun", 180, lambda: link.bytes_to_site - before > 100_000)
    link.break_every(None)
    assert muster("exec", JOB, "--", "echo", "here") == "here\n"
    done("a command runs during a download")
    link.break_now()
    link.break_every(60)
    finish(deploy)
    received = link.bytes_to_site - before
    assert received < UPDATE_BYTES * 1.5, f"the site has received {received} bytes"
    done(f"an update of {UPDATE_BYTES} bytes took {received} bytes and {link.breaks - breaks} breaks")


def logs():
    settle()
    sessions = Path("ship.log").read_text().count("session open")
    assert finish(begin("logs", JOB, "--tail", str(LOG_LINES))) == LOG
    assert Path("ship.log").read_text().count("session open") == sessions, "the log has cost the host its session"
    done(f"a log of {len(LOG)} bytes leaves the session alone")
    readers = [begin("logs", JOB, "--tail", "3000"), begin("logs", JOB, "--tail", "3000", "--follow")]
    until("the logs have begun", 60, readers[1].output)
    link.break_now()
    count = len(readers[1].output())
    until("the logs continue", 120, lambda: len(readers[1].output()) > count + 50_000)
    link.stall(30)
    assert finish(readers[0]) == LOG[-240_000:]
    until("the follower has all lines", 120, lambda: readers[1].output() == LOG[-240_000:])
    readers[1].kill()
    done("logs continue after a break and a stall")


def transfers():
    settle()
    digest = muster("exec", JOB, "--", "sh", "-c", 'sha256sum < "$MUSTER_DATA_DIR/rows"').split()[0]
    command = begin("exec", JOB, "--", "sh", "-c", 'cat "$MUSTER_DATA_DIR/rows"; sleep 5; exit 7')
    export = begin("volume", "export", "till/ship")
    until("both have begun", 120, lambda: command.output() and export.output())
    link.stall(30)
    Path("rows.tar").write_bytes(finish(export))
    assert command.wait(600) == 7, command.errors()
    with tarfile.open("rows.tar") as archive:
        rows = next(archive.extractfile(member).read() for member in archive if member.name.endswith("rows"))
    assert hashlib.sha256(rows).hexdigest() == digest and command.output() == rows
    done("a command and an export survive a stall of 30 s")

    settle()
    command, export = begin("exec", JOB, "--", "sh", "-c", 'cat "$MUSTER_DATA_DIR/rows"'), begin("volume", "export", "till/ship")
    until("both have begun", 120, lambda: command.output() and export.output())
    link.break_now()
    for process in [command, export]:
        assert process.wait(300) == 1 and "connection" in process.errors(), process.errors()
    done("both fail after a reset")


with world():
    start_node(1, "10.0.0.1")
    link = Link(["to-ship", "modem"], kbit_per_s=128, round_trip_s=1.5, queue_s=2)
    add_site("ship", "modem", 1)
    shell("ip -n ship route add default via 192.168.1.1")
    link.break_every(60)
    join("ship", "10.0.0.1:7400", site="ship")
    muster("deploy", image("1.0.0"), "--name", "till", "--cluster", "ship", "--wait=5m")
    done("a host joins and runs a job")
    update()
    logs()
    transfers()
