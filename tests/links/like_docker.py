"""One stack runs under Docker Compose and under muster. The observations that differ are exactly the rows of a table in the manual."""

import json
import os
import shutil
import socket
import subprocess
import sys
import time
from pathlib import Path
from urllib.request import urlopen

from dockerd import WEB, add_image, compose, dockerd
from probe.probe import SITE, ask, background, outcome, serve_streams
from world import add_site, begin, done, finish, join, muster, shell, start_node, until, world
from world import background as start

HERE = Path(__file__).parent
HOST, OFF, SILENT = "192.168.1.1", "192.168.1.98", "192.168.1.99"
# Docker's value follows from the machine.
ANY = None

# Each has its name, the place that is asked, the expression, and Docker's value. The last keeps an observation from failing alike under both.
# PORT0, PORT1 and PORT2 are the published ports of compose.yaml.
OBSERVATIONS = [
    # Connections outwards
    ("connecting to the site", "main", "connect(SITE)", "works"),
    ("connecting to a closed port", "main", "connect(SITE, 9)", "ECONNREFUSED"),
    ("connecting to a machine that is off", "main", f"connect('{OFF}')", "EHOSTUNREACH"),
    ("connecting to a machine that drops packets", "main", f"connect('{SILENT}', seconds=2)", "timeout"),
    ("connecting to a network without a route", "main", "connect('192.168.2.1')", "ENETUNREACH"),
    ("connecting to an IPv6 address", "main", "outcome(lambda: connect('fd00:1::2')) in ('EADDRNOTAVAIL', 'ENETUNREACH')", True),
    ("the address that the site sees", "main", "ask(SITE, 'peer')", HOST),
    ("the address that the site sees by UDP", "main", "datagram(SITE)[0]", HOST),
    ("the source port of UDP", "main", "datagram(SITE, own_port=PORT5)[1] == PORT5", True),
    ("a datagram above the MTU", "main", "datagram(SITE, size=9000)[2]", 9000),
    ("a datagram to a closed port", "main", "datagram(SITE, 9)", "ECONNREFUSED"),
    ("a broadcast to the site", "main", "broadcast()", "timeout"),
    ("`ping` to the site", "user", "ping(SITE)", "works"),
    ("`ping` with a raw socket", "main", "ping(SITE, socket.SOCK_RAW)", "works"),
    ("`ping` to a machine that drops packets", "main", f"ping('{SILENT}')", "timeout"),
    ("`ping` to another service", "main", "ping('named')", "works"),
    ("`traceroute`", "main", "first_hop(SITE)", "a router answers"),
    ("connecting to the host", "main", f"connect('{HOST}', 7001)", "works"),
    ("connecting to `host-gateway`", "main", "connect('host.docker.internal', 7001)", "works"),
    ("a port of the host's loopback address", "main", "connect('host.docker.internal', 7002)", "ECONNREFUSED"),
    ("the client that a program of the host sees", "main", f"'the container' if ask('{HOST}', 'peer', 7001) in addresses('main') else 'the host'", "the container"),
    ("the site from an `internal` network", "inner", "outcome(lambda: connect(SITE, seconds=2)) in ('timeout', 'ENETUNREACH')", True),
    ("connecting to a service of another network", "main", "connect('inner')", "unknown name"),
    # Published ports
    ("the address of a client", "site", f"ask('{HOST}', 'peer', PORT0)", SITE),
    ("the address of a client by UDP", "site", f"datagram('{HOST}', PORT0)[0]", SITE),
    ("the port of a client by UDP", "site", f"datagram('{HOST}', PORT0, PORT6)[1] == PORT6", True),
    ("the address of a client on the host", "host", f"ask('{HOST}', 'peer', PORT0)", HOST),
    ("the address of a client at 127.0.0.1", "host", "ask('127.0.0.1', 'peer', PORT0).split('.')[3]", "1"),
    ("a client with IPv6", "site", "ask('fd00:1::1', 'peer', PORT0).split('.')[3]", "1"),
    ("a port that is published at 127.0.0.1", "site", f"connect('{HOST}', PORT1)", "ECONNREFUSED"),
    ("a port that is not published", "site", f"connect('{HOST}')", "ECONNREFUSED"),
    ("a published port on which the container does not listen", "site", f"read_from('{HOST}', PORT2)", "ECONNREFUSED"),
    ("a container's own published port", "main", f"ask('{HOST}', '1', PORT0)", 1),
    ("connecting from the host to a container's address", "host", "connect(ask('127.0.0.1', 'addresses(\"main\")[0]', PORT0), seconds=2)", "works"),
    ("the address that another service sees", "main", "ask('named', 'peer') in addresses('main')", True),
    # Names
    ("`container_name`, `hostname` and aliases", "main", "len({addresses(name)[0] for name in ['named', 'shop-till', 'till', 'register', 'NAMED']})", 1),
    ("the name of replicas", "main", "len(addresses('web_app'))", 2),
    ("`PROJECT-SERVICE-1`", "main", "addresses('shop-main-1') == addresses('main')", True),
    ("`PROJECT-SERVICE-2`", "main", "sorted(addresses('shop-web_app-1') + addresses('shop-web_app-2')) == addresses('web_app')", True),
    ("the host names of replicas", "main", "len({ask(own, 'socket.gethostname()') for own in addresses('web_app')})", 2),
    ("the host name of a further replica", "main", "addresses(ask('shop-web_app-2', 'socket.gethostname()')) == addresses('shop-web_app-2')", True),
    ("`SERVICE.NETWORK`", "main", "connect('named.shop_default')", "works"),
    ("the reverse lookup of the service `user` in the project `shop`", "main", "socket.gethostbyaddr(addresses('user')[0])[0]", "shop-user-1.shop_default"),
    ("the default host name of the first replica", "user", "'the service' if socket.gethostname() == 'user' else 'an id'", "an id"),
    ("`hostname`", "named", "[socket.gethostname(), read('/etc/hostname'), os.environ['HOSTNAME']]", ["till"] * 3),
    ("`extra_hosts`", "main", "addresses('scale')", ["192.168.1.9"]),
    ("`localhost`", "main", "socket.gethostbyname('localhost')", "127.0.0.1"),
    ("`ip6-localhost`", "main", "socket.getaddrinfo('ip6-localhost', 1)[0][4][0]", "::1"),
    ("a name of the site", "main", "addresses('printer.site.test')", [SITE]),
    ("the site's search domain", "main", "addresses('printer')", [SITE]),
    ("an unknown name", "main", "addresses('nothing.site.test')", "unknown name"),
    ("the name server", "main", "'nameserver 127.0.0.11' in read('/etc/resolv.conf')", True),
    ("the interface", "main", "[read('/sys/class/net/eth0/mtu'), sorted(name for _, name in socket.if_nameindex() if name[:3] in ('lo', 'eth'))]", ["1500", ["eth0", "lo"]]),
    # Processes and users
    ("the process id", "main", "os.getpid()", 1),
    ("an orphan", "main", "orphan()", "a zombie"),
    ("an orphan with `init`", "limited", "orphan()", "reaped"),
    # Python ignores SIGPIPE and SIGXFSZ, and the C library has signals 32 and 33 to itself.
    ("blocked and ignored signals", "main", "[status('SigBlk'), int(status('SigIgn'), 16) & ~0x181001000]", ["0" * 16, 0]),
    ("variables", "named", "sorted((name, value) for name, value in os.environ.items() if name in ('GREETING', 'HOME', 'TERM'))", [["GREETING", "a $b"], ["HOME", "/"]]),
    ("the number of further variables", "main", "sum(name not in ('HOME', 'HOSTNAME', 'PATH', 'LC_CTYPE') and not name.startswith('MUSTER_') for name in os.environ)", 0),
    ("`working_dir` and the umask", "named", "[os.getcwd(), status('Umask')]", ["/work", "0022"]),
    ("a user by name", "user", "[os.getuid(), os.getgid(), os.getgroups(), os.environ['HOME']]", [999, 999, [999], "/tmp"]),
    ("a user by number", "terminal", "[os.getuid(), os.getgid(), os.getgroups(), os.environ['HOME']]", [1234, 0, [0], "/"]),
    ("the groups of root", "main", "os.getgroups()", [0]),
    ("the capabilities of root", "main", "status('CapEff')", "00000000a80425fb"),
    ("`cap_drop`", "limited", "status('CapEff')", "00000000a80405fa"),
    ("the capabilities of a user other than root", "user", "{0: 'none', 1024: 'NET_BIND_SERVICE'}[int(status('CapEff'), 16)]", "none"),
    ("port 80 for another user", "user", "listen(80)", "works"),
    ("the user of a setuid program", "main", "user_of_setuid_program()", "root"),
    ("`mount`", "main", "call('mount', b'none', b'/tmp', b'tmpfs', 0, None)", "EPERM"),
    ("a new user namespace", "main", "call('unshare', 0x10000000)", "EPERM"),
    ("opening a device that `mknod` has created", "main", "os.mknod('/tmp/zero', 0o20600, os.makedev(1, 5)) or write('/tmp/zero')", "works"),
    # Files
    ("the file `/.dockerenv`", "main", "'present' if os.path.exists('/.dockerenv') else 'missing'", "present"),
    ("the devices", "main", "' '.join(sorted(set(os.listdir('/dev')) - {'core', 'mqueue'}))", "fd full null ptmx pts random shm stderr stdin stdout tty urandom zero"),
    ("a read-only mount", "main", "os.utime('/probe.py')", "EROFS"),
    ("`read_only`", "limited", "write('/file')", "EROFS"),
    ("`/proc/sys`", "main", "write('/proc/sys/net/core/somaxconn')", "EROFS"),
    ("writing `/etc/hosts`", "between", "open('/etc/hosts', 'a').close()", "works"),
    ("`/etc/hosts` with `read_only`", "limited", "open('/etc/hosts', 'a').close()", "EROFS"),
    ("the owner of a new volume whose path the image lacks", "user", "'root' if os.stat('/data').st_uid == 0 else 'the user'", "root"),
    ("the options of `tmpfs`", "limited", "[mebibytes('/cache'), bool(os.statvfs('/cache').f_flag & os.ST_NOEXEC), oct(os.stat('/cache').st_mode)]", [1, True, "0o41777"]),
    # Limits
    ("`/dev/shm`", "main", "mebibytes('/dev/shm')", 64),
    ("`shm_size`", "limited", "mebibytes('/dev/shm')", 8),
    ("the visible limit of memory", "limited", "cgroup('memory.max', 'memory/memory.limit_in_bytes')", str(96 << 20)),
    ("the visible limit of CPU", "limited", "cgroup('cpu.max', 'cpu/cpu.cfs_quota_us')", "50000"),
    ("a child above `mem_limit`", "limited", "python('print(len(b\"x\" * 400_000_000))')", "SIGKILL"),
    ("processes above `pids_limit`", "limited", "fork_many()", "EAGAIN"),
    ("the default limit of processes", "main", "'none' if cgroup('pids.max', 'pids/pids.max') == 'max' else '15 %'", "none"),
    ("`ulimits`", "limited", "limit('NOFILE')", [200, 300]),
    ("the default limit of open files", "main", "limit('NOFILE')", ANY),
    ("`sysctls`", "limited", "read('/proc/sys/net/core/somaxconn')", "99"),
    # Terminals
    ("the streams without `tty`", "main", "[os.isatty(0), os.isatty(1), standard_input(), outcome(lambda: write('/dev/tty'))]", [False, False, "ended", "ENXIO"]),
    ("`stdin_open`", "user", "[os.isatty(0), standard_input(), outcome(lambda: open('/dev/stdin').close())]", [False, "open", "works"]),
    ("the streams with `tty`", "terminal", "[*map(os.ttyname, range(3)), standard_input()]", [*["/dev/pts/0"] * 3, "open"]),
    ("the controlling terminal", "terminal", "[os.tcgetpgrp(0), write('/dev/tty')]", [1, None]),
    ("the type and size of the terminal", "terminal", "[os.environ.get('TERM'), *os.get_terminal_size()]", ["xterm", 0, 0]),
    ("`/dev/console`", "terminal", "write('/dev/console')", "works"),
    ("`/dev/stdout` for another user", "user", "write('/dev/stdout')", "works"),
    ("`/dev/stdout` of a terminal", "terminal", "write('/dev/stdout')", "works"),
]  # fmt: skip


