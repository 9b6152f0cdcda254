"""Runs the commands of the manual's pages, and compares their output with what the pages show.

An `sh` block is a step. A `text` or `json` block directly behind it is its output: those lines must appear in that
order, other lines may lie between them, and `…` stands for any text. `shell` blocks are not run.
"""

import contextlib
import os
import re
import signal
import subprocess
import textwrap
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

from harness.environment import ROOT, VLTAVA
from harness.expectations import expect
from harness.waiting import becomes_true

HEADING_OR_BLOCK = re.compile(
    r"^(?P<level>#+) (?P<heading>[^\n]+)|^(?P<indent> *)```(?P<language>\w*)\n(?P<body>.*?)^(?P=indent)```",
    re.MULTILINE | re.DOTALL)


@dataclass
class Step:
    commands: str
    output: str = ""


def steps(address: str) -> list[Step]:
    """The steps of a page below `docs`, such as `how-to/queues.md`, or of one section: `how-to/queues.md#ANCHOR`.

    A section includes its subsections.
    """
    page, _, wanted = address.partition("#")
    found: list[Step] = []
    anchors: dict[int, str] = {}
    follows_step = False
    for part in HEADING_OR_BLOCK.finditer((ROOT / "docs" / page).read_text()):
        is_step = part["language"] == "sh" and wanted in ("", *anchors.values())
        if part["heading"]:
            level = len(part["level"])
            anchors = {outer: anchor for outer, anchor in anchors.items() if outer < level}
            anchors[level] = re.sub(r"[^\w -]", "", part["heading"].lower()).replace(" ", "-")
        elif is_step:
            found.append(Step(textwrap.dedent(part["body"])))
        elif follows_step and part["language"] in ("text", "json"):
            found[-1].output = textwrap.dedent(part["body"])
        follows_step = is_step
    expect(found, f"{address} has no commands")
    return found


def code_block(page: str, language: str, containing: str = "") -> str:
    """The only block of a page below `docs` that has this language and this text."""
    parts = HEADING_OR_BLOCK.finditer((ROOT / "docs" / page).read_text())
    found = [textwrap.dedent(it["body"]) for it in parts if it["language"] == language and containing in it["body"]]
    expect(len(found) == 1, f"{page} has {len(found)} such blocks of {language}")
    return found[0]


def missing_line(shown: str, printed: str) -> str | None:
    """The first line of `shown` that is not in its place in `printed`. Runs of spaces count as one."""
    lines = (" ".join(line.split()) for line in printed.splitlines())
    for line in shown.splitlines():
        pattern = ".*".join(map(re.escape, " ".join(line.split()).split("…")))
        if line.strip() and not any(re.fullmatch(pattern, it) for it in lines):
            return line
    return None


def with_ports(text: str, ports: Mapping[int, int]) -> str:
    return re.sub(r"(?<=:)\d+\b|(?<=\")\d+(?=\")", lambda it: str(ports.get(int(it[0]), it[0])), text)


class Shell:
    """A reader's terminal: one bash that keeps its variables and jobs between steps. `close` kills the jobs.

    `adapt` replaces what differs in a test, such as ports, in the commands and in the expected output.
    """

    def __init__(self, folder: Path, environment: Mapping[str, str], adapt: Callable[[str], str] = str) -> None:
        self.adapt = adapt
        self.files = folder / ".steps"
        self.files.mkdir(parents=True)
        self.count = 0
        own = {"PATH": f"{VLTAVA.parent}:{os.environ['PATH']}", "HOME": str(folder)}
        self.process = subprocess.Popen(["bash", "-e"], cwd=folder, env=own | dict(environment), text=True,
                                        stdin=subprocess.PIPE, start_new_session=True)

    def run(self, step: Step) -> str:
        """Runs a step, which must succeed and print what the page shows. Returns all its output."""
        self.count += 1
        script, log, done = (self.files / f"{self.count}.{suffix}" for suffix in ("sh", "log", "done"))
        commands = self.adapt(step.commands)
        script.write_text(commands)
        log.touch()
        print(f"source '{script}' </dev/null >>'{log}' 2>&1; : >'{done}'", file=self.process.stdin, flush=True)
        becomes_true(lambda: done.exists() or self.process.poll() is not None)
        printed = log.read_text(errors="replace")
        print(textwrap.indent(commands, "$ "), printed[-4000:], sep="", flush=True)
        expect(done.exists(), f"these commands failed or did not end:\n{commands}They printed:\n{printed[-3000:]}")
        line = missing_line(self.adapt(step.output), printed)
        expect(line is None, f"these commands did not print {line!r}:\n{commands}They printed:\n{printed[-3000:]}")
        return printed

    def follow(self, address: str) -> str:
        """Runs all steps of a page or a section."""
        return "".join(self.run(step) for step in steps(address))

    def close(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.communicate()
