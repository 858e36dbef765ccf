"""Releases one commit of a proposal for building (``pulls/building.py``)."""

from dataclasses import dataclass

from msgspec.structs import replace

from node.common.ports.errors import EditRefused
from node.protocol.model.register import Register
from node.records.access.rules import AccessRefused, Decision, Right, Ruling, Who
from node.records.pulls import building, people
from node.records.pulls.edits import Edited, check_open
from node.records.pulls.errors import HeadMoved
from node.records.pulls.records import Pull
from node.service.access.authorizer import Access
from node.service.pulls.reads import PullReader
from node.service.pulls.store import OPEN_REFS, StoredPull
from node.service.pulls.writes import Attempt, Caller, PullWriter, Written


@dataclass(frozen=True, slots=True)
class BuildReleases:
    """Methods raise ``NodeError``."""

    reader: PullReader
    writer: PullWriter
    access: Access

    async def release(self, caller: Caller, number: int, commit: str) -> Written[Edited]:
        """Raises ``HeadMoved`` unless ``commit`` is the head. A repeat changes nothing."""

        async def change(attempt: Attempt, _: StoredPull, edited: Edited) -> Edited:
            pull = edited.pull
            if pull.proposal is None:
                raise EditRefused(
                    f"#{number} comes from a branch, so CI builds it without a release"
                )
            check_open(pull, "it cannot be released for building")
            if why := self.refusal(attempt.who, pull):
                raise AccessRefused(Decision(Ruling.FORBIDDEN, attempt.who, why))
            if commit != pull.head_oid:
                raise HeadMoved(
                    f"The head of #{number} is not {commit[:12]}. "
                    "Read its present changes, and release those"
                )
            if building.is_held(pull):
                head = replace(pull.proposal, released=pull.head_oid, released_by=attempt.login)
                edited.change(head=head)
            return edited

        return await self.writer.edit(caller, Right.WRITE, number, change, finds_pushers=False)

    def refusal(self, who: Who, pull: Pull) -> str:
        """Returns why this writer may not release the proposal, or an empty string."""
        return "" if self.access.open else building.why_not_releaser(self.access.state, who, pull)

    async def check_reporter(self, register: Register, who: Who, commit: str) -> None:
        """Raises ``AccessRefused`` if the commit is the head or the candidate of one of this
        client's open proposals. A merge also ignores what its author has reported earlier."""
        if self.access.open:
            return
        login = people.login_of(who)
        queued = {each.number for each in await self.reader.store.slots(register)}
        for summaries in await self.reader.store.indexes(register, OPEN_REFS):
            for each in summaries:
                may_have_it = each.head_oid == commit or each.number in queued
                if not (may_have_it and each.proposal):
                    continue
                pull = (await self.reader.get(register, each.number)).pull
                if people.is_proposer(self.access.state, login, pull) and _is_built(pull, commit):
                    why = f"the author of the proposal #{pull.number} cannot report its statuses"
                    raise AccessRefused(Decision(Ruling.FORBIDDEN, who, why))


def _is_built(pull: Pull, commit: str) -> bool:
    candidate = pull.intent.candidate if pull.intent else None
    return commit == pull.head_oid or (candidate is not None and commit == candidate.commit)
