"""Generates a drill's load: pushes one commit after another through one or several nodes, and
records each outcome.

A lane is one thread with its own branch, so lanes never make each other's pushes stale. After a
push with an unknown outcome, the lane continues on a new branch, because the state of the old
branch is not known yet.
"""

import threading
import time
from collections.abc import Callable, Sequence

from node.cli.client.errors import CommandError
from node.cli.diagnose.drill.push import ZERO, Client, Fate, Pushed, commit

STOP_TIMEOUT_S = 30.0
RETRY_PAUSE_S = 0.1
"""The pause after a failed push, so that a dead node is not retried in a busy loop."""


class Lane(threading.Thread):
    """Pushes to ``clients`` in turn until it is stopped.
    Calls ``on_push`` for each push, in this thread."""

    def __init__(
        self,
        clients: Sequence[Client],
        branch: str,
        pause_s: float = 0.0,
        on_push: Callable[[Pushed], None] = lambda pushed: None,
    ) -> None:
        super().__init__(name=f"lane {branch}", daemon=True)
        self.pushed: list[Pushed] = []
        self._clients = clients
        self._branch = branch
        self._ref = f"refs/heads/{branch}"
        self._tip = ZERO
        self._pause_s = pause_s
        self._on_push = on_push
        self._ended = threading.Event()

    def run(self) -> None:
        try:
            while not self._ended.is_set():
                done = self.once()
                pause_s = self._pause_s
                if done.fate is not Fate.ACKNOWLEDGED:
                    pause_s = max(pause_s, RETRY_PAUSE_S)
                self._ended.wait(pause_s)
        finally:
            for client in self._clients:
                client.close()

    def once(self) -> Pushed:
        number = len(self.pushed)
        oid, pack = commit(self._tip, f"{self._branch} {number} {time.time_ns()}\n")
        done = self._clients[number % len(self._clients)].push(self._ref, self._tip, oid, pack)
        if done.fate is Fate.ACKNOWLEDGED:
            self._tip = oid
        elif done.fate is Fate.UNKNOWN:
            self._ref = f"refs/heads/{self._branch}-{number}"
            self._tip = ZERO
        self.pushed.append(done)
        self._on_push(done)
        return done

    def end(self) -> None:
        """Tells the lane to start no more pushes, without waiting for it."""
        self._ended.set()

    def stop(self) -> list[Pushed]:
        """Waits for the last push to be answered, and returns all pushes.
        Raises ``CommandError`` on a timeout."""
        self._ended.set()
        self.join(timeout=STOP_TIMEOUT_S)
        if self.is_alive():
            raise CommandError(f"a push in the {self.name} timed out")
        return self.pushed

    def acknowledged(self, since: float = 0.0) -> list[Pushed]:
        """The acknowledged pushes that began after ``since``."""
        return [
            each
            for each in list(self.pushed)
            if each.fate is Fate.ACKNOWLEDGED and each.began_at >= since
        ]
