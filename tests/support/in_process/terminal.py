"""Runs the ``gitquorum`` command and sends REST calls to a ``WebSite`` on a loopback port."""

import asyncio
import shlex
from contextlib import asynccontextmanager
from functools import partial
from unittest.mock import patch

from structlog.testing import capture_logs

from api.server.server import listen, serve
from node.__main__ import main
from node.cli.client.rest import request
from tests.support.in_process.runtime import A


class Terminal:
    """Runs commands as the cluster admin ``root``, unless a call passes another token."""

    def __init__(self, url, token, folder, capsys):
        self.url = url
        self.token = token
        self._folder = folder
        self._capsys = capsys

    async def run(self, line, *, token=None, code=0):
        """Runs a command and returns its output."""
        self._capsys.readouterr()
        environment = {
            "GITQUORUM_NODE": self.url,
            "GITQUORUM_TOKEN": token or self.token,
            "GITQUORUM_HOME": str(self._folder / "home"),
        }
        with patch.dict("os.environ", environment):
            ended = await asyncio.to_thread(main, shlex.split(line))
        printed = self._capsys.readouterr()
        assert ended == code, printed
        return printed

    async def rest(self, method, path, body=None, *, token=None):
        headers = {"Authorization": f"Bearer {token or self.token}"}
        return await asyncio.to_thread(
            partial(request, self.url, method, path, body=body, headers=headers, timeout_s=60)
        )

    def remote(self, name, token=None):
        return f"{self.url}/{name}.git".replace("://", f"://x:{token or self.token}@")


@asynccontextmanager
async def terminal(site, capsys, node=A):
    token = (await site.account("root", admin=True, token=node)).token
    socket = listen("127.0.0.1", 0)
    stop = asyncio.Event()
    started = asyncio.Event()
    serving = asyncio.create_task(
        serve(
            site.apps[node],
            site.cluster.config(node),
            sockets=[socket],
            stop=stop,
            on_started=started.set,
        )
    )
    try:
        await started.wait()
        with capture_logs():  # otherwise the nodes' logs would mix with the command's output
            yield Terminal(
                f"http://127.0.0.1:{socket.getsockname()[1]}", token, site.folder, capsys
            )
    finally:
        stop.set()
        await serving
