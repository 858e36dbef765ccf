"""The refs that track synchronization between an outpost and its home repository. Only nodes may
write them. Because this state is stored in refs, it changes atomically with the branches, and
garbage collection keeps its objects (K3).

    refs/home/3/heads/main                      at the outpost: the last value of refs/heads/main
                                                known to home
    refs/home/receipts/1a2b3c4d                 at both ends: home's receipt for the last update
                                                from that outpost
    refs/conflicts/eu/heads/main/1a2b3c4d5e     at home, and so at every outpost: the losing value
                                                of a conflict

The ``3`` in the first example is the depth of the original ref. It prevents a directory/file
conflict between the entries for ``a`` and ``a/b`` while one ref replaces the other. Clients never
see ``refs/home/``.
"""

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from typing import Literal

from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.protocol.model.names import CONFLICTS_PREFIX, HIDDEN_PREFIX, REF_NAME_LENGTH_MAX
from node.protocol.model.refs import RefTable

Policy = Literal["keep-both", "last-writer-wins", "manual"]
"""How a conflict between an outpost and its home is decided."""

RECOVERED_PREFIX = "refs/recovered/"
"""Clients cannot write conflict refs, so a restore, an import or a mirror push stores them under
this prefix instead."""
KEPT_PREFIXES = CONFLICTS_PREFIX, RECOVERED_PREFIX

_RECEIPTS = f"{HIDDEN_PREFIX}receipts/"
_UNNAMED = "conflicts"


def common_ref(ref: str) -> RefName:
    depth = ref.count("/") + 1
    return RefName(f"{HIDDEN_PREFIX}{depth}{ref.removeprefix('refs')}")


def receipt_ref(outpost: str) -> RefName:
    """Returns an outpost's receipt ref.
    The ref is named after the random suffix of the outpost's ID."""
    return RefName(_RECEIPTS + outpost.rpartition("-")[2])


def is_receipt(ref: str) -> bool:
    return ref.startswith(_RECEIPTS)


def subject_of(ref: RefName) -> RefName:
    """The inverse of ``common_ref``.
    Any ref that ``common_ref`` did not produce is returned unchanged."""
    return RefName(f"refs/{ref.split('/', 3)[3]}") if ref.startswith(HIDDEN_PREFIX) else ref


def conflict_ref(region: str, ref: str, oid: Oid) -> RefName:
    return RefName(f"{CONFLICTS_PREFIX}{region}{ref.removeprefix('refs')}/{oid[:10]}")


def conflict_refs(region: str, ref: str, oid: Oid) -> Iterator[RefName]:
    """Yields possible ref names for the value that lost a conflict, best first.
    The last name is always usable."""
    name = conflict_ref(region, ref, oid)
    if len(name.encode()) <= REF_NAME_LENGTH_MAX:
        yield name
    yield RefName(f"{CONFLICTS_PREFIX}{region}/{_UNNAMED}/{oid}")


def conflict_of(name: str) -> tuple[str, RefName | None]:
    """Returns a conflict ref's region and original ref name.
    The name is ``None`` if the conflict ref does not encode it."""
    region, _, rest = name.removeprefix(CONFLICTS_PREFIX).partition("/")
    ref = rest.rpartition("/")[0]
    if ref.partition("/")[0] == _UNNAMED:
        return region, None
    return region, RefName(f"refs/{ref}")


def recovered_ref(ref: str) -> RefName:
    """Returns the name under which a conflict ref is copied.
    Any other ref is returned unchanged."""
    if ref.startswith(CONFLICTS_PREFIX):
        return RefName(RECOVERED_PREFIX + ref.removeprefix(CONFLICTS_PREFIX))
    return RefName(ref)


def is_kept_ref(ref: str, oid: Oid) -> bool:
    """Whether ``ref`` is a conflict ref or a copy of one.
    Such a ref's name ends in its object ID, unlike a user's ref."""
    return ref.startswith(KEPT_PREFIXES) and ref.rpartition("/")[2] in (oid[:10], oid)


def is_kept(refs: RefTable, region: str, ref: RefName, oid: Oid) -> bool:
    """Whether this value of ``ref`` is preserved in a conflict ref."""
    return oid != ZERO_OID and oid_of(refs, conflict_ref(region, ref, oid)) == oid


def is_unsent(outpost: RefTable, ref: RefName) -> bool:
    return oid_of(outpost, ref) != oid_of(outpost, common_ref(ref))


def oid_of(refs: RefTable, ref: RefName) -> Oid:
    found = refs.get(ref)
    return found.oid if found else ZERO_OID


def visible(refs: Iterable[RefName]) -> list[RefName]:
    """The names that clients see, sorted."""
    names = sorted(refs)
    del names[below(names, HIDDEN_PREFIX)]
    return names


def below(names: Sequence[RefName], prefix: str) -> slice:
    """The slice of the sorted ``names`` that begin with ``prefix``.
    The prefix must end in a slash."""
    # "0" follows "/".
    return slice(bisect_left(names, prefix), bisect_left(names, prefix[:-1] + "0"))
