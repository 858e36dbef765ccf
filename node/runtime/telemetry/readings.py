"""Reads the statistics of a running node's components. Nothing here waits, contacts a peer, or
speeds up heartbeats (W2).

The adapters' statistics are read in ``node/runtime/serve.py``, the only module that has access to
the adapters.
"""

import time
from calendar import timegm
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import timedelta
from math import inf

from node.cluster.housekeeping.usage import Usage
from node.cluster.membership.membership import Membership
from node.cluster.peers.outpost_view import OutpostView
from node.cluster.peers.peers import Peers
from node.cluster.replica.alarms import Alarms
from node.cluster.replica.parts import Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transactions.report import Report
from node.cluster.replica.transfer.moves import Transfers
from node.common import logs
from node.common.answers.backups import ScheduledBackup
from node.common.counts import Histogram, Load
from node.common.crypto.tls import ServerCertificate
from node.common.jobs import Job
from node.common.ports import mirrors
from node.config import Config
from node.runtime.telemetry.text import Reading
from node.runtime.telemetry.traces import Traces
from node.service.access.authorizer import Access
from node.service.access.expiries import Expiries
from node.service.backups.report import oldest_age_s
from node.service.cluster.readiness import NodeReadiness, SshState
from node.service.cluster.status import DataStatus
from node.service.delivery.sender import Sender
from node.service.facade import Service


def of_requests(counts: Report, service: Service) -> Iterator[Reading]:
    yield from each("writes_total", counts.outcomes)
    yield Reading("write_seconds", counts.seconds)
    yield from each("phase_seconds", counts.phase_seconds)
    yield from of_limiter("writes", service.writes.limiter.load)
    yield from of_limiter("reads", service.reads.limiter.load)
    yield from of_limiter("fetches", service.fetches.shared.load)
    yield from of_limiter("lfs", service.files.limiter.load)
    yield from each("searches_total", service.search.outcomes)
    follower = service.search.local.follower
    yield Reading("search_index_waiting", len(follower.backlog))
    yield Reading("search_index_rebuilds_total", follower.rebuilds)


def of_state(
    env: Environment,
    storage: Storage,
    readiness: NodeReadiness,
    membership: Membership,
    replicas: Replicas,
) -> Iterator[Reading]:
    ready = readiness.ready("read")
    yield from each("ready", {"read": ready, "write": readiness.ready("write")})
    state = "rejoining" if ready and storage.fence.restoring else membership.view().member_state
    yield Reading("member", 1, (state,))
    levels = storage.journal.levels.current
    yield from each(
        "level",
        {"supported": levels.supported, "prepared": levels.prepared, "active": levels.active},
    )
    if cause := readiness.degradation.cause:
        yield Reading("degraded", 1, (cause.value,))
    if ready:
        yield Reading("behind_seconds", readiness.behind_s)
    if ready or replicas.doubt_s:
        yield Reading("doubt_seconds", replicas.doubt_s)
    yield Reading("clock_seconds", time.time())
    if env.clock.bounds().known:
        yield Reading("clock_skew_seconds", env.clock.skew_s)


def of_credentials(
    access: Access, expiries: Expiries, certificate: ServerCertificate | None
) -> Iterator[Reading]:
    if not access.open:
        yield Reading("access_age_seconds", access.age_s)
    if expiries.first_end:
        refused_from = expiries.first_end + timedelta(days=1)
        yield Reading("token_end_timestamp_seconds", timegm(refused_from.timetuple()))
    if certificate is not None:
        yield Reading("certificate_end_timestamp_seconds", certificate.ends_at.timestamp())


def of_peers(counts: Report, peers: Peers) -> Iterator[Reading]:
    yield from each("peer_up", dict.fromkeys(peers.heartbeats.heard, 1))
    yield Reading("heartbeats_total", peers.heartbeats.sent)
    yield Reading("requests_delegated_total", counts.delegations)
    yield from each("asked_total", counts.prepares_sent)
    yield from each("votes_total", counts.votes)
    yield from each("peer_delay_seconds", counts.vote_seconds)
    yield Reading("broker_up", peers.transport.up)
    yield Reading("fallback_messages_total", peers.router.fallback_messages)


def of_trouble(alarms: Alarms, access: Access, ssh: SshState, traces: Traces) -> Iterator[Reading]:
    yield Reading("alarms", len(alarms) + len(access.unreadable) + bool(ssh.problem))
    yield Reading("fault_timestamp_seconds", logs.TALLY.fault_at)
    yield Reading("dropped_total", logs.TALLY.dropped, ("log lines",))
    yield Reading("dropped_total", traces.dropped, ("traces",))


