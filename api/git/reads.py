"""Chooses the read consistency for each step of git's protocol.
Each read records the repository version in ``GitExchange``."""

from dataclasses import replace

from api.freshness import CONSISTENCY_HEADER, MIN_VERSION_HEADER, Freshness, freshness_of
from api.git.exchange import GitExchange
from api.incomplete import require_complete
from api.problems import Problem, problem
from api.readmission import admit_again
from node.common.ports.errors import ReadUnavailable, RepositoryAbsent
from node.protocol.model.names import RepositoryName
from node.protocol.model.reasons import Reason, reason_of
from node.protocol.model.register import Register
from node.records.access.rules import Credential, Right
from node.service.facade import Service
from node.service.read.reads import Consistency

_CONSISTENCY = CONSISTENCY_HEADER.lower().encode()
_MIN_VERSION = MIN_VERSION_HEADER.lower().encode()


async def read(
    service: Service, exchange: GitExchange, name: RepositoryName, fresh: Freshness
) -> Register:
    """Reads the repository at the requested consistency. Every request that shows refs or objects
    does its own read, even a fetch that follows an advertisement. A request must not rely on the
    result of an earlier request (R5), and git can fetch exact IDs without listing refs first."""
    exchange.consistency = fresh.consistency
    register = await service.reads.read(
        name, fresh.consistency, fresh.at_least, client=exchange.client
    )
    await admit_again(exchange.scope)
    exchange.position = register.position
    return register


async def to_fetch(
    service: Service, exchange: GitExchange, name: RepositoryName, fresh: Freshness
) -> Register:
    """Like ``read``, but refuses a repository that is half restored or half imported."""
    register = await read(service, exchange, name, fresh)
    require_complete(register)
    return register


async def for_capabilities(
    service: Service, exchange: GitExchange, name: RepositoryName, fresh: Freshness
) -> Register:
    """Reads the local copy, because the v2 capabilities reveal only that the repository exists. If
    the later read of the refs is certain to fail, this function raises the error early, because git
    displays errors best at this step."""
    register = await service.reads.require_exists(name, fresh.consistency, client=exchange.client)
    # This node may have missed the first push, which sets the object format to advertise.
    if register.takes_any_format:
        return await read(service, exchange, name, fresh)
    exchange.position = register.position
    exchange.consistency = Consistency.LOCAL
    return register


async def to_push(
    service: Service, exchange: GitExchange, name: RepositoryName, by: Credential, fresh: Freshness
) -> Register:
    """Returns the refs to advertise for a push, and lets the node prepare for that push. Raises
    ``Busy`` if too many wait.

    git says "up to date" on the strength of these refs alone. So a majority must confirm them,
    whatever the node's default consistency is, unless the client itself asks for less (D1).

    The claim starts before the read, so that the two share a round trip. If the previous push was
    still in doubt here, the claim can start only after the read, which has waited for its
    outcome. A client that may only propose starts none, because claims disturb other writers."""
    if _CONSISTENCY not in exchange.headers:
        fresh = replace(fresh, consistency=Consistency.LINEARIZABLE)
    service.writes.check(name)
    is_writer = service.access.allows(by, Right.WRITE, name.key)
    if is_writer:
        await service.writes.expect_push(name)

    try:
        register = await read(service, exchange, name, fresh)
    except ReadUnavailable as error:
        if reason_of(error.sentence) is not Reason.NO_QUORUM:
            raise
        exchange.position = error.position
        reason = await service.writes.unreachable_quorum(name, error)
        raise _no_quorum(exchange, reason) from error
    if is_writer:
        await service.writes.expect_push(name)

    if exchange.resends:  # Only now is it certain that no copy of the push can commit.
        confirmed = fresh.consistency is Consistency.LINEARIZABLE
        obstacle = await service.writes.missing_quorum(name, confirmed=confirmed)
        if obstacle:
            raise _no_quorum(exchange, obstacle)
    return register


def _no_quorum(exchange: GitExchange, reason: str) -> Problem:
    """Returns the problem, and has the request counted as a push that failed."""
    exchange.log_entry.route = "push"
    return problem("quorum-not-reached", reason)


async def find(service: Service, exchange: GitExchange, name: RepositoryName) -> None:
    """Checks that the target repository of a push exists. A local copy is sufficient, because the
    coordinator rechecks everything else. The peers are asked only if this node has no copy."""
    try:
        register = await service.reads.read(name, Consistency.LOCAL)
    except RepositoryAbsent:
        register = await service.reads.read(name, Consistency.LINEARIZABLE, client=exchange.client)
    exchange.position = register.position


def freshness(exchange: GitExchange) -> Freshness:
    """Parses the freshness headers.
    A repeated header is refused, because ``GitExchange`` joins its values with commas."""
    consistency = exchange.headers.get(_CONSISTENCY)
    min_version = exchange.headers.get(_MIN_VERSION)
    return freshness_of(
        [] if consistency is None else [consistency.decode("latin-1")],
        [] if min_version is None else [min_version.decode("latin-1")],
        exchange.config,
    )
