"""In Chromium, a page of another origin can neither produce nor read, unless CORS allows its origin."""

import json
import os
import queue
import shutil
import signal
import subprocess
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from harness.topics import command, create_topic
from harness.waiting import TIMEOUT_SECONDS
from proxy import journeys
from proxy.servers import Proxy

PAGE = Path(__file__).with_name("page.html").read_bytes()
# Browsers send Sec-Fetch-Site only to HTTPS and loopback addresses, so the proxy also has this name.
NAME = "proxy.test"
FLAGS = ["--headless", "--disable-gpu", "--disable-software-rasterizer", "--disable-quic", "--no-first-run",
         "--disable-background-networking", "--disable-component-update", "--disable-sync",
         # Every browser with a window sends Accept-Language.
         "--accept-lang=en", "--no-proxy-server",
         f"--host-resolver-rules=MAP {NAME} 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
         *(["--no-sandbox"] if os.geteuid() == 0 else [])]


class Site(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        self.wfile.write(PAGE)

    def do_POST(self):
        self.server.results.put(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self.send_response(204)
        self.end_headers()


@contextmanager
def site():
    with ThreadingHTTPServer(("127.0.0.1", 0), Site) as server:
        server.results = queue.Queue()
        server.origin = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


def visit(server, query, folder):
    program = shutil.which("chromium-headless-shell") or shutil.which("chromium")
    # With a debugging port, the browser stays until it is killed.
    words = [program, *FLAGS, "--remote-debugging-port=0", f"--user-data-dir={folder}/{server.server_port}",
             f"{server.origin}/?{query}"]
    with subprocess.Popen(words, start_new_session=True) as browser:
        try:
            return server.results.get(timeout=TIMEOUT_SECONDS)
        finally:
            os.killpg(browser.pid, signal.SIGKILL)


def test_only_allowed_origins_produce_and_read(node, folder, checks):
    for topic in ("clicks", "news"):
        create_topic(node, topic)
    with (site() as allowed, site() as other,
          Proxy("browser-proxy", folder, node.address,
                {"access.control.allow.origin": allowed.origin, "http.allowed.hosts": NAME}) as proxy,
          proxy.caller() as caller):
        journeys.produce(caller, "news", "first", "second")
        instance = journeys.subscribe(caller, "owner", "news")
        assert journeys.read(caller, instance, "?max_bytes=1") == ["first"]
        with checks.step("another origin sees nothing"):
            results = visit(other, f"proxy={proxy.url}&blind={proxy.url}&blind=http://{NAME}:{proxy.port}", folder)
            assert results == dict.fromkeys(["produce", "topics", "receive", "events", "resume"], "blocked")
        with checks.step("it has stored no record, and taken none from an instance"):
            assert command(node, "consume", "clicks") == ""
            assert journeys.read(caller, instance) == ["second"]
        with checks.step("the allowed origin produces, receives and follows events"):
            results = visit(allowed, f"proxy={proxy.url}", folder)
            assert results == {"produce": 200, "topics": True, "receive": 200, "events": "first", "resume": 200}
            assert command(node, "consume", "clicks") == '"fetch"\n'