class Docker:
    port = 2100

    def up(self):
        compose("shop", "up", "--detach")

    def logs(self, service):
        ended = subprocess.run(["docker", "logs", f"shop-{service}-1"], capture_output=True, check=True)
        return ended.stdout.decode(), ended.stderr.decode()

    def execute(self, service, *command):
        return compose("shop", "exec", "-T", service, *command)

    def stop(self):
        compose("shop", "stop")


class Muster:
    port = 2200

    def up(self):
        muster("deploy", "shop/compose.yaml", "--cluster", "shop", "--wait=5m")

    def logs(self, service):
        process = begin("logs", f"shop/shop/{service}/0")
        return finish(process).decode(), process.errors()

    def execute(self, service, *command):
        return muster("exec", f"shop/shop/{service}/0", "--", *command)

    def stop(self):
        muster("stop", "shop", "--wait=5m")


def evaluate(engine, place, expression):
    expression = expression.replace("PORT", str(engine.port))
    if place in ("site", "host"):
        return ask(SITE, expression) if place == "site" else ask(HOST, expression, 7001)
    for hop in {"main": [], "inner": ["inner", "between"]}.get(place, [place]):
        expression = f"ask({hop!r}, {expression!r})"
    return outcome(lambda: ask("127.0.0.1", expression, engine.port * 10))


