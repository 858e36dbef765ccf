"""Deletes the branch of a pull request that is merged or closed. That is an ordinary push.

A branch is deleted only at the pull request's last head, which the record keeps. So no later push
is lost, and the branch can be restored.
"""

from dataclasses import dataclass

import structlog

from node.common.ports.errors import EditRefused, NodeError
from node.common.ports.objects import EMPTY_PACK
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID
from node.protocol.model.reasons import Reason
from node.protocol.model.register import Register
from node.records.access.protection.protect import covering, refused
from node.records.access.rules import Right, Who
from node.records.pulls.records import Pull, Summary
from node.service.access.authorizer import Access
from node.service.pulls.reads import PullReader, head_tip
from node.service.pulls.writes import Caller
from node.service.read.reads import Consistency, Reads
from node.service.write.client_pushes import ClientPushes
from node.service.write.command import Command, PushRequest
from node.service.write.push import as_stream

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class Branches:
    reads: Reads
    reader: PullReader
    pushes: ClientPushes
    access: Access

    async def delete(self, caller: Caller, register: Register, number: int) -> Outcome | None:
        """Returns ``None`` if there is no branch, and never REJECTED.
        Raises ``NodeError``."""
        who = await self.access.require(caller.by, Right.WRITE, register.repository)
        pull = (await self.reader.get(register, number)).pull
        if pull.proposal or head_tip(register, pull) is None:
            return None
        if why := await self.why_kept(register, pull, who):
            raise EditRefused(why)

        commands = [Command(pull.head_ref, pull.head_oid, ZERO_OID)]
        request = PushRequest(caller.name, commands, as_stream(EMPTY_PACK), txn=caller.take_txn())
        outcome = await self.pushes.push(request, caller.by)
        if outcome.kind is not OutcomeKind.REJECTED:
            return outcome
        if outcome.code_of(pull.head_ref) is Reason.REF_ABSENT:
            return None
        reason = dict(outcome.rejections).get(pull.head_ref) or outcome.reason
        raise EditRefused(f"the deletion of {pull.head} is refused: {reason}")

    async def delete_merged(self, merger: Caller, number: int) -> None:
        """Deletes the branch in the name of the client that has just merged it. The merge stands in
        any case, so a failure only leaves the branch, which the pull request's page offers to
        delete.

        A protected branch is meant to last, so it stays even if the merger could delete it."""
        try:
            register = await self.reads.read(merger.name, Consistency.LINEARIZABLE)
            pull = (await self.reader.get(register, number)).pull
            if not self._is_protected(register, pull):
                await self.delete(Caller(merger.name, merger.by), register, number)
        except NodeError as error:
            log.info(
                "merged branch kept", repository=merger.name.key, number=number, reason=str(error)
            )

    def _is_protected(self, register: Register, pull: Pull) -> bool:
        state = self.access.state
        rules = covering(state, register.repository, register.head, register.refs, pull.head_ref)
        return any(rule.reserves_names for rule in rules)

    async def why_kept(self, register: Register, pull: Pull, who: Who) -> str:
        """Returns why this client should not delete the pull request's branch, or an empty string.
        Raises ``NodeError``."""
        if pull.proposal:
            return f"#{pull.number} is a proposal, which has no branch"
        if pull.is_open:
            return f"#{pull.number} is still open"
        if head_tip(register, pull) != pull.head_oid:
            return f"{pull.head} has changed since #{pull.number} was {pull.state}"
        if pull.head_ref == register.head:
            return f"{pull.head} is the default branch"
        for other in await self.reader.open_summaries(register):
            if _needs_branch(other, pull):
                return f"#{other.number} still needs {pull.head}"
        if self.access.open:
            return ""
        update = RefUpdate(pull.head_ref, pull.head_oid, ZERO_OID)
        state = self.access.state
        found = refused(state, who, register.repository, register.head, [update], register.refs)
        why = found.anyway.get(pull.head_ref)
        return f"{pull.head} is {why}" if why else ""


def _needs_branch(other: Summary, ended: Pull) -> bool:
    """A pull request that is stacked on a merged one gets its base, and cannot merge into
    itself."""
    if other.base == ended.head:
        return ended.state != "merged" or other.head == ended.base
    return other.head == ended.head
