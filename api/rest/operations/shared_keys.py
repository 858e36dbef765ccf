"""The ``rotate`` commands of ``gitquorum ca``, ``hook`` and ``ssh`` call ``/-/keys`` to reach nodes
on other machines.

The request's signature takes the place of a token. The path is not part of the public API, so the
OpenAPI document omits it.
"""

from base64 import b64encode
from collections.abc import Awaitable, Callable

from fastapi import Request, Response

from api.authorization import EVERYBODY
from api.problems import problem
from api.rest.answers import answer
from api.rest.bodies import read_json
from api.rest.router import Routes, route
from node.common.answers.members import NodeWelcome
from node.common.crypto.key_exchange import PATH, KeyRequest
from node.common.crypto.keys import KeyRefused
from node.config import Config

BODY_BYTES_MAX = 32 * 1024

Exchange = Callable[[KeyRequest], Awaitable[bytes]]


class SharedKeyRoutes(Routes):
    def __init__(self, exchange: Exchange, config: Config) -> None:
        self._exchange = exchange
        self._config = config

    @route("POST", PATH, EVERYBODY)  # the body is signed with a member's key
    async def exchange(self, request: Request) -> Response:
        """The response has the same format as the response of ``/-/join``."""
        try:
            sealed = await self._exchange(
                await read_json(request, KeyRequest, self._config, BODY_BYTES_MAX)
            )
        except KeyRefused as error:
            raise problem("node-change-refused", str(error)) from error
        return answer(NodeWelcome(sealed=b64encode(sealed).decode()))
