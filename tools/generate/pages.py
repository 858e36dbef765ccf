"""Fills in the marked parts of a page, and writes or checks it."""

import re
import sys
from collections.abc import Mapping
from pathlib import Path

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"
MARKS = "<!-- generated: {} -->\n", "<!-- end: {} -->"


def filled(page: Path, parts: Mapping[str, str], marks: tuple[str, str] = MARKS) -> str:
    """Returns the page with each part between its markers.
    Raises ``ValueError`` if a marker is missing."""
    text = page.read_text()
    for name, part in parts.items():
        before, begin, rest = text.partition(marks[0].format(name))
        _, end, after = rest.partition(marks[1].format(name))
        if not end:
            raise ValueError(f"{page.name} has no markers for {name!r}")
        text = before + begin + part + end + after
    return text


def with_urls_as_code(text: str) -> str:
    """A renderer would otherwise turn the examples into links."""
    return re.sub(r"\b\w+://(?:\S*[\w/])?", r"`\g<0>`", text)


def write_or_check(page: Path, text: str) -> int:
    """Writes the page, or with ``--check`` only compares it. Returns the exit code."""
    if "--check" in sys.argv:
        return int(not page.exists() or page.read_text() != text)
    page.write_text(text)
    return 0
