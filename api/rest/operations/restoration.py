"""``/-/restoration``, used by ``gitquorum restore`` and ``gitquorum take-over``.
It is not public, so the OpenAPI document omits it. URLs identify repositories by ID."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Annotated

import msgspec
from fastapi import Request, Response

from api.authorization import CLUSTER_ADMIN, Served, by
from api.freshness import CONSISTENCY_HEADER
from api.problems import problem
from api.rest.answers import answer, at, struct_answer
from api.rest.bodies import read_json
from api.rest.operations.snapshots import serve_on
from api.rest.parameters import Name
from api.rest.router import ServiceRoutes, route
from node.common.answers.recovery import RestorationState
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.ids import Digest
from node.protocol.model.lfs import Lock
from node.protocol.model.names import RepositoryName, check_writable_ref
from node.records.access.records import ACCESS_REPOSITORY, RecordRefused
from node.records.catalog.former_history import PART_BYTES_MAX, indexes_in
from node.records.catalog.restoration import ORIGINS_MAX, Restoration, Run
from node.service.read.reads import Consistency
from node.service.records.writer import NotWritten
from node.service.repositories.snapshot_reports import RESTORED_BYTES_MAX, BatchToRestore
from node.service.routing import require_local

BATCH_BODY_BYTES_MAX = 2 * RESTORED_BYTES_MAX
"""JSON has the packs in base64."""

_Text = Annotated[str, msgspec.Meta(max_length=128)]


class _Origin(msgspec.Struct, forbid_unknown_fields=True):
    cluster_id: _Text = ""
    backup: Annotated[int, msgspec.Meta(ge=0, lt=2**53)] = 0
    backup_at: _Text = ""


class _Begin(_Origin):
    with_settings: bool = False
    earlier: Annotated[tuple[_Origin, ...], msgspec.Meta(max_length=ORIGINS_MAX)] = ()
    run: Run | None = None
    credentials_revoked: bool = False


class _File(msgspec.Struct, forbid_unknown_fields=True):
    content: str


class _Indexes(msgspec.Struct, forbid_unknown_fields=True):
    indexes: Annotated[tuple[Digest, ...], msgspec.Meta(max_length=ORIGINS_MAX)]


class RestorationRoutes(ServiceRoutes):
    @route("GET", "/-/restoration", CLUSTER_ADMIN)
    async def show(self) -> Response:
        found = await self._service.restorations.current()
        return answer(shown_restoration(found))

    @route("PUT", "/-/restoration", CLUSTER_ADMIN)
    async def begin(self, request: Request) -> Response:
        body = await read_json(request, _Begin, self._config)
        restoration = msgspec.convert(msgspec.to_builtins(body), Restoration)
        await self._service.restorations.begin(restoration, by=by(request))
        return await self.show()

    @route("PUT", "/-/restoration/takeover", CLUSTER_ADMIN)
    async def take_over(self, request: Request) -> Response:
        await self._service.restorations.take_over(by=by(request))
        return await self.show()

    @route("GET", "/-/restoration/history", CLUSTER_ADMIN)
    async def indexes(self, request: Request) -> Response:
        """Lists the indexes of this cluster's former history."""
        if request.headers.get(CONSISTENCY_HEADER) != Consistency.LOCAL.value:
            await self._service.access.refresh()
        return struct_answer(_Indexes(indexes_in(self._service.access.state.lists)))

    @route("PUT", "/-/restoration/history", CLUSTER_ADMIN, Served.BY_ANY_NODE)
    async def record_indexes(self, request: Request) -> Response:
        await require_local(ACCESS_REPOSITORY.key)
        body = await read_json(request, _Indexes, self._config)
        with _refusals():
            await self._service.former_history.record(body.indexes, by=by(request))
        return struct_answer(body)

    @route("PUT", "/-/restoration/history/files", CLUSTER_ADMIN, Served.BY_ANY_NODE)
    async def store_file(self, request: Request) -> Response:
        """Stores a part or an index of former history."""
        await require_local(ACCESS_REPOSITORY.key)
        body = await read_json(request, _File, self._config, PART_BYTES_MAX)
        with _refusals():
            name = await self._service.former_history.store(body.content.encode(), by=by(request))
        return struct_answer({"sha256": name})

    @route("POST", "/-/restoration/repositories", CLUSTER_ADMIN)
    async def batch(self, request: Request, node: str = "") -> Response:
        """Creates and fills several small repositories, on ``node`` or else on this one."""
        serve_on(node, self._service, self._config)
        body = await read_json(request, BatchToRestore, self._config, BATCH_BODY_BYTES_MAX)
        try:
            for each in body.repositories:
                RepositoryName.parse(each.name)
                if each.creation:
                    check_writable_ref(each.creation.head)
        except ValueError as error:
            raise problem("invalid-request", f"The batch is not valid: {error}.") from error
        restores = self._service.batch_restores
        return struct_answer(await restores.restore(body.repositories, by=by(request)))

    @route("PUT", "/-/restoration/locks/{owner}/{repo}", CLUSTER_ADMIN, Served.BY_ANY_NODE)
    async def lock(self, request: Request, name: Name) -> Response:
        """Puts back a saved lock, unless its path is locked."""
        await require_local(name.key)
        lock = await read_json(request, Lock, self._config)
        outcome = await self._service.locks.restore(name, lock, by=by(request))
        if outcome.kind not in (OutcomeKind.COMMITTED, OutcomeKind.REJECTED):
            raise NotWritten(outcome)
        return struct_answer({"refusal": "" if outcome.position else outcome.reason})


@contextmanager
def _refusals() -> Iterator[None]:
    try:
        yield
    except RecordRefused as error:
        raise problem("conflict", f"Cannot store the history: {error}.") from error


def shown_restoration(found: Restoration | None) -> RestorationState:
    restoration = found or Restoration()
    taken_over_ms = restoration.taken_over_at_ms
    state = RestorationState(
        awaits_takeover=found is not None and not taken_over_ms,
        cluster_id=restoration.cluster_id,
        backup=restoration.backup,
        backup_at=restoration.backup_at,
        with_settings=restoration.with_settings,
        taken_over_at=at(taken_over_ms) if taken_over_ms else None,
    )
    if restoration.earlier:
        state["earlier"] = list(msgspec.to_builtins(restoration.earlier))
    if restoration.run:
        state["run"] = msgspec.to_builtins(restoration.run)
    if restoration.credentials_revoked:
        state["credentials_revoked"] = True
    return state
