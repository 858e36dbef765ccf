"""Finds the pull requests that a commit belongs to. Nothing is stored for that.

A merge has brought a commit if the base has had it since, and not before. Among the merges into one
branch, that can only be the first whose result descends from the commit.
"""

from collections.abc import Mapping, Sequence
from itertools import islice

from node.protocol.model.ids import Oid
from node.protocol.model.register import Register
from node.records.pulls.commits import Commits
from node.records.pulls.records import Pull, Summary
from node.service.pulls.reads import PullReader, head_tip, tip_of
from node.service.pulls.store import CLOSED_REFS, Entry

BASES_MAX = 500
"""The merges into so many branches are examined."""


async def numbers_for(
    reader: PullReader, register: Register, commit: Oid, commits: Commits
) -> list[int]:
    """Returns the pull requests whose merges have brought the commit, the earliest first. Then come
    those whose head it is, and the open ones that propose it unless the default branch has it.
    Raises ``NodeError``. The caller checks rights."""
    opened = await reader.open_summaries(register)
    closed = await reader.store.entries(register, CLOSED_REFS)
    if not (opened or closed):
        return []
    merged = [entry for entry in closed if entry.summary.commit]
    default = register.refs.get(register.head)
    tips = _tips(register, opened, merged) | ({default.oid} if default else set())
    descendants = await commits.descendants(register, commit, sorted(tips))
    ranks = {oid: rank for rank, oid in enumerate([commit, *descendants])}

    firsts = await reader.store.load(register, _first_merges(merged, ranks))
    pulls = [each.pull for each in firsts if each.pull.base_oid not in ranks]
    brought = await _new_to_base(register, commit, pulls, commits)

    others = [each.number for each, _ in closed if commit in (each.head_oid, each.commit)]
    has_landed = default is not None and default.oid in ranks
    for each in opened:
        head = head_tip(register, each)
        is_proposed = head in ranks and tip_of(register, each.base) not in ranks
        if head == commit or (is_proposed and not has_landed):
            others.append(each.number)
    return list(dict.fromkeys([*brought, *sorted(others, reverse=True)]))


async def _new_to_base(
    register: Register, commit: Oid, pulls: Sequence[Pull], commits: Commits
) -> list[int]:
    """Returns the merged pull requests whose bases lacked the commit. This needs a question of its
    own, because a base may descend from the commit without being among the nearest descendants."""
    if not pulls:
        return []
    bases = sorted({pull.base_oid for pull in pulls})
    having = set(await commits.descendants(register, commit, bases))
    return [pull.number for pull in pulls if pull.base_oid not in having]


def _tips(register: Register, opened: Sequence[Summary], merged: Sequence[Entry]) -> set[Oid]:
    """Returns the tips of the open pull requests' branches, and of the latest merges' bases."""
    latest = sorted((entry.summary for entry in merged), key=lambda each: -each.number)
    bases = (tip_of(register, name) for name in dict.fromkeys(each.base for each in latest))
    of_open = (
        tip for each in opened for tip in (head_tip(register, each), tip_of(register, each.base))
    )
    return {*islice(filter(None, bases), BASES_MAX), *filter(None, of_open)}


def _first_merges(merged: Sequence[Entry], ranks: Mapping[Oid, int]) -> list[Entry]:
    """Returns each base's first merge among the ranked commits."""
    landed = ((entry.summary.commit, entry) for entry in merged)
    ranked = [(ranks[oid], entry) for oid, entry in landed if oid and oid in ranks]
    firsts: dict[str, Entry] = {}
    for _, entry in sorted(ranked, key=lambda pair: pair[0]):
        firsts.setdefault(entry.summary.base, entry)
    return list(firsts.values())[:BASES_MAX]
