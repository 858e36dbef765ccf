"""Renames accounts and groups, and translates the former names in exports and backups."""

from collections.abc import Iterator, Mapping
from functools import cache
from typing import cast

from node.cli.client.records import renames_in
from node.cli.client.writes import Ask, settled, write
from node.common.answers.names import OwnerRenamed
from node.common.answers.records import ShownRecord
from node.records.access.former_names import with_names

REQUEST_S = 120.0
"""A request outlasts the node's own limit if a repository's voters do not answer."""


def steps(
    url: str, kind: str, old: str, new: str, consent: Ask | None = None
) -> Iterator[OwnerRenamed]:
    """Repeats the request until the rename is finished, and yields each answer."""
    command = f"gitquorum {kind} rename {old} {new}"
    finished = False
    began = False
    ask_once = consent and cache(consent)
    while not finished:
        answer = write(
            url,
            "POST",
            f"/-/owners/{old}/rename",
            {"to": new},
            check_with=command,
            timeout_s=REQUEST_S,
            consent=ask_once,
        )
        is_refusal = not began and answer.status < 500
        failed = f"cannot rename {old}" if is_refusal else f"not finished (to resume: {command})"
        step = settled(answer, failed, OwnerRenamed)
        yield step
        finished = step["finished"]
        began = True


def renames_missing_from(
    present: Mapping[str, ShownRecord], saved: Mapping[str, ShownRecord]
) -> list[tuple[str, str, str]]:
    """Returns the (kind, old, new) of each saved rename whose owner still has its old name."""
    kinds = {old: present[old]["kind"] for old in renames_in(saved) if old in present}
    found = (
        (kind, old, saved[old]["renamed_to"]) for old, kind in kinds.items() if kind != "removed"
    )
    return [(kind, old, new) for kind, old, new in found if new not in present]


def without_reversed(
    present: Mapping[str, ShownRecord], saved: Mapping[str, ShownRecord]
) -> dict[str, ShownRecord]:
    """Omits the former names to which their owners have returned in ``saved``, so that those
    renames count as missing."""
    earlier = renames_in(saved)
    return {
        name: record
        for name, record in present.items()
        if earlier.get(record.get("renamed_to", "")) != name
    }


def in_present_names(
    saved: Mapping[str, ShownRecord], present: Mapping[str, ShownRecord]
) -> dict[str, ShownRecord]:
    """Rewrites saved records to use the names that their accounts and groups have now.
    Repositories keep their names."""
    earlier = renames_in(saved)
    living = {name for name, record in saved.items() if record.get("kind") in ("user", "group")}
    # Those are two owners.
    later = {old: new for old, new in renames_in(present).items() if not {old, new} <= living}

    def name_of(name: str) -> str:
        then = earlier.get(name, name)
        return later.get(then, then)

    if not (earlier or later):
        return dict(saved)
    result = {
        name_of(name): cast("ShownRecord", with_names(record, name_of))
        for name, record in saved.items()
        if name not in earlier
    }
    former = {name: name_of(name) for name in (*earlier, *later)}
    return {
        old: ShownRecord(kind="removed", renamed_to=new)
        for old, new in former.items()
        if new in result
    } | result
