"""Runs the unmodified gh program against four nodes.

gh accepts only HTTPS on the standard port. It therefore reaches the nodes through ``HTTPS_PROXY``,
which acts as a load balancer: it terminates TLS, and passes each connection to the next node. Set
``GITQUORUM_TEST_GH`` to test another gh.
"""

import asyncio
import json
import os
import shutil
import ssl
import time
from contextlib import asynccontextmanager, suppress
from datetime import timedelta
from itertools import cycle
from urllib.parse import urlsplit

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from api.github.root import EXCLUDED
from node.service.admin.access_edits import TokenRequest
from tests.support.in_process.forwarding import forwarding_site
from tests.support.in_process.runtime import OPERATOR
from tests.support.values.certificates import certify
from tests.support.waiting import until

HOST = "git.example.test"
GH = os.environ.get("GITQUORUM_TEST_GH") or shutil.which("gh")


@asynccontextmanager
async def load_balancer(site, certificate, key):
    """Yields the URL of a proxy that connects only to the site's nodes."""
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(certificate, key)
    ports = cycle(urlsplit(site.url(node)).port for node in site.cluster.nodes)
    tasks = set()

    async def copy(reader, writer):
        with suppress(OSError):
            while piece := await reader.read(65_536):
                writer.write(piece)
        writer.close()

    async def relay(reader, writer):
        try:
            with suppress(OSError, EOFError):
                if (await reader.readuntil(b"\r\n\r\n")).startswith(
                    f"CONNECT {HOST}:443 ".encode()
                ):
                    writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
                    await writer.start_tls(context)
                    from_node, to_node = await asyncio.open_connection("127.0.0.1", next(ports))
                    try:
                        await asyncio.gather(copy(reader, to_node), copy(from_node, writer))
                    finally:
                        to_node.transport.abort()
        finally:
            writer.close()

    async with await asyncio.start_server(
        lambda *pair: tasks.add(asyncio.create_task(relay(*pair))), "127.0.0.1"
    ) as server:
        try:
            yield f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        finally:
            async with asyncio.timeout(30):
                await asyncio.gather(*tasks)


class Gh:
    def __init__(self, home, proxy, certificate):
        self.home = home
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(home),
            "GH_HOST": HOST,
            "HTTPS_PROXY": proxy,
            "DBUS_SESSION_BUS_ADDRESS": f"unix:path={home}/no-keyring",
            **dict.fromkeys(("SSL_CERT_FILE", "GIT_SSL_CAINFO"), str(certificate)),
            **dict.fromkeys(("GH_NO_UPDATE_NOTIFIER", "DO_NOT_TRACK", "GIT_CONFIG_NOSYSTEM"), "1"),
        }

    async def __call__(self, command, stdin="", *, fails=False):
        """Splits the command at spaces, runs it, and returns its output and errors."""
        pipes = {
            "stdin": asyncio.subprocess.PIPE,
            "stdout": asyncio.subprocess.PIPE,
            "stderr": asyncio.subprocess.STDOUT,
        }
        process = await asyncio.create_subprocess_exec(
            GH, *command.split(), cwd=self.home, env=self.environment, **pipes
        )
        try:
            output = (await asyncio.wait_for(process.communicate(stdin.encode()), 90))[0].decode()
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()
        assert bool(process.returncode) == fails, (command, output)
        return output

    async def lists(self, command, *names):
        """Waits until the output's first column equals ``names``.
        Polls because lists and settings may be briefly stale."""
        deadline = time.monotonic() + 30
        while sorted(
            line.partition("\t")[0] for line in (await self(command)).splitlines()
        ) != sorted(names):
            assert time.monotonic() < deadline, (command, await self(command))
            await asyncio.sleep(0.1)


