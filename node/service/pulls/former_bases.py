"""Finds out whether a commit could be read in a smaller diff, before its request got a new base.

An approval through the API names only its commit, and no node knows when its author has read the
diff. The repository's history shows which bases the request has had, and where they have been.
"""

from collections.abc import Collection, Sequence
from contextlib import aclosing
from typing import NamedTuple

from node.common.bounded_dict import BoundedDict
from node.ports.errors import EditRefused
from node.protocol.model.ids import ZERO_OID, Oid
from node.protocol.model.register import Register
from node.pulls import notes
from node.pulls.commits import Commits
from node.pulls.records import Pull, Review, branch_ref
from node.replica.history import PAGE_MAX, HistoryReader
from node.service.pulls.pushers import CHANGES_MAX, SEARCHES_MAX
from node.service.pulls.reads import tip_of

TIPS_MAX = 16
"""A former base that has had more tips is taken to have had a part of the change."""


class _Write(NamedTuple):
    """A write to the request that has changed its base, or has added a review."""

    version: int
    base: str
    former_base: str = ""
    review: int = 0


class FormerBases:
    """Methods raise ``NodeError``."""

    def __init__(self, history: HistoryReader) -> None:
        self._history = history
        self._searches = BoundedDict[object, tuple[int, Sequence[_Write]]](SEARCHES_MAX)

    async def hiding(
        self, register: Register, pull: Pull, head: Oid, earlier: Review | None, commits: Commits
    ) -> str:
        """Returns a former base that has had commits of ``head`` which the present base lacks, or
        an empty string. ``earlier`` is the reviewer's last approval of ``head``. A reviewer who
        approves the same commit again knows that the base of that approval is gone."""
        if pull.updated_ms == pull.created_ms and not pull.is_base_unconfirmed:
            return ""
        writes = await self._writes(register, pull)
        known = {pull.base, ""}
        for at, write in enumerate(writes):
            if earlier and write.review == earlier.id:
                known |= {write.base} & {earlier.base}
                writes = [write._replace(former_base=""), *writes[at + 1 :]]
                break

        names = (name for write in writes for name in (write.former_base, write.base))
        for name in dict.fromkeys(name for name in names if name not in known):
            tips = await self._tips(register, name, writes[0].version)
            if len(tips) > TIPS_MAX or await adds_commits(commits, register, pull, head, tips):
                return name
        return ""

    async def _writes(self, register: Register, pull: Pull) -> Sequence[_Write]:
        """Returns them oldest first, from the opening of the request if the history has that."""
        key = register.repository, register.deleted_at_version, pull.number
        version = register.position.version
        searched_to, earlier = self._searches.get(key, (0, ()))
        if not 0 < searched_to <= version:
            searched_to = register.deleted_at_version
            earlier = ()

        found = await self._search(register, pull.number, range(searched_to + 1, version + 1))
        writes = list(earlier)
        for write in reversed(found):
            if not writes or write.review or write.former_base or write.base != writes[-1].base:
                writes.append(write)
        self._searches[key] = version, writes
        return writes

    async def _search(self, register: Register, number: int, versions: range) -> list[_Write]:
        found = []
        async with aclosing(self._history.backward(register, versions[-CHANGES_MAX:])) as entries:
            async for entry in entries:
                for request in reversed(entry.change.requests):
                    note = notes.of(request)
                    if note is None or note.number != number:
                        continue
                    ids = {act.action: act.id for act in note.acts}
                    former_base = note.former_base[0] if note.former_base else ""
                    version = entry.change.position.version
                    found.append(_Write(version, note.base, former_base, ids.get("submitted", 0)))
                    if "opened" in ids:
                        return found
        return found

    async def _tips(self, register: Register, branch: str, since: int) -> set[Oid]:
        """Returns the commits at which the branch has been since that version."""
        ref = branch_ref(branch)
        tips = {tip_of(register, branch) or ZERO_OID}
        versions = range(since, register.position.version + 1)[-CHANGES_MAX:]
        async with aclosing(self._history.backward(register, versions, PAGE_MAX)) as entries:
            async for entry in entries:
                updates = (each for request in entry.change.requests for each in request.updates)
                tips.update(each.old for each in updates if each.ref == ref)
        return tips - {ZERO_OID}


async def adds_commits(
    commits: Commits, register: Register, pull: Pull, head: Oid, tips: Collection[Oid]
) -> bool:
    """Whether the request may have commits that it did not have with a base at one of ``tips``."""
    try:
        for tip in tips:
            for fork in (await commits.compare(register, tip, head)).forks:
                if await commits.fork(register, pull.base_oid, fork) != fork:
                    return True
    except EditRefused:  # the tip is gone, or the comparison is too large
        return True
    return not tips
