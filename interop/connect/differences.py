"""Finds the differences between the observations of two sides."""

import json
import re
from collections.abc import Iterator
from typing import Any

from connect.known import KNOWN
from connect.sides import Observations
from harness.checks import Checks
from harness.expectations import expect

MAX_SHOWN_DIFFERENCES = 10
ABSENT = "(absent)"


class Number(str):
    """A JSON number as it was written."""


def parse(text: Any) -> Any:
    try:
        return json.loads(text, parse_int=Number, parse_float=Number) if text.startswith(("{", "[")) else None
    except (AttributeError, ValueError):
        return None


def show(value: Any) -> str:
    return value if isinstance(value, Number) else json.dumps(value, ensure_ascii=False)


def by_field(items: list[Any]) -> dict[str, Any]:
    """The fields of a schema by name, so that an additional field is one difference. Other items go by index."""
    return {item.get("field", str(index)) if isinstance(item, dict) else str(index): item
            for index, item in enumerate(items)}


def differences(first: Any, second: Any, path: str = "", in_text: bool = False) -> Iterator[str]:
    """Yields `PATH: FIRST != SECOND`. Texts must be identical. If they are JSON, the path leads into them."""
    if isinstance(first, list) and isinstance(second, list):
        yield from differences(by_field(first), by_field(second), path, in_text)
    elif isinstance(first, dict) and isinstance(second, dict):
        for key in first | second:
            yield from differences(first.get(key, ABSENT), second.get(key, ABSENT), f"{path}/{key}", in_text)
        if in_text and [key for key in first if key in second] != [key for key in second if key in first]:
            yield f"{path}: order {list(first)} != {list(second)}"
    elif type(first) is not type(second) or first != second:
        inner = list(differences(parse(first), parse(second), path, True)) if parse(first) and parse(second) else []
        yield from inner or [f"{path}: {show(first)} != {show(second)}"]


def unintended(first: Observations, second: Observations) -> dict[str, list[str]]:
    """The differences that `known.py` does not list, by the part of the case's name before the colon."""
    known = re.compile("|".join(f"(?:{pattern})" for pattern in KNOWN), re.DOTALL)
    groups: dict[str, list[str]] = {}
    for case in first | second:
        lines = (f"{case} @{line}" for line in differences(first.get(case, ABSENT), second.get(case, ABSENT)))
        groups.setdefault(case.partition(":")[0], []).extend(line for line in lines if not known.match(line))
    return groups


def compare_observations(checks: Checks, part: str, first: Observations, second: Observations) -> None:
    """Makes one check of each group of cases."""
    groups = unintended(first, second)
    expect(groups, f"{part} has no observations")
    for group, lines in groups.items():
        shown = "".join(f"\n    {line:.600}" for line in lines[:MAX_SHOWN_DIFFERENCES])
        checks.verify(f"{part}: {group}", not lines, shown)
