"""Reads ``CODEOWNERS`` from a commit, and finds the owners of a change."""

from collections import defaultdict
from collections.abc import Callable, Iterator
from itertools import islice

from msgspec.structs import replace

from node.pulls.owners import file
from node.pulls.owners.file import BYTES_MAX, PLACES, Line
from node.pulls.owners.ownership import PROBLEMS_MAX, Outline, Ownership, Problem
from node.pulls.owners.paths import Changed, ownership
from node.workers.charsets import decode, diff_charset, text_of, visible
from node.workers.git import LINK, SUBMODULE, Git, TooMuch
from node.workers.objects.checkout import Changes
from node.workers.pulls.jobs import PullJob

OWNERS_MAX = 3000
"""How many different owners an outline has."""
_FOLDER_LIKE = {LINK.encode(), SUBMODULE.encode()}


def of_change(git: Git, job: PullJob, changes: Callable[[], Changes]) -> Ownership:
    """``changes`` must list both names of a renamed file.

    The file of the job's base counts. If the base has none, that of the default branch does,
    because a writer could otherwise avoid all owners by beginning a branch at an older commit.
    """
    path, lines = _read(git, job.base)
    if path or job.default_tip in ("", job.base):
        return _ownership(path, lines, changes)
    path, lines = _read(git, job.default_tip)
    found = _ownership(path, lines, changes)
    return replace(found, file=path and f"{path} on the default branch")


def _ownership(path: str, lines: list[Line], changes: Callable[[], Changes]) -> Ownership:
    if not lines:
        return Ownership(path)
    try:
        return ownership(path, lines, _changed(changes()))
    except TooMuch:
        return Ownership(path, is_too_large=True)


def outline(git: Git, commit: str) -> Outline:
    path, lines = _read(git, commit)
    problems = [
        Problem(line.number, line.problem, visible(line.source)) for line in lines if line.problem
    ]
    numbers = defaultdict[str, list[int]](list)
    for line in lines:
        for owner in line.owners:
            numbers[owner].append(line.number)
    named = islice(numbers.items(), OWNERS_MAX)
    return Outline(
        path,
        tuple(problems[:PROBLEMS_MAX]),
        {owner: tuple(each[:PROBLEMS_MAX]) for owner, each in named},
        is_cut=len(problems) > PROBLEMS_MAX or len(numbers) > OWNERS_MAX,
    )


def _read(git: Git, commit: str) -> tuple[str, list[Line]]:
    """The encoding is never a guess, because a wrong one would leave paths without an owner."""
    entries = {each.path: each for each in git.entries(commit, "--", *PLACES) if each.is_file}
    entry = next((entries[place] for place in PLACES if place in entries), None)
    if entry is None:
        return "", []
    if entry.mode == LINK:
        return entry.path, file.unusable("it is a symbolic link: replace it with the file itself")
    if entry.size > BYTES_MAX:
        return entry.path, file.unusable(f"it has more than {BYTES_MAX >> 20} MiB: shorten it")
    content = git.blob(entry.oid, BYTES_MAX + 1)
    return entry.path, file.parse(decode(content, diff_charset(content)))


def _changed(changes: Changes) -> Iterator[Changed]:
    """Yields each path once, although several commits may have changed it."""
    links = {
        path for facts, path in changes if not _FOLDER_LIKE.isdisjoint(facts.lstrip(b":").split())
    }
    for path in dict.fromkeys(path for _, path in changes):
        yield Changed(text_of(path), may_be_folder=path in links)
