"""Who wrote each line of a file."""

import re
from typing import NamedTuple

from markupsafe import Markup

from node.pages.colours import file_lines
from node.pages.files import is_binary
from node.pages.git import Absent, Commit, Git, TooMuch, seconds
from node.pages.html import counted, size, text_of, visible
from node.pages.jobs import Job, Made
from node.pages.rendering import render

TEXT_BYTES_MAX, LINES_MAX = 512 * 1024, 6000

_HEAD = re.compile(r"([0-9a-f]{40}) \d+ (\d+) (\d+)")


class Run(NamedTuple):
    """Lines in a row that one commit wrote."""

    commit: Commit
    first: int
    lines: list[Markup]


def make(git: Git, job: Job) -> Made:
    git.advise("blame", job.rev, "--", job.path)
    commit, entry = git.place(job)
    content = git.blob(entry.oid, TEXT_BYTES_MAX) if entry.is_file and commit else b""
    if not content or is_binary(content):
        raise Absent("Only a text file has lines that somebody wrote.")
    if entry.size > TEXT_BYTES_MAX or content.count(b"\n") > LINES_MAX:
        raise TooMuch
    spans = _spans(text_of(git.whole("blame", "--incremental", "--no-textconv", commit, "--", job.path)))
    lines, hurried = file_lines(text_of(content), entry.name)
    runs = [Run(by, first, lines[first - 1 : first - 1 + count]) for first, count, by in spans]
    made = Made(
        visible(f"Blame of {job.path} at {job.rev}"), render("blame.html", job, runs=runs), commit=commit, hurried=hurried
    )
    made.is_file, made.facts = True, f"{counted(len(lines), 'line')}, {size(entry.size)}"
    return made


def _spans(output: str) -> list[tuple[int, int, Commit]]:
    """(first line, count, commit), in the order of the file. Git describes a commit only once."""
    facts: dict[str, dict[str, str]] = {}
    spans: list[tuple[int, int, str]] = []
    for line in output.split("\n"):
        if head := _HEAD.fullmatch(line):
            spans.append((int(head[2]), int(head[3]), head[1]))
        elif spans:
            name, _, value = line.partition(" ")
            facts.setdefault(spans[-1][2], {}).setdefault(name, value)
    commits = {
        oid: Commit(
            oid, [], said["author"][:200], seconds(said["author-time"]), seconds(said["committer-time"]), said["summary"][:200]
        )
        for oid, said in facts.items()
    }
    return [(first, count, commits[oid]) for first, count, oid in sorted(spans)]
