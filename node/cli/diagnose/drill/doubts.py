"""Measures how long pushes stay in doubt. If a client gets ``unknown`` or no answer, its push is
watched until it is settled.

A push is settled when a node without a fault confirms it: the change is in that node's history, or
``GET /transactions/{id}`` on that node returns an outcome. A client that was cut off has no id. Its
push counts as "never committed" once history has advanced too far to include it: the killed
coordinator has forgotten the push, and its changes in flight were at most two versions ahead of the
other nodes. A coordinator that is only paused or cut off may still continue the push. That case is
decided at the end of the round, when all replicas are equal and none is in doubt. History is then
searched once more for every "never committed" push, because the killed node may have delegated the
push to another node (C9).
"""

import threading
import time
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass

from node.cli.client.rest import NodeSilent, get
from node.cli.diagnose.drill.push import Pushed
from node.cli.diagnose.drill.targets import Target
from node.common.answers.history import HistoryAnswer, TransactionState

POLL_S = 0.05
REQUEST_TIMEOUT_S = 5.0
CERTAIN = ("committed", "aborted", "rejected")
BEYOND = 2


@dataclass(slots=True)
class PushInDoubt:
    """One push in doubt.
    ``seconds`` counts from the moment when the push ended without a known outcome."""

    pushed: Pushed
    first_version: int = 0
    """The highest version reported by any watcher at the time when the push's outcome became
    unknown."""
    outcome: str = ""
    settled_at: float | None = None

    @property
    def seconds(self) -> float | None:
        return None if self.settled_at is None else max(0.0, self.settled_at - self.pushed.ended_at)


class NodeHistory:
    """Incrementally reads the committed history from one node's own journal."""

    def __init__(self, target: Target, repository: str) -> None:
        self._target = target
        self._path = f"/repos/{repository}/history"
        self.version = 0
        self.oids: set[str] = set()
        self.digest = ""

    def read(self) -> bool:
        """Reads all new entries. Returns False if the node did not answer."""
        with suppress(NodeSilent):
            while True:
                answer = get(
                    self._target.url,
                    f"{self._path}?since={self.version}&limit=200",
                    REQUEST_TIMEOUT_S,
                    local=True,
                )
                if not answer.ok:
                    return False
                page = answer.body_as(HistoryAnswer)
                for change in page["changes"]:
                    self.oids |= {
                        update["new"] for each in change["requests"] for update in each["updates"]
                    }
                    self.version = change["version"]
                    self.digest = change["digest"]
                if page["next"] is None or not page["changes"]:
                    return True
        return False


class Doubts(threading.Thread):
    """Polls the healthy ``watchers`` about pushes in doubt.
    ``forgotten`` names a killed node, which lost its open pushes."""

    def __init__(self, watchers: Iterable[Target], repository: str, forgotten: str = "") -> None:
        super().__init__(name="doubts", daemon=True)
        self._watchers = list(watchers)
        self._histories = [NodeHistory(watcher, repository) for watcher in self._watchers]
        self._forgotten = forgotten
        self._lock = threading.Lock()
        self._doubts: list[PushInDoubt] = []
        self._ended = threading.Event()

    def add(self, pushed: Pushed) -> None:
        """May be called from any thread."""
        with self._lock:
            self._doubts.append(PushInDoubt(pushed))

    def all(self) -> list[PushInDoubt]:
        with self._lock:
            return list(self._doubts)

    def run(self) -> None:
        while not self._ended.wait(POLL_S):
            self.poll()

    def poll(self) -> None:
        """Checks each unsettled push once."""
        doubts = [doubt for doubt in self.all() if doubt.settled_at is None]
        if not doubts:
            return
        heard = [history for history in self._histories if history.read()]
        now = time.monotonic()
        oids = set().union(*(history.oids for history in heard))
        version = max((history.version for history in heard), default=0)
        for doubt in doubts:
            doubt.first_version = doubt.first_version or version
            if doubt.pushed.new in oids:
                doubt.outcome = "committed"
                doubt.settled_at = now
            elif doubt.pushed.txn:
                outcome = self._reported_outcome(doubt.pushed.txn)
                if outcome:
                    doubt.outcome = outcome
                    doubt.settled_at = time.monotonic()
            elif doubt.pushed.node == self._forgotten and version >= doubt.first_version + BEYOND:
                doubt.outcome = "never committed"
                doubt.settled_at = now

    def end(self) -> None:
        """Tells the thread to stop watching, without waiting for it."""
        self._ended.set()

    def close(self, equal: bool) -> list[PushInDoubt]:
        """Stops watching. Set ``equal`` if all replicas agree and have no change in doubt. In that
        case, a push that appears in no history counts as never committed."""
        self._ended.set()
        self.join(timeout=30)
        self.poll()
        for doubt in self.all():
            if doubt.settled_at is None and equal and not doubt.pushed.txn:
                doubt.outcome = "never committed"
                doubt.settled_at = time.monotonic()
        lost = [doubt for doubt in self.all() if doubt.outcome == "never committed"]
        if lost:
            oids = set().union(*(history.oids for history in self._histories if history.read()))
            for doubt in lost:
                if doubt.pushed.new in oids:
                    doubt.outcome = "committed"
        return self.all()

    def _reported_outcome(self, txn: str) -> str:
        for watcher in self._watchers:
            with suppress(NodeSilent):
                answer = get(watcher.url, f"/transactions/{txn}", REQUEST_TIMEOUT_S)
                if not answer.ok:
                    continue
                outcome = answer.body_as(TransactionState).get("outcome")
                if outcome in CERTAIN:
                    return outcome
        return ""
