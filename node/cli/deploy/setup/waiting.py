"""Waits for the new node, and says what it waits for.
The node carries on if the wait is interrupted."""

import time
from collections.abc import Callable, Sequence
from contextlib import suppress

from node.cli.client.errors import CommandError, Exit
from node.cli.client.nodes import JOIN_TIMEOUT_S, survey
from node.cli.client.progress import Reporter
from node.cli.client.rest import NodeSilent, get, request
from node.cli.deploy.local.home import ClusterNode, Home
from node.cli.deploy.machine_node import as_owner_of
from node.cli.deploy.running.availability import Availability
from node.cli.deploy.running.waiting import why_not_ready
from node.cli.deploy.setup import service
from node.common.answers.nodes import Health
from node.common.answers.recovery import RejoinPlan

POLL_S = 0.5
QUIET_S = 5.0
"""A reason is shown once it has lasted this long, because a normal start passes through several."""
COPIES_S = 60.0
"""A new cluster copies its few repositories well within this time.
A large one continues in the background."""
BROKER_S = 10.0
RESTARTS_MAX = 2


def wait_for_node(
    home: Home, node: ClusterNode, reporter: Reporter, sources: Sequence[str] = ()
) -> list[str]:
    """Waits until the node is active and accepts pushes. Returns notes on what is unfinished.
    Raises ``CommandError``.

    A node that replaces a lost one may rejoin from ``sources`` if it cannot do so by itself."""
    if sources and not _rejoin(home, node, sources, reporter):
        return [
            (
                f"{node.id} has rejoined, but more is to do; set up the other lost machines, "
                "and then run: gitquorum doctor"
            )
        ]
    wait_until_ready(home, node, reporter)
    notes = []
    with reporter.waiting("waiting for the copies of the repositories …"):
        if _wait(node, lambda: _moves(node), COPIES_S, reporter):
            notes.append(
                "repositories are still being copied; follow them with: gitquorum node list --watch"
            )
    reason = _wait(node, lambda: _why_no_broker(node), BROKER_S, reporter)
    if reason:
        notes.append(
            f"{reason}; the node votes over HTTP meanwhile. For a fix, run: gitquorum doctor"
        )
    return notes


def wait_until_ready(home: Home, node: ClusterNode, reporter: Reporter) -> None:
    _require(node, lambda: _why_not_active(home, node), reporter)


def _require(node: ClusterNode, obstacle: Callable[[], str], reporter: Reporter) -> None:
    with reporter.waiting(f"waiting for {node.id} to serve …"):
        reason = _wait(node, obstacle, JOIN_TIMEOUT_S, reporter)
        if reason:
            raise CommandError(
                f"{node.id} is not ready after {JOIN_TIMEOUT_S:.0f} s: {reason.rstrip('.')}. "
                f"For a fix, run: gitquorum doctor. Its log: {service.LOG}. "
                "The node keeps trying; to wait again, run: gitquorum setup",
                Exit.UNAVAILABLE,
            )


def _rejoin(home: Home, node: ClusterNode, sources: Sequence[str], reporter: Reporter) -> bool:
    """Accepts the loss, unless the node rejoins by itself.
    Returns whether all repositories then have a majority."""
    is_forced = False
    cluster = Availability({})

    def obstacle() -> str:
        nonlocal is_forced, cluster
        cluster = Availability.of(home)
        if node.id in cluster.working and (
            node.id not in cluster.restoring or (is_forced and cluster.stranded)
        ):
            return ""
        if not is_forced and cluster.working and cluster.cannot_rejoin(node.id):
            body = {"sources": sources, "accept_loss": True, "dry_run": False}
            reporter.progress(
                request(node.url, "POST", "/rejoin", body=body).require(
                    f"{node.id} cannot rejoin", RejoinPlan
                )["plan"]
            )
            is_forced = True
        return why_not_ready(node, "/readyz") or "it is rejoining"

    _require(node, obstacle, reporter)
    with as_owner_of(node.folder):
        return cluster.has_majority and not cluster.stranded


def _wait(
    node: ClusterNode, obstacle: Callable[[], str], timeout_s: float, reporter: Reporter
) -> str:
    """Polls until there is no obstacle. Returns the last one if the time runs out."""
    began_at = since = time.monotonic()
    restarts = service.restarts()
    last = ""
    shown = set[str]()
    while True:
        try:
            with as_owner_of(node.folder):
                reason = obstacle()
        except (CommandError, NodeSilent) as error:
            reason = str(error)
        if not reason:
            return reason
        now = time.monotonic()
        if now - began_at >= timeout_s:
            return reason
        if service.restarts() - restarts >= RESTARTS_MAX:
            raise CommandError(
                f"{node.id} exits after each start. See why with: {service.LOG}. Then run: "
                "gitquorum setup"
            )
        if reason != last:
            last = reason
            since = now
        elif now - since >= QUIET_S and reason not in shown:
            shown.add(reason)
            reporter.progress(f"still waiting: {reason}")
        time.sleep(POLL_S)


def _why_not_active(home: Home, node: ClusterNode) -> str:
    """Prefers a peer's explanation, because a node that the others cannot reach does not know why
    nothing happens."""
    silence = why_not_ready(node, "/livez")
    if silence:
        return f"{node.id} has not started yet ({silence})"
    reason = why_not_ready(node) or _why_joining(node.url, node.id)
    if not reason:
        return ""
    for peer in home.load().nodes:
        with suppress(CommandError):
            if peer.id != node.id:
                return _why_joining(peer.url, node.id) or reason
    return reason


def _why_joining(url: str, name: str) -> str:
    listed = next((each for each in survey(url)["nodes"] if each["node_id"] == name), None)
    if listed is None:
        return f"{name} is not in the list of nodes; if its join was canceled, invite it again"
    if listed["state"] == "joining":
        return f"{name} is joining: {listed['problem'] or 'it is about to become active'}"
    return ""


def _moves(node: ClusterNode) -> str:
    return "" if survey(node.url)["settled"] else "repositories are being copied"


def _why_no_broker(node: ClusterNode) -> str:
    broker = get(node.url, "/health").body_as(Health).get("broker")
    if broker and broker["state"] == "down":
        return f"{node.id} cannot use RabbitMQ: {broker['detail']}"
    return ""
