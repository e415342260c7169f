"""Updates that wait for a person, or for the end of a sale."""

import time
from threading import Thread

from .intent import SITES, Fate
from .plan import step
from .soak import Soak
from .stack import EDITS
from .steps import deploy, secret, sleep


@step(0.3, "a|b|c", EDITS, "none|secret|correction", is_extra=True)
def canary(soak: Soak, site: str, edits: str, meanwhile: str) -> None:
    """No other site may get the update before its promotion. From then on, Bob promotes whatever waits."""
    intent, stack = soak.intent, soak.next_stack(edits, "good")
    answer = soak.ann.run(f"{soak.deploy_line(stack)} --canary {site}", soak.seconds("wait"))
    intent.changes += 1
    intent.deploy(answer.fate, stack.version)
    if answer.fate is Fate.REJECTED:
        return
    intent.has_canary = True
    if answer.code == 0 and site in soak.judge.undisturbed_sites():
        page = soak.sites[site].page()
        soak.judge.check("false-success", "" if page and page.version == stack.version else f"the canary {site} shows {page}")
        if meanwhile == "secret":
            secret(soak, "s", "go")
        elif meanwhile == "correction":
            deploy(soak, "none", "good", "go")
        sleep(soak, "15")
        others = [name for name in SITES if name != site and max(soak.sites[name].versions_seen, default=0) >= stack.version]
        soak.judge.check("approval", f"version {stack.version} has reached {others} without approval" if others else "", needs_time=False)

    def approve() -> None:
        while intent.has_canary:
            soak.fleet.bob.call("rollout promote shop")
            time.sleep(2)

    Thread(target=approve, daemon=True).start()


@step(0.3, "a|b|c", "deploy|deploy|secret|restart", is_extra=True)
def sale(soak: Soak, site: str, change: str) -> None:
    """A sale on a site at rest survives a change."""
    till, intent = soak.sites[site], soak.intent
    answer = soak.deploy(soak.next_stack("none" if "idle" in soak.stack.edits else "idle", "good"), "wait")
    is_at_rest = answer.code == 0 and site in soak.judge.undisturbed_sites()
    is_open = till.get("open") == "ok"
    if change == "deploy":
        deploy(soak, "none", "good", "go")
    elif change == "secret":
        secret(soak, "s", "go")
    else:
        soak.change("restart shop", "go", lambda fate: None, [])
    sleep(soak, "15")
    is_lost = till.get("pay") != "ok" and is_open and is_at_rest and site in soak.judge.undisturbed_sites() and not intent.may_fail()
    soak.judge.check("interrupted", f"the {change} has ended a sale on {site}" if is_lost else "")
