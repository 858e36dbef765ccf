"""Tests how the CLI, both REST APIs and the front page paginate an on-disk repository list.
Pages have two or three names."""

import asyncio
import json
import re
from functools import partial
from html import unescape
from types import SimpleNamespace

import pytest
from structlog.testing import capture_logs

from node.cli.client.rest import acting_with
from node.cli.diagnose import dataloss
from node.cli.diagnose.journals import copied
from node.storage.journal.journal import SqliteJournal
from node.storage.journal.tables.stored_refs import StoredRefs
from node.storage.list_index import SqliteIndexFolder
from tests.support.github import Api
from tests.support.in_process import runtime
from tests.support.in_process.forwarding import forwarding_site
from tests.support.in_process.runtime import A
from tests.support.in_process.site import WebSite
from tests.support.in_process.terminal import Terminal
from tests.support.waiting import until

LIMITS = {
    "node.cli.backup.folder.backup_set.INLINE_BYTES": 0,
    "node.service.read.directory.NAMES": 2,
    "node.service.repositories.snapshots.COPIES_PAGE": 3,
    "node.service.quorum_loss.survey.EXAMINED_MAX": 2,
    "node.cli.deploy.running.availability.UNTROUBLED_PAGES_MAX": 1,
    "node.cli.client.repositories.LONG_PAGE": 2,
    "node.cli.command.repo.repositories.LIST_MAX": 2,
    "node.cli.diagnose.verify.LONG_PAGE": 2,
    "node.cli.client.disk_map.PAGE": 2,
    "node.cli.client.disk_lists.PAGE": 8,
    "node.cli.backup.source.IN_MEMORY_BYTES_MAX": 100,
    "node.protocol.recovery.snapshot.REFS_PER_PAGE": 4,
    "api.rest.operations.snapshots.REFS_PER_PAGE": 4,
    "api.github.listing.CURSOR_FROM": 2,
    "api.web.repositories.RECENT_MAX": 3,
    "api.web.repositories.SEARCHED_MAX": 2,
    "api.web.repositories.SHOWN": 1,
}
NAMES = ["acme/a", "acme/b", "acme/new", "bob/own", "zed/open"]


@pytest.fixture(autouse=True)
def _no_logs():
    with capture_logs():  # otherwise the node's log would mix with the commands' output
        yield


@pytest.mark.long
async def test_every_interface_paginates_a_repository_list_stored_on_disk(
    tmp_path, capsys, monkeypatch
):
    for name, value in LIMITS.items():
        monkeypatch.setattr(name, value)
    start = runtime.Box.start

    async def start_on_disk(box):
        box.journal = SqliteJournal.open(tmp_path / "nodes" / A, node=A, cluster="gitquorum")
        box.index_folder = SqliteIndexFolder(tmp_path / "nodes" / A)
        monkeypatch.setattr(runtime.Box, "start", start)
        await start(box)

    monkeypatch.setattr(runtime.Box, "start", start_on_disk)
    async with forwarding_site(tmp_path, (A,)) as here:
        shell = Terminal(
            here.url(A), (await here.account("root", admin=True)).token, tmp_path, capsys
        )
        # A single node does not need to forward pushes.
        access = here.service.access
        here.push = partial(WebSite.push, here)
        bob = (await here.account("bob")).token
        await shell.rest("POST", "/repos", {"repo_id": "acme/old"})
        await until(lambda: access.refs.resident is not access.refs)
        for name in ("acme/gone", "bob/gone", "acme/b", "bob/own", "zed/open"):
            assert (await shell.rest("POST", "/repos", {"repo_id": name})).ok
        await shell.run(f"backup {tmp_path / 'backup'}")
        first_tables = set(tmp_path.glob("backup/files/*/*.table"))
        tip = await here.create("acme/a", {"file": "1"})
        for line in ("rename acme/old acme/new", "delete acme/gone --yes", "delete bob/gone --yes"):
            await shell.run(f"repo {line}")
        await here.edit({"acme/new": {"grants": {"bob": "read"}}, "zed/open": {"public": True}})

        await check_lists(here, shell, bob, monkeypatch)
        await check_github(here, shell.token, bob)
        await check_front_page(here, shell.token, bob)
        await here.cluster[A].journal.flush()
        await check_dataloss(
            SimpleNamespace(id=A, url=here.url(A), data=tmp_path / "nodes" / A), shell.token, access
        )

        second = json.loads((await shell.run(f"backup {tmp_path / 'backup'} --keep 1 --json")).out)
        assert second["repositories"] == len(NAMES) + 1
        assert second["removed"] == [1]
        tables = set(tmp_path.glob("backup/files/*/*.table"))
        assert len(first_tables) == 2
        assert len(tables) == 2
        assert tables & first_tables == set()
        await shell.run(f"backup verify {tmp_path / 'backup'}")
        await shell.run("repo delete acme/a --yes")
        restored = json.loads((await shell.run(f"restore {tmp_path / 'backup'} --json")).out)
        assert restored["restored"] == ["acme/a"]
        assert restored["existing"] == NAMES[1:]
        assert (await shell.rest("GET", "/repos/acme/a/refs")).body["refs"][0]["oid"] == tip
        await shell.run("repo undelete bob/gone", token=bob)
        verified = json.loads((await shell.run("verify --json")).out)
        assert {each["repo_id"] for each in verified["repositories"]} == {
            *NAMES,
            "bob/gone",
            "gitquorum/access",
        }
        await shell.run("verify")
        assert "only the first repositories were checked" in (await shell.run("doctor --json")).out
        monkeypatch.setattr("node.cli.diagnose.doctor.lfs.REQUEST_S", 1e-6)
        said = (await shell.run("doctor --all --json")).out
        assert "were checked" not in said
        assert "was searched" not in said


