"""Waits for a node to serve. It says what the node waits for, and ends as soon as that cannot come by itself."""

import time
from collections.abc import Callable

from node.command.client import NodeSilent, get
from node.command.local import processes
from node.command.local.home import NodePlace
from node.command.output import CommandError, Exit, Output

POLL_S = 0.1
NEWS_TIMEOUT_S = 30.0
"""A node that rejoins says how many repositories it still waits for. It is given up after so long without a new reason."""
WAIT_S_MAX = 600.0
TELL_S = 15.0
"""How often a long wait says why."""
EXAMINE_S = 3.0
"""How often the rest of the cluster is examined."""
DOCTOR = "for the way out, run: gitquorum doctor"


def wait_serving(node: NodePlace, output: Output, obstacle: Callable[[], str] = str) -> None:
    """``obstacle`` says why the node cannot get ready, if that is so. Raises ``CommandError``."""
    began_at = news_at = told_at = examined_at = time.monotonic()
    reason, reasons = "", set[str]()
    while True:
        try:
            ready = get(node.url, "/readyz", timeout_s=3.0)
            if ready.ok or ready.body.get("type") == "/problems/access-unknown":  # the others may be started after it
                return
            if (reason := f": {ready.reason}") not in reasons:  # failing attempts repeat their reasons in turn
                reasons.add(reason)
                news_at = time.monotonic()
        except NodeSilent:
            pass
        if not node.address and processes.running(node) is None:
            lines = [line for line in processes.last_lines(node.log) if line.strip()] or ["no output"]
            raise CommandError(f"{node.id} ended: {lines[-1].strip()[:300]} (log: {node.log})")
        if (now := time.monotonic()) >= min(news_at + NEWS_TIMEOUT_S, began_at + WAIT_S_MAX):
            raise CommandError(f"{node.id} does not serve after {now - began_at:.0f} s{reason} ({DOCTOR})", Exit.UNAVAILABLE)
        if reason and now >= examined_at + EXAMINE_S:
            if why := obstacle():
                raise CommandError(f"{node.id} runs, but cannot serve: {why}; {DOCTOR}", Exit.UNAVAILABLE)
            examined_at = now
        if reason and now >= told_at + TELL_S:
            output.progress(f"{node.id} does not serve yet{reason}")
            told_at = now
        time.sleep(POLL_S)
