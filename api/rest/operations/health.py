"""Health checks: ``/health`` for people, ``/livez`` for supervisors, and ``/readyz`` for load
balancers.

``/livez`` shows only that the event loop is running. ``/readyz`` shows whether this node serves
reads (``role=read``), or can reach a write quorum (``role=write``). ``/health`` always returns 200,
with a report for the caller to interpret. Other nodes are contacted only to check access rights, as
for any request.
"""

from datetime import UTC, datetime
from typing import Annotated, Any, Literal

from fastapi import Query, Request, Response

from api.authorization import EVERYBODY, by, sees_all
from api.git.problems import GIT_KINDS
from api.problems import KINDS, problem, shown_code
from api.rest.answers import answer, at, time_text
from api.rest.openapi import documented
from api.rest.router import Routes, route
from node.common.answers.nodes import (
    Alive,
    Broker,
    Health,
    Peer,
    Pulse,
    Ready,
    TimeBounds,
    UnbuiltCandidate,
)
from node.common.answers.problems import ProblemKind
from node.common.platform.system import VERSION
from node.protocol.model.reasons import Reason, code_of
from node.records.pulls.queue import waits_since_ms
from node.service.backups.report import oldest_age_s
from node.service.cluster.status import NodeState
from node.service.facade import Service
from node.service.health.degradation import Cause
from node.service.health.machine import Sample, Sampler
from node.service.metadata.required import NAMED_MAX

ACCESS_UNKNOWN = "this node cannot confirm access rights with its peers"
UNBUILT_MAX = 50

Role = Annotated[
    Literal["read", "write"],
    Query(description="read checks that this node serves; write also needs a quorum."),
]


class HealthRoutes(Routes):
    tag = "health"
    has_etags = False

    def __init__(self, service: Service, sampler: Sampler) -> None:
        self._service = service
        self._sampler = sampler

    @route("GET", "/health", EVERYBODY)  # admins get a more detailed report
    @documented("health", {200: Health})
    async def health(self, request: Request) -> Response:
        """This node's view of itself, its peers and its broker."""
        state = self._service.status.state()
        if not await sees_all(self._service.access, by(request)):
            return answer(_pulse(state))
        return answer(health_of(self._service, state, self._sampler.last))

    @route("GET", "/livez", EVERYBODY)
    @documented("livez", {200: Alive})
    async def livez(self) -> Response:
        """Check that the process is responding."""
        return answer(Alive(status="alive"))

    @route("GET", "/readyz", EVERYBODY)
    @documented("readyz", {200: Ready}, ("not-ready",))
    async def readyz(self, request: Request, role: Role = "read") -> Response:
        """Check that this node serves reads.
        With ``role=write``, also check that a write quorum is reachable."""
        state = self._service.status.state()
        access = self._service.access
        kind = "not-ready"
        reason = why_not_ready(state, role)
        code: dict[str, Any] = {}
        if reason:
            if code_of(reason) == Reason.DISK_FULL.value:
                code = {"code": Reason.DISK_FULL.value}
        elif access.known or await access.probe():
            # Scripts poll for writes. The commands and the image's health check name themselves,
            # and route no clients.
            if role == "read" and not request.headers.get("user-agent", "").startswith("gitquorum"):
                self._service.status.on_probe_passed()
            return answer(Ready(status="ready", role=role))
        else:
            kind = "access-unknown"
            reason = ACCESS_UNKNOWN
        # Admins only, as the text may name a private repository.
        if state.problem and await sees_all(access, by(request)):
            reason = state.problem
        raise problem(
            kind,
            f"{reason[:1].upper()}{reason[1:]}. Try again, or ask another node.",
            role=role,
            **code,
        )

    @route("GET", "/problems/{slug}", EVERYBODY)
    @documented("explainProblem", {200: ProblemKind}, ("no-such-path",))
    async def explain(self, slug: Annotated[str, "one of the problem types"]) -> Response:
        """What a problem type means."""
        kind = KINDS.get(slug) or GIT_KINDS.get(slug)
        if kind is None:
            raise problem("no-such-path")
        return answer(
            ProblemKind(type=kind.type, status=kind.status, title=kind.title, advice=kind.advice)
        )


