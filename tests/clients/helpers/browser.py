"""Headless Chromium for the tests of the console's pages."""

import contextlib
import os
import shutil

import pytest
from playwright.sync_api import expect, sync_playwright
from programs import SOURCES

CHROMIUM = shutil.which("chromium")
needs_chromium = pytest.mark.skipif(not CHROMIUM, reason="needs chromium")
# Without them Chromium calls its maker's servers.
QUIET = ["--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking",
         "--disable-component-update", "--disable-sync"]
DESKTOP, PHONE = {"width": 1280, "height": 800}, {"width": 375, "height": 740}
TIMEOUT_MS = 60_000
SCREENSHOTS = os.environ.get("MILLRACE_TEST_SCREENSHOTS")
LAYOUT_FAULTS = (SOURCES / "layout_faults.js").read_text()

expect.set_options(timeout=TIMEOUT_MS)


@contextlib.contextmanager
def chromium():
    """A browser. Playwright's event loop is in the way of `asyncio.run` while it is open, so it must
    not outlive the module that uses it."""
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=CHROMIUM, args=QUIET, timeout=2 * TIMEOUT_MS)


class Tab:
    """The console of a node in a tab, and all that went wrong in it."""

    def __init__(self, browser, port, **context):
        self.origin = f"http://127.0.0.1:{port}"
        self.page = browser.new_page(viewport=DESKTOP, timezone_id="Asia/Tokyo", **context)
        self.page.set_default_timeout(TIMEOUT_MS)
        self.errors, self.requests = [], []
        self.page.on("console", lambda message: message.type == "error" and self.errors.append(message.text))
        self.page.on("pageerror", lambda error: self.errors.append(str(error)))
        self.page.on("request", lambda request: self.requests.append(request))

    def open(self, address):
        """Goes to an address, and waits until it is shown."""
        self.page.goto(f"{self.origin}/{address}")
        self.settle()
        return self.page

    def settle(self):
        # The page hears of a new address in a task of its own.
        self.page.evaluate("new Promise(done => setTimeout(done))")
        expect(self.page.locator("main:not([aria-busy]) h1")).to_be_visible()

    def look(self, name):
        """Checks the page's layout in each size and colour scheme, and saves it if MILLRACE_TEST_SCREENSHOTS is set."""
        for size, viewport in {"phone": PHONE, "desktop": DESKTOP}.items():
            self.page.set_viewport_size(viewport)
            for scheme in ["dark", "light"]:
                self.page.emulate_media(color_scheme=scheme)
                assert self.page.evaluate(LAYOUT_FAULTS) == [], (name, size, scheme)
                if SCREENSHOTS:
                    self.page.screenshot(path=f"{SCREENSHOTS}/{name}-{size}-{scheme}.png", full_page=True)

    def column(self, title, section=None):
        """The cells of a table's column."""
        scope = self.page.get_by_role("region", name=section) if section else self.page
        return scope.locator(f'td[data-title="{title}"]')

    def figure(self, label):
        return self.page.locator(f'.figures dt:text-is("{label}") + dd')

    def close(self):
        self.page.close()
        assert self.errors == []
        assert [r.url for r in self.requests if r.method != "GET" or not r.url.startswith(f"{self.origin}/")] == []


@contextlib.contextmanager
def console_tab(port, **context):
    """A tab in a browser of its own."""
    with chromium() as browser, contextlib.closing(Tab(browser, port, **context)) as tab:
        yield tab
