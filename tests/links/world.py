"""A data centre with its sites, in network namespaces that lead nowhere else. Run it as the first process of its own namespaces."""

import json
import os
import platform
import subprocess
import sys
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path

MUSTER = os.environ["MUSTER"]
LOG_LINES = 6000
# It writes a log of 480 kB and a file of 400 kB. The shell never reads the padding behind it.
PROGRAM = f"""#!/bin/sh
trap 'exit 0' TERM
seq -f '%079g' {LOG_LINES}
[ -e "$MUSTER_DATA_DIR/rows" ] || head -c 400000 /dev/urandom > "$MUSTER_DATA_DIR/rows"
while :; do sleep 1; done
"""


def done(step):
    print(step, flush=True)


def until(what, seconds, condition):
    end = time.monotonic() + seconds
    while not (found := condition()):
        assert time.monotonic() < end, f"not within {seconds} s: {what}"
        time.sleep(0.5)
    return found


def shell(script):
    subprocess.run(["sh", "-ec", script], check=True)


def inside(site):
    return ["nsenter", f"--net=/run/netns/{site}"] if site else []


def background(name, command, site=None, **variables):
    with open(f"{name}.log", "a") as log:
        subprocess.Popen([*inside(site), *command], stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=os.environ | variables)


def begin(*words, site=None, **variables):
    """Starts a command of the CLI. Its output goes to files, so that it never waits for its reader."""
    out, err = (tempfile.TemporaryFile() for _ in range(2))  # noqa: SIM115
    process = subprocess.Popen([*inside(site), MUSTER, *words], stdin=subprocess.DEVNULL, stdout=out, stderr=err, env=os.environ | variables)
    process.output = lambda: os.pread(out.fileno(), 1 << 24, 0)
    process.errors = lambda: os.pread(err.fileno(), 1 << 24, 0).decode()
    return process


def finish(process):
    assert process.wait(600) == 0, f"{process.args}: {process.errors()}"
    return process.output()


def muster(*words, **options):
    return finish(begin(*words, **options)).decode()


def start_node(number, address, settings="", program=MUSTER):
    """Node 1 founds the control plane, with the tenant `acme`."""
    Path(f"n{number}.toml").write_text(settings)
    shell(f"ip address add {address}/32 dev lo")
    serve = [program, "serve", "--data", os.path.abspath(f"n{number}"), "--config", f"n{number}.toml"]
    serve += ["--client-addr", f"{address}:7400", "--peer-addr", f"{address}:7401"]
    if number == 1:
        background("n1", [*serve, "--bootstrap"])
        os.environ.update(MUSTER_SERVER=f"{address}:7400", MUSTER_IDENTITY=os.path.abspath("n1/admin"), MUSTER_TENANT="acme")
        until("the first node answers", 60, lambda: begin("tenant", "create", "acme").wait() == 0)
        return
    added = begin("control", "add", address)
    token = next(word for word in (finish(added).decode() + added.errors()).split() if word.startswith("MST"))
    background(f"n{number}", [*serve, "--join", token, "--server", os.environ["MUSTER_SERVER"]])
    until(f"node {number} votes", 60, lambda: f"{number} of {number} voters up" in begin_and_read("control", "status"))


def begin_and_read(*words):
    """The output of a command that may fail."""
    process = begin(*words)
    process.wait()
    return process.output().decode()


def host_row(host):
    """The columns of `get hosts -o wide`, which begin where their headings do."""
    header, *rows = muster("get", "hosts", "-o", "wide").splitlines() or [""]
    row = next((row for row in rows if row.split()[0] == host), "")
    return {heading: "".join(row[header.index(heading) :].split()[:1]) for heading in header.split()}


def is_in_contact(host):
    hosts = json.loads(muster("get", "hosts", "-o", "json"))["items"]
    return any(own["meta"]["name"] == host and own["contact"]["state"] == "CONNECTED" for own in hosts)


def join(host, server, *flags, site=None, **variables):
    """Starts an agent, and makes its host a cluster of the same name."""
    token = muster("token", "create", "--kind", "agent").strip()
    command = [MUSTER, "agent", "run", "--data", os.path.abspath(host), "--host", host, "--server", server, "--join", token]
    background(host, [*command, *flags], site, **variables)
    until(f"{host} is in contact", 180, lambda: is_in_contact(host))
    muster("cluster", "create", host, "--members", host)


def image(version, padding_bytes=0, name="till", script=PROGRAM, **fields):
    folder = Path(f"image-{name}-{version}")
    (folder / name).mkdir(parents=True)
    application = {"schema_version": 1, "name": name, "version": version, "driver": "exec", "num_partitions": 1}
    (folder / "application.json").write_text(json.dumps(application | fields))
    (folder / name / "package.json").write_text(json.dumps({"name": name, "version": version}))
    program = folder / name / f"package.exe.{platform.machine()}"
    program.write_bytes(script.encode() + os.urandom(padding_bytes))
    program.chmod(0o755)
    return str(folder.resolve())


def start_singleton(cluster, *flags):
    """Deploys a `stop` job. Returns a function that tells whether its first process still runs."""
    script = "#!/bin/sh\nexec sleep 86400\n"
    muster("deploy", image("1.0.0", name="pay", script=script, stop_grace_ms=10_000), "--cluster", cluster, "--on-disconnect", "stop", *flags, "--wait=5m")
    find = ["pgrep", "--full", "^sleep 86400"]
    first = subprocess.check_output(find)
    return lambda: subprocess.run(find, stdout=subprocess.PIPE, check=False).stdout == first


def add_site(site, device, number):
    """Moves a device into a new namespace. The site is 192.168.NUMBER.2, and the centre's device `to-SITE` is 192.168.NUMBER.1."""
    shell(f"ip netns add {site}; ip link set {device} netns {site}; ip address add 192.168.{number}.1/24 dev to-{site}; ip link set to-{site} up")
    shell(f"ip -n {site} link set lo up; ip -n {site} address add 192.168.{number}.2/24 dev {device}; ip -n {site} link set {device} up")


@contextmanager
def world():
    """Works in the present folder, and prints the ends of all logs after a failure."""
    for variable in [name for name in os.environ if name.lower().endswith("_proxy") or name.startswith("MUSTER_")]:
        del os.environ[variable]
    os.environ.update(XDG_CONFIG_HOME=os.getcwd(), NO_COLOR="1")
    shell("ip link set lo up; mkdir -p /run/netns; mount -t tmpfs none /run/netns")
    try:
        yield
    except BaseException:
        for log in sorted(Path().glob("*.log")):
            print(f"--- {log}", *log.read_text(errors="replace").splitlines()[-25:], sep="\n", file=sys.stderr)
        raise
