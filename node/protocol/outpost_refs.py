"""The refs that only nodes write, for outposts. They are refs so that they change atomically with branches, and keep their
objects through a sweep (K3).

    refs/home/3/heads/main                      at the outpost: the value of refs/heads/main that home last knew
    refs/home/receipts/1a2b3c4d                 at both ends: what home last took from that outpost
    refs/conflicts/eu/heads/main/1a2b3c4d5e     at home, and so at every outpost: a value that lost

The number is the depth of the ref. It lets ``a`` and ``a/b`` both have a common value while one replaces the other. Clients
never see ``refs/home/``.
"""

from bisect import bisect_left
from collections.abc import Iterable, Iterator

from node.protocol.ids import Oid, RefName
from node.protocol.names import CONFLICTS_PREFIX, HIDDEN_PREFIX, REF_NAME_LENGTH_MAX

_RECEIPTS = f"{HIDDEN_PREFIX}receipts/"
_UNNAMED = "conflicts"


def common_ref(ref: str) -> RefName:
    return RefName(f"{HIDDEN_PREFIX}{ref.count('/') + 1}{ref.removeprefix('refs')}")


def receipt_ref(outpost: str) -> RefName:
    """An outpost's id ends in a random suffix."""
    return RefName(_RECEIPTS + outpost.rpartition("-")[2])


def is_receipt(ref: str) -> bool:
    return ref.startswith(_RECEIPTS)


def subject_of(ref: RefName) -> RefName:
    """The ref whose common value this is, or else the ref itself."""
    return RefName(f"refs/{ref.split('/', 3)[3]}") if ref.startswith(HIDDEN_PREFIX) else ref


def conflict_ref(region: str, ref: str, oid: Oid) -> RefName:
    return RefName(f"{CONFLICTS_PREFIX}{region}{ref.removeprefix('refs')}/{oid[:10]}")


def conflict_refs(region: str, ref: str, oid: Oid) -> Iterator[RefName]:
    """Names for a losing value, best first. The last one is never too long, and no other ref is in its way."""
    if len((name := conflict_ref(region, ref, oid)).encode()) <= REF_NAME_LENGTH_MAX:
        yield name
    yield RefName(f"{CONFLICTS_PREFIX}{region}/{_UNNAMED}/{oid}")


def conflict_of(name: str) -> tuple[str, RefName | None]:
    """The region of a conflict ref, and the ref that it is about, if its name tells that."""
    region, _, rest = name.removeprefix(CONFLICTS_PREFIX).partition("/")
    ref = rest.rpartition("/")[0]
    return region, None if ref.partition("/")[0] == _UNNAMED else RefName(f"refs/{ref}")


def visible(refs: Iterable[RefName]) -> list[RefName]:
    """The names that clients see, sorted."""
    names = sorted(refs)
    del names[bisect_left(names, HIDDEN_PREFIX) : bisect_left(names, HIDDEN_PREFIX[:-1] + "0")]  # "0" follows "/"
    return names
