"""People with limited roles use the console. `tests/it/story/franchise.rs` runs it, and checks that the till has a new process."""

import re
import sys

from console import Tab, answer, chromium, expect, muster

HIDDEN = re.compile("uptown|rival|payroll")
CLOSED = ["activity", "catalog", "secrets", "registry", "gitsources", "access", "edit/till", "permissions/admin", "hosts/harbour-box?tab=manifest"]
LINKS = "links => links.map(link => link.getAttribute('href'))"
tabs = []


def sign_in(admin, name):
    """A tab for which each refused call is an error."""
    tab = Tab(admin.context.browser, f"{admin.base}#/acme/")
    tabs.append(tab)
    tab.page.on("response", lambda response: response.status >= 400 and tab.errors.append(f"{response.status} for {response.url} on {tab.page.url}"))
    tab.fill("Or paste an API token", answer("token", "create", "--kind", "api", "--name", name)["token"])
    tab.press("Sign in")
    tab.sees("Live at revision")
    return tab


def tour(tab, hidden):
    """Follows each link of the menu and the pages, apart from those that only filter a list. Returns the paths and the labels of the actions."""
    closed = tab.page.get_by_role("navigation", name="Main").locator("button[aria-expanded=false]")
    while left := closed.count():
        closed.first.click()
        expect(closed).to_have_count(left - 1)
    paths, actions = ["acme/"], set()
    for path in paths:
        tab.open(path)
        if "?tab=" in path:
            expect(tab.page.locator(".tabs [aria-current]")).to_have_attribute("href", f"#/{path}")
        expect(tab.page.locator("main [role=alert]")).to_have_count(0)
        text = tab.page.locator("body").inner_text()
        assert not hidden.search(text) and "does not include this page" not in text, path
        actions |= set(tab.page.locator("main .head button").all_inner_texts())
        links = tab.page.locator("a[href^='#/']").evaluate_all(LINKS)
        paths += sorted({link[2:] for link in links if re.fullmatch(r"[^?]*(\?tab=\w+)?", link)} - set(paths))
    return paths, actions


def grant(admin):
    admin.open("acme/access")
    admin.press("Grant a role")
    admin.fill("Operator", "meyer")
    admin.scope().get_by_label("Role", exact=True).select_option("support")
    admin.fill("Only clusters with", "franchise=meyer")
    admin.sees("--selector=franchise=meyer")
    admin.check("grant-limited")
    admin.confirm("Grant")
    admin.sees("Limited to clusters with franchise=meyer")

    admin.press("Grant a role")
    admin.fill("Operator", "meyer")
    admin.scope().get_by_label("Role", exact=True).select_option("tunnel")
    admin.sees("muster role grant meyer tunnel")
    admin.confirm("Grant")
    expect(admin.page.get_by_role("row").filter(has_text="tunnel")).to_contain_text("Limited to clusters with franchise=meyer")
    admin.check("access-limited")
    admin.page.get_by_role("link", name="meyer", exact=True).click()
    admin.sees("What meyer may do, and where")
    admin.sees("1 cluster: harbour")
    admin.check("permissions")
    print("an admin grants a limited role, a second role keeps the limit, and a page says what they allow", flush=True)


def work(tab):
    tab.sees("You see only clusters with franchise=meyer")
    tab.sees("1 of 1 host in contact")
    tab.check("overview-limited")
    paths, actions = tour(tab, HIDDEN)
    assert {"acme/clusters/harbour", "acme/hosts/harbour-box", "acme/deployments/till?tab=logs", "acme/alerts", "acme/permissions"} <= set(paths), paths
    assert actions == {"Restart…", "Retry…", "Create a silence"}, actions
    for path in CLOSED:
        tab.open(f"acme/{path}")
        tab.sees("Your role does not include this page")
    tab.check("closed")
    print(f"the franchisee visits {len(paths)} pages, and sees only their shop", flush=True)

    tab.open(next(path for path in paths if path.startswith("acme/jobs/till/harbour/")))
    expect(tab.page.locator(".log").first).to_contain_text("count=")
    tab.check("job-limited")
    tab.press("Restart")
    tab.confirm("Restart")
    tab.open("acme/silences")
    tab.press("Create a silence")
    tab.fill("Name of the cluster", "harbour")
    tab.fill("Reason", "stocktaking")
    tab.sees("--reason=stocktaking")
    tab.check("silence-limited")
    tab.confirm("Silence")
    tab.sees("cluster harbour")
    tab.page.get_by_role("button", name=re.compile("^End silence cluster-harbour")).click()
    tab.confirm("End")
    expect(tab.page.get_by_role("row").filter(has_text="stocktaking")).to_have_count(0)
    tab.open("acme/clusters")
    muster("-t", "acme", "cluster", "label", "harbour", "floor=ground")
    tab.sees("floor=ground")
    print("they read a till's log, restart it and silence their shop, and the pages are live", flush=True)


def change_limit(admin, tab):
    admin.open("acme/access")
    admin.press("Limit the roles of meyer")
    expect(admin.scope().get_by_label("Only clusters with")).to_have_value("franchise=meyer")
    admin.fill("Only clusters with", "")
    expect(admin.scope().get_by_role("button", name="Limit", exact=True)).to_be_disabled()
    admin.fill("Only clusters with", "franchise in (meyer,rival)")
    admin.sees("--selector=franchise in")
    admin.confirm("Limit")
    tab.sees("uptown")
    tab.sees("You see only clusters with franchise in")
    print("a changed limit reaches the open page", flush=True)


def other_roles(admin):
    muster("role", "bind", "pipeline", "deployer", "--tenant", "acme", "--deployment", "till")
    tab = sign_in(admin, "pipeline")
    tab.sees("You see only deployment till")
    paths, actions = tour(tab, re.compile("payroll"))
    assert "acme/deployments/till" in paths and "Restart…" not in actions, (paths, actions)

    muster("role", "bind", "helpdesk", "support", "--tenant", "acme")
    tab = sign_in(admin, "helpdesk")
    job = next(path for path in paths if path.startswith("acme/jobs/till/uptown/"))
    for path, labels in [(job, ["Restart…", "Retry…"]), ("acme/silences", ["Create a silence"]), ("acme/hosts/uptown-box", [])]:
        tab.open(path)
        expect(tab.page.locator("main .head button:enabled")).to_have_text(labels)
    print("a deployer's pages work too, and a helpdesk gets only its actions", flush=True)


with chromium() as browser:
    own = Tab(browser, muster("ui"))
    tabs.append(own)
    try:
        own.sees("Live at revision")
        grant(own)
        franchisee = sign_in(own, "meyer")
        work(franchisee)
        change_limit(own, franchisee)
        other_roles(own)
        assert not any(tab.errors for tab in tabs)
    except Exception:
        for failed in tabs:
            print(f"{failed.page.url} says:\n{failed.page.locator('body').inner_text()[:3000]}\n{failed.errors}", file=sys.stderr)
        raise
