"""Writes tags of ``gitquorum/access`` by compare-and-set."""

from collections.abc import Callable, Collection, Mapping

from node.cluster.peers.catalog import Edit
from node.cluster.replica.parts import Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.common.ports.errors import Busy, NodeError, ReadUnavailable
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.messages import InlinePack
from node.protocol.model.change import ChangeKind, PackRef, RefUpdate, Request
from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.reasons import Reason
from node.protocol.model.refs import Ref
from node.protocol.model.register import Register
from node.protocol.repack import size_of
from node.records.access.packs import packed
from node.records.access.records import ACCESS_REPOSITORY
from node.records.access.state import AccessState
from node.records.catalog.dropped_parts import dropped_by
from node.records.catalog.repositories import cluster_tag
from node.records.catalog.repository_edits import Tags
from node.service.access.authorizer import Access
from node.service.write.built_packs import pack_of
from node.service.write.command import Command, PushRequest
from node.service.write.push import Pushes, as_stream
from node.service.write.pusher import RecordPusher
from node.service.write.request import Admit, WriteRequest, always, new_header
from node.service.write.unused_key import UnusedKey
from node.service.write.writes import Writes

TRIES = 20

SMALL_TAGS_MAX = 64
SMALL_BYTES_MAX = 32 * 1024
SMALL_NAME_BYTES_MAX = 200
"""A write within these limits is packed on the event loop, travels in its prepare (O1), and has
only names that a file can have. Any other is made as a push."""


class NotWritten(ReadUnavailable):
    """A write was aborted, its outcome is unknown, or the search for its key is outdated."""

    def __init__(self, outcome: Outcome) -> None:
        unknown = (
            f"outcome unknown, transaction {outcome.txn}: "
            if outcome.kind is OutcomeKind.UNKNOWN
            else ""
        )
        super().__init__(unknown + outcome.reason)
        self.outcome = outcome


class RecordWriter:
    """Writes this node's updates to ``gitquorum/access``."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        replicas: Replicas,
        access: Access,
        writes: Writes,
        pushes: Pushes,
    ) -> None:
        self._env = env
        self._storage = storage
        self._replicas = replicas
        self._access = access
        self._writes = writes
        self._pushes = pushes

    async def write(
        self,
        actor: str,
        admit: Admit,
        tags: Tags,
        old: Mapping[RefName, Ref],
        unused: UnusedKey | None = None,
    ) -> Outcome:
        """Write ``tags`` atomically.
        The outcome is REJECTED if a tag's current value differs from the value in ``old``."""
        refs = self._access.refs
        # Otherwise it is rejected.
        if refs is old or all(refs.get(tag) == old.get(tag) for tag in tags):
            tags = tags | dropped_by(self._access.stored, tags)
        contents = [content for content in tags.values() if content is not None]
        oids = {content: ObjectFormat.SHA1.oid_of(b"blob", content) for content in contents}
        commands = [
            Command(
                tag,
                old[tag].oid if tag in old else ZERO_OID,
                ZERO_OID if content is None else oids[content],
            )
            for tag, content in tags.items()
            if content is not None or tag in old
        ]
        key = unused.key if unused else None
        searched_to = unused.searched_to if unused else None
        register = (await self._replicas.get(ACCESS_REPOSITORY.key)).register
        is_stored = self._has_all(register, oids.values())
        if is_stored or (old and oids and _is_small(tags)):  # git is not run
            packs = [] if is_stored else [_pack_of(oids)]
            await self._storage.store.stage_inline(packs, own=True)
            updates = tuple(RefUpdate(RefName(each.ref), each.old, each.new) for each in commands)
            request = Request(
                *new_header(self._env, actor),
                updates,
                packs=tuple(pack for pack, _ in packs),
                key=key,
                marked=register.marked,
                dropped=register.dropped,
            )
            return await self._writes.submit(
                WriteRequest(
                    ChangeKind.UPDATE,
                    ACCESS_REPOSITORY,
                    request,
                    admit,
                    atomic=True,
                    inline_bytes=sum(size_of(pack) for pack, _ in packs),
                    searched_to=searched_to,
                )
            )
        if not old:
            # REJECTED only means that the register already exists.
            await self._writes.create_internal(ACCESS_REPOSITORY, actor, admit)
        pack, _ = packed(contents)
        return await self._pushes.run(
            PushRequest(
                ACCESS_REPOSITORY,
                commands,
                as_stream(pack),
                atomic=True,
                key=key,
                searched_to=searched_to,
            ),
            RecordPusher(actor, admit),
        )

    def _has_all(self, register: Register, oids: Collection[Oid]) -> bool:
        """Whether the register's tags are known to point to all of these blobs.
        They then stay stored for as long as its mark is the latest (K3)."""
        shared = self._access.shared
        return bool(oids) and all(
            oid in shared and register.refs.get(shared[oid][0]) == Ref(oid) for oid in oids
        )

    async def refresh(self) -> None:
        """Reads the records from a majority, for a write that follows at once."""
        await self._access.refresh_for_write()

    async def change(
        self,
        actor: str,
        edit: Callable[[AccessState], Tags],
        admit: Admit = always,
        unused: UnusedKey | None = None,
        *,
        refreshed: bool = False,
    ) -> Outcome | None:
        """Apply ``edit`` to the newest records, write the result, and read it back. Return ``None``
        if nothing changes. ``refreshed`` means that the caller has just refreshed the records.

        Raises:
            NotWritten, ReadUnavailable, Busy, and whatever ``edit`` and ``admit`` raise.
        """
        for attempt in range(TRIES):
            if attempt or not refreshed:
                await self.refresh()
            old = self._access.refs
            tags = edit(self._access.stored)
            if all(content is None and tag not in old for tag, content in tags.items()):
                return None
            outcome = await self.write(actor, admit, tags, old, unused)
            if outcome.position is not None:
                try:
                    await self._access.load(outcome.position.version)
                except NodeError as error:
                    raise NotWritten(
                        outcome.with_reason(error.sentence, OutcomeKind.UNKNOWN)
                    ) from error
                return outcome
            if outcome.kind is not OutcomeKind.REJECTED or outcome.code is Reason.SEARCH_OUTDATED:
                raise NotWritten(outcome)
        raise Busy(
            "cannot save the change: other requests keep changing the same records; try again"
        )

    async def update(self, actor: str, edit: Edit) -> None:
        """Writes the cluster records that ``edit`` returns, and retries if any of them has changed
        since ``edit`` read it. Raises ``NodeError`` if the write has failed, or its outcome is
        unknown."""
        await self.change(
            actor,
            lambda access: {cluster_tag(key): blob for key, blob in edit(access.lists).items()},
        )


def _is_small(tags: Tags) -> bool:
    return (
        len(tags) <= SMALL_TAGS_MAX
        and sum(len(content or b"") for content in tags.values()) <= SMALL_BYTES_MAX
        and all(len(tag.encode()) <= SMALL_NAME_BYTES_MAX for tag in tags)
    )


def _pack_of(oids: Mapping[bytes, Oid]) -> tuple[PackRef, InlinePack]:
    blobs = {bytes.fromhex(oid): (b"blob", content) for content, oid in oids.items()}
    return pack_of(blobs, ObjectFormat.SHA1)
