"""Git subprocesses: their environment, limits and termination, and streamed fetches."""

import asyncio
import os
import re
import resource
import shutil
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from dulwich.protocol import pkt_line

from node.common.ports.errors import DiskRefused, FetchFailed, RepositoryAbsent, StorageError
from node.storage.git import store as store_module
from node.storage.git.process import Git, GitLimits, Spawned, error_line
from node.storage.git.read.upload_pack import HELD_BYTES, safe_protocol
from node.storage.git.store import DiskObjects
from node.storage.threads import Threads
from tests.support.in_process.runtime import chunks_of
from tests.support.processes import children_running, is_alive
from tests.support.values.git import MAIN, NAME, created, filled, history, pack_of, pushed

MIB = 1024**2


@pytest.fixture
async def git(tmp_path: Path) -> AsyncIterator[Git]:
    threads = Threads(2)
    yield Git(tmp_path, GitLimits(memory_bytes_max=300 * MIB, cpu_s_max=7), threads)
    threads.close()


def shell(git: Git, script: str, folder: Path) -> Spawned:
    """Starts git with an alias that runs a shell script."""
    environment = git.environment({"alias.run": f"!{script}"}, {})
    return git.spawn(["run"], environment, folder)


async def output(git: Git, script: str, folder: Path) -> str:
    async with await git.start(lambda: shell(git, script, folder)) as process:
        process.end_input()
        text = b""
        while chunk := await process.read():
            text += chunk
    return text.decode()


