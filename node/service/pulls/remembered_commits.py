"""Keeps git's answers from one attempt of a write for the next, which then needs no git."""

from collections.abc import Awaitable, Callable, Hashable, Sequence
from typing import Any, cast

from node.common.ports.errors import EditRefused
from node.protocol.model.ids import Oid
from node.protocol.model.register import Register
from node.records.pulls.commits import (
    Assessment,
    CommitOptions,
    Commits,
    Comparison,
    Diff,
    Landing,
    Moved,
    Place,
)
from node.records.pulls.owners.ownership import Ownership
from node.records.pulls.records import Anchor
from node.records.pulls.suggestions import Applied, Chosen


class RememberedCommits:
    """Implements ``Commits`` for one write. It calls ``before_git`` for each new question."""

    def __init__(self, commits: Commits, before_git: Callable[[], None]) -> None:
        self._commits = commits
        self._before_git = before_git
        self._earlier: dict[Hashable, object] = {}
        self._answers: dict[Hashable, object] = {}

    def begin_attempt(self) -> None:
        """Forgets the answers that the last attempt has not needed, because packs can be large."""
        if self._answers:
            self._earlier = self._answers
            self._answers = {}

    async def compare(self, register: Register, base: Oid, head: Oid) -> Comparison:
        return await self._ask(self._commits.compare, register, base, head)

    async def fork(self, register: Register, base: Oid, head: Oid) -> str:
        return await self._ask(self._commits.fork, register, base, head)

    async def assess(
        self, register: Register, base: Oid, head: Oid, diffs: Sequence[Diff]
    ) -> Assessment:
        return await self._ask(self._commits.assess, register, base, head, tuple(diffs))

    async def land(
        self,
        register: Register,
        base: Oid,
        head: Oid,
        diffs: Sequence[Diff],
        commit_options: CommitOptions,
    ) -> Landing:
        land = self._commits.land
        return await self._ask(land, register, base, head, tuple(diffs), commit_options)

    async def apply(
        self,
        register: Register,
        base: Oid,
        head: Oid,
        chosen: Sequence[Chosen],
        options: CommitOptions,
    ) -> Applied:
        return await self._ask(self._commits.apply, register, base, head, tuple(chosen), options)

    async def owners(self, register: Register, base: Oid, head: Oid) -> Ownership:
        return await self._ask(self._commits.owners, register, base, head)

    async def anchor(
        self, register: Register, diff: Diff, places: Sequence[Place]
    ) -> Sequence[Anchor]:
        return await self._ask(self._commits.anchor, register, diff, tuple(places))

    async def follow(
        self, register: Register, base: Oid, head: Oid, anchors: Sequence[Anchor]
    ) -> Sequence[Moved | None]:
        return await self._ask(self._commits.follow, register, base, head, tuple(anchors))

    async def descendants(
        self, register: Register, commit: Oid, tips: Sequence[Oid]
    ) -> Sequence[Oid]:
        return await self._ask(self._commits.descendants, register, commit, tuple(tips))

    async def _ask[Answer](
        self, method: Callable[..., Awaitable[Answer]], register: Register, *arguments: Any
    ) -> Answer:
        # A deletion or a garbage collection may have removed the commits.
        key = method, register.deleted_at_version, register.marked, arguments
        if key in self._earlier:
            self._answers[key] = self._earlier[key]
        if key not in self._answers:
            self._before_git()
            try:
                self._answers[key] = await method(register, *arguments)
            except EditRefused as refused:
                self._answers[key] = refused
        answer = self._answers[key]
        if isinstance(answer, EditRefused):
            raise answer
        return cast(Answer, answer)
