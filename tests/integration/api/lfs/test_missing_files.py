"""Tests LFS pointers whose files were never uploaded.
A push is refused unless it is forced, and a user can mark them as lost (L4)."""

import asyncio
import json
import os
import re
import shutil
from pathlib import Path

import pytest

from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.access.records import LOST_FILES_MAX
from node.service.lfs.missing import MissingFiles, _missing
from node.service.read.reads import Consistency
from tests import ROOT
from tests.support.asgi import ask
from tests.support.cluster.harness import git
from tests.support.in_process.runtime import OPERATOR, A, B, stream
from tests.support.in_process.site import site
from tests.support.in_process.ssh_listener import ssh_site
from tests.support.in_process.terminal import terminal
from tests.support.values.lfs import FILTER, file_of, pointer
from tests.support.values.ssh import need
from tests.support.waiting import until

WEB = "ada/web"
NAME = RepositoryName.parse(WEB)


async def upload(web, content: bytes) -> None:
    register = await web.service.reads.read(NAME, Consistency.LINEARIZABLE)
    await web.service.files.upload(register, file_of(content), stream(content), by=OPERATOR)


@pytest.mark.long
async def test_all_nodes_report_a_missing_file_until_it_is_uploaded_or_unreferenced(
    tmp_path: Path,
) -> None:
    async with site(tmp_path, (A, B, "node-3"), access="open") as web:

        async def reported() -> list[set[str]]:
            """Returns the missing files according to node A, node B, and a new service instance
            that simulates a restart."""
            restarted = MissingFiles(
                web.cluster[A].runtime.storage, web.service.contents, web.service.access
            )
            found = []
            for node, service in (
                (A, web.service.missing_files),
                (B, web.cluster[B].service.missing_files),
                (A, restarted),
            ):
                missing = await service.of(
                    await web.cluster[node].service.reads.read(NAME, Consistency.LINEARIZABLE), 60
                )
                assert missing.complete
                found.append(set(missing.files))
            return found

        await web.create(
            WEB, {"a": pointer(b"a"), **{f"filler{n}": os.urandom(200) for n in range(70)}}
        )
        assert await reported() == [{file_of(b"a").sha256}] * 3
        first = await web.commit(WEB, {"README": "hello"})
        await web.commit(WEB, {"b": pointer(b"b")})
        await upload(web, b"a")
        assert await reported() == [{file_of(b"b").sha256}] * 3
        git("update-ref", "refs/heads/main", first, cwd=web.client(WEB))
        await web.push(WEB)
        await web.service.writes.start_gc(NAME, by=OPERATOR, now=True)
        replica = await web.cluster[A].replica(NAME)
        await until(lambda: not replica.applied_register.marked_packs, every_s=0.02)
        assert await reported() == [set()] * 3


