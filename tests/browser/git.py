"""Checks the pages of a Git source whose newest commit waits, and changes nothing. `story::gitops` runs it.

python3 -B git.py LINK

LINK is the output of `muster ui` for an admin. The source stores of the tenant acme has an applied commit, a rejected one, and drift on the
deployment shop. Its newest commit would remove shop from 3 clusters.
"""

import os
import re
import sys

from console import Tab, chromium, expect

REMOVAL = re.compile(r"shop.*\b3 clusters")


def picture(tab, name):
    """An audit of a page takes a second or two, so some pages get one only together with their pictures."""
    if os.environ.get("CONSOLE_PICTURES"):
        tab.check(name)


def check_overview(tab):
    tab.open("acme/")
    problem = tab.page.locator(".problems > li", has_text="stores").get_by_role("link", name="Source", exact=True).first
    expect(problem).to_be_visible()
    picture(tab, "git-overview")
    problem.click()
    expect(tab.page.locator("main h1")).to_have_text("stores")


def check_source(tab):
    commits = tab.page.locator(".records > li")
    expect(commits.first).to_contain_text("Waits for approval")
    expect(tab.page.locator("section.card", has_text="waits for an approval").first).to_contain_text(REMOVAL)
    expect(commits.filter(has_text="last applied")).to_have_count(1)
    rejected = commits.filter(has=tab.page.locator(".alert")).first
    rejected.locator("summary", has_text="error").click()
    expect(rejected.locator(".alert code").first).to_be_visible()
    drift = tab.page.locator("section.card", has=tab.page.get_by_role("heading", name="Drift"))
    expect(drift).to_contain_text(re.compile(r"deployment shop changed by \S"))
    expect(drift.locator(".diff").first).to_be_visible()
    tab.check("git-source")


def check_approval(tab):
    tab.press("Approve…")
    dialog = tab.page.locator("dialog[open]")
    expect(dialog.locator(".removals")).to_contain_text(REMOVAL)
    expect(dialog.get_by_label("Keep the resources")).not_to_be_checked()
    button = dialog.locator("button[type=submit]")
    expect(button).to_be_disabled()
    tab.fill("Type stores to confirm", "stores")
    expect(button).to_be_enabled()
    picture(tab, "git-approval")
    tab.confirm("Close")


def check_deployment(tab):
    tab.open("acme/deployments/shop")
    expect(tab.page.locator(".alert", has_text="Managed by the Git source stores")).to_contain_text("It differs from Git")
    expect(tab.page.locator(".history")).to_contain_text(re.compile(r"Commit stores@[0-9a-f]{7}"))
    picture(tab, "git-deployment")


def check_audit(tab):
    tab.page.get_by_role("navigation", name="Main").get_by_role("button", name="Administration").click()
    tab.page.get_by_role("link", name="Audit log").click()
    records = tab.page.locator(".records > li")
    others = records.filter(has_not_text="source:acme/stores")
    expect(others.first).to_be_visible()
    picture(tab, "audit")
    tab.fill("Author", "stores")
    tab.fill("Resource", "deployments/shop")
    expect(others).to_have_count(0)
    expect(records.filter(has_not_text="tenants/acme/deployments/shop")).to_have_count(0)
    expect(records.first).to_contain_text(re.compile(r"deployment shop by stores@[0-9a-f]{7} \(git\)"))
    assert tab.page.url.endswith("/audit?author=stores&resource=deployments%2Fshop"), tab.page.url


with chromium() as browser:
    own = Tab(browser, sys.argv[1])
    try:
        own.sees("Live at revision")
        for check in [check_overview, check_source, check_approval, check_deployment, check_audit]:
            check(own)
        assert not own.errors, "\n".join(own.errors)
    except Exception:
        print(f"the page says:\n{own.page.locator('body').inner_text()[:4000]}\n{own.errors}", file=sys.stderr)
        raise
    print("the console shows the commit that waits, its plan, the drift and the audit log", flush=True)
