"""A site from outside, with the client that writes to it all the time."""

import itertools
import time
from contextlib import closing, suppress
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException

from .machine import REHEARSAL, Machine
from .rules import Page, Sight
from .stack import PORTS


@dataclass
class Site:
    hosts: list[Machine]
    address: str
    without_address: set[int] = field(default_factory=set)
    """The versions that the last release has deployed. Only these may be reached at the address of a host."""
    acknowledged: set[int] = field(default_factory=set)
    """These numbers must be on one of the site's disks."""
    required: set[int] = field(default_factory=set)
    """These must be in the copy that the site serves."""
    saved: set[int] = field(default_factory=set)
    """These must be in the newest backup."""
    is_moving: bool = False
    """During a restore or a drain, new numbers may stay behind in another copy."""
    versions_seen: set[int] = field(default_factory=set)
    has_run_twice: bool = False

    def _has_address(self) -> bool:
        return any(host.has_address(self.address) for host in self.hosts)

    def _addresses(self) -> list[str]:
        # A call of an address that no host has would take seconds to fail.
        if self._has_address():
            return [self.address]
        return [host.address for host in self.hosts if host.is_on()] if self.without_address else []

    def get(self, path: str) -> str:
        for address, port in itertools.product(self._addresses(), PORTS):
            with suppress(OSError, HTTPException), closing(HTTPConnection(address, port, timeout=4)) as http:
                http.request("GET", f"/cgi-bin/{path}")
                return http.getresponse().read().decode(errors="replace").strip()
        return ""

    def page(self) -> Page | None:
        match self.get("page").split(" "):
            case "page", version, shipped, secret, label, run:
                self.versions_seen.add(int(version))
                if int(version) in self.without_address or self._has_address():
                    return Page(int(version), shipped, secret, label, run)
        return None

    def numbers(self) -> str:
        """The store's file, or an empty text without a complete answer."""
        text = self.get("store?all")
        return text if text.endswith("end") else ""

    def copies(self) -> list[str]:
        """The store's file in each volume on the site's disks."""
        return [file.read_text(errors="replace") for host in self.hosts for file in host.data.glob("data/**/numbers") if REHEARSAL not in file.parts]

    def look(self) -> Sight:
        containers = sorted(name for host in self.hosts for name in host.containers() if name != "solo")
        return Sight(self.page(), containers, self.get("store?page").startswith("page"))

    def be_a_client(self) -> None:
        for number in itertools.count(1):
            was_moving = self.is_moving
            if self.get(f"store?add?{number}") == "ok":
                self.acknowledged.add(number)
                if not was_moving and not self.is_moving:
                    self.required.add(number)
            self.page()
            time.sleep(1)

    def watch_stop_job(self) -> None:
        while True:
            # The second look at each host rules out a move between two looks.
            self.has_run_twice |= all("solo" in host.containers() for host in self.hosts * 2)
            time.sleep(0.5)