async def check_dataloss(node, token, access):
    expected = [("gitquorum/access", {ref: value.oid for ref, value in access.refs.items()})]
    with acting_with(SimpleNamespace(secret=lambda url: token)):
        assert (
            await asyncio.to_thread(list, dataloss._stored_refs(node, ["gitquorum/access"]))
            == expected
        )
        source = await asyncio.to_thread(dataloss._source, node)
    with copied(node.data) as db:
        assert isinstance(dataloss._load(db, "gitquorum/access", node).register.refs, StoredRefs)
    assert list(dataloss._read_refs(node, ["gitquorum/access"])) == expected
    assert source.how == "answers"
    assert source.copies["acme/old"].name == "acme/new"
    assert source.copies["bob/gone"].state == "trash"


async def check_lists(here, shell, bob, monkeypatch):
    async def listed(line, token=None):
        printed = await shell.run(f"repo {line} --json", token=token)
        found = json.loads(printed.out)
        return [
            each["repo_id"] for each in (found["repositories"] if line == "trash" else found)
        ], printed.err

    first, warning = await listed("list --owner ACME")
    assert first == NAMES[:2]
    assert warning.split()[-2:] == ["--after", "acme/b"]
    assert await listed("list --owner acme --after acme/b") == (["acme/new"], "")
    await shell.run("repo list --owner a/b", code=2)
    assert "owner=acme" in (await shell.rest("GET", "/repos?owner=acme&limit=1")).link
    assert [(await listed("trash", token))[0] for token in (None, bob)] == [
        ["acme/gone", "bob/gone"],
        ["bob/gone"],
    ]
    monkeypatch.setattr("node.cli.client.repositories.LONG_PAGE", 1)
    lines = (await shell.run("repo trash")).out.splitlines()
    assert [line.split()[0] for line in lines] == ["repository", "acme/gone", "bob/gone"]
    assert (await shell.rest("GET", "/-/trash?owner=acme", token=bob)).body["repositories"] == []

    catalog = here.cluster[A].runtime.cluster.catalog
    scans = []
    with monkeypatch.context() as patch:
        patch.setattr(
            catalog,
            "names",
            lambda after, limit, names=catalog.names: scans.append(after) or names(after, limit),
        )
        page = (await shell.rest("GET", "/repos", token=bob)).body["repositories"]
    assert [each["repo_id"] for each in page] == ["acme/new", "bob/own", "zed/open"]
    assert {after.partition("/")[0] for after in scans} == {"bob"}


async def check_github(here, root, bob):
    api = Api(here, A, root)
    path = "/api/v3/user/repos?per_page=2"
    names = []
    links = []
    while path:
        page = await api("GET", path)
        names += (each["full_name"] for each in page.json)
        path = "".join(re.findall(r'(/api/v3[^>]*)>; rel="next"', page.headers["link"]))
        links.append(path)
    assert names == sorted([*NAMES, "gitquorum/access"])
    assert links[0].endswith("page=2&after=2%3Aacme%2Fb")
    for query in ("page=3", "page=3&after=2:acme/b"):
        assert [
            each["full_name"] for each in await api.get(f"/api/v3/user/repos?per_page=2&{query}")
        ] == names[4:]
    query = (
        'query($a:String){repositoryOwner(login:"acme"){repositories(first:2,after:$a){totalCount '
        "nodes{name}}}}"
    )
    found = (
        await api("POST", "/api/graphql", {"query": query, "variables": {"a": "2:acme/b"}})
    ).json
    assert found["data"]["repositoryOwner"]["repositories"] == {
        "totalCount": 3,
        "nodes": [{"name": "new"}],
    }
    number = (await api.get("/api/v3/repos/acme/a"))["id"]
    assert (await api.get(f"/api/v3/repositories/{number}"))["full_name"] == "acme/a"
    await Api(here, A, bob)("GET", f"/api/v3/repositories/{number}", status=404)


async def check_front_page(here, root, bob):
    async def shown(token, query=""):
        browser = here.stranger()
        names = []
        following = [f"?{query}"]
        if token:
            await browser.post("/-/sign-in", {"token": token})
        while following:
            text = (await browser.get(f"/{unescape(following[0])}")).body.decode()
            names += re.findall(r'<td class="file"><a href="/([^"]+)"', text)
            following = re.findall(r'rel="next" href="([^"]+)"', text)
        return sorted(names)

    assert [await shown(token) for token in (root, bob, "")] == [NAMES, NAMES[2:], ["zed/open"]]
    assert await shown(root, "q=open") == ["zed/open"]
