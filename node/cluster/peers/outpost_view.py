"""Tracks the state of outposts, and decides when this node's clients should use one.

No safety rule depends on that choice: both the outpost and its home may accept pushes at any time.
"""

import heapq

from node.cluster.peers.catalog import Catalog
from node.cluster.peers.peers import Peers
from node.config import Config
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.reasons import Reason
from node.protocol.reports import REPORTS_MAX, OutpostReport
from node.records.catalog.repositories import Outpost

SLACK_MS = 1000
"""A margin, because the nodes of a region notice at slightly different times that the home region
is reachable again."""


class OutpostView:
    """One node's view of the outposts."""

    def __init__(self, config: Config, peers: Peers, catalog: Catalog) -> None:
        self.own: dict[RepoId, OutpostReport] = {}
        """The reports for the outposts that this node reconciles."""
        self._config = config
        self._peers = peers
        self._catalog = catalog
        self._away_at_ms: dict[NodeId, int] = {}
        """When each peer was last considered unreachable.
        Before the first check, all peers are considered unreachable."""
        self._first_ms = 0

    @property
    def outgoing_reports(self) -> tuple[OutpostReport, ...]:
        """The outpost reports to send in heartbeats.
        The outposts with the oldest unsent pushes come first."""
        if not self.own:
            return ()
        return tuple(
            heapq.nsmallest(
                REPORTS_MAX, self.own.values(), key=lambda each: (not each.unsent, each.oldest_ms)
            )
        )

    def report(self, outpost: RepoId) -> OutpostReport | None:
        """Returns the outpost's latest report, or ``None`` if none of its voters answers."""
        live = self._peers.others - self._peers.heartbeats.unanswering
        pongs = filter(None, map(self._peers.pongs.get, live))
        heard = (each for pong in pongs for each in pong.outposts or () if each.outpost == outpost)
        found = self.own.get(outpost) or next(heard, None)
        if found:
            return None if found.reason is Reason.VOTERS_UNREACHABLE else found
        if {self._config.me, *live}.isdisjoint(self._catalog.wanted(outpost)):
            return None
        return OutpostReport(outpost)

    def check_cut_off(self) -> frozenset[NodeId]:
        """Records and returns the peers that are cut off.
        The scheduler also calls this method, so no partition is missed."""
        heartbeats = self._peers.heartbeats
        away = heartbeats.unheard_for(self._config.outpost_after_s)
        now_ms = self._peers.clock.wall_ms()
        self._first_ms = self._first_ms or now_ms
        self._away_at_ms |= dict.fromkeys(away, now_ms)
        return away

    def in_use(self, home: RepoId, outpost: Outpost) -> bool:
        """Whether clients should use the outpost. In ``cut-off`` mode, they use it while the home
        repository's majority is unreachable, and afterwards until the pushes from that period have
        reached the home repository."""
        if outpost.state != "active":
            return False
        if outpost.writes == "always":
            return True
        voters = self._catalog.wanted(home)
        majority = len(voters) // 2 + 1
        cut_off = self.check_cut_off()
        if len(set(voters) - cut_off) < majority:
            return True
        away_at_ms = sorted(self._away_at_ms.get(node, self._first_ms) for node in voters)
        back_ms = away_at_ms[majority - 1]
        report = self.report(outpost.id)
        return report is not None and report.unsent > 0 and report.oldest_ms <= back_ms + SLACK_MS
