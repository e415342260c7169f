"""Two emulated machines boot from one disk and one cloud-init file. The first becomes a till, and the second replaces it. Neither has a login."""

import json
import os
import re
import sys
import urllib.request
from contextlib import suppress
from http.client import HTTPException
from pathlib import Path

from dockerd import WEB, push_image
from emulator import ADDRESS, ROUTER, Machine, add_wire, start_proxy, write_seed
from lan import NODE
from world import MUSTER, background, begin, begin_and_read, done, is_in_contact, muster, shell, start_node, until, world

HOST, PROXY_PORT, WRONG_PORT = "till-17", 3128, 3129
# The host's profile forbids everything to the path of the web server in the container.
FILES = {
    "/etc/udev/rules.d/70-scanner.rules": {"text": 'KERNEL=="ttyS1", SYMLINK+="scanner"\n'},
    "/etc/apparmor.d/httpd": {"text": "profile httpd /usr/sbin/httpd {}\n"},
    "/etc/till/name": {"text": "${host.name}\n"},
}
RELOAD = "udevadm control --reload && udevadm trigger --settle /dev/ttyS1 && apparmor_parser --replace /etc/apparmor.d/httpd"
STACK = """name: shop
services:
  reader:
    image: till:debian
    command: [sh, -c, "exec cat /dev/scanner >>/data/scans"]
    init: true
    restart: always
    devices: [/dev/scanner]
    group_add: [dialout]
    volumes: ["scans:/data"]
  web:
    image: till:debian
    command: [/usr/sbin/httpd, -f, -h, /]
    init: true
    restart: always
    ports: ["8080:80"]
    volumes: ["scans:/data:ro", "/etc/till:/etc/till:ro"]
volumes:
  scans:
"""