def observe_streams(engine):
    (out, errors), (terminal, _) = engine.logs("main"), engine.logs("terminal")
    yield "the logs", ["to standard output" in out, "to standard error" in errors, "without a flush" in out], [True, True, False]
    yield "the logs of a terminal", [line in terminal for line in ("to standard output", "to standard error", "without a flush")], [True] * 3
    yield "the line ends in the logs of a terminal", "CR LF" if "\r\n" in terminal else "LF", "CR LF"
    yield "a shell with `tty`", outcome(lambda: engine.execute("shell", "cat", "/proc/1/comm")), "sh\n"
    yield "a command in a container", engine.execute("user", "sh", "-c", "echo $HOME; busybox id -u; busybox tty || true"), "/tmp\n999\nnot a tty\n"


def observe_ends(engine):
    def answers(service):
        return evaluate(engine, service, "1") == 1

    evaluate(engine, "named", "write('/tmp/kept')")
    for service in ["named", "user"]:
        evaluate(engine, service, "os._exit(1)")
    until("the service has restarted", 60, lambda: answers("named"))
    yield "files after a crash", evaluate(engine, "named", "read('/tmp/kept')"), "written"
    end = time.monotonic() + 10
    until("a restart is due", 60, lambda: answers("user") or time.monotonic() > end)
    yield "a crash without `restart`", "restarted" if answers("user") else "stays down", "stays down"

    evaluate(engine, "main", "notes.extend(['main', 'stubborn'])")
    ask(SITE, "notes.clear()")
    engine.stop()
    until("the last service has stopped", 60, lambda: "till" in dict(ask(SITE, "notes")))
    notes = [note for note in ask(SITE, "notes") if note[0] in ("main", "till")]
    yield "the default stop signal", notes[0], ["main", "SIGTERM"]
    yield "the grace period", [event for name, event in notes if name == "main"][1:], ["after 1 s"]
    yield "`stop_signal`, after the services that depend on it", notes[-1], ["till", "SIGQUIT"]


