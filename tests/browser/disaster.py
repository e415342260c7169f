"""One step of `story::disaster`, which checks the data afterwards.

python3 -B disaster.py LINK STEP

LINK is the output of `muster ui`. In the tenant acme, the deployment shop has a volume and backups on the cluster north.
"""

import re
import sys

from console import Tab, answer, chromium, expect, muster


def confirm(tab: Tab, name: str, label: str) -> None:
    tab.fill(f"Type {name} to confirm", name)
    expect(tab.scope().get_by_role("button", name=label).last).to_be_enabled()
    tab.check(sys.argv[2])
    tab.scope().get_by_role("button", name=label).last.click()


def restore(tab: Tab) -> None:
    """Restores the older of two backups."""
    tab.open("acme/backups")
    tab.page.get_by_role("link", name="shop", exact=True).first.click()
    buttons = tab.page.get_by_role("button", name=re.compile("^Restore [0-9a-f]{8}"))
    expect(buttons).to_have_count(2)
    tab.check("site-backups")
    buttons.last.click()
    tab.sees("shop/north/till/0 on h1")
    confirm(tab, "shop", "Restore")
    tab.open("acme/deployments/shop?tab=activity")
    tab.sees(re.compile("restore of backup .* requested"))
    tab.sees("restored from backup")
    tab.check("restore-activity")


def undo(tab: Tab) -> None:
    tab.open("acme/volumes")
    tab.check("restored-volumes")
    tab.press("Return to it")
    confirm(tab, "shop", "Return")
    tab.open("acme/hosts/h1?tab=activity")
    tab.sees("restored from the data from before a restore")


def view(tab: Tab) -> None:
    muster("role", "bind", "vic", "viewer", "--tenant", "acme")
    viewer = Tab(tab.context.browser, f"{tab.base}#/acme/backups/shop/north")
    viewer.fill("Or paste an API token", answer("token", "create", "--kind", "api", "--name", "vic")["token"])
    viewer.press("Sign in")
    viewer.sees("Your role shows only the newest backups")
    expect(viewer.page.get_by_role("button", name=re.compile("^Restore [0-9a-f]{8}"))).to_be_disabled()
    assert not viewer.errors, viewer.errors


def roll_back(tab: Tab) -> None:
    tab.open("acme/deployments/shop")
    tab.press("Roll back…")
    tab.scope().get_by_label("Also restore the data").check()
    tab.sees("--with-data")
    confirm(tab, "shop", "Roll back")
    tab.sees("The rollback has begun")


def drain(tab: Tab) -> None:
    tab.open("acme/hosts/h1")
    tab.press("Drain…")
    tab.sees("drain h1")
    tab.check("drain")
    tab.confirm("Drain")


def replace(tab: Tab) -> None:
    """Prints the join token of the new machine."""
    tab.open("acme/hosts/h2")
    tab.press("Replace…")
    tab.sees("The old machine is barred for good")
    expect(tab.scope().get_by_role("row").filter(has_text="shop/north/till/0")).to_contain_text("is restored")
    confirm(tab, "h2", "Replace")
    tab.sees("The new machine of h2")
    tab.press("Create the line")
    expect(tab.scope().locator(".command")).to_contain_text("MUSTER_TOKEN=", timeout=180_000)
    print(tab.scope().locator(".command").inner_text().split("MUSTER_TOKEN=")[1].split()[0])


with chromium() as browser:
    own = Tab(browser, sys.argv[1])
    try:
        own.sees("Live at revision")
        {step.__name__: step for step in [restore, undo, view, roll_back, drain, replace]}[sys.argv[2]](own)
        assert not own.errors, "\n".join(own.errors)
    except Exception:
        print(f"the page says:\n{own.page.locator('body').inner_text()[:4000]}\n{own.errors}", file=sys.stderr)
        raise
