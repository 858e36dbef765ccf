"""Two sites, of which the first can have a push mirror to the second."""

import asyncio
import io
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

from node.protocol.model.names import RepositoryName
from node.service.read.reads import Consistency
from tests.support.in_process.runtime import OPERATOR
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal


@dataclass
class Pair:
    here: Any
    shell: Any
    there: Any
    other: Any
    monkeypatch: Any

    async def add(self, repos="acme/web", *, token=None, code=0):
        self.types(token or self.other.token)
        url = f"{self.other.url}/acme/{{name}}.git"
        return await self.shell.run(f"push-mirror add copy {url} --repos '{repos}'", code=code)

    def types(self, token):
        """Gives the next command a token as Notepad saves it."""
        saved = f"{token}\r\n".encode("utf-16")
        self.monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(saved)))

    async def reaches(self, state):
        async with asyncio.timeout(30):
            while (found := await self.here.service.mirrors.state(OPERATOR, "copy")).state != state:  # noqa: ASYNC110
                await asyncio.sleep(0.05)
        return found

    async def assert_equal(self):
        await self.reaches("current")
        ours, theirs = await register(self.here), await register(self.there)
        assert dict(theirs.refs) == dict(ours.refs)


async def register(of):
    return await of.service.reads.read(RepositoryName.parse("acme/web"), Consistency.LINEARIZABLE)


@asynccontextmanager
async def pair(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr("node.service.delivery.backlog.PAUSE_S", 0.05)
    monkeypatch.setattr("node.service.delivery.sender.ROUND_S", 0.05)
    monkeypatch.setattr("node.cli.command.hooks.push_mirrors.POLL_S", 0.05)
    async with (
        site(tmp_path / "there") as there,
        terminal(there, capsys) as other,
        site(tmp_path / "here", mirror_targets=(other.url,)) as here,
        terminal(here, capsys) as shell,
    ):
        for each in (here, there):
            await each.edit({"acme": {"kind": "group"}})
            await each.create("acme/web")
        yield Pair(here, shell, there, other, monkeypatch)
