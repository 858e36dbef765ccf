"""``/-/restoration``, used by ``gitquorum restore`` and ``gitquorum take-over``.
It is not public, so the OpenAPI document omits it."""

from typing import Annotated

import msgspec
from fastapi import Request, Response

from api.authorization import CLUSTER_ADMIN, by
from api.rest.answers import answer, at
from api.rest.bodies import read_json
from api.rest.router import ServiceRoutes, route
from node.common.answers.recovery import RestorationState
from node.records.catalog.restoration import ORIGINS_MAX, Restoration, Run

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
