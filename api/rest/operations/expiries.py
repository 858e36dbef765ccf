"""``/-/expiring``: the tokens and keys that are in use on this node and expire soon.
It serves ``doctor``, and is not part of the documented API."""

from fastapi import Response

from api.authorization import CLUSTER_ADMIN
from api.rest.answers import answer
from api.rest.router import ServiceRoutes, route
from node.common.answers.expiries import ExpiringCredential, ExpiringCredentials
from node.records.access.credentials.expiry import renewal
from node.service.access.expiries import Expiring


class ExpiryRoutes(ServiceRoutes):
    @route("GET", "/-/expiring", CLUSTER_ADMIN)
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
