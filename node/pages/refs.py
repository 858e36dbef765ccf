"""Branches and tags, the newest first."""

import re
from typing import NamedTuple

from node.pages.git import Git, TooMuch, seconds
from node.pages.html import text_of
from node.pages.jobs import Job, Made
from node.pages.rendering import render

SHOWN = 100
"""Of each kind on a page."""

_FORMAT = "--format=%(refname:lstrip=2)%00%(creatordate:unix)%00%(authorname)%(taggername)%00%(contents:subject)%00"


class Ref(NamedTuple):
    name: str
    at: int
    author: str
    subject: str


def make(git: Git, job: Job) -> Made:
    """``job.rev`` is the default branch. ``job.query`` is a part of the names."""
    git.advise("for-each-ref", "--sort=-creatordate")
    branches, tags = (_newest(git, job.page, _named(prefix, job.query)) for prefix in ("refs/heads", "refs/tags"))
    more = max(len(branches), len(tags)) > SHOWN
    shown = sorted(branches[:SHOWN], key=lambda ref: ref.name != job.rev)
    taken = {ref.name for ref in branches}
    return Made("Branches and tags", render("refs.html", job, branches=shown, tags=tags[:SHOWN], taken=taken, more=more))


def _named(prefix: str, part: str) -> tuple[str, ...]:
    """Git's ``*`` stops at a slash."""
    if not part:
        return (prefix,)
    pattern = f"{prefix}/**/*" + re.sub(r"[*?[\\]", r"\\\g<0>", part) + "*"
    return "--ignore-case", pattern, f"{pattern}/**"


def _newest(git: Git, page: int, named: tuple[str, ...]) -> list[Ref]:
    words = ("for-each-ref", f"--count={page * SHOWN + 1}", _FORMAT)
    try:
        output = git.whole(*words, "--sort=-creatordate", *named)
    except TooMuch:  # by name, if one has a date that git cannot sort
        output = git.whole(*words, *named)
    fields = text_of(output).split("\0")
    rows = (fields[at : at + 4] for at in range((page - 1) * SHOWN * 4, len(fields) - 4, 4))
    return [Ref(name.lstrip("\n"), seconds(at), author[:200], subject[:400]) for name, at, author, subject in rows]
