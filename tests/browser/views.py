"""Steps of the console's story for logs, the overview, the menu and the map."""

import os
import re
from datetime import UTC, datetime
from pathlib import Path

from console import expect, muster

DRAW = """async lines => {
  const [{ coloured }, { h, update }] = await Promise.all([import("./parts/ansi.js"), import("./dom.js")]);
  return lines.map(line => {
    const box = document.body.appendChild(document.createElement("div"));
    update(box, h("pre.log", null, coloured(line)));
    const { color, fontWeight } = getComputedStyle([...box.querySelectorAll("*")].at(-1));
    box.remove();
    return { text: box.textContent, rgb: color.match(/\\d+/g).map(Number), bold: fontWeight === "700" };
  });
}"""

# Reads the log of one job in pages of two lines, and as a whole.
PAGES = """async job => {
  const { stream } = await import("./api.js");
  const read = async fields => {
    const messages = [];
    await stream("Logs/ReadLines", { tenant: "acme", job, ...fields }, AbortSignal.timeout(60000), message => messages.push(message));
    return messages;
  };
  let [paged, before] = [[], {}];
  do {
    const [page] = await read({ tail_lines: 2, before });
    [paged, before] = [[...page.lines, ...paged], page.older];
  } while (Object.keys(before).length);
  return [paged, (await read({ all: true })).flatMap(message => message.lines)];
}"""


def search_logs(tab):
    log = tab.page.locator("main pre")
    tab.fill("Search these lines", "1 OF 2 of shop/web: count=3")
    expect(log.locator("mark").first).to_have_text("1 of 2 of shop/web: count=3")
    expect(log).not_to_contain_text("partition 0")
    with tab.page.expect_download() as saved:
        tab.press("Download")
    lines = Path(saved.value.path()).read_text(encoding="utf-8").splitlines()
    assert lines and all(" shop/north/web/1 " in line and "count=3" in line for line in lines), lines
    # A proxy ends the answer between two messages.
    half = '{"lines": [], "copies": 1, "copies_total": 1, "unread": {}, "cut": 0}\n'
    tab.page.route("**/Logs/ReadLines", lambda route: route.fulfill(body=half, headers={"Muster-End-Mark": "4711"}), times=1)
    tab.press("Download")
    tab.sees("Nothing was downloaded")
    tab.fill("Search these lines", "no such line")
    expect(log).to_have_text("No lines match.")
    paged, whole = tab.page.evaluate(PAGES, "shop/north/web/1")
    assert len(paged) >= 3 and paged == whole[: len(paged)], (paged, whole)


def check_colours(tab):
    texts = {
        "10%\r50%": "50%",
        "a long line\r\x1b[Kshort": "short",
        "\x1b]0;title\x07a\x1b]8;;https://example.com\x1b\\link\x1b]8;;\x1b\\": "alink",
        "\x1b(B\x1b[?25la\x1b[999999999Cb\u202e\x1b[38;5": "ab",
    }
    assert [line["text"] for line in tab.page.evaluate(DRAW, list(texts))] == list(texts.values())
    for theme in ["dark", "light"]:
        tab.page.emulate_media(color_scheme=theme)
        blue, black, white, reset = tab.page.evaluate(DRAW, ["\x1b[1;38;5;31mx", "\x1b[38;2;0;0;0mx", "\x1b[97mx", "\x1b[1;31m\x1b[mx"])
        assert blue["bold"] and blue["rgb"][2] > blue["rgb"][0] + 100 and not reset["bold"], (blue, reset)
        assert min(black["rgb"]) > 100 if theme == "dark" else max(white["rgb"]) < 130, (theme, black, white)


def check_wording(tab):
    remedies = {
        "wait for these validators, or certify with --override": "wait for these validators, or certify with an override",
        "name one with --app: web, db": "name one: web, db",
        "run `muster rollout resume shop --now`; or leave out --now": "run `muster rollout resume shop --now`; or do not ignore windows and freezes",
    }
    reword = "texts => import('./wording.js').then(({ withoutFlags }) => texts.map(withoutFlags))"
    assert tab.page.evaluate(reword, list(remedies)) == list(remedies.values())


