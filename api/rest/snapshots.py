"""``/snapshots``: all that a cluster stores, with its proofs; for ``gitquorum backup`` and ``gitquorum restore``.

Not part of the public API, so not in its document: the answers are the protocol's own values. Only a cluster admin may ask.
"""

import asyncio
from collections.abc import AsyncIterator, Iterable

import msgspec
from fastapi import APIRouter, Depends, Response

from api.problems import problem
from api.rest.parameters import HistoryLimit, Name, Since, only
from api.streams import ByteStream
from node.config import Config
from node.ports.large_files import as_far_as_it_goes
from node.ports.service import Service
from node.ports.snapshots import Signers
from node.protocol.ids import Digest, NodeId
from node.protocol.snapshot import Snapshot

NO_STORE = {"Cache-Control": "no-store"}
LINES = "application/x-ndjson"


class SnapshotRoutes:
    """The routes; ``router`` is what the application includes."""

    def __init__(self, service: Service, config: Config) -> None:
        self._service = service
        self._config = config
        self.router = APIRouter(include_in_schema=False)
        one = "/snapshots/{owner}/{repo}"
        for path, endpoint, parameters in (
            ("/snapshots", self.signers, ()),
            ("/snapshots/{member}", self.known, ("since",)),
            (one, self.snapshot, ("unless",)),
            (f"{one}/changes", self.changes, ("since", "limit")),
            (f"{one}/packs/{{pack}}", self.pack, ()),
            (f"{one}/files/{{sha256}}", self.file, ()),
        ):
            self.router.add_api_route(path, endpoint, methods=["GET"], dependencies=[Depends(only(*parameters))])

    async def signers(self) -> Response:
        """The members with their public keys, and the highest cluster level of what this node may serve."""
        keys = {NodeId(member.id): (*member.public_keys, *member.retired_keys) for member in self._config.members}
        return _json(
            {**msgspec.to_builtins(Signers(self._config.cluster, keys)), "level": self._service.state().levels.sending}
        )

    async def known(self, member: str, since: Since = 0) -> Response:
        """A page of the repositories that one member knows. This node may have missed a creation; a majority has not."""
        if member not in self._config.voters.nodes:
            raise problem("no-such-path")
        return _json(await self._service.snapshots.known(NodeId(member), since))

    async def snapshot(self, name: Name, unless: str = "") -> Response:
        """The present value, one page a line; 204 if ``unless`` is the digest of its position. Capitals do not count."""
        snapshots = self._service.snapshots
        register = await snapshots.present(name.key)
        if register.position.digest == unless:
            return Response(status_code=204, headers=NO_STORE)
        return _stream(_pages(await snapshots.proof(register)), LINES)

    async def changes(self, name: Name, since: Since = 0, limit: HistoryLimit = 16) -> Response:
        """Whole changes in this node's history, one a line."""
        entries = await self._service.history(name, since, limit, earlier=True)
        return _stream(_lines(entry.change for entry in entries), LINES)

    async def pack(self, name: Name, pack: str) -> Response:
        """A pack, and then its index."""
        chunks = await self._service.snapshots.pack(name.key, pack)
        if chunks is None:
            raise problem("no-such-path", "The repository has no such pack any more: take a newer snapshot.")
        return _stream(chunks, "application/octet-stream")

    async def file(self, name: Name, sha256: str) -> Response:
        """A large file. It ends early if it cannot be had: the reader knows the size."""
        listed = (await self._service.snapshots.present(name.key)).files.get(Digest(sha256))
        if listed is None:
            raise problem("no-such-path", "The repository has no such file any more: take a newer snapshot.")
        return _stream(as_far_as_it_goes(self._service.files.download(listed.file, 0)), "application/octet-stream")


async def _pages(snapshot: Snapshot) -> AsyncIterator[bytes]:
    number, more = 0, True
    while more:
        page = await asyncio.to_thread(snapshot.page, number)
        yield msgspec.json.encode(page) + b"\n"
        number, more = number + 1, page.more


async def _lines(values: Iterable[object]) -> AsyncIterator[bytes]:
    for value in values:
        yield await asyncio.to_thread(msgspec.json.encode, value) + b"\n"


def _json(value: object) -> Response:
    return Response(msgspec.json.encode(value), headers=NO_STORE, media_type="application/json")


def _stream(chunks: AsyncIterator[bytes], content_type: str) -> Response:
    response = ByteStream(chunks, 200, content_type)
    response.headers.update(NO_STORE)
    return response
