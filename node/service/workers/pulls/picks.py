"""Reverts a change or copies it, with the trees and the conflicts that git would give.

The whole change is applied first, which shows whether there is anything to do. A revert commits
that result. A copy keeps the original's commits, and so replays them if there are several.
"""

from functools import cached_property

from node.records.pulls.commits import REBASED_MAX, Identity
from node.records.pulls.picks import Pick, Picked
from node.records.pulls.records import TITLE_LENGTH_MAX
from node.records.pulls.suggestions import Applied
from node.service.workers.comparison import merge_bases
from node.service.workers.git import Git, TooMuch
from node.service.workers.objects.builder import Builder
from node.service.workers.objects.calls import Refused
from node.service.workers.objects.lookup import types_of, valid
from node.service.workers.objects.operations import PACK_BYTES_MAX
from node.service.workers.objects.scratch import Scratch, scratch
from node.service.workers.pulls.credits import authors_of, with_co_authors, with_origin
from node.service.workers.pulls.jobs import PullJob
from node.service.workers.pulls.replay import RawCommit, message_of, replay, signature, write_commit

SEARCH_S = 0.5
"""How long git may search the branch for an earlier pick."""

_NOBODY = Identity("gitquorum", "")


def pick(git: Git, job: PullJob) -> Picked:
    """Picks the change that ends at ``job.oid`` onto ``job.base``. Raises ``Refused``."""
    assert job.pick is not None
    if types_of(git, [job.oid]).get(job.oid) != "commit":
        raise Refused(f"there is no commit {job.oid} here")
    with scratch(git, job.folder) as objects:
        work = _Pick(objects, job.pick, job.oid, job.base)
        obstacle = ""
        try:
            if applied := work.applied():
                return Picked(work.subject, applied=applied if job.pick.committer else None)
        except Refused as refused:
            obstacle = valid(str(refused)).removesuffix(".")
        return Picked(
            work.subject,
            is_empty=not obstacle,
            obstacle=obstacle,
            is_contained=job.oid in merge_bases(git, job.base, job.oid),
            earlier=work.earlier(),
        )


class _Pick:
    def __init__(self, objects: Scratch, asked: Pick, end: str, onto: str) -> None:
        self._objects = objects
        self._asked = asked
        self._end = end
        self._onto = onto
        self._person = asked.committer or _NOBODY
        self._committer = signature(objects.git, self._person)
        self._last = RawCommit.read(objects, end)

    @property
    def subject(self) -> str:
        first_line = self._last.message_in_utf8().strip().partition(b"\n")[0]
        return first_line.decode()[:TITLE_LENGTH_MAX]

    @cached_property
    def _oids(self) -> list[str]:
        """The original's commits, oldest first. Only a rebase lands more than one."""
        start = self._asked.start
        if not start or start in self._last.parents[:1]:
            return [self._end]
        words = ("rev-list", "--reverse", "--first-parent", self._end, "--not", start)
        return self._objects.git.output(*words).decode().split()

    def applied(self) -> Applied | None:
        """Returns ``None`` if no file would change. Raises ``Refused``."""
        objects = self._objects
        onto = RawCommit.read(objects, self._onto).tree
        before = RawCommit.read(objects, self._oids[0]).tree_before(objects)
        is_revert = self._asked.kind == "revert"
        old, new = (self._last.tree, before) if is_revert else (before, self._last.tree)
        merged = objects.apply(onto, old, new)
        if merged.conflict:
            raise Refused(merged.conflict)
        if merged.tree == onto:
            return None

        commit = self._revert(merged.tree) if is_revert else self._copy(merged.tree)
        objects.check_changes(self._onto, merged.tree)
        builder = Builder(objects.git, self._person.name, self._person.email)
        objects.collect(builder, commit)
        pack = builder.pack()
        if len(pack) > PACK_BYTES_MAX:
            raise Refused(f"The server makes at most {PACK_BYTES_MAX >> 20} MiB of new objects")
        return Applied(commit, pack)

    def _revert(self, tree: str) -> str:
        if len(self._oids) > 1:
            origin = f"This reverts commits {self._asked.start}..{self._end}."
        elif len(self._last.parents) > 1:
            parent = self._last.parents[0]
            origin = f"This reverts commit {self._end}, reversing\nchanges made to {parent}."
        else:
            origin = f"This reverts commit {self._end}."
        message = message_of(self._asked.title, f"{origin}\n\n{self._asked.reason}".encode())
        committer = self._committer
        return write_commit(self._objects, tree, [self._onto], committer, committer, message)

    def _copy(self, tree: str) -> str:
        if len(self._oids) > REBASED_MAX:
            raise Refused(f"The server copies at most {REBASED_MAX} commits")
        commits = list(map(self._credited, self._oids))
        if len(commits) == 1:
            (only,) = commits
            parts = only.author, self._committer, only.message, only.encoding
            return write_commit(self._objects, tree, [self._onto], *parts)

        replayed = replay(self._objects, commits, self._onto, self._committer)
        if replayed.conflict:
            raise Refused(f"{replayed.conflict}, in one of the commits")
        if replayed.tree != tree:
            raise Refused("One by one, the commits give other files than together")
        return replayed.tip

    def _credited(self, oid: str) -> RawCommit:
        """Returns the commit with its copy's message. The author of a merge has not written what it
        brings, so its copy also names those who have."""
        commit = RawCommit.read(self._objects, oid)
        message = commit.message.rstrip(b"\n") + b"\n"
        if len(commit.parents) > 1 and not commit.encoding:
            authors = authors_of(self._objects.git, oid, commit.parents[:1])
            message = with_co_authors(message, commit.author, authors)
        commit.message = with_origin(message, oid)
        return commit

    def earlier(self) -> str:
        """Returns the branch's latest commit that names the original as such a pick does."""
        if self._asked.kind == "revert":
            pattern = rf"^This reverts commits? ([0-9a-f]+\.\.)?{self._end}"
        else:
            pattern = rf"^\(cherry picked from commit {self._end}\)"
        words = ("rev-list", "-n1", "--extended-regexp", f"--grep={pattern}", self._onto)
        try:
            found = self._objects.git.output(*words, "--not", self._end, for_s=SEARCH_S)
        except TooMuch:
            return ""
        return found.decode().strip()
