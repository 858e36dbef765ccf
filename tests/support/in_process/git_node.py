"""A real single-node cluster with real git on disk.
Tests can observe the API's calls to the node, and inject failures."""

import asyncio
import os
import subprocess
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import aclosing, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

from node.config import Config
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.ids import ZERO_OID, Oid, Position, RefName
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.access.records import ACCESS_REPOSITORY
from node.records.access.rules import Credential
from node.service.read.reads import Consistency
from node.service.read.shared_answer import Waiting
from node.service.read.upload_pack import UploadPackRequest
from node.service.write.command import Command, PushRequest
from tests.support.in_process.insides import transactions
from tests.support.in_process.runtime import A, InProcessCluster, push_to


def git(
    *arguments: str,
    cwd: Path | None = None,
    env: Mapping[str, str] | None = None,
    stdin: bytes = b"",
) -> bytes:
    """Runs stock git and returns its output."""
    return subprocess.run(
        ["git", *arguments],
        cwd=cwd,
        env={**os.environ, **(env or {})},
        input=stdin,
        capture_output=True,
        check=True,
    ).stdout


class GitNode:
    """Stands in for a real node's ``Service``.
    It records the calls made for git requests, and can make those calls fail."""

    def __init__(self, cluster: InProcessCluster) -> None:
        self.cluster = cluster
        self.calls: list[str] = []
        self.asked: dict[str, dict[str, Any]] = {}
        """Maps each method to the named arguments of its last call."""
        self.fails: dict[str, Exception] = {}
        """Maps a method name to the exception to raise from that method."""
        self.consistencies: list[Consistency] = []
        """The consistency level of each read."""
        self.queue: tuple[int, ...] = ()
        """The queue positions to report to a waiting fetch."""
        self.fetches_closed = 0
        self.reads = _Recorded(self, "reads", read=self.read)
        self.fetches = _Recorded(self, "fetches", upload_pack=self.upload_pack)
        self.writes = _Recorded(self, "writes", repeats=cluster[A].service.writes.repeats)
        self.pushes = _Recorded(self, "pushes", push=self.push, set_head=self.set_head)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.cluster[A].service, name)

    @property
    def config(self) -> Config:
        return self.cluster.config(A)

    @property
    def transactions(self) -> int:
        """The number of transactions begun so far, without the writes of the lists."""
        begun = transactions(self.cluster[A].journal).values()
        return sum(each.repository != ACCESS_REPOSITORY.key for each in begun)

    async def make(self, name: str, *, head: str = "refs/heads/main") -> Path:
        """Creates a repository and returns its path."""
        operator = Credential(operator=A)
        await self.cluster[A].service.names.create(
            RepositoryName.parse(name), by=operator, head=RefName(head), key=None
        )
        await self.place(name)
        return self.bare(name)

    async def position(self, name: str) -> Position:
        register: Register = await self.cluster[A].service.reads.read(
            RepositoryName.parse(name), Consistency.LOCAL
        )
        return register.position

    async def mirror(self, client: Path, name: str) -> None:
        """Pushes every ref of a repository, bypassing the API, and waits until the push's
        quarantine is removed."""
        lines = (
            git("for-each-ref", "--format=%(objectname) %(refname)", cwd=client)
            .decode()
            .splitlines()
        )
        commands = [
            Command(ref, ZERO_OID, Oid(oid)) for oid, ref in (line.split(" ") for line in lines)
        ]
        pack = git("pack-objects", "--quiet", "--all", "--revs", "--stdout", cwd=client)
        outcome = await push_to(self.cluster[A].service, RepositoryName.parse(name), commands, pack)
        assert outcome.kind is OutcomeKind.COMMITTED, outcome
        await self.place(name)
        async with asyncio.timeout(30):
            while self.quarantines():  # noqa: ASYNC110 - a thread removes it after the answer, and tells nobody
                await asyncio.sleep(0.005)

    async def place(self, name: str) -> None:
        """Waits until changes are written to the repository, because tests inspect its files right
        after a push."""
        await (await self.cluster[A].replica(RepositoryName.parse(name))).write_out()

    async def push(self, request: PushRequest, by: Credential) -> Outcome:
        outcome = await self.pushes.call("push", request=request, by=by)
        await self.place(str(request.name))
        return outcome

    async def set_head(self, name: RepositoryName, *args: Any, **kwargs: Any) -> Outcome:
        outcome = await self.pushes.call("set_head", name, *args, **kwargs)
        await self.place(str(name))
        return outcome

    def bare(self, name: str) -> Path:
        return self.cluster[A].store.path(name)

    def quarantines(self) -> list[str]:
        """Lists the quarantine folders of pushes.
        Ignores the folders of idle, prestarted processes."""
        assert self.cluster.disks
        return [
            name
            for name in os.listdir(self.cluster.disks / A / ".quarantine")
            if not name.startswith(".warm-")
        ]

    def _note(self, call: str) -> None:
        self.calls.append(call)
        if call in self.fails:
            raise self.fails[call]

    async def read(
        self, name: RepositoryName, consistency: Consistency, at_least: int = 0, *, client: str = ""
    ) -> Register:
        self.consistencies.append(consistency)
        self._note("read")
        return await self.cluster[A].service.reads.read(name, consistency, at_least, client=client)

    async def upload_pack(
        self, register: Register, wanted: UploadPackRequest, *, client: str = ""
    ) -> AsyncGenerator[bytes | Waiting]:
        for before in self.queue:
            yield Waiting(before)
        self._note("upload_pack")
        async with aclosing(
            self.cluster[A].service.fetches.upload_pack(register, wanted, client=client)
        ) as pieces:
            try:
                async for piece in pieces:
                    yield piece
            finally:
                self.fetches_closed += 1


class _Recorded:
    """Wraps one service of a ``GitNode``.
    Methods not listed in ``replaced`` are delegated to the real service."""

    def __init__(self, node: GitNode, service: str, **replaced: Any) -> None:
        vars(self).update(replaced, _node=node, _service=service)

    def __getattr__(self, method: str) -> Any:
        return partial(self.call, method)

    def call(self, method: str, *args: Any, **kwargs: Any) -> Any:
        self._node.asked[method] = kwargs
        self._node._note(method)
        service = getattr(self._node.cluster[A].service, self._service)
        return getattr(service, method)(*args, **kwargs)


@asynccontextmanager
async def git_node(folder: Path, **settings: Any) -> AsyncIterator[GitNode]:
    async with InProcessCluster((A,), disks=folder / "nodes", **settings) as cluster:
        yield GitNode(cluster)
