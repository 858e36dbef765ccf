"""How fresh a repository is read for each step of git's protocol. Each read notes its position in the exchange."""

import asyncio
from contextlib import suppress

from api.freshness import CONSISTENCY_HEADER, MIN_VERSION_HEADER, Freshness, freshness_of
from api.git.exchange import GitExchange
from node.ports.errors import ReadUnavailable, RepositoryAbsent, VersionNotReached
from node.ports.routing import current
from node.ports.service import Consistency, Service
from node.protocol.names import RepositoryName
from node.protocol.register import Register

READ_TO_PUSH_S = 0.3
"""How long a push waits to be compared with the newest refs: silent peers must not be paid for twice within its deadline."""

_FRESHNESS = (CONSISTENCY_HEADER.lower().encode(), MIN_VERSION_HEADER.lower().encode())


async def read(service: Service, exchange: GitExchange, name: RepositoryName, fresh: Freshness) -> Register:
    """The question to the others, once for each request that shows refs or objects. A fetch after an advertisement asks
    again: a later request must not rely on an earlier one's answer (R5), and git fetches exact ids without any look at
    the refs before."""
    exchange.consistency = fresh.consistency
    register = await service.read(name, fresh.consistency, fresh.at_least, client=exchange.client)
    exchange.position = register.position
    return register


async def look(service: Service, exchange: GitExchange, name: RepositoryName, fresh: Freshness) -> Register:
    """For the capabilities of v2, which show nothing of a repository but that it exists: refs are asked for by a request
    of their own, and that one asks the others. It is still refused here what would be refused there: git prints it best."""
    register = await service.look(name, fresh.consistency, client=exchange.client)
    exchange.position, exchange.consistency = register.position, Consistency.LOCAL
    return register


async def to_push(service: Service, exchange: GitExchange, name: RepositoryName, fresh: Freshness) -> Register:
    """What a push is compared with. Without a reachable majority what this node knows will do: the coordinator looks at
    the old values again, and it is the one to say, ref by ref, which nodes a quorum lacks. Only a no is the others' to
    say, however long they take: the repository may be new, and not known here yet.

    A node that is catching up, as after a restart, waits like any other read: its old refs would get the push refused."""
    try:
        async with asyncio.timeout(None) as deadline:
            timer = asyncio.get_running_loop().call_later(READ_TO_PUSH_S, _expire_unless_behind, deadline, name)
            try:
                return await read(service, exchange, name, fresh)
            finally:
                timer.cancel()
    except VersionNotReached:
        raise
    except (ReadUnavailable, TimeoutError):
        with suppress(RepositoryAbsent):
            return await read(service, exchange, name, Freshness(Consistency.LOCAL, fresh.at_least))
    return await read(service, exchange, name, fresh)


def _expire_unless_behind(deadline: asyncio.Timeout, name: RepositoryName) -> None:
    if (request := current()) is None or not request.routing.lags(name.key):
        deadline.reschedule(0)


async def find(service: Service, exchange: GitExchange, name: RepositoryName) -> None:
    """Whether there is something to push to. What this node knows is enough for a yes: the coordinator looks at
    everything else again; only a no is worth a question to the others."""
    try:
        register = await service.read(name, Consistency.LOCAL)
    except RepositoryAbsent:
        register = await service.read(name, Consistency.LINEARIZABLE, client=exchange.client)
    exchange.position = register.position


def freshness(exchange: GitExchange) -> Freshness:
    """``GitExchange`` has joined headers that were given twice by a comma, which neither value may hold."""
    consistency, min_version = exchange.headers.get(_FRESHNESS[0]), exchange.headers.get(_FRESHNESS[1])
    return freshness_of(
        [] if consistency is None else [consistency.decode("latin-1")],
        [] if min_version is None else [min_version.decode("latin-1")],
        exchange.config,
    )
