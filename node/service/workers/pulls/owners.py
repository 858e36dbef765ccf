"""Reads ``CODEOWNERS`` from a commit, and finds the owners of a change."""

from collections import defaultdict
from collections.abc import Callable, Iterator
from functools import lru_cache
from itertools import islice

from node.records.pulls.owners import file
from node.records.pulls.owners.file import BYTES_MAX, PATHS, PLACES
from node.records.pulls.owners.lines import Line, unusable
from node.records.pulls.owners.ownership import PROBLEMS_MAX, Outline, Ownership, Problem
from node.records.pulls.owners.paths import Changed, OwnersFile, ownership
from node.service.workers.charsets import decode, diff_charset, text_of, visible
from node.service.workers.comparison import merge_bases
from node.service.workers.git import Git, TooMuch
from node.service.workers.git_output import LINK, SUBMODULE, Entry
from node.service.workers.objects.checkout import Changes
from node.service.workers.pulls.jobs import PullJob

OWNERS_MAX = 3000
"""How many different owners an outline has."""
_FOLDER_LIKE = {LINK.encode(), SUBMODULE.encode()}


def of_change(git: Git, job: PullJob, changes: Callable[[], Changes]) -> Ownership:
    """``changes`` must list both names of a renamed file."""
    files = list(_applying(git, job))
    if not files:
        return Ownership()
    if not any(each.lines for each in files):
        return Ownership(files[0].path)
    try:
        changed = list(_changed(changes()))
        return ownership(files, changed) if changed else Ownership(files[0].path)
    except TooMuch:
        return Ownership(files[0].path, is_too_large=True)


def _applying(git: Git, job: PullJob) -> Iterator[OwnersFile]:
    """The base's file counts. So does the default branch's, until the base has changed the file
    itself. A writer could otherwise avoid an owner by beginning a branch at an older commit."""
    own = _find(git, job.base)
    if own:
        yield OwnersFile(own.path, _lines(git, own))
    if job.default_tip in ("", job.base):
        return
    default = _find(git, job.default_tip)
    if default is None or default == own:
        return
    forks = merge_bases(git, job.base, job.default_tip) if own else ()
    if own is None or any(_find(git, fork) == own for fork in forks):
        yield OwnersFile(default.path, _lines(git, default), is_of_default=True)


def outline(git: Git, commit: str, since: str = "") -> Outline:
    """The outline is empty if the files are as in the commit ``since``."""
    entries = _entries(git, commit)
    if not entries or (since and entries == _entries(git, since)):
        return Outline()
    entry = _first(entries)
    ignored = tuple(path for path, each in entries.items() if each is not entry)
    if entry is None:
        return Outline(ignored=ignored)
    lines = _lines(git, entry)
    unusable_lines = {line.number: line for line in lines if line.problem}
    problems = [
        Problem(line.number, line.problem, visible(line.source))
        for line in islice(unusable_lines.values(), PROBLEMS_MAX + 1)
    ]
    numbers = defaultdict[str, dict[int, None]](dict)
    for line in lines:
        for owner in line.owners:
            numbers[owner][line.number] = None
    named = islice(numbers.items(), OWNERS_MAX)
    return Outline(
        entry.path,
        tuple(problems[:PROBLEMS_MAX]),
        {owner: tuple(islice(each, PROBLEMS_MAX)) for owner, each in named},
        is_cut=len(problems) > PROBLEMS_MAX or len(numbers) > OWNERS_MAX,
        ignored=ignored,
    )


def _find(git: Git, commit: str) -> Entry | None:
    return _first(_entries(git, commit))


def _entries(git: Git, commit: str) -> dict[str, Entry]:
    return {each.path: each for each in git.entries(commit, "--", *PATHS) if each.is_file}


def _first(entries: dict[str, Entry]) -> Entry | None:
    return next((entries[place] for place in PLACES if place in entries), None)


def _lines(git: Git, entry: Entry) -> list[Line]:
    """The encoding is never a guess, because a wrong one would leave paths without an owner."""
    if entry.mode == LINK:
        return unusable("it is a symbolic link: replace it with the file itself")
    if entry.size > BYTES_MAX:
        return unusable(f"it has more than {BYTES_MAX >> 20} MiB: shorten it")
    return _parsed(git.blob(entry.oid, BYTES_MAX + 1), entry.path)


@lru_cache(maxsize=1)
def _parsed(content: bytes, path: str) -> list[Line]:
    """One merge reads the file twice."""
    return file.parse(decode(content, diff_charset(content)), path)


def _changed(changes: Changes) -> Iterator[Changed]:
    """Yields each path once, although several commits may have changed it."""
    links = {
        path for facts, path in changes if not _FOLDER_LIKE.isdisjoint(facts.lstrip(b":").split())
    }
    for path in dict.fromkeys(path for _, path in changes):
        yield Changed(text_of(path), may_be_folder=path in links)
