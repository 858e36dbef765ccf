"""Tests reads through ``/api/v3``. tests/cluster/clients/test_github.py covers the usual cases with
a real client."""

import re
from base64 import b64decode
from unittest.mock import Mock
from urllib.parse import quote

from tests.support.github import WEB, Api, validate
from tests.support.in_process.git_node import git
from tests.support.in_process.site import site


async def test_the_api_handles_unusual_files_and_paths(tmp_path):
    async with site(tmp_path, access="open") as here:
        api = Api(here)
        await here.create(WEB)
        for path in (
            "commits",
            "commits/main",
            "git/refs",
            "git/ref/heads/main",
            "git/matching-refs/h",
            "git/trees/main",
        ):
            answer = await api("GET", path, status=409)
            assert answer.json["message"] == "Git Repository is empty."
        answer = await api("GET", "contents/", status=404)
        assert answer.json["message"] == "This repository is empty."
        assert await api.get("branches") == []
        large = b"\xff" * (1024**2 + 1)
        modules = '[submodule "l"]\npath = lib\nurl = ../lib.git\n'
        more = (
            b"M 120000 inline in\ndata 3\nd/a\nM 120000 inline out\ndata 4\n../x\nM 160000 %b lib\n"
            % (b"1" * 40)
        )
        content = {
            "d/a": "ä\r\n",
            "d/#? %ü": "odd",
            b"d/\xff": "",
            "large": large,
            ".gitmodules": modules,
        }
        tip = await here.commit(WEB, content, more=more)

        listed = await api.get("contents/d")
        assert [each["name"] for each in listed] == ["#? %ü", "a", "\ufffd"]
        assert (
            b64decode((await api.get(listed[0]["url"].partition("3001")[2]))["content"]) == b"odd"
        )
        assert (await api("GET", listed[0]["download_url"].partition("3001")[2])).body == b"odd"
        assert await api.get("contents/in") == await api.get("contents/d%2Fa")
        link = await api.get("contents/out")
        validate("ContentSymlink", link)
        module = await api.get("contents/lib")
        validate("ContentSubmodule", module)
        assert link["target"] == "../x"
        assert module["submodule_git_url"] == "../lib.git"
        validate(
            "ContentTree",
            (await api("GET", "contents/d", accept="application/vnd.github.object+json")).json,
        )

        shown = await api.get("contents/large")
        assert shown["encoding"] == "none"
        assert shown["content"] == ""
        assert shown["size"] == len(large)
        assert b64decode((await api.get(f"git/blobs/{shown['sha']}"))["content"]) == large
        for path, body, is_text in ("large", large, False), ("d/a", "ä\r\n".encode(), True):
            raw = await api("GET", f"contents/{path}", accept="application/vnd.github.v3.raw")
            assert raw.body == body
            assert ("utf-8" in raw.headers["content-type"]) == is_text
        patches = {
            each["filename"]: each.get("patch")
            for each in (await api.get("commits/heads/main"))["files"]
        }
        assert patches["d/a"] == "@@ -0,0 +1 @@\n+ä\r"
        assert (
            await api("GET", "commits/main", accept="application/vnd.github.sha")
        ).body.decode() == tip
        diff = await api("GET", "commits/main", accept="application/vnd.github.diff")
        assert diff.body == git("show", "--format=", tip, cwd=here.client(WEB))

        for path in (
            "contents/../x",
            "contents/d/a/b",
            "contents/d?ref=--all",
            "git/blobs/main",
            "readme",
        ):
            await api("GET", path, status=404)
        for path in (
            "commits?path=%00",
            "commits?since=soon",
            "contents/%00",
            "git/blobs/x",
            "branches?protected=yes",
            f"git/trees/{shown['sha']}",
        ):
            validate("ValidationError", (await api("GET", path, status=422)).json)
        await api("GET", "contents/d/a", status=406, accept="application/vnd.github.html")


