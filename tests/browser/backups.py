"""Checks the pages of backups and of a lost volume, and accepts the loss. `story::loss` runs it.

python3 -B backups.py LINK

LINK is the output of `muster ui`. In the tenant acme, the deployment shop has a backup, and has lost its volume on h1.
"""

import re
import sys

from console import Tab, chromium, expect


def check_backups(tab: Tab) -> None:
    tab.open("acme/backups")
    entry = tab.page.get_by_role("row").filter(has_text="north, host h1")
    expect(entry).to_contain_text(re.compile(r"\d+ ?[sm].*\d ?KiB"))
    expect(entry).to_contain_text("Backups wait until the data is restored")
    expect(tab.page.get_by_role("row").filter(has_text="nightly")).to_contain_text("0 3 * * *")
    tab.check("backups")
    tab.press("Restore, back up or verify shop on h1")
    tab.press("Verify…")
    tab.press("Verify", exact=True)
    tab.sees("The host has the request")
    tab.page.keyboard.press("Escape")
    tab.sees(re.compile(r"Verified .* ago"))

    tab.press("Create a backup policy")
    for label, text in [("Name", "second"), ("Deployments", "other"), ("Repository", "ftp://example.com"), ("Secret with the password", "backups")]:
        tab.fill(label, text)
    expect(tab.scope().get_by_role("alert")).to_contain_text("Repository must be")
    tab.fill("Repository", "rest:https://backups.example.com/shops")
    expect(tab.scope().get_by_role("button", name="Create", exact=True)).to_be_enabled()
    tab.check("backup-policy")
    tab.confirm("Create")
    tab.sees("rest:https://backups.example.com/shops")


def accept_loss(tab: Tab) -> None:
    tab.open("acme")
    tab.sees("shop lacks the data of 1 volume on north")
    tab.check("loss")
    tab.page.get_by_role("link", name="shop lacks the data").click()
    expect(tab.page.get_by_role("row").filter(has_text="shop/north/")).to_contain_text(re.compile("Lost.*missing on host h1"))
    tab.check("lost-volume")
    tab.press("Accept the loss")
    tab.scope().get_by_role("textbox").fill("shop")
    expect(tab.scope().get_by_role("button", name="Accept the loss")).to_be_enabled()
    tab.check("accept-loss")
    tab.confirm("Accept the loss")
    expect(tab.page.get_by_text("missing on host h1")).to_have_count(0)


with chromium() as browser:
    own = Tab(browser, sys.argv[1])
    try:
        own.sees("Live at revision")
        check_backups(own)
        accept_loss(own)
        assert not own.errors, "\n".join(own.errors)
    except Exception:
        print(f"the page says:\n{own.page.locator('body').inner_text()[:4000]}\n{own.errors}", file=sys.stderr)
        raise