def of_jobs(jobs: Iterable[Job]) -> Iterator[Reading]:
    for job in jobs:
        yield Reading("job_runs_total", job.successes, (job.name, "ok"))
        yield Reading("job_runs_total", job.failures, (job.name, "failed"))


def of_data(config: Config, counts: Report, data: DataStatus) -> Iterator[Reading]:
    scrub = data.scrub.state()
    yield Reading("disk_reserve_bytes", config.free_bytes_min)
    yield Reading("disk_failed", bool(data.disk.failed))
    yield Reading("looked_timestamp_seconds", data.scrub.checked_at_ms / 1000)
    yield Reading("look_interval_seconds", config.scrub_interval_s)
    yield from each(
        "damage_total", {"repaired": scrub.repaired, "not": scrub.found - scrub.repaired}
    )
    yield Reading("history_saved_bytes_total", counts.history_bytes_saved)
    yield from each(
        "packs_total", {"replaced": counts.packs_replaced, "deleted": counts.packs_deleted}
    )
    yield Reading("packs_saved_bytes_total", counts.bytes_saved)
    yield Reading("history_whole", data.backfill.complete)
    if (missing := data.reconciler.missing) is not None:
        yield Reading("lfs_missing", missing)


def of_sizes(config: Config, usage: Usage) -> Iterator[Reading]:
    sizes = usage.sizes()
    if sizes is not None:
        yield Reading("repositories", sizes.repositories)
        yield Reading("repositories_bytes", sizes.bytes)
        if config.metrics_names:  # labels include user-chosen names only if configured (W3)
            yield from each("repository_bytes", sizes.largest)


def of_moves(transfers: Transfers) -> Iterator[Reading]:
    progress = transfers.progress
    if progress.version:
        yield Reading("under_replicated", progress.under_replicated)
        yield Reading("read_replicas", progress.read_replicas)
        yield Reading("moves_pending", sum(progress.incoming.values()))
    yield Reading("handovers_total", transfers.handovers)
    yield Reading("moved_bytes_total", transfers.received_bytes)


def of_outposts(outposts: OutpostView, now_ms: int) -> Iterator[Reading]:
    reports = outposts.own.values()
    oldest_ms = min((each.oldest_ms for each in reports if each.unsent), default=now_ms)
    yield Reading("outpost_unsent_seconds", max(0, now_ms - oldest_ms) / 1000)
    yield Reading("outpost_unsent_refs", sum(each.unsent for each in reports))
    yield Reading("outpost_conflicts", sum(each.conflicts for each in reports))


def of_hooks(hooks: Sender) -> Iterator[Reading]:
    yield from each("hook_events_total", hooks.delivery.results)
    if (oldest_s := hooks.oldest_s()) is not None:
        yield Reading("hook_oldest_seconds", oldest_s)
    yield Reading("mail_configured", hooks.mailer.is_configured)
    yield from each("mails_total", hooks.mail.results)
    if (waited_s := hooks.oldest_s("mail")) is not None:
        yield Reading("mail_oldest_seconds", waited_s)


def of_mirrors(hooks: Sender) -> Iterator[Reading]:
    yield from each("mirror_updates_total", hooks.mirrors.results)
    if (lag_s := hooks.oldest_s("mirror")) is not None:
        yield Reading("mirror_lag_seconds", lag_s)
    failing = hooks.failing_mirrors()
    yield from each("mirrors_failing", {cause.value: failing[cause] for cause in mirrors.Cause})


def of_backups(reports: Sequence[ScheduledBackup]) -> Iterator[Reading]:
    """A schedule that waits for a takeover is neither good nor overdue."""
    active = [each for each in reports if each["backup"]["state"] != "held"]
    if not active:
        return
    age_s = oldest_age_s(active)
    yield Reading("backup_age_seconds", inf if age_s is None else age_s)
    yield Reading("backup_overdue", any(each["backup"]["state"] == "overdue" for each in active))
    states = {each["verification"]["state"] for each in active} - {"off"}
    if states & {"failed", "overdue"}:
        yield Reading("backup_unverified", 1)
    elif states and "pending" not in states:
        yield Reading("backup_unverified", 0)


def each[Labels: (str, tuple[str, str])](
    name: str, values: Mapping[Labels, float | Histogram]
) -> Iterator[Reading]:
    """Yields one series for each key. Another thread may add keys concurrently."""
    for labels, value in list(values.items()):
        yield Reading(name, value, (labels,) if isinstance(labels, str) else labels)


def of_limiter(limiter: str, load: Load) -> Iterator[Reading]:
    yield Reading("gate_running", load.running, (limiter,))
    yield Reading("gate_waiting", load.waiting, (limiter,))
    yield Reading("gate_limit", load.limit, (limiter,))
    yield Reading("gate_refused_total", load.refused, (limiter,))
