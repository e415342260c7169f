#!/usr/bin/env python3
"""Times reads, plans and small writes through the CLI, REST and the console: docs/performance.md.

Run it with `tests/parts/env.sh` sourced: muster-fleet sites 10 10000 --idle --rest-s 5 --then bench/features.py
The steps take turns, so that no answer is still in a node's cache when its step is repeated. A round that would end too late is left out.
"""

import json
import os
import shlex
import ssl
import statistics
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests/browser"))

from console import Tab, chromium, muster
from playwright.sync_api import Error as BrowserError

ROUNDS = 3
STEP_MAX_S = 15
END = time.monotonic() + 160
WEB = os.environ["MUSTER_WEB"]
TLS = ssl.create_default_context(cafile=f"{os.environ['MUSTER_IDENTITY']}/ca.pem")
ROLES = {"a tenth of the sites": "support --selector till=yes", "all sites": "support --selector kind=shop", "a deployer": "deployer --deployment app0"}
CONFIG = "{apiVersion: muster/v1, kind: HostConfig, metadata: {name: all}, spec: {allow: [groups=dialout]}}"
LABEL = "{apiVersion: muster/v1, kind: Cluster, metadata: {name: c3, labels: {kind: closed}}}"
APP, HOST, PLAN = {"resource": "tenants/acme/deployments/app0"}, {"resource": "tenants/acme/hosts/h3"}, {"validate_only": True}
ACME = {"tenant": "acme"}
UPDATE = {**ACME, **PLAN, "name": "app0", "keep_version": True, "env": {"V": {"literal": "3"}}}
MANIFESTS = {**ACME, **PLAN, "allow_removal": ["cluster"]}

# The words of the CLI, and the call of REST with its fields, that do about the same.
Action = tuple[str, str, Mapping[str, object]]
EVERYDAY: list[Action] = [
    ("status", "Fleet/GetSummary", ACME),
    ("status app0", "Deployments/Get", APP),
    ("get deployments", "Deployments/List", ACME),
    ("get hosts", "Hosts/List", ACME),
    ("get jobs --cluster c0", "Jobs/List", {**ACME, "cluster": "c0"}),
    ("find clusters", "Fleet/List", {**ACME, "kind": "clusters", "order_by": "health"}),
    ("describe deployment app0", "Fleet/GetRollout", APP),
    ("role can", "Callers/GetPermissions", ACME),
]
PLAN_UPDATE: Action = ("deploy --name app0 --keep-version --env V=3 --dry-run", "Deployments/Deploy", UPDATE)
ROLLBACK: Action = ("rollback app0 --dry-run", "Deployments/Rollback", {**APP, **PLAN})
RESTART: Action = ("restart app0 --cluster c0 --dry-run", "Jobs/Restart", {**APP, **PLAN, "cluster": "c0"})
ADMIN: list[Action] = [
    *EVERYDAY,
    PLAN_UPDATE,
    RESTART,
    ("describe host h3", "Hosts/Get", HOST),
    ("rollout status app0", "Deployments/ListClusters", APP),
    ("get events", "Events/List", ACME),
    ("get alerts", "Alerts/List", ACME),
    ("get volumes", "Volumes/List", ACME),
    ("get rehearsals app0", "Backups/ListRehearsals", {**ACME, "deployment": "app0"}),
    ("doctor", "Volumes/Review", ACME),
    ROLLBACK,
    ("rollback app0 --cluster c1 --dry-run", "Deployments/Pin", {**APP, **PLAN, "cluster": "c1", "roll_back": True}),
    ("rollout pin app0 --cluster c2", "Deployments/Pin", {**APP, "cluster": "c2"}),
    ("rollout unpin app0 --cluster c2", "Deployments/Unpin", {**APP, "cluster": "c2"}),
    ("host allow groups=dialout --all --dry-run", "Infrastructure/Allow", {**ACME, **PLAN, "allow": ["groups=dialout"], "all": True}),
    ("plan -f -", "Apply/ApplyManifests", {**MANIFESTS, "files": [{"name": "config.yaml", "text": CONFIG}]}),
    ("cluster label c3 kind=closed --dry-run", "Apply/ApplyManifests", {**MANIFESTS, "mode": "patch", "files": [{"name": "c3.yaml", "text": LABEL}]}),
    ("drain h3 --dry-run", "Hosts/Cordon", {**HOST, **PLAN, "cordoned": True, "drain": True}),
    ("host distrust h3 --reason stolen --dry-run", "Hosts/Distrust", {**HOST, **PLAN, "reason": "stolen"}),
    ("silence --cluster c3 --for 1h --name c3", "Alerts/Silence", {**ACME, "name": "c3", "spec": {"cluster": "c3", "reason": "closed"}, "duration": "1h"}),
]
ACTIONS = {"": ADMIN, "a tenth of the sites": [*EVERYDAY, RESTART], "all sites": EVERYDAY, "a deployer": [PLAN_UPDATE, ROLLBACK]}
PAGES = {
    "": ["", "deployments/app0", "edit/app0", "clusters/c1", "hosts", "hosts/h3", "volumes", "backups", "operations", "access", "permissions"],
    "all sites": ["", "deployments/app0"],
}
# Goes to a path, if there is one, and waits for the page's first frame. Playwright's own waits look too rarely.
SHOW = """async ([path, ms]) => {
  const [before, end] = [path !== null && document.querySelector("main.page"), performance.now() + ms];
  if (path !== null) location.hash = `#/acme/${path}`;
  while ([null, before].includes(document.querySelector("main.page:not([aria-busy]):has(h1)"))) {
    if (performance.now() > end) throw new Error("the page was not shown in time");
    await new Promise(requestAnimationFrame);
  }
}"""


