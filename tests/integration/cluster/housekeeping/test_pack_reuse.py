"""Clones that reuse a pack are complete, and have only the objects that their refs reach (K5).
Runs stock git against a full node."""

import asyncio
import random
import re
import subprocess
import zlib
from pathlib import Path

import pytest

from node.common.commit_graph import is_sound
from node.protocol.model.names import RepositoryName
from node.protocol.model.object_format import ObjectFormat
from node.records.access.rules import Credential
from node.storage.git.packs.multi_pack_index import bitmap_of, named_in_index
from node.storage.git.packs.packfile import Pack
from tests.support.in_process.git_server import Server, serve
from tests.support.in_process.indexed import LARGE, hurry
from tests.support.in_process.repacked import files_of, pack_files
from tests.support.in_process.runtime import A
from tests.support.values.git import BLOB, NAME, blob, entry_header, git, pack_of, ref_delta
from tests.support.waiting import until

FORK = RepositoryName("bob", "fork")
TEXT = "".join(f"{number**7}\n" for number in range(500))


@pytest.fixture(autouse=True)
def _hurry(monkeypatch: pytest.MonkeyPatch) -> None:
    hurry(monkeypatch)


def on_node(server: Server, work):
    return asyncio.run_coroutine_threadsafe(work, server.loop).result(60)


async def indexed(server: Server, name: RepositoryName = NAME) -> int:
    """Waits until maintenance is done and has indexed every pack. Returns the number of packs."""
    replica = await server.service.cluster[A].replica(name)
    await replica.write_out()
    folder = server.service.bare(str(name))

    def done() -> bool:
        register = replica.register
        tidy = not register.marked_packs and pack_files(folder) == files_of(register)
        covered = named_in_index(folder) == set(register.packs) and bitmap_of(folder)
        return bool(tidy and covered and is_sound(folder))

    await until(done, every_s=0.02)
    return len(replica.register.packs)


def committed(server: Server, work: Path, files: dict[str, str], *options: str) -> None:
    for name, text in files.items():
        (work / name).write_text(text)
    server.git("add", "--all", cwd=work)
    server.git("commit", "--quiet", "--message=m", *options, cwd=work)


def checked_clone(server: Server, name: RepositoryName, *options: str) -> int:
    """Clones and checks the repository. Returns how many objects were sent by reuse."""
    clone = server.folder / f"clone-{len(list(server.folder.glob('clone-*')))}"
    ran = server.git("clone", "--bare", "--progress", *options, server.url(str(name)), str(clone))
    assert "missing" not in server.git("fsck", "--strict", cwd=clone).out
    stored = server.git("cat-file", "--batch-all-objects", "--batch-check", cwd=clone).out
    walk = ("rev-list", "--objects", "--all", "--missing=allow-any")
    reached = server.git(*walk, cwd=clone).out
    assert {line[:40] for line in stored.splitlines()} == {it[:40] for it in reached.splitlines()}
    return int(re.findall(r"pack-reused (\d+)", ran.err)[0])


@pytest.mark.parametrize("base_comes_last", [True, False])
def test_a_delta_that_names_its_base_by_id_is_unsafe_only_before_it(tmp_path, base_comes_last):
    base = blob(b"abcd")
    whole = entry_header(BLOB, 4) + zlib.compress(base.content)
    delta = ref_delta(base, b"\4\3\x90\3")  # copies the first three bytes
    pack = tmp_path / "one.pack"
    pack.write_bytes(pack_of(extra=[delta, whole] if base_comes_last else [whole, delta]))
    git("index-pack", pack)
    with Pack(tmp_path / "one", ObjectFormat.SHA1) as opened:
        assert opened.has_delta_before_its_base() == base_comes_last


@pytest.mark.long
def test_a_thin_pack_is_not_reused(tmp_path: Path) -> None:
    """After a force push from a shallow clone, the largest pack has a delta against an unreachable
    blob."""
    with serve(tmp_path, **LARGE) as server:
        folder = server.create(str(NAME))
        first = tmp_path / "first"
        server.git("init", "--quiet", str(first))
        committed(server, first, {"a": TEXT})
        committed(server, first, {"b": "b"})
        server.git("push", server.url(), "main", cwd=first)
        work = tmp_path / "work"
        server.git("clone", "--depth=1", server.url(), str(work))
        server.git("checkout", "--orphan", "other", cwd=work)
        many = {f"f{number}": str(number) for number in range(800)}
        committed(server, work, {"a": f"{TEXT}more\n", **many})
        server.git("push", "--force", "origin", "other:main", cwd=work)
        on_node(server, indexed(server))
        checked_clone(server, NAME)

        # git itself breaks the clone if its bitmap prefers that pack.
        copy = tmp_path / "copy.git"
        subprocess.run(["cp", "-r", folder, copy], check=True)
        for file in copy.glob("objects/pack/multi-pack-index*"):
            file.unlink()
        largest = max(copy.glob("objects/pack/*.idx"), key=lambda file: file.stat().st_size)
        preferred = f"--preferred-pack={largest.stem}.pack"
        server.git("multi-pack-index", "write", "--bitmap", preferred, cwd=copy)
        ran = server.git("clone", "--bare", f"file://{copy}", str(tmp_path / "broken"), ok=False)
        assert "unresolved delta" in ran.err


@pytest.mark.long
def test_clones_are_exact_after_force_pushes_repacks_collections_and_forks(tmp_path: Path) -> None:
    chance = random.Random(1)
    with serve(tmp_path, join_packs=4, **LARGE) as server:
        server.create(str(NAME))
        work = tmp_path / "work"
        server.git("init", "--quiet", str(work))

        def push_edits(*options: str) -> None:
            numbers = chance.sample(range(700), 250)
            edits = {f"f{it}": f"{TEXT[:300]}{it} {chance.random()}\n" for it in numbers}
            committed(server, work, edits, *options)
            server.git("push", "--force", "--tags", server.url(), "main", cwd=work)

        def check(name: RepositoryName = NAME) -> int:
            packs = on_node(server, indexed(server, name))
            assert checked_clone(server, name) > 0
            checked_clone(server, name, "--filter=blob:none")
            checked_clone(server, name, "--branch=v1", "--single-branch")
            return packs

        committed(server, work, {f"f{it}": f"{TEXT[:300]}{it}\n" for it in range(700)})
        server.git("tag", "-a", "v1", "-m", "v1", cwd=work)
        push_edits()
        push_edits("--amend")
        assert check() == 2
        push_edits()
        push_edits("--amend")
        report = server.service.cluster[A].runtime.activity.report
        on_node(server, until(lambda: report.packs_deleted))
        assert check() < 4

        service = server.service.cluster[A].service
        on_node(server, service.forks.fork(NAME, FORK, by=Credential(operator=A), key=None))
        check(FORK)
        on_node(server, service.writes.start_gc(NAME, by=Credential(), now=True))
        assert check() == 1
