"""The search of all repositories, through its page, its command, REST and GitHub's API."""

import asyncio
import json
import re
from html import unescape
from urllib.parse import urlencode

import pytest

from api.github import code_search
from node.service.search import scope
from tests.support.asgi import ask
from tests.support.in_process.runtime import A
from tests.support.in_process.site import HOST, site, words
from tests.support.in_process.terminal import terminal

LOAD = "import yaml\n\ndata = yaml.load(text)  # Übel\n\tyaml.load(more)\n"
MANY = {f"many/{number:02}.txt": f"needle {number}\n" for number in range(45)}


async def populate(here, shell):
    """Returns the commit of root/web, once the index has everything."""
    commit = await here.create("root/web", {"src/load.py": LOAD, "logo": b"\0yaml.load(", **MANY})
    await here.create("root/api", {"a.md": "\x1b[0m<b>yaml.load(</b>".encode("utf-16")})
    async with asyncio.timeout(30):
        while (await shell.rest("GET", "/-/search?q=yaml")).body["uncovered_count"]:  # noqa: ASYNC110
            await asyncio.sleep(0.05)
    return commit


def next_link(answer):
    found = re.search(r'<(?:\w+://[^/]+)?([^>]+)>; rel="next"', answer.headers.get("link", ""))
    return found and found[1]


@pytest.mark.long
async def test_the_command_prints_as_git_grep_does(tmp_path, capsys):
    async with site(tmp_path, search_index=True) as here, terminal(here, capsys) as shell:
        await populate(here, shell)

        printed = await shell.run("search 'yaml.load('")
        assert sorted(printed.out.splitlines()) == [
            "root/api:a.md:1:\\x1b[0m<b>yaml.load(</b>",
            "root/web:src/load.py:3:data = yaml.load(text)  # Übel",
            "root/web:src/load.py:4:\tyaml.load(more)",
        ]
        assert "Not searched: 1 binary file." in printed.err
        assert (await shell.run("search -C1 import OR more")).out.splitlines() == [
            "root/web:src/load.py:1:import yaml",
            "root/web:src/load.py-2-",
            "root/web:src/load.py-3-data = yaml.load(text)  # Übel",
            "root/web:src/load.py:4:\tyaml.load(more)",
        ]
        assert (await shell.run("search -l übel")).out == "root/web:src/load.py\n"

        printed = await shell.run("search needle")
        assert len(printed.out.splitlines()) == 30
        assert "--all lists every match" in printed.err
        found = json.loads((await shell.run("search --all --json needle")).out)
        assert sorted(file["path"] for file in found["files"]) == list(MANY)
        assert found["next"] is None

        assert "no matches" in (await shell.run("search nowhere")).err
        assert "missing )" in (await shell.run("search '/a(/'", code=2)).err


@pytest.mark.long
async def test_every_interface_names_a_repository_that_is_not_covered(
    tmp_path, capsys, monkeypatch
):
    async with site(tmp_path, search_index=True) as here, terminal(here, capsys) as shell:
        await populate(here, shell)
        ada = await here.account("ada", admin=True)
        find = here.service.search.find

        async def with_gap(by, request):
            gap = {"repository": "root/late", "reason": "indexing"}
            return await find(by, request) | {"uncovered": [gap], "uncovered_count": 1}

        monkeypatch.setattr(here.service.search, "find", with_gap)
        printed = await shell.run("search -l übel", code=4)
        assert printed.out == "root/web:src/load.py\n"
        assert "root/late is still being indexed" in printed.err
        assert "root/late is still being indexed" in await ada.reads("/-/search?q=yaml")
        assert (await shell.rest("GET", "/api/v3/search/code?q=yaml")).body["incomplete_results"]