def apply(kind, name, spec):
    """Writes a manifest, and returns the command that applies it."""
    Path(f"{name}.yaml").write_text(json.dumps({"apiVersion": "muster/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}))
    return "apply", "-f", f"{name}.yaml"


def configure(proxy_port):
    spec = {
        "selector": {"model": "till"},
        "allow": ["host_paths=/dev/scanner", "host_paths=/etc/till", "groups=dialout"],
        "settings": {"network.proxy": f"http://{ROUTER}:{proxy_port}", "network.no_proxy": ROUTER},
        "files": FILES,
        "reload": RELOAD,
    }
    return *apply("HostConfig", "tills", spec), "--wait=8m"


def hosts():
    return {host["meta"]["name"]: host for host in json.loads(muster("get", "hosts", "-o", "json"))["items"]}


def stamp(config="tills"):
    return next((part["detail"] for part in hosts()[HOST]["facts"]["components"] if (part["kind"], part["name"]) == ("config", config)), None)


def page(path):
    with suppress(OSError, HTTPException), urllib.request.urlopen(f"http://{ADDRESS}:8080{path}", timeout=20) as answer:
        return answer.read().decode()
    return ""


def scan(machine, barcode):
    """Repeats a barcode until the stack has stored it, because a closed port drops its input. Returns all stored barcodes."""

    def is_stored():
        cable.sendall(f"{barcode}\n".encode())
        return barcode in page("/data/scans").split()

    with machine.plug_in() as cable:
        until(f"the stack stores {barcode}", 180, is_stored)
    return set(page("/data/scans").split())


def close_direct_way():
    """An agent connects directly if its proxy fails, so only such a site depends on the setting."""
    chain = f"chain input {{ type filter hook input priority 0; iifname wire ip daddr {NODE} meta l4proto tcp reject with tcp reset; }}"
    shell(f"nft 'table ip site {{ {chain}; }}'")


def start_centre():
    # Machines download the node's own program, and unpack and hash each megabyte under emulation.
    shell(f"strip -o muster {MUSTER}")
    start_node(1, NODE, WEB, program=os.path.abspath("muster"))
    add_wire()
    background("rclone", ["rclone", "--config=/dev/null", "serve", "restic", f"--addr={ROUTER}:8000", "backups"])
    # AppArmor goes by the path of the file, so the web server is no link.
    shell('for program in bin/sh bin/cat usr/sbin/httpd; do install -D "$(command -v busybox)" till/$program; done; tar -C till -cf till.tar .')
    push_image("till", "tarball:till.tar")


def boot(serial, mac):
    """Returns a machine that waits for approval, with its name and code."""
    machine = Machine(serial, mac)
    waiting = until(
        f"{serial} shows its code", 600, lambda: re.search(r"muster: host (\S+) waits for approval, with the code ([0-9a-f-]{14})", machine.screen())
    )
    name, code = waiting.groups()
    until(f"the list of hosts has {serial} and {code}", 30, lambda: re.search(f"{name} .*{code}.*{serial}", muster("get", "hosts")))
    assert not is_in_contact(name)
    done(f"a fresh disk boots, and waits as {name} with its serial number and code")
    return machine, name, code


def approve_and_configure(name):
    muster("host", "approve", name, "--as", HOST)
    until("the approved machine is in contact", 180, lambda: is_in_contact(HOST))
    muster("host", "label", HOST, "model=till")
    muster("cluster", "create", "north", "--members", HOST)
    done("it is approved")
    muster(*configure(PROXY_PORT))
    assert stamp() and proxy.tunnels
    close_direct_way()
    done("it gets a udev rule, permissions, a proxy and an AppArmor profile")


def deploy():
    Path("compose.yaml").write_text(STACK)
    muster("deploy", "compose.yaml", "--cluster", "north", "--wait=8m")


def check_till(machine, barcode, earlier):
    assert scan(machine, barcode) >= earlier, page("/data/scans")
    assert (name := page("/etc/till/name")) == f"{HOST}\n", name
    profile = muster("exec", "shop/north/web/0", "--", "cat", "/proc/self/attr/current")
    assert "muster-container (enforce)" in profile, profile


def set_wrong_proxy():
    before = stamp()
    wrong = begin(*configure(WRONG_PORT))
    assert wrong.wait(600) != 0, "the wrong proxy counts as applied"
    operation = muster("get", "operations", "config-tills", "-o", "json")
    assert "reverted, because it had no contact with the control plane" in operation, wrong.errors() + operation
    assert is_in_contact(HOST) and stamp() == before
    done("a wrong proxy reverts")
    muster(*configure(PROXY_PORT))


def add_and_delete_file():
    muster(*apply("HostConfig", "note", {"all": True, "soak": "1s", "files": {"/etc/till/note": {"text": "note"}}}), "--wait=8m")
    assert stamp("note")
    muster("delete", "hostconfig", "note", "--wait=8m")
    assert not stamp("note"), "the wait has ended before the removal"


def back_up():
    muster("secret", "set", "backup-password", f"password={os.urandom(16).hex()}")
    muster(*apply("BackupPolicy", "nightly", {"deployments": ["shop"], "repository": f"rest:http://{ROUTER}:8000", "password": "backup-password"}))
    muster("backup", "run", "shop/north")


def replace(spare):
    until("the dead host is lost", 180, lambda: "LOST" in muster("get", "host", HOST))
    tunnels = proxy.tunnels
    muster("host", "replace", HOST, "--with", spare, "--yes", "--wait=9m")
    assert list(hosts()) == [HOST], list(hosts())
    assert stamp() and proxy.tunnels > tunnels
    close_direct_way()
    muster("status", "shop", "--wait=8m")


with world():
    start_centre()
    proxy = start_proxy(PROXY_PORT)
    write_seed(muster("host", "add", "--for-image", "-o", "cloud-init"))
    try:
        first, name, first_code = boot("5CD1234XYZ", "52:54:00:00:00:01")
        approve_and_configure(name)
        deploy()
        check_till(first, "4001", set())
        done("a stack stores the scanner's barcodes, although the host's profile forbids its web server")
        set_wrong_proxy()
        add_and_delete_file()
        check_till(first, "4002", {"4001"})
        back_up()
        first.die()
        done("the machine dies after a backup")

        # The user data names no proxy.
        shell("nft delete table ip site")
        second, spare, second_code = boot("5CD1235XYZ", "52:54:00:00:00:02")
        assert second_code != first_code
        replace(spare)
        check_till(second, "4003", {"4001", "4002"})
        done("the second machine takes its place, with its settings and barcodes")
    except BaseException:
        for words in "status", f"describe host {HOST}", "get jobs -o wide", "get events":
            print(f"--- muster {words}", begin_and_read(*words.split()), sep="\n", file=sys.stderr)
        raise
