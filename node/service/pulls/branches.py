"""Deletes the branch of a request that is merged or closed. That is an ordinary push."""

from node.access.protection.protect import refused
from node.access.rules import Right, Who
from node.ports.errors import EditRefused
from node.ports.objects import EMPTY_PACK
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID
from node.protocol.model.reasons import Reason
from node.protocol.model.register import Register
from node.pulls.records import Pull
from node.service.access.authorizer import Access
from node.service.pulls.reads import PullReader, tip_of
from node.service.pulls.writes import Caller
from node.service.write.client_pushes import ClientPushes
from node.service.write.command import Command, PushRequest
from node.service.write.push import as_stream


async def why_kept(
    reader: PullReader, access: Access, register: Register, pull: Pull, who: Who
) -> str:
    """Returns why this client should not delete the request's branch, or an empty string."""
    if pull.is_open:
        return f"#{pull.number} is still open"
    if tip_of(register, pull.head) != pull.head_oid:
        return f"{pull.head} has changed since #{pull.number} was {pull.state}"
    if pull.head_ref == register.head:
        return f"{pull.head} is the default branch"
    for other in await reader.open_summaries(register):
        # A request that is stacked on a merged one gets a new base.
        if pull.head == other.head or (pull.head == other.base and pull.state != "merged"):
            return f"#{other.number} still needs {pull.head}"
    if access.open:
        return ""
    update = RefUpdate(pull.head_ref, pull.head_oid, ZERO_OID)
    found = refused(access.state, who, register.repository, register.head, [update], register.refs)
    why = found.anyway.get(pull.head_ref)
    return f"{pull.head} is {why}" if why else ""


async def delete(
    reader: PullReader,
    access: Access,
    pushes: ClientPushes,
    caller: Caller,
    register: Register,
    number: int,
) -> Outcome | None:
    """Deletes the branch only at the request's last head, so no later push is lost.
    Returns ``None`` if it is gone already, and never REJECTED. Raises ``NodeError``."""
    who = await access.require(caller.by, Right.WRITE, register.repository)
    pull = (await reader.get(register, number)).pull
    if tip_of(register, pull.head) is None:
        return None
    if why := await why_kept(reader, access, register, pull, who):
        raise EditRefused(why)

    commands = [Command(pull.head_ref, pull.head_oid, ZERO_OID)]
    request = PushRequest(caller.name, commands, as_stream(EMPTY_PACK), txn=caller.take_txn())
    outcome = await pushes.push(request, caller.by)
    if outcome.kind is not OutcomeKind.REJECTED:
        return outcome
    if outcome.code_of(pull.head_ref) is Reason.REF_ABSENT:
        return None
    reason = dict(outcome.rejections).get(pull.head_ref) or outcome.reason
    raise EditRefused(f"the deletion of {pull.head} is refused: {reason}")
