"""Decides which statuses the compaction of a log keeps.

Invariant: dropping statuses never improves a combined status, now or after later statuses. The
latest status of a context is therefore dropped only if it is a success. Everything else that is
dropped is history, which no combined status depends on. If a rule lists the reporters of a context,
that may count an earlier status (``summary.py``), so each creator's latest must be a success.
"""

from collections import defaultdict
from collections.abc import Container, Iterable, Sequence

import msgspec
from msgspec import structs

from node.protocol.model.register import Register
from node.protocol.model.times import Now
from node.service.metadata.records import Status

KEEP_MS = 400 * 86_400_000
"""How long a commit's statuses are kept after its last status."""
HISTORY_MAX = 500
"""How many of a commit's newest statuses are kept, in addition to each creator's latest status of
every context."""
REPOSITORY_BYTES_MAX = 100_000_000
"""If a repository has more statuses than this, each log is cut to its share."""
LOG_BYTES_MAX = 32 * 1024**2
"""A larger log is also cut to its share. If it stays larger, it takes no new contexts."""
LOGS = 256

DECODER = msgspec.json.Decoder(Status)
_ENCODER = msgspec.json.Encoder()


def encoded(statuses: Iterable[Status]) -> bytes:
    """Returns the lines of a log.
    A status without rights omits that last field."""
    return _ENCODER.encode_lines(statuses).replace(b",null]\n", b"]\n")


def share_bytes() -> int:
    return REPOSITORY_BYTES_MAX // LOGS


def compacted(
    text: bytes, register: Register, now: Now | None, limited: Container[str] = (), *, crowded: bool
) -> bytes:
    """Returns the log without expired statuses. Nothing expires if ``now`` is unknown. If the
    repository is ``crowded``, the least recently updated commits expire early. The tips of branches
    and tags never expire. ``limited`` has the case-folded contexts whose reporters a rule lists."""
    tips = {
        ref.peeled or ref.oid
        for name, ref in register.refs.items()
        if name.startswith(("refs/heads/", "refs/tags/"))
    }
    by_commit = defaultdict[str, list[Status]](list)
    for status in reversed(DECODER.decode_lines(text)):
        by_commit[status.commit].append(_corrected(status, now) if now else status)
    kept = set[Status]()
    room = share_bytes()
    for commit, statuses in by_commit.items():
        needed = {*statuses[:HISTORY_MAX], *_latest_of_each_creator(statuses)}
        if commit not in tips:
            unsuccessful = _unsuccessful(statuses, limited)
            is_expired = now and now.passed(max(map(_kept_from_ms, statuses)) + KEEP_MS)
            if is_expired or (crowded and room <= 0):
                needed = unsuccessful
            room -= len(encoded(needed - unsuccessful))
        kept |= needed
    return encoded(sorted(kept, key=lambda status: status.id))


def latest(statuses: Sequence[Status]) -> list[Status]:
    """Returns the latest status of each context, ignoring the context's case.
    ``statuses`` must be sorted newest first."""
    return list({status.context.casefold(): status for status in reversed(statuses)}.values())


def _unsuccessful(statuses: Sequence[Status], limited: Container[str]) -> set[Status]:
    """Returns the statuses that never expire. If a limited context has not passed for one creator,
    the others' reports stay too, because one of them may have replaced that result."""
    each_latest = {
        (status.context.casefold(), status.creator, status.rights): status
        for status in reversed(statuses)
        if status.context.casefold() in limited
    }
    unpassed = {key[0] for key, status in each_latest.items() if status.state != "success"}
    found = {status for status in latest(statuses) if status.state != "success"}
    return found | {status for key, status in each_latest.items() if key[0] in unpassed}


def _latest_of_each_creator(statuses: Sequence[Status]) -> list[Status]:
    """A rule may count only some creators, and only with some rights, so other reports must not
    displace their statuses. A success does not displace a failure either, because only the failure
    counts if the rights are unknown."""
    found = {}
    for status in reversed(statuses):
        found[
            status.context.casefold(), status.creator, status.rights, status.state == "success"
        ] = status
    return list(found.values())


def _corrected(status: Status, now: Now) -> Status:
    """Moves the start of the retention period to the present, if a fast clock has put it in the
    future."""
    return (
        structs.replace(status, kept_from_ms=now.latest_ms)
        if now.ahead(_kept_from_ms(status))
        else status
    )


def _kept_from_ms(status: Status) -> int:
    return status.kept_from_ms or status.at_ms
