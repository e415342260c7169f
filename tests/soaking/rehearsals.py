"""Drills and rehearsed updates. If one wrote to the live data, the rule about two writers would notice."""

from . import recoveries
from .plan import step
from .soak import Soak
from .stack import EDITS, Stack
from .waiting import PATIENCE, until


@step(0.3, "a|c", is_extra=True)
def drill(soak: Soak, site: str) -> None:
    if not soak.is_calm():
        return
    recoveries.backup(soak, site)
    answer = soak.ann.run(f"backup rehearse shop/{site}", PATIENCE)
    if answer.code != 0:
        soak.intent.excused.add("backuppolicies/")
    if soak.is_calm() and site in set(soak.judge.undisturbed_sites()) - soak.judge.interrupted:
        soak.judge.check("rehearsal", answer.complaint if answer.error.get("reason") == "REHEARSAL_FAILED" else "")


@step(0.3, EDITS, "good|good|crash|store|setup", is_extra=True)
def rehearse(soak: Soak, edits: str, flaw: str) -> None:
    """The step ends with an update that turns rehearsals off, so the other steps know none."""

    def deploy(stack: Stack, flag: str, wait: str) -> str:
        return soak.change(f"{soak.deploy_line(stack)} {flag}", wait, lambda fate: soak.intent.deploy(fate, stack.version)).complaint

    if not soak.is_calm() or soak.deploy(soak.next_stack("none", "good"), "wait").code != 0:
        return
    before = soak.judge.look(soak.judge.undisturbed_sites())
    complaint = deploy(soak.next_stack(edits, flaw), "--rehearse", "patient")
    if flaw != "good" and not soak.intent.is_harmed:
        after = soak.judge.look(site for site in soak.judge.undisturbed_sites() if site in before)
        changed = {site: sight for site, sight in after.items() if sight != before[site]}
        soak.judge.check("rehearsal", f"a bad version has changed {before} to {changed}" if changed else "" if complaint else "a bad version has passed")
    last = soak.next_stack("none", "good")
    until(lambda: deploy(last, "--rehearse=false", "go"), every=1)
