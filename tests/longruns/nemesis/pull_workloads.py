"""The workloads that ``--pulls`` adds. Each has a repository and accounts of its own."""

import asyncio
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Protocol

from tests.longruns.nemesis.checks.pulls import PullFindings
from tests.longruns.nemesis.checks.replicas import FinalChecks
from tests.longruns.nemesis.clients import Recorder
from tests.longruns.nemesis.faulty_cluster import FaultyCluster
from tests.longruns.nemesis.mail import Mails
from tests.longruns.nemesis.merge_queue import MergeQueue
from tests.longruns.nemesis.proposals import Proposals
from tests.longruns.nemesis.pulls import Pulls


class PullWorkload(Protocol):
    """It is built before the nodes start, so it may add to ``FaultyCluster.settings``."""

    repository: str

    async def prepare(self) -> None:
        """Runs before the first fault."""

    async def live(self, until: asyncio.Event, pace: float) -> None: ...

    async def settle(self) -> None:
        """Runs after the last fault, while the nodes are still up."""

    def judge(self, seen: FinalChecks, minutes: float, folder: Path) -> PullFindings:
        """Runs in a thread, after the nodes have stopped. All workloads' counts are printed
        together, so their names must differ."""


WORKLOADS: Sequence[Callable[[FaultyCluster, Recorder, int], PullWorkload]] = (
    Pulls,
    MergeQueue,
    Mails,
    Proposals,
)
"""The last argument is the seed."""
