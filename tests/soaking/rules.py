"""The comparisons of intent, reality and muster's reports. Each returns a complaint, or an empty text."""

import re
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field

from .intent import Intent


@dataclass(frozen=True)
class Page:
    """The answer of a site's web server."""

    version: int
    shipped: str
    secret: str
    label: str
    run: str


@dataclass(frozen=True)
class Sight:
    """A site as its customers and its kernel see it."""

    page: Page | None
    containers: list[str]
    has_store: bool


@dataclass(frozen=True)
class Report:
    """The claims of `muster status`."""

    version: int
    state: str
    is_done: bool
    failures: set[str] = field(default_factory=set)
    """The problems of the deployment."""
    other_problems: set[str] = field(default_factory=set)


ALL_FACTS = ("version", "secret", "label", "stop")


def first(complaints: Iterable[str]) -> str:
    return next(filter(None, complaints), "")


def broken(intent: Intent, sight: Sight) -> str:
    """Whether a site serves one whole version."""
    page = sight.page
    if not page or not sight.has_store:
        return f"does not serve: {sight}"
    if page.shipped != str(page.version) or sight.containers != intent.stacks[page.version].containers():
        return f"runs a mixture of versions: {sight}"
    return ""


def site_difference(intent: Intent, site: str, sight: Sight, facts: Iterable[str]) -> str:
    should_run = intent.should_run(site)
    if False in should_run and not sight.page and not sight.containers:
        return ""
    if True not in should_run:
        return f"should be stopped: {sight}" if "stop" in facts else ""
    if not sight.page or not sight.has_store or "version" in facts and broken(intent, sight):
        return broken(intent, sight)
    wanted: dict[str, set[int] | set[str]] = {"version": intent.version.values, "secret": intent.secret.values, "label": intent.labels[site].values}
    for fact, values in wanted.items():
        if fact in facts and getattr(sight.page, fact) not in values:
            return f"has the {fact} {getattr(sight.page, fact)} instead of {' or '.join(map(str, values))}"
    return ""


def disagreement(sights: dict[str, Sight], fact: str) -> str:
    values = {site: getattr(sight.page, fact) for site, sight in sights.items() if sight.page}
    return f"the sites differ in their {fact}: {values}" if len(set(values.values())) > 1 else ""


def differences(intent: Intent, sights: dict[str, Sight], facts: Iterable[str] = ALL_FACTS) -> str:
    """Whether the sites run what was asked for, and agree where several outcomes are allowed."""
    found = [f"site {site} {text}" for site, sight in sights.items() if (text := site_difference(intent, site, sight, facts))]
    return "; ".join(found) or first(disagreement(sights, fact) for fact in ("version", "secret") if fact in facts)


def bad_fallback(intent: Intent, sights: dict[str, Sight]) -> str:
    """Whether the sites are where a failed update may leave them."""
    # A change of the secret continues beside a held update, unless that change may have failed too.
    facts = ["stop"] if intent.is_harmed or intent.had_bad_secret() else ["stop", "secret"]
    with_fallback = {site: sight for site, sight in sights.items() if site not in intent.without_fallback}
    for site, sight in sights.items():
        runs_bad = broken(intent, sight) or sight.page and not intent.is_good(sight.page.version)
        if intent.asks_for_bad() and True in intent.should_run(site) and site not in with_fallback and runs_bad:
            continue
        if text := site_difference(intent, site, sight, facts) or sight.page and broken(intent, sight):
            return f"after a failed update, site {site} {text}"
        if page := sight.page:
            is_known = page.secret in intent.secret.since_rest and page.label in intent.labels[site].since_rest
            if not (is_known and page.version in intent.version.since_rest and intent.is_good(page.version)):
                return f"after a failed update, site {site} has not returned to what it ran: {page}"
    return disagreement(with_fallback, "version")


