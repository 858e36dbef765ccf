"""Runs the operator's program to validate a push, with the interface of git's ``pre-receive`` hook.

For each update, the program reads a line with the old id, the new id and the ref. It finds the
pushed objects through its environment. Its output is sent to the client. A non-zero exit code
refuses the push.
"""

import asyncio
import os
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from node.common.ports.errors import PreReceiveFailed
from node.protocol.model.change import RefUpdate
from node.protocol.model.object_format import ObjectFormat
from node.storage.git.process import Git, GitProcess, Spawned
from node.storage.git.receive.index_pack import objects_of

HOOK_S = 10.0
HOOK_OUTPUT_BYTES_MAX = 64 * 1024
"""How much of the hook's output is sent to the client."""

_SHELL = '"$0" 2>&1; exit $?'
"""The shell merges stderr into stdout and waits for the program, so the output ends when the
program does."""


async def run_pre_receive(
    git: Git,
    program: Path,
    repository: Path,
    quarantine: str | None,
    updates: Sequence[RefUpdate],
    environment: Mapping[str, str],
    say: Callable[[str], None],
) -> str:
    """Returns why the hook refused the push, or an empty string. Passes its output to ``say``.
    Raises ``PreReceiveFailed``."""

    def spawn() -> Spawned:
        objects = objects_of(repository, quarantine)
        git_dir = str(repository)
        if updates:
            stored_format = ObjectFormat.in_config((repository / "config").read_bytes())
            pushed_format = updates[0].object_format
            if stored_format is not pushed_format:
                # The repository's first push will change its object format.
                git_dir = git.empty_git_dir(pushed_format)
        where = {
            "GIT_DIR": git_dir,
            "GIT_QUARANTINE_PATH": objects["GIT_OBJECT_DIRECTORY"],
            **objects,
        }
        whole = git.environment({}, {**where, **environment})
        return git.spawn(["-c", _SHELL, str(program)], whole, repository, binary="/bin/sh")

    if not os.access(program, os.X_OK):
        raise PreReceiveFailed("this node cannot run its pre-receive hook; contact the operator")

    try:
        async with asyncio.timeout(HOOK_S), await git.start(spawn) as process:
            lines = "".join(f"{' '.join(update.spelled)} {update.ref}\n" for update in updates)
            said = await _answer(process, lines.encode())
            code, _ = await process.wait()
    except TimeoutError:
        raise PreReceiveFailed(f"pre-receive hook took more than {HOOK_S:g} s") from None
    say(said.decode("utf-8", "replace"))
    return "pre-receive hook declined" if code else ""


async def _answer(process: GitProcess, lines: bytes) -> bytes:
    """Writes ``lines`` to the hook's stdin, and returns the hook's output.
    The hook may ignore its input."""
    feeding = asyncio.create_task(process.feed_all(lines), name="pre-receive hook's input")
    said = b""
    try:
        while piece := await process.read():
            said = (said + piece)[:HOOK_OUTPUT_BYTES_MAX]
    finally:
        feeding.cancel()
        await asyncio.wait([feeding])
    return said
