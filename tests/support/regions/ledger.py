"""Checks that an outpost loses no pushes. Every acknowledged commit must reach a branch or conflict
ref in the home region.

A repository with an outpost is not linearizable, so its operations are left out of the run's
history. For each push, the client asks a node for the tip and adds one commit to it. No client
removes a commit, so any lost commit is the cluster's fault.
"""

import asyncio
import tempfile
import time
from collections import Counter
from collections.abc import Mapping
from pathlib import Path
from random import Random

from tests.support.cluster.harness import git
from tests.support.regions.commits import Commits, format_of
from tests.support.regions.git_session import FAILURES, GitSession
from tests.support.wire import ZERO

MEET_TIMEOUT_S = 180.0
TAKEN_BY_OUTPOST = "taken by the outpost"


class Ledger:
    """Pushes to one repository, and records the outcomes. Its methods take node URLs."""

    def __init__(self, repository: str, headers: Mapping[str, str]) -> None:
        self.repository = repository
        self.headers = headers
        self.acknowledged: set[str] = set()
        self.counts: Counter[str] = Counter()
        """The number of pushes with each outcome: ``home``, ``outpost``, ``refused`` or
        ``failed``."""
        self._commits = Commits(repository, Random(repository))

    def at(self, url: str) -> str:
        return f"{url}/{self.repository}.git"

    async def extend(self, session: GitSession, url: str, ref: str) -> str:
        """Adds a commit to the branch, and returns the outcome."""
        try:
            old = (await session.list(self.at(url), ref)).refs.get(ref, ZERO)
            (commit,) = self._commits.on([old], object_format=format_of(self.repository))
            report = await session.push(self.at(url), ref, old, commit)
        except FAILURES:
            outcome = "failed"
        else:
            outcome = "refused"
            if report.refs.get(ref) == "ok":
                self.acknowledged.add(commit.oid)
                outcome = "outpost" if TAKEN_BY_OUTPOST in report.remote else "home"
        self.counts[outcome] += 1
        return outcome

    async def unmet(
        self, home_url: str, far_url: str, timeout_s: float = MEET_TIMEOUT_S
    ) -> list[str]:
        """Waits until both regions list the same refs and home has every acknowledged commit.
        Returns any remaining problem."""
        give_up_at = time.monotonic() + timeout_s
        async with GitSession(self.headers) as session:
            while True:
                wrong = await self._difference(session, home_url, far_url)
                if not wrong or time.monotonic() >= give_up_at:
                    break
                await asyncio.sleep(0.5)
        return [f"{self.repository}: {wrong}"] if wrong else []

    async def _difference(self, session: GitSession, home_url: str, far_url: str) -> str:
        try:
            home, far = [(await session.list(self.at(url))).refs for url in (home_url, far_url)]
            unequal = sorted(
                ref for ref in home.keys() | far.keys() if home.get(ref) != far.get(ref)
            )
            if unequal:
                return f"the ends differ in {len(unequal)} branches: {unequal[:5]}"
            lost = sorted(self.acknowledged - await asyncio.to_thread(self._commits_at, home_url))
        except FAILURES as error:
            return f"cannot be read: {error!r}"
        return (
            f"{len(lost)} acknowledged commits are in no branch or conflict ref at home: {lost[:5]}"
            if lost
            else ""
        )

    def mirror(self, url: str, folder: Path) -> None:
        shown = (
            f"--config=http.extraHeader={name}: {value}" for name, value in self.headers.items()
        )
        git("clone", "--quiet", "--mirror", *shown, self.at(url), ".", cwd=folder)

    def _commits_at(self, url: str) -> set[str]:
        """Returns the commits reachable from the branches and conflict refs, according to stock
        git."""
        with tempfile.TemporaryDirectory(prefix="gitquorum-mirror-") as folder:
            self.mirror(url, Path(folder))
            return set(
                git("rev-list", "--branches", "--glob=refs/conflicts", cwd=Path(folder)).out.split()
            )
