"""Forms that lose nothing: pastes, selectors, drafts and edits by two people. `tests/it/story/forms.rs` runs it."""

import tarfile
import tempfile
from pathlib import Path

from compose import push_image
from console import Tab, answer, chromium, expect, muster

PEM = "-----BEGIN KEY-----\nAAAA\nBBBB\n-----END KEY-----\n"
AWKWARD = " a=b, 'c' \"d\" 9007199254740993\r\nsecond\u2028line\n"


def done(step):
    print(step, flush=True)


def acme(*words):
    return muster("-t", "acme", *words)


def shop():
    return answer("-t", "acme", "get", "deployment", "shop")["spec"]


def variables():
    return shop()["overrides"]["page"]["env"]


def has_value(secret, key, content):
    """No call returns a value, but setting the same one changes nothing."""
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, key).write_bytes(content)
        return not answer("-t", "acme", "secret", "set", secret, "--from-file", f"{folder}/{key}")["changed"]


def field(tab, label):
    return tab.scope().get_by_label(label, exact=True).last


def paste(tab, label, text):
    tab.page.evaluate("text => navigator.clipboard.writeText(text)", text)
    field(tab, label).click()
    tab.page.keyboard.press("Control+V")


def submit(tab):
    return tab.scope().locator("button[type=submit]")


def rejects(tab, text):
    expect(tab.scope().get_by_role("alert").filter(has_text=text)).to_be_visible()
    expect(submit(tab)).to_be_disabled()


def apply(tab):
    submit(tab).click()
    expect(tab.page.locator("main h1")).to_have_text("shop")


def drafts(tab):
    return tab.page.get_by_role("list", name="Drafts").get_by_role("listitem")


def sign_in(page, token):
    page.get_by_label("Or paste an API token").fill(token)
    page.keyboard.press("Enter")
    expect(page.get_by_role("navigation", name="Main")).to_be_visible()


def end_sign_ins():
    for line in muster("token", "list").splitlines():
        if "sign" in line.lower():
            muster("token", "revoke", line.split()[0])


def set_secrets(tab):
    tab.open("acme/secrets")
    tab.press("Set a secret")
    paste(tab, "Name", "two\nlines")
    tab.sees("Nothing was pasted")
    expect(field(tab, "Name")).to_have_value("")
    tab.fill("Name", "tls")
    tab.fill("Key", "key")
    paste(tab, "Value", PEM.replace("\n", "\r\n"))
    tab.page.keyboard.type("x ")
    tab.sees("5 lines, Windows line ends, white space at the end")
    tab.page.keyboard.press("Escape")
    expect(drafts(tab)).to_have_count(1)
    assert "AAAA" not in tab.page.evaluate("JSON.stringify([localStorage, sessionStorage, history.state, location.href])") + tab.page.content()
    tab.page.get_by_role("button", name="Continue: Set a secret").click()
    tab.confirm("Set")
    expect(drafts(tab)).to_have_count(0)
    assert has_value("tls", "key", (PEM.replace("\n", "\r\n") + "x ").encode())

    tab.press("Set…")
    tab.fill("Key", "store")
    acme("secret", "set", "tls", "store=theirs")
    field(tab, "Or a file").set_input_files({"name": "store.p12", "mimeType": "application/octet-stream", "buffer": bytes(range(256))})
    rejects(tab, "The secret tls was changed after you opened this form")
    tab.press("Continue from there")
    tab.sees("has a value store already")
    tab.confirm("Set")
    assert has_value("tls", "store", bytes(range(256)))
    done("a pasted key and a binary file are stored unchanged, and another person's value is not replaced unseen")

    tab.sees("key, store")
    tab.press("Set a secret")
    for label, text in [("Name", "tls"), ("Key", "key"), ("Value", "other"), ("Type acme to confirm", "acme")]:
        tab.fill(label, text)
    expect(submit(tab)).to_be_enabled()
    tab.press("Close")
    tab.page.get_by_role("button", name="Continue: Set a secret").click()
    expect(field(tab, "Type acme to confirm")).to_have_value("")
    expect(submit(tab)).to_be_disabled()
    tab.press("Close")
    tab.page.get_by_role("button", name="Discard: Set a secret").click()
    done("a draft does not keep the name that confirms it")


