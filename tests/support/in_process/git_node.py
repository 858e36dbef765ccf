"""A real single-node cluster with real git on disk. Tests can observe the API's calls to it, and make them fail."""

import asyncio
import os
import subprocess
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import aclosing, asynccontextmanager
from pathlib import Path
from typing import Any

from node.access.rules import Credential
from node.config import Config
from node.ports.service import AccessControl, Command, Consistency, UploadPackRequest, Waiting
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.ids import ZERO_OID, Oid, Position, RefName
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from tests.support.in_process.insides import transactions
from tests.support.in_process.runtime import A, Cluster, stream


def git(*arguments: str, cwd: Path | None = None, env: Mapping[str, str] | None = None, stdin: bytes = b"") -> bytes:
    """Runs stock git and returns its output."""
    return subprocess.run(
        ["git", *arguments], cwd=cwd, env={**os.environ, **(env or {})}, input=stdin, capture_output=True, check=True
    ).stdout


class GitNode:
    """Implements ``ports.Service``: methods that are not defined here are passed on to the real node."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.calls: list[str] = []
        self.asked: dict[str, dict[str, Any]] = {}
        """Per method, the named arguments of its last call."""
        self.fails: dict[str, Exception] = {}
        """Per method, what it raises instead of answering."""
        self.consistencies: list[Consistency] = []
        """The consistency level of each read."""
        self.queue: tuple[int, ...] = ()
        """The queue positions that a fetch is sent before it starts."""
        self.fetches_closed = 0

    @property
    def config(self) -> Config:
        return self.cluster.config(A)

    @property
    def transactions(self) -> int:
        """The number of transactions begun so far."""
        return len(transactions(self.cluster[A].journal))

    async def make(self, name: str, *, head: str = "refs/heads/main") -> Path:
        """Creates a repository and returns its path."""
        operator = Credential(operator=A)
        await self.cluster[A].service.create(RepositoryName.parse(name), by=operator, head=RefName(head), key=None)
        await self.place(name)
        return self.bare(name)

    async def position(self, name: str) -> Position:
        register: Register = await self.cluster[A].service.read(RepositoryName.parse(name), Consistency.LOCAL)
        return register.position

    async def mirror(self, client: Path, name: str) -> None:
        """Pushes every ref of a repository, bypassing the API, and waits until its quarantine is removed."""
        lines = git("for-each-ref", "--format=%(objectname) %(refname)", cwd=client).decode().splitlines()
        commands = [Command(ref, ZERO_OID, Oid(oid)) for oid, ref in (line.split(" ") for line in lines)]
        pack = git("pack-objects", "--quiet", "--all", "--revs", "--stdout", cwd=client)
        outcome = await self.cluster[A].service.push(RepositoryName.parse(name), commands, stream(pack), by=Credential())
        assert outcome.kind is OutcomeKind.COMMITTED, outcome
        await self.place(name)
        async with asyncio.timeout(30):
            while self.quarantines():  # noqa: ASYNC110 - a thread removes it after the answer, and tells nobody
                await asyncio.sleep(0.005)

    async def place(self, name: str) -> None:
        """Waits until changes are written to the repository, because tests inspect its files right after a push."""
        await (await self.cluster[A].replica(RepositoryName.parse(name))).write_out()

    async def push(self, name: RepositoryName, *args: Any, **kwargs: Any) -> Outcome:
        outcome: Outcome = await self.__getattr__("push")(name, *args, **kwargs)
        await self.place(str(name))
        return outcome

    async def set_head(self, name: RepositoryName, *args: Any, **kwargs: Any) -> Outcome:
        outcome: Outcome = await self.__getattr__("set_head")(name, *args, **kwargs)
        await self.place(str(name))
        return outcome

    def bare(self, name: str) -> Path:
        path: Path = self.cluster[A].store.path(name)
        return path

    def quarantines(self) -> list[str]:
        """Lists the quarantines of pushes, but not those of idle, prestarted processes."""
        assert self.cluster.disks
        return [name for name in os.listdir(self.cluster.disks / A / ".quarantine") if not name.startswith(".warm-")]

    def _note(self, call: str) -> None:
        self.calls.append(call)
        if call in self.fails:
            raise self.fails[call]

    @property
    def access(self) -> AccessControl:
        access: AccessControl = self.cluster[A].service.access
        return access

    @property
    def snapshots(self):
        return self.cluster[A].service.snapshots

    @property
    def hooks(self):
        return self.cluster[A].service.hooks

    def __getattr__(self, name: str) -> Any:
        def call(*args: Any, **kwargs: Any) -> Any:
            self.asked[name] = kwargs
            self._note(name)
            return getattr(self.cluster[A].service, name)(*args, **kwargs)

        return call

    async def read(self, name: RepositoryName, consistency: Consistency, at_least: int = 0, *, client: str = "") -> Register:
        self.consistencies.append(consistency)
        self._note("read")
        register: Register = await self.cluster[A].service.read(name, consistency, at_least, client=client)
        return register

    async def upload_pack(
        self, register: Register, wanted: UploadPackRequest, *, client: str = ""
    ) -> AsyncGenerator[bytes | Waiting, None]:
        for before in self.queue:
            yield Waiting(before)
        self._note("upload_pack")
        async with aclosing(self.cluster[A].service.upload_pack(register, wanted, client=client)) as pieces:
            try:
                async for piece in pieces:
                    yield piece
            finally:
                self.fetches_closed += 1


@asynccontextmanager
async def git_node(folder: Path, **settings: Any) -> AsyncIterator[GitNode]:
    async with Cluster((A,), disks=folder / "nodes", **settings) as cluster:
        yield GitNode(cluster)
