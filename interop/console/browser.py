"""The base of the tests that drive the system's headless Chromium.

Every test fails on a script error, a violation of the content security policy, or markup that became an element.
With SCREENSHOTS=DIRECTORY, every page is saved in both themes and at two widths.
"""

import contextlib
import os
import re
import shutil
import unittest
from pathlib import Path

from playwright.sync_api import Browser, Locator, Page, expect, sync_playwright  # type: ignore[import-not-found]

from harness.waiting import TIMEOUT_SECONDS

TIMEOUT_MS = TIMEOUT_SECONDS * 1000
WIDE, NARROW = 1360, 400
SCREENSHOTS = os.environ.get("SCREENSHOTS")
# The page's timers run ten times as fast, so that the tests do not wait five seconds for each refresh.
FAST_TIMERS = "{ const wait = setTimeout; window.setTimeout = (run, ms) => wait(run, ms / 10); }"
OVERFLOWS = "(all) => all.some((it) => it.scrollWidth > it.clientWidth)"
REPORT_VIOLATIONS = "addEventListener('securitypolicyviolation', (it) => console.error('CSP: ' + it.violatedDirective))"


class BrowserTest(unittest.TestCase):
    browser: Browser

    @classmethod
    def setUpClass(cls) -> None:
        chromium = cls.enterClassContext(sync_playwright()).chromium
        # The whole browser with an emulated GPU takes more than twice the CPU time.
        program = shutil.which("chromium-headless-shell") or shutil.which("chromium")
        browser = chromium.launch(executable_path=program, args=["--disable-gpu", "--disable-software-rasterizer"])
        cls.browser = cls.enterClassContext(contextlib.closing(browser))
        expect.set_options(timeout=TIMEOUT_MS)

    def setUp(self) -> None:
        self.problems: list[str] = []
        context = self.browser.new_context(viewport={"width": WIDE, "height": 860}, timezone_id="Asia/Kolkata")
        self.context = self.enterContext(context)
        self.context.set_default_timeout(TIMEOUT_MS)
        self.context.add_init_script(REPORT_VIOLATIONS)
        self.page = self.new_page()

    def tearDown(self) -> None:
        self.assertEqual(self.page.locator(".injected").count(), 0)
        self.assertEqual(self.problems, [])

    def new_page(self) -> Page:
        page = self.context.new_page()
        page.on("pageerror", lambda error: self.problems.append(f"{page.url}: {error}"))
        page.on("console", lambda message: self.note(page, message.type, message.text))
        return page

    def note(self, page: Page, kind: str, text: str) -> None:
        # Chromium also logs the status of a rejected form, and requests to a killed node.
        if kind == "error" and not text.startswith("Failed to load resource"):
            self.problems.append(f"{page.url}: {text}")

    def follow(self, name: str) -> None:
        self.page.get_by_role("link", name=name, exact=True).first.click()
        self.page.wait_for_load_state()

    def press(self, name: str) -> None:
        self.page.get_by_role("button", name=name, exact=True).first.click()
        self.page.wait_for_load_state()

    def fill(self, fields: dict[str, str], within: Locator | None = None) -> None:
        for name, value in fields.items():
            (within or self.page).locator(f'[name="{name}"]').fill(value)

    def see(self, text: str) -> None:
        expect(self.page.locator("main")).to_contain_text(text)
        self.assertEqual(self.page.locator(".injected").count(), 0)

    def resize(self, width: int) -> None:
        self.page.set_viewport_size({"width": width, "height": 860})

    def save(self, name: str) -> None:
        """Checks that the page fits its window and a phone, where no table may scroll, and saves its screenshots."""
        self.page.wait_for_load_state()
        for width in sorted({NARROW, WIDE if SCREENSHOTS else self.page.viewport_size["width"]}):
            self.resize(width)
            if self.page.locator("html, .table" if width == NARROW else "html").evaluate_all(OVERFLOWS):
                self.problems.append(f"{self.page.url} is wider than {width} pixels")
            for theme in ("dark", "light") if SCREENSHOTS else ():
                self.page.emulate_media(color_scheme=theme)
                file = re.sub(r"\W+", "-", name)[:60] + f"-{theme}-{width}.png"
                self.page.screenshot(path=Path(SCREENSHOTS or "", file), full_page=True)
