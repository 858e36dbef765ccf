"""Finds, splits and searches the manual that was installed with this release.

A file of the manual is named by its path in the source tree, so the pages' relative links hold
everywhere. Only listed names are ever opened. The functions block on their first call.
"""

import re
from collections.abc import Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import NamedTuple

from node.common.text.anchors import Anchors

CONTENTS = "docs/README.md"
RESULTS_MAX = 30
EXCERPT_LENGTH = 200

REFERENCE = re.compile(r"gitquorum manual ([a-z]+/[a-z-]+(?:#[\w-]+)?)")
"""Matches the command by which a message refers to a page or section."""

_PACKAGES = Path(__file__).parents[2]
_IN_A_WHEEL = _PACKAGES / "gitquorum_manual"
_PATTERNS = (
    CONTENTS,
    *(f"docs/{part}/*.md" for part in ("start", "use", "run", "reference", "internals")),
    "docs/images/*.png",
    "docs/*.json",
    "SECURITY.md",
    "tests/README.md",
    "compose.yaml",
    "chart/values.yaml",
)
"""``pyproject.toml`` copies these files into the wheel."""
_PATTERNS_IN_PACKAGES = (
    "node/protocol/*.md",
    "node/protocol/features.py",
    "api/github/graphql/schema.graphql",
)
_CODE_OR_HEADING = re.compile(r"^ *```.*?^ *```|^(#{1,6}) ([^\n]+)", re.MULTILINE | re.DOTALL)
_LINK = re.compile(r"!?\[([^]]*)]\([^)]*\)")
_MARKUP = re.compile(r"```\w*|`|\*\*|<!--.*?-->|(\|-+)+\||\|")


class Section(NamedTuple):
    """A heading, and the text up to the next one."""

    page: str
    level: int
    title: str
    anchor: str
    markdown: str

    @property
    def topic(self) -> str:
        """What ``gitquorum manual`` takes to show this section."""
        page = self.page.removeprefix("docs/").removesuffix(".md")
        return page if self.level == 1 else f"{page}#{self.anchor}"


class Hit(NamedTuple):
    section: Section
    page_title: str
    excerpt: str


@cache
def files() -> Mapping[str, Path]:
    """Returns the pages, and the files to which they link, by name."""
    top = _IN_A_WHEEL if _IN_A_WHEEL.is_dir() else _PACKAGES
    return {
        path.relative_to(root).as_posix(): path
        for root, patterns in ((top, _PATTERNS), (_PACKAGES, _PATTERNS_IN_PACKAGES))
        for pattern in patterns
        for path in sorted(root.glob(pattern))
    }


def pages() -> list[str]:
    return [name for name in files() if name.endswith(".md")]


@cache
def sections_of(page: str) -> tuple[Section, ...]:
    text = files()[page].read_text("utf-8")
    headings = [found for found in _CODE_OR_HEADING.finditer(text) if found[1]]
    ends = [*(each.start() for each in headings[1:]), len(text)]
    anchors = Anchors()
    sections = []
    for heading, end in zip(headings, ends, strict=True):
        title = _plain(heading[2])
        markdown = text[heading.start() : end]
        sections.append(Section(page, len(heading[1]), title, anchors.add(title), markdown))
    return tuple(sections)


def look_up(topic: str) -> list[Section]:
    """Returns a page, or a section with its subsections. The list is empty if there is none.
    ``run/deploy#containers`` may also be written as ``docs/run/deploy.md#containers``."""
    name, _, anchor = topic.partition("#")
    name = f"{name.removesuffix('.md')}.md"
    page = name if name in files() else f"docs/{name}"
    if page not in files():
        return []
    if not anchor:
        return list(sections_of(page))

    found: list[Section] = []
    for section in sections_of(page):
        if found and section.level <= found[0].level:
            break
        if found or section.anchor == anchor.lower():
            found.append(section)
    return found


def search(query: str) -> list[Hit]:
    """Returns the sections that contain every word. Those with the words in their title come first,
    and otherwise the guides come before the reference."""
    words = query.lower().split()
    hits = list(_hits(words)) if words else []
    hits.sort(key=lambda hit: -sum(word in hit.section.title.lower() for word in words))
    return hits[:RESULTS_MAX]


def _hits(words: list[str]) -> Iterator[Hit]:
    for page in pages():
        if page == CONTENTS:
            continue
        sections = sections_of(page)
        for section in sections:
            text = _plain(section.markdown.partition("\n")[2])
            searched = f"{section.title} {text}".lower()
            if all(word in searched for word in words):
                yield Hit(section, sections[0].title, _excerpt(text, max(words, key=len)))


def _excerpt(text: str, word: str) -> str:
    lead = text.lower().find(word) - EXCERPT_LENGTH // 3
    start = text.rfind(" ", 0, max(lead, 0)) + 1
    end = text.find(" ", start + EXCERPT_LENGTH)
    excerpt = text[start:] if end < 0 else f"{text[start:end]} …"
    return f"… {excerpt}" if start else excerpt


def _plain(markdown: str) -> str:
    return " ".join(_MARKUP.sub("", _LINK.sub(r"\1", markdown)).split())
