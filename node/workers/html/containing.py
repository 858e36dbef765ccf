"""Finds the branches and tags that contain a commit."""

from node.workers.charsets import text_of
from node.workers.git import Git, TooMuch
from node.workers.html.refs import link_names

BRANCHES_MAX = 5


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
        branches = listed("for-each-ref", "refs/heads")
    # Unlike for-each-ref, this command needs one walk for all tags.
    tags = listed("tag", "--list")
    return list(link_names(git, branches[:BRANCHES_MAX] + tags[:1]).values())
