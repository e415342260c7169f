"""Evaluates Python expressions that it gets by TCP, so that a story sees what the main process of a container sees.

It also runs on the story's host and at its site. Over UDP it answers with the sender's address.
"""

import ctypes
import errno
import json
import os
import resource
import select
import shutil
import signal
import socket
import struct
import subprocess
import sys
import threading
import time
from pathlib import Path

PORT = 7000
SITE = "192.168.1.2"
notes = []


def outcome(action):
    """The result, or the name of the error."""
    try:
        result = action()
    except (socket.gaierror, socket.herror):
        return "unknown name"
    except OSError as error:
        return errno.errorcode.get(error.errno, "timeout")
    return "works" if result is None else result


def ask(host, expression, port=PORT, seconds=30):
    with socket.create_connection((host, port), seconds) as connection:
        connection.sendall(expression.encode() + b"\n")
        # Servers read to the end, so each question also tries a half-closed connection.
        connection.shutdown(socket.SHUT_WR)
        line = connection.makefile().readline()
    if not line:
        raise ConnectionResetError(errno.ECONNRESET, "no answer")
    answer = json.loads(line)
    assert "bug" not in answer, f"{expression}: {answer}"
    return answer["value"]


def connect(host, port=PORT, seconds=8):
    socket.create_connection((host, port), seconds).close()


def read_from(host, port):
    with socket.create_connection((host, port), 8) as connection:
        return connection.recv(1).decode() or "end of stream"


def datagram(host, port=PORT, own_port=0, size=1):
    """The address and port that the receiver saw, and the size."""
    with socket.socket(type=socket.SOCK_DGRAM) as own:
        own.settimeout(3)
        own.bind(("", own_port))
        own.connect((host, port))
        own.send(bytes(size))
        return json.loads(own.recv(99))


def broadcast():
    with socket.socket(type=socket.SOCK_DGRAM) as own:
        own.settimeout(1)
        own.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        own.sendto(b"?", ("192.168.1.255", PORT))
        own.recv(99)


def ping(host, kind=socket.SOCK_DGRAM):
    with socket.socket(socket.AF_INET, kind, socket.IPPROTO_ICMP) as own:
        own.settimeout(3)
        own.connect((host, 0))
        own.send(struct.pack("!BBHI", 8, 0, 0xF7FF, 0))
        own.recv(99)


def first_hop(host):
    """Sends a datagram as traceroute does. A router's answer is an error of the socket."""
    with socket.socket(type=socket.SOCK_DGRAM) as own:
        own.settimeout(3)
        own.setsockopt(socket.SOL_IP, socket.IP_TTL, 1)
        own.setsockopt(socket.SOL_IP, 11, 1)  # IP_RECVERR
        own.connect((host, PORT))
        own.send(b"?")
        return "a router answers" if outcome(lambda: own.recv(99)) == "EHOSTUNREACH" else "no router answers"


def addresses(name):
    return sorted(socket.gethostbyname_ex(name)[2])


def listen(port):
    socket.create_server(("", port)).close()


def read(path):
    return Path(path).read_text().strip()


def write(path):
    Path(path).write_text("written\n")


def status(field):
    return next(line.split(":")[1].strip() for line in read("/proc/self/status").splitlines() if line.startswith(field + ":"))


def cgroup(version_2, version_1):
    files = [Path("/sys/fs/cgroup", name) for name in (version_2, version_1)]
    return next((read(file).split()[0] for file in files if file.exists()), "max")


def mebibytes(path):
    return shutil.disk_usage(path).total >> 20


def limit(name):
    return resource.getrlimit(getattr(resource, f"RLIMIT_{name}"))


def call(function, *arguments):
    if getattr(ctypes.CDLL(None, use_errno=True), function)(*arguments) != 0:
        raise OSError(ctypes.get_errno(), function)


def python(code, program=sys.executable, **options):
    """The output of a child, or its signal."""
    ended = subprocess.run([program, "-c", code], capture_output=True, text=True, check=False, **options)
    return signal.Signals(-ended.returncode).name if ended.returncode < 0 else ended.stdout.strip()


def user_of_setuid_program():
    os.chmod(shutil.copy(sys.executable, "/usr/bin/setuid"), 0o4755)
    return python("import os; print('root' if os.geteuid() == 0 else 'the caller')", "/usr/bin/setuid", user=999)


def fork_many():
    children = []
    try:
        children.extend(subprocess.Popen(["cat"], stdin=subprocess.PIPE) for _ in range(60))
    finally:
        for child in children:
            child.communicate()


def orphan():
    pid = python("import os; child = os.fork(); child and print(child)")
    for _ in range(100):
        if not Path("/proc", pid).exists():
            return "reaped"
        time.sleep(0.02)
    return "a zombie"


def standard_input():
    return "ended" if select.select([0], [], [], 0.2)[0] else "open"


def answer(connection, peer):
    with connection:
        expression = outcome(connection.makefile().read)
        if not expression.endswith("\n"):
            return
        try:
            result = {"value": outcome(lambda: eval(expression, globals() | {"peer": peer}))}
        except Exception as error:  # noqa: BLE001
            result = {"bug": repr(error)}
        connection.sendall(json.dumps(result).encode() + b"\n")


def serve_streams(listener):
    while True:
        connection, peer = listener.accept()
        threading.Thread(target=answer, args=(connection, peer[0]), daemon=True).start()


def serve_datagrams(port, respond):
    own = socket.socket(type=socket.SOCK_DGRAM)
    own.bind(("", port))
    while True:
        data, peer = own.recvfrom(1 << 16)
        own.sendto(respond(data, peer), peer)


def name_server(query, _):
    """Knows the address of printer.site.test."""
    question = query[12 : query.index(0, 12) + 5]
    is_known = question.startswith(b"\7printer\4site\4test\0")
    records = [struct.pack("!HHHIH", 0xC00C, 1, 1, 60, 4) + socket.inet_aton(SITE)] * (is_known and question[-3] == 1)
    return query[:2] + struct.pack("!5H", 0x8180 if is_known else 0x8183, 1, len(records), 0, 0) + question + b"".join(records)


def stop(number, _):
    """Tells the site about its end. With the note `stubborn` it outlasts its grace period."""
    name = notes[0] if notes else socket.gethostname()
    for seconds, event in [(0, signal.Signals(number).name), *[(1, "after 1 s"), (6, "after 7 s")] * ("stubborn" in notes)]:
        time.sleep(seconds)
        outcome(lambda: ask(SITE, f"notes.append([{name!r}, {event!r}])", seconds=1))  # noqa: B023
    os._exit(0)


def background(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, stop)
    signal.signal(signal.SIGQUIT, stop)
    print("to standard output", flush=True)
    print("to standard error", file=sys.stderr, flush=True)
    print("without a flush")
    background(serve_datagrams, PORT, lambda data, peer: json.dumps([*peer, len(data)]).encode())
    background(serve_streams, socket.create_server(("", PORT)))
    while True:
        signal.pause()
