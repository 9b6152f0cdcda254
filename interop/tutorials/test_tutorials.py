"""Follows the tutorials that need only one node, and checks that nothing buries their output."""

import contextlib
import os
import pty
import subprocess
from collections.abc import Iterator
from pathlib import Path

from harness.environment import VLTAVA
from harness.pages import Shell, Step, code_block, steps
from harness.ports import reserve_ports
from harness.temporary import temporary_node


@contextlib.contextmanager
def reader(folder: Path, *arguments: str) -> Iterator[Shell]:
    """A shell whose commands use a new node."""
    with temporary_node(*arguments) as variables:
        def adapt(text: str) -> str:
            text = text.replace("localhost:9092", variables["VLTAVA_BROKERS"])
            return text.replace("http://localhost:8081", variables["VLTAVA_SCHEMA_REGISTRY_URL"])

        with contextlib.closing(Shell(folder, variables, adapt)) as shell:
            yield shell


def test_basics(folder: Path) -> None:
    page = "tutorials/kafka-basics.md"
    with reader(folder, *code_block(page, "shell").removeprefix("vltava serve").split()) as shell:
        shell.follow(page)


def test_schema(folder: Path) -> None:
    with reader(folder) as shell:
        shell.follow("tutorials/evolve-a-schema.md")


def test_load_and_export(folder: Path) -> None:
    with reader(folder) as shell:
        shell.follow("how-to/load-and-export.md")


def test_file_system_and_kernel(folder: Path) -> None:
    with contextlib.closing(Shell(folder, {}, lambda text: text.replace("/var/lib/vltava", "."))) as shell:
        shell.follow("how-to/file-system.md")


def test_node_and_worker_without_a_file_log_nothing_to_a_terminal(folder: Path) -> None:
    port, controller, rest = reserve_ports(3)
    off = [f"--set=vltava.{name}.listener=" for name in ("metrics", "registry", "console", "proxy")]
    node = ["serve", f"--set=listeners=PLAINTEXT://localhost:{port},CONTROLLER://localhost:{controller}", *off]
    worker = ["connect", "serve", f"--set=bootstrap.servers=localhost:{port}",
              f"--set=listeners=http://localhost:{rest}"]
    screen, terminal = pty.openpty()
    with contextlib.ExitStack() as stack:
        for arguments in (node, worker):
            process = subprocess.Popen([VLTAVA, *arguments], cwd=folder, stdout=subprocess.PIPE, stderr=terminal)
            stack.enter_context(process)
            stack.callback(process.terminate)
            assert b"Stop with Ctrl-C.\n" in process.stdout
    os.close(terminal)
    shown = os.read(screen, 65536).decode()
    os.close(screen)
    assert "stopping" in shown and "INFO" not in shown, shown


def test_demo(folder: Path) -> None:
    with reader(folder) as shell:
        shell.run(Step("vltava dev demo >page &\nuntil grep -qs Ctrl-C page; do kill -0 $!; sleep 0.1; done\n"))
        shell.follow("tutorials/demo.md")

        # The demo's sales are random, so only the header of the README's result is certain.
        [query] = steps("../README.md#something-to-look-at")
        shell.run(Step(query.commands, query.output.splitlines()[0]))
