"""Streams the output of ``git upload-pack --stateless-rpc`` for one fetch request, with
back-pressure. Also streams downloads.

The request is written while the answer is read, so neither can block the other. The process starts
with the first read. It and its child are terminated when the iterator is closed or exhausted.

The beginning of the answer is held back, because git usually hits any damage early, and the failure
can then be hidden from the client. After that, all output is forwarded within 50 ms,
including git's keep-alives.
"""

import asyncio
import re
from collections.abc import AsyncGenerator, Callable, Collection, Iterator
from contextlib import aclosing, suppress
from functools import partial
from pathlib import Path

from node.common.commit_graph import is_sound
from node.common.ports.errors import FetchFailed, FetchRefused
from node.common.ports.object_reader import CommitList, Export, Log, RemoteArchive
from node.protocol.model.ids import ZERO_OID, Oid
from node.protocol.model.object_format import OID_PATTERN, ObjectFormat
from node.storage.git.packs.pack_reuse import may_reuse
from node.storage.git.process import (
    READ_BYTES,
    Git,
    GitProcess,
    Spawned,
    error_line,
    pack_bytes_in,
    version_of,
)
from node.storage.git.read.archives import archive_settings, without_hidden_refs
from node.storage.git.receive.index_pack import objects_of

HELD_BYTES = 1024**2
"""How much output is buffered before sending.
Most responses fit, so they arrive whole or not at all. This adds a few ms."""
HELD_S = 1.0
"""How long the first output is buffered."""
HELD_QUIET_S = 10.0
"""Replaces ``HELD_S`` if the client has disabled git's progress messages."""

NICE = 10
"""Fetches run at a lower priority than the node.
At equal priority, 16 fetches would leave the node 1/17 of the CPU."""

PROTOCOL_LENGTH_MAX = 256
_PROTOCOL = re.compile(r"version=[012](?::[a-z0-9-]+(?:=[A-Za-z0-9._/-]+)?)*")

_REASON = re.compile(rb"([0-9a-f]{4})(?:ERR |\x03)")
"""Matches the start of a packet in which git reports a fatal error."""

DIED = 128
_OURS = re.compile(
    r"error: (?!object \w+ is a |git upload-pack: not our ref )"
    r"|fatal: (Out of memory|mmap failed|git upload-pack: unable to fork)"
)
"""Matches git errors that the client did not cause.
A client cannot fake one: no git message starts with request text."""

SETTINGS = {
    "pack.useBitmaps": "true",
    "pack.allowPackReuse": "false",  # unless ``pack_reuse.py`` allows it
    "uploadpack.allowSidebandAll": "true",
    "uploadpackfilter.sparse:oid.allow": "false",
}
"""Sparse filters are disabled: any reader could use such a filter to make pack-objects fail, which
would look like damage."""

ONE_COMMIT_SETTINGS = {"pack.window": "0"}
"""Disables the delta search for ``clone --depth 1`` of one branch. In the Flask, Starlette and git
repositories, that search took two fifths of the CPU time, and made the pack only 0 to 4%
smaller."""
GRAPH_SETTINGS = {"core.commitGraph": "true"}

_WANT = re.compile(f"want ({OID_PATTERN})".encode())
_DEPTH_1 = re.compile(rb"000cdeepen 1|000ddeepen 1\n")


def safe_protocol(text: str) -> str:
    """Returns the client's ``Git-Protocol`` header, or an empty string if it is invalid.
    It becomes an environment variable."""
    return text if len(text) <= PROTOCOL_LENGTH_MAX and _PROTOCOL.fullmatch(text) else ""


def upload_pack(
    git: Git, find: Callable[[], Path], protocol: str, request: bytes
) -> AsyncGenerator[bytes]:
    """Calls ``find`` in a thread to locate the folder.
    Raises ``FetchFailed``, ``ShortOfMemory``, or what ``find`` raises."""

    def spawn() -> Spawned:
        folder = find()
        extra = {"GIT_PROTOCOL": protocol} if protocol else {}
        arguments = ["upload-pack", "--stateless-rpc", "--strict", str(folder)]
        settings = _settings(git, folder, request)
        spawned = git.spawn(arguments, git.environment(settings, extra), folder, nice=NICE)
        git.memory.add(spawned)
        return spawned

    held_s = HELD_QUIET_S if b"no-progress" in request else HELD_S
    return _streamed(git, spawn, request, held_s)


def _settings(git: Git, folder: Path, request: bytes) -> dict[str, str]:
    """The commit-graph stays off, because git decides here which objects a client gets (K5)."""
    settings = SETTINGS | {"pack.threads": str(git.limits.pack_threads)}
    if _wants_one_commit(request):
        settings |= ONE_COMMIT_SETTINGS
    if may_reuse(folder, version_of(f"git version {git.version}")):
        settings["pack.allowPackReuse"] = "true"
    return settings


def _wants_one_commit(request: bytes) -> bool:
    if not _DEPTH_1.search(request) or b"have " in request:
        return False
    wanted = set(_WANT.findall(request))
    return len(wanted) == 1


