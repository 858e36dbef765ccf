"""Reads the statistics of a running node's components. Nothing here waits, contacts a peer, or speeds up heartbeats (W2).

The adapters' statistics are read in ``node/serve.py``, the only module that has access to the adapters.
"""

import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import TypeVar

from node.common import logs
from node.common.counts import Histogram, Load
from node.crypto.tls import ServerCertificate
from node.facade import Service
from node.hooks.sender import Sender
from node.maintenance.housekeeping.usage import Usage
from node.maintenance.repair.backfill import Backfill
from node.maintenance.repair.lfs_reconciler import LfsReconciler
from node.maintenance.repair.scrub import Scrub
from node.membership.membership import Membership
from node.replica.parts import ClusterView, Environment, NodeActivity, Storage
from node.replica.registry import Registry
from node.service.access.authorizer import Access
from node.service.cluster.status import NodeStatus
from node.service.disk import Disk
from node.telemetry.text import Reading
from node.telemetry.traces import Traces

Labels = TypeVar("Labels", str, tuple[str, str])


@dataclass(frozen=True, slots=True)
class Readings:
    """Collects readings from the components of a node."""

    env: Environment
    storage: Storage
    cluster: ClusterView
    activity: NodeActivity
    status: NodeStatus
    membership: Membership
    registry: Registry
    access: Access
    service: Service
    disk: Disk
    scrub: Scrub
    usage: Usage
    certificate: ServerCertificate | None
    hooks: Sender
    traces: Traces
    reconciler: LfsReconciler
    backfill: Backfill

    def __call__(self) -> Iterator[Reading]:
        for part in (
            self._writes,
            self._standing,
            self._peers,
            self._trouble,
            self._disk,
            self._sizes,
            self._moves,
            self._outposts,
            self._hooks,
        ):
            yield from part()

    def _writes(self) -> Iterator[Reading]:
        counts = self.activity.report
        yield from each("writes_total", counts.outcomes)
        yield Reading("write_seconds", counts.seconds)
        yield from each("phase_seconds", counts.phase_seconds)
        yield from of_limiter("writes", self.service.writes.limiter.load)
        yield from of_limiter("reads", self.service.reads.limiter.load)
        yield from of_limiter("fetches", self.service.fetches.shared.load)
        yield from of_limiter("lfs", self.service.files.limiter.load)

    def _standing(self) -> Iterator[Reading]:
        ready = self.status.ready("read")
        yield from each("ready", {"read": ready, "write": self.status.ready("write")})
        yield Reading(
            "member", 1, ("rejoining" if ready and self.storage.fence.restoring else self.membership.view().standing,)
        )
        levels = self.storage.journal.levels.current
        yield from each("level", {"supported": levels.supported, "prepared": levels.prepared, "active": levels.active})
        yield Reading("behind_seconds", self.status.behind_s)
        yield Reading("doubt_seconds", self.registry.doubt_s)
        yield Reading("clock_seconds", time.time())
        yield Reading("clock_skew_seconds", self.env.clock.skew_s)
        if not self.access.open:
            yield Reading("access_age_seconds", self.access.age_s)
        if self.certificate is not None:
            yield Reading("certificate_end_timestamp_seconds", self.certificate.ends_at.timestamp())

    def _peers(self) -> Iterator[Reading]:
        counts, peers = self.activity.report, self.cluster.peers
        yield from each("peer_up", dict.fromkeys(peers.heartbeats.heard, 1))
        yield Reading("heartbeats_total", peers.heartbeats.sent)
        yield Reading("requests_delegated_total", counts.hand_offs)
        yield from each("asked_total", counts.prepares_sent)
        yield from each("votes_total", counts.votes)
        yield from each("peer_delay_seconds", counts.vote_seconds)
        yield Reading("broker_up", peers.transport.up)
        yield Reading("fallback_messages_total", peers.router.fallback_messages)

    def _trouble(self) -> Iterator[Reading]:
        yield Reading(
            "alarms", len(self.activity.alarms) + len(self.access.snapshot.unreadable) + bool(self.status.ssh.problem)
        )
        yield Reading("fault_timestamp_seconds", logs.TALLY.fault_at)
        yield Reading("dropped_total", logs.TALLY.dropped, ("log lines",))
        yield Reading("dropped_total", self.traces.dropped, ("traces",))

    def _disk(self) -> Iterator[Reading]:
        config, scrub = self.env.config, self.scrub.state()
        yield Reading("disk_reserve_bytes", config.free_bytes_min)
        yield Reading("disk_failed", bool(self.disk.failed))
        yield Reading("looked_timestamp_seconds", self.scrub.checked_at_ms / 1000)
        yield Reading("look_interval_seconds", config.scrub_interval_s)
        yield from each("damage_total", {"repaired": scrub.repaired, "not": scrub.found - scrub.repaired})
        counts = self.activity.report
        yield Reading("history_saved_bytes_total", counts.history_bytes_saved)
        yield from each("packs_total", {"replaced": counts.packs_replaced, "deleted": counts.packs_deleted})
        yield Reading("packs_saved_bytes_total", counts.bytes_saved)
        yield Reading("history_whole", self.backfill.complete)
        if (missing := self.reconciler.missing) is not None:
            yield Reading("lfs_missing", missing)

    def _sizes(self) -> Iterator[Reading]:
        if (sizes := self.usage.sizes()) is not None:
            yield Reading("repositories", sizes.repositories)
            yield Reading("repositories_bytes", sizes.bytes)
            if self.env.config.metrics_names:  # labels include user-chosen names only if configured (W3)
                yield from each("repository_bytes", sizes.largest)

    def _moves(self) -> Iterator[Reading]:
        transfers = self.activity.transfers
        yield Reading("under_replicated", transfers.progress.under_replicated)
        yield Reading("read_replicas", transfers.progress.read_replicas)
        yield Reading("moves_pending", sum(transfers.progress.incoming.values()))
        yield Reading("handovers_total", transfers.handovers)
        yield Reading("moved_bytes_total", transfers.received_bytes)

    def _outposts(self) -> Iterator[Reading]:
        reports, now_ms = self.cluster.outposts.own.values(), self.env.clock.wall_ms()
        oldest_ms = min((each.oldest_ms for each in reports if each.unsent), default=now_ms)
        yield Reading("outpost_unsent_seconds", max(0, now_ms - oldest_ms) / 1000)
        yield Reading("outpost_unsent_refs", sum(each.unsent for each in reports))
        yield Reading("outpost_conflicts", sum(each.conflicts for each in reports))

    def _hooks(self) -> Iterator[Reading]:
        yield from each("hook_events_total", self.hooks.delivery.results)
        yield Reading("hook_oldest_seconds", self.hooks.oldest_s())


def each(name: str, values: Mapping[Labels, float | Histogram]) -> Iterator[Reading]:
    """Yields one series for each key. Another thread may add keys concurrently."""
    for labels, value in list(values.items()):
        yield Reading(name, value, (labels,) if isinstance(labels, str) else labels)


def of_limiter(limiter: str, load: Load) -> Iterator[Reading]:
    yield Reading("gate_running", load.running, (limiter,))
    yield Reading("gate_waiting", load.waiting, (limiter,))
    yield Reading("gate_limit", load.limit, (limiter,))
    yield Reading("gate_refused_total", load.refused, (limiter,))