@pytest.mark.skipif(not GH, reason="gh is not installed")
async def test_gh_manages_repositories_deploy_keys_and_releases(tmp_path):
    home = tmp_path / "home"
    home.mkdir()
    certificate, key = certify(tmp_path, timedelta(days=1), HOST)
    async with (
        forwarding_site(tmp_path, public_url=f"https://{HOST}") as here,
        load_balancer(here, certificate, key) as proxy,
    ):
        gh = Gh(home, proxy, certificate)
        accesses = [here.cluster[node].service.access for node in here.cluster.nodes]

        async def everywhere(condition):
            await until(lambda: all(condition(each.state) for each in accesses), every_s=0.01)

        await here.edit(
            {"ada": {"kind": "user"}, "acme": {"kind": "group", "members": {"ada": "admin"}}}
        )
        token = (
            await here.service.edits.create_token(
                OPERATOR, TokenRequest("ada", "gh", "all", None, False)
            )
        ).secret
        assert "Bad credentials" in await gh(
            f"auth login --hostname {HOST} --with-token", "wrong", fails=True
        )
        await gh(f"auth login --hostname {HOST} --with-token", token)
        assert " ada " in await gh("auth status")
        await gh("auth setup-git")

        assert f"https://{HOST}/acme/app" in await gh(
            "repo create acme/app --private --add-readme --description First"
        )
        assert f"https://{HOST}/acme/lib" in await gh("repo create acme/lib --public")
        assert f"https://{HOST}/ada/own" in await gh("repo create own --private")
        assert "needs admin on acmee" in await gh(
            "repo create acmee/app --private --add-readme", fails=True
        )
        assert "omit license_template" in await gh(
            "repo create acme/new --private --license mit", fails=True
        )
        assert "omit homepage" in await gh(
            "repo create acme/new --private --homepage https://example.org", fails=True
        )
        assert "exists" in await gh("repo create acme/lib --public", fails=True)
        await everywhere(lambda access: access.lists.holder("ada/own"))
        await gh.lists("repo list", "ada/own")
        await gh.lists("repo list acme --no-archived", "acme/app", "acme/lib")
        await gh.lists("repo list acme --visibility public", "acme/lib")
        await here.edit({"acme/app": {"topics": ["machine-learning"]}})
        await asyncio.gather(
            *(here.cluster[node].service.access.try_refresh() for node in here.cluster.nodes)
        )
        await gh.lists("repo list acme --topic machine-learning", "acme/app")
        viewed = await gh("repo view acme/app")
        assert "description:\tFirst" in viewed
        assert "# app" in viewed
        await gh("repo clone acme/app")
        assert (home / "app/README.md").read_text() == "# app\n"
        assert EXCLUDED in await gh("pr list -R acme/app", fails=True)

        await gh("repo edit acme/app --description Second")
        await everywhere(lambda access: access.named("acme/app").about == "Second")
        shown = json.loads(
            await gh("repo view acme/app --json description,isPrivate,defaultBranchRef")
        )
        assert shown == {
            "description": "Second",
            "isPrivate": True,
            "defaultBranchRef": {"name": "main"},
        }

        public_key = (
            Ed25519PrivateKey.generate()
            .public_key()
            .public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH)
            .decode()
        )
        await gh("repo deploy-key add - -R acme/app --title flux", public_key)
        await everywhere(lambda access: access.named("acme/app").keys)
        number, title, may, line, _ = (await gh("repo deploy-key list -R acme/app")).split("\t")
        assert title == "flux"
        assert may == "read-only"
        assert line == public_key
        await gh(f"repo deploy-key delete {number} -R acme/app")
        await everywhere(lambda access: not access.named("acme/app").keys)

        content = os.urandom(100_000)
        (home / "app.bin").write_bytes(content)
        await gh("release create v1 app.bin -R acme/app --title One --notes Notes")
        await gh("release create v2 -R acme/app --draft --title Two --notes Later")
        rows = [
            line.split("\t")[:3] for line in (await gh("release list -R acme/app")).splitlines()
        ]
        assert rows == [["Two", "Draft", "v2"], ["One", "Latest", "v1"]]
        assert "Later" in await gh("release view v2 -R acme/app")
        await gh("release download v1 -R acme/app --dir fetched")
        assert (home / "fetched/app.bin").read_bytes() == content
        await gh("repo archive acme/lib --yes")
        await everywhere(lambda access: access.named("acme/lib").archived)
        assert here.forwarded
