"""Makes a repository of release c5eb477 provable before its first backup."""

from node.cluster.replica.parts import Environment
from node.common.ports.errors import ReadUnavailable
from node.common.ports.journal import Journal
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.change import ChangeKind, Request
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.access.records import SYSTEM
from node.service.write.request import WriteRequest, always
from node.service.write.writes import Writes


async def add_value(env: Environment, journal: Journal, writes: Writes, register: Register) -> bool:
    """Commits an empty update if the last change lacks the ``value`` field that a proof needs.
    Returns whether it has done so."""
    last = await journal.history(register.repository, register.position.version - 1, 1)
    if not last or last[0].change.value:
        return False

    request = Request(env.entropy.txn_id(), SYSTEM, env.config.me, env.clock.wall_ms())
    outcome = await writes.submit(
        WriteRequest(ChangeKind.UPDATE, RepositoryName.parse(register.name), request, always)
    )
    if outcome.kind is not OutcomeKind.COMMITTED:
        raise ReadUnavailable(
            "cannot prepare the repository for its first backup since the upgrade: "
            f"{outcome.reason}"
        )
    return True
