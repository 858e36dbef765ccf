"""Measures this node's links for ``doctor``, which interprets the results.

Every probe opens a connection of its own. A probe that fails is repeated once if the peer answers
heartbeats, so that a lost packet is not taken for a fault. Whatever the peers do, a survey ends
within ``SURVEY_S_MAX``.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Literal, NamedTuple
from urllib.parse import urlsplit

from node.cluster.peers.peers import Peers
from node.common.answers.links import LOOKUP_S_MAX, SURVEY_S_MAX, Link, ProbeResult, Rates
from node.common.ports.errors import PeerRefused, TransportError
from node.common.ports.sockets import Sockets
from node.common.ports.transport import Direct
from node.protocol.messages import LARGE_PROBE_BYTES, PROBE_BYTES_MAX, LinkProbe
from node.protocol.model.ids import NodeId

PEERS_AT_ONCE = 16
PROBE_TIMEOUT_S = 2.2
HANGING_S = 1.5
"""A probe that fails after this long has met silence, and not an error."""
CONNECT_TIMEOUT_S = 1.2
HEARTBEAT_WAIT_S = 1.2
"""How long to wait for a sign of life from a peer that cannot be reached."""
RATE_TIMEOUT_S = 3.0
RATE_MBIT = PROBE_BYTES_MAX * 4 / 3 * 8 / 1e6
"""The size of the probe that measures a rate. Its padding travels in base64."""
TRANSFER_S_MIN = 0.002
"""A shorter transfer cannot be told from noise."""

_RATE_PROBES: dict[Literal["out_mbit_per_s", "in_mbit_per_s"], LinkProbe] = {
    "out_mbit_per_s": LinkProbe(padding=bytes(PROBE_BYTES_MAX)),
    "in_mbit_per_s": LinkProbe(answer_bytes=PROBE_BYTES_MAX),
}


class _Probed(NamedTuple):
    result: ProbeResult
    took_s: float
    error: str = ""


class LinkSurvey:
    def __init__(self, peers: Peers, direct: Direct, sockets: Sockets | None) -> None:
        """Without ``sockets``, neither DNS nor TCP is tested."""
        self._clock = peers.clock
        self._peers = peers
        self._direct = direct
        self._sockets = sockets
        self._slots = asyncio.Semaphore(PEERS_AT_ONCE)

    async def links(self) -> list[Link]:
        """Tests DNS, a small request, and a large payload each way, for every peer."""
        urls = self._peers.nodes.urls
        heard = self._peers.heartbeats.heard
        # Silent peers come last, because they occupy their slots longest.
        peers = sorted(self._peers.others, key=lambda peer: (peer not in heard, peer))
        links = [Link(node_id=peer, url=urls[peer]) for peer in peers]
        with suppress(TimeoutError):
            async with asyncio.timeout(SURVEY_S_MAX), asyncio.TaskGroup() as group:
                for link in links:
                    group.create_task(self._survey(link))
        return links

    async def rates(self, peer: NodeId) -> Rates:
        """Measures one direction after the other."""
        rates = Rates()
        with suppress(TimeoutError):
            async with asyncio.timeout(SURVEY_S_MAX), self._slots:
                small = await self._probe_once(peer, LinkProbe(), PROBE_TIMEOUT_S)
                if small.result != "ok":
                    return rates
                rates["size_mbit"] = RATE_MBIT
                rates["round_trip_s"] = round(small.took_s, 4)
                for field, probe in _RATE_PROBES.items():
                    large = await self._probe_once(peer, probe, RATE_TIMEOUT_S)
                    # A timeout means that the link is even slower.
                    if large.result == "ok" or large.took_s >= RATE_TIMEOUT_S:
                        transfer_s = max(large.took_s - small.took_s, TRANSFER_S_MIN)
                        rates[field] = round(RATE_MBIT / transfer_s, 2)
        return rates

    async def _survey(self, link: Link) -> None:
        """Fills ``link`` step by step, so that a timeout keeps the earlier results."""
        peer = NodeId(link["node_id"])
        async with self._slots:
            began_at = self._clock.now()
            addresses, small = await asyncio.gather(
                self._look_up(link), self._probe(peer, LinkProbe())
            )
            link["small"] = small.result
            if small.result == "ok":
                link["round_trip_s"] = round(small.took_s, 4)
                await self._send_large(link)
                return
            link["error"] = small.error
            if small.result == "failed":
                link["timed_out"] = small.took_s >= HANGING_S
                await asyncio.gather(
                    self._connect(link, addresses), self._await_heartbeat(link, began_at)
                )

    async def _look_up(self, link: Link) -> Sequence[str]:
        if self._sockets is None:
            return ()
        addresses: Sequence[str] = ()
        began_at = self._clock.now()
        try:
            async with asyncio.timeout(LOOKUP_S_MAX):
                addresses = await self._sockets.look_up(urlsplit(link["url"]).hostname or "")
        except TimeoutError:
            link["lookup_s"] = LOOKUP_S_MAX
            return ()
        except OSError as error:
            link["lookup_error"] = str(error)
        link["lookup_s"] = round(self._clock.now() - began_at, 4)
        return addresses

    async def _send_large(self, link: Link) -> None:
        peer = NodeId(link["node_id"])
        sent, received = await asyncio.gather(
            self._probe(peer, LinkProbe(padding=bytes(LARGE_PROBE_BYTES))),
            self._probe(peer, LinkProbe(answer_bytes=LARGE_PROBE_BYTES)),
        )
        link["large_out"] = sent.result
        link["large_in"] = received.result

    async def _connect(self, link: Link, addresses: Sequence[str]) -> None:
        if self._sockets is None or not addresses:
            return
        url = urlsplit(link["url"])
        port = url.port or (443 if url.scheme == "https" else 80)
        accepts = False
        with suppress(TimeoutError):
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                accepts = await self._sockets.accepts(addresses[0], port)
        link["accepts_tcp"] = accepts

    async def _await_heartbeat(self, link: Link, since: float) -> None:
        peer = NodeId(link["node_id"])
        heartbeats = self._peers.heartbeats
        if not heartbeats.has_pinged_since(peer, since):
            await asyncio.sleep(max(0.0, since + HEARTBEAT_WAIT_S - self._clock.now()))
        link["sends_heartbeats"] = heartbeats.has_pinged_since(peer, since)

    async def _probe(self, peer: NodeId, probe: LinkProbe) -> _Probed:
        probed = await self._probe_once(peer, probe, PROBE_TIMEOUT_S)
        if probed.result == "failed" and peer in self._peers.heartbeats.heard:
            return await self._probe_once(peer, probe, PROBE_TIMEOUT_S)
        return probed

    async def _probe_once(self, peer: NodeId, probe: LinkProbe, timeout_s: float) -> _Probed:
        began_at = self._clock.now()
        try:
            await self._direct.request(peer, probe, timeout_s=timeout_s)
        except TransportError as error:
            result: ProbeResult = "refused" if isinstance(error, PeerRefused) else "failed"
            return _Probed(result, self._clock.now() - began_at, str(error))
        return _Probed("ok", self._clock.now() - began_at)
