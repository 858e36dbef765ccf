"""Finds the result of a merge, the approved diffs that give it, and the commits that land it."""

import re
from collections.abc import Sequence
from functools import partial

from msgspec.structs import replace

from node.protocol.model.ids import Oid
from node.records.pulls.commits import REBASED_MAX, Assessment, CommitOptions, Diff, Landing
from node.records.pulls.records import Size
from node.service.workers.diffs import DIFF
from node.service.workers.git import Git, Unreadable
from node.service.workers.objects.builder import Builder
from node.service.workers.objects.calls import Refused
from node.service.workers.objects.lookup import content_of, valid
from node.service.workers.objects.operations import PACK_BYTES_MAX
from node.service.workers.objects.scratch import Merged, Scratch, scratch
from node.service.workers.pulls import owners
from node.service.workers.pulls.coverage import Coverage
from node.service.workers.pulls.credits import authors_of, with_co_authors
from node.service.workers.pulls.jobs import PullJob
from node.service.workers.pulls.replay import RawCommit, message_of, replay, signature, write_commit

SQUASHED_SHOWN = 100
"""How many commits give their messages to that of a squashed commit."""

_SKIPS_CI = re.compile(
    rb"\[( *(?:(?:skip|no)[ _-]*(?:ci|actions)|(?:ci|actions)[ _-]*skip) *)\]", re.IGNORECASE
)
_OTHER_METHOD = "rebase the branch yourself, or choose another method"
_TOO_LARGE = (
    f"The server makes at most {PACK_BYTES_MAX >> 20} MiB of new objects for a merge: "
    "merge the base into the branch with git, and push"
)


def size_of(git: Git, head: str, forks: Sequence[str]) -> Size:
    if not forks or head in forks:
        return Size()
    commits = int(git.output("rev-list", "--count", head, "--not", *forks))
    words = (*DIFF, "--shortstat")
    summary = git.output(*words, forks[0], head)

    def count(noun: bytes) -> int:
        found = re.search(rb"(\d+) " + noun, summary)
        return int(found[1]) if found else 0

    return Size(commits, count(b"insertion"), count(b"deletion"), count(b"file"))


def merge(git: Git, job: PullJob, forks: tuple[Oid, ...]) -> Landing:
    if not forks:
        obstacle = "The branches have no history in common: close the pull request"
        return Landing(Assessment(forks, obstacle=obstacle))
    with scratch(git, job.folder) as objects:
        work = _Merge(objects, job, forks)
        assessment = work.assess(job.diffs)
        if not assessment.tree or job.oid in forks:
            return Landing(assessment)
        if job.options is None:
            return Landing(work.covered(assessment, job.oid))

        builder = Builder(git, job.options.committer.name, job.options.committer.email)
        try:
            commit = work.land(assessment.tree, job.options)
            if job.options.is_candidate:
                commit = work.without_skipping(commit)
        except Refused as refused:
            obstacle = valid(str(refused)).removesuffix(".")
            return Landing(work.covered(assessment, job.oid), obstacle=obstacle)
        tips = {"merge": job.oid, "rebase": commit}
        assessment = work.covered(assessment, tips.get(job.options.method))
        objects.collect(builder, commit)
    pack = builder.pack()
    if len(pack) > PACK_BYTES_MAX:
        return Landing(assessment, obstacle=_TOO_LARGE)
    return Landing(assessment, size_of(git, job.oid, forks), commit, pack)


