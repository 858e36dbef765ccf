"""The commit that last changed each line of a file."""

import re
from contextlib import nullcontext
from functools import partial
from itertools import accumulate, groupby
from typing import NamedTuple

from markupsafe import Markup

from node.protocol.model.object_format import OID_PATTERN
from node.service.workers.charsets import (
    decode,
    decode_field,
    is_binary,
    text_of,
    visible,
    wide_charset,
)
from node.service.workers.git import Absent, Git, TooMuch
from node.service.workers.git_output import Commit, seconds
from node.service.workers.html import ignored_revs
from node.service.workers.html.files import TEXT_BYTES_MAX, facts_of, is_too_long
from node.service.workers.html.formatting import render
from node.service.workers.html.highlighting import file_lines, plain_lines
from node.service.workers.html.job import PageJob, PageResult
from node.service.workers.links import fits

RESERVE_S = 0.7
"""Git is stopped this long before the deadline, to leave time for rendering.
Lines not yet blamed then show no commit."""

_HEAD = re.compile(rf"({OID_PATTERN}) (\d+) (\d+) (\d+)".encode())


class Before(NamedTuple):
    """The file just before a change. It may have had another name."""

    commit: str
    path: str


class _Blamed(NamedTuple):
    commit: Commit | None = None
    before: Before | None = None
    line: int = 0
    """The line's number in the commit that has changed it."""


class Run(NamedTuple):
    """Consecutive lines that were last changed by the same commit."""

    commit: Commit | None
    first: int
    lines: list[Markup]
    before: Before | None = None
    """It is ``None`` if the commit has added the file."""
    former_line: int = 0
    """Roughly where the lines were before."""


def show(git: Git, job: PageJob) -> PageResult:
    git.advise("blame", job.rev, "--", job.path)
    commit, entry = git.locate(job)
    content = git.blob(entry.oid, TEXT_BYTES_MAX) if entry.is_file and commit else b""
    if not content or is_binary(content):
        raise Absent("Blame is only available for text files.")
    if is_too_long(entry, content):
        raise TooMuch
    title = visible(f"Blame of {job.path} at {job.rev}")
    ignored = ignored_revs.read(git, commit)
    if ignored.oids and not (ignored.invalid_lines or job.plain_blame):
        git.advise("blame", "--ignore-revs-file", ignored_revs.PATH, job.rev, "--", job.path)
    rendered = partial(render, "blame.html", job, ignored=ignored, list_path=ignored_revs.PATH)

    def preview() -> PageResult:
        lines = plain_lines(decode(content))
        html = rendered(runs=[Run(None, 1, lines)], command="")
        facts = facts_of(entry, content, len(lines))
        return PageResult(title, html, commit=commit, is_file=True, facts=facts)

    def highlight() -> tuple[list[Markup], bool]:
        return file_lines(decode(content), entry.name, git.budget.work_left_s - RESERVE_S)

    git.budget.preview = preview
    with nullcontext(()) if job.plain_blame else ignored.options() as options:
        words = ("blame", "--incremental", "--no-textconv", *options, commit, "--", job.path)
        with git.ahead(words):
            # An anonymous caller's time is short, and the commits matter more than the colours.
            highlighted = highlight() if git.budget.limits.signed_in else None
            output, complete = git.limited_output(*words, for_s=git.budget.left_s - RESERVE_S)
    lines, hurried = highlighted or highlight()
    by_line = _blamed_by_line(git, output)
    blamed = (by_line.get(number, _Blamed()) for number in _git_line_numbers(content, len(lines)))
    runs = []
    at = 0
    for (by, before), group in groupby(blamed, lambda each: (each.commit, each.before)):
        run = list(group)
        runs.append(Run(by, at + 1, lines[at : at + len(run)], before, run[0].line))
        at += len(run)
    html = rendered(runs=runs, command="" if complete else git.advice)
    facts = facts_of(entry, content, len(lines))
    return PageResult(
        title, html, commit=commit, hurried=hurried or not complete, is_file=True, facts=facts
    )


def _git_line_numbers(content: bytes, count: int) -> list[int]:
    """Maps displayed line numbers to git's line numbers.
    Git ends a line at every 0x0A byte, even inside a UTF-16 character."""
    charset = wide_charset(content)
    if not charset:
        return list(range(1, count + 1))
    lines = content.decode(charset, "replace").split("\n")
    git_lines_in_each = (1 + line.encode(charset).count(b"\n") for line in lines)
    return list(accumulate(git_lines_in_each, initial=1))[:count]


def _blamed_by_line(git: Git, output: bytes) -> dict[int, _Blamed]:
    """Parses possibly truncated ``--incremental`` output.
    Each record ends with ``filename``; each commit is described once."""
    commits: dict[str, Commit] = {}
    lines: dict[int, tuple[str, Before | None, int]] = {}
    oid = ""
    shift = 0
    numbers = range(0)
    fields = dict[bytes, bytes]()
    for line in output.split(b"\n"):
        name, _, value = line.partition(b" ")
        if head := _HEAD.fullmatch(line):
            oid = head[1].decode()
            numbers = range(int(head[3]), int(head[3]) + int(head[4]))
            shift = int(head[2]) - numbers.start
            fields = {}
        elif name != b"filename":
            fields[name] = value
        else:
            if oid not in commits:
                author, written, committed, summary = (
                    decode_field(fields[key])[:200]
                    for key in (b"author", b"author-time", b"committer-time", b"summary")
                )
                commits[oid] = Commit(
                    oid, [], author, seconds(written), seconds(committed), summary
                )
            before = _before(fields[b"previous"]) if b"previous" in fields else None
            lines |= {number: (oid, before, number + shift) for number in numbers}
    commits = {commit.oid: commit for commit in git.with_authors(list(commits.values()))}
    return {
        number: _Blamed(commits[oid], before, line) for number, (oid, before, line) in lines.items()
    }


def _before(previous: bytes) -> Before | None:
    """Git quotes an unusual path as C does. Returns ``None`` if no address can have the path."""
    oid, _, name = previous.partition(b" ")
    if name.startswith(b'"'):
        name = name[1:-1].decode("unicode_escape").encode("latin-1")
    path = text_of(name)
    return Before(oid.decode(), path) if fits(path) else None
