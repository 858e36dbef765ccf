"""What a node has measured on its links for ``doctor``. These are not part of the public API."""

from typing import Literal, NotRequired, TypedDict

LOOKUP_S_MAX = 3.0
"""A node waits this long for DNS."""
SURVEY_S_MAX = 7.0
"""A node answers after this long, with what it has measured by then."""

ProbeResult = Literal["ok", "failed", "refused"]
"""A refusal says nothing about the link."""


class Link(TypedDict):
    """The link from the answering node to one peer. A missing field was not measured."""

    node_id: str
    url: str
    lookup_s: NotRequired[float]
    """``LOOKUP_S_MAX`` if DNS did not answer in time."""
    lookup_error: NotRequired[str]
    small: NotRequired[ProbeResult]
    """A small request on a new connection."""
    round_trip_s: NotRequired[float]
    """How long that request took, with the handshakes."""
    error: NotRequired[str]
    """Why it failed or was refused."""
    timed_out: NotRequired[bool]
    accepts_tcp: NotRequired[bool]
    """Measured only if it failed."""
    sends_heartbeats: NotRequired[bool]
    """Whether the peer has reached the answering node meanwhile. Measured only if it failed."""
    large_out: NotRequired[ProbeResult]
    large_in: NotRequired[ProbeResult]


class Links(TypedDict):
    links: list[Link]


class Rates(TypedDict):
    """The rates to and from one peer, in Mbit/s. Other traffic on the link lowers them.
    A missing field was not measured."""

    out_mbit_per_s: NotRequired[float]
    in_mbit_per_s: NotRequired[float]
    size_mbit: NotRequired[float]
    """How much was sent each way."""
    round_trip_s: NotRequired[float]
