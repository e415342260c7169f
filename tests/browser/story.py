"""An operator's day in the console. `tests/it/story/console.rs` runs it, and reads its lines: a step, or `! ORDER`."""

import os
import re
import socket
import time
from urllib.parse import quote

from compose import upload_project
from console import Tab, answer, chromium, expect, muster
from views import check_colours, check_map, check_menu, check_names, check_overview, check_trouble, check_wording, search_logs

HOSTILE = "<script>alert(1)</script> \"'><img src=x onerror=alert(1)> `$(id)`"
PAGES = [
    "", "deployments", "deployments/shop", "deployments/shop?tab=clusters", "deployments/shop?tab=manifest", "clusters", "clusters/north",
    "hosts", "hosts/till-1", "jobs", "jobs/shop/north/web/0", "volumes", "backups", "logs", "activity", "catalog", "catalog/shop", "releases",
    "releases/shop", "registry", "secrets", "access", "control-plane", "hosts/missing",
    "tasks", "tasks/once", "databases", "routes", "sites", "windows", "operations",
]  # fmt: skip


def done(step):
    print(step, flush=True)


def order(text):
    print(f"! {text}", flush=True)
    input()


def acme(*words, text=None):
    return muster("-t", "acme", *words, text=text)


def shop():
    return answer("-t", "acme", "get", "deployment", "shop")


def sign_in(browser):
    link = muster("--server", os.environ["PAGE_NODE"], "ui")
    tab = Tab(browser, link)
    tab.sees("The cluster is healthy")
    assert "code=" not in tab.page.url
    assert tab.page.evaluate("[document.cookie, performance.getEntriesByType('navigation')[0].nextHopProtocol]") == ["", "h2"]
    again = Tab(browser, link)
    again.sees("unknown, used, expired or revoked")
    again.check("sign-in")
    tab.errors += again.errors
    again.context.close()
    done("a link signs one browser in, once")
    return tab


def create_package(tab):
    tab.open("acme/catalog")
    tab.press("Create a package")
    tab.sees("A stored version never changes")
    for label, text in [("Name", "shop"), ("Description", HOSTILE + "x" * 10_000), ("Application", "web"), ("Image", os.environ["IMAGE"]), ("Replicas", "2")]:
        tab.fill(label, text)
    tab.page.get_by_label("Kind").select_option("exec")
    tab.press("Add profile")
    tab.fill("Profile", "small")
    tab.press("Add parameter")
    tab.fill("Parameter", "SITE")
    tab.fill("Help", HOSTILE)
    tab.page.get_by_label("Required", exact=True).check()
    tab.check("new-package")
    tab.press("Review")
    expect(tab.page.locator("dialog [role=alert]")).to_contain_text("4000")
    tab.press("Close")
    tab.fill("Description", HOSTILE + "x" * 3_000)
    tab.press("Review")
    tab.confirm("Create")
    tab.sees("Profile small")
    assert answer("-t", "acme", "get", "package", "shop@1.0")["catalog"]["description"] == HOSTILE + "x" * 3_000
    done("a package with a profile and a parameter is created in the form")


def deploy(tab):
    tab.press("Deploy", exact=True)
    tab.sees("The package defines these fields")
    tab.fill("With all these labels", "region=north")
    tab.sees("SITE is missing")
    tab.fill("SITE", f"\x1b[32m{HOSTILE}\x1b[0m\x07")
    acme("host", "label", "till-1", "rack=1")
    expect(tab.page.get_by_label("SITE", exact=True)).to_be_focused()
    tab.sees("All jobs have room")
    tab.check("deploy")
    tab.press("Deploy on 1 cluster")
    tab.sees("1 of 1 cluster running")
    tab.page.get_by_role("navigation", name="Sections").get_by_text("Logs").click()
    expect(tab.page.locator(".log .ok").first).to_have_text(HOSTILE)
    tab.sees("partition 1 of 2")
    tab.check("deployment-logs")
    done("it is deployed from the catalog and runs; its hostile output stays text")
    search_logs(tab)
    check_colours(tab)
    check_wording(tab)
    tab.open("acme/deployments/shop")
    done("the hosts search their logs, which are paged and downloaded; control codes are drawn as on a terminal")


