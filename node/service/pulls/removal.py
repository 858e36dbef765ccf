"""Removes a proposal for good.

Its number keeps an empty, closed record, so links, webhooks and mail find nothing missing. That
record keeps no commit of the proposal. A garbage collection therefore deletes its objects, its
comments, and the large files that only it has pointed to.
"""

from dataclasses import dataclass

from node.common.ports.errors import EditRefused
from node.records.access.rules import Right
from node.records.pulls.edits import Edited
from node.records.pulls.records import Imported, Proposal, Pull
from node.service.pulls.writes import Attempt, Caller, PullWriter, Written

TITLE = "Removed proposal"
TOPIC = "removed"


@dataclass(frozen=True, slots=True)
class Removals:
    writer: PullWriter

    async def remove(self, caller: Caller, number: int) -> Written[Edited]:
        """A repeat writes nothing. Raises ``NodeError``."""

        async def once(attempt: Attempt) -> Written[Edited] | None:
            stored = await self.writer.read(attempt, number, even_if_removed=True)
            pull = stored.pull
            if pull.proposal is None:
                raise EditRefused(f"#{number} is no proposal: close it, and delete its branch")
            if pull.state == "merged":
                raise EditRefused(f"#{number} was merged, so its record stays: revert it instead")
            if pull.is_removed:
                return Written(Edited(pull), attempt.register, None)
            edited = Edited(_emptied(pull, attempt))
            return await self.writer.submit(attempt, value=edited, before=stored, edited=edited)

        return await self.writer.run(caller, Right.ADMIN, once)


def _emptied(pull: Pull, attempt: Attempt) -> Pull:
    """An import must still recognize it, so as not to bring it again."""
    imported = pull.imported
    return Pull(
        number=pull.number,
        author=pull.author,
        title=TITLE,
        head=Proposal(pull.author, TOPIC, removed_by=attempt.login),
        base=pull.base,
        head_oid=pull.base_oid,
        base_oid=pull.base_oid,
        created_ms=pull.created_ms,
        updated_ms=pull.updated_ms,
        state="closed",
        closed_ms=attempt.now_ms if pull.is_open else pull.closed_ms,
        last_id=pull.last_id,
        imported=imported
        and Imported(imported.source, imported.version, imported.at_ms, imported.standing),
    )
