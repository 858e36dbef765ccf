"""A simulated cluster with accounts and a webhook receiver. ada is the admin. bob and eve each own
their own namespace."""

import asyncio
from collections import Counter
from collections.abc import Sequence
from typing import Any, Self

from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.ids import NodeId, RefName
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import preferred
from node.records.access.rules import Credential
from node.service.write.command import Command
from tests.support.in_process.runtime import OPERATOR, A, InProcessCluster, oid, push_to
from tests.support.values.access import user

TARGET = "https://ci.example.org"
URL = f"{TARGET}/events/s3cr3t"
ADA, BOB, EVE = (Credential.of(f"{name}-all") for name in ("ada", "bob", "eve"))


class HookCluster(InProcessCluster):
    def __init__(self, **settings: Any) -> None:
        super().__init__(access="tokens", hook_targets=(TARGET,), **settings)
        self._tips = Counter[tuple[str, str]]()

    async def __aenter__(self) -> Self:
        await super().__aenter__()
        await self.edit({"ada": user("ada", admin=True), "bob": user("bob"), "eve": user("eve")})
        return self

    @property
    def service(self) -> Any:
        """The service of a node that is running and not partitioned."""
        cut = Counter(node for pair in self.network.cut for node in pair)
        return next(box.service for box in self.boxes.values() if box.up and cut[box.node] < 2)

    def sender(self, repository: str) -> NodeId:
        found = preferred(RepositoryName.parse(repository).key, self.config(A).voters, self.nodes)
        assert found is not None
        return found

    def set(self, **settings: Any) -> None:
        """Changes the settings for nodes that are started after this call."""
        self._settings |= settings

    async def edit(self, patch: dict[str, Any], by: Credential = OPERATOR) -> None:
        done = await self.service.edits.apply(by, patch, settles_later=True)
        _committed(done.outcome)

    async def hook(
        self, *repos: str, name: str = "ci", by: Credential = BOB, url: str = URL
    ) -> str:
        """Adds a hook and returns its secret."""
        await asyncio.sleep(0.01)
        made = await self.service.hooks.add(by, name, url, repos)
        _committed(made.outcome)
        return str(made.secret)

    async def make(self, *names: str) -> None:
        for name in names:
            _committed(
                await self.service.names.create(
                    RepositoryName.parse(name), by=ADA, head=None, key=None, reuse_name=True
                )
            )

    async def rename(self, old: str, new: str, *, keep_access: bool = False) -> None:
        name = await self._resolved(old)
        _committed(
            await self.service.names.rename(
                name, RepositoryName.parse(new), by=ADA, keep_access=keep_access, reuse_name=True
            )
        )

    async def _resolved(self, name: str) -> RepositoryName:
        return await self.service.access.resolve(RepositoryName.parse(name), ADA)

    async def drop(self, name: str, *, permanent: bool = False) -> None:
        found = await self._resolved(name)
        _committed(await self.service.names.delete(found, by=ADA, key=None, permanent=permanent))
        self._tips = Counter({key: tip for key, tip in self._tips.items() if key[0] != name})

    async def move(
        self, name: str, branches: Sequence[str] = ("main",), by: Credential = ADA
    ) -> int:
        """Moves all ``branches`` forward in one push, and returns the new version of the
        repository."""
        tips = self._tips
        commands = [
            Command(RefName(f"refs/heads/{b}"), oid(tips[name, b]), oid(tips[name, b] + 1))
            for b in branches
        ]
        outcome = _committed(
            await push_to(self.service, await self._resolved(name), commands, by=by)
        )
        tips.update((name, branch) for branch in branches)
        return outcome.position.version if outcome.position else 0

    def spans(self) -> list[tuple[str, int, int]]:
        """Returns (repository, old version, new version) for each event that the receiver
        accepted."""
        return [(event["repository"], event["from"], event["to"]) for event in self.receiver.events]


def _committed(outcome: Outcome) -> Outcome:
    assert outcome.kind is OutcomeKind.COMMITTED, outcome
    return outcome
