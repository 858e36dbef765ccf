"""Finds the branches and tags that contain a commit."""

from node.protocol.model.candidate_refs import CandidateName
from node.service.workers.charsets import text_of
from node.service.workers.git import Git, TooMuch
from node.service.workers.html.refs import link_names
from node.service.workers.processes import Words

BRANCHES_MAX = 5
DESCENDANTS_MAX = 256


def first_commands(git: Git, oid: str) -> tuple[Words, Words]:
    """Returns the commands with which ``refs_containing`` begins, for ``Git.ahead``.
    Git walks the history once for each branch, so the default branch is tried alone. Unlike
    ``for-each-ref``, ``tag`` needs one walk for all tags."""
    return _command("for-each-ref", oid, git.head), _command("tag", oid, "--list")


def _command(name: str, oid: str, which: str) -> Words:
    return name, "--format=%(refname)", "--sort=creatordate", f"--contains={oid}", which


def refs_containing(git: Git, oid: str, for_s: float) -> list[str]:
    """Returns the default branch or, failing that, a few other branches, and then the oldest tag,
    which is the first release. Raises ``TooMuch`` after ``for_s``."""
    reserve_s = git.budget.left_s - for_s

    def listed(words: Words) -> list[str]:
        output = git.output(*words, for_s=git.budget.left_s - reserve_s)
        return text_of(output).split("\n")[:-1]

    of_head, of_tags = first_commands(git, oid)
    if git.head in listed(of_head):
        branches = [git.head]
    else:
        of_branches = _command("for-each-ref", oid, "refs/heads")
        branches = [ref for ref in listed(of_branches) if not CandidateName.parse(ref)]
    return list(link_names(git, branches[:BRANCHES_MAX] + listed(of_tags)[:1]).values())


def nearest_descendants(git: Git, oid: str, tip: str, for_s: float) -> list[str]:
    """Returns the first commits on the paths from ``oid`` to ``tip``, each after its parents.
    Raises ``TooMuch`` after ``for_s``."""
    bytes_max = DESCENDANTS_MAX * (len(oid) + 1)
    output, complete = git.limited_output(
        *("rev-list", "--ancestry-path", "--topo-order", "--reverse", tip, f"^{oid}"),
        for_s=for_s,
        bytes_max=bytes_max,
    )
    if not complete and len(output) < bytes_max:
        raise TooMuch
    return text_of(output).split("\n")[:-1]
