"""Saves an outpost's ref values as conflict refs in the home repository, when a recovery would
otherwise drop them.

There are two cases. An outpost that has lost its majority can no longer send its pushes home. And
if home was recovered from an older copy, the outpost would revert to that copy too (H4). Only
conflict refs are written, so no access rights are checked.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from node.common.ports.errors import PackRefused, ReadUnavailable
from node.common.ports.objects import ObjectStore
from node.common.tasks import offloaded
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import RefName
from node.protocol.model.names import CONFLICTS_PREFIX
from node.protocol.model.outpost_refs import conflict_refs, is_unsent, receipt_ref, visible
from node.protocol.model.refs import Draft
from node.protocol.model.register import Register
from node.protocol.model.reserved_refs import for_copy
from node.service.outposts.carrier import Carrier
from node.service.outposts.decisions import Push, keep_value

PAGE = 1000


def home_was_recovered(outpost: Register, home: Register) -> bool:
    """Whether the outpost has a receipt but the home repository has none.
    This happens because a recovery drops receipts."""
    receipt = receipt_ref(outpost.repository)
    return receipt in outpost.refs and receipt not in home.refs


async def unsent_refs(outpost: Register) -> list[RefName]:
    """Returns the refs not yet sent to the home repository.
    Deleted refs are omitted, since they have no value to save."""
    refs = outpost.refs
    return await offloaded(refs, lambda: [ref for ref in visible(refs) if is_unsent(refs, ref)])


@dataclass(frozen=True, slots=True)
class Salvage:
    """Writes conflict refs to the home repository, using local copies.
    Methods are idempotent and raise ``NodeError``."""

    store: ObjectStore
    carrier: Carrier
    region: str
    outpost: Register
    home: Register

    async def keep_unsent(self) -> int:
        """Saves the unsent pushes as conflict refs at home. Returns the number of those refs."""
        return await self._keep(await unsent_refs(self.outpost))

    async def keep_forgotten(self) -> int:
        """Creates conflict refs for the values lost in the home repository's recovery.
        Returns the number of those refs."""
        if not home_was_recovered(self.outpost, self.home):
            return 0
        refs = for_copy(self.outpost).refs
        sent = await offloaded(
            refs, lambda: [ref for ref in visible(refs) if not is_unsent(refs, ref)]
        )
        return await self._keep(sent)

    async def _keep(self, refs: Sequence[RefName]) -> int:
        outpost = self.outpost
        home = self.home
        differing = await offloaded(
            refs, lambda: [ref for ref in refs if outpost.refs[ref] != home.refs.get(ref)]
        )
        lacking = [ref for ref in differing if not await self._is_contained(ref)]
        updates = await offloaded(lacking, lambda: self._conflicts(lacking))
        for first in range(0, len(updates), PAGE):
            await self._push(updates[first : first + PAGE])
        return len(lacking)

    async def _is_contained(self, ref: RefName) -> bool:
        outpost = self.outpost
        home = self.home
        if ref not in home.refs or ref.startswith("refs/tags/"):
            return False
        await self.carrier.write_out(home, outpost)
        return await self.store.reader.contains(
            home.name, outpost.name, home.refs[ref].oid, outpost.refs[ref].oid
        )

    def _conflicts(self, refs: Iterable[RefName]) -> list[RefUpdate]:
        draft = Draft(self.home.refs, self.home.head)
        updates = list[RefUpdate]()
        for ref in refs:
            oid = self.outpost.refs[ref].oid
            own = [ref] if ref.startswith(CONFLICTS_PREFIX) else []
            names = (*own, *conflict_refs(self.region, ref, oid))
            updates += keep_value(draft, self.home.refs, names, oid)
        return updates

    async def _push(self, updates: Sequence[RefUpdate]) -> None:
        """Pushes the updates, splitting them in half if the pack is refused.
        Raises ``PackRefused`` if a single ref fails."""
        try:
            outcome = await self.carrier.push(Push(tuple(updates)), self.outpost, self.home)
        except PackRefused:
            if len(updates) == 1:
                raise
            await self._push(updates[: len(updates) // 2])
            await self._push(updates[len(updates) // 2 :])
            return
        if outcome.kind is not OutcomeKind.COMMITTED:
            reason = outcome.reason or "; ".join(": ".join(each) for each in outcome.rejections[:1])
            raise ReadUnavailable(
                f"the home repository has not accepted the outpost's refs: {reason}; try again"
            )