async def export(
    git: Git, find: Callable[[], Path], wanted: Export | RemoteArchive | Log | CommitList
) -> AsyncGenerator[bytes]:
    """Streams an archive, log, blob or patch. Raises the same errors as ``upload_pack``."""
    request = b""
    settings: dict[str, str] = {}
    if isinstance(wanted, RemoteArchive):
        arguments = ["upload-archive"]
        request = wanted.request
        settings = archive_settings(git)
    elif isinstance(wanted, Log):
        arguments = _log_arguments(wanted)
    elif isinstance(wanted, CommitList):
        selection = ["--ancestry-path", f"^{wanted.after}"] if wanted.after else ["--no-walk"]
        arguments = ["rev-list", "--ignore-missing", *selection, "--stdin"]
        request = "".join(f"{tip}\n" for tip in wanted.tips).encode()
    elif wanted.form == "blob":
        arguments = ["cat-file", "blob", wanted.oid]
    elif wanted.form == "entry":
        arguments = ["cat-file", "--batch-check"]
        request = f"{wanted.oid}\n".encode()
    elif wanted.form == "time":
        arguments = ["log", "-1", "--format=%ct", wanted.oid, "--"]
    elif wanted.form == "patch":
        arguments = ["format-patch", "--stdout", "--no-signature", "--root", "-1", wanted.oid]
    else:
        arguments = ["archive", f"--format={wanted.form}", f"--prefix={wanted.prefix}", wanted.oid]
        settings = archive_settings(git)

    def spawn(refs_folder: Path | None) -> Spawned:
        folder = find()
        git_dir = str(refs_folder or folder)
        command = [*arguments, git_dir] if isinstance(wanted, RemoteArchive) else arguments
        with_graph = isinstance(wanted, Log) and wanted.with_graph and is_sound(folder)
        environment = git.environment(
            settings | GRAPH_SETTINGS if with_graph else settings,
            {"GIT_DIR": git_dir, **objects_of(folder, None)},
        )
        spawned = git.spawn(command, environment, folder, nice=NICE)
        git.memory.add(spawned)
        return spawned

    register = None if isinstance(wanted, Log | CommitList) else wanted.register
    async with (
        without_hidden_refs(git, register) as refs_folder,
        aclosing(_streamed(git, partial(spawn, refs_folder), request, HELD_S)) as pieces,
    ):
        async for piece in pieces:
            yield piece


def _log_arguments(log: Log) -> list[str]:
    arguments = ["log", "-z", f"--format={log.format}"]
    # Git would walk again if it were given a count or an order.
    arguments.append(f"-{log.count}" if log.walks else "--no-walk=unsorted")
    if log.count > 1 and log.walks:
        arguments.append("--topo-order")
    if log.paths:
        arguments += ["--name-status", "--no-renames", "--diff-merges=first-parent"]
    arguments.append(log.tip)
    if log.known != ZERO_OID:
        arguments.append(f"^{log.known}")
    return [*arguments, *log.more_tips, "--"]


async def pack_between(
    git: Git,
    find: Callable[[str], Path],
    source: str,
    target: str,
    tips: Collection[Oid],
    known: Collection[Oid],
) -> AsyncGenerator[bytes]:
    """Implements ``ports.ObjectReader.pack_between``."""

    def spawn() -> Spawned:
        folder = find(source)
        git_dir = git.empty_git_dir(ObjectFormat.of(next(iter(tips))))
        extra = {"GIT_DIR": git_dir, **objects_of(find(target), str(folder / "objects"))}
        arguments = ["pack-objects", "--revs", "--stdout", "--delta-base-offset", "--quiet"]
        environment = git.environment({"pack.threads": "1"}, extra)
        stored_bytes = pack_bytes_in(folder / "objects")
        spawned = git.spawn(arguments, environment, folder, nice=NICE, stored_bytes=stored_bytes)
        git.memory.add(spawned)
        return spawned

    def revisions() -> bytes:
        included = [f"{oid}\n" for oid in tips]
        excluded = [f"^{oid}\n" for oid in known]
        return "".join(included + excluded).encode()

    request = await git.threads.run(revisions)
    async with aclosing(_streamed(git, spawn, request, HELD_S)) as pieces:
        async for piece in pieces:
            yield piece


async def _streamed(
    git: Git, spawn: Callable[[], Spawned], request: bytes, held_s: float
) -> AsyncGenerator[bytes]:
    async with await git.start(spawn) as process:
        feeding = asyncio.create_task(process.feed_all(request), name="upload-pack request")
        try:
            held, ended = await _beginning(process, held_s)
            if not ended:
                for piece in _pieces(held):
                    yield piece
                held = b""
                async with aclosing(process.rest()) as rest:
                    async for piece in rest:
                        yield piece
        finally:
            feeding.cancel()
            await asyncio.wait([feeding])

        code, errors = await process.wait()
    if code:
        raise _failure(code, errors, held)
    for piece in _pieces(held):
        yield piece


def _failure(code: int, errors: str, held: bytes) -> FetchFailed:
    """Decides whether the client or the node caused a failure (W1). upload-pack exits with ``DIED``
    on an invalid request."""
    said = error_line(errors) or f"git upload-pack failed ({code})"
    answer = held if _says_why(held) else b""
    if code == DIED and not _OURS.match(errors):
        return FetchRefused(said, answer)
    return FetchFailed(said, answer)


def _pieces(held: bytes) -> Iterator[bytes]:
    return (held[at : at + READ_BYTES] for at in range(0, len(held), READ_BYTES))


def _says_why(answer: bytes) -> bool:
    """Returns whether the last packet is an error message.
    Without one, the client only sees a truncated response."""
    for packet in _REASON.finditer(answer):
        length = int(packet[1], 16)
        if packet.start() + length == len(answer):
            return True
    return False


async def _beginning(process: GitProcess, held_s: float) -> tuple[bytes, bool]:
    """Returns the beginning of git's output, and whether the output is already complete."""
    held = bytearray()
    with suppress(TimeoutError):
        async with asyncio.timeout(held_s):
            while len(held) < HELD_BYTES:
                piece = await process.read()
                if not piece:
                    return bytes(held), True
                held += piece
    return bytes(held), False
