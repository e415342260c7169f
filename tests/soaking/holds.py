"""Updates that wait for a person, or for the end of a sale."""

import time
from threading import Thread

from .intent import SITES, Fate
from .plan import step
from .soak import Soak
from .stack import EDITS
from .steps import deploy, secret, sleep
from .waiting import eventually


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


@step(0.15, is_extra=True)
def late_crash(soak: Soak) -> None:
    """An update crashes only after it has proved healthy. The sites return without an operator, and the status says so."""
    intent = soak.intent
    soak.end_faults()
    # The newer version would stay after a one-shot service.
    good = soak.next_stack("setup" if "setup" in soak.stack.edits else "none", "good")
    has_run = soak.deploy(good, "wait").code == 0 and set(soak.judge.undisturbed_sites()) == set(SITES)
    is_held_up = intent.is_frozen or intent.is_paused or intent.has_canary or intent.keeps_failed_updates or soak.has_source
    if not has_run or is_held_up or intent.may_fail() or not soak.fleet.is_upgraded() or any(intent.should_run(site) != {True} for site in SITES):
        return

    def complaint() -> str:
        versions = {name: page and page.version for name, site in soak.sites.items() for page in [site.page()]}
        reason = soak.ann.read("status shop")["progress"]["verdict"]["reason"]
        return "" if set(versions.values()) == {good.version} and reason == "held" else f"the sites show {versions}, and the verdict is {reason}"

    if soak.deploy(soak.next_stack("none", "late"), "go").fate is Fate.ACCEPTED:
        sleep(soak, "70")
        soak.judge.check("late-crash", eventually(complaint))
    deploy(soak, "none", "good", "go")
