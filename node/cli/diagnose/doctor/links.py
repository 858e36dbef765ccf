"""Has each node test its links (``service/cluster/link_survey.py``), and names the faults that
heartbeats do not show. ``network.py`` reports the peers that do not answer heartbeats."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from urllib.parse import urlsplit

from node.cli.client.rest import NodeSilent, at_once, get
from node.cli.deploy.local.home import ClusterNode
from node.cli.diagnose.doctor import dns
from node.cli.diagnose.doctor.statuses import NODES_AT_ONCE, Statuses
from node.common.answers.links import SURVEY_S_MAX, Link, Links, ProbeResult
from node.common.text.wording import counted
from node.service.checks.check import Check, listed
from node.service.checks.nodes import if_moved

TIMEOUT_S = SURVEY_S_MAX + 1.5
CONGESTED_S = 0.7
"""If a small probe takes this long, a large one may fail only for lack of time."""
MANUAL = "see: gitquorum manual run/network"

Pair = tuple[str, str]
"""The names of a sender and a receiver."""


class LinkTests:
    """The results of all nodes that show their peers to this user."""

    def __init__(self, statuses: Statuses, links: Mapping[Pair, Link]) -> None:
        self._states = {node.id: state for node, state in statuses.items()}
        self._links = {pair: link for pair, link in links.items() if pair[1] in self._states}

    @classmethod
    def run(cls, statuses: Statuses) -> LinkTests:
        asked = [node for node, state in statuses.items() if (state["health"] or {}).get("peers")]
        answers = zip(asked, at_once(_links_of, asked, NODES_AT_ONCE), strict=True)
        links = {(node.id, link["node_id"]): link for node, found in answers for link in found}
        return cls(statuses, links)

    @property
    def _sound(self) -> set[Pair]:
        """The links that carry large packets in both directions."""
        return {
            pair
            for pair, link in self._links.items()
            if link.get("large_out") == link.get("large_in") == "ok"
        }

    @property
    def measurable(self) -> set[Pair]:
        """The links whose rate can be measured."""
        black_holes = {frozenset(pair) for pair in self._lost - self._congested}
        return {
            pair
            for pair, link in self._links.items()
            if link.get("small") == "ok" and frozenset(pair) not in black_holes
        }

    def note_running_nodes(self) -> None:
        """Corrects the status of a node that seems to be down, but sends heartbeats.
        It needs neither a start nor a replacement."""
        for (sender, receiver), link in self._links.items():
            state = self._states[receiver]
            if link.get("sends_heartbeats") and not state["running"]:
                state["running"] = True
                state["seen_by"] = sender
                state["reason"] = f"it reaches {sender}, but from here {state['reason']}"

    def findings(self) -> list[Check]:
        found = []
        for node in self._states:
            own = [link for (sender, _), link in self._links.items() if sender == node]
            found += dns.names_resolve_on(node, own)
            found += self._unconnectable(node)
        found += self._black_holes()
        found += self._unmeasured()
        count = len(self._states) * (len(self._states) - 1)
        if count and len(self._sound) == count:
            detail = "each node connects to every other, and large packets pass both ways"
            found.append(Check("links", "ok", detail))
        return found

    def _unconnectable(self, node: str) -> Iterator[Check]:
        failed = {
            sender: link
            for (sender, receiver), link in self._links.items()
            if receiver == node and link.get("small") == "failed"
        }
        hanging = [
            sender
            for sender, link in failed.items()
            if link.get("accepts_tcp") and link.get("timed_out")
        ]
        if hanging:
            yield self._hangs(node, hanging, failed[hanging[0]])

        # If TCP works, the fault is a certificate's, which the heartbeats show too.
        blocked = [sender for sender, link in failed.items() if not link.get("accepts_tcp")]
        one_way = [sender for sender in blocked if self._reaches(node, sender)]
        if one_way:
            detail = (
                f"one-way block: {listed(one_way)} cannot connect to {node}, "
                "but the other direction works"
            )
            yield _blocked(detail, node, one_way, failed[one_way[0]])
        elif unnoticed := [sender for sender in blocked if self._counts_as_alive(sender, node)]:
            detail = f"{listed(unnoticed)} cannot open new connections to {node}"
            yield _blocked(detail, node, unnoticed, failed[unnoticed[0]])

    def _hangs(self, node: str, senders: list[str], link: Link) -> Check:
        """A TLS handshake needs large packets. A frozen process looks the same from outside."""
        symptom = f"{node} accepts connections from {listed(senders)}, but no answer arrives"
        fix = _mtu_advice(senders[0], link["url"])
        if self._states[node]["serving"] or link.get("sends_heartbeats"):
            return Check("links", "problem", f"large packets are probably lost: {symptom}", fix)
        return Check("links", "note", f"{symptom}: it is frozen, or large packets are lost", fix)

    def _reaches(self, sender: str, receiver: str) -> bool:
        probed = self._links.get((sender, receiver))
        if probed and "small" in probed:
            return probed["small"] != "failed"
        return self._links[receiver, sender].get("sends_heartbeats", False)

    def _counts_as_alive(self, observer: str, node: str) -> bool:
        peers = (self._states[observer]["health"] or {}).get("peers", ())
        is_alive = any(peer["node_id"] == node and peer["state"] == "alive" for peer in peers)
        return is_alive and self._states[node]["serving"]

    def _black_holes(self) -> Iterator[Check]:
        for pairs, path in by_common_node(self._lost - self._congested):
            sender, receiver = pairs[0]
            detail = f"black hole: small packets pass, but large ones are lost {path}"
            fix = _mtu_advice(sender, self._states[receiver]["url"])
            yield Check("links", "problem", detail, fix)
        for _, path in by_common_node(self._congested):
            detail = f"congestion or packet loss: 12 kB did not always arrive in time {path}"
            yield Check("links", "problem", detail, f"check the link with iperf3; {MANUAL}")

    @property
    def _lost(self) -> set[Pair]:
        return self._large_payloads("failed")

    @property
    def _congested(self) -> set[Pair]:
        """A black hole loses every large packet, and delays no small one."""
        slow = {
            frozenset(pair)
            for pair, link in self._links.items()
            if link.get("round_trip_s", 0.0) >= CONGESTED_S
        }
        arrived = self._large_payloads("ok")
        return {pair for pair in self._lost if pair in arrived or frozenset(pair) in slow}

    def _large_payloads(self, result: ProbeResult) -> set[Pair]:
        """Returns the directions in which a probe of either end has had this result."""
        links = self._links.items()
        sent = {(near, far) for (near, far), link in links if link.get("large_out") == result}
        received = {(far, near) for (near, far), link in links if link.get("large_in") == result}
        return sent | received

    def _unmeasured(self) -> Iterator[Check]:
        """Nodes that do not answer, or show no details, are reported by other checks."""
        known = [name for name, state in self._states.items() if "peers" in (state["health"] or {})]
        sound = self._sound
        unknown = [
            (sender, receiver)
            for sender in known
            for receiver in known
            if sender != receiver
            and (sender, receiver) not in sound
            and not _has_failed(self._links.get((sender, receiver)))
        ]
        if unknown:
            paths = "; ".join(path for _, path in by_common_node(unknown))
            detail = f"unknown: {counted(len(unknown), 'link')} could not be tested, {paths}"
            fix = "both ends must be members; if they are, run doctor again"
            yield Check("links", "note", detail, fix)


def by_common_node(pairs: Iterable[Pair]) -> Iterator[tuple[list[Pair], str]]:
    """Groups links by the node that most of them share, which is the likely cause.
    Yields each group with words for it."""
    left = sorted(pairs)
    while left:
        ((node, _),) = Counter(name for pair in left for name in pair).most_common(1)
        receivers = [receiver for sender, receiver in left if sender == node]
        senders = [sender for sender, receiver in left if receiver == node]
        if senders == receivers:
            words = f"between {node} and {listed(senders)}"
        else:
            outwards = receivers and f"from {node} to {listed(receivers)}"
            inwards = senders and f"from {listed(senders)} to {node}"
            words = ", and ".join(each for each in (outwards, inwards) if each)
        yield [pair for pair in left if node in pair], words
        left = [pair for pair in left if node not in pair]


def _links_of(node: ClusterNode) -> list[Link]:
    with suppress(NodeSilent):
        return get(node.url, "/-/links", TIMEOUT_S, local=True).body_as(Links).get("links", [])
    return []


def _has_failed(link: Link | None) -> bool:
    results = (link.get("small"), link.get("large_out"), link.get("large_in")) if link else ()
    return "failed" in results


def _blocked(detail: str, node: str, senders: list[str], link: Link) -> Check:
    url = urlsplit(link["url"])
    port = url.port or (443 if url.scheme == "https" else 80)
    fix = (
        f"allow TCP port {port} of {url.hostname} in the firewalls at both ends; "
        f"test on {senders[0]} with: nc -vz -w 3 {url.hostname} {port}; {if_moved(node)}"
    )
    return Check("links", "problem", f"{detail} ({link.get('error')})", fix)


def _mtu_advice(sender: str, url: str) -> str:
    return (
        f"on {sender}, find the largest size that passes: ping -M do -s 1472 "
        f"{urlsplit(url).hostname} (8972 for jumbo frames); then lower the MTU; {MANUAL}"
    )
