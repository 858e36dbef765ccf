"""Tells the peers a new pod's IP address, which DNS caches would hide from them for half a minute
or more.

Such a *hint* only anticipates what DNS will answer for the node's URL, so I9 and the checks of TLS
apply unchanged:

    who gives it      a process whose URL's host is its own pod's name, as the kubelet has written
                      it into /etc/hosts. A copy in another namespace or on a machine has no such
                      entry, and cannot draw traffic to itself
    who takes it      a peer that has verified the heartbeat's signature, and found no other process
                      at the URL
    for how long      ``GIVEN_S`` from the start of the process. A heartbeat without a hint returns
                      the peer to DNS

Two pods that have both just restarted know only each other's old address. So the other nodes pass
on the hints that work.
"""

import math
from collections.abc import Container, Iterable
from dataclasses import dataclass
from ipaddress import ip_address
from urllib.parse import urlsplit

from msgspec import structs

from node.cluster.peers.nodes import Nodes
from node.common.platform.installation import helm_release
from node.common.ports.system import Clock
from node.protocol.messages import Ping, PodHints, Pong
from node.protocol.model.ids import NodeId

GIVEN_S = 300.0
"""How long a new process gives its address. This outlasts the usual caches."""
UNANSWERED_S = 10.0
"""A hint at which the peer does not answer is dropped, unless it was repeated within this time."""
ADDRESSES_MAX = 2
"""A pod has at most one address of each family."""


@dataclass(frozen=True, slots=True)
class _Hint:
    host: str
    given_at: float
    direct: bool
    """Whether the peer gave the hint itself.
    Only such hints are passed on, so that none can circulate."""


class PodAddresses:
    """Keeps ``Nodes.hints``, which the connections to the peers use in place of DNS."""

    def __init__(self, nodes: Nodes, clock: Clock) -> None:
        self._nodes = nodes
        self._clock = clock
        self._own: tuple[str, ...] = ()
        self._given_until = -math.inf
        self._hints: dict[NodeId, _Hint] = {}

    def announce(self, addresses: tuple[str, ...]) -> None:
        self._own = addresses
        self._given_until = self._clock.now() + GIVEN_S

    def added_to(self, ping: Ping) -> Ping:
        if self._own and self._clock.now() < self._given_until:
            return structs.replace(ping, pod=self._own)
        return ping

    def on_ping(self, sender: NodeId, ping: Ping) -> bool:
        """Call it only for a heartbeat that is neither from another cluster nor from a copy.
        Returns whether to ping again."""
        return ping.epoch is not None and self._set(sender, ping.pod or (), direct=True)

    def on_pong(self, pong: Pong, heard: Container[NodeId]) -> list[NodeId]:
        """Takes the hints for the peers that this node does not hear.
        Returns the peers to ping again."""
        moved = []
        for node, addresses in pong.pods or ():
            if node not in heard:
                changed = self._set(node, addresses, direct=False)
                if changed:
                    moved.append(node)
        return moved

    def on_failure(self, node: NodeId) -> None:
        hint = self._hints.get(node)
        if hint and self._clock.now() - hint.given_at >= UNANSWERED_S:
            self._set(node, (), direct=False)

    def of(self, nodes: Iterable[NodeId]) -> PodHints:
        """Returns the value of ``Pong.pods``."""
        hints = ((node, self._hints.get(node)) for node in nodes)
        return tuple(
            (node, self._nodes.hints.get(hint.host, ()))
            for node, hint in hints
            if hint and hint.direct
        )

    def _set(self, node: NodeId, addresses: tuple[str, ...], *, direct: bool) -> bool:
        old = self._hints.pop(node, None)
        before = self._nodes.hints.pop(old.host, ()) if old else ()
        if addresses and node in self._nodes.others and _are_valid(addresses):
            host = urlsplit(self._nodes.urls[node]).hostname or ""
            if helm_release(host):
                self._hints[node] = _Hint(host, self._clock.now(), direct)
                self._nodes.hints[host] = addresses
                return addresses != before
        return bool(before)


def own_addresses(url: str, hosts: str) -> tuple[str, ...]:
    """Returns the addresses that the text of /etc/hosts gives to the pod in ``url``, under any
    cluster domain."""
    host = urlsplit(url).hostname or ""
    if not helm_release(host):
        return ()
    entries = (line.partition("#")[0].split() for line in hosts.splitlines())
    return tuple(
        entry[0] for entry in entries if any(name.startswith(f"{host}.") for name in entry[1:])
    )


def _are_valid(addresses: tuple[str, ...]) -> bool:
    try:
        return len([ip_address(each) for each in addresses]) <= ADDRESSES_MAX
    except ValueError:
        return False
