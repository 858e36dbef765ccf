"""Limits the packs that travel inside a message, and estimates a message's time on a thin link.

A prepare, a promise and a delegation each hold a change or a request. Their sender cannot see how
much has arrived, so it allows for the slowest supported link before it takes silence for a loss
(C16). This affects only liveness: a voter downloads the packs that a message lacks (O1).
"""

from collections.abc import Iterable

from node.protocol.messages import TINY_PACK_BYTES_MAX, InlinePack
from node.protocol.model.change import Change, PackRef, Request

SLOWEST_BYTES_PER_S = 250_000
"""The speed of the slowest supported link, 2 Mbit/s."""

CARRIED_BYTES_MAX = 256 * 1024
"""The maximum total size of the packs in one prepare, promise or delegation."""

REPEATED_BYTES_MAX = 8 * 1024
"""The same limit for a repeated request. Packs this small cost less than a download."""

NEGLIGIBLE_BYTES = 16 * 1024
"""The ordinary timeouts cover a message that is smaller than this."""

# The encoded sizes of a message's parts, apart from names and object IDs.
_UPDATE_BYTES = 48
_PACK_REF_BYTES = 288


def carried(packs: Iterable[InlinePack], *, repeat: bool = False) -> tuple[InlinePack, ...]:
    """Returns the packs that travel inside a message. The receiver downloads the others.
    A ``repeat`` has almost none, because the first copy may still be on its way."""
    chosen = []
    left = REPEATED_BYTES_MAX if repeat else CARRIED_BYTES_MAX
    for pack in packs:
        size = len(pack.pack) + len(pack.index)
        if size <= min(left, TINY_PACK_BYTES_MAX):
            chosen.append(pack)
            left -= size
    return tuple(chosen)


def transit_s(work: Change | Request | None, copies: int = 1) -> float:
    """How long ``copies`` of the message with ``work`` may need on the slowest link.
    It is exactly 0 for a small message."""
    size = message_bytes(work) if work else 0
    return 0.0 if size < NEGLIGIBLE_BYTES else copies * size / SLOWEST_BYTES_PER_S


def message_bytes(work: Change | Request) -> int:
    """Estimates the encoded size of the ref updates and packs in the message with ``work``."""
    requests = work.requests if isinstance(work, Change) else (work,)
    updates = sum(
        _UPDATE_BYTES + len(update.ref) + len(update.old) + len(update.new + (update.peeled or ""))
        for request in requests
        for update in request.updates
    )
    in_base64 = min(tiny_bytes(work.packs), CARRIED_BYTES_MAX) * 4 // 3
    return updates + len(work.packs) * _PACK_REF_BYTES + in_base64


def tiny_bytes(packs: Iterable[PackRef]) -> int:
    """The total size of the packs that are tiny enough to travel inside a message."""
    sizes = (pack.size_bytes + pack.index_size_bytes for pack in packs)
    return sum(size for size in sizes if size <= TINY_PACK_BYTES_MAX)
