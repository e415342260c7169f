"""The software of the sites: a BusyBox image, the versions of the Compose project `shop`, and the `stop` job `solo`."""

import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any

ADDRESSES = {"a": "10.9.0.201", "b": "10.9.0.202", "c": "10.9.0.203"}
"""The lasting address of each site's web server."""
PORTS = (8080, 8081)
EDITS = "none|none|none|none|image|store|front|extra|setup|workers|port"
FLAWS = "crash|sick|typo|store|setup"

# Each line of /data/numbers names the run of the store that wrote it, which shows a second writer.
# Like a database, the store takes a while to stop, and writes until then.
APP = """
case $FLAW$SECRET in crash*|*bad*) sleep 1; exit 1; esac
[ $1 = setup ] && exit
[ "$FLAW" = sick ] || touch /tmp/well
export RUN=$(cut -c1-8 /proc/sys/kernel/random/uuid)
trap exit TERM
if [ $1 = store ]; then
    echo "<$RUN 0>" >>/data/numbers
    trap 'sleep 1; echo "<$RUN 0>" >>/data/numbers; exit 0' TERM
fi
httpd -f -h /www &
[ "$FLAW" = late ] && { sleep 20 & wait $!; exit 1; }
wait"""

SCRIPTS = {
    "app": APP,
    "www/cgi-bin/add": r"""echo "<$RUN $QUERY_STRING>" >>/data/numbers && printf '\r\nok'""",
    "www/cgi-bin/all": r"printf '\r\n'; cat /data/numbers && echo end",
    "www/cgi-bin/store": r"printf '\r\n'; exec wget -qO- http://$STORE/cgi-bin/$QUERY_STRING",
    "www/cgi-bin/open": r"touch /tmp/sale; printf '\r\nok'",
    "www/cgi-bin/pay": r"rm /tmp/sale && printf '\r\nok'",
    "www/cgi-bin/page": r"printf '\r\n'; read shipped </shipped; echo page $VERSION $shipped $SECRET $LABEL $RUN",
}

SOLO = {
    "name": "solo",
    "version": "1",
    "driver": "container",
    "numPartitions": 1,
    "image": "box:1",
    "onDisconnect": "stop",
    "stateless": True,
    "stopGrace": "1s",
    "command": ["/bin/sleep", "9d"],
    "env": {"SERVICE": "solo"},
}


@dataclass(frozen=True)
class Stack:
    """One version of the project. Each edit switches one feature on, and a flaw keeps the version from working."""

    version: int = 0
    edits: frozenset[str] = frozenset()
    flaw: str = "good"
    has_address: bool = True

    def _service(self, name: str, role: str, **variables: object) -> dict[str, Any]:
        flaws = {self.flaw: "crash"} if self.flaw in ("store", "setup") else {"web": self.flaw}
        service: dict[str, Any] = {
            "image": "box:2" if "image" in self.edits else "box:1",
            "command": ["/app", role],
            "environment": {"SERVICE": name, "PATH": "/bin", "FLAW": flaws.get(role, ""), **variables},
        }
        if role in ("web", "store"):
            service["healthcheck"] = {"test": ["CMD", "/bin/test", "-e", "/tmp/well"], "interval": "2s", "retries": 2, "start_period": "4s"}
            service["restart"] = "always"
        return service

    def services(self) -> dict[str, dict[str, Any]]:
        store = "db" if "store" in self.edits else "store"
        front = "front" if "front" in self.edits else "web"
        after_store = {store: {"condition": "service_healthy"}}
        web = self._service(front, "web", VERSION=self.version, STORE=store, SECRET="${SECRET}", LABEL="${LABEL}")
        web |= {"ports": [f"{PORTS['port' in self.edits]}:80"], "volumes": ["./shipped:/shipped:ro"], "depends_on": dict(after_store)}
        services = {
            front: web,
            store: self._service(store, "store") | {"volumes": ["data:/data"]},
            "worker": self._service("worker", "worker") | {"scale": 2 if "workers" in self.edits else 1},
        }
        if self.flaw == "typo":
            web["command"] = ["/missing"]
        if "idle" in self.edits:
            web["x-muster"] = {"idleProbe": {"exec": {"command": ["/bin/test", "!", "-e", "/tmp/sale"]}, "periodSeconds": 1}, "maxDefer": "30s"}
        if self.has_address:
            web.setdefault("x-muster", {})["address"] = "${POS}"
        if "extra" in self.edits:
            services["extra"] = self._service("extra", "worker")
        if "setup" in self.edits or self.flaw == "setup":
            services["setup"] = self._service("setup", "setup", VERSION=self.version) | {"depends_on": after_store}
            web["depends_on"]["setup"] = {"condition": "service_completed_successfully"}
        return services

    def containers(self) -> list[str]:
        """The containers of a site that runs this version."""
        return sorted(name for name, service in self.services().items() if name != "setup" for _ in range(service.get("scale", 1)))

    def write(self, folder: Path) -> Path:
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "shipped").write_text(f"{self.version}\n")
        (folder / "compose.yaml").write_text(json.dumps({"name": "shop", "services": self.services(), "volumes": {"data": {}}}, indent=1))
        return folder / "compose.yaml"
