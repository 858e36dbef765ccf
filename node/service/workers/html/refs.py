"""The page that lists branches and tags, newest first."""

import re
from itertools import islice
from typing import NamedTuple

from node.protocol.model.candidate_refs import is_candidate
from node.records.pulls.records import INTENTS_MAX
from node.service.workers.charsets import decode_field, text_of
from node.service.workers.git import Git, TooMuch
from node.service.workers.git_output import seconds
from node.service.workers.html.formatting import render
from node.service.workers.html.job import PageJob, PageResult
from node.service.workers.identities import identity_in
from node.service.workers.revisions import candidates, link_name, short_name

SHOWN = 100
"""The maximum number of branches per page. The same limit applies to tags."""

_FIELDS = (
    "%(refname)",
    "%(creatordate:unix)",
    "%(authorname)%(taggername)",
    "%(contents:subject)",
    "%(objecttype)%(type)",
    "%(objectname)",
)
_FORMAT = f"--format={'%00'.join(_FIELDS)}%00"


class Ref(NamedTuple):
    name: str
    at: int
    author: str
    subject: str
    kind: str
    """The type of the object.
    For an annotated tag, the type of the tagged object follows, as in ``tagcommit``."""
    oid: str

    @property
    def is_commit(self) -> bool:
        return self.kind.endswith("commit")

    @property
    def is_annotated(self) -> bool:
        return self.kind.startswith("tag")


def show(git: Git, job: PageJob) -> PageResult:
    """``job.rev`` is the full name of the default branch. ``job.query`` filters the names."""
    git.advise("for-each-ref", "--sort=-creatordate")
    branches = _newest(git, job.page, _named("refs/heads", job.query))
    tags = _newest(git, job.page, _named("refs/tags", job.query))
    more = max(len(branches), len(tags)) > SHOWN
    shown = sorted(branches[:SHOWN], key=lambda ref: ref.name != job.rev)

    linked = [ref.name for ref in (*shown, *tags)]
    if job.oid:
        linked.append(job.rev)
    names = link_names(git, linked)
    html = render("refs.html", job, branches=shown, tags=tags[:SHOWN], names=names, more=more)
    return PageResult("Branches and tags", html)


def link_names(git: Git, refs: list[str]) -> dict[str, str]:
    """Returns an unambiguous name for each ref."""
    rivals = [
        candidate
        for ref in refs
        for candidate in candidates(short_name(ref))
        if candidate != ref and candidate.startswith("refs/")
    ]
    listed = git.output("for-each-ref", "--format=%(refname)", *rivals) if rivals else b""
    existing = {*refs, *text_of(listed).split("\n")}
    return {ref: link_name(ref, existing) for ref in refs}


def _named(prefix: str, part: str) -> tuple[str, ...]:
    """Returns the patterns for refs whose name contains ``part``. Git's ``*`` stops at a slash."""
    if not part:
        return (prefix,)
    pattern = f"{prefix}/**/*" + re.sub(r"[*?[\\]", r"\\\g<0>", part) + "*"
    return "--ignore-case", pattern, f"{pattern}/**"


def _newest(git: Git, page: int, named: tuple[str, ...]) -> list[Ref]:
    """Leaves out the candidates of merge queues, of which each intent has at most one."""
    end = page * SHOWN + 1
    words = ("for-each-ref", f"--count={end + INTENTS_MAX}", _FORMAT)
    try:
        output = git.output(*words, "--sort=-creatordate", *named)
    except TooMuch:  # sort by name if a ref has a date that git cannot sort
        output = git.output(*words, *named)

    fields = output.split(b"\0")
    width = len(_FIELDS)
    listed = (fields[at : at + width] for at in range(0, len(fields) - width, width))
    others = (row for row in listed if not is_candidate(text_of(row[0]).lstrip()))
    rows = (map(decode_field, row) for row in islice(others, (page - 1) * SHOWN, end))
    refs = [
        Ref(name.lstrip("\n"), seconds(at), author[:200], subject[:400], kind, oid)
        for name, at, author, subject, kind, oid in rows
    ]

    unparsed = [ref for ref in refs if not ref.author and (ref.is_commit or ref.is_annotated)]
    if not unparsed:
        return refs
    parsed = {}
    with git.reader() as reader:
        for ref in unparsed:
            (content,) = reader.contents(ref.oid)
            parsed[ref] = _with_author(ref, decode_field(content or b""))
    return [parsed.get(ref, ref) for ref in refs]


def _with_author(ref: Ref, content: str) -> Ref:
    """Reads the author and the time from the object, because git prints neither if the author line
    has no email."""
    author, dated = ("tagger", "tagger") if ref.is_annotated else ("author", "committer")
    return ref._replace(
        author=identity_in(content, author).shown, at=identity_in(content, dated).at
    )
