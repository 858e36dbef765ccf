"""Checks the authors of ref updates at an outpost against the home repository's current access
rights, rules and locks (H6)."""

from collections.abc import Mapping, Sequence

from node.common.ports.objects import Quarantine
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import RefName, RepoId
from node.protocol.model.names import NODE_PREFIXES, RepositoryName
from node.records.access.rules import AccessRefused, Decision, Right, Ruling, Who
from node.service.access.authorizer import Access
from node.service.outposts.credentials import Credentials
from node.service.outposts.ref_history import Admission, Move
from node.service.write.command import Refusals
from node.service.write.locked_files import LockedFiles
from node.service.write.protection import REWINDS_MAX, ProtectionVerdict, Protector
from node.service.write.revalidation import Revalidation


class Authors:
    """Checks that everyone who moved a ref at the outpost is allowed to make the resulting update
    in the home repository."""

    def __init__(
        self,
        access: Access,
        protector: Protector,
        locks: LockedFiles,
        home: RepositoryName,
        outpost: RepoId,
        credentials: Credentials,
    ) -> None:
        self.refusals: Refusals = {}
        self._access = access
        self._protector = protector
        self._locks = locks
        self._home = home
        self._outpost = outpost
        self._credentials = credentials
        self._moved_by: dict[Who, set[RefName]] = {}
        self._allowed: set[RefUpdate] = set()

    async def admit(self, moves: Mapping[RefName, Move]) -> None:
        """Refuses each ref that was moved by an author without write access.
        Raises ``AccessRefused`` if rights are unknown."""
        # Grants and branch protection do not apply in the trash.
        if not self._access.state.lists.is_live(self._home.key):
            self.refusals |= dict.fromkeys(moves, "the repository is in the trash")
            return

        admitted: dict[Admission, list[RefName]] = {}
        for ref, move in moves.items():
            for admission in move.admissions:
                admitted.setdefault(admission, []).append(ref)

        for admission, refs in admitted.items():
            decision = await self._decide(admission)
            if decision.answer is Ruling.UNKNOWN:
                raise AccessRefused(decision)
            if decision.answer is not Ruling.ALLOWED:
                self.refusals |= dict.fromkeys(refs, decision.reason)
            else:
                self._moved_by.setdefault(decision.who, set()).update(refs)

    async def _decide(self, admission: Admission) -> Decision:
        """Checks one author's access.
        Retries once if the token is unknown, since it may just have expired and been removed."""
        credential = await self._credentials.of(admission)
        decision = await self._access.decide(credential, Right.WRITE, self._home.key)
        if decision.answer is Ruling.UNIDENTIFIED and not credential.flaw:
            credential = await self._credentials.of(admission)
            return await self._access.decide(credential, Right.WRITE, self._home.key)
        return decision

    async def check(
        self, updates: Sequence[RefUpdate], quarantine: Quarantine, revalidation: Revalidation
    ) -> ProtectionVerdict:
        """Applies branch protection, the ``pre_receive`` hook and locks.
        If the hook refuses the push, reruns the hook per ref."""
        head = None
        refusals = Refusals()
        moves = [
            each
            for each in updates
            if each not in self._allowed
            and (each.deletes or not each.ref.startswith(NODE_PREFIXES))
        ]

        for who, refs in self._moved_by.items():
            own = [each for each in moves if each.ref in refs]
            batches = [
                own[first : first + REWINDS_MAX] for first in range(0, len(own), REWINDS_MAX)
            ]
            while batches:
                batch = [each for each in batches.pop() if each.ref not in refusals]
                if not batch:
                    continue
                verdict = await self._protector.judge(
                    self._home, who, lambda _: None, batch, quarantine, revalidation
                )
                head = verdict.head
                if len(batch) > 1:
                    batches += ([each] for each in batch if each.ref in verdict.refusals)
                else:
                    refusals |= verdict.refusals

            refusals |= await self._locks.refusals(
                self._home.key,
                who.name,
                [each for each in own if each.ref not in refusals],
                quarantine,
                revalidation,
                outpost=self._outpost,
            )

        self.refusals |= refusals
        self._allowed.update(each for each in moves if each.ref not in refusals)
        return ProtectionVerdict(refusals, None, head)
