"""The result of a suite, and its form as JUnit XML. `interop/run` and `./test` both use this module."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from enum import Enum
from pathlib import Path
from xml.etree import ElementTree

from harness.checks import PROPERTY

# Terminal colors, and the characters that XML cannot contain.
UNPRINTABLE = re.compile(r"\x1b\[[0-9;]*m|[\x00-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff\ufffe\uffff]")
MAX_MESSAGE_LENGTH = 600


class Status(Enum):
    """The values are the names of JUnit's elements."""

    PASSED = ""
    FAILED = "failure"
    SKIPPED = "skipped"


@dataclass
class Case:
    name: str
    status: Status = Status.PASSED
    message: str = ""
    details: str = ""
    seconds: float = 0
    # Where a report has the case: the name of its `testsuite`, and its class or module.
    suite: str = field(default="", compare=False)
    group: str = field(default="", compare=False)
    # What the test has printed.
    output: str = field(default="", compare=False)


@dataclass
class Result:
    suite: str
    cases: list[Case] = field(default_factory=list)
    seconds: float = 0
    cpu_seconds: float = 0

    def having(self, status: Status) -> list[Case]:
        return [case for case in self.cases if case.status is status]


def cases_of(element: ElementTree.Element) -> list[Case]:
    """The named checks of a test, and the test itself unless it has passed and consists of them."""
    name = element.get("name", "")
    seconds = float(element.get("time") or 0)
    properties = element.findall(f"properties/property[@name='{PROPERTY}']")
    checks = [Case(f"{name}: {it.get('value')}", seconds=seconds / len(properties)) for it in properties]
    for tag, status in [("failure", Status.FAILED), ("error", Status.FAILED), ("skipped", Status.SKIPPED)]:
        if (found := element.find(tag)) is not None:
            message = found.get("message") or found.get("type") or tag
            return [*checks, Case(name, status, message, found.text or "", 0 if checks else seconds)]
    return checks or [Case(name, seconds=seconds)]


def cases_below(parent: ElementTree.Element) -> Iterator[Case]:
    for element in parent:
        if element.tag != "testcase":
            yield from cases_below(element)
        # An interrupted pytest leaves an element without a name for the test that was running.
        elif element.get("name"):
            output = "\n".join(child.text or "" for child in element if child.tag in ("system-out", "system-err"))
            for case in cases_of(element):
                yield replace(case, suite=parent.get("name", ""), group=element.get("classname", ""), output=output)


def parse(file: Path) -> list[Case]:
    """Raises `ElementTree.ParseError` if the report is incomplete."""
    text = UNPRINTABLE.sub("", file.read_text(errors="replace"))
    # Rust's test harness writes the report to its standard output, after whatever the tests' child processes wrote.
    start = max(text.find("<testsuite"), 0)
    return list(cases_below(ElementTree.fromstring(text[start:])))


def read(file: Path) -> list[Case]:
    """An incomplete report counts as a failed case."""
    try:
        return parse(file)
    except ElementTree.ParseError as error:
        return [Case(file.name, Status.FAILED, f"the report is not valid XML: {error}")]


def failure_lines(test: str, message: str) -> list[str]:
    """A failed test in Cargo's format, which CI systems recognize."""
    return [f"test {test} ... FAILED", f"    {' '.join(message.split())[:MAX_MESSAGE_LENGTH]}"]


def write(result: Result, folder: Path) -> None:
    totals = {"tests": len(result.cases), "failures": len(result.having(Status.FAILED)), "errors": 0,
              "skipped": len(result.having(Status.SKIPPED)), "time": round(result.seconds, 3)}
    root = ElementTree.Element("testsuites")
    suite = ElementTree.SubElement(root, "testsuite", {key: str(it) for key, it in totals.items()}, name=result.suite)
    for case in result.cases:
        element = ElementTree.SubElement(suite, "testcase", classname=result.suite, name=UNPRINTABLE.sub("", case.name),
                                         time=f"{case.seconds:.3f}")
        if case.status is not Status.PASSED:
            outcome = ElementTree.SubElement(element, case.status.value, message=UNPRINTABLE.sub("", case.message))
            outcome.text = UNPRINTABLE.sub("", case.details)
    folder.mkdir(parents=True, exist_ok=True)
    ElementTree.indent(root)
    ElementTree.ElementTree(root).write(folder / f"{result.suite}.xml", encoding="utf-8", xml_declaration=True)