def break_update(tab):
    tab.press("Edit")
    tab.sees("Shown with this generation")
    tab.press("Add variable")
    for label, text in [("Variable", "INTERVAL"), ("Value", "never"), ("Reason", HOSTILE)]:
        tab.fill(label, text)
    tab.sees("--env=INTERVAL=never '--reason=")
    acme("cluster", "label", "north", "ring=pilot")
    tab.press("Apply on 1 cluster")
    tab.sees("This is the new plan")
    assert shop()["meta"]["generation"] == 1
    done("a plan that another change has overtaken is not applied")

    order("kill-leader")
    tab.press("Apply on 1 cluster")
    tab.sees("shop 1.0 crashes on north")
    expect(tab.page.get_by_role("group", name="Last lines").first).to_contain_text("invalid time interval")
    assert shop()["meta"]["generation"] == 2 and "SITE" in shop()["spec"]["parameters"]
    assert re.search("Problems, grouped by cause:.*shop", acme("status"), re.DOTALL)
    tab.check("deployment-failing")
    check_overview(tab)
    order("restart")
    tab.open("acme/deployments/shop")
    done("the leader is killed, and the page goes on: a broken update shows its cause and its last lines, and the overview the lost node")

    tab.press("Roll back")
    tab.fill("Reason", "it crashes")
    tab.sees("'--reason=it crashes'")
    tab.sees("Deployment shop keeps shop@1.0")
    tab.sees("shop@1.0 with the settings of generation 1")
    expect(tab.page.locator("dialog .diff")).to_contain_text("INTERVAL")
    tab.check("rollback")
    tab.confirm("Roll back")
    expect(tab.page.locator(".history li").first).to_contain_text(re.compile("ran.*admin.*it crashes.*INTERVAL", re.DOTALL))
    assert HOSTILE in [row["reason"] for row in answer("-t", "acme", "rollout", "history", "shop")["items"]]
    done("it is rolled back, and the history has author, reason, result and difference")

    tab.press("Roll back")
    tab.sees("No earlier generation with other settings is known to work")
    tab.scope().get_by_label("To generation").select_option("2")
    tab.sees("with the settings that failed in generation 2")
    tab.page.keyboard.press("Escape")
    done("a second rollback does not offer the failed generation, and warns if it is chosen")


def drain_and_certify(tab):
    tab.open("acme/hosts/till-1")
    tab.press("Drain")
    tab.sees("muster -t acme drain till-1")
    expect(tab.page.locator("dialog .figures dd")).to_have_text(["0", "0", "1", "0"])
    tab.sees(re.compile(r"This copies .*MiB through a control node: shop/north/web/"))
    expect(tab.page.locator("dialog .loss")).to_have_count(0)
    tab.scope().get_by_label("Without data").check()
    tab.sees("muster -t acme drain till-1 --without-data")
    tab.sees("The data of 1 job stays on till-1")
    expect(tab.page.locator("dialog .loss")).to_contain_text("shop/north/web/")
    tab.fill("Type till-1 to confirm", "till-1")
    acme("host", "label", "till-1", "rack=2")
    tab.press("Drain on 1 cluster")
    tab.sees("This is the new plan")
    expect(tab.scope().get_by_label("Type till-1 to confirm")).to_have_value("")
    tab.check("drain")
    tab.fill("Type till-1 to confirm", "till-1")
    tab.confirm("Drain on 1 cluster")
    tab.page.mouse.move(0, 0)
    tab.sees("This host has no jobs")
    done("a host is drained without its data after a plan that names it; the typed name does not carry over to another plan")

    acme("product", "create", "shop", "--description", HOSTILE)
    acme("validator", "create", "ci", "--product", "shop")
    tab.open("acme/releases/shop")
    tab.press("Submit a version")
    tab.sees("release submit shop@1.0")
    tab.confirm("Submit")
    order("validate")
    tab.sees("1.0 is ready to certify")
    tab.press("Certify")
    tab.fill("Reason", HOSTILE)
    tab.confirm("Certify")
    expect(tab.page.locator(".matrix")).to_contain_text("Certified")
    done("a release is submitted, validated and certified")


def avoid_losses(tab):
    tab.open("acme/deploy")
    tab.fill("Image", os.environ["IMAGE"])
    tab.press("By name")
    tab.fill("Cluster names", "north")
    tab.fill("Name", "fresh")
    expect(tab.page.get_by_role("button", name="Deploy on 1 cluster")).to_be_enabled()
    tab.fill("Name", "shop")
    tab.sees("The deployment shop exists")
    expect(tab.page.locator(".plan footer button")).to_be_disabled()

    tab.open("acme/edit/shop")
    tab.fill("SITE", "Lima")
    tab.press("Manifest")
    tab.sees("Your edits in the form are not part of this plan")

    tab.open("acme/deployments/shop")
    tab.press("Restart, stop, scale or delete")
    tab.press("Delete")
    tab.scope().get_by_label("Also delete its volumes").check()
    tab.sees(re.compile(r"This permanently deletes \d+ volume"))
    tab.page.keyboard.press("Escape")
    done("a plan warns before it replaces a deployment, drops an edit or deletes data")


