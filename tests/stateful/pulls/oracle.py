"""Checks the promise itself, and knows nothing of the rule by which the product keeps it.

What lands was there for each counted approver to read, none of them has brought a commit in, and
the name of a protected branch leads to that branch. The oracle's only sources are the answers that
a reviewer got, the pushes that the test has sent, and stock git. The report for auditors says
whose approvals have counted.
"""

from typing import NamedTuple


class Violation(Exception):
    """The product has broken a promise. Any other exception is a fault of the test."""


def require(is_kept, promise):
    if not is_kept:
        raise Violation(promise)


class Reading(NamedTuple):
    """What a request has shown to a reviewer."""

    head: str
    files: list
    """The entries of ``GET …/pulls/N/files``."""
    commits: list
    fork: str

    @property
    def paths(self):
        names = (each.get(key) for each in self.files for key in ("filename", "previous_filename"))
        return set(filter(None, names))

    @property
    def added_lines(self):
        lines = (line for each in self.files for line in (each.get("patch") or "").splitlines())
        return {line[1:] for line in lines if line.startswith("+")}


def check_result(git, reading, old, new):
    """The diff has listed each path that changes, and has shown each line that is added."""
    change = git.change([old], new)
    unread = change.paths - reading.paths
    require(not unread, f"the approved diff has not listed the changed paths {sorted(unread)}")
    unread = change.added_lines - reading.added_lines
    require(not unread, f"the approved diff has not shown the added lines {sorted(unread)}")


def check_history(git, reading, old, new):
    """The commits that land have nothing but what the base had, or the reviewer could open."""
    paths = reading.paths
    lines = reading.added_lines | git.lines(old)
    for commit in reading.commits:
        change = git.change(git.parents(commit)[:1], commit)
        paths |= change.paths
        lines |= change.old_lines | change.new_lines

    for commit in git.between(old, new):
        change = git.change(git.parents(commit), commit)
        unread = change.paths - paths
        require(not unread, f"a commit lands with the unread paths {sorted(unread)}")
        unread = change.added_lines - lines
        require(not unread, f"a commit lands with the unread lines {sorted(unread)}")


def check_second_person(git, person, request, moves, base_tips):
    """No commit is in the request through this person alone. ``moves`` are those of its branch.
    A commit needs no second person if the base has had it before, or an approved merge has."""
    require(person is not request.author, "the author's approval does not count")
    proposed = git.without(moves[-1].new, base_tips)
    require(
        not proposed & request.added_by_base[person],
        f"{person.login} has brought a commit in by changing the base",
    )
    own = set()
    others = set()
    for move in moves:
        if not move.new:
            continue
        brought = git.without(move.new, [move.old] if move.old else [])
        if move.updated is request:
            brought -= {move.new}
        if move.by is person and not move.is_reviewed:
            own |= brought
        else:
            others |= brought
    require(not proposed & own - others, f"{person.login} has brought a commit in by a push")


def check_own_commits(git, author, moves, base_tips, is_owned):
    """An owned path changes only with its owner, or by the owner's own commits. This is for a merge
    that neither an owner nor an admin has approved. ``moves`` are those of the request's branch."""
    require(author.is_lead or author.role == "admin", "an owned path changes only with its owner")
    own = set()
    for move in moves:
        if move.new and (move.updated or (move.client is author and not move.is_reviewed)):
            own |= git.without(move.new, [move.old] if move.old else [])
    for commit in git.without(moves[-1].new, base_tips) - own:
        paths = sorted(filter(is_owned, git.change(git.parents(commit), commit).paths))
        require(not paths, f"{paths} change without their owner, and not by the owner's commits")


async def check_name(git, api, refs, branch, tip):
    """``refs`` are those that the server lists for a fetch."""
    for name, found in git.resolved(refs, [branch, f"heads/{branch}", f"origin/{branch}"]).items():
        require(found == tip, f"for stock git, {name} leads to the protected branch")
    found = (await api.get(f"commits/{branch}"))["sha"]
    require(found == tip, f"in the API, {branch} leads to the protected branch")
