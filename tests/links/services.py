"""A till uses one address while the hosts of its site are drained, lose their uplink, and one is replaced. The projects are in `shop`."""

import json
import os
import signal
import subprocess
import time
from contextlib import suppress
from pathlib import Path

from dockerd import WEB, push_image
from lan import NODE, add_lan, join_all, kill, pids_in, start_agent
from till import Till, at_till, is_open
from world import begin, done, finish, is_in_contact, muster, shell, start_node, until, world

HOSTS = {"h1": "192.168.7.11", "h2": "192.168.7.12", "h3": "192.168.7.13"}
SPARE, TILL, ADDRESS = "192.168.7.14", "192.168.7.20", "192.168.7.50"
SHOP = Path(__file__).resolve().parent / "shop"
SETTINGS = ["--set", "tuning.settle_ms=5000"]


def mac_of(machine):
    return json.loads(subprocess.check_output(["ip", "-n", machine, "-json", "link", "show", "eth0"]))[0]["address"]


def words_of(pid):
    with suppress(OSError):
        return Path(f"/proc/{pid}/cmdline").read_text(errors="replace").split("\0")
    return []


def guard_with_address(host):
    """The process id of nginx's guard, which is the parent of the process that holds the address."""
    for pid in pids_in(host):
        if {"--address", ADDRESS} <= set(words_of(pid)):
            with suppress(OSError):
                return int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])
    return None


def cordon_all_but(*hosts):
    for host in HOSTS:
        muster("uncordon" if host in hosts else "cordon", host)


def runs_on(deployment, host):
    jobs = [job for job in json.loads(muster("get", "jobs", "-o", "json"))["items"] if job["key"]["deployment"] == deployment]
    running = [[copy["host"] for copy in job["placements"] if (copy.get("current") or {}).get("phase") == "RUNNING"] for job in jobs]
    return jobs and all(host in hosts for hosts in running)


def check(step, holder):
    """Ends a step: the till is served by this host alone, and no row is lost."""
    now = time.monotonic()
    until(f"the till is served after: {step}", 120, lambda: len(till.acknowledged(now)) >= 3)
    acknowledged = {sale.number for sale in till.acknowledged()}
    rows = until("the rows are listed", 60, lambda: at_till(till.call, "GET", "/rows"))
    lost = acknowledged - set(map(int, rows.split()))
    assert not lost, f"the rows {sorted(lost)} are lost after: {step}"
    assert max(map(len, till.answers)) == 1, f"{max(till.answers, key=len)} have answered together"
    until(f"{holder} answers for the address", 10, lambda: till.answers[-1] == {mac_of(holder)})
    done(f"{step}; all {len(acknowledged)} acknowledged rows are there")


def check_no_sale_has_failed(since, count=25):
    until("the till has made more sales", 120, lambda: len(till.since(since)) >= count)
    sales = till.since(since)
    until("the sales have ended", 60, lambda: all(sale.ended for sale in sales))
    failed = [f"{sale.began - since:.1f}" for sale in sales if not sale.is_acknowledged]
    assert not failed, f"sales have failed after {failed} s"


def readiness(deployment, host):
    """The moment at which the guards noted that both jobs of a project are ready. The API would show it later."""
    with suppress(OSError):
        files = list(Path(host, "jobs").glob(f"{deployment}.*/state.json"))
        states = [json.loads(file.read_text()) for file in files]
        if len(states) == 2 and all(state["phase"] == "running" and not state["unready"] for state in states):
            return max(file.stat().st_mtime for file in files) - time.time() + time.monotonic()
    return None


def move(deployment, host, *command):
    """Runs a command that moves a deployment. Returns the seconds from the readiness of its jobs to the end of the next sale."""
    moving = begin(*command, "--yes", "--wait=5m")

    def has_arrived():
        assert not moving.poll(), f"{command}: {moving.errors()}"
        return readiness(deployment, host)

    ready = until(f"{deployment} is ready on {host}", 300, has_arrived)
    served = min(sale.ended for sale in until("the till is served again", 120, lambda: till.acknowledged(ready)))
    assert served - ready < 3, f"the till is served {served - ready:.1f} s after readiness"
    finish(moving)
    assert runs_on(deployment, host)
    check_no_sale_has_failed(served, 10)
    return served - ready


def drain(old, deployment, new, holder):
    cordon_all_but(old, new)
    seconds = move(deployment, new, "drain", old)
    check(f"{deployment} is drained from {old} to {new}, and serves {seconds:.1f} s after its readiness", holder)


def deploy():
    for name in "nginx", "python", "postgres", "mosquitto":
        push_image(name)
    muster("cluster", "create", "north", "--members", ",".join(HOSTS), "--peers", "--label", f"pos={ADDRESS}")
    for host, project, flags in ("h1", "back", []), ("h2", "front", ["--var", "POS=${cluster.labels.pos}"]), ("h3", "guest", []):
        cordon_all_but(host)
        muster("deploy", str(SHOP / project), "--cluster", "north", *flags, "--wait=5m")
        assert runs_on(project, host)
    cordon_all_but(*HOSTS)


