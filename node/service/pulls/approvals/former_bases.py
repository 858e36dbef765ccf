"""Finds out whether a commit could be read in a smaller diff, before its base changed or moved.

An approval through the API names only its commit, whose diff its author may have read at any time.
The repository's history shows which bases the pull request has had, and where they have been.
"""

from collections import defaultdict
from collections.abc import Collection, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from typing import NamedTuple

from cachetools import FIFOCache
from msgspec.structs import replace

from node.cluster.replica.history import PAGE_MAX, HistoryReader
from node.common.ports.errors import EditRefused
from node.protocol.model.ids import ZERO_OID, Oid
from node.protocol.model.register import Register
from node.records.pulls import notes
from node.records.pulls.commits import Assessment, Commits, Diff
from node.records.pulls.records import Pull, Review, branch_ref
from node.service.pulls.approvals.pushers import CHANGES_MAX, SEARCHES_MAX
from node.service.pulls.reads import head_tip, tip_of

TIPS_MAX = 16
"""A former base that has had more tips is taken to have had a part of the change."""
FORKS_MAX = 16
"""A commit that has had more merge bases is taken to have had a smaller diff."""


class _Write(NamedTuple):
    """A write to the pull request that has changed its base, or has added a review."""

    version: int
    base: str
    former_base: str = ""
    review: int = 0


class FormerBases:
    """Methods raise ``NodeError``."""

    def __init__(self, history: HistoryReader) -> None:
        self._history = history
        self._searches = FIFOCache[object, tuple[int, Sequence[_Write]]](SEARCHES_MAX)

    async def narrowed(
        self,
        register: Register,
        pull: Pull,
        review: Review,
        earlier: Review | None,
        commits: Commits,
    ) -> Review:
        """Returns the approval of the smallest diff that the reviewer may have read. If that does
        not give the present result, the approval is for the former base, or has no merge base, and
        does not count. ``earlier`` is the reviewer's last approval of the same commit."""
        head = review.head
        hiding = await self._hiding(register, pull, head, earlier, commits)
        void = replace(review, base=next(iter(hiding))) if hiding else replace(review, fork="")
        if not all(0 < len(tips) <= TIPS_MAX for tips in hiding.values()):
            return void

        forks = _Forks(commits, register, head, {pull.base_oid: review.fork})
        try:
            for tips in hiding.values():
                await forks.each(list(tips))
            await self._add_shown(forks, register, pull, head, earlier)
            others = [Diff(fork, head) for fork in forks.found - {review.fork}]
            if not others:
                return void if hiding else review
            if len(others) >= FORKS_MAX:
                return void
            now = await covered_by(commits, register, pull, head, others)
            if now is None:
                return void
            if not (hiding or now.outgrown):
                return review
            # A base that was squashed has brought its files, but not its commits.
            latest = await forks.latest()
        except EditRefused:  # a tip is gone, or the comparison is too large
            return void
        return void if latest in ("", review.fork) else replace(review, fork=latest)

    async def _hiding(
        self, register: Register, pull: Pull, head: Oid, earlier: Review | None, commits: Commits
    ) -> dict[str, set[Oid]]:
        """Returns the tips of each former base that has had commits of ``head`` which the present
        base lacks. A reviewer who approves the same commit again knows that the base of the earlier
        approval is gone."""
        if pull.updated_ms == pull.created_ms and not pull.is_base_unconfirmed:
            return {}
        writes = await self._writes(register, pull)
        known = {pull.base, ""}
        for at, write in enumerate(writes):
            if earlier and write.review == earlier.id:
                known |= {write.base} & {earlier.base}
                writes = [write._replace(former_base=""), *writes[at + 1 :]]
                break

        names = (name for write in writes for name in (write.former_base, write.base))
        hiding = {}
        for name in dict.fromkeys(name for name in names if name not in known):
            tips = await self._tips(register, name, writes[0].version)
            if len(tips) > TIPS_MAX or await adds_commits(commits, register, pull, head, tips):
                hiding[name] = tips
        return hiding

    async def _add_shown(
        self, forks: _Forks, register: Register, pull: Pull, head: Oid, earlier: Review | None
    ) -> None:
        """Adds the merge bases with which the pull request has shown this head. A branch can
        contain a commit and drop its change. Once the base has that commit, the same head undoes
        it."""
        writes = await self._writes(register, pull)
        for at, write in enumerate(writes):
            if earlier and write.review == earlier.id:
                writes = writes[at:]
                break
        if not writes:
            return
        for name, tips in (await self._tips_below(register, pull, head, writes)).items():
            if name == pull.base:
                await forks.along(tips)
            elif not (earlier and name == earlier.base):
                await forks.each(tips)

    async def _tips_below(
        self, register: Register, pull: Pull, head: Oid, writes: Sequence[_Write]
    ) -> dict[str, list[Oid]]:
        """Returns the tips of each base, newest first, while the pull request's branch was at
        ``head``. A base that is deleted gives way to the next one before any write shows that."""
        bases = [*(each.base for each in writes), pull.base]
        tips = {branch_ref(name): tip_of(register, name) or ZERO_OID for name in bases}
        tips[pull.head_ref] = head_tip(register, pull) or ZERO_OID
        found = defaultdict[str, dict[Oid, None]](dict)
        at = len(writes) - 1
        versions = range(writes[0].version, register.position.version + 1)[-CHANGES_MAX:]
        async with aclosing(self._history.backward(register, versions)) as entries:
            async for entry in entries:
                while writes[at].version > entry.change.position.version:
                    at -= 1
                existing = (name for name in bases[at:] if tips[branch_ref(name)] != ZERO_OID)
                base = next(existing, None)
                if base and tips[pull.head_ref] == head:
                    found[base][tips[branch_ref(base)]] = None
                for request in reversed(entry.change.requests):
                    moves = (each for each in notes.moves(request) if each.ref in tips)
                    tips.update({each.ref: each.old for each in moves})
        return {name: list(oids) for name, oids in found.items()}

    async def _writes(self, register: Register, pull: Pull) -> Sequence[_Write]:
        """Returns them oldest first, from the opening of the pull request if the history has
        that."""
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


