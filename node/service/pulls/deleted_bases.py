"""Finds the branch that takes the place of a deleted base.

If a base was merged and then deleted, that is the branch that it was merged into. So a stacked pull
request outlives the one below it. The merges are among the closed pull requests, which may be many.
A node therefore remembers what it has found in each index, and reads only those that have changed.
"""

from collections.abc import Collection, Iterable, Mapping, Set
from typing import NamedTuple

from node.common.lru_cache import LruCache
from node.protocol.model.ids import Oid, RefName, RepoId
from node.protocol.model.register import Register
from node.records.pulls.records import OPEN_MAX, Summary, branch_ref
from node.service.pulls.store import CLOSED_REFS, OPEN_REFS, PullStore

STACK_DEPTH_MAX = 16
"""Through how many merged pull requests a deleted base is followed."""
REMEMBERED_MAX = 100_000
"""How many branches and indexes a node remembers for all repositories together."""
BRANCHES_MAX = 4 * OPEN_MAX
"""Beyond so many branches of one repository, those that nobody asks for are forgotten."""


class _Index(NamedTuple):
    oid: Oid
    merges: Mapping[str, Summary]
    """The last merge of each branch that was looked for."""


class _Search(NamedTuple):
    branches: Set[str] = frozenset()
    indexes: Mapping[RefName, _Index] = {}
    merged_into: Mapping[str, str] = {}


class DeletedBases:
    """Methods raise ``NodeError``."""

    def __init__(self, store: PullStore) -> None:
        self._store = store
        self._searches = LruCache[RepoId, _Search](REMEMBERED_MAX)

    async def replacements(self, register: Register, bases: Collection[str]) -> dict[str, str]:
        """Returns the replacement of each of the branches that is deleted, and has one."""
        lower = {base: base for base in bases if not _exists(register, base)}
        found: dict[str, str] = {}
        for _ in range(STACK_DEPTH_MAX):
            if not lower:
                break
            merged_into = await self._merged_into(register, set(lower.values()))
            lower = {base: merged_into[name] for base, name in lower.items() if name in merged_into}
            found |= {base: name for base, name in lower.items() if _exists(register, name)}
            lower = {base: name for base, name in lower.items() if base not in found}
        return found

    async def _merged_into(self, register: Register, branches: Set[str]) -> Mapping[str, str]:
        search = self._searches.get(register.repository) or _Search()
        if not branches <= search.branches:
            # Callers ask for one base at a time, and each new branch costs a full search.
            kept = search.branches if len(search.branches) < BRANCHES_MAX else ()
            search = _Search({*branches, *kept, *await self._deleted_bases(register)})

        tips = {ref: tip.oid for ref in CLOSED_REFS if (tip := register.refs.get(ref))}
        current = {ref: each for ref, each in search.indexes.items() if tips.get(ref) == each.oid}
        if tips and len(tips) == len(current) == len(search.indexes):
            return search.merged_into

        outdated = [ref for ref in tips if ref not in current]
        read = await self._store.indexes(register, outdated)
        for ref, summaries in zip(outdated, read, strict=True):
            wanted = (each for each in summaries if each.branch in search.branches)
            current[ref] = _Index(tips[ref], _last_merges(wanted))
        last = _last_merges(each for index in current.values() for each in index.merges.values())
        merged_into = {head: each.base for head, each in last.items()}

        merges = sum(len(index.merges) for index in current.values())
        size = 1 + len(search.branches) + len(current) + merges
        self._searches.put(
            register.repository, _Search(search.branches, current, merged_into), size
        )
        return merged_into

    async def _deleted_bases(self, register: Register) -> set[str]:
        indexes = await self._store.indexes(register, OPEN_REFS)
        bases = {each.base for summaries in indexes for each in summaries}
        return {base for base in bases if not _exists(register, base)}


def _exists(register: Register, branch: str) -> bool:
    return branch_ref(branch) in register.refs


def _last_merges(summaries: Iterable[Summary]) -> dict[str, Summary]:
    merged = [each for each in summaries if each.state == "merged"]
    return {str(each.head): each for each in sorted(merged, key=lambda each: each.number)}