def observe(engine):
    """Yields the name, the value and Docker's value of each observation."""
    os.environ["PORT"] = str(engine.port)
    engine.up()
    for place in {place for _, place, _, _ in OBSERVATIONS} | {"shop-web_app-1", "shop-web_app-2"}:
        until(f"{place} answers", 60, lambda: evaluate(engine, place, "1") == 1)  # noqa: B023
    for name, place, expression, expected in OBSERVATIONS:
        yield name, evaluate(engine, place, expression), expected
    yield from observe_streams(engine)
    yield from observe_ends(engine)


def documented():
    """The cells for Docker and muster, by observation."""
    section = (HERE / "../../docs/compose-reference.md").read_text().split("### Behaviour at run time\n")[1].split("\n#")[0]
    rows = [[cell.strip() for cell in line.split("|")[1:-1]] for line in section.splitlines() if line.startswith("|")]
    return {name: cells for name, *cells in rows[2:]}


def compare(of_docker, of_muster):
    rows, faults = documented(), []
    for (name, docker, expected), (_, own, _) in zip(of_docker, of_muster, strict=True):
        row = rows.pop(name, None)
        if expected not in (ANY, docker):
            faults.append(f"{name}: Docker gives {docker!r} instead of {expected!r}, and muster {own!r}")
        elif row is None and own != docker:
            faults.append(f"{name}: the manual has no row for {docker!r} under Docker and {own!r} under muster")
        elif row and (own == docker or str(docker) not in row[0] or str(own) not in row[1]):
            faults.append(f"{name}: the manual has {row}, but it is {docker!r} under Docker and {own!r} under muster")
    faults += [f"{name}: the manual has a row that nothing observes" for name in rows]
    assert not faults, "\n".join(["", *faults])