@pytest.mark.long
async def test_missing_files_are_reported_until_a_user_marks_them_as_lost(
    tmp_path: Path, capsys
) -> None:
    async with site(tmp_path) as web, terminal(web, capsys) as shell:
        ada = await web.account("ada")
        bob = await web.account("bob")
        await web.create("ada/old", {"a": pointer(b"a"), "b": pointer(b"b")})
        await web.create(WEB, grants={"bob": "write"})
        forced = ("push", "-q", "--mirror", "-o", "missing-files", shell.remote(WEB))
        await asyncio.to_thread(git, *forced, cwd=web.client("ada/old"))

        listed = await shell.run(f"lfs missing {WEB}", code=1)
        assert set(listed.out.split()) == {file_of(b"a").sha256, file_of(b"b").sha256}
        assert WEB in (await shell.run("lfs missing", code=1)).out
        assert f"2; see: gitquorum lfs missing {WEB}" in (await shell.run(f"repo show {WEB}")).out
        assert "lacks 2 large files" in await ada.reads(f"/{WEB}")
        first = (await shell.rest("GET", f"/repos/{WEB}/missing-files?limit=1")).body
        second = (
            await shell.rest("GET", f"/repos/{WEB}/missing-files?limit=1&cursor={first['next']}")
        ).body
        assert first["files"] + second["files"] == listed.out.split()
        assert second["next"] is None
        assert (
            await ask(
                web.apps[A], "GET", f"/repos/{WEB}/missing-files", headers={"Host": "localhost"}
            )
        ).status == 401

        findings = json.loads((await shell.run("doctor --json")).out)
        finding = next(
            each for each in findings if each["detail"].startswith(f"{WEB} lacks 2 large files")
        )
        assert finding["state"] == "note"
        (command,) = finding["commands"]
        assert (
            "needs admin"
            in (await shell.run(command.removeprefix("gitquorum "), token=bob.token, code=1)).err
        )
        await shell.run(command.removeprefix("gitquorum "), token=ada.token)
        assert "except 2" in (await shell.run(f"lfs missing {WEB}")).out
        assert "lacks" not in await ada.reads(f"/{WEB}")
        await web.commit("ada/old", {"c": pointer(b"c")})
        await asyncio.to_thread(git, *forced, cwd=web.client("ada/old"))
        assert (await shell.run(f"lfs missing {WEB}", code=1)).out.split() == [file_of(b"c").sha256]


@pytest.mark.slow
async def test_a_push_over_ssh_is_refused_for_a_missing_file(tmp_path: Path) -> None:
    need("ssh")
    async with ssh_site(tmp_path) as here:
        await here.site.create("ada/old", {"a": pointer(b"a")})
        pushed = await here.git(
            "push", "-q", here.url, "main:moved", cwd=here.site.client("ada/old"), ok=False
        )
        assert "was not uploaded" in pushed.err


@pytest.mark.slow
async def test_the_documented_steps_move_large_files_even_if_an_lfsconfig_is_committed(
    tmp_path: Path, capsys
) -> None:
    if not shutil.which("git-lfs"):
        pytest.skip("git-lfs is not installed")
    async with site(tmp_path) as web, terminal(web, capsys) as shell:
        await web.edit({"ada": {"kind": "user"}})
        old = shell.remote("ada/old")
        new = shell.remote(WEB)
        settings = f"[lfs]\nurl = {old}/info/lfs\npushurl = {old}/info/lfs\n"
        await web.create(
            "ada/old",
            {".lfsconfig": settings, ".gitattributes": "a filter=lfs\n", "a": pointer(b"a")},
        )
        register = await web.service.reads.read(
            RepositoryName.parse("ada/old"), Consistency.LINEARIZABLE
        )
        await web.service.files.upload(register, file_of(b"a"), stream(b"a"), by=OPERATOR)
        await web.create(WEB)
        manual = (ROOT / "docs/use/migrate.md").read_text()
        recipe = re.search(
            r"```\n(git clone --mirror OLD .*?)\ngitquorum lfs missing", manual, re.DOTALL
        )[1]
        folder = tmp_path
        for step in re.split(r" && |\n", recipe.replace("OLD", old).replace("NEW", new)):
            if step.startswith("cd "):
                folder /= step.removeprefix("cd ")
            else:
                await asyncio.to_thread(git, *step.split()[1:], cwd=folder, **FILTER)
        assert "has all its large files" in (await shell.run(f"lfs missing {WEB}")).out
        assert len((await web.service.reads.read(NAME, Consistency.LINEARIZABLE)).files) == 1


def test_marking_many_files_as_lost_stores_a_single_entry() -> None:
    register = Register(NAME.key, None)
    names = [file_of(b"%d" % number).sha256 for number in range(LOST_FILES_MAX + 2)]
    acceptance = _missing(register, names[1:], (), True).acceptance
    assert len(acceptance) == 1
    assert _missing(register, names[1:], acceptance, True).files == ()
    assert names[0] in _missing(register, names, acceptance, True).files
