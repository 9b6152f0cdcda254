"""Drives the system's headless Chromium through the console of three nodes.

Every test fails on a script error, a violation of the content security policy, or markup that became an element.
With SCREENSHOTS=DIRECTORY, every page is saved in both themes and at two widths.
"""

import contextlib
import json
import os
import re
import shutil
import unittest
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

from playwright.sync_api import Browser, Locator, Page, expect, sync_playwright

from nodes import MARKUP, ORDERS, Cluster, cluster

TIMEOUT_MS = 40_000
WIDE, NARROW = 1360, 400
SCREENSHOTS = os.environ.get("SCREENSHOTS")
# The page's timers run ten times as fast, so that the tests do not wait five seconds for each refresh.
FAST_TIMERS = "{ const wait = setTimeout; window.setTimeout = (run, ms) => wait(run, ms / 10); }"
REPORT_VIOLATIONS = "addEventListener('securitypolicyviolation', (it) => console.error('CSP: ' + it.violatedDirective))"


def shape(url: str) -> str:
    """What the links to one kind of page have in common."""
    parts = urlsplit(url)
    path = re.sub(r"\d+", "N", parts.path).strip("/")
    path = re.sub(r"^(topics|records|groups)/[^/]+", r"\1/NAME", path)
    keys = {key for key, _ in parse_qsl(parts.query)} & {"edit", "class"}
    return "/".join([path or "overview", *keys])


