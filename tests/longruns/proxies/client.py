"""A stock git client that fetches and pushes until it is stopped, and remembers what git said about
each push."""

import re
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from random import randbytes
from threading import Event

from tests.longruns.nemesis.git_client import told_by_git
from tests.longruns.nemesis.history import Outcome
from tests.longruns.proxies.link import Link
from tests.support.cluster.harness import Ran, git

PROTECTED = "refs/heads/protected"
SHARED = "refs/heads/shared"
LARGE_EVERY = 10
LARGE_BYTES = 1100 * 1024
"""Git streams a push of this size, and nginx refuses it by default."""
CUT_EVERY = 3
PAUSE_S = 0.4


@dataclass(frozen=True)
class Push:
    """``told`` is ``written``, ``refused`` (by a rule or for a moved ref), ``failed`` (for another
    reason) or ``unknown``."""

    oid: str
    told: str
    said: str


class Client:
    """Of five pushes, one goes to a protected branch and one to the branch that all clients race
    for."""

    def __init__(self, folder: Path, url: str, link: Link | None, **environment: str) -> None:
        self.pushes: list[Push] = []
        self.fetches: list[Ran] = []
        self._folder = folder
        self._url = url
        self._link = link
        self._environment = environment
        git("init", "--quiet", "--bare", str(folder), cwd=folder.parent)

    def run(self, stop: Event) -> None:
        own = f"refs/heads/{self._folder.name}"
        for number in count(1):
            ref = {2: PROTECTED, 4: SHARED}.get(number % 5, own)
            if ref == SHARED:
                self.fetches.append(
                    self._git("fetch", "--quiet", self._url, f"+{SHARED}*:{SHARED}*", ok=False)
                )
            oid = self._commit(ref, LARGE_BYTES if number % LARGE_EVERY == 0 else 100)
            if self._link:
                self._link.armed = number % CUT_EVERY == 0
            # Forcing its own branch lets the client go on after an unknown outcome.
            ran = self._git(
                "push",
                "--porcelain",
                self._url,
                f"{'+' if ref == own else ''}{oid}:{ref}",
                ok=False,
            )
            self.pushes.append(Push(oid, _told(ran), ran.said))
            if ran.code == 0:
                self._git("update-ref", ref, oid)
            if stop.wait(PAUSE_S):
                return

    def _commit(self, ref: str, size: int) -> str:
        blob = self._git("hash-object", "-w", "--stdin", stdin=randbytes(size)).out.strip()
        tree = self._git("mktree", stdin=f"100644 blob {blob}\tfile\n".encode()).out.strip()
        parent = self._git("rev-parse", "--verify", "--quiet", ref, ok=False).out.strip()
        return self._git(
            "commit-tree", *(("-p", parent) if parent else ()), "-m", "work", tree
        ).out.strip()

    def _git(self, *arguments: str, ok: bool = True, stdin: bytes = b"") -> Ran:
        return git(*arguments, cwd=self._folder, ok=ok, stdin=stdin, **self._environment)


def _told(ran: Ran) -> str:
    told = told_by_git(ran.code, ran.out, ran.err)
    if told.outcome is Outcome.REJECTED and re.search(
        "^protected|fetch first|non-fast-forward", told.reason
    ):
        return "refused"
    return {Outcome.COMMITTED: "written", Outcome.UNKNOWN: "unknown"}.get(told.outcome, "failed")
