"""Writes many small edits of records in few requests."""

import json
from collections.abc import Iterable, Iterator, Sequence
from functools import reduce
from typing import NamedTuple

from node.cli.client.errors import CommandError, Exit
from node.cli.client.records import REQUEST_BYTES_MAX, Patch, change
from node.cli.client.writes import Ask, Outdated
from node.cli.importing.people.marks import Records
from node.records.access.basis import basis_of

EDITS_MAX = 200
"""How many edits share a request. Each changes at most two records."""


class Edit(NamedTuple):
    """An atomic change."""

    patch: Patch
    failed: str
    """What a refusal means."""


def write_edits(
    url: str,
    records: Records,
    edits: Iterable[Edit],
    *,
    settles_later: bool = False,
    consent: Ask | None = None,
) -> list[str]:
    """Applies the edits to the cluster and to ``records``. A refused edit holds up no other, and
    the result has the reasons. Raises ``Outdated``, other ``CommandError`` and ``NodeSilent``."""

    def write(batch: Sequence[Edit]) -> list[str]:
        patch = reduce(_joined, (each.patch for each in batch), Patch())
        try:
            change(
                url,
                patch,
                batch[0].failed if len(batch) == 1 else "the people were not imported",
                check_with="gitquorum access log",
                wikis=False,
                basis=basis_of(patch, records.all.get),
                settles_later=settles_later,
                consent=consent,
            )
        except CommandError as error:
            if isinstance(error, Outdated) or error.code in (Exit.UNAVAILABLE, Exit.UNKNOWN):
                raise
            half = len(batch) // 2
            return write(batch[:half]) + write(batch[half:]) if half else [str(error)]
        records.apply(patch)
        return []

    return [problem for batch in _batches(edits) for problem in write(batch)]


def _batches(edits: Iterable[Edit]) -> Iterator[list[Edit]]:
    batch: list[Edit] = []
    size_bytes = 0
    for edit in edits:
        more = len(json.dumps(edit.patch))
        if batch and (size_bytes + more > REQUEST_BYTES_MAX or len(batch) == EDITS_MAX):
            yield batch
            batch = []
            size_bytes = 0
        batch.append(edit)
        size_bytes += more
    if batch:
        yield batch


def _joined(one: Patch, other: Patch) -> Patch:
    """Unlike a merge, this keeps the removals."""
    both = dict(one)
    for name, value in other.items():
        are_nested = isinstance(value, dict) and isinstance(one.get(name), dict)
        both[name] = _joined(one[name], value) if are_nested else value
    return both
