"""The steps that restore data or replace machines and programs."""

import copy
import re
import shutil
import signal
import time
from contextlib import ExitStack
from pathlib import Path

from . import rules, steps
from .fleet import LOST_AFTER, join_token
from .intent import SITES, Fate
from .plan import action_of, step
from .soak import Soak
from .waiting import eventually, until

AFTER_UNFINISHED_RESTORE = {"restore/shop/failed", "data/", "backuppolicies/"}
"""A restore may fail, but it must not go on for ever."""


@step(1.5, "a|c")
def backup(soak: Soak, name: str) -> None:
    site = soak.sites[name]
    before = set(site.required)
    if soak.ann.run(f"backup run shop/{name}", 40).code == 0:
        site.saved = before
    else:
        soak.intent.excused.add("backuppolicies/")


@step(1, "a|c")
def restore(soak: Soak, name: str) -> None:
    site, was_moving = soak.sites[name], soak.sites[name].is_moving
    site.is_moving = True
    answer = soak.ann.run(f"volume restore shop/{name} --allow-newer --yes", 40)
    if answer.fate is Fate.REJECTED and not was_moving:
        site.is_moving = False
        is_unknown = site.saved and answer.error.get("reason") == "NO_BACKUP"
        soak.judge.check("lost-data", answer.complaint if is_unknown else "", needs_time=False)
        return
    soak.intent.without_fallback.add(name)
    if answer.code != 0:
        site.saved &= site.required
        soak.intent.excused |= AFTER_UNFINISHED_RESTORE
    site.required = set(site.saved)
    site.is_moving = answer.code != 0


@step(2, "a|c", "deploy|rename|rollback|stop|reboot|kill", "0|1|2")
def restore_amid(soak: Soak, name: str, other: str, seconds: str) -> None:
    """A command or a fault meets a restore that is under way."""
    host = max(soak.sites[name].hosts, key=lambda host: len(host.containers())).name
    texts = {"deploy": "deploy:none:good:go", "rename": "deploy:store:good:go", "rollback": "rollback:go", "stop": f"stop:{name}:go"}
    action, words = action_of(texts.get(other, f"{other}:{host}:1"))
    backup(soak, name)
    running = soak.threads.submit(restore, soak, name)
    steps.sleep(soak, seconds)
    action(soak, *words)
    running.result()


@step(1, "good|store")
def undo(soak: Soak, flaw: str) -> None:
    """An update is rolled back with its data. Its copy must have all writes from before the update."""
    listed = {name: soak.ann.run(f"backup list shop/{name}") for name in SITES}
    before = {name: set(site.required) for name, site in soak.sites.items()}
    steps.deploy(soak, soak.dice.choice(["image", "none"]) if flaw == "good" else "image", flaw, "wait")
    was_moving = {name: site.is_moving for name, site in soak.sites.items()}
    for site in soak.sites.values():
        site.is_moving = True
    answer = soak.ann.run("rollback shop --with-data --yes", 60)
    soak.intent.changes += 1
    if answer.fate is not Fate.REJECTED:
        # After a rollback without data, this one may keep the version.
        soak.intent.roll_back(Fate.UNKNOWN)
        soak.intent.without_fallback.update(SITES)
    copies = dict(re.findall(r"(\w+) \(\w+\) to the copy (\w+)", answer.output))
    for name, site in soak.sites.items():
        if answer.fate is Fate.REJECTED or answer.code == 0 and name not in copies:
            site.is_moving = was_moving[name]
            continue
        is_new = name in copies and listed[name].code == 0 and copies[name] not in listed[name].output
        site.required = site.required & before[name] if is_new else set()
        site.saved &= site.required
        site.is_moving = answer.code != 0
        if answer.code != 0:
            soak.intent.excused |= AFTER_UNFINISHED_RESTORE


@step(0.7, "c")
def drain(soak: Soak, name: str) -> None:
    """Moves the stack to the other host without its data, which follows by a backup."""
    site = soak.sites[name]
    backup(soak, name)
    site.is_moving = True
    site.required = set()
    host = max(site.hosts, key=lambda host: len(host.containers())).name
    soak.ann.run(f"drain {host} --without-data --yes", soak.seconds("wait"))
    soak.ann.must(f"uncordon {host}")
    restore(soak, name)


