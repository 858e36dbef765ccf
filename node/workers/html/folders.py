"""The page of a folder: its entries with their last commits, and its README."""

import posixpath
import re

from markupsafe import Markup

from node.workers.charsets import decode, is_binary
from node.workers.git import LINK, Entry, Git, is_plain
from node.workers.html.formatting import text_of
from node.workers.html.last_commits import last_commits
from node.workers.html.links import fits
from node.workers.html.markup import formats
from node.workers.html.rendering import render
from node.workers.jobs import HTML_BYTES_MAX, Job, Made

ENTRIES_MAX = 1000
README_BYTES_MAX = 512 * 1024
SYMLINKS_MAX = 4

_SUFFIXES = (*formats.MARKDOWN, *formats.RST, *formats.PLAIN, "")
"""In order of preference."""
_README = re.compile(rf"readme([._-][a-z]{{2}}(?:[_-][a-z]{{2,4}})?)??({'|'.join(map(re.escape, _SUFFIXES))})")
"""The first group is the language of a translation."""


def fill(git: Git, job: Job, made: Made) -> None:
    entries = sorted(git.entries(job.oid, *(("--", f"{job.path}/") if job.path else ())), key=lambda entry: entry.is_file)
    shown = entries[:ENTRIES_MAX]
    readme = find_readme(git, job, entries)
    prose = _render_readme(git, job, readme, made) if readme else None
    names = {entry.name for entry in shown}
    commits = last_commits(git, job, made.commit, names) if made.commit else {}
    made.unfinished = bool(made.commit and names - commits.keys())
    made.html = render(
        "folder.html",
        job,
        entries=shown,
        left_out=len(entries) - len(shown),
        commits=commits,
        unfinished=made.unfinished,
        readme=readme,
        prose=prose,
        truncated=readme and readme.size > README_BYTES_MAX,
    )


def find_readme(git: Git, job: Job, entries: list[Entry]) -> Entry | None:
    """At the top of a repository the order is GitHub's: ``.github``, the folder itself, ``docs``."""
    folders = {entry.path for entry in entries if entry.is_folder}
    for place in (".github", "", "docs"):
        if place and place not in folders:
            continue
        ranked = {
            (bool(found[1]), found[1] != ".en", _SUFFIXES.index(found[2]), entry.name): entry
            for entry in (git.entries(job.oid, "--", f"{place}/") if place else entries)
            if entry.is_file and (found := _README.fullmatch(entry.name.lower()))
        }
        if ranked and (readme := follow_symlinks(git, job, ranked[min(ranked)])):
            return readme
    return None


def follow_symlinks(git: Git, job: Job, entry: Entry) -> Entry | None:
    """Follows symbolic links, but only within the repository's tree."""
    for _ in range(SYMLINKS_MAX):
        if entry.mode != LINK:
            return entry if entry.is_file else None
        path = posixpath.normpath(posixpath.join(posixpath.dirname(entry.path), text_of(git.blob(entry.oid, 4096))))
        if not (is_plain(path) and fits(path) and (found := git.entries(job.oid, "--", path))):
            break
        entry = found[0]
    return None


def _render_readme(git: Git, job: Job, entry: Entry, made: Made) -> Markup | None:
    if is_binary(content := git.blob(entry.oid, README_BYTES_MAX)):
        return None
    text = decode(content)
    if formats.is_rendered(entry.path):
        prose = formats.rendered(git, job, entry.path, text)
        if prose is not None and len(prose) < HTML_BYTES_MAX // 4:
            return prose
        made.hurried = prose is None
    return formats.plain(text)
