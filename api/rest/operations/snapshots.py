"""``/snapshots``: exports everything that a cluster stores, with proofs, for ``gitquorum backup``
and ``gitquorum restore``.

The responses are internal protocol values, so the OpenAPI document omits these routes. Only cluster
admins may call them. URLs identify repositories by id. ``/-/copies`` maps ids to names, and lists
this node's own copies for ``gitquorum dataloss``. ``repo recover`` sends
``X-Gitquorum-Consistency: local``, which makes a repository's routes read this node's own copy.
"""

import asyncio
import re
from collections.abc import AsyncIterator, Iterable
from functools import partial
from itertools import islice
from typing import Annotated

import msgspec
from fastapi import Depends, Request, Response

from api.authorization import CLUSTER_ADMIN, Served, note
from api.freshness import CONSISTENCY_HEADER
from api.problems import problem
from api.rest.answers import struct_answer
from api.rest.bodies import read_json
from api.rest.parameters import HistoryLimit, Name, Since
from api.rest.router import ServiceRoutes, route
from api.streams import ByteStream
from node.common.ports.large_files import truncated_on_error
from node.common.ports.stored import Stored
from node.config import Config
from node.protocol.model.ids import Digest, NodeId
from node.protocol.model.names import check_repo_id
from node.protocol.model.object_format import OID_PATTERN
from node.protocol.model.refs import RefTable
from node.protocol.recovery.snapshot import REFS_PER_PAGE, Snapshot
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.former_history import Block, with_history
from node.service.facade import Service
from node.service.read.reads import Consistency
from node.service.repositories.snapshot_reports import BatchWanted, BlobsWanted, FeedsWanted
from node.service.repositories.snapshots import without_tags
from node.service.routing import require_local, require_node

NO_STORE = {"Cache-Control": "no-store"}
LINES = "application/x-ndjson"
BATCH = "POST /-/snapshots"
BODY_BYTES_MAX = 64 * 1024


async def _route(request: Request, name: Name) -> bool:
    """Returns whether the client asked for a local read.
    Other requests are forwarded to a voter if necessary."""
    local = request.headers.get(CONSISTENCY_HEADER) == Consistency.LOCAL.value
    if not local:
        await require_local(name.key)
    return local


Local = Annotated[bool, Depends(_route)]


