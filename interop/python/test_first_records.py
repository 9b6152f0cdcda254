"""Runs the examples of the docs and of the node's start-up output, against a node without a configuration file."""

import contextlib
import os
import re
import subprocess
import sys
from pathlib import Path

from harness.environment import ROOT, VLTAVA
from harness.java import client_java
from harness.ports import reserve_port
from harness.server import Server
from harness.waiting import TIMEOUT_SECONDS, wait_for

PAGES = [ROOT / "README.md", ROOT / "docs/reference/clients.md"]
USUAL = "localhost:9092"
# A consumer prints its own record, and a producer the position of its own.
EXPECTED = {"python": "b'hello from Python'", "java": "first-0@"}


@contextlib.contextmanager
def lone_node(folder):
    """Yields the node's address and its standard output."""
    node = Server("node", folder)
    page = folder / "page"
    listeners = f"listeners=PLAINTEXT://localhost:{node.port},CONTROLLER://localhost:{reserve_port()}"
    node.command = ["sh", "-c", 'exec "$@" >page', "sh", VLTAVA, "serve", "--set", listeners,
                    "--set", "vltava.metrics.listener="]
    with contextlib.closing(node.spawn()):
        wait_for("the start page", lambda: node.running() and "Stop with Ctrl-C." in page.read_text())
        yield f"localhost:{node.port}", page.read_text()


def examples(server):
    """The language and the code of each example, for a node at this address."""
    section = "".join(page.read_text().split("## A first record\n")[1].split("\n## ")[0] for page in PAGES)
    for language, code in re.findall(r"```(\w+)\n(.*?)```", section, re.DOTALL):
        # These commands use the usual address by default.
        code = re.sub(r"(vltava (?:produce|consume) \w+)", rf"\1 --bootstrap-server {USUAL}", code)
        yield language, code.replace(USUAL, server)


def command(language, code):
    """The command that runs an example. None for Rust, whose examples the client library's tests run."""
    if language == "text":
        return ["sh", "-e", "-c", code]
    if language == "python":
        return [sys.executable, "-c", code]
    if language == "java":
        Path("First.java").write_text(code)
        return [*client_java(), "First.java"]
    return None


def test_examples(folder, checks, monkeypatch):
    def run(name, words, expected):
        done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT_SECONDS,
                              check=False)
        checks.verify(name, done.returncode == 0 and expected in done.stdout,
                      f"exit code {done.returncode}\n{done.stdout}{done.stderr}")

    monkeypatch.chdir(folder)
    monkeypatch.setenv("PATH", str(VLTAVA.parent), prepend=os.pathsep)
    with lone_node(folder) as (server, page):
        line = next((line.strip() for line in page.splitlines() if "vltava produce" in line), "exit 1")
        run("the start page", ["sh", "-e", "-c", line], "hello")
        languages = set()
        for language, code in examples(server):
            if words := command(language, code):
                languages.add(language)
                run(f"the example in {language}, {code.split()[0]} …", words, EXPECTED.get(language, "hello"))
        assert languages == {"java", "python", "text"}
        for client in ["kcat", "Python", "Java"]:
            run(f"the record of {client}", ["kcat", "-C", "-b", server, "-t", "first", "-e"], f"hello from {client}\n")