class ConsoleTest(unittest.TestCase):
    cluster: Cluster
    browser: Browser

    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = cls.enterClassContext(cluster())
        chromium = cls.enterClassContext(sync_playwright()).chromium
        browser = chromium.launch(executable_path=shutil.which("chromium"))
        cls.browser = cls.enterClassContext(contextlib.closing(browser))
        expect.set_options(timeout=TIMEOUT_MS)

    def setUp(self) -> None:
        self.problems: list[str] = []
        self.context = self.enterContext(self.browser.new_context(viewport={"width": WIDE, "height": 860}))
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

    def open(self, path: str, node: int = 2, page: Page | None = None) -> None:
        (page or self.page).goto(f"http://{self.cluster.members[node - 1].console}/{path}")

    def follow(self, name: str) -> None:
        self.page.get_by_role("link", name=name, exact=True).first.click()

    def press(self, name: str) -> None:
        self.page.get_by_role("button", name=name, exact=True).first.click()

    def fill(self, fields: dict[str, str], within: Locator | None = None) -> None:
        for name, value in fields.items():
            (within or self.page).locator(f'[name="{name}"]').fill(value)

    def see(self, text: str) -> None:
        expect(self.page.locator("main")).to_contain_text(text)
        self.assertEqual(self.page.locator(".injected").count(), 0)

    def save(self, name: str) -> None:
        """Checks that the page fits a narrow window, and saves its screenshots."""
        for width in (NARROW, WIDE):
            self.page.set_viewport_size({"width": width, "height": 860})
            if self.page.evaluate("document.documentElement.scrollWidth") > width:
                self.problems.append(f"{self.page.url} is wider than {width} pixels")
            for theme in ("dark", "light") if SCREENSHOTS else ():
                self.page.emulate_media(color_scheme=theme)
                file = re.sub(r"\W+", "-", name)[:60] + f"-{theme}-{width}.png"
                self.page.screenshot(path=Path(SCREENSHOTS or "", file), full_page=True)

    def test_1_topics(self) -> None:
        self.open("topics")
        self.follow("Create a topic")
        self.fill({"name": "returns", "partitions": "two"})
        self.press("Create the topic")
        expect(self.page.locator("[name=partitions][aria-invalid]")).to_be_focused()
        self.save("rejected-form")
        self.fill({"partitions": "2"})
        self.press("Create the topic")
        self.see("Created the topic returns.")
        self.follow("Configuration")
        self.follow("Edit retention.ms")
        self.fill({"value": "3600000"})
        self.press("Save")
        self.see("1 h")
        self.follow("Manage")
        self.fill({"confirm": "returns"}, self.page.locator("form[action$='/delete']"))
        self.press("Delete the topic")
        self.see("Deleted the topic returns.")

    def test_2_keyboard_and_theme(self) -> None:
        self.open("topics")
        self.page.keyboard.press("Tab")
        expect(self.page.get_by_role("link", name="Skip to the content")).to_be_focused()
        self.page.keyboard.press("/")
        self.page.keyboard.type("paym")
        expect(self.page.locator("tbody tr")).to_have_count(1)
        self.assertTrue(self.page.url.endswith("/topics?q=paym"), self.page.url)
        self.page.locator("[data-theme-toggle]").click()
        self.page.reload()
        expect(self.page.locator("html")).to_have_attribute("data-theme", "dark")

    def test_3_records(self) -> None:
        self.open("records/orders")
        self.fill({"key": f"order-{ORDERS - 1}"})
        self.press("Search")
        expect(self.page.locator("#results tbody tr")).to_have_count(1)
        self.save("search")
        with self.page.expect_download() as download:
            self.press("Export JSON lines")
        self.assertEqual(json.loads(Path(download.value.path()).read_text())["key"], f"order-{ORDERS - 1}")
        self.open("records/customers")
        self.see("Libuše")

        self.open("records/payments")
        self.press("Live tail")
        expect(self.page.locator("#tail-state")).to_have_text("Live")
        producer = self.new_page()
        self.open("records/payments/produce", 3, producer)
        producer.locator("[name=value]").fill(MARKUP)
        producer.get_by_role("button", name="Produce").click()
        self.see(MARKUP)
        self.save("tail")
        producer.get_by_role("button", name="Send again").click()
        expect(self.page.locator("#tail-rows tr")).to_have_count(2)

    def test_4_groups(self) -> None:
        self.open("groups")
        self.follow(MARKUP)
        expect(self.page.locator("h1")).to_contain_text(MARKUP)
        self.open("groups/billing/reset")
        # Without a topic, the reset covers only the partitions in which the group has committed.
        self.fill({"topic": "orders"})
        self.page.locator("select[name=to]").select_option("latest")
        self.press("Preview")
        self.fill({"confirm": "billing"})
        self.save("reset-preview")
        self.press("Reset the offsets")
        expect(self.page.locator(".flash")).to_be_visible()
        self.assertEqual(self.cluster.vltava("consume", "orders", "--group=billing", "--raw"), "")

    def test_5_schemas(self) -> None:
        self.open("schemas/customers-value/diff")
        expect(self.page.locator("ins", has_text="city")).to_be_visible()
        self.open("schemas/customers-value/check")
        self.fill({"schema": '"int"'})
        self.press("Check")
        self.see("The schema is not compatible.")
        self.save("incompatible")

    def test_6_connect(self) -> None:
        self.context.add_init_script(FAST_TIMERS)
        self.open("create-connector", 1)
        self.page.get_by_role("link", name="FileStreamSource").click()
        (self.cluster.folder / "lines.txt").write_text("a line\n")
        self.fill({"name": "lines", "config.file": "lines.txt", "config.topic": "payments"})
        self.press("Create the connector")
        self.see("lines running")
        self.press("Pause")
        self.see("lines paused")
        self.press("Resume")
        self.see("lines running")

    def test_7_security(self) -> None:
        self.open("security/create-user")
        self.fill({"name": "alice", "password": "alice-secret", "repeat": "alice-secret"})
        self.press("Create the user")
        self.see("alice")
        self.open("security/create-acl")
        self.fill({"principal": "User:alice", "resource": MARKUP})
        self.page.get_by_label("READ", exact=True).check()
        self.press("Add the ACLs")
        self.see(MARKUP)
        self.open("security/create-quota")
        self.fill({"user": "alice", "producer_byte_rate": "1048576"})
        self.press("Save the quota")
        self.see("1 MiB/s")
        self.open("clients")
        self.see(MARKUP)

    def test_8_every_linked_page(self) -> None:
        self.open("")
        queue, seen = [self.page.url, self.page.url + "records/page-views"], {"overview"}
        for url in queue:
            response = self.page.goto(url)
            self.assertTrue(response and response.ok, url)
            self.assertEqual(self.page.locator(".injected").count(), 0, url)
            self.save(shape(url))
            for link in self.page.eval_on_selector_all("a[href]", "(links) => links.map((it) => it.href)"):
                is_download = urlsplit(link).path.endswith("/bytes")
                if link.startswith(queue[0]) and not is_download and shape(link) not in seen:
                    seen.add(shape(link))
                    queue.append(link)
        self.assertGreater(len(seen), 25, seen)

    def test_9_a_node_is_killed_while_pages_are_open(self) -> None:
        self.context.add_init_script(FAST_TIMERS)
        victim, its_page = self.cluster.members[2], self.new_page()
        self.open("topics", 3, its_page)
        self.open("")
        # The first sentence depends on the machine's free disk space, so the test reads the count of brokers.
        expect(self.page.locator(".stats")).to_contain_text("3 of 3")
        victim.kill()
        expect(its_page.locator("#offline")).to_contain_text("does not respond")
        expect(self.page.locator(".stats")).to_contain_text("2 of 3")
        expect(self.page.get_by_label("Problems")).to_contain_text("Broker 3 is down")
        self.save("node-down")
        for path in ("operations", "topics/orders", "records/orders", "groups"):
            self.open(path)
            self.save(f"node-down-{path}")
        self.open("topics/orders")
        self.see("3 not in ISR")
        victim.start()
        expect(its_page.locator("#offline")).to_be_hidden()
        expect(self.page.locator("main")).not_to_contain_text("not in ISR")
