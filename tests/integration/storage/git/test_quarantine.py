"""Which packs a repository accepts, and the error messages for refused packs.
A refused pack leaves no files behind."""

import asyncio
import os
import resource
import signal
import struct
import subprocess
import time
import zlib
from collections.abc import AsyncIterator
from pathlib import Path

import psutil
import pytest

from node.common.ports.errors import Busy, DiskFull, PackRefused, PreReceiveFailed
from node.protocol.messages import TINY_PACK_BYTES_MAX
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, Oid, RefName, TxnId
from node.protocol.model.names import RepositoryName
from node.protocol.model.reasons import Reason, reason_of
from node.storage.git.packs.packfile import verify_small
from node.storage.git.process import GitLimits
from node.storage.git.receive import hook, index_pack, quarantine
from node.storage.git.store import DiskObjects
from tests.support.in_process.insides import warm_processes
from tests.support.values.git import (
    BLOB,
    LARGE_BYTES,
    MAIN,
    NAME,
    Thing,
    blob,
    commit,
    created,
    entry_header,
    git,
    history,
    left_in_quarantine,
    pack_of,
    pushed,
    receive,
    ref_delta,
    seal,
    tag,
    tree,
    varint,
)
from tests.support.waiting import until

MIB = 1024**2


def oids_of(received: quarantine.ReceivedObjects) -> set[str]:
    shown = subprocess.run(
        ["git", "show-index"], input=received.inline[0].index, capture_output=True, check=True
    )
    return set(shown.stdout.decode().split()[1::3])


async def refusal(objects: DiskObjects, pack: bytes, shallow: tuple[Oid, ...] = ()) -> str:
    # A thread may still be removing the folder of an accepted push.
    earlier = set(left_in_quarantine(objects))
    with pytest.raises(PackRefused) as refused:
        await receive(objects, pack, shallow=shallow)
    assert set(left_in_quarantine(objects)) <= earlier
    assert str(objects.path(str(NAME)).parent.parent) not in str(refused.value)
    return str(refused.value)


async def test_a_small_pack_is_stored_inline_with_valid_checksums(objects: DiskObjects) -> None:
    things = history(2)
    async with await receive(objects, pack_of(*things)) as received:
        (pack,) = received.packs
        (inline,) = received.inline
        verify_small(pack, inline)
        assert oids_of(received) == frozenset(thing.oid for thing in things)
    await objects.close()
    assert left_in_quarantine(objects) == []


async def test_promoting_a_large_pack_moves_it_out_of_quarantine(
    objects: DiskObjects, tmp_path: Path
) -> None:
    things = history(1, os.urandom(LARGE_BYTES))
    received = await receive(objects, pack_of(*things))
    assert received.inline == ()
    (pack,) = received.packs
    await received.promote()
    assert left_in_quarantine(objects) == []
    stage = tmp_path / "data" / ".stage"
    assert sorted(path.name for path in stage.iterdir()) == [
        f"{pack.sha256}.idx",
        f"{pack.sha256}.pack",
    ]
    updates, refused = await received.examine([RefUpdate(MAIN, ZERO_OID, things[-1].oid)])
    assert updates
    assert not refused
    await received.discard()
    assert len(list(stage.iterdir())) == 2


async def test_git_distinguishes_a_rewind_from_a_fast_forward(objects: DiskObjects) -> None:
    first = history(3)
    oldest, *_, newest = (thing for thing in first if thing.kind == 1)
    await pushed(objects, await created(objects), pack_of(*first), {MAIN: newest.oid}, "one")
    child = commit(first[1], newest)
    other = commit(first[1])
    async with await receive(objects, pack_of(child, other)) as received:
        assert await received.descends(oldest.oid, child.oid) is True
        assert await received.descends(newest.oid, other.oid) is False
        assert await received.descends(Oid("1" * 40), child.oid) is None
    async with await receive(objects, pack_of()) as received:
        assert await received.descends(newest.oid, oldest.oid) is False
        assert await received.descends(newest.oid, newest.oid) is True
        assert await received.descends(newest.oid, child.oid) is None, "it was never pushed"


