"""Drives the system's headless Chromium through the console of three nodes."""

import json
import re
import subprocess
from datetime import datetime, timedelta
from pathlib import Path
from urllib.parse import parse_qsl, urlencode, urlsplit
from urllib.request import urlopen

from playwright.sync_api import Page, Route, expect

from console.browser import FAST_TIMERS, NARROW, WIDE, BrowserTest
from console.nodes import COMPLETE_PAGES, MARKUP, ORDERS, Shop, shop
from harness.environment import VLTAVA
from harness.metadata import await_metadata
from harness.node import SingleNode
from harness.ports import reserve_address
from harness.server import write_properties
from harness.waiting import wait_for

# In an SVG drawing, the property `href` is no string.
LINK_TARGETS = "(links) => links.map((it) => new URL(it.getAttribute('href'), document.baseURI).href)"


def shape(url: str) -> str:
    """What the links to one kind of page have in common."""
    parts = urlsplit(url)
    path = re.sub(r"\d+", "N", parts.path).strip("/")
    path = re.sub(r"^(topics|records|groups|schemas)/[^/]+", r"\1/NAME", path)
    keys = {key for key, _ in parse_qsl(parts.query)} & {"edit", "class", "broker"}
    return "/".join([path or "overview", *keys])


class ConsoleTest(BrowserTest):
    cluster: Shop

    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = cls.enterClassContext(shop())
        super().setUpClass()

    def open(self, path: str, node: int = 2, page: Page | None = None) -> None:
        (page or self.page).goto(f"http://{self.cluster.members[node - 1].console}/{path}")

    def open_options(self) -> None:
        self.page.locator(".selection summary").press("Enter")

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

    def test_1_topics_in_the_object_store(self) -> None:
        self.context.add_init_script(FAST_TIMERS)
        for kind, key in [("tiered", "remote.storage.enable"), ("diskless", "diskless.enable")]:
            self.open("create-topic")
            self.fill({"name": f"{kind}-events"})
            self.page.get_by_label("Storage").select_option(key)
            self.press("Create the topic")
            self.see(f"This topic is {kind}.")
        self.save("diskless")

    def test_2_click_spans_a_refresh(self) -> None:
        self.context.add_init_script(FAST_TIMERS)
        self.open("topics?q=orders")
        link = self.page.get_by_role("link", name="orders", exact=True)
        link.hover()
        self.page.mouse.down()
        link.evaluate("(it) => it.classList.add('outdated')")
        # The second request shows that the page has handled the first response.
        for _ in range(2):
            self.page.wait_for_event("request", lambda it: "x-refresh" in it.headers)
        self.page.mouse.up()
        expect(self.page).to_have_url(re.compile(r"/records/orders$"))

    def test_2_keyboard_and_theme(self) -> None:
        self.open("topics")
        self.page.keyboard.press("Tab")
        expect(self.page.get_by_role("link", name="Skip to the content")).to_be_focused()
        self.page.keyboard.press("/")
        self.page.keyboard.type("paym")
        expect(self.page.locator("tbody tr")).to_have_count(1)
        expect(self.page).to_have_url(re.compile(r"/topics\?q=paym$"))
        self.page.locator("[data-theme-toggle]").click()
        self.page.reload()
        expect(self.page.locator("html")).to_have_attribute("data-theme", "dark")

    def test_3_sql(self) -> None:
        self.open("sql")
        self.see("Examples for")
        self.press("customers")
        self.see("Libuše")
        self.press("orders")
        expect(self.page.locator("aside dt").first).to_have_text("id")
        expect(self.page.locator("#result tbody tr")).to_have_count(10)
        self.see(str(2**53 + 1))

        self.fill({"q": "SELECT custmer FROM orders"})
        self.press("Run")
        self.see("did you mean customer?")
        self.fill({"q": "SELECT customer ->> 'id' AS customer, sum(total) FROM orders GROUP BY 1"})
        self.page.locator("[name=q]").press("Control+Enter")
        expect(self.page.locator("#result tbody tr")).to_have_count(17)
        self.save("sql")
        with self.page.expect_download() as download:
            self.follow("CSV")
        self.assertEqual(len(Path(download.value.path()).read_text().splitlines()), 18)

        self.follow("Chart")
        self.follow("Link")
        self.page.reload()
        expect(self.page.locator("#result progress")).to_have_count(17)
        self.save("sql-chart")

    def test_3_sql_examples_and_functions(self) -> None:
        self.open("sql")
        self.press("orders")
        self.follow("Percentiles of total")
        expect(self.page.locator("#result th")).to_have_text(["min", "median", "p99", "max"])
        self.press("Columns of customers")
        expect(self.page.locator("aside h2").first).to_have_text("customers")
        expect(self.page.locator("[name=q]")).to_have_value(re.compile("percentile_cont"))
        self.page.locator(".functions summary").click()
        expect(self.page.get_by_text("split_part", exact=True)).to_be_visible()
        self.save("sql-functions")

        self.fill({"q": "SELECT time_bucket('1m', 1767225600000 + id * 60000), total FROM orders\n"
                        "WHERE id < 10 OR id = 20 OR id BETWEEN 30 AND 40"})
        self.press("Run")
        self.follow("Chart")
        expect(self.page.locator("#result .line").first).to_have_attribute("d", re.compile("^(M[^M]+){3}$"))
        self.save("sql-gaps")

    def test_3_sql_standing_query(self) -> None:
        self.context.add_init_script(FAST_TIMERS)
        text = "SELECT currency, count(*) AS orders FROM orders GROUP BY 1"
        self.open("sql")
        self.fill({"q": text})
        self.press("Make it a standing query")
        self.fill({"topic": "orders", "every": "1s", "start": "earliest"})
        self.press("Create the standing query")
        self.see("The query reads orders, so it cannot write to it.")
        self.save("sql-standing")
        self.fill({"topic": "order-counts"})
        self.press("Create the standing query")
        self.addCleanup(self.cluster.vltava, "topics", "delete", "order-counts", "--yes")
        self.addCleanup(self.delete_connector, "order-counts")
        self.see("Created the standing query order-counts")
        self.assertIn('"currency":"EUR"', self.cluster.vltava("consume", "order-counts", "--from=earliest", "--follow",
                                                              "--count=1", "--raw"))

        self.resize(WIDE)
        self.open("flow")
        box = self.page.locator(".flow a", has_text="Query order-counts")
        expect(box).to_contain_text("writes to order-counts")
        expect(box).to_have_count(1)
        self.save("flow-of-a-query")
        self.resize(WIDE)
        box.click()
        expect(self.page.locator("[name=q]")).to_have_value(text)
        self.save("sql-of-a-connector")

    def delete_connector(self, name: str) -> None:
        self.open(f"connect/{name}/delete")
        self.fill({"confirm": name})
        self.page.locator("button.danger").click()
        self.see(f"Deleted the connector {name}.")

    def test_3_sql_log_names_a_long_statement(self) -> None:
        endless = "WITH RECURSIVE r(n) AS (SELECT 4711 UNION ALL SELECT n FROM r) SELECT zeroblob(9000) FROM r"
        node = self.cluster.members[2]
        # An export holds its slot while its download is not read.
        with urlopen(f"http://{node.console}/sql/export?{urlencode({'q': endless})}"):
            wait_for("the statement in the log", lambda: endless in node.log.read_text(errors="replace"))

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

    def test_3_records_search_is_cancelled(self) -> None:
        # The browser holds the request back, because a search of this topic would end before the click.
        held: list[Route] = []
        self.page.route("**/search?*", lambda route: held.insert(0, route))
        with self.page.expect_request("**/search?*"):
            self.open("records/orders?value=Brno")
        with self.page.expect_event("requestfailed"):
            self.press("Cancel")
        expect(self.page.locator("#search-status")).to_be_hidden()
        held[0].abort()

    def test_3_records_fold_and_have_columns_and_local_times(self) -> None:
        self.open("records/orders")
        form, table, value = (self.page.locator(it).first.bounding_box() for it in (".selection", "table", "td.value"))
        # Two rows: the search, and the filter with the exports.
        self.assertLess(form["height"], 80)
        expect(self.page.get_by_label("Filter expression")).to_be_visible()
        self.assertGreater(value["width"], table["width"] / 2)
        self.save("orders")
        expect(self.page.locator(".preview .member").first).to_have_text('"id"')
        expect(self.page.locator(".headers").first).to_have_text("source=web")
        cell = self.page.locator("td.value").first
        cell.locator("summary").press("Enter")
        expect(cell.locator(".json")).to_contain_text('"trace": 9007199254740993')
        cell.locator(".json summary", has_text="customer").press("Enter")
        expect(cell.get_by_role("link", name='"city"')).to_be_hidden()
        self.save("unfolded")
        cell.get_by_role("link", name='"sku"').first.click()
        expect(self.page.locator("td.column").first).to_have_text("A-17, B-4")
        self.save("columns")
        self.press("Times in UTC")
        self.open_options()
        self.fill({"since": "2020-01-01 12:00"})
        self.save("options")
        self.press("Apply")
        self.assertEqual(dict(parse_qsl(urlsplit(self.page.url).query)),
                         {"since": "2020-01-01 12:00+05:30", "columns": "value.items[*].sku"})
        time = self.page.locator(".when time[data-utc]").first
        local = datetime.fromisoformat(time.get_attribute("data-utc")) + timedelta(hours=5.5)
        expect(time).to_have_text(local.isoformat(" ", "milliseconds"))
        self.follow("Count by value.items[*].sku")
        self.see("A-17, B-4")
        self.save("counts")
        self.open("groups/billing/reset")
        self.page.locator("select[name=to]").select_option("time")
        self.fill({"value": "2020-01-01 12:00"})
        self.press("Preview")
        self.assertEqual(dict(parse_qsl(urlsplit(self.page.url).query))["value"], "2020-01-01 12:00+05:30")

    def test_3_records_are_decoded_by_choice(self) -> None:
        self.cluster.vltava("topics", "create", "sensors")
        self.cluster.produce("sensors", [{"key": "0123456789abcdef", "value": f"\n{chr(len(MARKUP))}{MARKUP}"}])
        self.open("records/sensors")
        self.open_options()
        self.page.get_by_label("Decode keys as").select_option("UUID")
        self.page.get_by_label("Unfold all records").check()
        self.press("Apply")
        self.open_options()
        self.follow("Decode with a Protobuf file")
        chooser, file = self.page.locator("[type=file]"), {"name": "reading.proto", "mimeType": "text/plain"}
        chooser.set_input_files({**file, "buffer": b" " * 300_000})
        self.see("The upload is larger than 256 KiB.")
        text = "syntax = 'proto3'; message Reading { string room = 1; }"
        chooser.set_input_files({**file, "buffer": text.replace(" ", "\xa0").encode()})
        self.press("Decode")
        self.see("Line 1 of reading.proto has the invisible character U+00A0")
        chooser.set_input_files({**file, "buffer": text.encode("utf-16")})
        self.press("Decode")
        expect(self.page.locator(".json")).to_contain_text(f'"room": {json.dumps(MARKUP)}')
        self.save("decoded")
        self.page.locator(".when a").click()
        self.see("30313233-3435-3637-3839-616263646566")

    def test_3_records_start_from_a_sample_or_a_copy(self) -> None:
        self.open("records/customers/produce")
        self.fill({"value": '{"id": "seven"}'})
        self.press("Validate")
        self.see("does not match the schema")
        self.press("Fill in a sample")
        self.press("Validate")
        self.see("The record is valid.")
        self.save("sample")
        self.open("records/customers/0/0")
        self.follow("Edit a copy")
        self.fill({"value": self.page.locator("[name=value]").input_value().replace("Praha", "Brno")})
        self.press("Produce")
        self.see("offset 1")
        self.see('"city": "Brno"')

    def test_4_groups(self) -> None:
        self.open("topics/page-views")
        self.follow("Consumers")
        expect(self.page.locator("#groups tbody tr")).to_have_count(1)
        self.save("consumers")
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
        self.follow("Delete")
        self.fill({"confirm": "billing"}, self.page.locator("form[action$='/delete-offsets']"))
        self.press("Delete the offsets")
        self.see("Deleted the group's offsets in orders.")

    def test_4_share_group(self) -> None:
        self.context.add_init_script(FAST_TIMERS)
        self.cluster.vltava("consume", "orders", "--share", "--group=packers", "--count=20", "--raw")
        self.open("groups/packers")
        self.see("Start offset")
        self.save("share-group")

    def test_4_dead_letters_are_redriven(self) -> None:
        self.context.add_init_script(FAST_TIMERS)
        self.cluster.vltava("configs", "alter", "--group=couriers",
                            "--set=errors.deadletterqueue.topic.name=dlq.orders")
        self.cluster.vltava("topics", "create", "dlq.orders", "--config=errors.deadletterqueue.group.enable=true")
        self.cluster.vltava("consume", "customers", "--share", "--group=couriers", "--count=1", "--ack=reject", "--raw")
        self.open("groups/couriers")
        self.follow("dlq.orders")
        state = self.page.locator("#letters td:last-child")
        expect(state).to_have_text(["waiting"])
        self.press("Count")
        self.see("would be sent back")
        self.save("dead-letters")
        self.page.locator("#letters td.num a").first.click()
        self.see("This is a dead letter")
        self.save("dead-letter")
        self.follow("customers-0 at offset 0")
        self.see("Libuše")
        self.open("groups/couriers/dead-letters")
        self.fill({"confirm": "couriers"})
        self.press("Redrive")
        self.see("1 record was sent back.")
        expect(state).to_have_text(["handled"])

    def test_5_schemas(self) -> None:
        self.open("schemas/customers-value/diff")
        expect(self.page.locator("ins", has_text="city")).to_be_visible()
        self.open("schemas/customers-value/check")
        self.fill({"schema": '"int"'})
        self.press("Check")
        self.see("The schema is not compatible.")
        self.save("incompatible")
        self.open("schemas")
        self.follow("Register a schema")
        self.fill({"subject": "refunds-value"})
        self.press("Continue")
        self.fill({"schema": '{"type": "enum", "name": "Reason", "symbols": ["LATE", "BROKEN"]}'})
        self.press("Check")
        expect(self.page.locator("ins", has_text="BROKEN")).to_be_visible()
        self.save("register")
        self.press("Register")
        self.follow("Manage")
        self.page.locator("[name=level]").select_option("FULL")
        self.press("Set the level")
        self.follow("Schemas")
        expect(self.page.locator("tr", has_text="refunds-value")).to_contain_text("Avro 1 FULL")
        self.open("schemas/refunds-value/manage")
        self.fill({"confirm": "refunds-value"})
        self.press("Delete")
        self.see("Deleted version 1 of refunds-value.")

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

    def test_6_connector_with_a_failed_task_is_red(self) -> None:
        self.context.add_init_script(FAST_TIMERS)
        self.open("create-connector", 1)
        self.page.get_by_role("link", name="FileStreamSink").click()
        self.fill({"name": "archive", "config.file": "archive.txt", "config.topics": "page-views"})
        self.press("Create the connector")
        self.open("topics/page-views/connectors")
        self.see("1 failed")
        expect(self.page.locator("tbody .badge").first).to_have_class("badge bad")
        expect(self.page.locator("tbody")).not_to_contain_text("`")
        self.save("failed-connector")
        self.context.grant_permissions(["clipboard-read", "clipboard-write"])
        self.open("")
        row = self.page.get_by_label("Problems").locator("article", has_text="Connector archive")
        row.get_by_role("button").click()
        copied = wait_for("the copied command", lambda: self.page.evaluate("navigator.clipboard.readText()"))
        self.assertRegex(copied, "^vltava connect .*archive")
        self.save("overview-with-problems")
        row.get_by_role("link", name="Connector archive").click()
        self.save("failed-task")
        self.follow(f"page-views-{self.partition_of_markup()} at offset 0")
        self.see(MARKUP)

    def partition_of_markup(self) -> int:
        return int(json.loads(self.cluster.vltava("consume", "page-views", "--json", "--count=1"))["partition"])

    def test_7_flow(self) -> None:
        self.context.add_init_script(FAST_TIMERS)
        self.cluster.vltava("produce", "page-views", "-Xclient.id=tracker", text="a view")
        self.open("flow")
        drawing = self.page.locator(".flow")
        expect(drawing).to_contain_text("Producer tracker")
        expect(drawing).to_contain_text(f"Group {MARKUP}")
        self.save("flow")
        self.resize(WIDE)
        drawing.locator("a[href='records/page-views']").click()
        self.follow("Partitions")
        self.follow("Last hour")
        expect(self.page.locator("figure.chart")).to_have_count(2)
        self.save("topic-graphs")

    def test_7_readers_and_writers(self) -> None:
        self.context.add_init_script(FAST_TIMERS)
        self.cluster.vltava("topics", "create", "trips", "--partitions=3")
        self.cluster.vltava("produce", "trips", "-Xclient.id=taximeter", text="a trip")
        command = self.cluster.command("consume", "trips", "--follow", "--from=earliest", f"-Xclient.id=spark{MARKUP}")
        reader = self.enterContext(subprocess.Popen(command, stdout=subprocess.DEVNULL))
        self.addCleanup(reader.kill)
        self.open("topics/trips/groups")
        expect(self.page.get_by_label("Readers without a group")).to_contain_text(f"spark{MARKUP}")
        self.save("readers-without-a-group")
        self.page.locator(".tabs").get_by_role("link", name="Clients").click()
        expect(self.page.get_by_label("Writers")).to_contain_text("taximeter")
        self.save("writers-and-readers")
        self.follow(f"spark{MARKUP}")
        self.see("Reads trips")
        self.page.locator("tbody summary").first.click()
        self.page.wait_for_event("requestfinished", lambda it: "x-refresh" in it.headers)
        expect(self.page.locator("tbody details[open]")).to_contain_text("Fetch v")
        self.save("client-versions")
        self.open("flow?q=trips")
        expect(self.page.locator(".flow")).to_contain_text(f"Reader spark{MARKUP}")
        expect(self.page.locator(".flow")).to_contain_text("Producer taximeter")
        self.save("flow-of-a-reader")

    def test_7_history(self) -> None:
        change = ["--topic=payments", "--set=retention.ms=3600000", f"-Xclient.id={MARKUP}"]
        self.cluster.vltava("configs", "alter", *change)

        def shows(text: str) -> bool:
            self.page.reload()
            return text in self.page.locator("main").inner_text()

        self.open("topics/payments")
        self.page.locator(".tabs").get_by_role("link", name="History").click()
        expect(self.page).to_have_url(re.compile("/topics/payments/history$"))
        wait_for("the change", lambda: shows("retention.ms: 3600000"))
        self.see(MARKUP)
        self.save("topic-history")
        self.open("history")
        self.page.get_by_label("Kind of resource").select_option("schema")
        self.fill({"name": "customers-value", "user": "ANONYMOUS"})
        self.press("Filter")
        expect(self.page.locator("tbody tr:not(.gap)")).to_have_count(2)
        self.see("version 2: id 2, AVRO")

    def test_7_brokers(self) -> None:
        self.context.add_init_script(FAST_TIMERS)
        self.open("brokers/2?q=message.max")
        self.follow("Edit message.max.bytes")
        self.fill({"value": "2097152"})
        self.press("Save")
        self.see("2097152 2 MiB")
        self.follow("Preview a drain")
        self.see("Too few brokers remain")
        # These plans only move leaders and remove replicas, so the planner also accepts them on a nearly full disk.
        self.follow("Brokers")
        self.follow("Preview a rebalance")
        self.press("Start")
        self.see("Rebalance the cluster done")
        await_metadata(self.cluster.members)
        self.open("topics/payments/manage")
        self.fill({"factor": "2"})
        self.press("Preview")
        expect(self.page.locator("#moves tbody tr")).to_have_count(3)
        self.fill({"confirm": "payments"})
        self.save("factor")
        self.press("Start")
        self.see("payments to 2 done")
        self.see("3 of 3 partitions")

    def test_7_mirrors(self) -> None:
        self.context.add_init_script(FAST_TIMERS)
        source = self.enterClassContext(SingleNode(self.cluster.folder, name="source"))
        subprocess.run([VLTAVA, "topics", "create", "invoices", "-b", source.address], check=True, capture_output=True)
        file = write_properties(self.cluster.folder / "client.properties", {"bootstrap.servers": source.address})
        self.cluster.vltava("mirrors", "create", "frankfurt", f"--source={file}")
        self.open("mirrors")
        self.see("invoices frankfurt mirroring")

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
        self.open("topics/orders/acls")
        self.follow("Add ACLs")
        self.fill({"principal": "User:billing"})
        self.page.get_by_label("READ", exact=True).check()
        self.press("Add the ACLs")
        self.open("topics/orders/acls")
        expect(self.page.locator("tbody tr")).to_contain_text("User:billing")
        self.save("topic-acls")
        self.open("clients")
        self.see(MARKUP)

    def test_7_tables(self) -> None:
        self.context.add_init_script(FAST_TIMERS)
        self.open("tables")
        self.see("No table service")
        console = reserve_address()
        settings = {"vltava.store.url": (self.cluster.folder / "lake").as_uri(), "vltava.console.listener": console,
                    "vltava.tables.listener": reserve_address(), **COMPLETE_PAGES}
        node = self.enterClassContext(SingleNode(self.cluster.folder, settings, name="tables"))
        for words in (["topics", "create", "clicks", "--config=vltava.table.enable=true"], ["produce", "clicks"]):
            subprocess.run([VLTAVA, *words, "-b", node.address], input=json.dumps({MARKUP: 1}).encode(), check=True)
        wait_for("the console", lambda: "Stop with Ctrl-C." in node.log.read_text())
        self.page.goto(f"http://{console}/tables")
        self.see("kafka.clicks running append 1 0")
        self.save("tables")
        self.follow("kafka.clicks")
        self.see(MARKUP)
        self.save("table")
        self.fill({"confirm": "clicks"})
        self.press("Drop the table")
        self.see("Dropped the table of clicks.")

    def test_8_every_linked_page(self) -> None:
        self.resize(NARROW)
        self.open("")
        queue, seen = [self.page.url, self.page.url + "records/page-views"], {"overview"}
        for url in queue:
            response = self.page.goto(url)
            self.assertTrue(response and response.ok, url)
            self.assertEqual(self.page.locator(".injected").count(), 0, url)
            self.save(shape(url))
            for link in self.page.eval_on_selector_all("a[href]", LINK_TARGETS):
                is_download = urlsplit(link).path.endswith("/bytes")
                if link.startswith(queue[0]) and not is_download and shape(link) not in seen:
                    seen.add(shape(link))
                    queue.append(link)
        self.assertGreater(len(seen), 25, seen)

    def test_9_a_node_is_killed_while_pages_are_open(self) -> None:
        self.context.add_init_script(FAST_TIMERS)
        victim, its_page = self.cluster.members[2], self.new_page()
        self.open("topics", 3, its_page)
        self.open("", 1)
        # The first sentence depends on the machine's free disk space, so the test reads the count of brokers.
        expect(self.page.locator(".stats")).to_contain_text("3 of 3")
        victim.kill()
        expect(its_page.locator("#offline")).to_contain_text("does not respond")
        expect(self.page.locator(".stats")).to_contain_text("2 of 3")
        expect(self.page.get_by_label("Problems")).to_contain_text("Broker 3 is down")
        expect(self.page.locator(".findings .effect").first).to_be_visible()
        expect(self.page.get_by_label("Graphs")).to_contain_text("lack broker 3")
        self.save("node-down")
        for path in ("operations", "topics/orders", "records/orders", "groups"):
            self.open(path, 1)
            self.save(f"node-down-{path}")
        self.open("topics/orders", 1)
        self.see("3 not in ISR")
        victim.start()
        expect(its_page.locator("#offline")).to_be_hidden()
        expect(self.page.locator("main")).not_to_contain_text("not in ISR")
