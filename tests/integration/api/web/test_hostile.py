"""Tests that undisplayable content is not logged as a node error, and that search timing does not
leak private names."""

import asyncio
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from api.shared import downloads
from api.web import repositories
from api.web.page_request import PageRequest
from node.common.ports.journal import Changed
from tests.support.in_process.git_node import git
from tests.support.in_process.site import site

WEB = "acme/web"


async def test_undisplayable_content_is_not_a_node_error(tmp_path: Path) -> None:
    async with site(tmp_path, access="open") as here:
        you = here.stranger()
        first = await here.create(WEB, {"a": "1"})
        await here.commit(
            WEB, {"README.md": f"<div>&#{'9' * 5000};</div>"}, branch="digits", onto=first
        )
        await here.commit(
            WEB, {".gitattributes": "a working-tree-encoding\n"}, branch="attribute", onto=first
        )
        client = here.client(WEB)
        blob = git("rev-parse", f"{first}:a", cwd=client).decode().strip()
        for branch, name, date in (
            ("late", "a", f"{2**63 - 1} +9999"),
            ("early", "a", "0 -0100"),
            ("long", "n" * 140_000, "1 +0000"),
        ):
            tree = git(
                "mktree", cwd=client, stdin=f"100644 blob {blob}\t{name}\n".encode()
            ).decode()
            commit = (
                f"tree {tree}parent {first}\nauthor A <a@b> {date}\ncommitter A <a@b> {date}\n\n"
                "Odd\n"
            ).encode()
            oid = git(
                "hash-object",
                "-w",
                "--literally",
                "-t",
                "commit",
                "--stdin",
                cwd=client,
                stdin=commit,
            )
            (client / "refs" / "heads" / branch).write_bytes(oid)
        # Newer git refuses a path of that length, so it cannot be pushed.
        refuses_long = b"fsck.largePathname" in git("help", "--config", cwd=client)
        if refuses_long:
            (client / "refs" / "heads" / "long").unlink()
        await here.push(WEB)
        wanted = {
            "files/digits:": {200},
            "commit/long?file=1": {404 if refuses_long else 200},
            # git may send the first entry before it fails.
            "archive/long.zip": {404} if refuses_long else {200, 422},
            "archive/attribute.tar.gz": {422},
            "refs": {200},
            "commit/main": {200},
            "commit/late": {200},
            "commit/late.patch": {200, 422},
            "commit/early.patch": {200, 422},
        }
        with capture_logs() as logged:
            got = {path: (await you.get(f"/{WEB}/{path}")).status for path in wanted}
        assert {path: status for path, status in got.items() if status not in wanted[path]} == {}
        assert [each for each in logged if each["log_level"] == "error"] == []


async def test_search_terms_are_never_compared_with_private_names(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise timing would leak names: a term repeated a thousand times would take longer if a
    private name contained it."""
    compared: list[str] = []
    readable = repositories._readable

    async def watched(
        req: PageRequest, owner: str, fits: Callable[[str], bool], count: int
    ) -> tuple[list[Changed], bool]:
        def noting(key: str) -> bool:
            compared.append(key)
            return fits(key)

        return await readable(req, owner, noting, count)

    monkeypatch.setattr(repositories, "_readable", watched)
    async with site(tmp_path) as here:
        await here.edit({"acme": {"kind": "user"}})
        await here.create("acme/secret")
        await here.create(WEB, public=True)
        assert "web" in await here.stranger().reads("/?q=e+e+e")
    assert compared == [WEB]


async def test_a_patch_of_a_tree_bomb_is_refused(tmp_path: Path) -> None:
    async with site(tmp_path, access="open") as here:
        first = await here.create(WEB, {"a": "1"})
        client = here.client(WEB)
        tree = git("rev-parse", f"{first}^{{tree}}", cwd=client).decode().strip()
        for _ in range(3):
            rows = "".join(f"040000 tree {tree}\t{number:0200}\n" for number in range(25))
            tree = git("mktree", cwd=client, stdin=rows.encode()).decode().strip()
        commit = (
            f"tree {tree}\nauthor A <a@b> 1 +0000\ncommitter A <a@b> 1 +0000\n\nBomb\n".encode()
        )
        oid = git("hash-object", "-w", "-t", "commit", "--stdin", cwd=client, stdin=commit)
        (client / "refs" / "heads" / "bomb").write_bytes(oid)
        await here.push(WEB)
        assert (await here.stranger().get(f"/{WEB}/commit/bomb.patch")).status == 422


async def test_a_download_times_out_if_it_never_starts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The timeout is needed because a client's disconnect is only detected on a write."""

    async def silent(*_: object, **__: object) -> AsyncIterator[bytes]:
        await asyncio.sleep(3)
        yield b"late"

    monkeypatch.setattr(downloads, "BEGIN_S", 0.05)
    async with site(tmp_path, access="open") as here:
        await here.create(WEB, {"a": "1"})
        monkeypatch.setattr(here.service.contents, "export", silent)
        assert (await here.stranger().get(f"/{WEB}/archive/main.zip")).status == 503
