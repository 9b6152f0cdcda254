"""Reads the Markdown of the manual: links, anchors and words."""

import re
from collections import Counter

CODE_BLOCK = re.compile(r"^ *(`{3,}).*?^ *\1 *$", re.DOTALL | re.MULTILINE)
CODE_SPAN = re.compile(r"(`+)(?:(?!\n\n).)+?\1", re.DOTALL)
# The text, and the target without a title.
LINK = re.compile(r"\[((?:[^][]|\[[^][]*])*)]\(([^)\s]+)(?: \"[^\"]*\")?\)")
# Without an end marker, only the tables after the marker are generated.
GENERATED_START = "<!-- Generated from "
GENERATED_END = "<!-- End of the generated "


def is_local(target: str) -> bool:
    return not re.match(r"[a-z]+:", target)


def links(text: str) -> list[str]:
    """The targets of links and images within the repository."""
    prose = CODE_SPAN.sub("code", CODE_BLOCK.sub("", text))
    targets = [it[2] for it in LINK.finditer(prose)] + re.findall(r"^\[[^]]+]: +(\S+)", prose, re.MULTILINE)
    return list(filter(is_local, targets))


def anchors(text: str) -> set[str]:
    """The ids that GitHub gives to the headings, and those in HTML."""
    prose = CODE_BLOCK.sub("", text)
    found = set(re.findall(r'<a (?:id|name)="([^"]+)"', prose))
    seen: Counter[str] = Counter()
    for heading in re.findall(r"^#+ +(.*?) *$", prose, re.MULTILINE):
        name = re.sub(r"[^\w -]", "", LINK.sub(r"\1", heading).lower()).replace(" ", "-")
        found.add(f"{name}-{seen[name]}" if seen[name] else name)
        seen[name] += 1
    return found


def written_words(text: str) -> int:
    """Counts what stands between white space and has a letter or a digit, also in tables and code blocks.

    Generated parts do not count, and neither does punctuation on its own, such as the bars of a table.
    """
    written, *parts = text.split(GENERATED_START)
    for part in parts:
        _, end, rest = part.partition(GENERATED_END)
        written += (rest if end else re.sub(r"^\|.*", "", part, flags=re.MULTILINE)).partition("-->")[2]
    return sum(any(map(str.isalnum, word)) for word in written.split())
