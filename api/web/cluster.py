"""The cluster page, built from this node's own view. It contacts no other node, so it works even if
none is reachable.

Anonymous viewers see only a one-line summary. Signed-in users see the nodes, the rates, and the
pushes that they may read. Only cluster admins see the nodes' free-text messages, because these may
name a repository or an address.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from api.rest.operations.nodes import shown_nodes
from api.web.findings import findings
from api.web.page_request import Page, PageRequest
from node.cluster.peers.heartbeats import PeerState
from node.common.platform.installation import installation_of
from node.common.ports.errors import NodeError
from node.common.text.wording import counted, duration
from node.protocol.model.ids import NodeId
from node.records.access.rules import CLUSTER, Right
from node.service.checks.check import Check
from node.service.checks.copies import copies_in_words
from node.service.cluster.nodes import ClusterReport
from node.service.cluster.overview import Activity
from node.service.cluster.status import NodeState
from node.service.hooks.webhook_states import HookState
from node.service.outposts.service import OutpostState

SHOWN = 20
OUTPOSTS_SHOWN = 50
HOOKS_SHOWN = 50
STRANGERS_PAUSE_S = 10


@dataclass(frozen=True, slots=True)
class Line:
    """One node's row. ``tone`` is good, warn or bad; ``reason`` is shown only to admins."""

    node: str
    tone: str
    words: str
    reason: str = ""
    start: str = ""
    """For a silent node: the command that starts it."""


@dataclass(frozen=True, slots=True)
class HookRow:
    name: str
    repositories: Sequence[str]
    target: str
    tone: str
    words: str


@dataclass(frozen=True, slots=True)
class AdminView:
    """The parts of the page that only cluster admins see."""

    free_bytes: Mapping[NodeId, int | None]
    findings: Sequence[Check]
    backups: Sequence[Check]
    placement: ClusterReport
    copies: str
    outposts: Sequence[OutpostState]
    has_more_outposts: bool
    alarms: Sequence[tuple[str, str]]
    hooks: Sequence[HookRow]
    has_more_hooks: bool
    largest: Mapping[str, int] | None


async def show(req: PageRequest) -> Page:
    if not req.signed_in:
        return _page(req, req.service.status.state(), pause_s=STRANGERS_PAUSE_S)
    activity, trouble = await _activity(req)
    state = req.service.status.state()
    overview = req.service.overview
    lines = [_own(state), *(_of_peer(peer, peer.node in overview.heard) for peer in state.peers)]
    return _page(
        req,
        state,
        pause_s=overview.pause_s(),
        lines=sorted(lines, key=lambda line: line.node),
        in_reach=state.ready + sum(peer.state == "alive" for peer in state.peers),
        activity=activity,
        absent=_absent(activity) | _of_outposts(req, activity) if activity else (),
        trouble=trouble,
        admin=_for_admins(req) if req.may(Right.ADMIN, CLUSTER) else None,
    )


def _for_admins(req: PageRequest) -> AdminView:
    service = req.service
    found = findings(service, req.config, req.sampler.last)
    report = service.nodes.report()
    outposts = service.outposts.page("", OUTPOSTS_SHOWN + 1)
    hooks = service.hooks.overview(HOOKS_SHOWN)
    busiest_first = sorted(hooks, key=lambda hook: hook.waiting, reverse=True)
    return AdminView(
        free_bytes=service.overview.disks(),
        findings=[each for each in found if each.state != "ok"],
        backups=[each for each in found if each.check == "backup"],
        placement=report,
        copies=copies_in_words(shown_nodes(report)),
        outposts=outposts[:OUTPOSTS_SHOWN],
        has_more_outposts=len(outposts) > OUTPOSTS_SHOWN,
        alarms=service.overview.alarms(),
        hooks=[_hook_row(each) for each in busiest_first],
        has_more_hooks=bool(hooks.next),
        largest=service.overview.largest(),
    )


def _hook_row(state: HookState) -> HookRow:
    tone = "good"
    facts = []
    if state.waiting:
        tone = "warn"
        facts.append(f"{counted(state.waiting, 'event')} pending for {duration(state.waited_s)}")
    if state.problem:
        tone = "bad"
        facts.insert(0, state.problem)
    words = "; ".join(facts) or "no pending events"
    return HookRow(state.name, state.hook.repos, state.hook.target, tone, words)


def _page(req: PageRequest, state: NodeState, **values: Any) -> Page:
    knows_rights = req.service.access.known
    return req.page(
        "cluster.html",
        "Cluster",
        tab="cluster",
        state=state,
        taken=state.write_ready and knows_rights,
        knows_rights=knows_rights,
        **values,
    )


async def _activity(req: PageRequest) -> tuple[Activity | None, str]:
    """Returns recent activity or an error message.
    Permissions are rechecked, as they may change while the journal is read."""
    try:
        found = await req.service.overview.activity(
            req.has_role,
            SHOWN,
            earlier=req.may(Right.ADMIN, CLUSTER),
        )
    except NodeError as error:
        return None, str(error)
    return replace(
        found, pushes=[push for push in found.pushes if req.has_role(push.repository)]
    ), ""


def _absent(activity: Activity) -> set[str]:
    """Returns the repositories in ``activity`` that were deleted, or whose creation failed.
    They have no page to link to."""
    latest = {
        push.repository: push.kind.value for push in reversed(activity.pushes) if push.version
    }
    failed = {
        push.repository for push in activity.pushes if push.kind.value == "create"
    } - latest.keys()
    return {*failed, *(repository for repository, kind in latest.items() if kind == "delete")}


def _of_outposts(req: PageRequest, activity: Activity) -> set[str]:
    """Returns the ids of the outposts that appear in ``activity``.
    Outposts have no page to link to."""
    home_id = req.service.access.state.lists.home_id
    return {
        push.repository for push in activity.pushes if home_id(push.repository) != push.repository
    }


def _own(state: NodeState) -> Line:
    if state.ready:
        return Line(state.node, "good", "this node")
    if state.failed:
        return Line(state.node, "bad", "disk failed, this node", state.waits_for)
    words = "starting" if state.member_state == "member" else state.member_state
    return Line(state.node, "warn", f"{words}, this node", state.waits_for)


def _of_peer(peer: PeerState, heard: bool) -> Line:
    if peer.state == "alive":
        return Line(peer.node, "good", "reachable")
    if heard:
        return Line(peer.node, "warn", "reachable, but cannot vote", peer.reason)
    words = (
        "no heartbeat yet"
        if peer.last_seen_s is None
        else f"unreachable for {duration(peer.last_seen_s)}"
    )
    installation = installation_of(peer.node, peer.url)
    return Line(
        peer.node,
        "bad",
        words,
        peer.reason,
        installation.start[0] + (f"  # {installation.place}" if installation.place else ""),
    )