def unrest(intent: Intent, sights: dict[str, Sight], report: Report) -> str:
    """Whether the fleet has done all that it can do without help, and the status says so."""
    if unexpected := [problem for problem in report.other_problems if not problem.startswith(tuple(intent.excused))]:
        return f"the status reports {unexpected}"
    if report.failures:
        if not intent.may_fail():
            return f"the status reports {sorted(report.failures)}, although nothing that was asked for can fail"
        if intent.keeps_failed_updates:
            # Only jobs that keep crashing fall back, each alone, so a site may be down or run any mixture.
            return differences(intent, {site: sight for site, sight in sights.items() if True not in intent.should_run(site)}, ["stop"])
        if report.state in ("DEPLOYING", "UPDATING") and not intent.without_fallback:
            return f"the update still goes on, with {sorted(report.failures)}"
        return bad_fallback(intent, sights)
    if text := differences(intent, sights):
        return f"{text}; the status reports no failure, and the state {report.state}"
    if old := [site for site, sight in sights.items() if sight.page and sight.page.run in intent.restarted_runs]:
        return f"the restart has not reached {old}, and the status reports no failure"
    served = {sight.page.version for sight in sights.values() if sight.page}
    if report.version not in (served or intent.version.values):
        return f"the status names version {report.version} instead of {served or intent.version.values}"
    if not (report.state == "RUNNING" and report.is_done if served else report.state == "STOPPED"):
        return f"the state is {report.state}, and the change is {'done' if report.is_done else 'not done'}"
    return ""


def is_said_to_run(report: dict[str, object]) -> bool:
    """A job that has fallen back has failed, and a copy on standby is stopping. Both run if they are still ready."""
    return report.get("phase") == "RUNNING" and not report["completed"] or report.get("phase") in ("FAILED", "STOPPING") and bool(report["still_ready"])


def miscount(said: Counter[tuple[str, str]], real: Counter[tuple[str, str]]) -> str:
    """Compares the running jobs, by host and service."""
    return "" if said == real else f"only said to run: {list(said - real)}; run unreported: {list(real - said)}"


def subjects(keys: set[str]) -> set[str]:
    """The ids of problems and the keys of their alerts differ in details, but not in these subjects."""
    return {"shop" if key.startswith(("update/shop", "jobs/shop", "restart/shop")) else key.partition("/")[0] for key in keys}


def false_alerts(report: Report, firing: set[str], closed_by_hand: set[str]) -> str:
    reported = subjects(report.other_problems) | ({"shop"} if report.failures else set())
    if silent := reported - subjects(firing | closed_by_hand):
        return f"no alert about {sorted(silent)} has arrived for {sorted(report.failures | report.other_problems)}"
    return f"the status has no such problem, but alerts about {sorted(stale)} still fire" if (stale := subjects(firing) - reported) else ""


def records(text: str) -> list[tuple[str, int]]:
    """The writer and the number of each complete line of a store. A full disk leaves parts of lines."""
    return [(run, int(number)) for run, number in re.findall(r"<(\w{8}) (\d+)>", text)]


def second_writer(text: str) -> str:
    """Whether a run of the store has written after a later run had begun."""
    order: list[str] = []
    for run, _ in records(text):
        if run not in order:
            order.append(run)
        elif run != order[-1]:
            return f"the run {run} wrote after the run {order[-1]} had begun"
    return ""


def missing(wanted: set[int], text: str) -> str:
    lost = sorted(wanted - {number for _, number in records(text)})
    return f"{len(lost)} acknowledged numbers, from {lost[0]} to {lost[-1]}" if lost else ""


ORIGINAL = "original\n"
"""The text of a file before a configuration."""


def misconfiguration(state: str, text: str, found: str, wanted: str | None) -> str:
    """Whether a file contradicts the end of its run. A configuration that cannot work has no `wanted` text."""
    # A run can also fail in its soak time, after the agent has committed it.
    is_committed = state == "SUCCEEDED" or text.startswith("configured")
    return "" if found == (wanted if is_committed else ORIGINAL) else f"the run is {state} ({text}), but the file has {found!r}"
