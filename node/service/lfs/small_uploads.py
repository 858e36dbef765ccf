"""Combines a client's concurrent uploads of small files into one write.

git-lfs sends eight files at a time, and a small file costs little compared with the messages, syncs
and records of its write. So a *group* of files shares one message to each peer, one call into a
thread on each node, and one transaction. Each upload is answered with its group's outcome.

A lone upload never waits. Otherwise a group stays open while the client's previous group is being
written. It then waits briefly for as many new files as that group had, because the client sends one
for each answer. Without that wait, its transfers would stay split into two groups that take turns.
"""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from hashlib import sha256

from cachetools import FIFOCache

from node.cluster.replica.parts import Environment, Storage
from node.cluster.replica.transfer.file_quorum import NoQuorum
from node.cluster.replica.transfer.relay import Relays
from node.common.ports.errors import FileRefused
from node.protocol.consensus.outcome import Outcome
from node.protocol.model.change import ChangeKind, Request
from node.protocol.model.ids import RepoId
from node.protocol.model.lfs import LargeFile, LfsUpdate
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.access.rules import Credential, Right
from node.service.access.authorizer import Access
from node.service.write.request import WriteRequest, aborted, new_header
from node.service.write.writes import Writes

SMALL_BYTES_MAX = 128 * 1024
"""The size limit of a small file, which is held in memory until its upload is answered."""
GROUP_BYTES_MAX = 1024**2
"""A group is no further ahead of the quorum than any upload may be (L2)."""
GROUP_FILES_MAX = 64
BEHIND_S_MAX = 1.0
"""How long a group waits for the previous one."""
LINGER_S_MAX = 0.1
"""A group waits for further files as long as the previous write took, up to this limit."""
CLIENTS_MAX = 256
"""The number of clients whose last write is remembered."""


class SmallUploads:
    """Forms and writes the groups of one node.
    The caller checks the limits on each file, and limits how many uploads take part."""

    def __init__(
        self, env: Environment, storage: Storage, relays: Relays, writes: Writes, access: Access
    ) -> None:
        self._env = env
        self._storage = storage
        self._relays = relays
        self._writes = writes
        self._access = access
        self._open: dict[_Key, _Group] = {}
        self._last = FIFOCache[_Key, _Write](CLIENTS_MAX)

    async def upload(
        self,
        register: Register,
        file: LargeFile,
        pieces: AsyncIterator[bytes],
        by: Credential,
        right: Right,
        actor: str,
    ) -> Outcome:
        """Returns the outcome of the file's group, or raises the group's error. The first upload of
        a group writes it. If that upload is cancelled, the others start over."""
        content = await _received(file, pieces)
        key = _Key(register.repository, register.deleted_at_version, by, right, actor)
        while (group := self._open.get(key)) and not group.is_full:
            group.files[file] = content
            group.grown.set()
            await asyncio.wait([group.outcome])
            if not group.outcome.cancelled():
                return group.outcome.result()

        group = _Group({file: content})
        try:
            group.outcome.set_result(await self._gather_and_write(register, key, group))
        except Exception as error:
            group.outcome.set_exception(error)
        finally:
            group.outcome.cancel()
        return group.outcome.result()

    async def _gather_and_write(self, register: Register, key: _Key, group: _Group) -> Outcome:
        self._open[key] = group
        try:
            if previous := self._last.get(key):
                await _gather(group, previous)
        finally:
            if self._open.get(key) is group:
                del self._open[key]

        now = asyncio.get_running_loop().time
        began_at = now()
        write = _Write(len(group.files))
        self._last[key] = write
        try:
            return await self._write(register, key, group.files)
        finally:
            write.awaited_until = now() + min(now() - began_at, LINGER_S_MAX)
            write.ended.set()

    async def _write(
        self, register: Register, key: _Key, files: Mapping[LargeFile, bytes]
    ) -> Outcome:
        env = self._env
        name = RepositoryName.parse(register.name)
        admit = partial(self._access.require, key.by, key.right, name.key)
        txn = env.entropy.txn_id()
        with self._storage.store.files.kept(files):
            try:
                await self._relays.small_on_quorum(register, files, txn)
            except NoQuorum as error:
                return aborted(env, txn, error.sentence)
            update = LfsUpdate(adds=tuple(files))
            request = Request(*new_header(env, key.actor, txn), lfs=update)
            return await self._writes.submit(
                WriteRequest(ChangeKind.UPLOAD, name, request, admit, after=key.deleted_at_version)
            )


@dataclass(frozen=True, slots=True)
class _Key:
    """What all uploads of a group have in common."""

    repository: RepoId
    deleted_at_version: int
    by: Credential
    right: Right
    actor: str


@dataclass(slots=True)
class _Group:
    files: dict[LargeFile, bytes]
    grown: asyncio.Event = field(default_factory=asyncio.Event)
    outcome: asyncio.Future[Outcome] = field(default_factory=asyncio.Future)

    @property
    def is_full(self) -> bool:
        """Whether another file might not fit."""
        size_bytes = sum(file.size_bytes for file in self.files)
        return len(self.files) >= GROUP_FILES_MAX or size_bytes + SMALL_BYTES_MAX > GROUP_BYTES_MAX


@dataclass(slots=True)
class _Write:
    """What the next group needs to know about a group that has been closed."""

    file_count: int
    ended: asyncio.Event = field(default_factory=asyncio.Event)
    awaited_until: float = 0.0
    """Until when the files that follow its answers are awaited."""


async def _gather(group: _Group, previous: _Write) -> None:
    """Returns when the group should be closed."""
    expected = previous.file_count
    with suppress(TimeoutError):
        if not previous.ended.is_set():
            async with asyncio.timeout(BEHIND_S_MAX):
                await previous.ended.wait()
            expected += len(group.files)
        async with asyncio.timeout_at(previous.awaited_until):
            while len(group.files) < expected and not group.is_full:
                group.grown.clear()
                await group.grown.wait()


def is_small(file: LargeFile) -> bool:
    return file.size_bytes <= SMALL_BYTES_MAX


async def _received(file: LargeFile, pieces: AsyncIterator[bytes]) -> bytes:
    """Returns a small file's content. Raises ``FileRefused`` here, so that one wrong file does not
    fail its group."""
    content = bytearray()
    async for piece in pieces:
        content += piece
        if len(content) > file.size_bytes:
            raise FileRefused(f"received more than {file.size_bytes} bytes")
    if len(content) != file.size_bytes or sha256(content).hexdigest() != file.sha256:
        raise FileRefused("the content does not match its SHA-256")
    return bytes(content)
