"""Three control nodes and three sites on one bridge, with the resources that all rounds need."""

import json
import re
import shutil
from pathlib import Path

from .cli import Operator
from .intent import SITES
from .machine import Machine, shell
from .servers import ADDRESS, Receiver, Repository
from .stack import ADDRESSES, SCRIPTS, SOLO
from .waiting import until

NODES = ("n1", "n2", "n3")
SERVERS = "10.9.0.1:7400,10.9.0.2:7400,10.9.0.3:7400"
LOST_AFTER = 15
"""Seconds after which a silent host counts as lost, by the settings below."""

NODE_SETTINGS = {
    # Elections are slow enough for a busy machine.
    "raft.heartbeat_ms": 500,
    "raft.election_min_ms": 1200,
    "raft.election_max_ms": 2400,
    "raft.append_ms": 5000,
    "lease.ttl_ms": 12000,
    "alerts.evaluate_every_ms": 1000,
    "alerts.resolve_after_ms": 1000,
    "alerts.send_every_ms": 1000,
    "alerts.retry_max_ms": 5000,
    "egress.allow": f'{{acme = ["{ADDRESS}"]}}',
}


def flags(settings: dict[str, object]) -> list[str]:
    return [word for name, value in settings.items() for word in ("--set", f"{name}={value}")]


def join_token(text: str) -> str:
    """The token in a command line that muster has printed."""
    return str(re.findall(r"MST1[\w:.]+", text)[0])


class Fleet:
    """It starts with `program`, and keeps its files in the present folder."""

    def __init__(self, program: Path, program_under_test: Path) -> None:
        self.program_under_test = program_under_test
        shell(f"ip link set lo up; ip link add lan up address 02:00:00:00:00:99 type bridge; ip address add {ADDRESS}/24 dev lan")
        shell(f"cc -Og -shared -fPIC -o shim.so {Path(__file__).parents[1] / 'faults/shim.c'} -ldl")
        self.shared = Path("shared").absolute()
        for name in "backups", "tasks":
            (self.shared / name).mkdir(parents=True)
        self.ann = Operator(program, Path("admin").absolute())
        self.bob = Operator(program, Path("bob").absolute())
        self.receiver = Receiver()
        self.repository = Repository()
        self.nodes = []
        for number, name in enumerate(NODES, 1):
            addresses = ["--client-addr", f"10.9.0.{number}:7400", "--peer-addr", f"10.9.0.{number}:7401"]
            self.nodes.append(Machine(name, number, ["serve", *addresses, *flags(NODE_SETTINGS)], program))
        settings = flags({"containers.host_paths": json.dumps([str(self.shared)]), "tuning.settle_ms": 5000, "session.retry_max_ms": 2000})
        names = [name for members in SITES.values() for name in members]
        self.hosts = []
        for number, name in enumerate(names, 11):
            # The last release rejects `host.managed`, so a step adds it to this file later.
            file = Path(f"{name}.toml").absolute()
            file.touch()
            self.hosts.append(Machine(name, number, ["agent", "run", "--host", name, "--config", str(file), *settings], program))
        self.machines = {machine.name: machine for machine in self.nodes + self.hosts}

    def start(self) -> None:
        first, ann = self.nodes[0], self.ann
        first.boot("--bootstrap")
        ann.identity = first.data / "admin"
        until(lambda: "" if (ann.identity / "client.json").exists() else "the first node has written no login")
        ann.must("tenant create acme")
        # The login must outlive the disk of its node.
        ann.identity = shutil.copytree(ann.identity, Path("admin").absolute())
        self.add_other_nodes()
        for host in self.hosts:
            host.boot("--join", ann.must("token create --kind agent"))
        for name in "ci", "bob":
            ann.must(f"role bind {name} operator --tenant acme")
        self.bob.must(f"login --token {ann.must('token create --kind operator --name bob')}")
        # While the nodes join, a push may get 503, which skopeo does not try again.
        until(self.absent_nodes)
        self._push_images()
        for site, members in SITES.items():
            ann.must(f"cluster create {site} --members {','.join(members)} --label kind=shop --label name={site} --label tag=l0 --label pos={ADDRESSES[site]}")
        ann.must("secret set key value=s0")
        ann.must("secret set backup password=long-enough")
        ann.must(f"secret set pager url={Receiver.URL}")
        ann.apply("Notifier", "pager", {"type": "webhook", "secret": "pager", "for": "1s", "controlPlane": True})
        ann.apply("Package", "solo", {"version": "1", "applications": [SOLO]})
        ann.apply("BackupPolicy", "all", {"deployments": ["shop"], "repository": str(self.shared / "backups"), "password": "backup"})
        until(self.absent_hosts)
        ann.must("deploy solo@1 --cluster c")

    def add_other_nodes(self) -> None:
        for node in self.nodes[1:]:
            node.boot("--join", join_token(self.ann.must("control add")))

    def _push_images(self) -> None:
        shell("mkdir -p root/bin root/tmp root/www/cgi-bin; cp $(command -v busybox) root/bin; chroot root /bin/busybox --install -s /bin")
        for path, script in SCRIPTS.items():
            Path("root", path).write_text(f"#!/bin/sh\n{script}\n")
        login = f"ci:{self.ann.must('token create --kind api --name ci')}"
        for tag in 1, 2:
            shell(f"echo {tag} >root/tag; chmod -R +x root; tar -C root -cf - . | gzip -1 >box.tgz")
            shell(f"skopeo copy --retry-times 5 --dest-tls-verify=false --dest-creds {login} tarball:box.tgz docker://10.9.0.1:7402/acme/box:{tag}")

    def is_upgraded(self) -> bool:
        """The command line is upgraded last."""
        return self.ann.program == self.program_under_test

    def members(self, site: str) -> list[Machine]:
        return [self.machines[name] for name in SITES[site]]

    def absent_hosts(self) -> str:
        hosts = self.ann.read("get hosts")["items"]
        absent = len(self.hosts) - sum(host.get("contact", {}).get("state") == "CONNECTED" for host in hosts)
        return f"{absent} hosts are not connected" if absent else ""

    def absent_nodes(self) -> str:
        members = self.ann.read("control status")["members"]
        absent = len(self.nodes) - sum(member["answers"] and member["role"] in ("leader", "voter") for member in members)
        return f"{absent} control nodes are not up" if absent else ""