def deploy_image(tab):
    tab.open("acme/deploy?image=page:1")
    tab.fill("Name", "shop")
    for text, error in [("region=north, region=south", "two values for one key"), ("region, !region", "exclude each other for region")]:
        tab.fill("With all these labels", text)
        rejects(tab, error)
    tab.fill("With all these labels", "region in (south, north), region != south")
    tab.press("Add variable")
    tab.fill("Variable", "TEXT")
    paste(tab, "Value", AWKWARD)
    tab.press("Add secret")
    tab.fill("Secret variable", "TEXT")
    field(tab, "From").select_option("tls/key")
    rejects(tab, "The variable TEXT is given twice")
    tab.fill("Secret variable", "KEY")
    tab.press("Add port")
    tab.press("Add volume")
    for label, text in [("Port", "8080"), ("Mounted at", "/data"), ("Volume name", "rows"), ("CPU in millicores", "250"), ("Memory in MiB", "96")]:
        tab.fill(label, text)
    apply(tab)
    spec = shop()
    selector = "region in (north,south), region!=south"
    assert spec["targets"] == {"selector": {"$match": selector}}
    tab.sees(f"all clusters that match {selector}")
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "shop.yaml").write_text(acme("get", "deployment", "shop", "-o", "yaml"))
        acme("apply", "-f", f"{folder}/shop.yaml")
    assert shop() == spec
    assert variables()["TEXT"] == AWKWARD and variables()["KEY"]["secret_ref"]["key"] == "key"
    assert spec["overrides"]["page"]["limits"] == {"cpu_millis": 250, "memory_bytes": 96 << 20}

    tab.press("Edit")
    expect(field(tab, "From")).to_have_value("tls/key")
    expect(field(tab, "With all these labels")).to_have_value(selector)
    tab.sees("It runs page:1")
    tab.fill("Port", "9090")
    tab.fill("Port name", "http")
    tab.press("By name")
    tab.fill("Cluster names", "north")
    apply(tab)
    [application] = answer("-t", "acme", "get", "package", f"page@{shop()['version']}")["applications"]
    assert application["ports"] == {"http": 9090} and application["process"]["volumes"][0]["name"] == "rows"
    assert variables()["TEXT"] == AWKWARD
    done("an image gets ports, volumes, secrets and limits; selectors and variables that would lose a part are rejected")


def edit_together(tab):
    tab.press("Edit")
    tab.fill("Cluster names", "north, east")
    acme("deploy", "page:1", "--name", "shop", "--cluster", "north", "--cluster", "south", "--env", "THEIRS=1", "--yes")
    rejects(tab, '["north","south"]')
    tab.check("conflict")
    tab.press("Continue from there")
    expect(field(tab, "Cluster names")).to_have_value("north, east, south")
    apply(tab)
    assert sorted(shop()["targets"]["clusters"]) == ["east", "north", "south"] and variables()["THEIRS"] == "1"

    tab.press("Edit")
    tab.fill("Cluster names", "north, south")
    acme("deploy", "page:1", "--name", "shop", "--selector", "ring!=none", "--yes")
    rejects(tab, "ring!=none")
    for _ in range(2):
        tab.press("Continue from there")
        tab.sees('Theirs: the selector "ring!=none"')
        expect(submit(tab)).to_be_disabled()
    tab.page.get_by_label('Yours: the names "north, south"').check()
    tab.press("Continue from there")
    tab.sees("cluster east")
    tab.fill("Type shop to confirm", "shop")
    apply(tab)
    assert sorted(shop()["targets"]["clusters"]) == ["north", "south"]
    done("an edit shows another person's change, keeps both, and asks where they clash")