class StepError(Exception):
    """The product's own message about a failed step."""


@dataclass
class Step:
    way: str
    title: str
    role: str
    work: Callable[[], object]
    times_ms: list[float] = field(default_factory=list)
    failure: str = ""

    def run(self) -> None:
        began = time.monotonic()
        try:
            if began > END:
                raise StepError("the run had no time left")
            self.work()
            self.times_ms.append(1_000 * (time.monotonic() - began))
        except (StepError, OSError, subprocess.TimeoutExpired, BrowserError, AssertionError) as error:
            self.failure = " ".join(str(error).replace("|", "/").split())[:300] or repr(error)

    def median_ms(self) -> float:
        return float("inf") if self.failure else statistics.median(self.times_ms)

    def row(self) -> str:
        figures = f"failed: {self.failure} |" if self.failure else f"{self.median_ms():,.0f} | {self.times_ms[0]:,.0f}"
        return f"| {self.way} | {self.title} | {self.role} | {figures} |"


def cli(words: str, token: str = "") -> str:
    env = {name: value for name, value in os.environ.items() if not (token and name == "MUSTER_IDENTITY")} | ({"MUSTER_TOKEN": token} if token else {})
    done = subprocess.run([env["MUSTER"], *shlex.split(words)], env=env, input=CONFIG, capture_output=True, text=True, timeout=STEP_MAX_S, check=False)
    if done.returncode != 0:
        raise StepError(f"exit code {done.returncode}: {done.stderr or done.stdout[-250:]}")
    return done.stdout.strip()


def rest(call: str, fields: Mapping[str, object], token: str) -> None:
    request = urllib.request.Request(f"{WEB}/v1/{call}", json.dumps(fields).encode(), {"Authorization": f"Bearer {token}"})
    try:
        with urllib.request.urlopen(request, timeout=STEP_MAX_S, context=TLS) as answer:
            answer.read()
    except urllib.error.HTTPError as error:
        raise StepError(f"status {error.code}: {error.read().decode()}") from error


def show(tab: Tab, path: str | None) -> None:
    tab.errors.clear()
    tab.page.evaluate(SHOW, [path, STEP_MAX_S * 1_000])
    if errors := tab.errors + tab.page.locator("main > .alert[role=alert]").all_inner_texts():
        raise StepError(errors[0])


def sign_in(tab: Tab, token: str) -> None:
    tab.page.goto(f"{WEB}/ui/#code={token}", timeout=STEP_MAX_S * 1_000)
    show(tab, None)


def token_of(name: str, roles: str) -> str:
    muster("role", "bind", name, *roles.split())
    return muster("token", "create", "--kind", "api", "--name", name)


def main() -> int:
    tokens = {"": token_of("timer", "admin --everywhere")}
    tokens |= {role: token_of(f"timer-{number}", f"{roles} --tenant acme") for number, (role, roles) in enumerate(ROLES.items())}
    # An update that waits at its canary gives the rollbacks something to undo, and leaves the fleet at rest.
    canary = Step("CLI", "`deploy --canary c1`, once", "", partial(cli, "deploy --name app0 --keep-version --env V=canary --canary c1"))
    canary.run()
    actions = [(role, *action) for role, own in ACTIONS.items() for action in own]
    steps = [Step("CLI", f"`{words}`", role, partial(cli, words, role and tokens[role])) for role, words, _, _ in actions]
    steps += [Step("REST", f"`{call}`, for `{words}`", role, partial(rest, call, fields, tokens[role])) for role, words, call, fields in actions]
    with chromium() as browser:
        for role, paths in PAGES.items():
            tab = Tab(browser, "about:blank")
            steps.append(Step("console", "sign-in, and the overview", role, partial(sign_in, tab, tokens[role])))
            steps += [Step("console", f"/{path}", role, partial(show, tab, path)) for path in reversed(paths)]
            # An open console follows the fleet, which would warm the caches for the other steps.
            steps.append(Step("", "", role, partial(tab.page.goto, "about:blank")))
        rounds, round_s = 0, 0.0
        while rounds == 0 or (rounds < ROUNDS and time.monotonic() + round_s < END):
            began = time.monotonic()
            for step in steps:
                step.run()
            rounds, round_s = rounds + 1, time.monotonic() - began
    shown = sorted((step for step in [canary, *steps] if step.way), key=Step.median_ms, reverse=True)
    print(f"| by | step, with {int(os.environ['MUSTER_SITES']):,} sites | limited to | ms, median of {rounds} | ms, first |\n|---|---|---|---|---|")
    print(*(step.row() for step in shown), "", sep="\n")
    return int(any(step.failure for step in shown))


if __name__ == "__main__":
    sys.exit(main())