class SnapshotRoutes(ServiceRoutes):
    @route("GET", "/snapshots", CLUSTER_ADMIN)
    async def signers(self) -> Response:
        """Returns the members with their public keys, and the highest cluster level that this
        node's data may require."""
        levels = self._service.status.state().levels
        return struct_answer(
            {
                **msgspec.to_builtins(self._service.snapshots.signers),
                "level": levels.sending,
                "active_level": levels.active,
            }
        )

    @route("GET", "/-/copies", CLUSTER_ADMIN)
    async def copies(self, after: str = "", name: str = "", fresh: bool = False) -> Response:
        """Returns a page of the list of repositories, with the state of this node's copy of
        each."""
        return struct_answer(await self._service.snapshots.copies(after, name=name, fresh=fresh))

    @route("GET", "/-/copies/{owner}/{repo}", CLUSTER_ADMIN)
    async def stored_refs(self, name: Name) -> Response:
        """The refs of this node's own copy."""
        refs = (await self._service.snapshots.stored(name.key)).refs
        return _stream(_object_ids(refs), "application/json")

    @route("GET", "/snapshots/{member}", CLUSTER_ADMIN, Served.BY_ANY_NODE)
    async def known(self, member: str, since: Since = 0) -> Response:
        """Returns a page of repository ids. It is the same for every ``member``."""
        if member not in self._service.snapshots.signers.keys:
            raise problem("no-such-path")
        return struct_answer(await self._service.snapshots.known(since))

    @route("GET", "/snapshots/{owner}/{repo}", CLUSTER_ADMIN, Served.BY_ANY_NODE)
    async def snapshot(
        self, name: Name, local: Local, unless: str = "", tags: bool = True
    ) -> Response:
        """Streams the current state, one page per line. Answers 204 if its digest is ``unless``.
        Ignores case in ``name``. ``tags=false`` is for ``gitquorum/access``."""
        snapshots = self._service.snapshots
        register = await snapshots.present(name.key, local=local)
        if register.position.digest == unless:
            return Response(status_code=204, headers=NO_STORE)
        snapshot = await snapshots.proof(register)
        tail = await self._service.history_blocks.tail(snapshot.register)
        return _stream(_pages(snapshot if tags else without_tags(snapshot), tail), LINES)

    @route("POST", "/-/snapshots", CLUSTER_ADMIN)
    async def batch(self, request: Request, node: str = "") -> Response:
        """Reads several small repositories, on ``node`` or else on this one."""
        serve_on(node, self._service, self._config)
        wanted = await read_json(request, BatchWanted, self._config, BODY_BYTES_MAX)
        try:
            for repository in wanted.saved:
                check_repo_id(repository)
        except ValueError as error:
            raise problem("invalid-request", f"The batch is not valid: {error}.") from error
        found = await self._service.snapshots.batch(wanted)
        who = request.state.who
        for repository in found:
            note(self._service.access, who, BATCH, repository, request.scope, reads=True)
        return struct_answer(found)

    @route("POST", "/-/snapshots/blobs", CLUSTER_ADMIN)
    async def blobs(self, request: Request) -> Response:
        """Returns blobs of ``gitquorum/access`` by their IDs."""
        wanted = await read_json(request, BlobsWanted, self._config, BODY_BYTES_MAX)
        if not all(re.fullmatch(OID_PATTERN, oid) for oid in wanted.oids):
            raise problem("invalid-request", "The body must name full object IDs.")
        return struct_answer(dict(await self._service.snapshots.blobs(wanted.oids)))

    @route("POST", "/-/feeds", CLUSTER_ADMIN)
    async def feeds(self, request: Request) -> Response:
        """Returns the next page of each node's feed of changes."""
        wanted = await read_json(request, FeedsWanted, self._config, BODY_BYTES_MAX)
        numbers = (number for cursor in wanted.cursors.values() for number in cursor[1:])
        if not all(isinstance(number, int) and 0 <= number < 2**63 for number in numbers):
            raise problem("invalid-request", "A cursor is not valid.")
        return struct_answer(await self._service.feeds.pages(wanted))

    @route("GET", "/snapshots/{owner}/{repo}/changes", CLUSTER_ADMIN, Served.BY_ANY_NODE)
    async def changes(
        self, name: Name, local: Local, since: Since = 0, limit: HistoryLimit = 16
    ) -> Response:
        """Streams complete changes from the history, one per line."""
        history = partial(
            self._service.inspector.history, name, since, limit, earlier=True, local=local
        )
        entries = await history()
        if not (entries or local):
            # Another voter may have served the snapshot, and a backup takes a gap for a loss.
            await self._service.snapshots.catch_up(name.key)
            entries = await history()
        return _stream(_lines(entry.change for entry in entries), LINES)

    @route("GET", "/snapshots/{owner}/{repo}/history", CLUSTER_ADMIN, Served.BY_ANY_NODE)
    async def block(self, name: Name, local: Local, since: Since = 0, until: Since = 0) -> Response:
        """Returns the first block of the changes after version ``since``, up to ``until``.
        Answers 204 if no reachable node has it."""
        versions = range(since + 1, until + 1)
        block = await self._service.history_blocks.first_of(name, versions, local=local)
        return struct_answer(block) if block else Response(status_code=204, headers=NO_STORE)

    @route("GET", "/snapshots/{owner}/{repo}/packs/{pack}", CLUSTER_ADMIN, Served.BY_ANY_NODE)
    async def pack(self, name: Name, local: Local, pack: str) -> Response:
        """Streams a pack, followed by its index."""
        chunks = await self._service.snapshots.pack(name.key, pack)
        if chunks is None:
            raise problem(
                "no-such-path",
                "The pack no longer exists in the repository: take a newer snapshot.",
            )
        return _stream(chunks, "application/octet-stream")

    @route("GET", "/snapshots/{owner}/{repo}/files/{sha256}", CLUSTER_ADMIN, Served.BY_ANY_NODE)
    async def file(self, name: Name, local: Local, sha256: str) -> Response:
        """Streams a large file.
        On failure the body is truncated, and the client notices that the size is wrong."""
        register = await self._service.snapshots.present(name.key, local=local)
        listed = register.files.get(Digest(sha256))
        if listed is None:
            raise problem(
                "no-such-path",
                "The file no longer exists in the repository: take a newer snapshot.",
            )
        chunks = self._service.files.download(listed.file, 0)
        return _stream(truncated_on_error(chunks), "application/octet-stream")


async def _pages(snapshot: Snapshot, tail: Block | None) -> AsyncIterator[bytes]:
    number = 0
    more = True
    while more:
        page = await asyncio.to_thread(snapshot.page, number)
        yield with_history(msgspec.json.encode(page), None if number else tail) + b"\n"
        number = number + 1
        more = page.more


async def _object_ids(refs: RefTable) -> AsyncIterator[bytes]:
    """Streams the refs as one JSON object.
    Each line contains a page of refs, so neither side has to buffer a long list."""
    rest = iter(refs.items())
    separator = b""
    yield b"{"
    while page := await asyncio.to_thread(
        lambda: {ref: value.oid for ref, value in islice(rest, REFS_PER_PAGE)}
    ):
        yield separator + msgspec.json.encode(page)[1:-1] + b"\n"
        separator = b","
    yield b"}"


async def _lines(values: Iterable[object]) -> AsyncIterator[bytes]:
    for value in values:
        yield await asyncio.to_thread(msgspec.json.encode, value) + b"\n"


def _stream(chunks: AsyncIterator[bytes | Stored], content_type: str) -> Response:
    response = ByteStream(chunks, 200, content_type)
    response.headers.update(NO_STORE)
    return response


def serve_on(node: str, service: Service, config: Config) -> None:
    """Forwards the request if it names another node."""
    if node and node != config.me:
        if node not in service.snapshots.signers.keys:
            raise problem("no-such-path")
        require_node(ACCESS_REPOSITORY.key, NodeId(node))
