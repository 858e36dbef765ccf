"""``/rejoin``: an operator calls this route through ``gitquorum rejoin`` when a node cannot rejoin
the cluster by itself.

In an open cluster, the path exists only for requests from the node's own machine. It is not public,
so the OpenAPI document omits it.
"""

from ipaddress import ip_address
from typing import Annotated

import msgspec
from fastapi import Request, Response

from api.authorization import OPERATOR
from api.problems import problem
from api.rest.answers import plain_answer
from api.rest.bodies import read_json
from api.rest.router import Routes, route
from node.cluster.membership.membership import Membership
from node.common.answers.recovery import RejoinPlan
from node.common.ports.errors import RejoinRefused
from node.config import Config
from node.protocol.model.ids import NodeId


class _RejoinBody(msgspec.Struct, forbid_unknown_fields=True):
    """The request body: the members to rejoin from, and whether this is a dry run."""

    sources: Annotated[list[str], msgspec.Meta(max_length=64)]
    accept_loss: bool
    dry_run: bool = True


class RejoinRoutes(Routes):
    def __init__(self, rejoins: Membership, config: Config) -> None:
        self._rejoins = rejoins
        self._config = config

    @route("POST", "/rejoin", OPERATOR)
    async def begin(self, request: Request) -> Response:
        """Returns the rejoin plan.
        Answers 202 if the rejoin has started, and 409 with a reason if it is not allowed."""
        if self._config.access == "open" and (
            request.client is None or not _loopback(request.client.host)
        ):
            raise problem("no-such-path")
        wanted = await read_json(request, _RejoinBody, self._config)
        sources = frozenset(NodeId(source) for source in wanted.sources)
        try:
            plan = self._rejoins.plan(sources, accept_loss=wanted.accept_loss)
            if not wanted.dry_run:
                await self._rejoins.rejoin_from(sources)
        except RejoinRefused as error:
            return plain_answer({"problem": str(error)}, 409)
        return plain_answer(
            RejoinPlan(plan=plan, begun=not wanted.dry_run), 200 if wanted.dry_run else 202
        )


def _loopback(host: str) -> bool:
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return False