def run_task(tab):
    tab.open("acme/tasks")
    tab.press("Run a task")
    for label, text in [("Image", os.environ["IMAGE"]), ("Cluster names", "north"), ("Name", "once")]:
        tab.fill(label, text)
    for name, value in [("SITE", HOSTILE), ("INTERVAL", "never")]:
        tab.press("Add variable")
        tab.fill("Variable", name)
        tab.fill("Value", value)
    tab.sees("INTERVAL: never")
    tab.check("run-task")
    tab.confirm("Run")
    expect(tab.page.locator(".result .log")).to_contain_text(HOSTILE)
    tab.press("Retry")
    tab.confirm("Retry task")
    tab.page.get_by_role("link", name="north").first.click()
    tab.sees("Output of run 2")
    expect(tab.page.locator(".log")).to_contain_text("invalid time interval")
    tab.check("task-runs")
    done("a task runs from the form, fails and is retried; its hostile output stays text")


def keep_database(tab):
    acme("secret", "set", "pg", "password=hunter3")
    tab.open("acme/databases")
    tab.press("Create a database")
    server = [("Name", "sales"), ("Cluster names", "north"), ("Deployment", "pg"), ("Application", "pg"), ("Administrator's secret", "pg")]
    for label, text in [*server, ("Database", "shop"), ("Schema", "<b>sales</b>"), ("Owner", "owner"), ("User", "till")]:
        tab.fill(label, text)
    tab.sees("kind: Database")
    tab.check("new-database")
    tab.confirm("Create")
    tab.sees("its server pg/pg does not run on the cluster")
    tab.open("acme/databases")
    tab.sees("shop.<b>sales</b>")
    tab.page.get_by_role("link", name="sales").click()
    tab.sees("Administrator")
    tab.check("database")
    tab.press("Delete or drop")
    tab.press("Drop with all data")
    tab.sees("Type sales to confirm")
    expect(tab.scope().get_by_role("button", name="Drop")).to_be_disabled()
    tab.press("Close")
    tab.press("Delete or drop")
    tab.press("Delete, and keep the data")
    tab.confirm("Delete")
    tab.sees("No databases yet")
    done("a database is created, listed, opened and deleted; dropping it asks for its name")


def maintain(tab):
    tab.open("acme/sites")
    for kind, fields in [("region", [("Name", "europe"), ("Labels", "tax=eu")]), ("site", [("Name", "berlin"), ("In region", "europe")])]:
        tab.press(f"Create a {kind}")
        for label, text in fields:
            tab.fill(label, text)
        tab.sees(f"name: {fields[0][1]}")
        tab.confirm("Create")
    tab.sees("berlin")
    check_map(tab)
    tab.check("site-tree")
    tab.open("acme/windows")
    tab.press("Create a window")
    for label, text in [("Name", "leap-day"), ("Schedule", "0 2 29 2 *"), ("Duration", "1m")]:
        tab.fill(label, text)
    tab.sees("duration: ")
    tab.check("new-window")
    tab.confirm("Create")
    tab.sees("from 02:00 UTC")
    tab.check("window")
    config = "{apiVersion: muster/v1, kind: HostConfig, metadata: {name: scanners}, spec: {selector: {ring: none}, allow: [groups=dialout]}}"
    acme("apply", "-f", "-", text=config)
    tab.open("acme/operations")
    tab.sees("groups=dialout")
    expect(tab.page.get_by_role("link", name="scanners", exact=True)).to_have_attribute("href", re.compile("operations/config-scanners$"))
    tab.press("Delete configuration scanners")
    tab.confirm("Delete")
    tab.press("Start an operation")
    tab.fill("Host names", "till-1")
    tab.sees("kind: Operation")
    tab.confirm("Start")
    tab.sees("waiting for the window at 02:00 UTC")
    tab.check("operation")
    done("a site and a window are created, and a reboot waits for the window")


def silence_alert(tab):
    tab.open("acme/alerts")
    tab.sees("Nobody is told about alerts")
    tab.page.locator(".alerts li", has_text="there is no deployment till").get_by_role("button", name="Silence Route till").click()
    expect(tab.scope().get_by_label("Alert", exact=True)).not_to_have_value("")
    tab.sees("This silences only")
    key, cases = (tab.scope().get_by_label(label, exact=True).input_value() for label in ["Alert", "Only these cases"])
    tab.fill("Reason", HOSTILE)
    tab.confirm("Silence")
    tab.open(f"acme/alerts?key={quote(key)}&incident=0123456789")
    tab.sees("The incident of this link is no longer listed")
    expect(tab.page.locator(".alerts > li")).to_have_count(1)
    tab.sees("silenced by")
    tab.check("alerts")
    tab.open("acme/silences")
    tab.sees(HOSTILE)
    tab.sees(f"alert {key}, only {cases}")
    tab.press("End silence")
    tab.confirm("End")
    tab.sees("No silences")


