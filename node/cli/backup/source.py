"""Reads ``/snapshots`` from one node over one connection, with a few retries if the node is busy or
unresponsive.

A backup first fetches its small repositories in batches. The methods for single repositories then
answer from the batch where they can, and ask the node for the rest.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, nullcontext, suppress
from functools import cached_property, partial
from http import HTTPStatus
from io import BytesIO
from itertools import batched
from tempfile import SpooledTemporaryFile
from urllib.parse import urlencode

import msgspec

from node.cli.backup.folder.backup_set import FORMAT_MAX, UNPAGED_FORMAT, BackupSet, Creation
from node.cli.backup.folder.proof import is_entry, value_in
from node.cli.backup.read_ahead import Read, reading_ahead
from node.cli.client.copies import all_copies, copies
from node.cli.client.disk_map import DiskMap, temporary_writes
from node.cli.client.errors import CommandError, Exit
from node.cli.client.repeats import Repeats
from node.cli.client.rest import (
    BLOCK_BYTES,
    LOCAL,
    Connection,
    NodeSilent,
    Response,
    at_once,
    authorization,
    get,
    refuse,
)
from node.cli.client.restoration import former_indexes
from node.common.answers.nodes import Health
from node.protocol.features import Feature
from node.protocol.levels import LOWEST
from node.protocol.messages import SUMMARY_PAGE, SummaryPage
from node.protocol.model.change import Change, ChangeKind, PackRef
from node.protocol.model.ids import ORIGIN, Digest, NodeId, Oid, Position, RepoId
from node.protocol.model.lfs import LargeFile
from node.protocol.model.names import RESTORE_KEY_PREFIX
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.register import Register
from node.protocol.recovery.catch_up import HistoryRefused
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.former_history import Block
from node.records.catalog.repositories import stays_on_disk
from node.service.repositories.snapshot_reports import (
    BATCH_MAX,
    BatchWanted,
    BlobsWanted,
    FeedPages,
    FeedsWanted,
    Signers,
    Small,
)

SILENCE_S = 30.0
IN_MEMORY_BYTES_MAX = 4 * 1024**2
"""A larger snapshot is received into a temporary file."""
CREATION_DIGITS = 16


class _Level(msgspec.Struct):
    active_level: int = LOWEST


class Source:
    """Talks to one node in a backup or restore.
    A refusal raises ``CommandError``; a missing answer raises ``NodeSilent``."""

    def __init__(self, url: str, *, local: bool = False, with_list: bool = False) -> None:
        """With ``local``, reads use the node's own copies, which may be stale. With ``with_list``,
        the ``gitquorum/access`` register includes the repository list, which is otherwise omitted
        (see ``proof.py``)."""
        self._omits = None if with_list else is_entry
        self._received = SpooledTemporaryFile(IN_MEMORY_BYTES_MAX)  # noqa: SIM115
        self.url = url
        self._headers = LOCAL if local else {}
        self._connection = Connection(url, SILENCE_S)
        self._batch: dict[RepoId, Small] = {}
        self._served: set[RepoId] = set()
        self._continued: DiskMap[RepoId, Position] = DiskMap(Position)
        """Positions that a batch has found in the histories of their repositories."""
        self.format = UNPAGED_FORMAT
        """The format of this cluster's backups."""
        try:
            self.signers = self._signers()
        except CommandError:
            self.close()
            raise

    def _signers(self) -> Signers:
        body = self._get("", "backups cannot be made or restored", Response.read)
        if Feature.INCREMENTAL_BACKUPS.allowed_at(
            msgspec.json.decode(body, type=_Level).active_level
        ):
            self.format = FORMAT_MAX
        return msgspec.json.decode(body, type=Signers)

    def close(self) -> None:
        self._connection.close()
        with suppress(OSError):  # closing retries any failed write, which fails again
            self._received.close()

    @cached_property
    def cluster_id(self) -> str:
        """Identifies the founding of the cluster. A rollback keeps it."""
        return get(self.url, "/health").body_as(Health).get("cluster_id", "")

    def repositories(self) -> Iterator[RepoId]:
        """Yields the id of every repository, even a deleted one. An id may repeat."""
        member = next(iter(self.signers.keys))  # the list is the same for every member
        since = 0
        more = True
        while more:
            what = "repositories cannot be listed"
            body = self._get(f"/{member}?since={since}", what, Response.read)
            page = msgspec.json.decode(body, type=SummaryPage)
            yield from (each.repository for each in page.summaries)
            since = page.sequence
            more = len(page.summaries) == SUMMARY_PAGE

    @property
    def has_feeds(self) -> bool:
        """Whether the nodes serve feeds and batches. Those need a majority."""
        return self.format > UNPAGED_FORMAT and not self._headers

    @property
    def restores_locks(self) -> bool:
        """Below level 10, the request may reach a node of a release that lacks its route."""
        return self.format > UNPAGED_FORMAT

    @property
    def restores_batches(self) -> bool:
        return self.format > UNPAGED_FORMAT

    def feeds(self, wanted: FeedsWanted) -> FeedPages:
        return self._post("/-/feeds", wanted, FeedPages, "the changes cannot be listed")

    @contextmanager
    def batches(self, wanted: Sequence[tuple[NodeId, BatchWanted]]) -> Iterator[None]:
        """Asks each node for some repositories, side by side."""
        for (_, batch), found in zip(wanted, at_once(self._fetch, wanted), strict=True):
            self._batch |= found
            self._continued.update(
                (key, position)
                for key, position in batch.saved.items()
                if key in found and found[key].continues and found[key].snapshot
            )
        try:
            yield
        finally:
            self._batch.clear()
            self._served.clear()

    def in_batches[Item](
        self, items: Iterable[Item], id_of: Callable[[Item], RepoId | None]
    ) -> Iterator[Item]:
        """Yields each item while a batch from this node has its repository, if that is small."""
        for window in batched(items, BATCH_MAX, strict=False):
            wanted = BatchWanted(dict.fromkeys(filter(None, map(id_of, window)), ORIGIN))
            is_worthwhile = self.has_feeds and len(wanted.saved) > 1
            with self.batches([(NodeId(""), wanted)]) if is_worthwhile else nullcontext():
                yield from window

    def _fetch(self, wanted: tuple[NodeId, BatchWanted]) -> dict[RepoId, Small]:
        """After a failure, each repository is asked for alone, with retries."""
        node, batch = wanted
        path = f"/-/snapshots?{urlencode({'node': node})}"
        body = msgspec.json.encode(batch)
        with suppress(CommandError, NodeSilent), closing(Connection(self.url, SILENCE_S)) as own:
            answer = self._once(own, path, node, Response.read, body)
            return msgspec.json.decode(answer, type=dict[RepoId, Small])
        return {}

    def fetched(self, repository: RepoId) -> Small | None:
        """Returns what the current batch has of the repository."""
        return self._batch.get(repository)

    def access_without_tags(self, unless: Position) -> list[bytes]:
        """Returns the unverified snapshot of ``gitquorum/access``, without the tags of names and
        rights. It is empty if the position is ``unless``."""
        key = ACCESS_REPOSITORY.key
        body = self._get(f"/{key}?tags=false&unless={unless.digest}", key, Response.read)
        return BytesIO(body).readlines()

    def blobs(self, oids: Iterable[Oid]) -> dict[Oid, bytes]:
        """Returns verified blobs of ``gitquorum/access``."""
        key = ACCESS_REPOSITORY.key
        found: dict[Oid, bytes] = {}
        for batch in batched(oids, BATCH_MAX, strict=False):
            found |= self._post(
                "/-/snapshots/blobs", BlobsWanted(set(batch)), dict[Oid, bytes], key
            )
            for oid in batch:
                if ObjectFormat.of(oid).oid_of(b"blob", found.get(oid, b"")) != oid:
                    raise CommandError(
                        f"{key}: {oid} is damaged on this node; repair it with: "
                        f"gitquorum verify --id {key}"
                    )
        return found

    def names(self) -> Mapping[RepoId, RepoId]:
        """Maps repository IDs to lower-case names, for every repository that may exist."""
        listed = all_copies(self.url, fresh=True)
        return DiskMap(
            RepoId,
            ((each.id, RepoId(each.name.lower())) for each in listed if each.state == "live"),
        )

    def named(self, name: RepoId) -> Register | None:
        """Returns the repository that currently has this name."""
        listed = copies(self.url, name=name, fresh=True)
        ids = [each.id for each in listed if each.state == "live" and each.name.lower() == name]
        found = self.snapshot(ids[0]) if ids else None
        return found[0] if found else None

    def snapshot(
        self, repository: RepoId, unless: Register | None = None, *, with_tags: bool = True
    ) -> tuple[Register, Iterable[bytes]] | None:
        """Returns the verified register and the snapshot's lines, or ``None`` if the repository
        does not exist. The lines are valid only until the next call. They are empty if the register
        equals the ``unless`` argument. Without ``with_tags``, the register of ``gitquorum/access``
        lacks the tags of names and rights, but the lines have them."""
        small = self._batch.get(repository)
        if small and repository not in self._served:
            self._served.add(repository)  # a caller that asks again wants a newer one
            if small.position is None:
                return None
            if unless and unless.position == small.position:
                return unless, ()
            lines = [small.snapshot.encode() + b"\n"]
            with suppress(HistoryRefused):
                return value_in(lines, repository, self.signers), lines

        query = f"?unless={unless.position.digest}" if unless else ""
        size = self._find(f"/{repository}{query}", repository, self._receive)
        if size is None:
            return None
        if unless and not size:
            return unless, ()
        with suppress(HistoryRefused):
            return self._verified(repository, with_tags=with_tags), self._lines()
        self.signers = self._signers()  # a node may have joined meanwhile
        try:
            return self._verified(repository, with_tags=with_tags), self._lines()
        except HistoryRefused as error:
            raise CommandError(
                f"{repository}: {error}; check the node with: gitquorum verify --id {repository}"
            ) from error

    def is_at(self, repository: RepoId, position: Position) -> bool:
        """Whether the repository exists, and has not changed since this position."""
        if small := self._batch.get(repository):
            return small.position == position

        def is_empty(answer: Response) -> bool:
            return not answer.read(1)

        return bool(self._find(f"/{repository}?unless={position.digest}", repository, is_empty))

    def _receive(self, answer: Response) -> int:
        """Replaces the received snapshot with the body of ``answer``, and returns its size."""
        with temporary_writes():
            self._received.seek(0)
            while piece := answer.read(BLOCK_BYTES):
                self._received.write(piece)
            self._received.truncate()
        return self._received.tell()

    def _lines(self) -> Iterator[bytes]:
        self._received.seek(0)
        yield from iter(self._received.readline, b"")

    def _verified(self, repository: RepoId, *, with_tags: bool) -> Register:
        omits = self._omits if with_tags else stays_on_disk
        return value_in(self._lines(), repository, self.signers, omits=omits)

    def changes(self, repository: RepoId, since: int, until: int) -> Iterator[Change]:
        """Yields the changes after version ``since``, up to version ``until``.
        The node must have reported that version."""
        while since < until:
            lines = self._get(
                f"/{repository}/changes?since={since}&limit={min(16, until - since)}",
                repository,
                Response.read,
            )
            if not lines:
                raise CommandError(
                    f"{repository}: this node lacks version {since + 1}; try another node",
                    Exit.UNAVAILABLE,
                )
            for line in lines.splitlines():
                yield msgspec.json.decode(line, type=Change)
                since += 1

    def history(self, repository: RepoId) -> Iterator[Change]:
        """Yields all changes with this ID, even those of deleted repositories."""
        since = 0
        path = f"/{repository}/changes?limit=16"
        while lines := self._find(f"{path}&since={since}", repository, Response.read):
            for line in lines.splitlines():
                yield msgspec.json.decode(line, type=Change)
                since += 1

    def block(self, repository: RepoId, since: int, until: int) -> Block | None:
        """Returns the first of the changes after version ``since``, up to version ``until``, or
        ``None`` if no reachable node has the next version."""
        path = f"/{repository}/history?since={since}&until={until}"
        body = self._find(path, repository, Response.read)
        return msgspec.json.decode(body, type=Block) if body else None

    def former_indexes(self) -> list[Digest]:
        return former_indexes(self.url, local=bool(self._headers))

    def has_committed(self, repository: RepoId, position: Position) -> bool:
        """Whether the repository's history has this position, even if the repository was deleted
        later. The node must have served a snapshot of the repository first, because only that makes
        it catch up."""
        if self._continued.get(repository) == position:
            return True
        line = self._find(
            f"/{repository}/changes?since={position.version - 1}&limit=1", repository, Response.read
        )
        return msgspec.json.decode(line, type=Change).position == position if line else False

    def creation(self, register: Register) -> Creation:
        """Reads the change that created the repository. Handovers and labels may precede it."""
        name = register.repository
        small = self._batch.get(name)
        if small and small.creation and small.position == register.position:
            return creation_in(small.creation)
        versions = range(register.deleted_at_version, register.position.version)
        changes = (change for since in versions for change in self.changes(name, since, since + 1))
        change = next(change for change in changes if change.kind is ChangeKind.CREATE)
        return creation_in(change)

    def copy(self, repository: RepoId, pack: PackRef, folder: BackupSet) -> bool:
        """Copies a pack and its index.
        Returns False if the node has replaced the pack, or if the node's copy is damaged."""
        parts = (
            (pack.size_bytes, "pack", pack.sha256),
            (pack.index_size_bytes, "idx", pack.index_sha256),
        )
        store = partial(_store, parts, folder)
        small = self._batch.get(repository)
        for inline in small.packs if small else ():
            if inline.sha256 == pack.sha256 and store(BytesIO(inline.pack + inline.index)):
                return True
        return bool(self._find(f"/{repository}/packs/{pack.name}", repository, store))

    def copy_file(
        self, repository: RepoId, file: LargeFile, folder: BackupSet, kind: str = "lfs"
    ) -> bool:
        """Copies a large file. Returns whether it arrived intact."""
        store = partial(_store, [(file.size_bytes, kind, file.sha256)], folder)
        return bool(self._find(f"/{repository}/files/{file.sha256}", repository, store))

    def _find[Got](
        self, path: str, repository: RepoId, read: Callable[[Response], Got]
    ) -> Got | None:
        """Like ``_get``, but returns ``None`` if the node has no such item."""
        try:
            return self._get(path, repository, read)
        except CommandError as error:
            if error.code is Exit.NOT_FOUND:
                return None
            raise

    def _get[Got](self, path: str, what: str, read: Callable[[Response], Got]) -> Got:
        return self._repeating(f"/snapshots{path}", what, read)

    def _post[Got](self, path: str, question: object, shape: type[Got], what: str) -> Got:
        """For reads whose question is too long for a URL."""
        answer = self._repeating(path, what, Response.read, msgspec.json.encode(question))
        return msgspec.json.decode(answer, type=shape)

    def _repeating[Got](
        self, path: str, what: str, read: Callable[[Response], Got], body: bytes | None = None
    ) -> Got:
        repeats = Repeats()
        while True:
            try:
                return self._once(self._connection, path, what, read, body)
            except (CommandError, NodeSilent) as error:
                is_final = isinstance(error, CommandError) and error.code is not Exit.UNAVAILABLE
                if is_final or not repeats.again(str(error)):
                    raise

    def _once[Got](
        self,
        connection: Connection,
        path: str,
        what: str,
        read: Callable[[Response], Got],
        body: bytes | None,
    ) -> Got:
        headers = authorization(self.url) | self._headers
        if body:
            headers["Content-Type"] = "application/json"
        with connection.request("POST" if body else "GET", path, headers, body) as answer:
            if answer.status not in (HTTPStatus.OK, HTTPStatus.NO_CONTENT):
                raise refuse(answer.answer(), what)
            return read(answer)


def creation_in(change: Change) -> Creation:
    request = change.requests[0]
    key = request.key or ""
    restored_from = ""
    if key.startswith(RESTORE_KEY_PREFIX):
        restored_from = key.removeprefix(RESTORE_KEY_PREFIX).partition("-")[0]
    return Creation(change.position.digest[:CREATION_DIGITS], restored_from, request.parent)


def _store(
    parts: Sequence[tuple[int, str, str]], folder: BackupSet, answer: Response | BytesIO
) -> bool:
    """Returns whether the answer consists of files with these sizes, kinds and digests."""
    with reading_ahead(answer.read, sum(size for size, _, _ in parts)) as read:
        for size, kind, digest in parts:
            if folder.stored.put(_pieces(read, size), kind, digest, size) != digest:
                return False
        return not read(1)


def _pieces(read: Read, size: int) -> Iterator[bytes]:
    while size:
        piece = read(min(size, BLOCK_BYTES))
        if not piece:
            return
        yield piece
        size -= len(piece)
