"""Parses the two request headers that set a read's freshness, in REST and git alike, and builds the
response headers.

    X-Gitquorum-Consistency: linearizable | bounded=10 | local     the default is the node's setting
    X-Gitquorum-Min-Version: 42                                    serve nothing before version 42

An invalid value is refused (400). It is never replaced by the default, because the client would
then rely on a guarantee that the node did not give.
"""

import math
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from api.problems import problem
from node.common.ports.errors import ReadUnavailable
from node.config import Config
from node.config.replication import CONSISTENCIES, check_consistency
from node.protocol.model.ids import Position
from node.service.access.authorizer import Access
from node.service.read.reads import Bounded, Consistency, ReadConsistency
from node.service.routing import current

CONSISTENCY_HEADER = "X-Gitquorum-Consistency"
MIN_VERSION_HEADER = "X-Gitquorum-Min-Version"
VERSION_HEADER = "X-Gitquorum-Version"
AGE_HEADER = "X-Gitquorum-Age"
DIGEST_HEADER = "X-Gitquorum-Digest"
OUTPOST_HEADER = "X-Gitquorum-Outpost"
OUTPOST_VERSION_HEADER = "X-Gitquorum-Outpost-Version"

VERSION_MAX = 2**53 - 1
"""The largest whole number that every JSON reader represents exactly."""

_VERSION = re.compile(r"[0-9]{1,16}")


@dataclass(frozen=True, slots=True)
class Freshness:
    """The consistency that one read requires."""

    consistency: ReadConsistency
    at_least: int = 0


def freshness_of(
    consistency: Sequence[str], min_version: Sequence[str], config: Config
) -> Freshness:
    """Parses the consistency and minimum-version headers.
    Raises a ``Problem`` (400) that lists the allowed values."""
    return Freshness(_consistency(consistency, config), _version(min_version))


async def refresh_records(access: Access, headers: Mapping[str, str]) -> None:
    """Refreshes the access records before they are shown. Without a majority, the node's own
    records are still useful, so this raises ``ReadUnavailable`` only if the request itself asks for
    a linearizable read."""
    asked = headers.get(CONSISTENCY_HEADER, "").strip().lower()
    needed = asked == Consistency.LINEARIZABLE.value
    is_fresh = await access.try_refresh(needed=needed)
    if needed and not is_fresh:
        raise ReadUnavailable(
            "this node cannot confirm the access records without a majority: try again, "
            "or ask another node"
        )


def _consistency(given: Sequence[str], config: Config) -> ReadConsistency:
    request = current()
    default = (request.consistency if request else "") or config.consistency
    try:
        (value,) = [check_consistency(each.strip().lower()) for each in given] or [default]
    except ValueError:  # the header is repeated, or its value is unknown
        raise problem(
            "bad-header", f"{CONSISTENCY_HEADER} must be {CONSISTENCIES}, given once."
        ) from None
    kind, _, seconds = value.partition("=")
    return Bounded(float(seconds)) if seconds else Consistency(kind)


def _version(given: Sequence[str]) -> int:
    if not given:
        return 0
    value = given[0].strip()
    if len(given) > 1 or not _VERSION.fullmatch(value) or int(value) > VERSION_MAX:
        raise problem(
            "bad-header",
            f"{MIN_VERSION_HEADER} must be given once, as an integer from 0 to {VERSION_MAX}. "
            f"Use the version from {VERSION_HEADER} or from the output of a push.",
        )
    return int(value)


def consistency_headers(consistency: ReadConsistency) -> dict[str, str]:
    """Returns the headers that state a response's freshness. The age is rounded up.
    Outposts always report ``local``."""
    request = current()
    if request and request.outpost:
        consistency = Consistency.LOCAL
    if isinstance(consistency, Bounded):
        return {
            CONSISTENCY_HEADER: consistency.value,
            AGE_HEADER: f"{math.ceil(1000 * consistency.age_s) / 1000:.3f}",
        }
    return {CONSISTENCY_HEADER: consistency.value}


def position_headers(position: Position | None) -> dict[str, str]:
    """Returns the headers that state which repository version was served.
    Error responses state this node's current version."""
    if position is None:
        return {}
    request = current()
    if request and request.outpost:  # an outpost has its own version numbers
        return {OUTPOST_HEADER: request.outpost, OUTPOST_VERSION_HEADER: str(position.version)}
    return {VERSION_HEADER: str(position.version), DIGEST_HEADER: str(position.digest)}
