"""An mdBook preprocessor. The site has only `docs`, so a link to another file of the repository becomes its path."""

import json
import posixpath
import re
import sys
from typing import Any

from pages import LINK, is_local


def without_repository_links(text: str, page: str) -> str:
    def replace(link: re.Match[str]) -> str:
        path = posixpath.normpath(posixpath.join("docs", posixpath.dirname(page), link[2].partition("#")[0]))
        if not is_local(link[2]):
            return link[0]
        if path == "docs/SUMMARY.md":
            # The site shows it as the sidebar.
            return link[1]
        if path.split("/")[0] == "docs":
            # mdBook renames README.md, but not the links to it.
            return link[0].replace("README.md", "index.md")
        return link[1] if link[1].strip("`") == path else f"{link[1]} (`{path}` in the repository)"

    return LINK.sub(replace, text)


def rewrite(items: list[Any]) -> None:
    for chapter in (it["Chapter"] for it in items if isinstance(it, dict) and "Chapter" in it):
        chapter["content"] = without_repository_links(chapter["content"], chapter["path"] or "")
        rewrite(chapter["sub_items"])


# With arguments, mdBook asks whether a renderer is supported. All are.
if __name__ == "__main__" and len(sys.argv) == 1:
    _, book = json.load(sys.stdin)
    rewrite(book["items"])
    json.dump(book, sys.stdout)
