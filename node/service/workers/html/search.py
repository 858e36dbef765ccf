"""Searches file names, and then file contents."""

import re
from itertools import groupby
from operator import itemgetter

from markupsafe import Markup, escape

from node.service.workers.charsets import charset_of, decode, text_of, visible
from node.service.workers.git import WORD_LENGTH_MAX, Git
from node.service.workers.git_output import Match
from node.service.workers.html.formatting import render
from node.service.workers.html.job import PageJob, PageResult
from node.service.workers.html.markup.formats import is_rendered
from node.service.workers.links import fits

NAMES_MAX = 50
NAMES_BYTES_MAX = 64 * 1024**2
"""The limit on all paths together, which suffices for about a million files."""
LINES_MAX = 200
FILE_LINES_MAX = 10
GREP_S = 0.8
AROUND = 120
"""How many characters of a long line are shown before and after the match."""

Hits = tuple[str, list[tuple[int, Markup]], int]
"""A file's path, its first matches as (line number, HTML) pairs, and the number of remaining
matches."""


def show(git: Git, job: PageJob) -> PageResult:
    git.advise("grep", "-i", "-F", "-e", job.query, job.rev)
    commit, entry = git.locate(job)
    where = ("--", entry.path) if entry.path else ()
    top = commit or git.commit_id(job.oid, job.rev)
    title = visible(f"Find {job.query}".strip())
    names = list[str]()

    def rendered(**values: object) -> bytes:
        shown = names[:NAMES_MAX]
        return render(
            "find.html", job, is_rendered=is_rendered, names=shown, count=len(names), **values
        )

    def preview() -> PageResult:
        html = rendered(oids={}, files=[], complete=True, searching=True)
        return PageResult(title, html, commit=commit)

    def search_names() -> None:
        words = ("ls-tree", "-r", "-z", "--name-only", top, *where)
        listing = git.output(*words, bytes_max=NAMES_BYTES_MAX)
        names.extend(_names(text_of(listing).split("\0")[:-1], job.query))

    git.budget.preview = preview
    matches = list[Match]()
    complete = True
    if job.query and not job.names_only:
        matches, complete = git.grep(
            job.query, top, entry.path, GREP_S, enough=_Room().lacks, meanwhile=search_names
        )
    else:
        search_names()
    files, all_shown = _lines(matches, job.query)
    odd = [
        path
        for path in (*names[:NAMES_MAX], *(hit[0] for hit in files))
        if not fits(path) and len(path) <= WORD_LENGTH_MAX
    ]
    oids = (
        {each.path: each.oid for each in git.entries(top, "--", *odd[:NAMES_MAX]) if each.is_file}
        if odd
        else {}
    )
    html = rendered(oids=oids, files=files, complete=complete and all_shown, searching=False)
    return PageResult(title, html, commit=commit, hurried=not complete)


class _Room:
    """Counts the lines that the page will show, so that git can stop when the page is full."""

    def __init__(self) -> None:
        self._lines = 0
        self._path = b""
        self._file_lines = 0

    def lacks(self, match: Match) -> bool:
        """Whether the match is in the first file that does not fit."""
        path, _, _ = match
        if path != self._path:
            if self._lines >= LINES_MAX:
                return True
            self._path = path
            self._file_lines = 0
        self._file_lines += 1
        if self._file_lines <= FILE_LINES_MAX:
            self._lines += 1
        return False


def _names(paths: list[str], query: str) -> list[str]:
    """Returns the paths that contain every query word.
    File names with the last word come first; ties sort by path length."""
    words = query.casefold().split()
    if not words:
        return paths
    for word in words:
        paths = [path for path in paths if word in path.casefold()]
    last = words[-1]
    return sorted(
        paths, key=lambda path: (last not in path.casefold().rpartition("/")[2], len(path))
    )


def _lines(matches: list[Match], query: str) -> tuple[list[Hits], bool]:
    """Groups the matches by file. Also returns whether all files are included."""
    files = list[Hits]()
    shown = 0
    for path, group in groupby(matches, itemgetter(0)):
        if shown >= LINES_MAX:
            return files, False
        hits = list(group)
        charset = charset_of(b"\n".join(text for _, _, text in hits))
        lines = [
            (int(number), _marked(decode(text, charset), query))
            for _, number, text in hits[:FILE_LINES_MAX]
        ]
        files.append((text_of(path), lines, len(hits) - len(lines)))
        shown += len(lines)
    return files, True


def _marked(line: str, query: str) -> Markup:
    found = re.search(re.escape(query), line, re.IGNORECASE)
    start, end = found.span() if found else (0, 0)
    before = line[max(0, start - AROUND) : start]
    after = line[end : end + AROUND].removesuffix("\r")
    before, marked, after = (escape(visible(part)) for part in (before, line[start:end], after))
    return Markup(f"{before}<mark>{marked}</mark>{after}")
