"""Promotes the update of `shop`, which waits for approval. `tests/it/story/holds.rs` runs it."""

from console import Tab, chromium, muster

with chromium() as browser:
    tab = Tab(browser, muster("ui"))
    tab.sees("Needs approval")
    tab.check("overview-approval")
    tab.open("acme/deployments/shop")
    tab.sees("Waits for approval")
    tab.check("deployment-approval")
    tab.press("Promote")
    tab.sees("muster -t acme rollout promote shop --generation=")
    tab.check("promote")
    tab.confirm("Promote")
    tab.sees("2 of 2 clusters running")
    assert not tab.errors, tab.errors
