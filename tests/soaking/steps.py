"""The daily commands of operators."""

import json
import re
import time
from pathlib import Path
from typing import Any

from .cli import manifest
from .intent import SITES, Fate
from .plan import step
from .soak import SELECTORS, WAIT, Soak, cluster_flag, sites_of
from .stack import EDITS, FLAWS
from .waiting import PATIENCE, eventually, until

STRATEGIES: dict[str, dict[str, Any]] = {"canary": {}, "together": {"waves": [{"percent": 100}]}, "pause": {"onFailure": "pause"}}


@step(0, "SECONDS")
def sleep(soak: Soak, seconds: str) -> None:
    """Lets the next step meet a later phase of the earlier ones."""
    time.sleep(int(seconds))


@step(4, EDITS, "good", WAIT)
@step(1.5, EDITS, FLAWS, WAIT)
def deploy(soak: Soak, edits: str, flaw: str, wait: str) -> None:
    soak.deploy(soak.next_stack(edits, flaw), wait)


@step(3.5, WAIT)
def rollback(soak: Soak, wait: str) -> None:
    is_possible = soak.intent.can_roll_back()
    answer = soak.change("rollback shop", wait, soak.intent.roll_back)
    is_refused = is_possible and answer.error.get("reason") == "FIELD"
    soak.judge.check("false-failure", answer.complaint if is_refused else "", needs_time=False)
    soak.confirm(answer, wait)


@step(5, "s|s|s|s|bad", WAIT)
def secret(soak: Soak, prefix: str, wait: str) -> None:
    value = f"{prefix}{next(soak.serial)}"
    soak.change(f"secret set key value={value}", wait, lambda fate: soak.intent.secret.ask(fate, value), ["secret"])


@step(3, "a|b|c", WAIT)
def label(soak: Soak, site: str, wait: str) -> None:
    value = f"l{next(soak.serial)}"
    soak.change(f"cluster label {site} tag={value}", wait, lambda fate: soak.intent.labels[site].ask(fate, value), ["label"], [site])


@step(3, "all|a|c", WAIT)
def restart(soak: Soak, where: str, wait: str) -> None:
    before = {site: soak.sites[site].page() for site in sites_of(where)}
    answer = soak.change(f"restart shop{cluster_flag(where)}", wait, lambda fate: None, [], sites_of(where))
    if answer.fate is Fate.ACCEPTED and soak.fleet.is_upgraded():
        soak.intent.restarted_runs |= {page.run for page in before.values() if page}
    if answer.code == 0 and wait != "go" and soak.fleet.is_upgraded():
        running = [site for site in soak.judge.undisturbed_sites() if soak.intent.should_run(site) == {True}]
        same = [site for site in running if before.get(site) and soak.sites[site].page() == before[site]]
        soak.judge.check("false-success", f"the restart has not reached {same}" if same else "")


@step(3, "all|all|a|c", WAIT)
def stop(soak: Soak, where: str, wait: str) -> None:
    def note(fate: Fate) -> None:
        for site in sites_of(where):
            soak.intent.started[site].ask(fate, False)
            if fate is not Fate.REJECTED:
                soak.intent.without_fallback.add(site)

    soak.change(f"stop shop{cluster_flag(where)} --yes", "patient" if wait == "wait" else wait, note, ["stop"], sites_of(where))


@step(3, WAIT)
def start(soak: Soak, wait: str) -> None:
    def note(fate: Fate) -> None:
        for started in soak.intent.started.values():
            started.ask(fate, True)

    soak.change("start shop", wait, note, [])


@step(2, "secret|secret|label|restart", EDITS, "0|2", "wait|go")
def overtake(soak: Soak, change: str, edits: str, seconds: str, wait: str) -> None:
    """An update overtakes an unfinished change, and the operator takes the update back."""
    if change == "secret":
        secret(soak, "s", "go")
    elif change == "label":
        label(soak, "c", "go")
    else:
        restart(soak, "all", "go")
    deploy(soak, edits, "good", "go")
    sleep(soak, seconds)
    rollback(soak, wait)


@step(2, "all|all|a|c", EDITS, "go|go|undo")
def deploy_stopped(soak: Soak, where: str, edits: str, then: str) -> None:
    """An update during a break, which the operator may take back once it runs."""
    stop(soak, where, "go")
    deploy(soak, edits, "good", "go")
    start(soak, "go" if then == "go" else "wait")
    if then == "undo":
        rollback(soak, "wait")