def add_receivers(tab):
    # Their selectors match nothing, so nothing is sent to this port.
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        tab.open("acme/notifiers")
        tab.press("Create a notifier")
        for label, text in [("Name", "on-call"), ("Address", f"https://{address}/hunter4"), ("With all these labels", "ring=none, tier=none")]:
            tab.fill(label, text)
        tab.sees("secret set on-call url")
        tab.check("new-notifier")
        tab.confirm("Create")
        tab.sees("secret on-call")
        assert "hunter4" not in tab.page.content() and "url" in acme("secret", "describe", "on-call")
        tab.press("Edit notifier on-call")
        tab.scope().get_by_label("Type", exact=True).select_option("mail")
        tab.fill("Recipients", "ops@example.com")
        tab.fill("With all these labels", "ring=none")
        tab.fill("Last log lines", "5")
        tab.scope().get_by_label("Also send the problems of the control plane").check()
        tab.confirm("Save")
        expect(tab.page.locator("tbody")).to_contain_text(re.compile("problems of the control plane.*With 5 log lines"))
        expect(tab.page.locator("tbody .label")).to_have_text(["ring=none"])
        tab.press("Send a test")
        tab.press("Send a test")
        expect(tab.page.locator("dialog [role=alert]")).to_contain_text("relay")
        tab.press("Close")
        tab.press("Delete notifier on-call")
        tab.confirm("Delete")

        tab.open("acme/logsinks")
        tab.press("Create a log sink")
        for label, text in [("Name", "central"), ("Address", f"https://{address}/v1/logs"), ("Hosts with all these labels", "ring=none")]:
            tab.fill(label, text)
        tab.fill("Headers", "X-Scope-OrgID: shops")
        tab.confirm("Create")
        tab.sees("Headers: X-Scope-OrgID")
        tab.press("Delete log sink central")
        tab.confirm("Delete")
        tab.sees("No log sinks yet")
    done("a notifier is created with its secret, edited and tested; a log sink is created and deleted")


def read_usage(tab):
    tab.open("acme/hosts")
    tab.press("Memory", exact=True)
    expect(tab.page.locator("th[aria-sort=descending]")).to_have_text("Memory")
    with tab.page.expect_response("**/Usage/GetHistory") as first:
        tab.open("acme/hosts/till-2")
    assert first.value.ok
    asked = []
    tab.page.on("request", lambda request: request.url.endswith("Usage/GetHistory") and asked.append(request.post_data_json["since_ms"]))
    acme("host", "label", "till-2", "rack=2")
    tab.sees("rack=2")
    with tab.page.expect_response("**/Usage/GetHistory"):
        tab.press("3 d")
    assert asked == [3 * 86_400_000], asked
    done("hosts are sorted by usage; a history is read for each range, and not for a change of the state")


def add_route(tab):
    tab.open("acme/routes")
    tab.press("Create a route")
    for label, text in [("Name", "till"), ("Host", "till.example.com"), ("Path prefix", "/api"), ("Deployment", "till")]:
        tab.fill(label, text)
    tab.sees("kind: Route")
    tab.check("new-route")
    tab.confirm("Create")
    tab.sees("till.example.com/api")
    tab.sees("there is no deployment till")
    tab.check("route")
    check_trouble(tab)
    silence_alert(tab)
    tab.open("acme/routes")
    tab.press("Delete route till")
    tab.confirm("Delete")
    tab.sees("No routes yet")
    done("a route is created and shows what it lacks; its alert is silenced, and it is deleted")


