"""Measures lists and the overview with 10,000 registered hosts and clusters: `MUSTER=target/debug/muster python3 tests/browser/large.py`."""

import json
import os
import statistics
import time
import urllib.request

from console import Tab, chromium, expect, muster
from node import control_node

SITES = 10_000
LISTS = [
    {"kind": "hosts", "order_by": "health"},
    {"kind": "hosts", "search": "store-99", "order_by": "-name"},
    {"kind": "clusters", "order_by": "health", "offset": 9_000},
    {"kind": "clusters", "selector": "region in (r1,r2),!pilot", "order_by": "since"},
]


def site(number):
    name, labels = f"store-{number:04}", {"region": f"r{number % 8}", "kind": "shop", "number": str(number)}
    for kind, spec in [("Host", {}), ("Cluster", {"members": [name]})]:
        yield json.dumps({"apiVersion": "muster/v1", "kind": kind, "metadata": {"name": name, "labels": labels}, "spec": spec})


def timed(action):
    """The median of five runs in ms, and the last result."""
    times = []
    for _ in range(5):
        began = time.perf_counter()
        result = action()
        times.append(1_000 * (time.perf_counter() - began))
    return statistics.median(times), result


with control_node() as (web, token), chromium() as browser:
    for first in range(0, SITES, 250):
        muster("apply", "-f", "-", text="\n---\n".join(text for number in range(first, first + 250) for text in site(number)))
    for method, fields in [*(("List", fields) for fields in LISTS), ("GetSummary", {})]:
        request = urllib.request.Request(f"{web}/v1/Fleet/{method}", json.dumps({"tenant": "acme", **fields}).encode(), {"Authorization": f"Bearer {token}"})
        ms, body = timed(lambda request=request: urllib.request.urlopen(request).read())
        print(f"{ms:5.0f} ms {len(body) / 1_000:5.1f} KB  {method} {fields}")
    tab = Tab(browser, muster("ui"))
    tab.sees("10,000 clusters")

    def draw():
        tab.page.reload()
        tab.page.wait_for_selector(".map section", state="attached")
        tab.page.evaluate("new Promise(requestAnimationFrame)")

    print(f"{timed(draw)[0]:5.0f} ms           the overview, from the reload to its first frame")
    if "CONSOLE_PICTURES" in os.environ:
        tab.check("large")
        tab.open("acme/clusters")
        expect(tab.page.locator("tbody tr")).to_have_count(50)
        tab.check("large-clusters")
    assert not tab.errors, tab.errors
