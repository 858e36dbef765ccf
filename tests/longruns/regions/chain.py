"""Pushes commits to one branch from a single writer, and records every push."""

import time
from random import Random

from tests.longruns.nemesis.history import ZERO
from tests.support.regions.commits import Commit, Commits
from tests.support.regions.git_session import FAILURES, GitSession


class Chain:
    """A linear sequence of commits on one branch. All times come from ``time.monotonic``."""

    def __init__(self, repository: str, branch: str = "main") -> None:
        self.repository = repository
        self.ref = f"refs/heads/{branch}"
        self.oids = [ZERO]
        self.acknowledged_at = [0.0]
        self.versions = [1]
        """The version reported for each push, or 0 if its response was lost."""
        self.pending: Commit | None = None
        """A commit that was sent but not acknowledged.
        It is resent until the branch contains it."""
        self._commits = Commits(f"{repository} {branch}", Random(branch))

    def __str__(self) -> str:
        return f"{self.repository} {self.ref}"

    def at(self, url: str) -> str:
        return f"{url}/{self.repository}.git"

    async def push(self, session: GitSession, url: str) -> bool:
        """Pushes the next commit, and returns whether it was acknowledged."""
        try:
            if self.pending and await self.read(session, url) == self.pending.oid:
                self._append(self.pending.oid, 0)
            commit = self.pending = self.pending or self._commits.on([self.oids[-1]])[0]
            report = await session.push(self.at(url), self.ref, self.oids[-1], commit)
        except FAILURES:
            return False
        if report.refs.get(self.ref) == "ok":
            self._append(commit.oid, int(report.remote.partition("version ")[2].split()[0]))
        return self.pending is None

    async def read(self, session: GitSession, url: str) -> str:
        return (await session.list(self.at(url), self.ref)).refs.get(self.ref, ZERO)

    def position(self, oid: str) -> int:
        return len(self.oids) if self.pending and oid == self.pending.oid else self.oids.index(oid)

    def age_s(self, oid: str, at: float) -> float:
        """Returns how long ``oid`` had been out of date at time ``at``."""
        following = self.position(oid) + 1
        return max(0.0, at - self.acknowledged_at[following]) if following < len(self.oids) else 0.0

    def _append(self, oid: str, version: int) -> None:
        self.oids.append(oid)
        self.acknowledged_at.append(time.monotonic())
        self.versions.append(version)
        self.pending = None
