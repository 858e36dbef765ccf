"""The pages for a list of commits, a single commit, and a comparison of two branches."""

import re
from functools import partial

from node.service.workers.charsets import decode_field, visible
from node.service.workers.comparison import Comparison
from node.service.workers.git import Absent, Git, TooMuch, is_plain
from node.service.workers.git_output import SUBMODULE
from node.service.workers.html import files
from node.service.workers.html.containing import (
    first_commands,
    nearest_descendants,
    refs_containing,
)
from node.service.workers.html.diffs import rendering
from node.service.workers.html.diffs.page import DiffPage
from node.service.workers.html.file_history import History, history_of
from node.service.workers.html.formatting import links_of, render
from node.service.workers.html.job import PageJob, PageResult
from node.service.workers.identities import identity_in
from node.service.workers.processes import Words
from node.service.workers.signatures import split_tag_message

SHOWN = 50
MESSAGE_BYTES_MAX = 64 * 1024
LONG_SUBJECT = 200
"""A subject of this length may have been truncated: git cuts at 400 columns, and a character can be
two columns wide."""
CONTAINS_S = 0.1
"""How long git may search for the branches and tags that contain a commit, for an anonymous
caller."""

TAG_BYTES_MAX = 1024**2
NESTED_MAX = 4
"""The maximum number of tags to show from a chain of nested tags."""

_HEADERS = re.compile(r"object ([0-9a-f]+)\ntype (\w+)\ntag (.*)")


def log(git: Git, job: PageJob) -> PageResult:
    where = ("--", job.path) if job.path else ()
    git.advise("log", job.rev, *where)
    commit = git.commit_id(job.oid, job.rev)
    plain = not job.path or is_plain(job.path)
    skipped = (job.page - 1) * SHOWN
    title = f"Commits of {job.path} at {job.rev}" if job.path else f"Commits of {job.rev}"
    git.budget.preview = lambda: PageResult(visible(title), commit=commit)
    history = History()
    entry = git.entry(commit, job.path) if job.path and plain else None
    if entry and entry.is_file:
        git.advise("log", "--follow", job.rev, *where)
        history = history_of(git, commit, job.path, skipped + SHOWN + 1)
        found = git.with_authors(history.commits[skipped:])
    else:
        found = git.commits(f"--skip={skipped}", f"-n{SHOWN + 1}", commit, *where) if plain else []
    if not found:
        if job.page > 1:
            raise Absent("There are no more commits.")
        raise Absent(f"No commit of {visible(job.rev)} contains {visible(job.path)}.")

    html = render(
        "log.html",
        job,
        commits=found[:SHOWN],
        more=len(found) > SHOWN,
        history=history,
        command=git.advice,
    )
    return PageResult(visible(title), html, commit=commit, hurried=history.hurried)


def one(git: Git, job: PageJob) -> PageResult:
    """Shows a commit, tree or file.
    For an annotated tag, shows the annotation first, like ``git show``."""
    git.advise("show", job.rev)
    found = git.object(job.oid, job.rev)
    named = job.tag_oid or job.oid
    annotations = b"" if found.oid.startswith(named) else _annotations(git, job, named)
    if found.mode == SUBMODULE:
        with git.ahead(_message(found.oid, "%b"), *first_commands(git, found.oid)):
            result = _commit(git, job, found.oid)
    else:
        result = files.show(git, job)
    result.html = annotations + result.html
    return result


