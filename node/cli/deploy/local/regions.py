"""The regions of a local cluster: their command-line options, and the addresses used between
regions.

To reach a node in another region, a node in region N connects to ``127.0.2.N`` at the target node's
port. The link listens there. So the link needs no extra ports, and the address identifies the
source region. The broker is in the first region.
"""

import re

from node.cli.client.errors import CommandError, Exit
from node.cli.deploy.local.home import SSH_ABOVE, Cluster, ClusterNode
from node.records.catalog.node_edits import REGION_PATTERN

HOME_NODES = 3
OTHER_NODES = 2
ROUND_TRIP_MS_MAX = 10_000
BITS_PER_S_MIN = 64_000
ACCESS_MAX_AGE_S = 86_400
"""The ``access_max_age_s`` for nodes outside the home region.
By default, an isolated node stops serving after ten seconds."""

_REGION = re.compile(rf"({REGION_PATTERN.strip('^$')})(?::([0-9]{{1,3}}))?")
_NUMBER = r"([0-9]{1,9}(?:\.[0-9]{1,9})?) ?"


def parse_regions(text: str) -> dict[str, int]:
    """Parses text such as ``us,eu:1`` into the number of nodes in each region.
    Raises ``CommandError`` (USAGE)."""
    counts: dict[str, int] = {}
    for part in text.split(","):
        found = _REGION.fullmatch(part.strip())
        if not found:
            raise CommandError(
                f"--regions: {part!r} is not a region; use names made of lower-case letters, "
                "digits and '-', each with an optional number of nodes: us,eu or us:3,eu:1",
                Exit.USAGE,
            )
        if found[1] in counts:
            raise CommandError(f"--regions names {found[1]} twice", Exit.USAGE)
        counts[found[1]] = int(found[2] or (OTHER_NODES if counts else HOME_NODES))
        if not counts[found[1]]:
            raise CommandError(f"--regions: {found[1]} needs at least one node", Exit.USAGE)
    if len(counts) < 2:
        raise CommandError(
            "--regions needs at least two regions, such as us,eu; the first is the home region",
            Exit.USAGE,
        )
    return counts


def parse_delay(text: str) -> float:
    """Returns the round-trip time in milliseconds. Raises ``CommandError`` (USAGE)."""
    found = re.fullmatch(f"{_NUMBER}(ms|s)", "0ms" if text == "0" else text)
    if found:
        unit_ms = 1000 if found[2] == "s" else 1
        round_trip_ms = float(found[1]) * unit_ms
        if round_trip_ms <= ROUND_TRIP_MS_MAX:
            return round_trip_ms
    raise CommandError(
        f"--delay must be a round-trip time from 0 to 10s, such as 80ms or 0.5s, not {text!r}",
        Exit.USAGE,
    )


def parse_bandwidth(text: str) -> int:
    """Returns the bandwidth in bits per second, or 0 for no limit.
    Raises ``CommandError`` (USAGE)."""
    if text == "unlimited":
        return 0
    found = re.fullmatch(f"{_NUMBER}([kmg])bit(?:/s)?", text.lower())
    if found:
        unit = {"k": 10**3, "m": 10**6, "g": 10**9}[found[2]]
        bits_per_s = round(float(found[1]) * unit)
        if bits_per_s >= BITS_PER_S_MIN:
            return bits_per_s
    raise CommandError(
        f"invalid --bandwidth {text!r}: must be 'unlimited' or a rate of at least 64kbit, "
        "such as 100Mbit",
        Exit.USAGE,
    )


def link_host(cluster: Cluster, source: str) -> str:
    return f"127.0.2.{cluster.regions.index(source) + 1}"


def url_from(cluster: Cluster, source: str, node: ClusterNode) -> str:
    """Returns the URL at which region ``source`` reaches ``node``."""
    return node.url if source == node.region else f"http://{link_host(cluster, source)}:{node.port}"


def broker_address(cluster: Cluster, source: str) -> tuple[str, int]:
    """Returns the address at which another region reaches the broker.
    The port is node-1's SSH port, unused on the link."""
    first = cluster.nodes[0]
    base_port = first.port - int(first.id.removeprefix("node-")) + 1
    return link_host(cluster, source), base_port + SSH_ABOVE
