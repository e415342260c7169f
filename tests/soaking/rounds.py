"""A round: its steps, the rest that must follow without help, and the repairs that prepare the next round."""

from threading import Thread

from . import configs, faults, holds, moves, pins, recoveries, rehearsals, steps
from .intent import SITES
from .plan import action_of
from .soak import Soak
from .waiting import PATIENCE, eventually, say, until

STEP_MODULES = (steps, recoveries, moves, faults, holds, pins, configs, rehearsals)
"""Importing a module adds its steps."""


def begin(soak: Soak) -> None:
    soak.fleet.start()
    for site in soak.sites.values():
        Thread(target=site.be_a_client, daemon=True).start()
    Thread(target=soak.sites["c"].watch_stop_job, daemon=True).start()
    answer = soak.deploy(soak.next_stack("none", "good"), "patient", is_first=True)
    soak.judge.check("good-deploy", answer.complaint)
    steps.strategy(soak, "together")
    soak.judge.check_growth()


def play(soak: Soak, texts: list[str]) -> None:
    judge = soak.judge
    judge.watchdog.reset()
    say(f"ROUND {' '.join(texts)}")
    # A replay has the same last steps, and so makes the same choices.
    soak.dice.seed(" ".join(texts[-3:]))
    for text in texts:
        say(f"  {text}")
        action, words = action_of(text)
        action(soak, *words)
        judge.counts["steps"] += action not in (steps.sleep, recoveries.old)
    soak.end_faults()
    steps.thaw(soak)
    if soak.intent.is_paused:
        until(lambda: resume(soak))
    say("  the faults have ended")
    if judge.check_rest("no-rest") and repair(soak) and not judge.complaints():
        pages = {name: page for name, site in soak.sites.items() if (page := site.page())}
        if judge.check("no-rest", "" if len(pages) == len(SITES) else f"only {list(pages)} still serve"):
            soak.intent.come_to_rest(pages["a"].version, pages["a"].secret, {name: page.label for name, page in pages.items()})
            judge.check_writes()
            if soak.dice.random() < 0.3:
                disturb_at_rest(soak)
    judge.check_safety()
    judge.check_growth()
    judge.tasks.clear()
    judge.interrupted.clear()
    soak.fleet.receiver.closed_by_hand &= {"hosts/flapping"}
    judge.counts["rounds"] += 1


def disturb_at_rest(soak: Soak) -> None:
    """A short fault of one agent or control node restarts no job."""
    before = soak.judge.look()
    text = f"{soak.dice.choice(['kill', 'hang', 'cut'])}:{soak.dice.choice(list(soak.fleet.machines))}:3"
    say(f"  {text} at rest")
    action, words = action_of(text)
    action(soak, *words)
    soak.end_faults()
    if soak.judge.check_rest("no-rest"):
        after = soak.judge.look()
        soak.judge.check("interrupted", "" if after == before else f"{text} has changed {before} to {after}")


def resume(soak: Soak) -> str:
    steps.resume(soak, "go")
    return "the update cannot be resumed" if soak.intent.is_paused else ""


def repair(soak: Soak) -> bool:
    """Does what the reported problems ask of an operator. Then all sites must run, without any problem or alert."""
    intent, judge, ann = soak.intent, soak.judge, soak.ann
    report = judge.report()
    problems = " ".join(report.other_problems)
    say(f"  at rest with {sorted(report.failures | report.other_problems) or 'no problem'}")
    # Rounds and repairs take half the time without a canary.
    if soak.strategy != "together":
        steps.strategy(soak, "together")
    for name in judge.tasks:
        ann.delete(f"task {name}")
    for name, site in soak.sites.items():
        if site.is_moving:
            ann.run(f"volume restore shop/{name} --cancel")
            ann.run(f"volume accept-loss shop/{name} --yes")
    if any(intent.started[site].values != {True} for site in SITES):
        steps.start(soak, "go")
    if intent.targets.values != {"abc"}:
        steps.targets(soak, "abc", "go")
    if any("bad" in value for value in intent.secret.values):
        steps.secret(soak, "s", "go")
    if report.failures or "newer/" in problems or not all(map(intent.is_good, intent.version.values)):
        answer = soak.deploy(soak.next_stack("none", "good"), "patient")
        is_canary = intent.has_canary and answer.error.get("reason") == "NEEDS_APPROVAL"
        if not judge.check("good-deploy", "" if is_canary else answer.complaint):
            return False
    if soak.has_source:
        ann.delete("gitsource stores")
        soak.has_source = False
    intent.forgive()
    if not judge.check_rest("no-recovery"):
        return False
    for site in soak.sites.values():
        site.is_moving = False
    if any(problem.startswith("backuppolicies/") for problem in judge.report().other_problems):
        for name in SITES:
            recoveries.backup(soak, name)
    if any("/drill-" in problem for problem in judge.report().other_problems):
        ann.run("backup rehearse shop", PATIENCE)
    # A host counts as flapping for a while after its last return, and no command ends that.
    intent.excused &= {"hosts/flapping"}
    return judge.check_rest("no-recovery")


def end(soak: Soak) -> None:
    for name in "shop", "solo":
        soak.ann.delete(f"deployment {name}")
    soak.judge.check("leftovers", eventually(soak.judge.leftovers))
