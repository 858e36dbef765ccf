"""A cluster of one node that can be rolled back to a cold copy, with a backup folder and an
operator's terminal."""

import json
import shutil
from contextlib import AsyncExitStack, asynccontextmanager
from hashlib import sha256
from unittest.mock import AsyncMock, patch

from node.storage.git.process import GitLimits
from node.storage.git.store import DiskObjects
from tests.support.asgi import ask
from tests.support.in_process.runtime import A, InProcessCluster
from tests.support.in_process.site import WebSite
from tests.support.in_process.terminal import terminal
from tests.support.waiting import until


class Operator:
    def __init__(self, cluster, folder, capsys):
        self.cluster = cluster
        self.folder = folder
        self.backups = folder / "my backups"
        self._capsys = capsys
        self._serving = AsyncExitStack()
        self._root = None

    async def serve(self):
        """Serves the running node.
        Every start signs in with the same token, which a cold copy therefore has."""
        self.site = WebSite(self.cluster, self.folder)
        self._serving.push_async_callback(self.site.workers[A].close)
        self._root = self._root or await self.site.account("root", admin=True)
        with patch.object(self.site, "account", AsyncMock(return_value=self._root)):
            self.shell = await self._serving.enter_async_context(terminal(self.site, self._capsys))

    async def close(self):
        await self._serving.aclose()

    @asynccontextmanager
    async def _stopped(self):
        box = self.cluster[A]
        await self.close()
        await box.release().stop()
        yield box, self.cluster.disks / A
        box.store = DiskObjects(self.cluster.disks / A, GitLimits(free_bytes_min=0))
        await box.start()
        await until(lambda: box.service.status.state().write_ready)
        await self.serve()

    async def copy_cold(self):
        async with self._stopped() as (box, disk):
            self._journal = box.journal.copy()
            shutil.copytree(disk, self.folder / "cold" / "disk")
            shutil.copytree(self.folder / "clients", self.folder / "cold" / "clients")

    async def roll_back(self):
        """Also rolls the clients' repositories back, so that their next pushes do not contain the
        lost commits."""
        async with self._stopped() as (box, disk):
            box.journal = self._journal.copy()
            box.stamp.stamp = None
            for name, path in (("disk", disk), ("clients", self.folder / "clients")):
                shutil.rmtree(path)
                shutil.copytree(self.folder / "cold" / name, path)

    async def run(self, command, options="", code=0):
        """Runs a command on the backup folder, and returns its result."""
        return json.loads(
            (await self.shell.run(f"{command} '{self.backups}' {options} --json", code=code)).out
        )

    async def follow(self, result):
        """Runs the commands that a restore has printed."""
        assert result["commands"]
        for command in result["commands"]:
            consent = " --yes" if "--accounts" in command else ""
            await self.shell.run(command.removeprefix("gitquorum ") + consent)

    async def tip(self, name):
        answer = await self.shell.rest("GET", f"/repos/{name}/refs")
        assert answer.ok, answer
        return next(
            (each["oid"] for each in answer.body["refs"] if each["name"] == "refs/heads/main"), None
        )

    async def large_file(self, method, name, content):
        path = f"/{name}.git/info/lfs/objects/{sha256(content).hexdigest()}"
        token = f"Bearer {self.shell.token}"
        answer = await ask(
            self.site.apps[A],
            method,
            path,
            content if method == "PUT" else b"",
            {"Authorization": token},
        )
        assert answer.status == 200, answer
        return answer.body

    async def lock(self, name, path):
        headers = {
            "Authorization": f"Bearer {self.shell.token}",
            "Content-Type": "application/vnd.git-lfs+json",
        }
        answer = await ask(
            self.site.apps[A],
            "POST",
            f"/{name}.git/info/lfs/locks",
            json.dumps({"path": path}).encode(),
            headers,
        )
        assert answer.status == 201, answer


@asynccontextmanager
async def operator(folder, capsys, **settings):
    async with InProcessCluster(
        (A,), disks=folder / "nodes", access="tokens", **settings
    ) as cluster:
        made = Operator(cluster, folder, capsys)
        with patch("os.fsync"):
            try:
                await made.serve()
                yield made
            finally:
                await made.close()


def reasons(result, key="only_copies"):
    return [(each["number"], each["repository"], each["reason"]) for each in result[key]]
