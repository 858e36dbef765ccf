"""``/drill/isolation``: cuts this node off from its peers for a while, to see how the cluster
reacts.

The path exists only if the setting ``drills`` or ``drill_token`` is set. It is not in the OpenAPI
document. ``node/cluster/peers/partition.py`` describes which traffic is blocked, and how the
isolation expires.
"""

import hmac
from typing import Annotated

import msgspec
from fastapi import Request, Response

from api.authorization import CLUSTER_ADMIN
from api.problems import problem
from api.rest.answers import answer
from api.rest.bodies import read_json
from api.rest.router import Routes, route
from node.cluster.peers.partition import ISOLATION_S_MAX, Isolation
from node.common.answers.recovery import Isolated
from node.config import Config


class _IsolationBody(msgspec.Struct, forbid_unknown_fields=True):
    seconds: Annotated[float, msgspec.Meta(gt=0, le=ISOLATION_S_MAX)]


class DrillRoutes(Routes):
    def __init__(self, isolation: Isolation, config: Config) -> None:
        self._isolation = isolation
        self._config = config

    @route("PUT", "/drill/isolation", CLUSTER_ADMIN)
    async def begin(self, request: Request) -> Response:
        """Isolates the node from now on."""
        self._check_token(request)
        self._isolation.begin((await read_json(request, _IsolationBody, self._config)).seconds)
        return self._state()

    @route("DELETE", "/drill/isolation", CLUSTER_ADMIN)
    async def end(self, request: Request) -> Response:
        """Ends the isolation, if there is one."""
        self._check_token(request)
        self._isolation.end()
        return self._state()

    @route("GET", "/drill/isolation", CLUSTER_ADMIN)
    async def show(self, request: Request) -> Response:
        """How much longer the isolation lasts."""
        self._check_token(request)
        return self._state()

    def _check_token(self, request: Request) -> None:
        wanted = self._config.drill_token
        given = request.headers.get("X-Gitquorum-Drill", "")
        if wanted and not hmac.compare_digest(given.encode(), wanted.encode()):
            raise problem("no-such-path")

    def _state(self) -> Response:
        return answer(Isolated(isolated_for_s=round(self._isolation.left_s, 3)))