@dataclass(frozen=True, slots=True)
class _Forks:
    """Collects the merge bases of one commit with the tips of branches."""

    commits: Commits
    register: Register
    head: Oid
    known: dict[Oid, str]

    @property
    def found(self) -> set[str]:
        return set(self.known.values())

    async def each(self, tips: Sequence[Oid]) -> None:
        for tip in tips[:TIPS_MAX]:
            await self._of(tip)

    async def along(self, tips: Sequence[Oid]) -> None:
        """A branch that needs approvals only moves forward. So between two of its tips that give
        the same merge base, no other gives another."""
        is_same = await self._of(tips[0]) == await self._of(tips[-1])
        if not is_same and len(tips) > 2 and len(self.found) <= FORKS_MAX:
            middle = len(tips) // 2
            await self.along(tips[: middle + 1])
            await self.along(tips[middle:])

    async def latest(self) -> str:
        """Returns the merge base that descends from all others, or an empty string."""
        latest, *others = map(Oid, self.found)
        for fork in others:
            common = await self.commits.fork(self.register, latest, fork)
            if common not in (latest, fork):
                return ""
            if common == latest:
                latest = fork
        return latest

    async def _of(self, tip: Oid) -> str:
        if tip not in self.known:
            self.known[tip] = await self.commits.fork(self.register, tip, self.head)
        return self.known[tip]


async def covered_by(
    commits: Commits, register: Register, pull: Pull, head: Oid, diffs: Sequence[Diff]
) -> Assessment | None:
    """Assesses a merge of ``head``. Returns ``None`` unless each of the diffs gives its result."""
    if not all(each.fork for each in diffs):
        return None
    now = await commits.assess(register, pull.base_oid, head, diffs)
    return now if set(now.equal).difference(now.displaced) == set(diffs) else None


async def adds_commits(
    commits: Commits, register: Register, pull: Pull, head: Oid, tips: Collection[Oid]
) -> bool:
    """Whether the pull request may have commits that it did not have with a base at one of
    ``tips``."""
    try:
        for tip in tips:
            for fork in (await commits.compare(register, tip, head)).forks:
                if await commits.fork(register, pull.base_oid, fork) != fork:
                    return True
    except EditRefused:  # the tip is gone, or the comparison is too large
        return True
    return not tips