@step(2, "abc|ab|bc", WAIT)
def targets(soak: Soak, sites: str, wait: str) -> None:
    soak.intent.without_fallback |= set(SITES) - set(sites)
    soak.change(f"deploy --name shop --keep-version --selector {SELECTORS[sites]} --yes", wait, lambda fate: soak.intent.targets.ask(fate, sites))


@step(1, "a|c", "0|2|6")
def reselect(soak: Soak, site: str, seconds: str) -> None:
    """A site loses its label by mistake."""
    soak.intent.without_fallback.add(site)
    soak.ann.must(f"cluster label {site} kind- --yes")
    sleep(soak, seconds)
    soak.ann.must(f"cluster label {site} kind=shop")


@step(0, "canary|together|pause")
def strategy(soak: Soak, name: str) -> None:
    def patch() -> str:
        # The revision keeps the export from undoing an automatic rollback.
        revision = soak.ann.read("status")["fleet"]["revision"]
        text = soak.ann.must("get deployment/shop --export -o yaml")
        head, _, spec = text.partition("\nspec:\n")
        fields = [field for field in re.split(r"(?m)^(?=  \w)", spec + "\n") if not field.startswith("  strategy:")]
        Path("shop.yaml").write_text(f"{head}\nspec:\n{''.join(fields)}  strategy: {json.dumps(STRATEGIES[name])}\n")
        return soak.ann.run(f"apply -f shop.yaml --at-revision {revision}").complaint

    soak.strategy = name
    soak.intent.keeps_failed_updates |= name == "pause"
    soak.intent.changes += 1
    until(patch)


@step(1.5)
def pause(soak: Soak) -> None:
    soak.intent.is_paused |= soak.ann.run("rollout pause shop").fate is not Fate.REJECTED


@step(1.5, WAIT)
def resume(soak: Soak, wait: str) -> None:
    def note(fate: Fate) -> None:
        soak.intent.is_paused &= fate is Fate.UNKNOWN

    soak.change("rollout resume shop", wait, note)


@step(1.5)
def freeze(soak: Soak) -> None:
    """Begins a freeze, which lasts until `thaw` or the end of the round."""
    soak.ann.apply("Window", "holidays", {"freeze": True, "start": "2020-01-01T00:00", "end": "2099-01-01T00:00"})
    soak.intent.is_frozen = True


@step(1)
def thaw(soak: Soak) -> None:
    if soak.intent.is_frozen:
        for version, sites in soak.frozen_updates:
            updated = [site for site in sites - soak.intent.without_fallback if version in soak.sites[site].versions_seen]
            soak.judge.check("freeze", f"version {version} has reached {updated} during a freeze" if updated else "", needs_time=False)
        soak.frozen_updates.clear()
        soak.ann.delete("window holidays")
        soak.intent.is_frozen = False


@step(1, EDITS)
def deploy_frozen(soak: Soak, edits: str) -> None:
    """A site that serves must not get an update during a freeze."""
    freeze(soak)
    deploy(soak, edits, "good", "wait")
    soak.frozen_updates.append((soak.stack.version, set(SITES) - soak.intent.without_fallback))


@step(0.5)
def recreate(soak: Soak) -> None:
    """Deletes the deployment, and deploys again. The volumes stay."""
    intent = soak.intent
    soak.ann.delete(f"deployment shop --wait={PATIENCE}s")
    intent.history.clear()
    intent.targets.ask(Fate.ACCEPTED, "abc")
    intent.without_fallback |= set(SITES)
    intent.is_paused = False
    for started in intent.started.values():
        started.ask(Fate.ACCEPTED, True)
    soak.strategy = "canary"
    stack = soak.next_stack("none", "good")
    until(lambda: soak.deploy(stack, "go", is_first=True).complaint)


