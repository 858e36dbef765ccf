"""Finds the README of a folder."""

import posixpath
import re

from node.service.workers.charsets import text_of
from node.service.workers.git import Git, is_plain
from node.service.workers.git_output import LINK, Entry
from node.service.workers.links import fits

MARKDOWN = (
    ".md",
    ".markdown",
    ".mdown",
    ".mdwn",
    ".mkd",
    ".mkdn",
    ".mkdown",
    ".mdx",
    ".rmd",
    ".qmd",
    ".livemd",
    ".litcoffee",
)
RST = (".rst", ".rest", ".rst.txt", ".rest.txt")
PLAIN = (
    ".adoc",
    ".asciidoc",
    ".creole",
    ".mediawiki",
    ".org",
    ".pod",
    ".rdoc",
    ".textile",
    ".wiki",
    ".asc",
    ".pod6",
    ".txt",
)
"""A README in these formats is shown as plain text, unless its converter is installed."""
SYMLINKS_MAX = 4

_SUFFIXES = (*MARKDOWN, *RST, *PLAIN, "")
"""The README suffixes, in order of preference."""
_README = re.compile(
    rf"readme([._-][a-z]{{2}}(?:[_-][a-z]{{2,4}})?)??({'|'.join(map(re.escape, _SUFFIXES))})"
)
"""Matches a README's file name. The first group captures the language code of a translation."""


def find_readme(git: Git, top: str, entries: list[Entry]) -> Entry | None:
    """Searches the commit or tree ``top``.
    At the root, it uses GitHub's order: ``.github``, the root itself, then ``docs``."""
    folders = {entry.path for entry in entries if entry.is_folder}
    for folder in (".github", "", "docs"):
        if folder and folder not in folders:
            continue
        candidates = git.entries(top, "--", f"{folder}/") if folder else entries
        ranked = {}
        for entry in candidates:
            found = _README.fullmatch(entry.name.lower()) if entry.is_file else None
            if found:
                language, suffix = found.group(1, 2)
                rank = (bool(language), language != ".en", _SUFFIXES.index(suffix), entry.name)
                ranked[rank] = entry
        if ranked:
            readme = follow_symlinks(git, top, ranked[min(ranked)])
            if readme:
                return readme
    return None


def follow_symlinks(git: Git, top: str, entry: Entry) -> Entry | None:
    """Follows symbolic links, but only within the repository's tree."""
    for _ in range(SYMLINKS_MAX):
        if entry.mode != LINK:
            return entry if entry.is_file else None
        target = text_of(git.blob(entry.oid, 4096))
        path = posixpath.normpath(posixpath.join(posixpath.dirname(entry.path), target))
        if not is_plain(path) or not fits(path):
            break
        found = git.entry(top, path)
        if not found:
            break
        entry = found
    return None
