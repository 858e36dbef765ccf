"""Users of stock git who share a token, a few commits and a few branches.

They return to earlier values, delete and recreate branches, and run the same command again, so
many of their pushes are identical. ``checks/reports.py`` judges what git tells them.
"""

import asyncio
import json
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import asdict
from pathlib import Path
from random import Random

from tests.longruns.nemesis.balancer import Balancer
from tests.longruns.nemesis.checks.chains import Change
from tests.longruns.nemesis.checks.refusals import Outage
from tests.longruns.nemesis.checks.reports import (
    Report,
    Told,
    check_reports,
    told_about,
    written_values,
)
from tests.longruns.nemesis.clients import Recorder
from tests.longruns.nemesis.git_client import GitClient
from tests.longruns.nemesis.history import ZERO
from tests.support.cluster.harness import refs_of

REPOSITORY = "team/app"
COMMITS = 3
REPORTS_PER_BRANCH = 40
"""The team then takes new branches, because each unknown outcome can double the search for a
ref."""
PAUSE_S = (0.05, 0.6)


class Team:
    """The users, and what git has reported to them."""

    def __init__(
        self, balancer: Balancer, recorder: Recorder, folder: Path, seed: int, size: int
    ) -> None:
        self.reports: list[Report] = []
        self._urls = balancer.urls
        self._now = recorder.now
        self._file = folder / "reports.jsonl"
        self._rng = Random(f"{seed}/team")
        self._values = [ZERO]
        self._rollbacks = 0
        self._recorder = recorder
        self._clone = folder / "team.git"
        self.users = [self.new_user(f"teammate-{n}", balancer) for n in range(size)]
        self.maintainer = self.new_user("maintainer", Balancer(balancer.urls, seed))
        """This user loses no answers, because a repeat could wait for the node that it has
        paused."""

    @property
    def commits(self) -> list[str]:
        return self._values[1:]

    def new_user(self, name: str, balancer: Balancer) -> GitClient:
        """Returns a client that has the team's commits."""
        return GitClient(name, balancer, self._recorder, self._clone)

    async def open(self, token: str) -> None:
        """Makes the commits, and the default branch of ``REPOSITORY``, which must exist."""
        for user in (*self.users, self.maintainer):
            user.token = token
        await asyncio.to_thread(self.maintainer.open)
        for _ in range(COMMITS):
            self._values.append(await self.maintainer.commit(REPOSITORY, self._values[-1]))
        await self.push(self.maintainer, self._any_node(), {"refs/heads/main": self._values[1]})

    async def close(self) -> None:
        for user in (*self.users, self.maintainer):
            await user.close()

    async def live(self, user: GitClient, until: asyncio.Event, pace: float) -> None:
        while not until.is_set():
            await self.act(user)
            await asyncio.sleep(pace * self._rng.uniform(*PAUSE_S))

    async def act(self, user: GitClient) -> None:
        """Lists a branch, or pushes to one or two, and sometimes repeats that push."""
        rng = self._rng
        generation = len(self.reports) // REPORTS_PER_BRANCH
        refs = [f"refs/heads/topic-{generation}"]
        if rng.random() < 0.15:
            await self.list_ref(user, self._any_node(), refs[0])
            return
        if rng.random() < 0.25:
            refs.append(f"refs/heads/other-{generation}")
        wanted = {ref: rng.choice(self._values) for ref in refs}
        options = rng.choice(([], ["--force"], ["--force"], ["--force", "--atomic"]))
        for _ in range(rng.choice((1, 1, 1, 2))):
            await self.push(user, self._any_node(), wanted, options)

    async def roll_back(
        self, node: int, lagging: Callable[[], AbstractAsyncContextManager[None]]
    ) -> bool:
        """Moves a new branch twice while ``node`` is ``lagging``, then moves it back through that
        node.

        To that node, the rollback looks like the first move, or every second time like no change.
        Returns whether the branch has moved as planned before the rollback.
        """
        self._rollbacks += 1
        ref = f"refs/heads/release-{self._rollbacks}"
        user = self.maintainer
        other = self._rng.choice([each for each in self._urls if each != node])
        first = self._rng.choice(self.commits)
        second, third = self._rng.sample([each for each in self._values if each != first], 2)
        await self.push(user, other, {ref: first})
        await self.list_ref(user, node, ref)
        async with lagging():
            moved = [await self.push(user, other, {ref: value}) for value in (second, third)]
        await self.push(user, node, {ref: second if self._rollbacks % 2 else first})
        await self.list_ref(user, other, ref)
        return all(moved)

    @property
    def counts(self) -> dict[str, int]:
        return dict(Counter(report.told.value for report in self.reports))

    def judge(self, chain: Sequence[Change], outages: Sequence[Outage]) -> list[str]:
        """Describes the violations, given the repository's final history."""
        written = written_values(chain)
        violations = check_reports(self.reports, written, outages)
        if not any(ref.startswith("refs/heads/topic-") for ref in written):
            violations.append("the team has written nothing: this run shows nothing about it")
        return violations

    async def push(
        self,
        user: GitClient,
        node: int,
        wanted: Mapping[str, str],
        options: Sequence[str] = ("--force",),
    ) -> bool:
        """Runs ``git push``, records its reports, and returns whether it succeeded."""
        refspecs = [
            f":{ref}" if value == ZERO else f"{value}:{ref}" for ref, value in wanted.items()
        ]
        url = await user.url(node, REPOSITORY)
        start = self._now()
        code, out, err = await user.git(REPOSITORY, "push", "--porcelain", *options, url, *refspecs)
        end = self._now()
        for ref, value in wanted.items():
            told = told_about(ref, out, err)
            self._record(Report(ref, value, told, start, end, code, node, out + err, user.posts))
        return code == 0

    async def list_ref(self, user: GitClient, node: int, ref: str) -> bool:
        """Runs ``git ls-remote``, records the ref's value, and returns whether git succeeded."""
        url = await user.url(node, REPOSITORY)
        start = self._now()
        code, out, _ = await user.git(REPOSITORY, "ls-remote", url, ref)
        if code == 0:
            value = refs_of(out).get(ref, ZERO)
            self._record(Report(ref, value, Told.LISTED, start, self._now(), node=node))
        return code == 0

    def _record(self, report: Report) -> None:
        self.reports.append(report)
        with self._file.open("a") as file:
            file.write(json.dumps(asdict(report)) + "\n")

    def _any_node(self) -> int:
        return self._rng.choice(tuple(self._urls))
