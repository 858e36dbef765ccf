"""Pure functions that apply a recovery to the list of repositories, in the style of
``repository_edits.py``.

A recovery abandons an ID. If a copy survives, it gets a new ID, called the *successor*. One atomic
write moves the name, former names, state and outposts to the successor.
``quorum_loss/recoverer.py`` describes the steps before that write.
"""

import re
from collections.abc import Iterable
from hashlib import sha256

import msgspec
from msgspec.structs import replace

from node.protocol.model.ids import RepoId
from node.records.access.records import tag_of
from node.records.catalog import outpost_edits as outposts
from node.records.catalog.repositories import Entry, Listing, Lists, entry_tag
from node.records.catalog.repository_edits import SEGMENT_MAX, Tags, listed

SUFFIX_DIGITS = 12


def successor_prefix(repository: str) -> str:
    owner, _, name = repository.partition("/")
    return f"{owner}/{name[: SEGMENT_MAX - SUFFIX_DIGITS - 1]}-"


def successor_id(repository: str, seed: str) -> RepoId:
    return RepoId(successor_prefix(repository) + sha256(seed.encode()).hexdigest()[:SUFFIX_DIGITS])


def may_succeed(later: str, earlier: str) -> bool:
    """Whether one or more recoveries could have turned the ID ``earlier`` into the ID ``later``."""
    suffix = f"-[0-9a-f]{{{SUFFIX_DIGITS}}}"
    shortened = "(-[0-9a-f]*)?" if len(later.partition("/")[2]) == SEGMENT_MAX else ""
    return bool(
        re.fullmatch(
            f"{re.escape(successor_prefix(earlier)[:-1])}({suffix})*{shortened}{suffix}", later
        )
    )


def abandoned(lists: Lists, repositories: Iterable[RepoId]) -> Tags:
    """Abandons these repositories. An outpost is also removed from its home's listing."""
    tags: Tags = {}
    for repository in repositories:
        now = lists.updated(tags)
        outpost = now.outpost(repository)
        if outpost:
            tags |= outposts.abandoned(now, now.home_id(repository), outpost)
        else:
            given_up = replace(
                _listing(now, repository),
                state="abandoned",
                pending=False,
                settings=None,
                outposts=(),
            )
            tags |= listed(now, repository, given_up)
    return tags


def succeeded(lists: Lists, old_id: RepoId, new_id: RepoId, names: Iterable[str]) -> Tags:
    """Replaces ``old_id`` with ``new_id`` after a recovery.
    Settings and hooks are keyed by name, so they need no change."""
    before = _listing(lists, old_id)
    new = _listing(lists, new_id)
    tags = abandoned(lists, [old_id])
    tags |= listed(
        lists.updated(tags),
        new_id,
        replace(before, nodes=new.nodes, placed_by=new.placed_by, pending=False),
    )
    for each in before.outposts:
        tags |= listed(lists, each.id, replace(_listing(lists, each.id), outpost_of=new_id))
    now = lists.updated(tags)
    for name in (name for name in names if now.id_of(name) == old_id):
        entry: Entry = now.entries[name]
        tags[entry_tag(name)] = msgspec.json.encode(
            replace(entry, leads_to=new_id, revision=entry.revision + 1)
        )
    return tags


def detached(lists: Lists, outpost: RepoId, new_id: RepoId, name: str) -> Tags:
    """Abandons an outpost, and lists its recovered copy as a separate private repository.
    ``name`` must be unused."""
    tags = abandoned(lists, [outpost])
    own = replace(_listing(lists, new_id), name=name, state="live", follows="")
    return tags | listed(lists.updated(tags), new_id, own) | {tag_of(name.lower()): None}


def _listing(lists: Lists, repository: RepoId) -> Listing:
    listing = lists.get(repository)
    assert listing is not None, "entries are never removed (N1)"
    return listing
