"""Restores small repositories in batches, and without git. One request creates and fills them all.

The main thread reads the backup and takes every decision, while other threads send the batches. A
repository that fails here is left to ``rebuild.py``, which continues it alone, as after an
interruption, and reports why it fails.
"""

import secrets
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from concurrent import futures
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from msgspec.structs import replace

from node.cli.backup.folder.backup_set import BackupSet, file_of
from node.cli.backup.folder.objects import SMALL_PACK_BYTES, small_objects
from node.cli.backup.restore.protection import Protections
from node.cli.client.errors import CommandError
from node.cli.client.rest import NodeSilent, at_once, exemption_secret
from node.cli.client.restoration import restore_batch
from node.cli.client.threads import in_background
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.names import HIDDEN_PREFIX, TEMPORARY_PREFIXES
from node.protocol.model.register import Register
from node.service.repositories.snapshot_reports import (
    RESTORED_BYTES_MAX,
    RESTORED_MAX,
    RESTORED_REFS_MAX,
    ToCreate,
    ToRestore,
)
from node.service.write.built_packs import pack_of
from node.storage.git.receive.small_pack import Object, links_of

REPOSITORIES_MIN = 16
"""A restore of fewer repositories takes them one by one."""
BATCHES_AT_ONCE = 2
CONTENT_BYTES_MAX = 2 * 1024**2
REF_BYTES = 128
"""What a ref adds to a request, besides its name."""


@dataclass(frozen=True, slots=True)
class SmallRepository:
    key: RepoId
    """Its ID in the backup."""
    name: RepoId
    creation: ToCreate


type _Batch = dict[SmallRepository, ToRestore]


class SmallRepositories:
    """Collects repositories that the cluster lacks, and sends them together."""

    def __init__(self, url: str, folder: BackupSet, protections: Protections) -> None:
        self._url = url
        self._folder = folder
        self._protections = protections
        self._batch: _Batch = {}
        self._batch_bytes = 0
        self._sent: deque[futures.Future[list[SmallRepository]]] = deque()

    def add(self, repository: SmallRepository, wanted: Register) -> bool:
        """Returns False if the repository is not small, or needs further requests.
        Raises ``Damaged``."""
        if len(wanted.refs) > RESTORED_REFS_MAX or wanted.files or wanted.locks:
            return False
        refs = {str(ref): value.oid for ref, value in wanted.refs.items()}
        has_own_refs = any(ref.startswith((HIDDEN_PREFIX, *TEMPORARY_PREFIXES)) for ref in refs)
        needs_marker = self._protections.inherits(repository.name)
        # Without refs, nothing would show that the settings are due if their write failed.
        has_only_settings = not refs and self._protections.has_settings(repository.name)
        if has_own_refs or needs_marker or has_only_settings:
            return False
        pack = _reachable_pack(self._folder, wanted) if refs else b""
        if pack is None:
            return False

        size_bytes = len(pack) + sum(len(ref.encode()) + REF_BYTES for ref in refs)
        if len(self._batch) == RESTORED_MAX or self._batch_bytes + size_bytes > RESTORED_BYTES_MAX:
            self._sent.append(in_background(partial(self._restore, self._take_batch())))
        self._batch[repository] = ToRestore(wanted.name, repository.creation, refs, pack)
        self._batch_bytes += size_bytes
        return True

    def failed(self, *, wait: bool) -> Iterator[SmallRepository]:
        """Yields the repositories that have turned out not to be completely restored. With
        ``wait``, all others are restored afterwards."""
        if wait:
            yield from self._restore(self._take_batch())
        while self._sent and (wait or self._sent[0].done()):
            yield from self._sent.popleft().result()

    def abandon(self) -> None:
        """Waits for the batches that are under way, and sends no other."""
        futures.wait(self._sent)

    def _take_batch(self) -> _Batch:
        """Waits until another batch may be sent."""
        if len(self._sent) >= BATCHES_AT_ONCE:
            self._sent[-BATCHES_AT_ONCE].result()
        batch = self._batch
        self._batch = {}
        self._batch_bytes = 0
        return batch

    def _restore(self, batch: _Batch) -> list[SmallRepository]:
        """Returns the repositories that have failed. One with settings gets its refs only after its
        interim record (``protection.py``)."""
        later = {
            each: replace(sent, creation=None)
            for each, sent in batch.items()
            if self._protections.has_settings(each.name)
        }
        empty = {each: replace(batch[each], refs={}, pack=b"") for each in later}
        done = self._request(batch | empty)
        finished = {each for each in done if each not in later}
        created = {each: later[each] for each in done if each in later}
        with suppress(CommandError, NodeSilent):
            finished.update(self._fill(created))
        return [each for each in batch if each not in finished]

    def _fill(self, created: _Batch) -> list[SmallRepository]:
        secret = secrets.token_hex()
        self._protections.begin_new({each.name: each.creation.digest for each in created}, secret)
        filled = self._request(created, secret)
        self._protections.finish({each.name: each.creation.digest for each in filled})
        return filled

    def _request(
        self, batch: _Batch, secret: str = "", node: NodeId | None = None
    ) -> list[SmallRepository]:
        """Returns the repositories that have got all that was sent."""
        if not batch:
            return []
        try:
            with exemption_secret.set(secret):
                answer = restore_batch(self._url, list(batch.values()), node)
        except CommandError, NodeSilent:
            return []

        def part(names: Sequence[str]) -> _Batch:
            return {each: sent for each, sent in batch.items() if sent.name in names}

        def ask(voter: NodeId) -> list[SmallRepository]:
            return self._request(part(answer.elsewhere[voter]), secret, voter)

        others = [] if node else at_once(ask, list(answer.elsewhere))
        return [*part(answer.done), *(each for done in others for each in done)]


def _reachable_pack(folder: BackupSet, wanted: Register) -> bytes | None:
    """Returns a pack of the objects that the refs reach, or ``None`` if that needs git."""
    if wanted.pack_bytes > SMALL_PACK_BYTES:
        return None
    packs = wanted.needs(0).packs
    objects: dict[bytes, Object] = {}
    size_bytes = 0
    for pack in packs:
        found = small_objects(folder, pack)
        size_bytes += sum(len(each.content) for each in found.values()) if found else 0
        if found is None or size_bytes > CONTENT_BYTES_MAX:
            return None
        objects |= found

    reached = _reached(objects, wanted)
    if reached is None:
        return None
    if len(packs) == 1 and len(reached) == len(objects):
        return folder.stored.content(file_of(packs[0].sha256, "pack"))
    contents = {oid: (kind.name.lower().encode(), data) for oid, (kind, data) in reached.items()}
    _, built = pack_of(contents, wanted.object_format)
    return built.pack


def _reached(objects: Mapping[bytes, Object], wanted: Register) -> dict[bytes, Object] | None:
    """Returns ``None`` if an object is missing or malformed."""
    reached: dict[bytes, Object] = {}
    due = [bytes.fromhex(ref.oid) for ref in wanted.refs.values()]
    try:
        while due:
            oid = due.pop()
            if oid not in reached:
                reached[oid] = objects[oid]
                due += links_of(objects[oid], wanted.object_format)
    except KeyError, ValueError:
        return None
    return reached
