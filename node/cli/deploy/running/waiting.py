"""Waits until a node serves requests.
Reports the reason for any delay, and fails early if an operator must intervene."""

import time
from collections.abc import Callable

from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.client.rest import NodeSilent, get
from node.cli.deploy.local import processes
from node.cli.deploy.local.home import ClusterNode

POLL_S = 0.1
NEWS_TIMEOUT_S = 30.0
"""The wait fails if an unready node reports no new reason for this long.
A rejoin reports new reasons as it progresses."""
WAIT_S_MAX = 600.0
PROGRESS_S = 15.0
"""The interval between progress messages during a long wait."""
EXAMINE_S = 3.0
"""How often the rest of the cluster is examined."""
WRITE_PROBE = "/readyz?role=write"
DOCTOR = "for a fix, run: gitquorum doctor"


def wait_serving(node: ClusterNode, reporter: Reporter, obstacle: Callable[[], str] = str) -> None:
    """Waits until the node serves.
    Raises ``CommandError`` on failure, or as soon as ``obstacle`` returns an error message."""
    began_at = news_at = reported_at = examined_at = time.monotonic()
    reason = ""
    reasons = set[str]()
    while True:
        try:
            ready = get(node.url, "/readyz", timeout_s=3.0)
            # The other nodes may start later.
            if ready.ok or ready.problem.get("type") == "/problems/access-unknown":
                return
            # A repeated reason does not count as progress.
            if (reason := f": {ready.reason}") not in reasons:
                reasons.add(reason)
                news_at = time.monotonic()
        except NodeSilent:
            pass
        if not node.address and processes.running(node) is None:
            lines = [line for line in processes.last_lines(node.log) if line.strip()] or [
                "no output"
            ]
            raise CommandError(f"{node.id} exited: {lines[-1].strip()[:300]} (log: {node.log})")
        now = time.monotonic()
        if now >= min(news_at + NEWS_TIMEOUT_S, began_at + WAIT_S_MAX):
            raise CommandError(
                f"{node.id} is still not serving after {now - began_at:.0f} s{reason} ({DOCTOR})",
                Exit.UNAVAILABLE,
            )
        if reason and now >= examined_at + EXAMINE_S:
            why = obstacle()
            if why:
                raise CommandError(
                    f"{node.id} is running, but cannot serve: {why}; {DOCTOR}", Exit.UNAVAILABLE
                )
            examined_at = now
        if reason and now >= reported_at + PROGRESS_S:
            reporter.progress(f"{node.id} does not serve yet{reason}")
            reported_at = now
        time.sleep(POLL_S)


def why_not_ready(node: ClusterNode, probe: str = WRITE_PROBE) -> str | None:
    """Returns why the node fails the probe, or ``None`` if it passes."""
    try:
        answer = get(node.url, probe, timeout_s=3.0)
    except NodeSilent as error:
        return str(error)
    return None if answer.ok else answer.reason