def look_around(tab):
    tab.open("acme/secrets")
    tab.press("Set a secret")
    for label, text in [("Name", "db"), ("Key", "password"), ("Value", "hunter2")]:
        tab.fill(label, text)
    tab.confirm("Set")
    tab.sees("password")
    assert "hunter2" not in tab.page.content()
    tab.open("acme/catalog")
    tab.press("Upload files")
    manifest = "apiVersion: muster/v1\nkind: Cluster\nmetadata: {name: south}\n".encode("utf-16")
    tab.page.get_by_label("Files or an archive").set_input_files({"name": "south.yaml", "mimeType": "text/plain", "buffer": manifest})
    tab.confirm("Apply")
    tab.page.keyboard.press("/")
    tab.page.keyboard.type("sout")
    expect(tab.page.locator("dialog a")).to_have_count(1)
    expect(tab.page.locator("dialog a")).to_contain_text("south")
    tab.page.keyboard.press("Enter")
    tab.sees("has no hosts")
    tab.open("acme/hosts")
    tab.press("Add hosts")
    tab.press("Create the line")
    tab.sees("MUSTER_TENANT=acme MUSTER_TOKEN=MST")
    tab.page.keyboard.press("Escape")
    tab.fill("Search", "till-2")
    tab.sees("1 host")
    done("a secret is set, a file uploaded, a cluster found by keyboard, and an install line made")

    for path in PAGES:
        tab.open(f"acme/{path}")
        tab.check(re.sub(r"\W", "-", path) or "overview")
    assert not tab.errors, "\n".join(tab.errors)
    done(f"{len(PAGES)} pages have no error, no accessibility finding and no sideways scrolling")
    check_names(tab)
    done("the page of a cluster shows its names, as the CLI does")


def lose_the_node(tab):
    tab.open("acme/jobs/shop/north/web/0")
    expect(tab.page.locator(".facts")).to_contain_text(re.compile(r"ticker-exec:[\d.]+ \([0-9a-f]{8}\)"))
    tab.press("Restart")
    tab.sees("muster -t acme restart shop/north/web/0")
    tab.confirm("Restart on 1 cluster")
    tab.sees("restart requested on")
    done("one job is restarted from its page")

    tabs = [tab.context.new_page() for _ in range(7)]
    for page in tabs:
        page.goto(f"{tab.base}#/acme/deployments/shop?tab=logs")
    for page in tabs:
        expect(page.locator(".log")).to_contain_text("count=")
        page.close()
    tab.open("acme/hosts")
    order("kill-own")
    tab.sees("Not live since")
    expect(tab.page.get_by_role("button", name="Add hosts")).to_be_disabled()
    order("restart")
    tab.sees("Live at revision")
    expect(tab.page.get_by_role("button", name="Add hosts")).to_be_enabled()
    done("eight tabs are live at once; without its node a page says so, and it resumes by itself")


def visit_as_viewer(browser, base):
    muster("tenant", "create", "other")
    muster("role", "bind", "vera", "viewer", "--tenant", "other")
    token = answer("token", "create", "--kind", "api", "--name", "vera")
    tab = Tab(browser, f"{base}#/acme/deployments/shop")
    tab.fill("Or paste an API token", token["token"])
    tab.press("Sign in")
    tab.sees("No clusters yet")
    expect(tab.page.get_by_role("button", name="Deploy")).to_be_disabled()
    tab.check("empty")
    check_menu(tab)
    for path, button in [("silences", "Create a silence"), ("notifiers", "Create a notifier"), ("logsinks", "Create a log sink")]:
        tab.open(f"other/{path}")
        expect(tab.page.get_by_role("button", name=button).first).to_be_disabled()
    for path in ["alerts", "activity", "access", "jobs", "logs", "tasks", "databases"]:
        tab.open(f"other/{path}")
        assert not re.search("acme|shop|till", tab.page.locator("body").inner_text()), path
    muster("token", "revoke", token["resource"].split("/")[1])
    began = time.monotonic()
    tab.sees("The sign-in has ended", timeout=5_000)
    assert not tab.errors, "\n".join(tab.errors)
    done(f"a viewer of another tenant sees nothing of this one; its revoked sign-in ends in {time.monotonic() - began:.1f} s")

    tab.fill("Or paste an API token", answer("token", "create", "--kind", "api", "--name", "vera")["token"])
    tab.press("Sign in")
    expect(tab.page.locator("header.bar")).to_contain_text("Live at revision")
    muster("role", "unbind", "vera", "--tenant", "other")
    tab.sees("You no longer have a role in the tenant other")
    done("an open page says that its role is lost")


with chromium() as browser:
    own = sign_in(browser)
    try:
        for part in [
            create_package,
            deploy,
            break_update,
            drain_and_certify,
            avoid_losses,
            run_task,
            look_around,
            upload_project,
            keep_database,
            add_route,
            add_receivers,
            read_usage,
            maintain,
            lose_the_node,
        ]:
            part(own)
    except Exception:
        done(f"the page says:\n{own.page.locator('body').inner_text()[:4000]}\n{own.errors}")
        raise
    assert not own.errors, "\n".join(own.errors)
    visit_as_viewer(browser, own.base)
