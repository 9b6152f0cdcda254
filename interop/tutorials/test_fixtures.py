"""Runs the fixtures of the page on tests, each with its own test runner. The crate `vltava` tests the one in Rust."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from harness.environment import INTEROP, VLTAVA
from harness.java import QUICK_FLAGS
from harness.pages import code_block
from harness.waiting import TIMEOUT_SECONDS, eventually

# The file of the test, what it needs from a client suite, the command, and what that prints for one passed test.
PROJECTS = {
    "python": ("test_orders.py", [], [sys.executable, "-m", "pytest", "-q"], "1 passed"),
    "java": ("src/test/java/OrdersTest.java", ["java/pom.xml"], ["mvn", "-B", "test"], "Tests run: 1, Failures: 0"),
    "go": ("orders_test.go", ["go/go.mod", "go/go.sum"], ["go", "test", "-v", "-vet=off"], "--- PASS"),
    "javascript": ("orders.test.mjs", ["javascript/node_modules"], ["node", "--test", "--test-reporter=tap"],
                   "# pass 1"),
}


@pytest.mark.parametrize("language", PROJECTS)
def test_fixture_passes_and_leaves_nothing(language: str, folder: Path) -> None:
    name, borrowed, command, passed = PROJECTS[language]
    file = folder / name
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(code_block("how-to/test-with-a-node.md", language))
    for source in (INTEROP / it for it in borrowed):
        if source.is_dir():
            (folder / source.name).symlink_to(source)
        else:
            shutil.copy(source, folder)

    temporary = folder / "tmp"
    temporary.mkdir()
    variables = {"PATH": f"{VLTAVA.parent}:{os.environ['PATH']}", "TMPDIR": str(temporary), "PYTEST_ADDOPTS": "",
                 "MAVEN_OPTS": " ".join([os.environ.get("MAVEN_OPTS", ""), *QUICK_FLAGS])}
    done = subprocess.run(command, cwd=folder, env=os.environ | variables, capture_output=True, text=True,
                          timeout=2 * TIMEOUT_SECONDS, check=False)
    assert done.returncode == 0 and passed in done.stdout, done.stdout + done.stderr
    eventually("the node's directory", lambda: list(temporary.glob("vltava-temporary-*")), [])