def why_not_ready(state: NodeState, role: Role) -> str:
    """Returns an empty string if the node is ready. Anybody may see the reason."""
    writes = role == "write"
    is_full = state.ready and state.degraded is Cause.DISK_FULL and not state.cannot_forward
    reasons = (
        (state.stopping, "the node is stopping"),
        (state.being_removed, "the node is being removed"),
        (writes and is_full, Reason.DISK_FULL.worded("disk full, so the node forwards writes")),
        (not state.ready, "the node is starting"),
        (writes and not state.write_ready, "no write quorum is reachable"),
        (state.unrestored, "the node is restoring its repositories"),
        (state.cannot_forward, "the node is degraded, and cannot forward all requests"),
        (state.uncounted_by, "the node's peers do not count it in their quorums yet"),
    )
    return next((reason for applies, reason in reasons if applies), "")


def health_of(service: Service, state: NodeState, sample: Sample) -> Health:
    """Returns the report that cluster admins see."""
    peers = [
        Peer(
            node_id=peer.node,
            url=peer.url,
            state=peer.state,
            reason=peer.reason,
            code=shown_code(code_of(peer.reason)),
            last_seen_s=peer.last_seen_s,
        )
        for peer in state.peers
    ]
    backups = service.backups.reports()
    return Health(
        **_pulse(state),
        node_id=state.node,
        cpu_percent=sample.cpu_percent,
        memory_percent=sample.memory_percent,
        peer_count=len(peers),
        peers=peers,
        broker=Broker(
            name=state.transport,
            state="up" if state.transport_up else "down",
            detail=state.transport_detail,
            fallback=list(state.on_fallback),
        ),
        cluster=state.cluster,
        incarnation=state.incarnation,
        quorum=state.quorum,
        voters=list(state.voters),
        problem=state.problem,
        problem_code=shown_code(code_of(state.problem)),
        standing=state.member_state,
        standing_reason=state.member_reason,
        # The journal stores only the sentence.
        standing_code=shown_code(None, state.member_reason),
        standing_since=at(state.member_since_ms) if state.member_since_ms else None,
        waits_for=state.waits_for,
        last_repair=state.last_repair,
        maintenance=state.maintenance,
        encrypted=sample.encrypted,
        in_memory=sample.in_memory,
        pre_receive=sample.pre_receive,
        backup_age_s=oldest_age_s(backups),
        backups=backups,
        rescued=sample.rescued,
        version=VERSION,
        level=state.levels.active,
        prepared_level=state.levels.prepared,
        supported_level=state.levels.supported,
        hook_key=state.hook_key,
        hook_targets=list(state.hook_targets),
        mirror_targets=list(state.mirror_targets),
        has_mirrors=state.has_mirrors,
        mail_settings=state.mail_settings,
        mail_waited_s=round(state.mail_waited_s, 1),
        mail_problem=state.mail_problem,
        open_to_network=state.open_to_network,
        ssh=state.ssh,
        history_whole=state.history_whole,
        clock_skew_s=state.clock_skew_s,
        clock_offsets_s=dict(state.clock_offsets_s),
        repositories=state.repositories,
        without_quorum=state.without_quorum,
        region=state.region,
        read_replicas=state.read_replicas,
        behind_s=float(state.behind_s),
        degraded=state.degraded.value if state.degraded else "",
        cluster_id=state.cluster_id,
        other_clusters=dict(state.other_clusters),
        lfs_missing=state.lfs_missing,
        lfs_store_problem=state.lfs_store_problem,
        lfs_store=state.lfs_store,
        ignored_settings=list(state.ignored_settings),
        unbuilt_candidates=_unbuilt_candidates(service),
        search_index=service.search.local.follower.report(),
    )


def _unbuilt_candidates(service: Service) -> list[UnbuiltCandidate]:
    now_s = service.access.now.timestamp()
    return [
        UnbuiltCandidate(
            repo_id=service.access.state.lists.name_of(each.repository),
            number=each.number,
            waiting_s=int(now_s - waits_since_ms(each.candidate, each.first_since_ms) / 1000),
            contexts=list(each.build.missing[:NAMED_MAX]),
            is_building=each.build.is_running,
        )
        for each in service.pulls.queue.unreported()[:UNBUILT_MAX]
    ]


def _pulse(state: NodeState) -> Pulse:
    time = (
        TimeBounds(earliest=time_text(state.time.earliest), latest=time_text(state.time.latest))
        if state.time
        else None
    )
    return Pulse(
        status=status_of(state),
        ready=state.ready,
        write_ready=state.write_ready,
        timestamp=time_text(datetime.now(UTC)),
        time=time,
    )


def status_of(state: NodeState) -> Literal["ok", "degraded", "starting"]:
    if not state.ready and not state.failed:
        return "degraded" if state.member_state in ("rejoining", "stopped") else "starting"
    whole = (
        state.write_ready
        and state.transport_up
        and all(peer.state == "alive" for peer in state.peers)
    )
    return "ok" if whole and not state.problem else "degraded"