@step(0.5, "a|b")
def replace(soak: Soak, name: str) -> None:
    """A machine dies. The status and an alert must say so, and a new machine takes its place."""
    site, ann = soak.sites[name], soak.ann
    (host,) = site.hosts
    backup(soak, name)
    with host.disturbed():
        host.power_off()
        soak.intent.without_fallback.add(name)
        soak.harm([name])

        def unreported() -> str:
            problems = [problem for problem in ann.read("status")["fleet"]["problems"] if problem["id"] == "lost"]
            if name not in {row["name"] for problem in problems for row in problem["examples"]}:
                return f"site {name} is off, and the status does not say so"
            return "" if "lost" in soak.fleet.receiver.alerts() else f"site {name} is off, and no alert has arrived"

        soak.judge.check("unreported", eventually(unreported, every=1))
        line = f"host replace {host.name} --yes --allow-newer --overwrite"
        if ann.run(f"{line} --dry-run").error.get("reason") == "NO_BACKUP":
            line += f" --empty shop/{name}/data"
        token = join_token(ann.must(line))
        # The writes since the last backup die with the disk.
        site.acknowledged, site.required = set(site.saved), set(site.saved)
        host.insert_empty_disk()
        host.boot("--join", token)


@step(0.7, "none|deploy|deploy|drain", "keep|accept")
def restore_control(soak: Soak, lost_change: str, choice: str) -> None:
    """All control nodes die some time after a backup. The operator follows docs/recovery.md."""
    fleet, ann, intent = soak.fleet, soak.ann, soak.intent
    soak.end_faults()
    Path("state.backup").unlink(missing_ok=True)
    ann.must("control backup state.backup")
    version, history = copy.deepcopy((intent.version, intent.history))
    if lost_change == "deploy":
        steps.deploy(soak, "none", "good", "wait")
    elif lost_change == "drain":
        drain(soak, "c")
    is_settled = soak.judge.report().is_done
    before = {site: soak.sites[site].page() for site in soak.judge.undisturbed_sites()} if is_settled else {}

    with ExitStack() as stack:
        for machine in fleet.machines.values():
            stack.enter_context(machine.disturbed())
        _replace_control_nodes(soak)
    fleet.receiver.close_all()
    soak.judge.repeatable.update(soak.judge.tasks)
    soak.harm(SITES)
    until(fleet.absent_hosts)

    def changed() -> str:
        pages = {site: (page, soak.sites[site].page()) for site, page in before.items() if page}
        return rules.first(f"site {site} went from {was} to {now}" for site, (was, now) in pages.items() if not now or now.version != was.version)

    # The agents need some seconds to get and follow their orders.
    eventually(lambda: "" if changed() else "unchanged", 8)
    soak.judge.check("downgrade", changed())
    intent.restarted_runs.clear()
    version.since_rest |= intent.version.since_rest
    intent.version, intent.history = version, history
    if choice == "keep":
        until(lambda: soak.deploy(soak.next_stack("none", "good"), "go").complaint)
    intent.excused.add("newer/")
    if choice == "accept":
        ann.run("rollout accept-backup shop")


def _replace_control_nodes(soak: Soak) -> None:
    nodes = soak.fleet.nodes
    first = nodes[0]
    for node in nodes:
        node.power_off()
    shutil.rmtree("rescued", ignore_errors=True)
    for node in nodes:
        shutil.copytree(node.data / "blobs", "rescued/blobs", dirs_exist_ok=True)
    shutil.copytree(first.data / "identity", "rescued/identity")
    # The manual demands this pause, in which all leases end.
    time.sleep(LOST_AFTER)
    for node in nodes:
        node.insert_empty_disk()
    shutil.copytree("rescued/blobs", first.data / "blobs")
    first.boot("--restore", "state.backup", "--authority", "rescued/identity")
    soak.fleet.add_other_nodes()
    until(soak.fleet.absent_nodes)
    if first.program == soak.fleet.program_under_test:
        # The command line of the last release lacks this command.
        ann = soak.fleet.ann
        usual, ann.program = ann.program, first.program
        ann.must("token confirm")
        ann.program = usual


@step(0)
def old(soak: Soak) -> None:
    """As the first step, it makes the fleet start on the last release."""


@step(0)
def upgrade(soak: Soak) -> None:
    """Upgrades the next control node, or else the next agent, or else the command line."""
    fleet, program = soak.fleet, soak.fleet.program_under_test
    machine = next((machine for machine in fleet.machines.values() if machine.program != program), None)
    if not machine:
        fleet.ann.program = fleet.bob.program = program
        return
    with machine.disturbed():
        machine.install(program)
        before = machine.daemon()
        for daemon in before:
            daemon.send(signal.SIGTERM)
        until(lambda: f"{machine.name} does not restart" if machine.daemon() in ([], before) else "")
    if machine in fleet.nodes:
        until(fleet.absent_nodes)
