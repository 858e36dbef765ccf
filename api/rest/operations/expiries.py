"""``/-/expiring``: the tokens and keys that are in use on this node and expire soon.
It serves ``doctor``, and is not part of the documented API."""

from fastapi import APIRouter, Depends, Response

from api.rest.answers import answer
from api.rest.parameters import only
from node.common.answers.expiries import ExpiringCredential, ExpiringCredentials
from node.records.access.credentials.expiry import renewal
from node.service.access.expiries import Expiring
from node.service.facade import Service


class ExpiryRoutes:
    def __init__(self, service: Service) -> None:
        self._service = service
        self.router = APIRouter(include_in_schema=False, dependencies=[Depends(only())])
        self.router.add_api_route("/-/expiring", self.show, methods=["GET"])

    async def show(self) -> Response:
        # Refresh if possible; without a majority, local records are still useful.
        await self._service.access.try_refresh()
        found = await self._service.expiries.find()
        return answer(ExpiringCredentials(credentials=shown_expiring(found)))


def shown_expiring(found: Expiring) -> list[ExpiringCredential]:
    return [
        ExpiringCredential(
            name=who.name,
            kind=who.noun,
            ends=str(who.ends),
            last_admin=who == found.last_admin,
            renewal=renewal(who),
        )
        for who in found.credentials
    ]
