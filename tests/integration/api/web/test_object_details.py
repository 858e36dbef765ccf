"""Tests how pages display submodules, tags, renamed files, and authors without an email address."""

import re
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from node.service.workers.git import Git
from node.service.workers.html import file_history
from tests.support.asgi import ask
from tests.support.in_process.git_node import git
from tests.support.in_process.site import HOST, WebSite, site

pytestmark = pytest.mark.slow

WEB = "acme/web"
TEXT = "".join(f"line {number}\n" for number in range(30))


@pytest.fixture
async def here(tmp_path: Path) -> AsyncIterator[WebSite]:
    async with site(tmp_path, access="open") as made:
        yield made


def write_object(here: WebSite, kind: str, content: str, ref: str) -> str:
    client = here.client(WEB)
    oid = (
        git(
            "hash-object",
            "-w",
            "--literally",
            "-t",
            kind,
            "--stdin",
            cwd=client,
            stdin=content.encode(),
        )
        .decode()
        .strip()
    )
    git("update-ref", ref, oid, cwd=client)
    return oid


async def test_a_submodule_links_to_its_repository(here: WebSite) -> None:
    urls = {
        "near": "../lib.git",
        "whole": f"http://{HOST}/acme/lib.git",
        "far": "https://ci:secret@example.com/x",
        "odd": "data:x",
    }
    modules = "".join(
        f'[submodule "the.{name}"]\npath = libs/{name}\nurl = {url}\n' for name, url in urls.items()
    )
    pinned = await here.create(WEB, {"a": "1"})
    await here.commit(
        WEB,
        {".gitmodules": modules},
        more="".join(f"M 160000 {pinned} libs/{name}\n" for name in urls).encode(),
    )
    you = here.stranger()
    local = f"/acme/lib/files/{pinned}:"
    folder = (await you.get(f"/{WEB}/files/main:libs")).body.decode()
    assert {
        name: href for href, name in re.findall(r'"file"><a href="([^"]*)"[^>]*><bdi>(\w+)', folder)
    } == {
        "near": local,
        "whole": local,
        "far": "https://example.com/x",
        "odd": f"/{WEB}/files/main:libs/odd",
    }
    assert (
        f"the submodule the.far: commit {pinned[:12]} of https://example.com/x."
        in await you.reads(f"/{WEB}/files/main:libs/far")
    )


async def test_pages_show_full_tag_messages_and_authors_without_an_email(here: WebSite) -> None:
    first = await here.create(WEB, {"a": "1"})
    who = "Old Timer 1000000000 +0000"
    tree = git("rev-parse", f"{first}^{{tree}}", cwd=here.client(WEB)).decode().strip()
    old = write_object(
        here,
        "commit",
        f"tree {tree}\nauthor {who}\ncommitter {who}\n\n{'long ' * 90}end\n",
        "refs/heads/old",
    )
    message = "First\n\n<b>rotate</b> the keys\n-----BEGIN PGP SIGNATURE-----\nabc\n"
    tag = write_object(
        here, "tag", f"object {old}\ntype commit\ntag v1\ntagger {who}\n\n{message}", "refs/tags/v1"
    )
    write_object(
        here, "tag", f"object {tag}\ntype tag\ntag outer\n\nAround\u202e\n", "refs/tags/outer"
    )
    write_object(
        here, "tag", f"object {tree}\ntype tree\ntag tree\n\nOnly files\n", "refs/tags/tree"
    )
    await here.push(WEB)
    you = here.stranger()
    assert f'href="/{WEB}/commit/{tag}"' in (await you.get(f"/{WEB}/tags")).body.decode()
    for rev in ("v1", tag, tag[:8], "outer"):
        shown = await you.reads(f"/{WEB}/commit/{rev}")
        assert (
            "Tag v1 Old Timer, 9 September 2001 First <b>rotate</b> the "
            "keys Signature (not verified)"
        ) in shown
    assert "Around\\u202e" in shown
    assert "Only files" in await you.reads(f"/{WEB}/commit/tree")
    shown = await you.reads(f"/{WEB}/commit/old")
    assert "Tag" not in shown
    assert "long end" in shown
    for page in (
        "commit/old",
        "log/old:",
        "log/old:a",
        "files/old:",
        "blame/old:a",
        "refs?q=old",
        "refs?q=v1",
    ):
        shown = await you.reads(f"/{WEB}/{page}")
        assert "Old Timer" in shown, page
        assert "2001" in shown, page
    answer = await ask(
        you.app, "GET", f"/api/v3/repos/{WEB}/git/commits/{old}", headers={"Host": HOST}
    )
    assert answer.json["author"] == {
        "name": "Old Timer",
        "email": "",
        "date": "2001-09-09T01:46:40Z",
    }


async def test_the_paginated_history_of_a_file_follows_renames(
    here: WebSite, monkeypatch: pytest.MonkeyPatch
) -> None:
    await here.create(WEB)
    await here.commit(WEB, {"a": TEXT, "ä b": "another file"}, "c0")
    await here.commit(WEB, {"ä b": None}, "unrelated")
    await here.commit(WEB, {"a": None, "ä b": TEXT}, "c1")
    await here.commit(WEB, {"ä b": TEXT + "more"}, "c2")
    edit = (
        "\ncommit refs/heads/main\ncommitter A <a@b> 1700000000 +0000\ndata <<.\nc{0}\n.\n"
        "M 644 inline a\ndata <<.\n{0}\n.\n"
    )
    tip = await here.commit(
        WEB, {"ä b": None, "a": TEXT}, "c3", more="".join(map(edit.format, range(4, 55))).encode()
    )
    pages = [await here.stranger().reads(f"/{WEB}/log/main:a?page={page}") for page in (1, 2)]
    assert re.findall(r"\b(c\d\d?|unrelated)\b", " ".join(pages)) == [
        f"c{number}" for number in range(54, -1, -1)
    ]
    assert re.search("c3 .* Renamed from ä b to a c2 .* Renamed from a to ä b c0", pages[1])
    monkeypatch.setattr(file_history, "RESERVE_S", 100.0)
    assert file_history.history_of(Git(str(here.client(WEB))), tip, "a", 100).hurried
    # The time runs out only after the rename is found.
    monkeypatch.setattr(file_history, "_earlier_path", lambda *_: "ä b")
    history = file_history.history_of(Git(str(here.client(WEB))), tip, "a", 100)
    assert len(history.commits) == 52
    assert history.hurried is True