async def test_a_pre_receive_hook_has_a_time_limit(
    objects: DiskObjects, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    program = tmp_path / "hook"
    said = list[str]()
    updates = [RefUpdate(MAIN, ZERO_OID, Oid("1" * 40))] * 10_000
    await created(objects)
    async with await receive(objects, pack_of()) as received:
        for script, answer in (("exit 0", ""), ("exec >&-; kill $$", "declined")):
            program.write_text(f"#!/bin/sh\n{script}\n")
            program.chmod(0o755)
            reason = await received.run_pre_receive(program, updates, {}, said.append)
            assert reason.removeprefix("pre-receive hook ") == answer
        monkeypatch.setattr(hook, "HOOK_S", 0.3)
        program.write_text("#!/bin/sh\nsleep 9\n")
        with pytest.raises(PreReceiveFailed, match=r"0\.3 s"):
            await received.run_pre_receive(program, updates, {}, said.append)


async def test_a_push_without_objects_creates_no_pack(objects: DiskObjects) -> None:
    async with await receive(objects, pack_of()) as received:
        assert received.packs == ()
        assert received.inline == ()
    assert left_in_quarantine(objects) == []


@pytest.mark.parametrize(
    ("spoil", "words"),
    [
        (lambda pack: pack[:-30] + bytes(10) + pack[-20:], "inflate|SHA1 mismatch|serious"),
        (lambda pack: pack[:-25], "early EOF"),
        (lambda pack: pack[:6], "early EOF"),
        (lambda pack: b"", "early EOF"),
        (lambda pack: b"KCAP" + pack[4:], "pack signature mismatch"),
        (lambda pack: pack[:4] + b"\0\0\0\x09" + pack[8:], "pack version 9 unsupported"),
        (lambda pack: pack[:-1] + bytes([pack[-1] ^ 1]), "SHA1 mismatch"),
        (lambda pack: pack + b"junk", "junk"),
        (
            lambda pack: seal(pack[:8] + struct.pack(">L", 1_000_000) + pack[12:-20]),
            "inflate|early EOF|unknown object type|bad",
        ),
    ],
)
async def test_corrupt_packs_are_refused_with_the_error_from_git(
    objects: DiskObjects, spoil, words: str
) -> None:  # type: ignore[no-untyped-def]
    text = await refusal(objects, spoil(pack_of(*history())))
    assert any(word in text for word in words.split("|")), text


async def test_a_large_truncated_pack_is_refused_too(objects: DiskObjects) -> None:
    assert "early EOF" in await refusal(objects, pack_of(*history(1, os.urandom(MIB)))[:-1000])


@pytest.mark.parametrize("name", [b".git", b".GIT", b"..", b"git~1", b"a/b"])
async def test_file_names_that_are_unsafe_to_check_out_are_refused(
    objects: DiskObjects, name: bytes
) -> None:
    file = blob()
    root = tree((b"100644", name, file))
    assert "fsck error" in await refusal(objects, pack_of(file, root, commit(root)))


async def test_hostile_gitmodules_is_refused(objects: DiskObjects) -> None:
    file = blob(b'[submodule "x"]\n\tpath = x\n\turl = -evil\n')
    root = tree((b"100644", b".gitmodules", file))
    assert "gitmodules" in await refusal(objects, pack_of(file, root, commit(root)))


async def test_links_to_missing_objects_are_refused(objects: DiskObjects) -> None:
    """Every incoming object passes this check, so checking direct links is enough to prove
    connectivity (docs/internals/design.md)."""
    file, root, tip = history()
    child = commit(root, tip)
    for held, missing in (((root, tip), file), ((file, tip), root), ((file, root, child), tip)):
        assert f"did not receive expected object {missing.oid}" in await refusal(
            objects, pack_of(*held)
        )
    assert f"did not receive expected object {tip.oid}" in await refusal(objects, pack_of(tag(tip)))


async def test_object_links_resolve_within_a_repository_but_not_across_repositories(
    objects: DiskObjects,
) -> None:
    register = await created(objects)
    first = history()
    await pushed(objects, register, pack_of(*first), {MAIN: first[-1].oid}, "one")
    child = commit(first[1], first[-1])
    async with await receive(objects, pack_of(child)) as received:
        assert oids_of(received) == frozenset({child.oid})
    with pytest.raises(PackRefused, match="did not receive expected object"):
        await objects.receive(type(NAME)("alice", "other"), TxnId("x"), pack_of(child))


async def test_a_link_to_an_object_of_the_wrong_type_is_refused(objects: DiskObjects) -> None:
    file, root, _tip = history()
    wrong = Thing(1, commit(root).content.replace(root.oid.encode(), file.oid.encode()))
    assert await refusal(objects, pack_of(file, root, wrong))


async def test_a_thin_pack_is_completed_from_the_repository(objects: DiskObjects) -> None:
    register = await created(objects)
    base = history(1, b"line\n" * 100)
    await pushed(objects, register, pack_of(*base), {MAIN: base[-1].oid}, "one")
    old = base[0]
    new = blob(old.content + b"more")
    size = len(old.content)
    copy = bytes([0x80 | 0x10 | 0x20, size & 255, size >> 8])
    delta = varint(size) + varint(size + 4) + copy + b"\x04more"
    root = tree((b"100644", b"file", new))
    tip = commit(root, base[-1])
    async with await receive(
        objects, pack_of(root, tip, extra=[ref_delta(old, delta)])
    ) as received:
        assert {new.oid, old.oid} <= oids_of(received)


async def test_a_tiny_delta_bomb_is_refused_without_running_git(objects: DiskObjects) -> None:
    base = blob(bytes(65536))
    copies = 8000
    delta = varint(65536) + varint(65536 * copies) + b"\x80" * copies
    pack = pack_of(base, extra=[ref_delta(base, delta)])
    assert len(pack) < 400
    assert "delta expands 65536 bytes to 524288000" in await refusal(objects, pack)


async def test_a_delta_bomb_in_a_large_pack_hits_the_memory_limit(tmp_path: Path) -> None:
    store = DiskObjects(
        tmp_path / "data", GitLimits(warm_max=0, free_bytes_min=0, memory_bytes_max=256 * MIB)
    )
    base = blob(bytes(65536))
    delta = varint(65536) + varint(65536 * 8000) + b"\x80" * 8000
    pack = pack_of(base, blob(os.urandom(TINY_PACK_BYTES_MAX)), extra=[ref_delta(base, delta)])
    # Peak memory of the children of earlier tests.
    earlier = resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss
    assert "ut of memory" in await refusal(store, pack)
    await store.close()
    # A forked child starts with this process's peak memory.
    ours = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    assert resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss <= max(
        600 * 1024, 1.1 * ours, earlier
    )


async def test_the_inflated_size_of_a_small_pack_is_limited(tmp_path: Path) -> None:
    store = DiskObjects(
        tmp_path / "data", GitLimits(warm_max=0, free_bytes_min=0, inflated_bytes_max=MIB)
    )
    assert f"more than {MIB} bytes" in await refusal(store, pack_of(blob(bytes(2 * MIB))))
    await store.close()


def deflated_zeros(mebibytes: int) -> bytes:
    """Returns a zlib stream of zeros.
    Repeating one compressed block saves seconds of compression."""
    stream = zlib.compressobj(9, wbits=-zlib.MAX_WBITS)
    block = stream.compress(bytes(MIB)) + stream.flush(zlib.Z_FULL_FLUSH)
    adler32 = struct.pack(">HH", mebibytes * MIB % 65521, 1)
    return b"\x78\xda" + block * mebibytes + stream.flush() + adler32


@pytest.mark.slow
async def test_a_zlib_bomb_is_accepted_with_bounded_memory(tmp_path: Path) -> None:
    """The pack is 104 kB and inflates to 100 MiB. Git hashes the data as a stream, so it needs far
    less memory."""
    store = DiskObjects(
        tmp_path / "data", GitLimits(warm_max=0, free_bytes_min=0, memory_bytes_max=50 * MIB)
    )
    body = b"PACK" + struct.pack(">LL", 2, 1) + entry_header(BLOB, 100 * MIB) + deflated_zeros(100)
    async with await receive(store, seal(body)) as received:
        assert len(received.packs) == 1
    await store.close()


@pytest.mark.slow
async def test_a_pack_is_refused_when_it_exceeds_the_cpu_time_limit(tmp_path: Path) -> None:
    store = DiskObjects(tmp_path / "data", GitLimits(warm_max=0, free_bytes_min=0, cpu_s_max=1))
    body = b"PACK" + struct.pack(">LL", 2, 1) + entry_header(BLOB, 700 * MIB) + deflated_zeros(700)
    assert "CPU time" in await refusal(store, seal(body))
    await store.close()


async def test_a_pack_above_the_size_limit_is_refused_during_the_upload(tmp_path: Path) -> None:
    store = DiskObjects(
        tmp_path / "data", GitLimits(warm_max=0, free_bytes_min=0, pack_bytes_max=100_000)
    )
    assert "exceeds maximum allowed size" in await refusal(
        store, pack_of(*history(1, os.urandom(MIB)))
    )
    await store.close()


async def test_pushes_are_refused_on_a_nearly_full_disk(tmp_path: Path) -> None:
    store = DiskObjects(tmp_path / "data", GitLimits(free_bytes_min=1 << 62))
    with pytest.raises(DiskFull):
        await receive(store, pack_of(*history()))
    assert left_in_quarantine(store) == []
    await store.close()


async def test_a_client_disconnect_leaves_no_files_behind(objects: DiskObjects) -> None:
    async def vanishing() -> AsyncIterator[bytes]:
        yield pack_of(*history(1, os.urandom(MIB)))[4:-50]
        raise ConnectionResetError("gone")

    with pytest.raises(ConnectionResetError):
        await objects.receive(NAME, TxnId("push"), b"PACK", vanishing())
    assert left_in_quarantine(objects) == []


async def test_a_cancelled_push_stops_git_and_leaves_no_files(objects: DiskObjects) -> None:
    stuck = asyncio.Event()

    async def slow() -> AsyncIterator[bytes]:
        yield pack_of(*history(1, os.urandom(MIB)))[: 512 * 1024]
        stuck.set()
        await asyncio.sleep(3600)

    before = _children()
    task = asyncio.create_task(objects.receive(NAME, TxnId("push"), b"", slow()))
    await stuck.wait()
    assert left_in_quarantine(objects) == ["push"]
    (git,) = _children() - before
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert left_in_quarantine(objects) == []
    assert git not in _children()


async def test_only_large_packs_have_to_wait_for_an_upload_slot(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(quarantine, "TURN_WAIT_S", 0.05)
    store = DiskObjects(tmp_path / "data", GitLimits(warm_max=0, free_bytes_min=0, pushes_max=1))
    stuck = asyncio.Event()
    large = pack_of(*history(1, os.urandom(MIB)))

    async def slow() -> AsyncIterator[bytes]:
        yield large[: 512 * 1024]
        stuck.set()
        await asyncio.sleep(3600)

    task = asyncio.create_task(store.receive(NAME, TxnId("slow"), b"", slow()))
    await stuck.wait()
    with pytest.raises(Busy):
        await receive(store, large)
    await (await receive(store, pack_of(*history(1)))).discard()
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
    await (await receive(store, large)).discard()
    await store.close()


async def test_a_slow_large_pack_loses_its_slot_to_waiting_pushes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(quarantine, "PACE_GRACE_S", 0.1)
    monkeypatch.setattr(quarantine, "PACE_BYTES_PER_S", 1024**3)
    store = DiskObjects(tmp_path / "data", GitLimits(warm_max=0, free_bytes_min=0, pushes_max=1))
    large = pack_of(*history(1, os.urandom(MIB)))
    has_turn = asyncio.Event()

    async def trickle() -> AsyncIterator[bytes]:
        yield large[: 512 * 1024]
        has_turn.set()
        for n in range(1000):
            await asyncio.sleep(0.02)
            yield large[512 * 1024 + n : 512 * 1024 + n + 1]

    task = asyncio.create_task(store.receive(NAME, TxnId("trickle"), b"", trickle()))
    await has_turn.wait()
    await asyncio.sleep(0.2)
    assert not task.done()
    await (await receive(store, large)).discard()
    with pytest.raises(PackRefused, match="too slow"):
        await task
    await store.close()


async def test_a_shallow_push_is_refused_only_if_it_would_leave_a_gap_in_history(
    objects: DiskObjects,
) -> None:
    register = await created(objects)
    first = history()
    await pushed(objects, register, pack_of(*first), {MAIN: first[-1].oid}, "one")
    child = commit(first[1], first[-1])
    async with await receive(objects, pack_of(child), shallow=[first[-1].oid]) as received:
        assert received.packs
    stranger = commit(first[1], commit(first[1], message=b"never sent\n"))
    assert (
        await refusal(objects, pack_of(stranger), (stranger.oid,)) == "shallow update not allowed"
    )


async def test_examine_refuses_the_ref_updates_that_git_would_refuse(objects: DiskObjects) -> None:
    register = await created(objects)
    first = history()
    file, root, tip = first
    inner = tag(tip)
    outer = tag(inner, b"v2")
    await pushed(objects, register, pack_of(*first, inner), {MAIN: tip.oid}, "one")
    treeish = tag(root, b"tree")
    updates = [
        RefUpdate(RefName("refs/tags/outer"), ZERO_OID, outer.oid),
        RefUpdate(RefName("refs/tags/light"), ZERO_OID, tip.oid),
        RefUpdate(RefName("refs/tags/tree"), ZERO_OID, treeish.oid),
        RefUpdate(RefName("refs/heads/tag"), ZERO_OID, outer.oid),
        RefUpdate(RefName("refs/heads/blob"), ZERO_OID, file.oid),
        RefUpdate(RefName("refs/heads/nothing"), ZERO_OID, Oid("12" * 20)),
        RefUpdate(RefName("refs/heads/" + "x" * 252), ZERO_OID, tip.oid),
        RefUpdate(MAIN, tip.oid, ZERO_OID),
    ]
    async with await receive(objects, pack_of(outer, treeish)) as received:
        good, refused = await received.examine(updates)
    assert {update.ref: update.peeled for update in good} == {
        "refs/tags/outer": tip.oid,
        "refs/tags/light": None,
        "refs/tags/tree": root.oid,
        MAIN: None,
    }
    assert reason_of(refused[RefName("refs/heads/nothing")]) is Reason.OBJECTS_MISSING
    assert "non-commit object" in refused[RefName("refs/heads/tag")]
    assert "non-commit object" in refused[RefName("refs/heads/blob")]
    assert len(refused) == 4


async def test_the_depth_of_nested_tags_is_limited(objects: DiskObjects) -> None:
    things = history()
    for number in range(40):
        things.append(tag(things[-1], b"v%d" % number))
    async with await receive(objects, pack_of(*things)) as received:
        _, refused = await received.examine(
            [RefUpdate(RefName("refs/tags/v"), ZERO_OID, things[-1].oid)]
        )
    assert "nested tags" in refused[RefName("refs/tags/v")]


async def test_a_prestarted_git_process_sees_later_changes(tmp_path: Path) -> None:
    store = DiskObjects(tmp_path / "data", GitLimits(free_bytes_min=0))
    register = await created(store)
    things = history()
    register = await pushed(store, register, pack_of(*things), {MAIN: things[-1].oid}, "one")
    await _until_warm(store)
    # Use a new git process for this push, so that the prestarted process is older than the pushed
    # objects.
    ((waiting, timer),) = warm_processes(store).items()
    warm_processes(store).clear()
    more = history(1, b"more\n", things[-1])
    register = await pushed(store, register, pack_of(*more), {MAIN: more[-1].oid}, "two")
    await _until_warm(store)
    warm_processes(store)[waiting] = timer
    last = history(1, b"last\n", more[-1])
    register = await pushed(store, register, pack_of(*last), {MAIN: last[-1].oid}, "three")
    assert waiting not in warm_processes(store)
    assert git("-C", store.path(str(NAME)), "fsck", "--strict", "--full").strip() == ""
    await store.close()
    assert os.listdir(tmp_path / "data" / ".quarantine") == []


async def test_a_prestarted_git_process_sees_only_its_assigned_repository(tmp_path: Path) -> None:
    """A link to an object of another repository counts as missing (G1)."""
    store = DiskObjects(tmp_path / "data", GitLimits(free_bytes_min=0))
    other = RepositoryName("alice", "other")
    register = await created(store)
    await created(store, other)
    things = history()
    await pushed(store, register, pack_of(*things), {MAIN: things[-1].oid}, "one")
    await _until_warm(store)
    (waiting,) = warm_processes(store)
    more = history(1, b"more\n", things[-1])
    with pytest.raises(PackRefused, match="did not receive expected object"):
        await store.receive(other, TxnId("two"), pack_of(*more), None, ())
    assert waiting not in warm_processes(store)
    assert "two" not in left_in_quarantine(store)
    async with await store.receive(
        other, TxnId("three"), pack_of(*things, *more), None, ()
    ) as received:
        assert len(received.inline) == 1
    await store.close()


async def test_a_prestarted_git_process_is_not_used_if_its_folder_is_missing(
    tmp_path: Path,
) -> None:
    store = DiskObjects(tmp_path / "data", GitLimits(free_bytes_min=0))
    register = await created(store)
    things = history()
    register = await pushed(store, register, pack_of(*things), {MAIN: things[-1].oid}, "one")
    await _until_warm(store)
    (waiting,) = warm_processes(store)
    # Rename, because deleting could race with git's writes.
    os.rename(waiting.folder, tmp_path / "removed")
    more = history(1, b"more\n", things[-1])
    await pushed(store, register, pack_of(*more), {MAIN: more[-1].oid}, "two")
    assert waiting._spawned.process.returncode is not None
    await store.close()


@pytest.mark.parametrize("blind", [False, True])
async def test_git_is_run_again_only_if_the_prestarted_process_missed_objects(
    tmp_path, monkeypatch, blind
):
    store = DiskObjects(tmp_path / "data", GitLimits(free_bytes_min=0))
    register = await created(store)
    things = history()
    register = await pushed(store, register, pack_of(*things), {MAIN: things[-1].oid}, "one")
    await _until_warm(store)
    await asyncio.sleep(0.2)  # gives git time to read its alternates, if it does so at startup
    told = []
    index = index_pack.IndexPack.index

    def counted(process, pack):
        told.append(Path(process.folder).name)
        return index(process, pack)

    monkeypatch.setattr(index_pack.IndexPack, "index", counted)
    if blind:  # simulates a git that lists its packs at startup (G2)
        monkeypatch.setattr(index_pack.IndexPack, "point", lambda process, repository: None)
    more = history(1, b"more\n", things[-1])
    await pushed(store, register, pack_of(*more), {MAIN: more[-1].oid}, "two")
    assert [name.startswith(".warm-") for name in told] == ([True, False] if blind else [True])
    await store.close()


async def test_prestarted_processes_are_limited_and_exit_when_idle(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = DiskObjects(tmp_path / "data", GitLimits(free_bytes_min=0, warm_idle_s=100, warm_max=1))
    before = _children()
    register = await created(store)
    things = history()
    await pushed(store, register, pack_of(*things), {MAIN: things[-1].oid}, "one")
    await _until_warm(store)
    assert len(_children() - before) == 1
    monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: time.monotonic() + 100)
    await until(lambda: not os.listdir(tmp_path / "data" / ".quarantine"), every_s=0.02)
    assert _children() <= before
    await store.close()


async def test_closing_the_store_stops_the_prestarted_processes(tmp_path: Path) -> None:
    store = DiskObjects(tmp_path / "data", GitLimits(free_bytes_min=0))
    before = _children()
    register = await created(store)
    things = history()
    await pushed(store, register, pack_of(*things), {MAIN: things[-1].oid}, "one")
    await _until_warm(store)
    await store.close()
    assert _children() <= before
    assert list((tmp_path / "data" / ".quarantine").iterdir()) == []


async def test_a_dead_prestarted_process_is_not_used(tmp_path: Path) -> None:
    store = DiskObjects(tmp_path / "data", GitLimits(free_bytes_min=0))
    register = await created(store)
    things = history()
    register = await pushed(store, register, pack_of(*things), {MAIN: things[-1].oid}, "one")
    await _until_warm(store)
    (warm,) = warm_processes(store)
    warm._spawned.process.kill()
    await asyncio.to_thread(os.waitid, os.P_PID, warm._spawned.process.pid, os.WEXITED | os.WNOWAIT)
    more = history(1, b"more\n", things[-1])
    await pushed(store, register, pack_of(*more), {MAIN: more[-1].oid}, "two")
    await store.close()


async def test_a_fast_forward_is_detected_from_the_pushed_commits_without_git(
    objects: DiskObjects, monkeypatch: pytest.MonkeyPatch
) -> None:
    *_, root, old = first = history()
    await pushed(objects, await created(objects), pack_of(*first), {MAIN: old.oid}, "one")
    child = commit(root, old)
    grandchild = commit(root, child)
    monkeypatch.delattr(quarantine, "descends")  # fails the test if the check falls back to git
    async with await receive(objects, pack_of(child, grandchild)) as received:
        assert await received.descends(old.oid, grandchild.oid) is True


async def test_only_a_real_parent_header_counts_as_a_parent(objects: DiskObjects) -> None:
    *_, root, old = first = history()
    await pushed(objects, await created(objects), pack_of(*first), {MAIN: old.oid}, "one")
    line = b"parent %b\n" % old.oid.encode()
    honest = commit(root, old)
    in_message = commit(root, message=line)
    in_header = Thing(1, commit(root).content.replace(b"\n\n", b"\n" + line + b"\n", 1))
    file = blob(honest.content)
    async with await receive(objects, pack_of(in_message, in_header, file)) as received:
        for new in (in_message, in_header, file, honest):
            assert not await received.descends(old.oid, new.oid)
        for new in (file, honest):
            assert (await received.examine([RefUpdate(MAIN, old.oid, new.oid)]))[0] == ()


@pytest.mark.parametrize("cancelled", [False, True])
async def test_git_is_killed_if_it_hangs_on_a_small_pack(tmp_path: Path, cancelled: bool) -> None:
    store = DiskObjects(tmp_path / "data", GitLimits(free_bytes_min=0))
    async with await receive(store, pack_of(*history())) as first:
        await first.discard()
    await _until_warm(store)
    (waiting,) = warm_processes(store)
    waiting._spawned.process.send_signal(signal.SIGSTOP)
    waiting.timeout_s = 3600 if cancelled else 0.2
    with pytest.raises(TimeoutError if cancelled else PackRefused):
        async with asyncio.timeout(0.2 if cancelled else 3600):
            await receive(store, pack_of(*history()))
    assert waiting._spawned.process.returncode is not None
    assert os.listdir(tmp_path / "data" / ".quarantine") == []
    await store.close()


async def _until_warm(store: DiskObjects) -> None:
    await until(lambda: bool(warm_processes(store)), every_s=0.02)


def _children() -> set[int]:
    """Returns the PIDs of child processes.
    Compare PIDs, not counts: an earlier test's child may exit at any time."""
    return {child.pid for child in psutil.Process().children()}
