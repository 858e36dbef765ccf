"""A client that runs stock git: ``ls-remote``, ``fetch`` and ``push --force-with-lease``, each in a
separate process.

Over HTTP it goes through the load balancer. A push counts as failed only if git prints a refusal of
its ref, or could not even list the refs. Anything else, such as ``RPC failed`` or a hang-up, leaves
the outcome unknown.
"""

import asyncio
import os
import re
import signal
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from random import Random

from node.protocol.model.object_format import ObjectFormat
from tests.longruns.nemesis.balancer import Balancer, Frontend
from tests.longruns.nemesis.clients import (
    TIMEOUT_S,
    ParsedResponse,
    Recorder,
    told_committed,
    told_refused,
)
from tests.longruns.nemesis.history import ZERO, Kind, Operation, Outcome, Post, Update, refs
from tests.support.cluster.harness import GIT, git, git_environment, refs_of
from tests.support.regions.commits import format_of
from tests.support.values.ssh import ssh_command

LARGE_EVERY = 12
"""One push in this many has a large blob."""
LARGE_BYTES = (256 * 1024, 1280 * 1024)
"""The range of its size. Curl can repeat a POST of up to 1 MiB, and git streams a larger one."""

_REFUSED = re.compile(r"^!\t.*\[(?:remote )?rejected\] \((.*)\)$", re.MULTILINE)
UNSENT = re.compile(
    r"^fatal: unable to access .*: (?:Failed to connect|.* error: 5\d\d)|^ssh: connect to host",
    re.MULTILINE,
)


class GitClient:
    """Runs stock git in its own bare repositories, one for each object format."""

    def __init__(
        self, name: str, remote: Balancer | Mapping[int, str], recorder: Recorder, folder: Path
    ) -> None:
        """``remote`` is the load balancer, or maps node numbers to their SSH URLs."""
        self.name = name
        self.token = ""
        self._urls = remote.urls if isinstance(remote, Balancer) else remote
        self._frontend = Frontend(name, remote) if isinstance(remote, Balancer) else None
        self._recorder = recorder
        self._folder = folder
        self._count = 0
        self._via = "git" if self._frontend else "ssh"

    @property
    def posts(self) -> tuple[Post, ...]:
        """The POSTs of the latest command, if it was a push through the load balancer."""
        return tuple(self._frontend.posts) if self._frontend else ()

    def open(self) -> None:
        for each in ObjectFormat:
            git(
                "init",
                "--quiet",
                "--bare",
                f"--object-format={each.value}",
                str(self._folder / each.value),
                cwd=self._folder.parent,
            )
            git("hash-object", "-w", "-t", "tree", "--stdin", cwd=self._folder / each.value)

    async def close(self) -> None:
        if self._frontend:
            await self._frontend.close()

    async def read(self, node: int, repository: str) -> Operation:
        """Reads the refs with ``git ls-remote``."""
        start = self._recorder.now()
        code, out, err = await self.git(repository, "ls-remote", await self.url(node, repository))
        if code == 0:
            told = ParsedResponse(Outcome.COMMITTED, value=refs(refs_of(out)))
        elif "not found" in err:
            told = ParsedResponse(Outcome.COMMITTED, "not found")
        else:
            told = ParsedResponse(Outcome.UNKNOWN, err[-300:])
        return self._recorder.add(self.name, Kind.READ, repository, node, start, told, self._via)

    async def push(self, node: int, repository: str, ref: str) -> Operation | None:
        """Fetches the ref, commits on top of it and pushes.
        Returns ``None`` if a step before the push has failed."""
        url = await self.url(node, repository)
        code, _, err = await self.git(
            repository, "fetch", "--quiet", "--no-tags", url, f"+{ref}:refs/seen"
        )
        if code and "couldn't find remote ref" not in err:
            return None
        old = ZERO if code else await self._oid(repository, "rev-parse", "refs/seen")
        new = old and await self.commit(repository, old)
        if not new or node not in self._urls:
            return None
        url = await self.url(node, repository)
        start = self._recorder.now()
        lease = f"--force-with-lease={ref}:{'' if old == ZERO else old}"
        told = told_by_git(
            *await self.git(repository, "push", "--porcelain", lease, url, f"{new}:{ref}")
        )
        return self._recorder.add(
            self.name,
            Kind.PUSH,
            repository,
            node,
            start,
            told,
            self._via,
            (Update(ref, old, new),),
            posts=self.posts,
        )

    async def commit(self, repository: str, old: str) -> str:
        self._count += 1
        text = f"{self.name} {self._count} {self._folder}"
        tree = format_of(repository).empty_tree
        if self._count % LARGE_EVERY == 0:
            rng = Random(f"{self.name} {self._count}")
            blob = await self._oid(
                repository,
                "hash-object",
                "-w",
                "--stdin",
                stdin=rng.randbytes(rng.randrange(*LARGE_BYTES)),
            )
            tree = await self._oid(
                repository, "mktree", stdin=f"100644 blob {blob}\tlarge\n".encode()
            )
        return await self._oid(
            repository, "commit-tree", *(() if old == ZERO else ("-p", old)), "-m", text, tree
        )

    async def _oid(self, repository: str, *arguments: str, stdin: bytes = b"") -> str:
        """Runs a local command that prints an object ID. Returns "" if it fails, as it may by a
        timeout."""
        code, out, _ = await self.git(repository, *arguments, stdin=stdin)
        return "" if code else out.strip()

    async def url(self, node: int, repository: str) -> str:
        """Returns a repository's URL. For even-numbered nodes the name is in upper case."""
        base = await self._frontend.url(node) if self._frontend else self._urls[node]
        return f"{base}/{repository if node % 2 else repository.upper()}.git"

    async def git(
        self, repository: str, *arguments: str, stdin: bytes = b""
    ) -> tuple[int, str, str]:
        """Runs git and returns its exit code, stdout and stderr. The code is -1 after a timeout."""
        headers = {"Authorization": f"Authorization: Bearer {self.token}"} if self.token else {}
        process = await asyncio.create_subprocess_exec(
            GIT,
            *("-c", "gc.auto=0", "-c", "maintenance.auto=false", "-c", "core.fsync=none"),
            *(f"--config-env=http.extraHeader={name}" for name in headers),
            *arguments,
            cwd=self._folder / format_of(repository).value,
            env=git_environment(GIT_SSH_COMMAND=ssh_command(self._folder.parent), **headers),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            start_new_session=True,
        )
        try:
            async with asyncio.timeout(TIMEOUT_S):
                out, err = await process.communicate(stdin)
        except TimeoutError:
            return -1, "", f"took longer than {TIMEOUT_S:g} s"
        finally:
            if process.returncode is None:
                with suppress(ProcessLookupError):
                    # Otherwise git's helpers would go on with the push.
                    os.killpg(process.pid, signal.SIGKILL)
                await process.wait()
        return (
            process.returncode or 0,
            out.decode("utf-8", "replace"),
            err.decode("utf-8", "replace"),
        )


def told_by_git(code: int, out: str, err: str) -> ParsedResponse:
    """Derives the outcome from the exit code and the output of ``git push --porcelain``."""
    if code == 0:
        return told_committed(err)
    if said := re.search("outcome unknown.*", out + err):
        return told_refused(said[0])
    if "RPC failed" in err:
        return ParsedResponse(Outcome.UNKNOWN, err[-300:])
    if refused := _REFUSED.search(out):
        return told_refused(refused[1])
    if UNSENT.search(err):
        return ParsedResponse(Outcome.UNSENT, err[-300:])
    return ParsedResponse(Outcome.UNKNOWN, err[-300:])
