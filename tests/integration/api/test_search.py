"""Tests text search through the REST API and the CLI, with real git."""

from unittest.mock import Mock
from urllib.parse import urlencode

import pytest

from tests.support.in_process.site import site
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
    files = {"words": b"caf\xe9 " + "\n".join(lines).encode(), "ΟΔΟΣΗΜΑ": "", "old": b"\xdcber"}
    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        await here.create("root/web", files)

        async def numbers(**query):
            answer = await shell.rest("GET", f"/repos/root/web/search?{urlencode(query)}")
            return [each["line"] for each in answer.body["matches"]]

        for number, line in enumerate(lines, 1):
            assert await numbers(q=line.swapcase(), ignore_case=True) == [number]
        assert await numbers(q="übersicht") == []
        assert await numbers(q="^[éè]tat|üb.r", regex=True, ignore_case=True) == [1, 4]

        ada = await here.account("ada", admin=True)
        page = await ada.reads(f"/root/web/find/main:?{urlencode({'q': 'οδος'})}")
        assert "ΟΔΟΣΗΜΑ Lines words 3" in page
