"""Refuses to add an SSH key again that would still not work.

Adding it again does not revive it, because its former maker may have the private key, and a script
that repeats its settings would then let that person back in.
"""

from collections.abc import Mapping
from datetime import datetime
from typing import Any

from node.records.access.credentials.ssh_keys import Key
from node.records.access.edit import Changed
from node.records.access.records import RecordRefused, keys_of
from node.records.access.rules import allowed_by, has_left
from node.records.access.state import AccessState


def check_added_again(
    access: AccessState, patch: Mapping[str, Any], changed: Changed, now: datetime
) -> None:
    """``changed`` is the result of the valid ``patch``. An entry with ``by`` comes from an export,
    and is stored as it is."""
    for holder, fields in patch.items():
        entries = (fields or {}).get("keys") or {}
        before = keys_of(access.record(holder))
        after = keys_of(changed.get(holder, access.record(holder)))
        for label in entries.keys() & before.keys() & after.keys():
            is_added = "key" in entries[label] and "by" not in entries[label]
            is_same = before[label].fingerprint == after[label].fingerprint
            why = is_added and is_same and _why_stopped(access, holder, after[label], now)
            if why:
                raise RecordRefused(
                    f"the key {label} exists already, and {why}: remove it, and then add a key"
                )


def _why_stopped(access: AccessState, holder: str, key: Key, now: datetime) -> str:
    if key.ended(now):
        return f"ended on {key.ends}"
    _, problem = allowed_by(access, holder, key)
    if problem and not has_left(access, holder):
        return "has stopped, because its creator has lost access"
    return ""