def rename_behind_nginx():
    """nginx looks up `shop-api` once, and does not restart when its service gets another name."""
    Path("proxied").mkdir()
    Path("proxied/nginx.conf").write_text("user root; pid /tmp/pid; events {} http { server { location / { proxy_pass http://shop-api:8000; } } }")
    proxy = {"image": "nginx:debian", "ports": ["8080:80"], "volumes": ["./nginx.conf:/etc/nginx/nginx.conf:ro"]}
    starts = set()
    for name in ["api", "backend"]:
        serve = ["sh", "-c", f"echo {name} >index.html; exec python3 -m http.server"]
        api = {"image": "python:debian", "container_name": "shop-api", "command": serve, "stop_grace_period": "5s"}
        Path("proxied/compose.yaml").write_text(json.dumps({"services": {"proxy": proxy, name: api}}))
        muster("deploy", "proxied", "--cluster", "shop", "--allow-removal", "service", "--wait=5m")
        until(f"nginx reaches {name}", 30, lambda: outcome(lambda: urlopen("http://127.0.0.1:8080", timeout=5).read()) == f"{name}\n".encode())  # noqa: B023
        starts.add(muster("exec", "proxied/shop/proxy/0", "--", "cat", "/proc/1/stat").split()[21])
    assert len(starts) == 1, "nginx has restarted"
    muster("stop", "proxied", "--wait=5m")


def build_site():
    """The site has a server with a name server, an address without a machine, and one whose packets nobody takes."""
    shutil.copytree(HERE / "probe", "shop")
    shell("ip link add to-site type veth peer name eth0")
    add_site("site", "eth0", 1)
    shell(f"ip neighbour add {SILENT} lladdr 02:00:00:00:00:99 dev to-site")
    shell("ip address add fd00:1::1/64 dev to-site nodad; ip -n site address add fd00:1::2/64 dev eth0 nodad")
    shell(f"printf 'nameserver {SITE}\\nsearch site.test\\n' >resolv.conf; mount --bind resolv.conf /etc/resolv.conf")
    start("site", [sys.executable, "-B", "shop/probe.py"], "site")
    until("the site answers", 60, lambda: outcome(lambda: ask(SITE, "background(serve_datagrams, 53, name_server)")) == "works")
    for address in [("", 7001), ("127.0.0.1", 7002)]:
        background(serve_streams, socket.create_server(address))


with world(), dockerd():
    build_site()
    start_node(1, "10.0.0.1", WEB)
    join("shop", "10.0.0.1:7400")
    add_image("python")
    of_docker = list(observe(Docker()))
    done(f"{len(of_docker)} observations under Docker")
    of_muster = list(observe(Muster()))
    done("the same under muster")
    add_image("nginx")
    rename_behind_nginx()
    done("nginx reaches a renamed service")
    compare(of_docker, of_muster)
    done(f"the manual has exactly the {len(documented())} differences")
