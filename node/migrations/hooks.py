"""Gives owners to the webhooks that were added below level 4.

Old backups and exports bring such hooks back at any time, so a background job converts them
(``service/hooks/upkeep.py``).
"""

from collections.abc import Mapping
from datetime import UTC, datetime

from msgspec.structs import replace

from node.common.answers.records import ShownRecord
from node.records.access.hooks.hook_rights import creator_administers
from node.records.access.hooks.hooks import Deleted, Hook
from node.records.access.state import AccessState
from node.records.catalog.hook_edits import with_deleted, without

ANY_TIME = datetime.fromtimestamp(0, UTC)
"""A creator's rights do not expire."""


def migrated(access: AccessState, hook: Hook) -> Hook | None:
    """Gives an old hook to its repositories and owners, if its creator could add it again
    today. Otherwise it stays with its creator. In both cases it loses the names that its
    repositories have given up since it was added.

    An unreadable record may be the one that gives the creator its rights, so the hook stays as it
    is until that record is repaired."""
    if hook.owned is not None or access.unreadable:
        return hook
    result: Hook | None = replace(hook, owned=False)
    for pattern in hook.repos:
        listing = access.lists.get(access.lists.id_of(pattern))
        if not (result and listing and listing.last):
            continue
        step = listing.last
        if step.at_ms <= hook.since or access.lists.holder(pattern):
            continue
        if listing.state == "live" or listing.key != pattern:
            result = without(result, [pattern])
        else:
            erased_ms = 0 if listing.state == "trash" else step.at_ms
            result = with_deleted(result, Deleted(listing.key, step.version, erased_ms))
    if result is None:
        return None
    owned = all(creator_administers(access, hook, each, ANY_TIME) for each in result.scopes)
    return replace(result, owned=owned)


def as_migrated(
    wanted: Mapping[str, ShownRecord], present: Mapping[str, ShownRecord]
) -> dict[str, ShownRecord]:
    """Treats a hook of an earlier release as equal to the record that the cluster's migration has
    made of it."""
    result = dict(wanted)
    for name, record in wanted.items():
        migrated = {"owned": present.get(name, {}).get("owned"), **record}
        if migrated == present.get(name):
            result[name] = present[name]
    return result
