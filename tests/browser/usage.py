"""Checks that the CPU plot of a host is one line that runs through an outage. `story::observe` runs it.

python3 -B usage.py LINK HOST [RANGE]

LINK is the output of `muster ui`, and the tenant is acme. RANGE, by default `5m`, has to reach back to before the outage.
"""

import sys

from console import Tab, chromium, expect

# The first and the last x of an element, in the units of the plot.
EXTENT = "element => { const box = element.getBBox(); return [box.x, box.x + box.width]; }"


def check_plot(tab, host, span):
    tab.open(f"acme/hosts/{host}?range={span}")
    plot = tab.page.get_by_role("slider", name="CPU")
    expect(plot).to_be_visible()
    line, bands = plot.locator("path.mean"), plot.locator("rect.outage")
    path = line.get_attribute("d")
    assert path.count("M") == 1 and "L" in path, f"the plot is not one line: {path}"
    assert bands.count() > 0, "the plot has no outage"
    first, last = line.evaluate(EXTENT)
    extents = [band.evaluate(EXTENT) for band in bands.all()]
    assert any(first < (begin + end) / 2 < last for begin, end in extents), f"the line from {first} to {last} runs through no outage of {extents}"

    plot.press("End")
    newest = plot.get_attribute("aria-valuenow")
    plot.press("ArrowLeft")
    expect(plot).to_have_attribute("aria-valuenow", str(int(newest) - 1))
    tab.check("usage")
    assert not tab.errors, "\n".join(tab.errors)


with chromium() as browser:
    own = Tab(browser, sys.argv[1])
    try:
        own.sees("Live at revision")
        check_plot(own, sys.argv[2], sys.argv[3] if len(sys.argv) > 3 else "5m")
    except Exception:
        print(f"the page says:\n{own.page.locator('body').inner_text()[:4000]}\n{own.errors}", file=sys.stderr)
        raise
    print("the host's CPU plot is one line through its outage", flush=True)