@step(3, EDITS, f"good|good|good|good|good|good|good|good|{FLAWS}", WAIT)
def commit(soak: Soak, edits: str, flaw: str, wait: str) -> None:
    """Deploys through a Git source, which manages the same deployment as the other steps."""
    repository, intent, stack = soak.fleet.repository, soak.intent, soak.next_stack(edits, flaw)
    stack.write(repository.folder / "shop")
    variables = {"LABEL": "${cluster.labels.tag}", "POS": "${cluster.labels.pos}", "SECRET": {"secret": {"name": "key", "key": "value"}}}
    compose = {"path": "../shop/compose.yaml", "variables": variables}
    spec = {"targets": {"selector": {"kind": "shop"}}, "strategy": STRATEGIES[soak.strategy], "compose": compose}
    (repository.folder / "stores").mkdir(exist_ok=True)
    (repository.folder / "stores/shop.json").write_text(json.dumps(manifest("Deployment", "shop", spec)))
    commit_id = repository.commit()
    if not soak.has_source:
        soak.ann.apply("GitSource", "stores", {"url": repository.URL, "path": "stores", "ca": repository.certificate, "removalLimit": 10})
        soak.has_source = True
    intent.excused.add("gitsources/stores/drift")

    def unapplied() -> str:
        answer = soak.ann.call("source sync stores -o json")
        status = json.loads(answer.output or "{}")
        if answer.error.get("reason") == "COMMIT_WAITING":
            # No version gives up the volume, and the source may remove applications.
            soak.judge.check("needless-approval", f"the commit waits because of {status['commits'][0]['removals']}", needs_time=False)
            soak.ann.run("source approve stores --yes")
        return "" if status.get("applied") == commit_id else f"the commit is not applied: {answer.complaint}"

    def note(_: Fate) -> None:
        intent.deploy(Fate.ACCEPTED, stack.version)
        intent.targets.ask(Fate.ACCEPTED, "abc")

    until(unapplied, every=1)
    soak.confirm(soak.change(f"source status stores --commit {commit_id}", wait, note), wait)


@step(0.3, is_extra=True)
def prune(soak: Soak) -> None:
    """Later rollbacks, fallbacks and restores show whether it has taken too much. Both pushed tags are among the newest two."""
    soak.ann.run("prune --older-than 0s --keep 2 --yes")


@step(2, "a|c|all", "wait|go")
def task(soak: Soak, where: str, wait: str) -> None:
    """Each run adds a line to a file outside the fleet."""
    name, sites = f"t{next(soak.serial)}", sites_of(where)
    flags = " ".join(f"--cluster {site}" for site in sites) + (" --detach" if wait == "go" else "")
    script = f"echo run >>/runs/{name}-$SITE; sleep 1"
    answer = soak.ann.run(f"run box:1 --name {name} {flags} -e SITE=${{cluster.name}} -v {soak.fleet.shared}/tasks:/runs -- /bin/sh -c '{script}'")
    soak.judge.tasks[name] = set(sites) if answer.fate is Fate.ACCEPTED else set()
    if answer.code == 0 and wait == "wait":
        soak.judge.check("false-success", soak.judge.missing_runs(name, set(sites) & set(soak.judge.undisturbed_sites())))


@step(2, "deploy|deploy|rollback|restart|secret", "together|after")
def two_operators(soak: Soak, command: str, order: str) -> None:
    """Ann deploys and waits. Bob gives his command at the same time, or as soon as he sees hers."""
    intent, bob = soak.intent, soak.fleet.bob
    hers = soak.next_stack("none", "good")
    generation = soak.generation(bob)
    waiting = soak.threads.submit(soak.ann.run, soak.deploy_line(hers), soak.seconds("wait"))
    is_ordered = order == "after" and not eventually(lambda: "" if waiting.done() or soak.generation(bob) > generation else "unseen", 10, every=0.2)
    his = soak.next_stack("none", "good") if command == "deploy" else hers
    value = f"s{next(soak.serial)}"
    lines = {"deploy": soak.deploy_line(his), "rollback": "rollback shop", "restart": "restart shop", "secret": f"secret set key value={value}"}
    fate = bob.run(lines[command]).fate
    answer = waiting.result()
    intent.changes += 2

    def note_his(fate: Fate) -> None:
        if command == "deploy":
            intent.deploy(fate, his.version)
        elif command == "rollback":
            intent.roll_back(fate)
        elif command == "secret":
            intent.secret.ask(fate, value)

    # An automatic rollback is a generation too, so a new generation proves the order only if nothing can fail.
    is_ordered &= not intent.may_fail()
    if not is_ordered and fate is Fate.ACCEPTED and command in ("deploy", "rollback"):
        note_his(Fate.ACCEPTED)
    intent.deploy(answer.fate, hers.version)
    if_she_is_last = set(intent.version.values)
    note_his(fate)
    if not is_ordered:
        intent.deploy(Fate.ACCEPTED, *intent.version.values, *if_she_is_last)
    if answer.code == 0 and soak.fleet.is_upgraded():
        sites = [site for site in soak.judge.undisturbed_sites() if intent.should_run(site) == {True}]
        soak.judge.look(sites)
        unreached = [site for site in sites if hers.version not in soak.sites[site].versions_seen]
        soak.judge.check("false-success", f"version {hers.version} has never run on {unreached}" if unreached else "")
