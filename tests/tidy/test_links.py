"""Checks that all links within the manual, and all references from code to the manual, resolve."""

import re
from functools import cache
from pathlib import Path

from markdown_it import MarkdownIt

ROOT = Path(__file__).resolve().parents[2]
MANUAL = sorted(ROOT.glob("docs/*/*.md"))
READMES = [ROOT / each / "README.md" for each in (".", "docs", "tests")]
PAGES = [*MANUAL, *READMES, *ROOT.glob("node/protocol/*.md"), ROOT / "SECURITY.md"]
REFERENCE = re.compile(r"(?<![\w/])(docs/[\w/-]+\.md)(?:#([\w-]+)|, ['\"]?([A-Z][a-z ][\w -]*))?")
"""Matches references such as ``docs/<page>.md``, ``docs/<page>.md#anchor`` and
``docs/<page>.md, "Heading"``."""


@cache
def rendered(page):
    return MarkdownIt().enable("table").render(page.read_text())


def anchor_of(heading):
    """Returns GitHub's anchor for a heading."""
    return re.sub(r"<.*?>|[^\w -]", "", heading).strip().lower().replace(" ", "-")


def resolves(page, anchor):
    return page.exists() and (
        not anchor or anchor in map(anchor_of, re.findall(r"<h\d>(.*?)</h\d>", rendered(page)))
    )


def links(page):
    for target in re.findall(r'(?:href|src)="([^":]+)"', rendered(page)):
        path, _, anchor = target.partition("#")
        yield (page.parent / path).resolve() if path else page, anchor


def broken(page):
    return [
        f"{page.name}: {target.name}#{anchor}"
        for target, anchor in links(page)
        if not resolves(target, anchor)
    ]


def test_every_link_and_anchor_resolves():
    assert [link for page in PAGES for link in broken(page)] == []


def test_the_index_links_to_every_page():
    assert set(MANUAL) - {target for target, _ in links(ROOT / "docs/README.md")} == set()


def test_code_and_alert_rules_refer_to_pages_and_headings_that_exist():
    files = [
        ROOT / "Dockerfile",
        ROOT / "compose.yaml",
        ROOT / "chart/values.yaml",
        *ROOT.glob("docs/*.json"),
    ]
    for folder in ("node", "api", "broker", "bench"):
        files += (
            path for path in (ROOT / folder).rglob("*") if path.suffix in (".py", ".yml", ".html")
        )
    found = [(path, match) for path in files for match in REFERENCE.finditer(path.read_text())]
    assert found
    assert [
        f"{path.relative_to(ROOT)}: {match[0]}"
        for path, match in found
        if not resolves(ROOT / match[1], match[2] or anchor_of(match[3] or ""))
    ] == []
