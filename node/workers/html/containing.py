"""Finds the branches and tags that contain a commit."""

from node.protocol.model.candidate_refs import CandidateName
from node.workers.charsets import text_of
from node.workers.git import Git, TooMuch
from node.workers.html.refs import link_names

BRANCHES_MAX = 5
DESCENDANTS_MAX = 256


def refs_containing(git: Git, oid: str, for_s: float) -> list[str]:
    """Returns the default branch or, failing that, a few other branches, and then the oldest tag,
    which is the first release. Raises ``TooMuch`` after ``for_s``."""
    reserve_s = git.left_s - for_s
    options = ("--format=%(refname)", "--sort=creatordate", f"--contains={oid}")

    def listed(command: str, which: str) -> list[str]:
        output, complete = git.limited_output(
            command, *options, which, for_s=git.left_s - reserve_s
        )
        if not complete:
            raise TooMuch
        return text_of(output).split("\n")[:-1]

    # Git walks the history once for each branch, so the default branch is tried alone.
    head = text_of(git.output("symbolic-ref", "HEAD")).strip()
    if head in listed("for-each-ref", head):
        branches = [head]
    else:
        branches = [
            ref for ref in listed("for-each-ref", "refs/heads") if not CandidateName.parse(ref)
        ]
    # Unlike for-each-ref, this command needs one walk for all tags.
    tags = listed("tag", "--list")
    return list(link_names(git, branches[:BRANCHES_MAX] + tags[:1]).values())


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
