"""One site stays behind while the others change."""

from .intent import SITES, Fate
from .plan import step
from .soak import Soak
from .stack import EDITS
from .waiting import until


@step(0.3, "a|b|c", EDITS, "keep|back", is_extra=True)
def pin(soak: Soak, site: str, edits: str, how: str) -> None:
    """A pinned site gets a secret, but no update. The step ends with the unpin, so the other steps know no pins."""
    intent, others = soak.intent, [name for name in SITES if name != site]
    if not soak.is_calm():
        return
    first = soak.next_stack("none", "good")
    if soak.deploy(first, "wait").code != 0 or how == "back" and soak.deploy(soak.next_stack("none", "good"), "wait").code != 0:
        return
    answer = soak.ann.run(f"{'rollback' if how == 'back' else 'rollout pin'} shop --cluster {site}", soak.seconds("wait"))
    if answer.fate is Fate.REJECTED:
        return

    def check(facts: str) -> None:
        page = soak.sites[site].page()
        if answer.code == 0 and page and site in soak.judge.undisturbed_sites():
            soak.judge.check("pin", "" if page.version == first.version else f"{site} is pinned to {first.version}, but shows {page} after {facts}")

    check("its wait")
    stack = soak.next_stack(edits, "good")
    soak.change(soak.deploy_line(stack), "wait", lambda fate: intent.deploy(fate, stack.version), sites=others)
    value = f"s{next(soak.serial)}"
    soak.change(f"secret set key value={value}", "wait", lambda fate: intent.secret.ask(fate, value), ["secret"])
    check("an update and a secret")

    def unpin() -> str:
        complaint = soak.ann.run(f"rollout unpin shop --cluster {site}").complaint
        if complaint:
            # A fault may have made the update fail.
            soak.ann.run("rollout resume shop")
        return complaint

    intent.changes += 1
    intent.version.since_rest.add(first.version)
    until(unpin, every=1)
