"""Drives the web console in Chromium, and fails a page on any error of its own."""

import json
import os
import shutil
import subprocess
from contextlib import contextmanager

from axe_playwright_python.base import AXE_SCRIPT
from playwright.sync_api import expect, sync_playwright

expect.set_options(timeout=60_000)

# Only the findings leave the page: the details of all passed checks take longer to transfer than the audit itself.
AUDIT = """async () => {
  const { violations } = await axe.run({ preload: false, resultTypes: ["violations"] });
  return violations.map(({ id, nodes }) => `${id}: ${nodes[0].html.slice(0, 200)}`);
}"""


def muster(*words, text=None):
    done = subprocess.run([os.environ["MUSTER"], *words], input=text, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{words}: {done.stderr}"
    return done.stdout.strip()


def answer(*words):
    return json.loads(muster(*words, "-o", "json"))


@contextmanager
def chromium():
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=shutil.which("chromium"), args=["--no-sandbox"])


class Tab:
    """One browser profile with one page."""

    def __init__(self, browser, url):
        self.context = browser.new_context(ignore_https_errors=True, viewport={"width": 1440, "height": 900})
        self.context.set_default_timeout(60_000)
        self.base = url.split("#")[0]
        self.errors = []
        self.page = self.context.new_page()
        self.page.on("pageerror", lambda error: self.errors.append(str(error)))
        self.page.on("console", self.note)
        self.page.goto(url)

    def note(self, message):
        # Chromium also logs each rejected or interrupted call, which the page handles.
        if message.type == "error" and not message.text.startswith("Failed to load resource"):
            self.errors.append(message.text)

    def open(self, path):
        self.page.mouse.move(0, 0)
        self.page.goto(f"{self.base}#/{path}")
        expect(self.page.locator("main:not([aria-busy]) h1")).to_be_visible()

    def press(self, name, exact=False):
        self.scope().get_by_role("button", name=name, exact=exact).first.click()

    def fill(self, label, text):
        self.scope().get_by_label(label, exact=True).last.fill(text)

    def scope(self):
        dialog = self.page.locator("dialog[open]")
        return dialog if dialog.count() else self.page.locator("main")

    def sees(self, text, timeout=60_000):
        expect(self.page.get_by_text(text).filter(visible=True).first).to_be_visible(timeout=timeout)

    def confirm(self, name):
        self.press(name)
        expect(self.page.locator("dialog[open]")).to_have_count(0)

    def check(self, name):
        """Checks the present page in both themes and at two widths. CONSOLE_PICTURES names a folder for screenshots."""
        pictures = os.environ.get("CONSOLE_PICTURES")
        for width, theme, audits in [(400, "dark", True), (400, "light", False), (1440, "dark", False), (1440, "light", True)]:
            if not audits and not pictures:
                continue
            self.page.set_viewport_size({"width": width, "height": 900})
            self.page.emulate_media(color_scheme=theme)
            if pictures:
                self.page.screenshot(path=f"{pictures}/{name}-{width}-{theme}.png", full_page=True)
            scrolls = "[document.documentElement, ...document.querySelectorAll('dialog[open]')].some(it => it.scrollWidth > it.clientWidth)"
            if self.page.evaluate(scrolls):
                self.errors.append(f"{name} scrolls sideways at {width} px")
            if audits:
                self.errors += [f"{name}, {width} px: {finding}" for finding in self.audit()]

    def audit(self):
        """The findings of axe on the present page."""
        if not self.page.evaluate("'axe' in window"):
            self.page.evaluate(AXE_SCRIPT)
        return self.page.evaluate(AUDIT)
