"""A client that runs stock git: ``ls-remote``, ``fetch`` and ``push --force-with-lease``, each in a separate process."""

import asyncio
import re
from pathlib import Path

from node.protocol.model.object_format import ObjectFormat
from tests.longruns.nemesis.clients import ParsedResponse, Recorder, told_committed, told_refused
from tests.longruns.nemesis.history import ZERO, Kind, Operation, Outcome, Update, refs
from tests.support.cluster.harness import GIT, git, git_environment, refs_of
from tests.support.regions.commits import format_of
from tests.support.values.ssh import ssh_command

TIMEOUT_S = 20.0

_REFUSED = re.compile(r"^!\t.*\[(?:remote )?rejected\] \((.*)\)$", re.MULTILINE)


class GitClient:
    """Runs stock git in its own bare repositories, one for each object format."""

    def __init__(self, name: str, urls: dict[int, str], recorder: Recorder, folder: Path) -> None:
        self.name = name
        self._urls = urls
        self._recorder = recorder
        self._folder = folder
        self._count = 0
        self._via = "ssh" if urls[1].startswith("ssh:") else "git"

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

    async def read(self, node: int, repository: str) -> Operation:
        """Reads the refs with ``git ls-remote``."""
        start = self._recorder.now()
        code, out, err = await self._git(repository, "ls-remote", self._url(node, repository))
        if code == 0:
            told = ParsedResponse(Outcome.COMMITTED, value=refs(refs_of(out)))
        elif "not found" in err:
            told = ParsedResponse(Outcome.COMMITTED, "not found")
        else:
            told = ParsedResponse(Outcome.UNKNOWN, err[-300:])
        return self._recorder.add(self.name, Kind.READ, repository, node, start, told, self._via)

    async def push(self, node: int, repository: str, ref: str) -> Operation | None:
        """Fetches the ref, commits on top of it and pushes. Returns ``None`` if the fetch failed."""
        url = self._url(node, repository)
        code, _, err = await self._git(repository, "fetch", "--quiet", "--no-tags", url, f"+{ref}:refs/seen")
        if code and "couldn't find remote ref" not in err:
            return None
        old = ZERO if code else (await self._git(repository, "rev-parse", "refs/seen"))[1].strip()
        self._count += 1
        parent = () if old == ZERO else ("-p", old)
        text = f"{self.name} {self._count} {self._folder}"
        new = (await self._git(repository, "commit-tree", *parent, "-m", text, format_of(repository).empty_tree))[1].strip()
        start = self._recorder.now()
        lease = f"--force-with-lease={ref}:{'' if old == ZERO else old}"
        code, out, err = await self._git(repository, "push", "--porcelain", lease, url, f"{new}:{ref}")
        return self._recorder.add(
            self.name, Kind.PUSH, repository, node, start, _told(code, out, err), self._via, (Update(ref, old, new),)
        )

    def _url(self, node: int, repository: str) -> str:
        """Returns a repository's URL. For even-numbered nodes the name is in upper case."""
        return f"{self._urls[node]}/{repository if node % 2 else repository.upper()}.git"

    async def _git(self, repository: str, *arguments: str) -> tuple[int, str, str]:
        """Runs git and returns its exit code, stdout and stderr. The code is -1 after a timeout."""
        headers = {name: f"{name}: {value}" for name, value in self._recorder.authorization.items()}
        process = await asyncio.create_subprocess_exec(
            GIT,
            *("-c", "gc.auto=0", "-c", "maintenance.auto=false", "-c", "core.fsync=none"),
            *(f"--config-env=http.extraHeader={name}" for name in self._recorder.authorization),
            *arguments,
            cwd=self._folder / format_of(repository).value,
            env=git_environment(GIT_SSH_COMMAND=ssh_command(self._folder.parent), **headers),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            start_new_session=True,
        )
        try:
            async with asyncio.timeout(TIMEOUT_S):
                out, err = await process.communicate()
        except TimeoutError:
            return -1, "", f"took longer than {TIMEOUT_S:g} s"
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()
        return process.returncode or 0, out.decode("utf-8", "replace"), err.decode("utf-8", "replace")


def _told(code: int, out: str, err: str) -> ParsedResponse:
    if code == 0:
        return told_committed(err)
    refused = _REFUSED.search(out)
    if refused:
        return told_refused(refused[1])
    if ("Failed to connect" in err and "RPC failed" not in err) or "ssh: connect to host" in err:
        return ParsedResponse(Outcome.UNSENT, err[-300:])
    return ParsedResponse(Outcome.UNKNOWN, err[-300:])