async def test_the_page_links_each_line_and_the_next_page(tmp_path, capsys):
    async with site(tmp_path, search_index=True) as here, terminal(here, capsys) as shell:
        commit = await populate(here, shell)
        ada = await here.account("ada", admin=True)

        html = (await ada.get("/-/search?q=yaml.load(")).body.decode()
        assert f'href="/root/web/files/{commit}:src/load.py?source=1#L3"' in html
        assert "\\x1b[0m&lt;b&gt;<mark>yaml.load(</mark>&lt;/b&gt;" in html

        seen = []
        query = "?q=needle"
        while query:
            answer = await ada.get(f"/-/search{query}")
            seen += re.findall(r"many/\d\d\.txt", words(answer))
            following = re.search(r'rel="next" href="([^"]+)"', answer.body.decode())
            query = following and unescape(following[1])
        assert sorted(seen) == list(MANY)

        assert "Repositories root/api" in await ada.reads("/-/search?q=api")
        assert "quotation mark is not closed" in await ada.reads("/-/search?q=%22a", 422)
        assert (await here.stranger().get("/-/search?q=yaml")).status == 401
        eve = await here.account("eve")
        assert "root/" not in await eve.reads("/-/search?q=yaml")


@pytest.mark.long
async def test_both_apis_page_through_all_files(tmp_path, capsys, monkeypatch):
    async with site(tmp_path, search_index=True) as here, terminal(here, capsys) as shell:
        await populate(here, shell)

        async def paths(address, field):
            found = []
            while address:
                headers = {"Host": HOST, "Authorization": f"Bearer {shell.token}"}
                answer = await ask(here.apps[A], "GET", address, headers=headers)
                found += [each["path"] for each in json.loads(answer.body)[field]]
                address = next_link(answer)
            return found

        ours = await paths("/-/search?q=needle&limit=20", "files")
        assert sorted(ours) == list(MANY)

        github = "/api/v3/search/code?q=needle&per_page=20"
        second = (await shell.rest("GET", f"{github}&page=2")).body
        assert [each["path"] for each in second["items"]] == ours[20:40]
        assert second["total_count"] == 45
        assert not second["incomplete_results"]
        assert (await shell.rest("GET", second["items"][0]["url"].removeprefix(shell.url))).ok

        monkeypatch.setattr(code_search, "COUNTED_MAX", 30)
        assert (await shell.rest("GET", github)).body["incomplete_results"]
        assert (await shell.rest("GET", f"{github}&page=3")).status == 422
        assert await paths(github, "items") == ours

        for route in ("/-/search", "/api/v3/search/code"):
            answer = await shell.rest("GET", f"{route}?{urlencode({'q': 'a OR'})}")
            assert answer.status == 422
            assert "OR needs a term" in str(answer.body)


@pytest.mark.long
async def test_a_page_can_end_at_a_long_path(tmp_path, capsys):
    async with site(tmp_path, search_index=True) as here, terminal(here, capsys) as shell:
        await here.create("root/deep", {"/".join(["d" * 200] * 10): "needle", "z": "needle"})
        await populate(here, shell)

        address = "/-/search?q=needle+repo:root/deep&limit=1"
        cursor = (await shell.rest("GET", address)).body["next"]
        second = (await shell.rest("GET", f"{address}&cursor={cursor}")).body
        assert [each["path"] for each in second["files"]] == ["z"]


@pytest.mark.long
async def test_files_that_are_left_out_are_mentioned_even_if_none_was_counted(
    tmp_path, capsys, monkeypatch
):
    monkeypatch.setattr(scope, "LISTED_MAX", 1)
    async with site(tmp_path, search_index=True) as here, terminal(here, capsys) as shell:
        await populate(here, shell)
        ada = await here.account("ada", admin=True)

        assert "not all of them have been counted" in (await shell.run("search yaml")).err
        assert "not all of them have been counted" in await ada.reads("/-/search?q=yaml")


async def test_without_an_index_the_page_says_so_and_still_finds_repositories(tmp_path):
    async with site(tmp_path) as here:
        ada = await here.account("ada")
        await here.create("ada/web", {"a": "web"})
        page = await ada.reads("/-/search?q=web", 503)
        assert "Repositories ada/web" in page
        assert "The code was not searched" in page
