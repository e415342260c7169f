"""A host gets a configuration and loses it again, while its agent or its machine dies."""

import json
from pathlib import Path

from . import rules
from .faults import HOSTS
from .plan import action_of, step
from .soak import Soak
from .steps import sleep
from .waiting import PATIENCE, Stuck, eventually

TRIAL_PATIENCE = 3 * PATIENCE
"""Seconds for a change of a configuration. A trial alone may take two minutes."""


@step(0.3, HOSTS, "good|good|bad", "kill|kill|reboot|cut|full_disk", "0|1|6|12", is_extra=True)
def configure(soak: Soak, name: str, flaw: str, fault: str, seconds: str) -> None:
    """The step ends with the deletion, so the other steps know no configurations."""
    if not soak.fleet.is_upgraded() or soak.intent.may_fail():
        return
    config = f"c{next(soak.serial)}"
    # All machines see the same files, so each configuration has its own.
    file = Path(f"{config}.conf").absolute()
    file.write_text(rules.ORIGINAL)

    def disturb(kind: str) -> None:
        action, words = action_of(f"{kind}:{name}:1")
        action(soak, *words)

    def has_not_ended() -> str:
        runs = soak.ann.read(f"get operation config-{config}")["operation"].get("runs", [])
        if not runs or runs[0]["state"] in ("WAITING", "RUNNING"):
            return f"the configuration has not ended: {runs}"
        verdict = rules.misconfiguration(runs[0]["state"], runs[0]["text"], file.read_text(), None if flaw == "bad" else f"{name}\n")
        soak.judge.check("configuration", verdict, needs_time=False)
        return ""

    def is_not_removed() -> str:
        answer = soak.ann.call(f"get operation config-{config} -o json")
        if answer.code == 0 and json.loads(answer.output)["operation"]["state"] == "FAILED":
            soak.ann.run(f"retry operation config-{config}")
        return "" if answer.error.get("code") == "NOT_FOUND" else f"the configuration is not removed: {answer.output}{answer.errors}"

    settings = Path(f"{name}.toml")
    if not settings.read_text():
        settings.write_text("[host]\nmanaged = true\n")
        disturb("kill")
    spec = {"hosts": [name], "files": {str(file): {"text": "${host.name}\n"}}, "reload": "false" if flaw == "bad" else "true", "soak": "1s", "now": True}
    soak.ann.apply("HostConfig", config, spec)
    for complaint in has_not_ended, is_not_removed:
        sleep(soak, seconds)
        disturb(fault)
        if text := eventually(complaint, TRIAL_PATIENCE, every=1):
            raise Stuck(text)
        soak.ann.delete(f"hostconfig {config}")
    soak.judge.check("configuration", "" if file.read_text() == rules.ORIGINAL else f"the deletion has left {file.read_text()!r}", needs_time=False)
