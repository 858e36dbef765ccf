"""A site whose large files can be lost or damaged, on the nodes' disks or in a bucket."""

import asyncio
import json
import subprocess
from contextlib import ExitStack, asynccontextmanager

from tests.support.asgi import ask
from tests.support.fakes.s3 import bucket
from tests.support.github import WEB, Api
from tests.support.in_process.runtime import A, B, C
from tests.support.in_process.site import site
from tests.support.values.lfs import file_of, pointer
from tests.support.waiting import until

NODES = (A, B, C)
SOURCE = "acme/source"
LARGE_BYTES = 3 * 1024**2
"""A node begins to send a file of this size before it has read it to the end."""


class Files:
    """Three nodes with one repository, and the places where its large files are stored."""

    def __init__(self, web, server, token):
        self.web = web
        self.server = server
        self.token = token
        self.api = Api(web, token=token)

    async def ask(self, node, method, path, body=b"", **headers):
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        headers |= {"Host": "localhost", "Authorization": f"Bearer {self.token}"}
        return await ask(self.web.apps[node], method, path, body, headers)

    async def transfer(self, node, method, content, **headers):
        path = f"/{WEB}.git/info/lfs/objects/{file_of(content).sha256}"
        return await self.ask(node, method, path, content if method == "PUT" else b"", **headers)

    async def batch(self, node, operation, contents):
        objects = [{"oid": file_of(each).sha256, "size": len(each)} for each in contents]
        body = json.dumps({"operation": operation, "objects": objects}).encode()
        path = f"/{WEB}.git/info/lfs/objects/batch"
        return await self.ask(node, "POST", path, body, content_type="application/vnd.git-lfs+json")

    async def upload(self, content):
        assert (await self.transfer(A, "PUT", content)).status == 200
        if not self.server:
            await until(lambda: all(self.path(node, content).exists() for node in NODES))

    async def restart(self, *nodes):
        for node in nodes:
            await self.web.restart(node)
        boxes = self.web.cluster.boxes.values()
        await until(lambda: not any(each.runtime.cluster.peers.silent for each in boxes))

    def path(self, node, content):
        name = file_of(content).sha256
        return self.web.folder / "nodes" / node / ".lfs" / name[:2] / name

    def spoil(self, content, fault, nodes=NODES):
        """Loses or damages the copies on these nodes, or the one in the bucket."""
        damaged = bytes([content[0] ^ 1]) + content[1:]
        if self.server:
            objects = self.server.objects
            (key,) = (key for key in objects if file_of(content).sha256 in key)
            del objects[key]
            if fault == "damaged":
                objects[key] = damaged
            return
        for path in (self.path(node, content) for node in nodes):
            path.unlink()
            if fault == "damaged":
                path.write_bytes(damaged)

    async def push_pointer(self, remote, content, branch):
        """Pushes a pointer without git-lfs, and returns whether the push was accepted."""
        # Without the extra line, it would be the pointer that the release already has.
        await self.web.commit(SOURCE, {"file": pointer(content) + b"\n"}, branch=branch)
        pushing = ["git", "-C", self.web.client(SOURCE), "push", remote, branch]
        ended = await asyncio.to_thread(subprocess.run, pushing, capture_output=True, check=False)
        assert ended.returncode == 0 or b"was not uploaded" in ended.stderr
        return ended.returncode == 0


@asynccontextmanager
async def files_in(place, tmp_path, monkeypatch):
    monkeypatch.setattr("node.service.lfs.losses.SLOW_S", 600.0)  # so that no result is reused
    with ExitStack() as stack:
        server = stack.enter_context(bucket()) if place == "bucket" else None
        settings = server.settings if server else {}
        async with site(tmp_path, NODES, scrub_bytes_per_s=1e9, **settings) as web:
            ada = await web.account("ada", admin=True)
            await web.edit({"acme": {"kind": "group", "members": {"ada": "write"}}})
            await web.create(WEB, {"README": "hello"})
            yield Files(web, server, ada.token)
