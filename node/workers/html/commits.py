"""The pages for a list of commits, a single commit, and a comparison of two branches."""

import re
import shlex

from node.workers.charsets import decode, text_of, visible
from node.workers.git import SUBMODULE, Absent, Git, TooMuch, is_plain
from node.workers.html import diffs, files
from node.workers.html.file_history import History, history_of
from node.workers.html.formatting import render
from node.workers.html.job import PageJob, PageResult
from node.workers.html.refs import link_names
from node.workers.identities import identity_in

SHOWN = 50
MESSAGE_BYTES_MAX = 64 * 1024
LONG_SUBJECT = 200
"""A subject of this length may have been truncated: git cuts at 400 columns, and a character can be
two columns wide."""
CONTAINS_S = 0.05
"""How long git may search for the branches that contain a commit.
The target for the whole page is 0.15 s."""
CONTAINS_MAX = 5

TAG_BYTES_MAX = 1024**2
NESTED_MAX = 4
"""The maximum number of tags to show from a chain of nested tags."""

_HEADERS = re.compile(r"object ([0-9a-f]+)\ntype (\w+)\ntag (.*)")
_SIGNATURE = re.compile(
    r"^-----BEGIN (?:PGP SIGNATURE|SSH SIGNATURE|SIGNED MESSAGE)-----$", re.MULTILINE
)


def log(git: Git, job: PageJob) -> PageResult:
    where = ("--", job.path) if job.path else ()
    git.advise("log", job.rev, *where)
    commit = git.commit_id(job.oid, job.rev)
    plain = not job.path or is_plain(job.path)
    skipped = (job.page - 1) * SHOWN
    history = History()
    if job.path and plain and any(entry.is_file for entry in git.entries(commit, *where)):
        git.advise("log", "--follow", job.rev, *where)
        history = history_of(git, commit, job.path, skipped + SHOWN + 1)
        oids = history.oids[skipped:]
        found = git.commits("--no-walk=unsorted", *oids) if oids else []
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
    title = f"Commits of {job.path} at {job.rev}" if job.path else f"Commits of {job.rev}"
    return PageResult(visible(title), html, commit=commit, hurried=history.hurried)


def one(git: Git, job: PageJob) -> PageResult:
    """Shows a commit, tree or file.
    For an annotated tag, shows the annotation first, like ``git show``."""
    git.advise("show", job.rev)
    found = git.object(job.oid, job.rev)
    named = job.tag_oid or job.oid
    annotations = b"" if found.oid.startswith(named) else _annotations(git, job, named)
    result = _commit(git, job, found.oid) if found.mode == SUBMODULE else files.show(git, job)
    result.html = annotations + result.html
    return result


def _commit(git: Git, job: PageJob, oid: str) -> PageResult:
    """Shows a commit, comparing a merge with its first parent.
    If the heading truncates the subject, the body repeats it."""
    (commit,) = git.commits("-n1", oid)
    part = "%B" if len(commit.subject) >= LONG_SUBJECT else "%b"
    body, whole = git.limited_output(
        "log", "-n1", f"--format={part}", oid, bytes_max=MESSAGE_BYTES_MAX
    )
    empty_tree = git.object_format.empty_tree
    parent = commit.parents[0] if commit.parents else empty_tree
    diff = diffs.between(git, job, parent, commit.oid)

    options = ("--format=%(refname)", "--sort=creatordate", f"--contains={commit.oid}")
    words = ("for-each-ref", *options, "refs/heads", "refs/tags")
    try:
        refs, complete = git.limited_output(*words, for_s=CONTAINS_S)
    except TooMuch:  # one of the refs has a date that git cannot sort
        refs = b""
        complete = False
    having = _having(text_of(refs).split("\n")[:-1] if complete else [], git)

    html = render(
        "commit.html",
        job,
        commit=commit,
        body=decode(body).strip(),
        whole=whole,
        diff=diff,
        having=having,
        new=commit.oid,
    )
    return PageResult(
        visible(commit.subject[:100]), html, commit=commit.oid, hurried=diff.hurried or not complete
    )


def _having(refs: list[str], git: Git) -> list[str]:
    """Picks from ``refs`` the oldest tag (the first release), and the default branch or, failing
    that, a few other branches."""
    head = text_of(git.output("symbolic-ref", "HEAD")).strip() if refs else ""
    branches = [ref for ref in refs if ref.startswith("refs/heads/")]
    branches.sort(key=lambda ref: ref != head)
    branches_max = 1 if head in refs else CONTAINS_MAX
    tags = [ref for ref in refs if ref.startswith("refs/tags/")]
    names = link_names(git, branches[:branches_max] + tags[:1])
    return list(names.values())


def compare(git: Git, job: PageJob) -> PageResult:
    git.advise("diff", f"{job.base}...{job.rev}")
    base = git.commit_id(job.base_oid, job.base)
    topic = git.commit_id(job.oid, job.rev)
    counts = git.output("rev-list", "--left-right", "--count", f"{base}...{topic}")
    behind, ahead = map(int, counts.split())
    fork = git.output("merge-base", base, topic, may_find_nothing=True).decode().strip()
    commits = git.commits(f"-n{SHOWN}", topic, f"^{base}")
    diff = diffs.between(git, job, fork, topic) if fork and ahead else None

    merge_commands = (
        ("git", "switch", job.base.removeprefix("refs/heads/")),
        ("git", "pull", "--no-rebase", "origin", job.rev),
        ("git", "push"),
    )
    merge = "\n".join(shlex.join(command) for command in merge_commands)
    html = render(
        "compare.html",
        job,
        ahead=ahead,
        behind=behind,
        related=bool(fork),
        commits=commits,
        diff=diff,
        new=topic,
        merge=merge,
    )
    return PageResult(
        visible(f"{job.rev} compared with {job.base}"),
        html,
        commit=topic,
        hurried=bool(diff and diff.hurried),
    )


def _annotations(git: Git, job: PageJob, oid: str) -> bytes:
    """Renders the tag object ``oid`` and any nested tags, which appear above the tagged object."""
    html = b""
    for _ in range(NESTED_MAX):
        output, complete = git.limited_output("cat-file", "tag", oid, bytes_max=TAG_BYTES_MAX)
        content = decode(output)
        headers = _HEADERS.match(content)
        if not headers:
            break
        text = content.partition("\n\n")[2].replace("\r\n", "\n")
        signed_at = max((found.start() for found in _SIGNATURE.finditer(text)), default=len(text))
        html += render(
            "tag.html",
            job,
            tag=headers[3][:200],
            tagger=identity_in(content, "tagger"),
            message=text[:signed_at].strip(),
            signature=text[signed_at:].strip(),
            command="" if complete else f"git cat-file tag {oid}",
        )
        oid = headers[1]
        if headers[2] != "tag":
            break
    return html