async def test_reads_support_pagination_and_etags(tmp_path):
    async with site(tmp_path, access="open") as here:
        api = Api(here)
        await here.create(WEB)
        made = [await here.commit(WEB, {name: name}) for name in "abc"]
        page = await api("GET", "commits?per_page=1&page=2")
        assert [each["sha"] for each in page.json] == [made[1]]
        links = re.findall(r'per_page=1&page=(\d)>; rel="(\w+)"', page.headers["link"])
        assert links == [("1", "prev"), ("1", "first"), ("3", "next"), ("3", "last")]
        counts = {
            "path=a": 1,
            "author=ada@example.org": 3,
            "author=bob": 0,
            "since=2024-01-01": 0,
            "until=9999-01-01": 3,
        }
        assert {query: len(await api.get(f"commits?{query}")) for query in counts} == counts

        etag = (await api("GET", "contents/a")).headers["etag"]
        await api("GET", "contents/a", status=304, if_none_match=etag)
        await here.commit(WEB, {"a": "new"})
        await api("GET", "contents/a", status=200, if_none_match=etag)
        for name in ("v1.9", "v1.10", "v1.2"):
            await api.create("refs", ref=f"refs/tags/{name}", sha=made[0])
        assert [each["name"] for each in await api.get("tags?per_page=2")] == ["v1.10", "v1.9"]
        for path in ("stargazers", "/api/v3/gists", "commits/main/comments"):
            assert "only a part" in (await api("GET", path, status=404)).json["message"]

        await here.create("api/v3", {"a": "mine"})
        assert "mine" in await here.stranger().reads("/api/v3/files/main:a")
        await here.stranger().reads("/api/v3")
        assert (await api("GET", "/api/v3/raw/main:a")).body == b"mine"
        await api("GET", "/api/v3.git/info/refs?service=git-upload-pack")
        assert [each["full_name"] for each in await api.get("/api/v3/orgs/api/repos")] == ["api/v3"]
        assert [
            each["full_name"] for each in await api.get("/api/v3/user/repos?per_page=1&page=2")
        ] == ["api/v3"]


async def test_revisions_and_comparisons_follow_githubs_documentation(tmp_path, monkeypatch):
    monkeypatch.setattr("api.github.contents.COMPARED_COMMITS", 2)
    async with site(tmp_path, access="open") as here:
        api = Api(here)
        await here.create(WEB)
        made = [await here.commit(WEB, {"a": text}) for text in "0123"]
        here.service.contents.doubt = Mock()

        async def commits(path):
            answer = await api("GET", path)
            return [
                made.index(each["sha"]) for each in answer.json["commits"]
            ], "link" in answer.headers

        assert await commits("compare/main~3...main") == ([2, 3], False)
        assert await commits("compare/main~3...main?page=1") == ([1, 2], True)
        assert await commits("compare/ACME:main^^...acme:web:HEAD~") == ([2], False)
        assert (
            "different repositories"
            in (await api("GET", "compare/main...eve:main", status=404)).json["message"]
        )
        for word, number in {
            "HEAD^": 2,
            "heads/main~2": 1,
            f"{made[2][:8]}^1~1": 0,
            "main^{commit}": 3,
        }.items():
            assert (
                (await api.get(f"commits/{word}"))["sha"]
                == (await api.get(f"commits?sha={word}"))[0]["sha"]
                == made[number]
            )
            assert b64decode((await api.get(f"contents/a?ref={word}"))["content"]) == b"%d" % number
        assert await api.get("git/trees/main^{tree}") == await api.get("git/trees/main")
        assert (
            (await api("GET", "tarball/main~3", status=302)).headers["location"].endswith(made[0])
        )
        for word in (
            "a" * len(made[0]),
            "nope",
            "main/nope",
            "main~4",
            "main^2",
            "main^{tree}~1",
            "main^{/0}",
            "main@{1}",
        ):
            response = await api("GET", f"commits/{word}", status=422)
            assert response.json["message"] == f"No commit found for SHA: {word}"
        response = await api("GET", "readme?ref=nope", status=404)
        assert response.json["message"] == "No commit found for the ref nope"

        await api(
            "GET",
            "commits/main",
            status=304,
            accept="application/vnd.github.sha",
            if_none_match=f'"{made[3]}"',
        )
        for oid in made[0], made[3]:
            patch = await api("GET", f"commits/{oid}", accept="application/vnd.github.patch")
            assert patch.body == git(
                "format-patch", "--stdout", "--no-signature", "-1", oid, cwd=here.client(WEB)
            )
        for text in ("\\E(", "a.a@example.org", "[", "ada\\"):
            assert (
                await api.get(f"commits?author={quote(text)}")
                == await api.get(f"commits?committer={quote(text)}")
                == []
            )
        assert not here.service.contents.doubt.called