async def test_git_inherits_nothing_from_the_environment(
    git: Git, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("GIT_DIR", "/somewhere")
    monkeypatch.setenv("GIT_SSH_COMMAND", "evil")
    monkeypatch.setenv("LD_PRELOAD", "")
    text = await output(git, "env", tmp_path)
    assert "/somewhere" not in text
    assert "evil" not in text
    assert "LD_PRELOAD" not in text
    for line in (
        "GIT_NO_REPLACE_OBJECTS=1",
        "GIT_CONFIG_NOSYSTEM=1",
        "GIT_CONFIG_GLOBAL=/dev/null",
        "LC_ALL=C",
    ):
        assert line in text.splitlines()


@pytest.mark.parametrize("name", ["shallow", "info/grafts", "objects/info/commit-graph"])
async def test_files_left_by_other_programs_cannot_truncate_history(
    git: Git, objects: DiskObjects, name: str
) -> None:
    """Otherwise running ``git fetch --depth`` in the repository would silently truncate the history
    of every later clone."""
    value = await filled(objects)
    folder = objects.path(value.name)
    tip = value.refs[MAIN].oid
    (folder / name).parent.mkdir(exist_ok=True)
    (folder / name).write_text(f"{tip}\n")
    assert await output(git, f"git rev-list --count {tip} 2>&1", folder) == "3\n"


async def test_limits_are_set_before_git_receives_input(git: Git, tmp_path: Path) -> None:
    """git starts no child process before it reads input, so all its children inherit the limits."""
    async with await git.start(lambda: shell(git, "read line", tmp_path)) as process:
        pid = process.spawned.process.pid
        assert resource.prlimit(pid, resource.RLIMIT_DATA) == (300 * MIB, 300 * MIB)
        assert resource.prlimit(pid, resource.RLIMIT_CPU) == (7, 8)
        assert resource.prlimit(pid, resource.RLIMIT_CORE) == (0, 0)


async def test_maintenance_gets_memory_for_each_object(git: Git, tmp_path: Path) -> None:
    arguments = ["hash-object", "--stdin"]
    environment = git.environment({}, {})
    async with await git.start(git.spawn, arguments, environment, tmp_path, index_bytes=MIB) as run:
        limit, _ = resource.prlimit(run.spawned.process.pid, resource.RLIMIT_DATA)
    assert limit == 320 * MIB


async def test_limits_wait_until_git_has_dropped_the_saved_user_id_of_root(
    git: Git, tmp_path: Path, monkeypatch
) -> None:
    prlimit = resource.prlimit
    refusals = [PermissionError(), PermissionError()]

    def refusing(*arguments):
        if refusals:
            raise refusals.pop()
        return prlimit(*arguments)

    monkeypatch.setattr(os, "getresuid", lambda: (65_534, 65_534, 0))
    monkeypatch.setattr(resource, "prlimit", refusing)
    async with await git.start(lambda: shell(git, "read line", tmp_path)) as process:
        assert refusals == []
        assert prlimit(process.spawned.process.pid, resource.RLIMIT_CPU) == (7, 8)


async def test_ending_git_also_kills_children_that_ignore_sigterm(git: Git, tmp_path: Path) -> None:
    """Otherwise a child that ignores SIGTERM would outlive git and run forever."""
    deaf = "sh -c 'trap \"\" TERM; echo $$; exec sleep 1000'"
    process = await git.start(
        lambda: shell(git, f"trap : TERM; echo $$; {deaf} & read x; wait; wait", tmp_path)
    )
    pids: list[int] = []
    while len(pids) < 2:
        pids += [int(pid) for pid in (await process.read()).split()]
    assert all(map(is_alive, pids))
    await process.end()
    for _ in range(500):
        if not any(map(is_alive, pids)):
            break
        await asyncio.sleep(0.02)
    assert not any(map(is_alive, pids))
    await process.end()


async def test_a_cancelled_start_leaves_no_process(git: Git, tmp_path: Path) -> None:
    started: list[Spawned] = []

    def spawn() -> Spawned:
        started.append(shell(git, "sleep 1000", tmp_path))
        return started[0]

    task = asyncio.create_task(git.start(spawn))
    await asyncio.sleep(0)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert [spawned.process.returncode is not None for spawned in started] == [True]


async def test_writing_input_does_not_block_if_git_stops_reading(git: Git, tmp_path: Path) -> None:
    async with await git.start(lambda: shell(git, "exec <&-; echo done", tmp_path)) as process:
        assert await process.read() == b"done\n"
        for _ in range(100):
            if not await process.feed(bytes(MIB)):
                break
        else:
            raise AssertionError("the pipe was never found closed")


async def test_a_slow_reader_applies_backpressure_to_git(git: Git, tmp_path: Path) -> None:
    async with await git.start(lambda: shell(git, "cat /dev/zero", tmp_path)) as process:
        await asyncio.sleep(0.3)
        assert len(process._reader._buffer) < MIB  # type: ignore[attr-defined]


def test_git_errors_are_reported_without_paths() -> None:
    text = (
        "error: object 12ab: hasDotgit: contains '.git'\nfatal: "
        "cannot open '/srv/data/.quarantine/x/pack/tmp_1': No"
    )
    assert error_line(text) == "object 12ab: hasDotgit: contains '.git'; cannot open tmp_1: No"
    assert error_line("") == ""


async def test_an_os_error_in_a_thread_is_converted_to_a_storage_error() -> None:
    threads = Threads(1)
    with pytest.raises(DiskRefused, match="No such file"):
        await threads.run(os.stat, "/nowhere")
    threads.close()


@pytest.mark.parametrize(
    ("text", "safe"),
    [
        ("version=2", "version=2"),
        ("version=1:agent=git/2.39", "version=1:agent=git/2.39"),
        ("version=3", ""),
        ("version=2\nX=1", ""),
        ("version=2:" + "a" * 300, ""),
        ("$(evil)", ""),
        ("", ""),
    ],
)
def test_only_a_valid_git_protocol_header_is_passed_on(text: str, safe: str) -> None:
    assert safe_protocol(text) == safe


async def test_the_beginning_of_a_fetch_is_buffered(
    objects: DiskObjects, monkeypatch: pytest.MonkeyPatch
) -> None:
    # This client wants no progress.
    monkeypatch.setattr("node.storage.git.read.upload_pack.HELD_S", 0.0)
    things = history(1, os.urandom(HELD_BYTES - 4096))
    await pushed(objects, await created(objects), pack_of(*things), {MAIN: things[-1].oid}, "one")
    lines = [
        b"command=fetch",
        None,
        f"want {things[-1].oid}\n".encode(),
        b"no-progress\n",
        b"done\n",
        None,
    ]
    request = b"".join(
        b"0001" if line is None and number == 1 else pkt_line(line)
        for number, line in enumerate(lines)
    )
    answer = objects.reader.upload_pack(str(NAME), protocol="version=2", request=request)
    assert b"packfile" in await anext(answer)
    (pack,) = objects.path(str(NAME)).glob("objects/pack/*.pack")
    os.truncate(pack, 0)
    assert (await chunks_of(answer)).endswith(b"0000"), (
        "git had read all of it before the first piece left"
    )


async def test_a_failed_fetch_reports_the_error_and_output_of_git(objects: DiskObjects) -> None:
    await created(objects)
    for request, said, answer in (
        (b"zzzz", "protocol error: bad line length character: zzzz", b""),
        (
            b"0032want " + b"12" * 20 + b"\n0000",
            "upload-pack: not our ref",
            b"ERR upload-pack: not our ref",
        ),
    ):
        with pytest.raises(FetchFailed, match=said) as broke:
            await anext(objects.reader.upload_pack(str(NAME), protocol="", request=request))
        assert answer in broke.value.answer


async def test_a_running_node_recreates_its_own_folders(
    objects: DiskObjects, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Deleting a large data directory takes time, and the node may restart before the deletion has
    finished."""
    monkeypatch.setattr(store_module, "FREE_S", 0.0)
    things = history(1, os.urandom(MIB))
    data = objects.path(str(NAME)).parents[1]
    for name in (".stage", ".quarantine", ".git-home", ".trash"):
        shutil.rmtree(data / name)
    objects.free_bytes()
    while not (data / ".git-home" / "sha256" / "config").is_file():  # noqa: ASYNC110
        await asyncio.sleep(0.01)
    await pushed(objects, await created(objects), pack_of(*things), {MAIN: things[-1].oid}, "one")
    data.rename(tmp_path / "aside")
    objects.free_bytes()
    await asyncio.sleep(0.1)
    assert not data.exists(), "somebody may be about to put another one in its place"
    (tmp_path / "aside").rename(data)


async def test_an_absent_repository_is_reported_before_git_starts(objects: DiskObjects) -> None:
    with pytest.raises(RepositoryAbsent):
        await anext(objects.reader.upload_pack(str(NAME), protocol="version=2", request=b"0000"))


async def test_git_is_terminated_when_the_client_stops_reading(objects: DiskObjects) -> None:
    things = history(1, os.urandom(4 * MIB))
    await pushed(objects, await created(objects), pack_of(*things), {MAIN: things[-1].oid}, "one")
    request = (
        pkt_line(f"want {things[-1].oid} side-band-64k\n".encode()) + b"0000" + pkt_line(b"done\n")
    )
    answer = objects.reader.upload_pack(str(NAME), protocol="", request=request)
    assert await anext(answer)
    before = _children()
    assert before
    await answer.aclose()
    assert _children() == []
    unread = objects.reader.upload_pack(str(NAME), protocol="", request=request)
    await unread.aclose()
    assert _children() == []


def _children() -> list[int]:
    return [child.pid for child in children_running("upload-pack")]


@pytest.mark.parametrize(
    ("script", "reason"),
    [
        ("echo git version 2.30.2", "reports 'git version 2.30.2'; a node needs git 2.31 or newer"),
        ("echo hello", "reports 'hello'; a node needs git 2.31"),
        ("exit 3", "does not run"),
    ],
)
def test_startup_refuses_a_git_too_old_to_enforce_the_limits(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, script: str, reason: str
) -> None:
    """Git before 2.31 does not support GIT_CONFIG_COUNT."""
    (tmp_path / "git").write_text(f"#!/bin/sh\n{script}\n")
    (tmp_path / "git").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(StorageError, match=re.escape(reason)):
        Git(tmp_path, GitLimits(), Threads(1))


async def test_a_sweep_of_a_larger_repository_gets_more_cpu_time(
    objects: DiskObjects, monkeypatch
) -> None:
    value = await filled(objects)
    given = []
    prlimit = resource.prlimit

    def noting(pid, what, limits):
        given.extend([limits[0]] if what == resource.RLIMIT_CPU else [])
        return prlimit(pid, what, limits)

    monkeypatch.setattr("node.storage.git.process.SLOWEST_BYTES_PER_S", 1)
    monkeypatch.setattr("node.storage.git.packs.repacker.NICE", 1)
    monkeypatch.setattr(resource, "prlimit", noting)
    packs = value.needs(0).packs
    roots = {value.refs[MAIN].oid}
    swept = await objects.repacker.collect(value.name, packs, roots)
    await objects.repacker.check_collected(swept, roots)
    extra_s = [each - objects._git.limits.cpu_s_max for each in given]
    assert extra_s == [sum(pack.size_bytes for pack in packs), swept.size_bytes, swept.size_bytes]