def check_overview(tab):
    """An update of shop has failed, and a control node is down."""
    tab.open("acme/")
    # This problem may appear above the crash at any moment, so the first one is no stable choice.
    causes = tab.page.get_by_role("listitem").filter(has_text="failed, and were rolled back").locator("details.causes").first
    expect(causes.locator("> summary")).to_contain_text("Changed just before")
    expect(causes.get_by_role("link")).to_have_count(0)
    expect(tab.page.locator(".map")).to_be_in_viewport()
    causes.locator("> summary").click()
    expect(causes.get_by_role("link", name="shop").first).to_be_visible()
    tab.page.locator(".problems").get_by_role("link", name="Nodes", exact=True).first.click()
    expect(tab.page.locator(".problems")).to_contain_text(re.compile(r"Control node \d+ is down"))
    tab.sees("automatic backup")


def check_trouble(tab):
    """A fallback with recurring crashes, and two incidents, would take minutes. So they are added to real answers."""
    now = datetime.now(UTC).isoformat()

    def extend(method, change):
        def answer(route):
            found = route.fetch().json()
            change(found)
            route.fulfill(json=found)

        tab.page.route(f"**/{method}", answer)

    trouble = {"running": {"0.9": 1}, "restarts": 12, "detail": "", "last_failure": {"reason": "OOM", "text": "killed", "time": now}}
    extend("Fleet/List", lambda found: found["rows"][0].update(trouble))
    tab.open("acme/jobs")
    expect(tab.page.locator("tbody tr").first).to_contain_text(re.compile(r"0\.9not 1\.012Last failure: OOM, \d+ s ago"))

    problem = {"id": "jobs/shop", "health": "degraded", "title": "shop keeps crashing", "deployment": "shop", "shared": [], "examples": []}
    missing = {"allow": ["groups=dialout"], "caution": "Caution: any deployment can take over the host."}
    extend("Fleet/GetRollout", lambda found: found["problems"].append({**problem, "rollback_to": 2, "missing": missing}))
    tab.open("acme/deployments/shop")
    tab.press("Roll back shop")
    tab.sees("muster -t acme rollback shop --to=2")
    tab.press("Close")
    tab.press("Allow…")
    tab.sees("muster -t acme host allow groups=dialout --deployment shop")
    tab.sees(missing["caution"])
    tab.press("Allow", exact=True)
    expect(tab.page.locator("dialog [role=alert]")).to_contain_text("selected hosts are locked")
    tab.press("Close")

    incident = {"state": "firing", "severity": "critical", "since": now, "cases": 1}
    incidents = [{**incident, "id": name, "title": f"{name} is out of contact", "names": [name]} for name in ["aalen", "bonn"]]
    extend("Alerts/List", lambda found: found["alerts"][0].update(incidents=incidents))
    tab.open("acme/alerts?key=routes&incident=bonn")
    tab.page.locator(".incidents [aria-current]").get_by_role("button", name="Silence").click()
    tab.sees("This silences only bonn.")
    with tab.page.expect_request("**/Alerts/Silence") as asked:
        tab.fill("Reason", "known")
    assert asked.value.post_data_json["incident"] == "bonn"
    tab.press("Close")
    tab.page.get_by_role("button", name="Discard: Silence an incident").click()
    tab.page.unroute_all(behavior="ignoreErrors")


def check_map(tab):
    """Adds two sites in one town to a tenant with one site that has no coordinates."""
    for name, coordinates in [("mitte", "52.52, 13.405"), ("wedding", "52.55, 13.36")]:
        muster("-t", "acme", "site", "create", name, "--coordinates", coordinates)
    tab.sees("without coordinates")
    expect(tab.page.locator(".world > svg path")).to_have_count(1)
    tab.press("2 sites near mitte")
    expect(tab.page.locator(".world").get_by_role("link")).to_have_text(["mitte", "wedding"])


def check_names(tab):
    muster("-t", "acme", "deploy", os.environ["IMAGE"], "--name", "named", "--app", "api", "--port", "http=auto", "--cluster", "north")
    tab.open("acme/clusters/north?tab=network")
    expect(tab.page.get_by_role("row").filter(has_text="api.named.internal")).to_contain_text("till-")
    tab.check("cluster-network")
    assert "api.named.internal" in muster("-t", "acme", "describe", "cluster", "north")
    muster("-t", "acme", "delete", "deployment", "named", "--yes")


def check_menu(tab):
    """The tenant has no resources."""
    menu = tab.page.get_by_role("navigation", name="Main")
    expect(menu.get_by_role("link", name="Windows")).to_have_count(0)
    menu.get_by_role("button", name="Infrastructure").press("Enter")
    tab.page.reload()
    expect(menu.get_by_role("link", name="Windows")).to_be_visible()
    tab.open("other/silences")
    expect(menu.get_by_role("link", name="Notifiers")).to_be_visible()
