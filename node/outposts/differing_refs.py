"""Finds the refs that differ between an outpost and its home repository. The cost depends only on the number of changes."""

import asyncio
from collections.abc import Callable, Sequence

from node.protocol.model.ids import RefName
from node.protocol.model.outpost_refs import is_receipt, subject_of
from node.protocol.model.refs import EMPTY, RefTable


class DifferingRefs:
    """Tracks the refs that satisfy a condition. Rechecks a ref only when its value or its common value changes."""

    def __init__(self, tables: int) -> None:
        self._refs: set[RefName] = set()
        self._tables: Sequence[RefTable] = (EMPTY,) * tables

    async def update(self, differs: Callable[[RefName], bool], *tables: RefTable) -> set[RefName]:
        def recompute() -> set[RefName]:
            changed = (ref for new, old in zip(tables, self._tables, strict=True) for ref in new.keys_changed_since(old))
            refs = {subject_of(ref) for ref in changed if not is_receipt(ref)}
            return (self._refs - refs).union(filter(differs, refs))

        if any(new is not old for new, old in zip(tables, self._tables, strict=True)):
            self._refs, self._tables = await asyncio.to_thread(recompute), tables
        return self._refs
