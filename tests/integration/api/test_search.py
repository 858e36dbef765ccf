"""Tests text search through the REST API and the CLI, with real git."""

import re
from html import unescape
from unittest.mock import ANY, Mock
from urllib.parse import urlencode

import pytest

from tests.support.in_process.site import site, words
from tests.support.in_process.terminal import terminal

FILES = {
    "a.txt": "one\nNeedle\r\n--all\n",
    "src/b:c.py": "needle\x1b[0m\nn.edle" + "x" * 900,
    "mixed": "stray äöüß".encode() + b"\xff",
    "a.php": "use App\\Entity\\User;\nthrow new \\Exception([$a.*^]);\nC:\\",
    "bin": b"\0needle",
    b"\xff": b"caf\xe9",
}


@pytest.mark.long
async def test_search_finds_lines_at_any_revision(tmp_path, capsys):
    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        first = await here.create("root/web", FILES)
        await here.commit("root/web", {"a.txt": None})
        here.service.contents.doubt = Mock()

        async def search(**query):
            return await shell.rest("GET", f"/repos/root/web/search?{urlencode(query)}")

        async def places(**query):
            return [
                f"{each['path']}:{each['line']}" for each in (await search(**query)).body["matches"]
            ]

        assert (await search(q="needle", rev=first[:8], ignore_case=True, limit=1)).body == {
            "commit": first,
            "matches": [{"path": "a.txt", "line": 2, "text": "Needle"}],
            "complete": False,
            "skipped": ANY,
        }
        assert await places(q="Needle") == []
        for text, line in {r"App\Entity\User": 1, r"new \Exception([$a.*^])": 2, "C:\\": 3}.items():
            assert (
                await places(q=text)
                == await places(q=text.upper(), ignore_case=True)
                == [f"a.php:{line}"]
            )
        assert await places(q=r"App\E.tity") == []
        assert await places(q="--all", rev=first) == ["a.txt:3"]
        assert (await search(q="stray")).body["matches"][0]["text"] == "stray äöüß\ufffd"
        assert await places(q="caf") == ["\ufffd:1"]
        assert await places(q="^.e|x$", regex=True, rev=first, path="src/") == [
            "src/b:c.py:1",
            "src/b:c.py:2",
        ]
        assert [len(each["text"]) for each in (await search(q="n.edle")).body["matches"]] == [500]
        for query, status, said in (
            ({"q": "(", "regex": True}, 422, "regular expression is not valid"),
            ({"q": "a\n"}, 422, "query q"),
            ({"q": ""}, 422, "query q"),
            ({"q": "a", "rev": "nope"}, 404, "no branch, tag or commit nope"),
            ({"q": "a", "path": "../x"}, 404, "../x does not exist in main"),
        ):
            answer = await search(**query)
            assert answer.status == status, answer
            assert said in answer.body["detail"], answer
        assert not here.service.contents.doubt.called
        assert (
            await shell.run("repo search root/web -i NEEDLE")
        ).out == "src/b:c.py:1:needle\\x1b[0m\n"


async def test_search_ignores_case_beyond_ascii(tmp_path, capsys):
    lines = ["Übersicht", "Привет", "ΟΔΟΣ", r"État\Entity"]
    old = "Änderungen für später\nGröße der Übergänge".encode("cp1252")
    files = {"words": b"caf\xe9 " + "\n".join(lines).encode(), "ΟΔΟΣΗΜΑ": "", "old": old}
    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        await here.create("root/web", files)

        async def numbers(**query):
            answer = await shell.rest("GET", f"/repos/root/web/search?{urlencode(query)}")
            return [each["line"] for each in answer.body["matches"]]

        for number, line in enumerate(lines, 1):
            assert await numbers(q=line.swapcase(), ignore_case=True) == [number]
        assert await numbers(q="übersicht") == []
        assert await numbers(q="^[éè]tat|üb.rs", regex=True, ignore_case=True) == [1, 4]
        assert await numbers(q="größe", ignore_case=True) == [2]

        ada = await here.account("ada", admin=True)
        page = await ada.reads(f"/root/web/find/main:?{urlencode({'q': 'οδος'})}")
        assert "ΟΔΟΣΗΜΑ 1 matching file words" in page


@pytest.mark.long
async def test_the_page_takes_the_query_language_in_a_folder_of_any_revision(tmp_path):
    many = {f"src/{number:03}.py": f"before\nneedle {number}\n" for number in range(300)}
    files = {**many, "src/wide.txt": "Größe\r\n".encode("utf-16"), "top": "needle\n" * 9}
    async with site(tmp_path) as here:
        ada = await here.account("ada")
        first = await here.create("ada/web", {**files, "src/bin": b"\0"})
        await here.commit("ada/web", {"src/007.py": None})

        async def reads(place, query, status=200):
            return await ada.reads(f"/ada/web/find/{place}?{urlencode({'q': query})}", status)

        page = await reads(f"{first}:src", r"/e 7$/ OR GRÖßE")
        assert "2 matching files src/007.py 1before 2needle 7 src/wide.txt 1Größe" in page
        assert "Not searched: 1 binary file." in page
        assert "No code matches" in await reads("main:", "/e 7$/")
        assert "No code matches" in await reads("main:src", "needle NOT language:python")
        assert "All matching lines" in await reads("main:", "needle path:top")
        assert (await reads("main:top", "needle")).count("needle") == 9
        assert "OR needs a term" in await reads("main:", "a OR", 422)

        seen = []
        address = "/ada/web/find/main:src?q=needle+path:2"
        while address:
            answer = await ada.get(address)
            seen += re.findall(r"src/\d+\.py", words(answer))
            following = re.search(r'rel="next" href="([^"]+)"', answer.body.decode())
            address = following and unescape(following[1])
            await here.commit("ada/web", {f"src/0-{len(seen)}": "It shifts the later files."})
        assert seen == [path for path in many if "2" in path]
