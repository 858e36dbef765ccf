"""Chooses the read consistency for each step of git's protocol. Each read records the repository version in ``GitExchange``."""

from contextlib import suppress

from api.freshness import CONSISTENCY_HEADER, MIN_VERSION_HEADER, Freshness, freshness_of
from api.git.exchange import GitExchange
from api.incomplete import require_complete
from node.facade import Service
from node.ports.errors import ReadUnavailable, RepositoryAbsent, VersionNotReached
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.service.read.reads import Consistency

READ_TO_PUSH_S = 0.3
"""How long a push waits for silent peers when it reads the refs. It is short because the write also waits for them."""

_FRESHNESS = (CONSISTENCY_HEADER.lower().encode(), MIN_VERSION_HEADER.lower().encode())


async def read(service: Service, exchange: GitExchange, name: RepositoryName, fresh: Freshness) -> Register:
    """Reads the repository at the requested consistency. Every request that shows refs or objects does its own read, even a
    fetch that follows an advertisement. A request must not rely on the result of an earlier request (R5), and git can fetch
    exact IDs without listing refs first."""
    exchange.consistency = fresh.consistency
    register = await service.reads.read(name, fresh.consistency, fresh.at_least, client=exchange.client)
    exchange.position = register.position
    return register


async def to_fetch(service: Service, exchange: GitExchange, name: RepositoryName, fresh: Freshness) -> Register:
    """Like ``read``, but refuses a repository that is half restored or half imported."""
    register = await read(service, exchange, name, fresh)
    require_complete(register)
    return register


async def for_capabilities(service: Service, exchange: GitExchange, name: RepositoryName, fresh: Freshness) -> Register:
    """Reads the local copy, because the v2 capabilities reveal only that the repository exists. If the later read of the
    refs is certain to fail, this function raises the error early, because git displays errors best at this step."""
    register = await service.reads.require_exists(name, fresh.consistency, client=exchange.client)
    if register.takes_any_format:  # this node may have missed the first push, which sets the object format to advertise
        return await read(service, exchange, name, fresh)
    exchange.position, exchange.consistency = register.position, Consistency.LOCAL
    return register


async def to_push(service: Service, exchange: GitExchange, name: RepositoryName, fresh: Freshness) -> Register:
    """Returns the refs to advertise for a push, and lets the node prepare for that push. Raises ``Busy`` if too many wait.

    The claim starts before the read, so that the two share a round trip. If the previous push was still in doubt here, the
    claim can start only after the read, which has waited for its outcome."""
    service.writes.check(name)
    await service.writes.expect(name)
    register = await _newest_available(service, exchange, name, fresh)
    await service.writes.expect(name)
    return register


async def _newest_available(service: Service, exchange: GitExchange, name: RepositoryName, fresh: Freshness) -> Register:
    """Returns the newest refs that this node can get. Without a majority, the local refs are enough, because the
    coordinator rechecks the old values.

    A slow read is awaited, because outdated refs would make the push fail. So are silent peers if this node lacks the
    repository, because one of them may have just created it."""
    try:
        async with service.reads.unless_silent(name, READ_TO_PUSH_S):
            return await read(service, exchange, name, fresh)
    except VersionNotReached:
        raise
    except (ReadUnavailable, TimeoutError):
        with suppress(RepositoryAbsent):
            return await read(service, exchange, name, Freshness(Consistency.LOCAL, fresh.at_least))
    return await read(service, exchange, name, fresh)


async def find(service: Service, exchange: GitExchange, name: RepositoryName) -> None:
    """Checks that the target repository of a push exists. A local copy is sufficient, because the coordinator rechecks
    everything else. The peers are asked only if this node has no copy."""
    try:
        register = await service.reads.read(name, Consistency.LOCAL)
    except RepositoryAbsent:
        register = await service.reads.read(name, Consistency.LINEARIZABLE, client=exchange.client)
    exchange.position = register.position


def freshness(exchange: GitExchange) -> Freshness:
    """Parses the freshness headers. A repeated header is refused, because ``GitExchange`` joins its values with commas."""
    consistency, min_version = exchange.headers.get(_FRESHNESS[0]), exchange.headers.get(_FRESHNESS[1])
    return freshness_of(
        [] if consistency is None else [consistency.decode("latin-1")],
        [] if min_version is None else [min_version.decode("latin-1")],
        exchange.config,
    )
