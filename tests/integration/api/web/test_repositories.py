"""The list of repositories: searching it, and the labels of each repository."""

import re
from html import unescape
from pathlib import Path

import pytest

from api.web import repositories
from node.protocol.model.ids import OwnerId
from node.protocol.model.names import RepositoryName
from tests.support.asgi import ask
from tests.support.in_process.runtime import OPERATOR
from tests.support.in_process.site import Visitor, site

RECORDS = {
    "acme/billing": {"about": "Sends invoices", "topics": ["go", "payments"]},
    "acme/invoices": {},
    "acme/invoices-ui": {
        "about": "Shows invoices",
        "public": True,
        "archived": True,
        "topics": ["web"],
    },
    "zed/granted": {"about": "An invoice parser", "grants": {"acme": "read"}, "topics": ["go"]},
    "zed/handbook": {"about": "How to write invoices", "internal": True},
    "zed/hidden": {"about": "Unpaid invoices", "topics": ["go"]},
}


async def found(viewer: Visitor, path: str, query: str) -> list[str]:
    """Follows the links to further pages, and returns the sorted names."""
    names = []
    query = f"?q={query}"
    while query:
        body = (await viewer.get(path + query)).body.decode()
        assert "hidden" not in body.partition("<main")[2].partition("</main")[0]
        names += re.findall(r'<td class="file"><a href="/([^"]*)"', body)
        query = unescape("".join(re.findall(r'rel="next" href="([^"]*)"', body)))
    return sorted(names)


async def searched(viewer: Visitor, query: str) -> list[str] | str:
    """Returns the names that GraphQL's search finds, or its refusal."""
    nodes = "{nodes{...on Repository{nameWithOwner}}}"
    text = f'{{search(type:REPOSITORY,first:9,query:\\"{query}\\"){nodes}}}'
    headers = {"Authorization": f"Bearer {viewer.token}", "Content-Type": "application/json"}
    answer = (
        await ask(viewer.app, "POST", "/api/graphql", f'{{"query":"{text}"}}'.encode(), headers)
    ).json
    if "errors" in answer:
        return answer["errors"][0]["message"]
    return [each["nameWithOwner"] for each in answer["data"]["search"]["nodes"]]


@pytest.mark.long
@pytest.mark.usefixtures("unpaced_queries")
async def test_a_search_finds_each_readable_match_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with site(tmp_path) as here:
        ada = await here.account("ada")
        guest = here.stranger()
        await here.edit(
            {"acme": {"kind": "group", "members": {"ada": "read"}}, "zed": {"kind": "user"}}
        )
        for name, record in RECORDS.items():
            await here.create(name, **record)
        readable = sorted(RECORDS.keys() - {"zed/hidden"})
        for limits in ({}, {"RECENT_MAX": 0}, {"RECENT_MAX": 3, "SHOWN": 1, "SEARCHED_MAX": 2}):
            for name, value in limits.items():
                monkeypatch.setattr(repositories, name, value)
            assert await found(ada, "/", "Invoice") == await found(ada, "/", "") == readable
            assert await found(ada, "/", "topic:go") == ["acme/billing", "zed/granted"]
            assert (
                await found(ada, "/", "topic:go+bill")
                == await found(ada, "/", "bill+payment")
                == ["acme/billing"]
            )
            assert await found(ada, "/zed", "invoice") == ["zed/granted", "zed/handbook"]
            assert await found(guest, "/", "invoice") == ["acme/invoices-ui"]
            assert await found(ada, "/", "unpaid") == []
        assert "at most 256 characters" in await ada.reads("/?q=" + "a" * 257, 422)

        assert await searched(ada, "topic:go") == ["acme/billing", "zed/granted"]
        assert await searched(ada, "user:acme invoice") == [
            "acme/billing",
            "acme/invoices",
            "acme/invoices-ui",
        ]
        assert await searched(ada, "invoice in:description is:internal") == ["zed/handbook"]
        assert await searched(ada, "org:zed go in:topics,description") == ["zed/granted"]
        for query in ("invoice", "topic:go in:readme", "topic:go stars:>1", "user:acme user:zed"):
            assert "Cannot search for" in await searched(ada, query)


async def test_every_label_is_shown_and_a_fork_does_not_name_its_parent(tmp_path: Path) -> None:
    async with site(tmp_path) as here:
        ada = await here.account("ada")
        await here.create("zed/hidden", {"README": "hello"})
        await here.service.forks.fork(
            *map(RepositoryName.parse, ("zed/hidden", "ada/copy")), by=OPERATOR, key=None
        )
        await here.edit({"ada/copy": {"public": True, "archived": True}})
        for topics, status in (("Go, go", 303), ("c++", 422)):
            assert (
                await ada.post("/ada/copy/settings", {"do": "topics", "topics": topics})
            ).status == status
        await here.create("ada/own")
        await here.create("zed/docs", internal=True)
        listed = await ada.reads("/")
        for row in ("ada/copy go public, archived, fork", "ada/own private", "zed/docs internal"):
            assert re.search(rf"{row} \d+ November", listed)
        page = await here.stranger().reads("/ada/copy")
        assert "ada / copy public, archived, fork Files" in page
        assert "hidden" not in page + listed


async def test_a_search_does_not_reveal_the_new_name_of_a_hidden_owner(tmp_path: Path) -> None:
    async with site(tmp_path) as here:
        await here.edit({"zed": {"kind": "user"}})
        await here.create("zed/plans", about="Plans")
        await here.service.owners.rename(OwnerId("zed"), OwnerId("merger"), by=OPERATOR)
        assert "merger" not in (await here.stranger().get("/zed?q=plans")).body.decode()
        await here.edit({"merger/plans": {"public": True}})
        assert "merger/plans" in await here.stranger().reads("/zed?q=plans")


@pytest.mark.usefixtures("unpaced_queries")
async def test_a_page_of_few_repositories_does_not_read_the_changes_of_all_others(
    tmp_path, monkeypatch
):
    async def counted():
        async for row in latest():
            read.append(row)
            yield row

    read = []
    monkeypatch.setattr(repositories, "FEW", 3)
    async with site(tmp_path) as here:
        ada = await here.account("ada")
        root = await here.account("root", admin=True)
        await here.edit({"zed": {"kind": "user"}})
        for name in ("ada/old", "ada/new", *(f"zed/r{number}" for number in range(6))):
            await here.create(name)
        await here.commit("ada/old", {"file": "1"})
        latest = here.service.contents.latest
        monkeypatch.setattr(here.service.contents, "latest", counted)

        for viewer, path in ((ada, "/"), (root, "/ada")):
            read.clear()
            body = (await viewer.get(path)).body.decode()
            assert re.findall(r'<td class="file"><a href="/([^"]*)"', body) == [
                "ada/old",
                "ada/new",
            ]
            assert body.count("<time") == 2
            assert len(read) == 4
        assert len(await found(root, "/", "")) == 8