def check_access():
    def fetch(job, name):
        wget = begin("exec", f"{job}/0", "--", "wget", "-qO-", f"http://{name}/")
        wget.wait(120)
        return wget.output().decode() + wget.errors()

    until("the guest reaches the published port by name", 60, lambda: "well" in fetch("guest/north/guest", "proxy.front.internal"))
    assert "well" in (said := fetch("front/north/broker", "api.back.internal")), said
    assert "refused" in (said := fetch("guest/north/guest", "api.back.internal")), said
    table = json.loads(Path("h3/routes/endpoints.json").read_text())["applications"]
    for application, port, address in ("back/api", 80, HOSTS["h1"]), ("back/db", 5432, HOSTS["h1"]), ("front/broker", 1883, ADDRESS):
        for closed in port, table[application]["copies"][0]["access"]["members_port"]:
            assert not at_till(is_open, address, closed), f"the till reaches {application} at {address}:{closed}"
    assert at_till(is_open, ADDRESS, 80)
    done("a member reaches an unpublished port on another host, but neither the till nor another deployment does")


def crash_agent_and_claim_taken_address():
    """The two run side by side, because both mostly wait."""
    update = begin("deploy", str(SHOP / "guest"), "--var", f"POS={TILL}", "--wait=4m")
    trouble = f"the address {TILL} is in use by the machine {mac_of('till')}"
    until("the job names the till", 120, lambda: trouble in muster("get", "jobs", "-o", "json"))
    assert TILL not in subprocess.check_output(["ip", "-n", "h3", "address"], text=True)

    guard, since = guard_with_address("h2"), time.monotonic()
    kill("h2", "agent.run")
    until("the agent is out of contact", 120, lambda: not is_in_contact("h2"))
    start_agent("h2", *SETTINGS)
    until("the agent is back", 120, lambda: is_in_contact("h2"))
    check_no_sale_has_failed(since)
    assert guard and guard_with_address("h2") == guard
    assert ADDRESS not in muster("get", "host", "h2", "-o", "json")
    check("a crash of the agent costs no sale", "h2")

    assert update.wait(300) != 0, update.output()
    muster("delete", "deployment", "guest", "--yes", "--wait=2m")
    done("an update to the till's address fails")


def cut_uplink():
    since = time.monotonic()
    shell("ip link set router down")
    until("all hosts are out of contact", 120, lambda: not any(map(is_in_contact, HOSTS)))
    check_no_sale_has_failed(since)
    crash_nginx("h2")
    check("without the uplink no sale fails, and a restarted nginx gets its address and names", "h2")
    shell("ip link set router up")
    until("all hosts are back", 180, lambda: all(map(is_in_contact, [*HOSTS, "h4"])))


def crash_nginx(host):
    guard = guard_with_address(host)
    os.kill(guard, signal.SIGKILL)
    until("nginx has a new guard", 120, lambda: guard_with_address(host) not in (None, guard))


def replace_dead_host():
    """The host of the database stays, because a replaced machine returns only to its last backup."""
    cordon_all_but("h2")
    shell("ip link set h2 down")
    kill("h2", "agent.run")
    kill("h2", "")
    # The guards of containers have left the host's network.
    for process in Path("/proc").glob("[0-9]*"):
        if any(word.startswith(os.path.abspath("h2") + "/") for word in words_of(process.name)):
            with suppress(ProcessLookupError):
                os.kill(int(process.name), signal.SIGKILL)
    shell(f"ip -n h2 address flush to {ADDRESS}/32")
    until("the host is out of contact", 120, lambda: not is_in_contact("h2"))
    seconds = move("front", "h4", "host", "replace", "h2", "--with", "h4")
    check(f"the address's host dies, and its spare serves {seconds:.1f} s after its readiness", "h4")


def boot_replaced_host():
    def has_given_up():
        with suppress(OSError, ValueError):
            words = words_of(guard_with_address("h2"))
            return "is left to a later copy" in Path(words[words.index("--dir") + 1], "state.json").read_text()
        return False

    first = len(till.answers)
    shell("ip link set router down; ip link set h2 up")
    start_agent("h2", *SETTINGS)
    until("the replaced machine leaves the address to its successor", 180, has_given_up)
    crash_nginx("h4")
    check("the replaced machine boots without the uplink, and takes nothing while its successor restarts", "h4")
    assert set().union(*till.answers[first:]) == {mac_of("h4")}


with world():
    start_node(1, NODE, WEB)
    add_lan(HOSTS | {"h4": SPARE, "till": TILL})
    join_all([*HOSTS, "h4"], *SETTINGS)
    deploy()
    till = Till(ADDRESS)
    check("two projects on two hosts serve the till", "h2")
    check_access()
    crash_agent_and_claim_taken_address()
    drain("h2", "front", "h3", holder="h3")
    drain("h3", "front", "h2", holder="h2")
    nginx = guard_with_address("h2")
    drain("h1", "back", "h3", holder="h2")
    assert nginx and guard_with_address("h2") == nginx, "nginx has restarted, so it has resolved its upstream again"
    cut_uplink()
    replace_dead_host()
    boot_replaced_host()
