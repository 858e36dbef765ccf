"""Runs a node's real SSH listener inside the test process, and provides a scriptable client.
Child processes are real too."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

import asyncssh
import psutil

from api.git.pkt import FLUSH_PKT
from api.git.smart_http import SmartHttp
from api.request_log import RequestLog
from api.ssh.call import SshContext
from api.ssh.listener import SshListener
from node.common.crypto.host_keys import HostKeys, new_pair
from node.service.cluster.readiness import SshState
from tests.support.cluster.harness import Ran, free_port_range, git
from tests.support.in_process.runtime import A
from tests.support.in_process.site import WebSite, site
from tests.support.values.ssh import new_key, ssh_command
from tests.support.waiting import until

PATIENCE_S = 60.0
WEB = "ada/web"

wait_for = partial(until, timeout_s=PATIENCE_S, every_s=0.01)
"""Like ``until``, but with a longer interval and timeout, because the condition depends on other
processes."""


def children() -> list[psutil.Process]:
    """Returns the children of the SSH fork server."""
    found = []
    for each in psutil.Process().children():
        with suppress(psutil.Error):
            found += each.children() if "node.service.ssh.process" in each.cmdline() else []
    return found


class SshSite:
    """An SSH test setup with the users ada and bob.
    Each has a key file in the folder. ada owns a one-commit repository."""

    def __init__(self, made: WebSite) -> None:
        self.site = made
        self.folder = made.folder
        self.config = made.cluster.config(A)
        self.serves = True
        self.state = SshState()
        self.request_log = RequestLog()
        self.config.ssh_host_keys.touch(0o600)
        self.config.ssh_host_keys.write_text(new_pair())
        self.host_keys = HostKeys(self.config.ssh_host_keys)
        (self.folder / "known_hosts").write_text(
            "".join(f"* {key}\n" for key in self.host_keys.public)
        )
        shared = SmartHttp(made.service, self.config)
        self.ssh_context = SshContext(
            made.service, self.config, self.request_log, shared.budget, shared.rate_limiter
        )
        self.listener = SshListener(
            self.ssh_context,
            self.host_keys,
            lambda: self.serves,
            lambda state: setattr(self, "state", state),
        )
        self.url = f"{self.config.ssh_url}/{WEB}.git"
        self.tip = ""

    async def add_key(self, holder: str, file: str, key: Any = None, **fields: object) -> None:
        await self.site.edit(
            {holder: {"keys": {file: {"key": new_key(self.folder / file, key), **fields}}}}
        )

    def connect(self, *keys: Any, **options: Any) -> Any:
        """Opens an SSH connection. Each key is a file name or a key pair."""
        given = [str(self.folder / key) if isinstance(key, str) else key for key in keys]
        usual = {
            "username": "git",
            "known_hosts": None,
            "config": None,
            "agent_path": None,
            "encoding": None,
            "gss_host": None,
        }
        return asyncssh.connect(
            "127.0.0.1", self.config.ssh_port, client_keys=given or None, **{**usual, **options}
        )

    async def git(
        self,
        *arguments: str,
        key: str = "ada",
        cwd: Path | None = None,
        ok: bool = True,
        **env: str,
    ) -> Ran:
        command = ssh_command(self.folder, key)
        return await asyncio.to_thread(
            git, *arguments, cwd=cwd or self.folder, ok=ok, GIT_SSH_COMMAND=command, **env
        )


async def started(connection: Any, program: str, **options: Any) -> Any:
    """Starts a git command and reads its first response."""
    process = await connection.create_process(f"git-{program} '/{WEB}.git'", **options)
    await process.stdout.readuntil(b"\n" + FLUSH_PKT)
    return process


@asynccontextmanager
async def ssh_site(folder: Path, **settings: Any) -> AsyncIterator[SshSite]:
    async with site(
        folder, ssh_port=free_port_range(1), ssh_host_keys=folder / "ssh.key", **settings
    ) as made:
        here = SshSite(made)
        for name in ("ada", "bob"):
            await made.edit({name: {"kind": "user"}})
            await here.add_key(name, name)
        here.tip = await made.create(WEB, {"README": "hello\n"})
        async with here.listener.open():
            await wait_for(lambda: here.state.word == "open")
            yield here
