"""Runs the unmodified gh program against in-process nodes.

gh accepts only HTTPS on the standard port. It therefore reaches the nodes through ``HTTPS_PROXY``,
which acts as a load balancer: it terminates TLS, and passes each connection to the next node.
"""

import asyncio
import os
import shlex
import ssl
import time
from contextlib import asynccontextmanager, suppress
from itertools import cycle
from urllib.parse import urlsplit

HOST = "git.example.test"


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
    def __init__(self, program, home, proxy, certificate):
        self.program = program
        self.folder = home
        """The working directory."""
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
        """Splits the command like a shell, runs it, and returns its output and errors."""
        return await self._run(self.program, command, stdin, fails)

    async def in_terminal(self, command):
        words = ("--quiet", "--return", "--command", f"{self.program} {command}", "/dev/null")
        return await self._run("script", shlex.join(words), "", False)

    async def git(self, command):
        return (await self._run("git", command, "", False)).strip()

    async def _run(self, program, command, stdin, fails):
        pipes = {
            "stdin": asyncio.subprocess.PIPE,
            "stdout": asyncio.subprocess.PIPE,
            "stderr": asyncio.subprocess.STDOUT,
        }
        process = await asyncio.create_subprocess_exec(
            program, *shlex.split(command), cwd=self.folder, env=self.environment, **pipes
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
