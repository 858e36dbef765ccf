"""Fetches the commits of pull requests into the local copy, and finds those that no host names:
where each diff begins, and where the base was before a merge.

Commits are fetched by their IDs and get no refs, so an update fetches only what has changed. That
also brings the commits that a force-push has dropped, as long as the source has them.
"""

import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import batched
from pathlib import Path

from node.cli.client.errors import CommandError
from node.cli.client.sending.local import LocalGitFailed, LocalRepository
from node.cli.importing.pulls.model import SourcePull
from node.cli.importing.selection import select
from node.cli.importing.source import Remote

FETCHED_AT_ONCE = 400
"""Windows limits a command line to 32,767 characters."""
REBASED_MAX = 10_000

_HEAD = re.compile(r"^([0-9a-f]+)\trefs/pull/([0-9]+)/head$", re.MULTILINE)
_OID = re.compile(r"[0-9a-f]{40}|[0-9a-f]{64}")
_AUTHORSHIP = "%at %ae"
"""What a rebase keeps, and a squash does not."""


@dataclass(frozen=True, slots=True)
class Span:
    """The commits of one pull request. ``None`` stands for an unknown one."""

    head: str | None
    base: str | None
    merge: str | None
    forks: Mapping[str, str | None]
    """The merge base of ``base`` and each head, present or former, that the source still has."""
    is_unfetched: bool
    """Whether the source has a ref for the head, and yet does not send the commit."""


@dataclass(frozen=True, slots=True)
class _Commit:
    parents: list[str]
    authorship: str


class Commits:
    """Methods raise ``CommandError``."""

    def __init__(self, source: Remote, copy: Path) -> None:
        # An interrupted fetch must not leave a commit without its files.
        self._source = replace(source, settings=[*source.settings, ("fetch.unpackLimit", "1")])
        self._copy = copy
        self._local = LocalRepository(copy)
        self._heads: dict[int, str] = {}
        self.refs: Mapping[str, str] = {}
        """The source's refs that an import would copy, as of ``list_heads``."""

    def list_heads(self) -> None:
        """Reads the refs of the pull requests. Unlike Gitea's API, they stay at the last head."""
        listing = self._source.listing()
        self._heads = {int(number): oid for oid, number in _HEAD.findall(listing)}
        self.refs = select(listing, skip_invalid=True, with_pulls=True).refs

    def spans(self, pulls: Sequence[SourcePull]) -> list[Span]:
        named = {oid for pull in pulls for oid in self._named(pull) if _OID.fullmatch(oid)}
        self._fetch(named - self._local.present(named))
        commits = self._read(self._local.present(named))
        return [self._span(pull, commits) for pull in pulls]

    def _head_of(self, pull: SourcePull) -> str:
        return self._heads.get(pull.number, pull.head_oid)

    def _named(self, pull: SourcePull) -> set[str]:
        return {self._head_of(pull), pull.base_oid, pull.merge_commit, *pull.reviewed_heads}

    def _fetch(self, oids: Collection[str]) -> None:
        """Git refuses all commits if the source lacks one, and does not tell why it has failed."""
        for group in batched(sorted(oids), FETCHED_AT_ONCE, strict=False):
            if self._fetched(group):
                continue
            self._source.listing("HEAD")  # raises if the source is unavailable
            if not all([self._fetched([oid]) for oid in group]):  # noqa: C419
                self._source.listing("HEAD")

    def _fetched(self, oids: Sequence[str]) -> bool:
        with suppress(CommandError):
            self._source.fetch(self._copy, oids)
            return True
        return False

    def _read(self, oids: Iterable[str]) -> dict[str, _Commit]:
        lines = self._log("--no-walk", f"--format=%H %P%x00{_AUTHORSHIP}", given=oids)
        found = {}
        for line in lines:
            graph, _, authorship = line.partition("\0")
            oid, *parents = graph.split()
            found[oid] = _Commit(parents, authorship)
        return found

    def _span(self, pull: SourcePull, commits: Mapping[str, _Commit]) -> Span:
        head = self._head_of(pull)
        merge = pull.merge_commit if pull.state == "merged" else ""
        base = pull.base_oid if pull.base_oid in commits else self._tip_of(pull.base)
        fork = self._fork(base, head, commits)
        if merge in commits:
            before = self._before_merge(merge, head, fork, commits)
            fork_before = fork if before == base else self._fork(before, head, commits)
            # Somebody may have marked it as merged by a commit long after the real merge.
            if before and (fork_before != head or fork in (None, head)):
                base = before
                fork = fork_before
        former = (each for each in pull.reviewed_heads if each in commits and each != head)
        forks = {each: self._fork(base, each, commits) for each in former}
        return Span(
            head=head if _OID.fullmatch(head) else None,
            base=base,
            merge=merge if _OID.fullmatch(merge) else None,
            forks=forks | ({head: fork} if head in commits else {}),
            is_unfetched=pull.number in self._heads and head not in commits,
        )

    def _before_merge(
        self, merge: str, head: str, fork: str | None, commits: Mapping[str, _Commit]
    ) -> str | None:
        """Returns the base's former tip. No host tells which method has merged."""
        parents = commits[merge].parents
        if merge == head and fork not in (None, head):
            return fork  # a fast-forward
        last = commits.get(head)
        if len(parents) == 1 and last and fork and fork != parents[0]:
            is_rebased = last.authorship == commits[merge].authorship or len(last.parents) > 1
            if is_rebased:
                return self._before_copies(parents[0], head, fork)
        return parents[0] if parents else None

    def _before_copies(self, tip: str, head: str, fork: str) -> str:
        """Walks back from ``tip`` past the copies that a rebase has made of the commits."""
        identity = f"{_AUTHORSHIP} %s"
        limit = f"--max-count={REBASED_MAX}"
        listed = self._log("--no-merges", limit, f"--format={identity}", given=[head, f"^{fork}"])
        originals = Counter(listed[1:])
        limit = f"--max-count={originals.total() + 1}"
        for line in self._log("--first-parent", limit, f"--format=%H {identity}", given=[tip]):
            tip, _, copied = line.partition(" ")
            if not originals[copied]:
                break
            originals[copied] -= 1
        return tip

    def _fork(self, base: str | None, head: str, commits: Mapping[str, _Commit]) -> str | None:
        if base is None or head not in commits:
            return None
        if base in commits[head].parents:
            return base
        with suppress(LocalGitFailed):  # the histories are unrelated
            return self._local.run("merge-base", base, head)
        return None

    def _tip_of(self, branch: str) -> str | None:
        with suppress(LocalGitFailed):
            return self._local.run("show-ref", "--verify", "--hash", f"refs/heads/{branch}")
        return None

    def _log(self, *options: str, given: Iterable[str]) -> list[str]:
        given = list(given)
        return list(self._local.lines("log", *options, "--stdin", given=given)) if given else []
