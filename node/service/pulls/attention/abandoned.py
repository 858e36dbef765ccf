"""Tells the admins of a pull request that has begun to wait for them (``last_resort.py``).

That usually follows from a change of rights, whereas mail follows a repository's history. So the
cluster writes into the record whom it waits for, and that write's note causes the mail. Every voter
looks, and all but the first find nothing to write.

An imported pull request is only listed, because a move must not send a mail for each old one.
"""

import asyncio
from contextlib import suppress
from typing import NamedTuple

from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.common.jobs import Periodic, ignore
from node.common.ports.errors import Busy, NodeError
from node.common.ports.journal import UnverifiedRow
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.features import Feature
from node.protocol.model.ids import Position, RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.access.rules import Credential, Right
from node.records.catalog.mail import mail_since_ms
from node.records.pulls import people
from node.records.pulls.attention import Reason
from node.records.pulls.edits import Edited
from node.records.pulls.last_resort import turn_of
from node.service.access.authorizer import Access
from node.service.pulls.attention.facts import Attention
from node.service.pulls.attention.open_pulls import REPOSITORIES_MAX
from node.service.pulls.reads import PullReader
from node.service.pulls.store import OPEN_REFS, StoredPull
from node.service.pulls.writes import Attempt, Caller, PullWriter
from node.service.read.reads import Consistency, Reads

ROUND_S = 60.0

_FOR_ADMINS = (Reason.AUTHOR_GONE, Reason.PROPOSED)


class _Examined(NamedTuple):
    position: Position
    access_version: int
    authors: frozenset[str] | None
    """The authors of the open pull requests, or ``None`` if one of them could not write, or was
    waiting for admins."""


class AbandonedPulls:
    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        reads: Reads,
        reader: PullReader,
        writer: PullWriter,
        attention: Attention,
        access: Access,
    ) -> None:
        self.job = Periodic(
            "abandoned_pulls", self._round, every_s=ROUND_S, only_if=self._is_on, on_error=ignore
        )
        self._me = env.config.me
        self._journal = storage.journal
        self._catalog = cluster.catalog
        self._reads = reads
        self._reader = reader
        self._writer = writer
        self._attention = attention
        self._access = access
        self._examined: dict[RepoId, _Examined] = {}
        """A repository is read again only after it, or its authors' rights, have changed."""

    def _is_on(self) -> bool:
        state = self._access.state
        has_mail = bool(mail_since_ms(state.lists)) and self._access.known
        return has_mail and Feature.WAITING_REASONS.allowed_at(state.level)

    async def _round(self) -> None:
        examined = dict[RepoId, _Examined]()
        for row in await self._journal.with_open_pulls(REPOSITORIES_MAX):
            version = self._catalog.version
            earlier = self._examined.get(row.repository)
            with suppress(NodeError):
                if earlier and self._holds(earlier, row):
                    authors = earlier.authors
                elif self._is_mine(row):
                    authors = await self._examine(RepositoryName.parse(row.repository))
                else:
                    authors = None
                examined[row.repository] = _Examined(row.position, version, authors)
            await asyncio.sleep(0)
        self._examined = examined

    def _holds(self, earlier: _Examined, row: UnverifiedRow) -> bool:
        """Every creation of a repository changes the version of the rights."""
        if earlier.position != row.position:
            return False
        if earlier.access_version == self._catalog.version:
            return True
        state = self._access.state
        authors = earlier.authors
        return authors is not None and all(
            people.may_write(state, author, row.repository) for author in authors
        )

    def _is_mine(self, row: UnverifiedRow) -> bool:
        state = self._access.state
        is_voter = row.voters is not None and self._me in row.voters.nodes
        is_active = state.lists.is_live(row.repository)
        return is_voter and is_active and not state.repository(row.repository).archived

    async def _examine(self, name: RepositoryName) -> frozenset[str] | None:
        """Returns the value for ``_Examined.authors``."""

        async def change(attempt: Attempt, stored: StoredPull, edited: Edited) -> None:
            edited.change(told_admins=await self._admins(attempt.register, stored))

        register = await self._reads.read(name, Consistency.LOCAL)
        caller = Caller(name, Credential(operator=self._me), is_cluster=True)
        store = self._reader.store
        authors = set[str]()
        are_all_writers = True
        for each in await store.load(register, await store.entries(register, OPEN_REFS)):
            pull = each.pull
            if pull.imported:
                continue
            if not pull.told_admins and people.may_write(self._access.state, pull.author, name.key):
                authors.add(pull.author)
                continue
            are_all_writers = False
            stored = await self._reader.with_tips(register, each)
            if await self._admins(register, stored) == pull.told_admins:
                continue
            written = await self._writer.edit(
                caller, Right.WRITE, pull.number, change, finds_pushers=False
            )
            if written.outcome and written.outcome.kind is not OutcomeKind.COMMITTED:
                raise Busy(written.outcome.reason)
        return frozenset(authors) if are_all_writers else None

    async def _admins(self, register: Register, stored: StoredPull) -> tuple[str, ...]:
        (unanswered,) = await self._attention.unanswered(register, [stored])
        notices = turn_of(self._access.state, register.repository, unanswered).last_resort
        return tuple(each.name for each in notices if each.reason in _FOR_ADMINS)
