#!/usr/bin/env python3
"""The first records: what the docs and the start page tell people to run is run as it stands there, against a node without any file.

    VLTAVA=target/release/vltava KAFKA_LIBS=interop/.cache/kafka-4.4.0/libs interop/.cache/python/bin/python interop/python/first_records.py
"""

import contextlib
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parent / "tools"))
from ports import reserve_ports  # noqa: E402

LIBS = Path(os.environ["KAFKA_LIBS"]).resolve()
VLTAVA = Path(os.environ["VLTAVA"]).resolve()
PAGES = [HERE.parents[1] / "README.md", HERE.parents[1] / "docs/clients.md"]
USUAL = "localhost:9092"
WAIT = 60

JAVA = ["java", "-Xmx256m", f"@{HERE.parent}/kafka/quick.args", f"-Dlog4j2.configurationFile={HERE.parent / 'tools/log4j2.xml'}", "-cp", f"{LIBS}/*"]


@contextlib.contextmanager
def lone_node():
    """A node that keeps its data in this directory. Gives its address and its start page."""
    port, controller = reserve_ports(2)
    listeners = f"listeners=PLAINTEXT://localhost:{port},CONTROLLER://localhost:{controller}"
    with open("node.log", "wb") as log:
        node = subprocess.Popen([VLTAVA, "serve", "--set", listeners, "--set", "vltava.metrics.listener="], stdin=subprocess.DEVNULL,
                                stdout=subprocess.PIPE, stderr=log, text=True)
    try:
        page = ""
        while "Stop with Ctrl-C." not in page:
            line = node.stdout.readline()
            if not line:
                sys.exit(f"the node has ended: {page}{Path('node.log').read_text(errors='replace')[-3000:]}")
            page += line
        yield f"localhost:{port}", page
    finally:
        node.terminate()
        node.wait()


def examples(server):
    """The examples of the pages' sections, each with its language, for a node at this address."""
    section = "".join(page.read_text().split("## A first record\n")[1].split("\n## ")[0] for page in PAGES)
    for language, code in re.findall(r"```(\w+)\n(.*?)```", section, re.S):
        # The program of this node looks for it at the usual address by itself.
        code = re.sub(r"(vltava (?:produce|consume) \w+)", rf"\1 --bootstrap-server {USUAL}", code)
        yield language, code.replace(USUAL, server)


def command(language, code):
    """What runs an example; None for the client library of this project, whose own tests run its examples."""
    if language == "text":
        return ["sh", "-e", "-c", code]
    if language == "python":
        return [sys.executable, "-c", code]
    if language == "java":
        Path("First.java").write_text(code)
        return [*JAVA, "First.java"]
    return None


def play(name, words, expected):
    """Runs an example: did it end well, and say this?"""
    done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=WAIT, check=False)
    is_right = done.returncode == 0 and expected in done.stdout
    print(f"right {name}" if is_right else f"WRONG {name}: exit code {done.returncode}\n{done.stdout}{done.stderr}", flush=True)
    return is_right


def main():
    os.environ["PATH"] = f"{VLTAVA.parent}:{os.environ['PATH']}"
    with tempfile.TemporaryDirectory(prefix="first-records-", ignore_cleanup_errors=True) as folder:
        os.chdir(folder)
        with lone_node() as (server, page):
            line = next((line.strip() for line in page.splitlines() if "kcat -P" in line), "exit 1")
            results = [play("the start page", ["sh", "-e", "-c", line], "hello")]
            # Who reads sees the first record of all, or where his own is.
            expected = {"python": "b'hello'", "java": "first-0@"}
            languages = []
            for language, code in examples(server):
                words = command(language, code)
                if words:
                    languages.append(language)
                    results.append(play(f"the example in {language}, {code.split()[0]} …", words, expected.get(language, "hello")))
            results.append(sorted(set(languages)) == ["java", "python", "text"])
            everything = ["kcat", "-C", "-b", server, "-t", "first", "-e"]
            for client in ["kcat", "Python", "Java"]:
                results.append(play(f"the record of {client}", everything, f"hello from {client}\n"))
        os.chdir("/")
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
