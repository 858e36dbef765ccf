"""Searches file names, and then file contents. The page and the REST API run the same ``git grep``."""

import re
from itertools import groupby
from operator import itemgetter

import msgspec
from markupsafe import Markup

from node.workers.charsets import charset_of, decode
from node.workers.git import WORD_LENGTH_MAX, Absent, Git, Unreadable
from node.workers.html.formatting import text_of, visible
from node.workers.html.links import fits
from node.workers.html.markup.formats import is_rendered
from node.workers.html.rendering import render
from node.workers.jobs import Job, Made
from node.workers.objects.lookup import valid

NAMES_MAX, LINES_MAX, FILE_LINES_MAX = 50, 200, 10
GREP_S, REST_GREP_S = 0.8, 3.0
TEXT_LENGTH_MAX = 500
EMPTY_TREE = "4b825dc642cb6eb9a060e54bf8d69288fbee4904"
GREP_BYTES_MAX = 2 * 1024**2
AROUND = 120
"""Characters of a long line that are shown before and after what was found."""

Hits = tuple[str, list[tuple[int, Markup]], int]
"""A path, its first lines with their numbers, and how many more it has."""

_LINE = re.compile(rb"[0-9a-f]{40}:([^\0]*)\0(\d+)\0([^\n]*)\n")


def make(git: Git, job: Job) -> Made:
    git.advise("grep", "-i", "-F", "-e", job.query, job.rev)
    commit, entry = git.place(job)
    where = ("--", entry.path) if entry.path else ()
    top = commit or git.commit_id(job.oid, job.rev)
    names = _names(text_of(git.whole("ls-tree", "-r", "-z", "--name-only", top, *where)).split("\0")[:-1], job.query)
    output, whole = b"", True
    if job.query and not job.names_only:
        output, whole = _grep(git, job, top, entry.path, GREP_S)
    files, all_shown = _lines(output, job.query)
    odd = [path for path in (*names[:NAMES_MAX], *(hit[0] for hit in files)) if not fits(path) and len(path) <= WORD_LENGTH_MAX]
    oids = {each.path: each.oid for each in git.entries(top, "--", *odd[:NAMES_MAX]) if each.is_file} if odd else {}
    html = render(
        "find.html",
        job,
        oids=oids,
        is_rendered=is_rendered,
        names=names[:NAMES_MAX],
        count=len(names),
        files=files,
        whole=whole and all_shown,
    )
    return Made(visible(f"Find {job.query}".strip()), html, commit=commit, hurried=not whole)


def as_json(git: Git, job: Job) -> Made:
    """Searches for the REST API. The title of a refusal is its reason."""
    try:
        commit, path = git.commit_id(job.oid, job.rev), git.place(job)[1].path
    except Absent as absent:
        return Made(str(absent), status=404)
    if job.regex:
        try:
            _grep(git, job, EMPTY_TREE, "", GREP_S)
        except Unreadable as error:  # here it is not a sign of damage
            return Made(f"The regular expression is not valid: {str(error).rpartition(': ')[2]}.", status=422)
    output, whole = _grep(git, job, commit, path, REST_GREP_S)
    found = _LINE.findall(output)
    matches = [
        {
            "path": name.decode(errors="replace"),
            "line": int(number),
            "text": valid(decode(text)).removesuffix("\r")[:TEXT_LENGTH_MAX],
        }
        for name, number, text in found[: job.lines]
    ]
    result = {"commit": commit, "matches": matches, "complete": whole and len(found) == len(matches)}
    return Made(html=msgspec.json.encode(result), hurried=not whole)


def _grep(git: Git, job: Job, top: str, path: str, for_s: float) -> tuple[bytes, bool]:
    how = ("-E" if job.regex else "-F", *(("-i",) if job.ignore_case else ()))
    words = ("grep", "--threads=1", "-I", "-n", "-z", *how, "-e", job.query, top, "--", *((path,) if path else ()))
    return git.some(*words, for_s=for_s, bytes_max=GREP_BYTES_MAX, may_find_nothing=True)


def _names(paths: list[str], query: str) -> list[str]:
    """Returns the paths that contain every word: first those with the last word in the file name, then the shortest."""
    words = query.lower().split()
    found = [path for path in paths if all(word in path.lower() for word in words)]
    return sorted(found, key=lambda path: (words[-1] not in path.lower().rpartition("/")[2], len(path))) if words else found


def _lines(output: bytes, query: str) -> tuple[list[Hits], bool]:
    """Groups the matches by file. Also returns whether all files are included."""
    files, shown = list[Hits](), 0
    for path, group in groupby(_LINE.findall(output), itemgetter(0)):
        if shown >= LINES_MAX:
            return files, False
        hits = list(group)
        charset = charset_of(b"\n".join(text for _, _, text in hits))
        lines = [(int(number), _marked(decode(text, charset), query)) for _, number, text in hits[:FILE_LINES_MAX]]
        files.append((text_of(path), lines, len(hits) - len(lines)))
        shown += len(lines)
    return files, True


def _marked(line: str, query: str) -> Markup:
    found = re.search(re.escape(query), line, re.IGNORECASE)
    start, end = found.span() if found else (0, 0)
    before, after = line[max(0, start - AROUND) : start], line[end : end + AROUND].removesuffix("\r")
    return Markup("{}<mark>{}</mark>{}").format(visible(before), visible(line[start:end]), visible(after))
