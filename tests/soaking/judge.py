"""The judge looks at the fleet, applies the rules, and records violations."""

import json
import os
import re
from collections import Counter
from collections.abc import Iterable
from contextlib import suppress
from functools import cache
from pathlib import Path

from . import cgroups, rules
from .cli import Answer
from .fleet import LOST_AFTER, Fleet
from .intent import SITES, Intent
from .machine import REHEARSAL, Machine
from .rules import Report, Sight
from .site import Site
from .stack import ADDRESSES
from .waiting import Stuck, Watchdog, eventually, say

LAST_REPORT = LOST_AFTER + 10
"""Seconds after a fault in which a wait may rely on an old report, or count the host as absent."""

GROWTH_MAX = {"descriptors": 40, "MiB of memory": 80, "MiB on disk": 100}
VIEWS = ("status", "rollout status shop", "rollout history shop", "get jobs -o wide", "get volumes", "get alerts", "get tasks", "get hosts")


class Judge:
    def __init__(self, fleet: Fleet, intent: Intent) -> None:
        self.fleet = fleet
        self.intent = intent
        self.sites = {name: Site(fleet.members(name), ADDRESSES[name]) for name in SITES}
        self.watchdog = Watchdog()
        self.counts = Counter({"steps": 0, "rounds": 0, "checks": 0, "violations": 0, "without verdict": 0})
        self.tasks: dict[str, set[str]] = {}
        """The sites on which each task must run."""
        self.interrupted: set[str] = set()
        """The sites on which a fault may have ended a task before its first write."""
        self.repeatable: set[str] = set()
        """The tasks that a restored control plane may run again."""
        self._first_sizes: dict[tuple[str, str], int] = {}
        self._version_of = cache(self._read_version)

    def check(self, rule: str, complaint: str, *, needs_time: bool = True) -> bool:
        """Records the result of a check. One that `needs_time` proves nothing on a starved machine."""
        self.counts["checks"] += 1
        if complaint:
            starvation = self.watchdog.starvation() if needs_time else ""
            self.counts["without verdict" if starvation else "violations"] += 1
            say(f"NO VERDICT ({starvation}) {rule}: {complaint}" if starvation else f"VIOLATION {rule}: {complaint}")
            self._save_views(f"{rule}: {complaint}")
        return not complaint

    def complaints(self) -> int:
        return self.counts["violations"] + self.counts["without verdict"]

    def _save_views(self, title: str) -> None:
        with open(f"violation-{self.complaints()}.txt", "w") as file, suppress(Stuck):
            print(title, *(f"{name}: {site.look()}" for name, site in self.sites.items()), sep="\n", file=file)
            for view in (*VIEWS, "status -o json", "status shop -o json", "get jobs -o json"):
                answer = self.fleet.ann.call(view, timeout=3)
                print(f"\n$ muster {view}\n{answer.output}{answer.errors}", file=file)

    def undisturbed_sites(self) -> list[str]:
        """The sites that are certainly in contact, and whose last reports are true."""
        if sum(node.is_undisturbed(LAST_REPORT) for node in self.fleet.nodes) < 2:
            return []
        return [name for name, site in self.sites.items() if not site.is_moving and all(host.is_undisturbed(LAST_REPORT) for host in site.hosts)]

    def look(self, sites: Iterable[str] = SITES) -> dict[str, Sight]:
        return {name: self.sites[name].look() for name in sites}

    def check_success(self, facts: Iterable[str], sites: Iterable[str] = SITES) -> None:
        """A wait has ended with 0, so its change must run at once."""
        if self.fleet.is_upgraded():
            sights = self.look(site for site in self.undisturbed_sites() if site in sites)
            self.check("false-success", rules.differences(self.intent, sights, facts))

    def check_failure(self, answer: Answer) -> None:
        """A wait has given up before its time was over, which needs a cause."""
        intent = self.intent
        is_stopped = any(started.values != {True} for started in intent.started.values())
        is_recovering = "newer/" in intent.excused or any(site.is_moving for site in self.sites.values())
        is_held = intent.is_paused or intent.is_frozen or intent.has_canary
        if self.fleet.is_upgraded() and not (intent.may_fail() or is_held or is_stopped or is_recovering):
            self.check("false-failure", f"nothing holds the change up, but its wait exits with {answer.code}: {answer.error['message']}")

    def _read_version(self, package: str) -> int:
        applications = self.fleet.ann.read(f"get package shop@{package}")
        return int(re.findall(r'"VERSION": "(\d+)"', json.dumps(applications))[0])

    def report(self) -> Report:
        shop = self.fleet.ann.read("status shop")
        problems = self.fleet.ann.read("status")["fleet"]["problems"]
        of_jobs = [problem for problem in problems if problem["deployment"] == "shop" and not problem["id"].startswith(("data/", "restore/", "newer/"))]
        failures = {problem["id"] for problem in of_jobs}
        others = {problem["id"] for problem in problems} - failures
        return Report(self._version_of(shop["spec"]["version"]), shop["state"], shop["progress"]["done"], failures, others)

    def _miscount(self, report: Report) -> str:
        copies = [(copy, job["key"]["application"]) for job in self.fleet.ann.read("get jobs")["items"] for copy in job["placements"]]
        said = Counter((copy["host"], service) for copy, service in copies if rules.is_said_to_run(copy.get("current", {})))
        real = Counter((host.name, service) for host in self.fleet.hosts for service in host.containers())
        copies_of_solo = sum(count for (_, service), count in real.items() if service == "solo")
        if report.failures and self.intent.keeps_failed_updates:
            # Jobs of the failed update keep their containers without ever counting as running.
            real &= said
        return rules.miscount(said, real) or ("" if copies_of_solo == 1 else f"the stop job runs {copies_of_solo} times")

    def _task_runs(self, name: str) -> Counter[str]:
        return Counter(site for site in SITES for file in self.fleet.shared.glob(f"tasks/{name}-{site}") for _ in file.read_text().split())

    def missing_runs(self, name: str, sites: Iterable[str]) -> str:
        lacking = set(sites) - set(self._task_runs(name))
        return f"the task {name} has not run on {sorted(lacking)}" if lacking else ""

    def unrest(self) -> str:
        report = self.report()
        return (
            rules.unrest(self.intent, self.look(), report)
            or self._miscount(report)
            or self._false_exit(report)
            or rules.first(self.missing_runs(name, sites - self.interrupted) for name, sites in self.tasks.items())
            or rules.false_alerts(report, self.fleet.receiver.alerts(), self.fleet.receiver.closed_by_hand)
        )

    def _false_exit(self, report: Report) -> str:
        if report.state == "STOPPED":
            return ""
        answer = self.fleet.ann.call("status shop --wait=1s")
        if answer.code == 0:
            text = rules.differences(self.intent, self.look(), ["version"]) if report.version in self.intent.version.values else ""
            return text and f"`status --wait` exits with 0, but {text}"
        return "" if report.failures else f"all is well, but `status --wait` exits with {answer.code}: {answer.errors}"

    def check_rest(self, rule: str) -> bool:
        return self.check(rule, eventually(self.unrest, every=1))

    def check_writes(self) -> None:
        """At rest, each site stores new numbers and serves them."""
        before = {name: len(site.required) for name, site in self.sites.items()}

        def idle() -> str:
            names = [name for name, site in self.sites.items() if len(site.required) == before[name] or not site.numbers()]
            return f"{names} do not store and serve numbers" if names else ""

        self.check("no-rest", eventually(idle))

    def check_safety(self) -> None:
        """These rules hold at any time, and at any speed."""
        for name, site in self.sites.items():
            required, acknowledged = set(site.required), set(site.acknowledged)
            served, copies = site.numbers(), site.copies()
            if served:
                self.check("lost-data", (text := rules.missing(required, served)) and f"site {name} does not serve {text}", needs_time=False)
            self.check("lost-data", (text := rules.missing(acknowledged, "".join(copies))) and f"no disk of site {name} has {text}", needs_time=False)
            self.check("two-writers", (text := rules.first(map(rules.second_writer, copies))) and f"on site {name}, {text}", needs_time=False)
        is_twice = any(site.has_run_twice for site in self.sites.values())
        self.check("runs-twice", "the stop job ran on two hosts" if is_twice else "", needs_time=False)
        for name in self.tasks.keys() - self.repeatable:
            runs = self._task_runs(name)
            self.check("task-repeated", f"the task {name} has run {dict(runs)}" if max(runs.values(), default=0) > 1 else "", needs_time=False)

    def _sizes(self, machine: Machine) -> Iterable[tuple[str, str, int]]:
        yield machine.name, "MiB on disk", machine.disk_bytes() >> 20
        for process in machine.daemon() + machine.processes("--network"):
            with suppress(OSError, IndexError):
                start = process.read("stat").rpartition(")")[2].split()[19]
                name = f"process {process.folder.name} of {machine.name} (started at tick {start})"
                yield name, "descriptors", len(os.listdir(process.folder / "fd"))
                yield name, "MiB of memory", int(process.read("status").split("RssAnon:")[1].split()[0]) >> 10

    def check_growth(self) -> None:
        for machine in self.fleet.machines.values():
            grown = []
            for name, unit, size in self._sizes(machine):
                before = self._first_sizes.setdefault((name, unit), size)
                if size > before + GROWTH_MAX[unit]:
                    grown.append(f"{name} has grown from {before} to {size} {unit}")
            self.check("growth", "; ".join(grown), needs_time=False)

    def leftovers(self) -> str:
        """Whether the hosts still have anything of jobs, after all deployments were deleted."""
        found: list[str] = []
        for host in self.fleet.hosts:
            init, *processes = host.processes()
            found += [f"{host.name}: {process.read('stat')[:40]}" for process in processes if process not in host.daemon()]
            found += [line for line in init.read("mounts").splitlines() if f"{host.data}/" in line]
            found += map(str, cgroups.find(f"{host.cgroup}/*/"))
            found += map(str, Path(host.data).glob("jobs/*"))
            found += map(str, Path(host.data).glob("data/+moves/*"))
            found += map(str, Path(host.data).glob(f"data/{REHEARSAL}"))
        return ", ".join(found)
