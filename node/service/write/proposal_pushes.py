"""Receives the objects of a push to a proposal. It moves no ref of its own: its packs become a part
of the write of the proposal's record (``pulls/proposals.py``)."""

from collections.abc import Sequence

from node.common.ports.objects import Quarantine
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import RefName
from node.protocol.model.proposal_refs import UnstoredUpdate
from node.records.access.rules import Proposing, Right
from node.service.write.command import Command, Refusals
from node.service.write.protection import ProtectionVerdict
from node.service.write.pusher import ClientPusher
from node.service.write.revalidation import Revalidation


class ProposalPusher(ClientPusher):
    """Only ``pre_receive`` judges the push. The rules and the locks apply to the merge."""

    obeys_locks = False

    async def admit(self) -> None:
        await self._access.require(self.by, Right.PROPOSE, Proposing(self._name.key))

    def select(self, commands: Sequence[Command]) -> tuple[Sequence[RefUpdate], Refusals]:
        return [UnstoredUpdate(RefName(each.ref), each.old, each.new) for each in commands], {}

    async def protect(
        self, updates: Sequence[RefUpdate], quarantine: Quarantine, revalidation: Revalidation
    ) -> ProtectionVerdict:
        reason = await self._protector.program_refusal(
            self._name, self._who, self._say, updates, quarantine, revalidation, self._options
        )
        return ProtectionVerdict({each.ref: reason for each in updates if reason}, None, None)


class ImportPusher(ProposalPusher):
    """An admin who sends the commits of imported pull requests (``pulls/imports.py``). The source
    may have lost some of them, and some of their large files."""

    may_lack_commits = True

    async def admit(self) -> None:
        await self._access.require(self.by, Right.ADMIN, self._name.key)
