"""``ports.Snapshots``: what a backup reads. It holds no lock and no turn while bytes travel, so no push waits for it."""

from collections.abc import AsyncIterator
from contextlib import suppress

from node.access.records import SYSTEM
from node.ports.errors import ReadUnavailable, StorageError, TransportError
from node.ports.service import Consistency
from node.protocol.change import ChangeKind, PackRef, Request
from node.protocol.ids import NodeId, RepoId
from node.protocol.messages import SUMMARY_PAGE, History, HistoryEntry, Summaries, SummaryPage
from node.protocol.names import RepositoryName
from node.protocol.outcome import OutcomeKind
from node.protocol.register import Register
from node.protocol.snapshot import Snapshot
from node.replica.context import Context
from node.replica.registry import Registry
from node.service.read import Reads
from node.service.write import Writes

ASK_S = 2.0


class NodeSnapshots:
    """Of one node."""

    def __init__(self, context: Context, registry: Registry, reads: Reads, writes: Writes) -> None:
        self._context = context
        self._registry = registry
        self._reads = reads
        self._writes = writes

    async def known(self, node: NodeId, since: int) -> SummaryPage:
        journal = self._context.journal
        self._registry.check()
        if node == self._context.config.me:
            sequence, summaries = await journal.summaries(since, SUMMARY_PAGE)
            return SummaryPage(journal.identity.journal, sequence, tuple(summaries))
        try:
            return await self._context.peers.ask(node, Summaries(since), timeout_s=ASK_S)
        except TransportError as error:
            raise ReadUnavailable(f"{node} does not list its repositories: {error}") from error

    async def present(self, repository: RepoId) -> Register:
        return await self._reads.read(RepositoryName.parse(repository), Consistency.LINEARIZABLE)

    async def proof(self, register: Register) -> Snapshot:
        """This node may have learned the change without its certificate (V2). The node that decided it has one."""
        register = await self._with_value(register)
        repository, version = register.repository, register.position.version
        for node in sorted(register.voters.nodes, key=lambda node: node != self._context.config.me):
            with suppress(TransportError):
                for entry in await self._entries(node, repository, version):
                    if entry.certificate is not None and entry.change.position == register.position:
                        return Snapshot(register, entry)
        advice = "try again; if it was lost with its node, any push brings a new one"
        raise ReadUnavailable(f"no node that answers has the certificate of version {version}; {advice}")

    async def _with_value(self, register: Register) -> Register:
        """A change of release c5eb477 has no ``value``, so it proves no snapshot. One empty update after it does."""
        context = self._context
        last = await self._entries(context.config.me, register.repository, register.position.version)
        if not last or last[0].change.value:
            return register

        async def admit() -> None:
            """The node writes in its own name."""

        request = Request(context.entropy.txn_id(), SYSTEM, context.config.me, context.clock.wall_ms())
        outcome = await self._writes.submit(ChangeKind.UPDATE, RepositoryName.parse(register.name), request, admit)
        if outcome.kind is not OutcomeKind.COMMITTED:
            raise ReadUnavailable(f"its first backup after the upgrade needs one write, which failed: {outcome.reason}")
        return await self.present(register.repository)

    async def _entries(self, node: NodeId, repository: RepoId, version: int) -> tuple[HistoryEntry, ...]:
        if node == self._context.config.me:
            return await self._context.journal.history(repository, version - 1, 1)
        question = History(repository, version - 1, 1, with_packs=False)
        return (await self._context.peers.ask(node, question, timeout_s=ASK_S)).entries

    async def pack(self, repository: RepoId, name: str) -> AsyncIterator[bytes] | None:
        register = (await self._registry.get(repository)).register
        listed = register.packs.get(name)
        return None if listed is None else self._bytes(register, listed.pack)

    async def _bytes(self, register: Register, pack: PackRef) -> AsyncIterator[bytes]:
        """Ends early if a file is gone or cannot be read: the reader knows the sizes and the checksums."""
        store = self._context.store
        if inline := next(iter(store.inline([pack])), None) or await self._context.journal.inline_pack(pack):
            yield inline.pack + inline.index
            return
        try:
            for index in (False, True):
                if (stream := await store.reader.open_pack(register.name, pack, index, 0)) is None:
                    return
                try:
                    async for chunk in stream:
                        yield chunk
                finally:
                    if (close := getattr(stream, "aclose", None)) is not None:
                        await close()
        except StorageError as error:
            self._context.damage_signs.tell(register, f"{pack.name} cannot be read: {error}")