def keep_drafts(tab, tokens):
    tab.press("Edit")
    tab.press("Manifest")
    text = field(tab, "YAML").input_value().replace("THEIRS", "OURS") + "# half an hour of work\n"
    tab.fill("YAML", text)
    tab.page.get_by_role("navigation", name="Main").get_by_role("link", name="Clusters").click()
    expect(drafts(tab)).to_contain_text("Edit shop")
    tab.page.go_back()
    expect(field(tab, "YAML")).to_have_value(text)
    tab.page.once("dialog", lambda question: question.dismiss())
    with tab.page.expect_event("dialog"):
        tab.page.evaluate("setTimeout(() => location.reload())")

    end_sign_ins()
    sign_in(tab.page, tokens["vera"])
    tab.sees("Your role does not allow this")
    expect(tab.page.get_by_label("YAML")).to_have_count(0)
    expect(drafts(tab)).to_have_count(0)
    for path in ["secrets", "registry"]:
        tab.open(f"acme/{path}")
        expect(tab.page.locator("main button:disabled", has_text="Delete").first).to_be_visible()
        expect(tab.page.locator("main button:enabled", has_text="…")).to_have_count(0)
    tab.open("other/hosts")
    tab.sees("You have no role in the tenant other")

    end_sign_ins()
    tab.sees("The sign-in has ended")
    other = tab.context.new_page()
    other.goto(tab.base)
    sign_in(other, tokens["ann"])
    other.close()
    acme("stop", "shop", "--yes")
    tab.page.get_by_role("button", name="Continue: Edit shop").click()
    expect(field(tab, "YAML")).to_have_value(text)
    rejects(tab, "stopped")
    tab.press("Continue from there")
    tab.sees("Your manifest is older than the deployment")
    apply(tab)
    assert "OURS" in variables()
    expect(drafts(tab)).to_have_count(0)
    done("a draft outlasts the menu, Back and two sign-ins, and a viewer who signs in between does not see it")


def edit_chart(tab):
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "Chart.yaml").write_text("apiVersion: v2\nname: till\nversion: 1.0.0\n")
        with tarfile.open(f"{folder}/till.tgz", "w:gz") as archive:
            archive.add(f"{folder}/Chart.yaml", "till/Chart.yaml")
        acme("deploy", f"{folder}/till.tgz", "--selector", "till=yes", "--set-string", "pin=7")
    tab.open("acme/deployments/till")
    tab.press("Edit")
    tab.fill("Values in YAML", "gone: null")
    tab.press("Add single value")
    field(tab, "Path").fill("replicas")
    field(tab, "Set to").fill("2")
    submit(tab).click()
    expect(tab.page.locator("main h1")).to_have_text("till")
    version = answer("-t", "acme", "get", "deployment", "till")["spec"]["version"]
    chart = answer("-t", "acme", "get", "package", f"till@{version}")["applications"][0]["process"]["chart"]
    assert (chart["values"], chart["set"]) == (['{"gone":null}'], {"pin": '"7"', "replicas": "2"}), chart
    done("the values of a chart change without the chart, and an untouched one keeps its type")


def reject_mistakes(tab):
    tab.open("acme/tasks")
    tab.press("Run a task")
    tab.fill("Program", "df -h")
    rejects(tab, "no shell splits it")
    tab.press("Close")
    tab.page.get_by_role("button", name="Discard: Run a task").click()

    tab.open("acme/clusters")
    field(tab, "Select all").check()
    tab.sees("3 selected")
    tab.fill("Search", "north")
    tab.sees("1 selected")
    tab.press("Label")
    tab.fill("Labels", "ring=a, ring=b")
    rejects(tab, "The label ring is given twice")
    done("a program with arguments and a repeated label are rejected; hidden rows are not selected")


muster("tenant", "create", "acme")
for name in ["north", "south", "east"]:
    acme("cluster", "create", name, "--label", f"region={name}")
people = {"ann": "operator", "vera": "viewer"}
for name, role in people.items():
    muster("role", "bind", name, role, "--tenant", "acme")
api_tokens = {name: muster("token", "create", "--kind", "api", "--name", name) for name in people}

with chromium() as browser:
    own = Tab(browser, muster("ui").split("#")[0])
    own.context.grant_permissions(["clipboard-read", "clipboard-write"])
    try:
        sign_in(own.page, api_tokens["ann"])
        push_image(own)
        set_secrets(own)
        deploy_image(own)
        edit_together(own)
        keep_drafts(own, api_tokens)
        edit_chart(own)
        reject_mistakes(own)
    except Exception:
        done(f"the page says:\n{own.page.locator('body').inner_text()[:4000]}\n{own.errors}")
        raise
    assert not own.errors, "\n".join(own.errors)