def _commit(git: Git, job: PageJob, oid: str) -> PageResult:
    """Shows a commit, comparing a merge with its first parent.
    If the heading truncates the subject, the body repeats it. If the job has a ``base_oid``, the
    page names the commits that lead there, among which a pull request may have landed."""
    (commit,) = git.commits("-n1", oid)
    part = "%B" if len(commit.subject) >= LONG_SUBJECT else "%b"
    body, whole = git.limited_output(*_message(oid, part), bytes_max=MESSAGE_BYTES_MAX)
    empty_tree = git.object_format.empty_tree
    parent = commit.parents[0] if commit.parents else empty_tree
    diff = diff_page(git, job, parent, commit.oid)

    title = visible(commit.subject[:100])
    rendered = partial(
        render,
        "commit.html",
        job,
        commit=commit,
        body=decode_field(body).strip(),
        whole=whole,
        diff=diff,
        command=git.advice,
    )
    git.budget.preview = lambda: PageResult(
        title, rendered(having=None, line=()), commit=commit.oid
    )
    try:
        having = refs_containing(git, commit.oid, git.budget.for_walk(CONTAINS_S))
    except TooMuch:
        having = None
    line = [commit.oid] if job.base_oid else []
    hurried = diff.changes.hurried or having is None
    try:
        if job.base_oid:
            for_s = git.budget.for_walk(CONTAINS_S)
            line += nearest_descendants(git, commit.oid, job.base_oid, for_s)
    except TooMuch:
        hurried = True
    return PageResult(title, rendered(having=having, line=line), commit=commit.oid, hurried=hurried)


def diff_page(git: Git, job: PageJob, old: str, new: str) -> DiffPage:
    changes = rendering.between(git, job.choices, old, new)
    return DiffPage(changes, job.choices, f"{old}:{new}", links_of(job).at(new), git.advice)


def _message(oid: str, part: str) -> Words:
    return "log", "-n1", f"--format={part}", oid


def compare(git: Git, job: PageJob) -> PageResult:
    git.advise("diff", f"{job.base}{'..' if job.is_direct else '...'}{job.rev}")
    base = git.commit_id(job.base_oid, job.base)
    topic = git.commit_id(job.oid, job.rev)
    title = visible(f"{job.rev} compared with {job.base}")
    git.budget.preview = lambda: PageResult(title, commit=topic)
    compared = Comparison.of(git, base, topic)
    skipped = (job.commits_page - 1) * SHOWN
    window = f"--skip={skipped}", f"-n{SHOWN}"
    commits = git.commits(*window, *compared.only_in_head) if compared.ahead else []
    # The list of pushes links here with two IDs, and a force push has removed these commits.
    shows_lost = compared.behind and (job.base == base or not compared.ahead)
    lost = git.commits(*window, base, "--not", *compared.merge_bases) if shows_lost else []
    has_diff = base != topic if job.is_direct else bool(compared.fork and compared.ahead)
    start = base if job.is_direct else compared.fork
    try:
        diff = diff_page(git, job, start, topic) if has_diff else None
    except TooMuch:  # the commits are still worth showing
        if job.choices.file:
            raise
        diff = None

    html = render(
        "compare.html",
        job,
        ahead=compared.ahead,
        behind=compared.behind,
        related=bool(compared.fork),
        command=git.advice,
        commits=commits,
        lost=lost,
        skipped=skipped,
        more=max(compared.ahead, compared.behind if shows_lost else 0) > skipped + SHOWN,
        has_diff=has_diff,
        diff=diff,
    )
    return PageResult(
        title,
        html,
        commit=topic,
        hurried=diff.changes.hurried if diff else has_diff,
    )


def ancestor(git: Git, job: PageJob) -> PageResult:
    """The result's ``commit`` is empty if the history is too short."""
    (found,) = git.headers([git.commit_id(job.oid, job.rev) + job.steps])
    return PageResult(commit=found.oid if found else "")


def _annotations(git: Git, job: PageJob, oid: str) -> bytes:
    """Renders the tag object ``oid`` and any nested tags, which appear above the tagged object."""
    html = b""
    for _ in range(NESTED_MAX):
        output, complete = git.limited_output("cat-file", "tag", oid, bytes_max=TAG_BYTES_MAX)
        content = decode_field(output)
        headers = _HEADERS.match(content)
        if not headers:
            break
        text = content.partition("\n\n")[2].replace("\r\n", "\n")
        message, signature = split_tag_message(text)
        html += render(
            "tag.html",
            job,
            tag=headers[3][:200],
            tagger=identity_in(content, "tagger"),
            message=message.strip(),
            signature=signature.strip(),
            command="" if complete else f"git cat-file tag {oid}",
        )
        oid = headers[1]
        if headers[2] != "tag":
            break
    return html
