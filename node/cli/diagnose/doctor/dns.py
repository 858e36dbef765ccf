"""Checks how quickly the nodes' names are resolved, on this machine and on the nodes."""

import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import NamedTuple
from urllib.parse import urlsplit

from node.cli.client.connection import names, proxy
from node.cli.client.rest import at_once
from node.cli.deploy.local.home import Cluster
from node.cli.diagnose.doctor.statuses import NODES_AT_ONCE
from node.common.answers.links import LOOKUP_S_MAX, Link
from node.service.checks.check import Check, listed

SLOW_S = 1.0
TIMEOUT_S = 6.0
"""By default, a dead resolver delays a lookup by 5 s."""


class _Lookup(NamedTuple):
    host: str
    took_s: float


def names_resolve_here(cluster: Cluster) -> list[Check]:
    """Runs before the nodes are queried, whose timeouts are too short for a slow lookup."""
    direct = [node for node in cluster.nodes if node.address and not proxy.proxy_for(node.address)]
    hosts = sorted({_host(node.address) for node in direct})
    return _slow_lookups("this machine", at_once(_look_up, hosts, NODES_AT_ONCE), TIMEOUT_S)


def names_resolve_on(node: str, links: Sequence[Link]) -> list[Check]:
    lookups = [
        _Lookup(_host(link["url"]), link["lookup_s"]) for link in links if "lookup_s" in link
    ]
    found = _slow_lookups(node, lookups, LOOKUP_S_MAX)
    # A name that nothing resolves may belong to a stopped pod, which other checks report.
    unresolved = [
        _host(link["url"]) for link in links if "lookup_error" in link and link.get("small") == "ok"
    ]
    if unresolved and not found:
        detail = f"{node} cannot resolve {listed(unresolved)}, and uses the last known address"
        fix = f"restore the DNS record; test it on {node} with: getent ahosts {unresolved[0]}"
        found.append(Check("dns", "problem", detail, fix))
    return found


def _look_up(host: str) -> _Lookup:
    began_at = time.monotonic()
    with suppress(OSError):  # the query of that node reports it
        names.addresses_of(host, TIMEOUT_S)
    return _Lookup(host, time.monotonic() - began_at)


def _slow_lookups(place: str, lookups: Iterable[_Lookup], timeout_s: float) -> list[Check]:
    slowest = max(lookups, key=lambda each: each.took_s, default=None)
    if slowest is None or slowest.took_s < SLOW_S:
        return []
    took = f"more than {timeout_s:g}" if slowest.took_s >= timeout_s else f"{slowest.took_s:.1f}"
    detail = f"slow DNS: on {place}, a lookup of {slowest.host} takes {took} s"
    fix = (
        "repair or remove the resolver in its /etc/resolv.conf that does not answer; "
        f"test with: time getent ahosts {slowest.host}"
    )
    return [Check("dns", "problem", detail, fix)]


def _host(url: str) -> str:
    return urlsplit(url).hostname or ""
