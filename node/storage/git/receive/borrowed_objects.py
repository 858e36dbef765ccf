"""Finds the objects that a push uses without having sent them. Blocking."""

from collections.abc import Collection
from contextlib import ExitStack
from itertools import chain, islice
from typing import IO

from node.common.ports.errors import PackRefused
from node.protocol.model.ids import Oid
from node.storage.git.packs.packfile import MalformedPack, Pack
from node.storage.git.packs.scratch_repository import ScratchRepository

BORROWED_MAX = 100_000
_LIST = ("rev-list", "--objects", "--no-object-names", "--ignore-missing", "--stdin")


def borrowed(tip: Oid, known: Collection[Oid], scratch: ScratchRepository) -> set[Oid]:
    """Implements ``Quarantine.borrowed``. The scratch repository has only the push's pack, and
    borrows the repository's objects."""
    revisions = chain([tip], (f"^{oid}" for oid in known))
    bases = (index.with_suffix("") for index in (scratch.folder / "pack").glob("*.idx"))
    try:
        with ExitStack() as stack:
            packs = [stack.enter_context(Pack(base, scratch.object_format)) for base in bases]

            def select(listing: IO[bytes]) -> set[Oid]:
                listed = (Oid(line.strip().decode()) for line in listing)
                unsent = (oid for oid in listed if all(each.offset(oid) is None for each in packs))
                # git has appended the bases of a thin pack's deltas.
                appended = chain.from_iterable(each.late_bases() for each in packs)
                found = set(islice(chain(unsent, appended), BORROWED_MAX + 1))
                if len(found) > BORROWED_MAX:
                    raise PackRefused(
                        f"the commit needs over {BORROWED_MAX:,} objects that no branch has"
                    )
                return found

            return scratch.read(_LIST, select, revisions)
    except MalformedPack as error:
        raise PackRefused(f"the pack cannot be read: {error}") from error