class _Merge:
    def __init__(self, objects: Scratch, job: PullJob, forks: tuple[Oid, ...]) -> None:
        self._objects = objects
        self._job = job
        self._base = job.base
        self._head = job.oid
        self._forks = forks
        self._base_tree = self._read(job.base).tree
        self._can_fast_forward = job.base in forks and not self._range("--merges", "-n1")

    def assess(self, diffs: Sequence[Diff]) -> Assessment:
        try:
            merged = self._merged()
        except Refused as refused:
            obstacle = f"{refused} Until then, update the branch with git"
            return Assessment(self._forks, obstacle=obstacle)
        if merged.conflict:
            advice = "merge the base into the branch, resolve that, and push"
            return Assessment(self._forks, obstacle=f"{valid(merged.conflict)}; {advice}")

        results = {diff: self._applied(diff, merged.tree) for diff in diffs}
        equal = tuple(diff for diff, tree in results.items() if tree == merged.tree)
        gone = tuple(diff for diff, tree in results.items() if tree is None)
        changes = partial(self._objects.changes, self._base, merged.tree)
        return Assessment(
            self._forks,
            merged.tree,
            equal=equal,
            gone=gone,
            can_fast_forward=self._can_fast_forward,
            ownership=owners.of_change(self._objects.git, self._job, changes),
        )

    def covered(self, assessment: Assessment, tip: str | None) -> Assessment:
        """Adds which diffs and owners fall short of what lands. ``tip`` is the last of the commits
        that enter the base's history. A squash has none but its own."""
        coverage = Coverage(self._objects, self._base, assessment.tree)
        if tip and assessment.ownership.file:
            undone = owners.of_change(self._objects.git, self._job, partial(coverage.undone, tip))
            assessment = replace(assessment, undone=undone)
        displaced = []
        outgrown = []
        for diff in assessment.equal:
            has_same_commits = diff.head == tip and diff.fork in self._forks
            if not coverage.lists_paths(diff):
                displaced.append(diff)
            elif tip and not has_same_commits and not coverage.covers_commits(diff, tip):
                outgrown.append(diff)
        return replace(assessment, displaced=tuple(displaced), outgrown=tuple(outgrown))

    def _merged(self) -> Merged:
        if self._base in self._forks:
            return Merged(self._read(self._head).tree)
        if self._head in self._forks:
            return Merged(self._base_tree)
        return self._objects.merge(self._base, self._head)

    def _applied(self, diff: Diff, merged: str) -> str | None:
        """Returns the tree that the diff makes of the base, or ``None`` if its commits are gone."""
        if diff.head == self._head and (diff.fork,) == self._forks:
            return merged
        old, new = self._objects.reader.contents(diff.fork, diff.head)
        if old is None or new is None:
            return None
        try:
            return self._objects.apply(
                self._base_tree, RawCommit(old).tree, RawCommit(new).tree
            ).tree
        except Refused:
            return ""
        except Unreadable:  # a collection can remove a commit's files before the commit
            return None

    def land(self, tree: str, options: CommitOptions) -> str:
        """Returns the base's new tip, whose tree is ``tree``. Raises ``Refused``."""
        self._objects.check_changes(self._base, tree)
        committer = signature(self._objects.git, options.committer)
        if options.method == "rebase":
            return self._rebased(tree, committer)
        if options.method == "merge":
            message = message_of(options.title, (options.message or "").encode())
            return write_commit(
                self._objects, tree, [self._base, self._head], committer, committer, message
            )

        commits = [each for each in self._own(SQUASHED_SHOWN) if len(each.parents) == 1]
        people = {each.author.rpartition(b">")[0] + b">" for each in commits if not each.encoding}
        if len(people) == 1 and not any(each.encoding for each in commits):
            author = people.pop() + committer.rpartition(b">")[2]
        else:
            author = signature(self._objects.git, options.author)
        if options.message is None:
            body = b"\n\n".join(b"* " + each.message_in_utf8().strip() for each in commits)
        else:
            body = options.message.encode()
        authors = authors_of(self._objects.git, self._head, self._forks)
        message = with_co_authors(message_of(options.title, body), author, authors)
        return write_commit(self._objects, tree, [self._base], author, committer, message)

    def without_skipping(self, commit: str) -> str:
        """Turns ``[skip ci]`` into ``(skip ci)``, because the queue would wait for a build that
        never begins. The head itself stays, and already has its statuses."""
        headers, gap, message = content_of(self._objects.reader, commit).partition(b"\n\n")
        if commit == self._head or not _SKIPS_CI.search(message):
            return commit
        return self._objects.write(headers + gap + _SKIPS_CI.sub(rb"(\1)", message))

    def _rebased(self, tree: str, committer: bytes) -> str:
        """Fast-forwards if it can, which keeps signatures and statuses. Like ``git rebase``, it
        otherwise drops merge commits, and commits whose changes the base already has."""
        if self._can_fast_forward:
            return self._head
        commits = self._own(REBASED_MAX + 1)
        if len(commits) > REBASED_MAX:
            raise Refused(f"The server rebases at most {REBASED_MAX} commits: {_OTHER_METHOD}")

        ordinary = (each for each in commits if len(each.parents) < 2)
        tip, tip_tree, conflict = replay(self._objects, ordinary, self._base, committer)
        if conflict:
            raise Refused(f"{conflict}, in one of the rebased commits: {_OTHER_METHOD}")
        if tip_tree != tree:
            raise Refused(f"A rebase would give other files than a merge: {_OTHER_METHOD}")
        if tip == self._base:
            raise Refused("The base already has all of these changes: close the pull request")
        return tip

    def _own(self, count: int) -> list[RawCommit]:
        """Returns the newest commits that the base lacks, oldest first."""
        oids = self._range("--reverse", "--topo-order", f"-n{count}")
        return [self._read(oid) for oid in oids]

    def _range(self, *options: str) -> list[str]:
        words = ("rev-list", *options, self._head, "--not", *self._forks)
        return self._objects.git.output(*words).decode().split()

    def _read(self, oid: str) -> RawCommit:
        return RawCommit.read(self._objects, oid)
