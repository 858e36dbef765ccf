"""Git LFS as an ASGI application: ``/{owner}/{repo}.git/info/lfs/…``.
Each handler checks permissions first."""

import re
from collections.abc import Awaitable, Callable, Mapping
from http import HTTPStatus

import msgspec
from starlette.types import Receive, Scope, Send

from api.authorization import secret_of
from api.git.body import ClientGone
from api.git.exchange import NO_CACHE, GitExchange, encoded_headers
from api.hosts import check_host
from api.lfs import locks, transfer
from api.lfs.batch import batch
from api.lfs.call import MEDIA_TYPE, Call, shown
from api.lfs.problems import FAILURES, for_batch, problem_of
from api.outpost_routing import nearest_for
from api.problems import Problem, problem
from api.rate_limiter import RateLimiter
from node.common.text.printable import printable_lines
from node.config import Config
from node.protocol.model.names import RepositoryName
from node.records.access.rules import Right
from node.service.facade import Service
from node.service.routing import allow_stand_in

PATH = re.compile(r"/([^/]+)/([^/]+)\.git/info/lfs/(.*)", re.DOTALL)

ROUTES: Mapping[str, Mapping[str, Callable[..., Awaitable[None]]]] = {
    "objects/batch": {"POST": batch},
    "objects/([0-9a-f]{64})": {
        "GET": transfer.download,
        "HEAD": transfer.download,
        "PUT": transfer.upload,
    },
    "locks": {"GET": locks.index, "POST": locks.lock},
    "locks/verify": {"POST": locks.verify},
    "locks/([^/]+)/unlock": {"POST": locks.unlock},
}


class Lfs:
    """Routes Git LFS requests to their handlers, and reports their errors."""

    def __init__(self, service: Service, config: Config) -> None:
        self._service = service
        self._config = config
        self._rate_limiter = RateLimiter(config)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        exchange = GitExchange(scope, receive, send, self._config)
        try:
            await self._dispatch(exchange, scope)
        except ClientGone as gone:
            exchange.log_entry.record("left", str(gone))
        except FAILURES as error:
            what = problem_of(error)
            exchange.log_entry.refuse(what)
            # A started response is left truncated, so that the client detects the failure.
            if not exchange.started:
                is_batch = scope["path"].endswith("/objects/batch")
                await _refuse(exchange, for_batch(error) if is_batch else what)

    async def _dispatch(self, exchange: GitExchange, scope: Scope) -> None:
        check_host(scope, self._config)
        path = PATH.fullmatch(scope["path"])
        assert path is not None, "the application routes only matching paths here"
        name = RepositoryName.parse(f"{path[1]}/{path[2]}")
        for pattern, handlers in ROUTES.items():
            if found := re.fullmatch(pattern, path[3]):
                if exchange.method not in handlers:
                    raise problem("method-not-allowed", headers={"Allow": ", ".join(handlers)})
                allow_stand_in()
                secret = secret_of(shown(scope), basic=True)
                by = await self._service.access.credential(secret, tickets=True)
                access = self._service.access
                name = await access.resolve(name, by)
                # Outposts serve files, but locks and proposals exist only in the home repository.
                if pattern.startswith("objects/"):
                    right = Right.PROPOSE if exchange.method == "PUT" else Right.FETCH
                    name = nearest_for(access, name, scope, by, right)
                call = Call(self._service, self._rate_limiter, exchange, name, by)
                return await handlers[exchange.method](call, *found.groups())
        raise problem("no-such-path", "Git LFS endpoint not found")


async def _refuse(exchange: GitExchange, what: Problem) -> None:
    sent = encoded_headers(what.all_headers)
    message = printable_lines(what.detail or what.kind.advice)
    body = msgspec.json.encode({"message": message, "request_id": exchange.log_entry.request_id})
    await exchange.answer(HTTPStatus(what.kind.status), MEDIA_TYPE, body, [*NO_CACHE, *sent])
