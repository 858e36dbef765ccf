"""Stock git is told what its push waits for, and a git that is killed loses its place.
HTTP is tested beside SSH."""

import asyncio
import os
import signal
from contextlib import AsyncExitStack, asynccontextmanager, suppress

import pytest

from api.app import create_app
from api.git import side_band
from api.git.smart_http import SmartHttp
from api.server.server import listen, serve
from tests.support.in_process.git_server import CLIENT_ENVIRONMENT
from tests.support.in_process.ssh_listener import PATIENCE_S, WEB, ssh_site, wait_for
from tests.support.values.ssh import need, ssh_command

WAITING = b"remote: gitquorum: the push waits for other writes on this node ("


@asynccontextmanager
async def http_url(here):
    listening = listen("127.0.0.1", 0)
    stop = asyncio.Event()
    service = here.site.service
    app = create_app(service, here.config, smart_http=SmartHttp(service, here.config))
    token = (await here.site.account("ada")).token
    port = listening.getsockname()[1]
    serving = asyncio.create_task(serve(app, here.config, sockets=[listening], stop=stop))
    try:
        yield f"http://x:{token}@127.0.0.1:{port}/{WEB}.git"
    finally:
        stop.set()
        await serving


@pytest.mark.parametrize("transport", ["http", "ssh"])
async def test_a_waiting_push_shows_progress_unless_quiet_and_ends_with_its_client(
    tmp_path, monkeypatch, transport
):
    async def push(branch, option):
        git = await asyncio.create_subprocess_exec(
            *("git", "push", option, url, f"main:{branch}"),
            cwd=here.site.client(WEB),
            env={
                **os.environ,
                **CLIENT_ENVIRONMENT,
                "GIT_SSH_COMMAND": ssh_command(here.folder, "ada"),
            },
            stderr=asyncio.subprocess.PIPE,
            start_new_session=True,
        )
        stack.push_async_callback(kill, git)
        return git

    async def kill(git):
        if git.returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(git.pid, signal.SIGKILL)
        await git.communicate()

    need("ssh")
    monkeypatch.setattr(side_band, "PROGRESS_S", 0.05)
    async with ssh_site(tmp_path, repository_writes_max=1) as here, AsyncExitStack() as stack:
        url = here.url if transport == "ssh" else await stack.enter_async_context(http_url(here))
        limiter = here.site.service.writes.limiter
        async with limiter.turn(WEB), asyncio.timeout(PATIENCE_S):
            quiet = await push("quiet", "--quiet")
            killed = await push("killed", "--quiet")
            await wait_for(lambda: limiter.load.waiting == 2)
            told = await push("told", "--progress")
            await told.stderr.readuntil(WAITING)
            await kill(killed)
            await wait_for(lambda: limiter.load.waiting == 2)
        said = (await quiet.communicate())[1]
        assert b"committed on" in said
        assert b"waits for" not in said
        assert b"committed on" in (await told.communicate())[1]
        refs = (await here.git("ls-remote", here.url)).out
        assert [branch in refs for branch in ("quiet", "told", "killed")] == [True, True, False]
