"""What the pages of a repository show, including for hostile content."""

import asyncio
import io
import re
import tarfile
import time
import zipfile
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from node.service.workers.html.diffs import reading
from node.service.workers.html.rows import CR_MARKER
from tests.support.asgi import ask
from tests.support.in_process.git_node import git
from tests.support.in_process.runtime import A
from tests.support.in_process.site import BROWSER, Visitor, WebSite, site, words

WEB = "acme/web"
PNG = b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR"


@pytest.fixture
async def here(tmp_path: Path) -> AsyncIterator[WebSite]:
    async with site(tmp_path, access="open") as made:
        yield made


@pytest.fixture
def you(here: WebSite) -> Visitor:
    return here.stranger()


async def html(you: Visitor, path: str) -> str:
    answer = await you.get(f"/{WEB}{path}")
    assert answer.status == 200, words(answer)
    return answer.body.decode()


async def test_the_front_page_shows_files_their_last_changes_and_the_readme(
    here: WebSite, you: Visitor
) -> None:
    await here.create(WEB)
    assert "git init -b main" in await you.reads(f"/{WEB}")
    await here.commit(
        WEB, {"README.md": "# Shop\nHello", "z/a.py": "1", "z/b.py": "1", "a": "1"}, "First"
    )
    await here.commit(WEB, {"z/b.py": "2"}, "Second")
    shown = await you.reads(f"/{WEB}")
    assert re.search(
        r"git clone http://127.0.0.1:3001/acme/web.git.* "
        r"z/ Second .* README.md First .* a First .* Shop Hello",
        shown,
    )
    assert re.search("a.py First .* b.py Second", await you.reads(f"/{WEB}/files/main:z/"))


async def test_a_revision_is_never_interpreted_as_a_git_option(here: WebSite, you: Visitor) -> None:
    first = await here.create(WEB, {"a": "one"})
    tags = (
        b"tag v1\nfrom %b\ntagger A <a@b> 1 +0000\ndata 0\n\nreset refs/tags/feature/x\nfrom %b\n\n"
        % ((first.encode(),) * 2)
    )
    second = await here.commit(WEB, {"a": "two"}, branch="feature/x", onto=first, more=tags)
    await here.commit(WEB, {"a": "spoof"}, branch=second[:20], onto=first)
    for rev, text in (
        ("HEAD", "one"),
        ("v1", "one"),
        ("feature/x", "one"),
        ("heads/feature/x", "two"),
        ("tags/feature/x", "one"),
        (second, "two"),
        (second[:7], "two"),
    ):
        assert (await you.get(f"/{WEB}/raw/{rev}:a")).body == text.encode(), rev
    for place in (
        f"{second[:6]}:a",
        "--output=x:a",
        "main@{0}:a",
        "main^{tree}:a",
        "--all~0:a",
        "main:../a",
        "main:./a",
        "main:a/b",
        "main::/a",
        f"main:x-g{first[:4]}",
    ):
        for page in ("files", "log", "blame", "raw", "find"):
            assert (await you.get(f"/{WEB}/{page}/{place}")).status == 404, (page, place)


async def test_alternative_urls_redirect_to_the_canonical_page(here: WebSite, you: Visitor) -> None:
    await here.create(WEB)
    await here.commit(WEB, {"src/a": "1"}, branch="feature/x")
    assert "src/" in await you.reads(f"/{WEB}"), "the default branch was never pushed"
    for path, to in {
        f"/{WEB}/blob/feature/x/src/a": f"/{WEB}/files/feature/x:src/a",
        f"/{WEB}/src/branch/feature/x/src": f"/{WEB}/files/feature/x:src",
        f"/{WEB}.git": f"/{WEB}",
        "/Acme/WEB": f"/{WEB}",
        "/?q=20261226-0123456789abcdef0123": "/-/push/20261226-0123456789abcdef0123",
    }.items():
        assert (await you.get(path)).headers["location"] == to
    assert (await you.get(f"/{WEB}/raw/feature/x/src/a")).body == b"1"
    assert b"Disallow: /*/*/blame/" in (await ask(you.app, "GET", "/robots.txt")).body
    assert (await you.get("/health")).json["ready"], "REST stays REST for a browser"


async def test_the_most_recently_pushed_repository_is_listed_first(
    here: WebSite, you: Visitor
) -> None:
    for number in range(52):
        await here.create(f"acme/r{number}")
    await here.commit("acme/r0", {"a": "1"})
    assert re.findall(r"acme/(\w+)", await you.reads("/"))[:3] == ["r0", "r51", "r50"]
    assert re.findall(r"acme/(\w+)", await you.reads("/acme?page=2")) == ["r2", "r1"]
    assert re.findall(r"acme/(\w+)", await you.reads("/?q=R5+acme")) == ["r51", "r50", "r5"]


HOSTILE = """# Main
<script>alert(1)</script><style>*{}</style><iframe src=x></iframe><form><input></form>
<img src="http://tracker.example/a.png" alt="badge" onerror="alert(1)"><svg onload=alert(1)></svg>
<a href="javascript:alert(1)" style="x" onclick="x" id="main" class="filled">a</a> \
<a href=" JaVa&#9;script:alert(1)">b</a>

[c](javascript:alert(1)) [![ci](//tracker.example/b.png)](https://ci.example) \
![logo](img/logo.png) [up](../../../x.md#Top)
<img src="/\\tracker.example/c.png"><img srcset="http://tracker.example/d.png">
</article></main><time>\x00123\x00</time> &#x202e;

| a |
|---|
| https://example.org/x. |

```python
import os
```
"""


async def test_a_readme_runs_no_script_and_loads_nothing_external(
    here: WebSite, you: Visitor
) -> None:
    await here.create(
        WEB, {"docs/README.md": "\n" * 8000 + HOSTILE, "docs/img/logo.png": PNG, "x.md": "# Top"}
    )
    prose = (
        (await html(you, "/files/main:docs")).partition("<article")[2].rpartition("</article>")[0]
    )
    assert not re.search(
        r"<(script|style|iframe|form|input|svg|time|/article|/main)"
        r"|\b(on\w+|style|srcset)=|href=\"\s*java|\u202e",
        prose,
        re.I,
    )
    assert re.findall(r'<img [^>]*src="([^"]*)"', prose) == [f"/{WEB}/raw/main:docs/img/logo.png"]
    assert re.findall(r' id="([^"]*)"', prose) == ["md-main"]
    for wanted in (
        f'href="/{WEB}/files/main:x.md#md-top"',
        'href="https://example.org/x"',
        "<td>",
        '<span class="k">import</span>',
        ">ci</a>",
    ):
        assert wanted in prose
    policy = (await you.get(f"/{WEB}")).headers["content-security-policy"]
    assert policy.startswith("default-src 'none';")
    assert "unsafe" not in policy


async def test_hostile_names_are_shown_literally_and_their_files_can_be_opened(
    here: WebSite, you: Visitor
) -> None:
    names = [
        "<b>&\"'.txt",
        "a\u202egnp.exe",
        "line\nbreak",
        "back\\slash",
        b"\xff\xfe",
        "100% #1?",
        "a:b",
        "\x01" + "0" * 40,
        "-x",
    ]
    await here.create(WEB)
    commit = await here.commit(
        WEB,
        {name: f"file {number}\n" for number, name in enumerate(names)},
        "<b>\u202e\x1b</b>",
        "<b>%41#",
    )
    front = await html(you, "")
    links = re.findall(r'<td class="file"><a href="([^"]*)"', front)
    found = [await you.reads(link.replace("&#39;", "'")) for link in links]
    assert sorted(re.search(r"file (\d)", each)[1] for each in found) == [
        *map(str, range(len(names)))
    ]  # type: ignore[index]
    others = [
        await html(you, path)
        for path in (
            "/log/%3Cb%3E%2541%23:",
            "/refs",
            f"/commit/{commit}",
            f"/find/{commit}:?q=file",
        )
    ]
    for page in (front, *others):
        assert not re.search("<b>|[\u202e\x1b\x01\x00]", page)
    assert "a\\u202egnp.exe" in front
    assert "\\xff\\xfe" in front


@pytest.mark.long
async def test_the_file_page_handles_every_kind_of_file(here: WebSite, you: Visitor) -> None:
    pointer = f"version https://git-lfs.github.com/spec/v1\noid sha256:{'a' * 64}\nsize 12000000\n"
    files = {
        "a.py": "if 1:\r\n  '''x\n  y'''",
        "empty": "",
        "bin": b"\0\1",
        "logo.png": PNG,
        "big": pointer,
        "line": "x" * 10_000_000,
    }
    await here.create(WEB)
    await here.commit(
        WEB, files, more=b"M 160000 %b sub\nM 120000 inline link\ndata 4\na.py\n" % (b"1" * 40)
    )
    assert re.findall(r'"true"></a>(.*)\n</span>', await html(you, "/files/main:a.py")) == [
        f'<span class="k">if</span> 1:{CR_MARKER}',
        '  <span class="c">&#39;&#39;&#39;x</span>',
        '<span class="c">  y&#39;&#39;&#39;</span>',
    ]
    assert f'<img src="/{WEB}/raw/main:logo.png"' in await html(you, "/files/main:logo.png")
    said = {
        "empty": "is empty",
        "bin": "binary file of 2 bytes",
        "big": "12.0 MB is stored by Git LFS",
        "line": "10.0 MB is too long",
    }
    for name, wanted in (
        said | {"sub": "git submodule update", "link": "symbolic link to a.py"}
    ).items():
        assert wanted in await you.reads(f"/{WEB}/files/main:{name}")
    assert "Show the changes" in await you.reads(f"/{WEB}/commit/main")
    too_large = await you.reads(f"/{WEB}/commit/main?file=5")
    assert "a page shows at most 1 MiB. In a clone, run: git show main" in too_large
    assert "Next file" in too_large
    assert len((await you.get(f"/{WEB}/raw/main:line")).body) > 0
    assert "was not uploaded here" in await you.reads(f"/{WEB}/raw/main:big", 404), (
        "a pointer is not the file"
    )


async def test_a_raw_file_is_never_served_as_html(here: WebSite, you: Visitor) -> None:
    await here.create(WEB, {"a.html": "<script>", "a.svg": "<svg/>", "a.js": "x", 'a"ü.bin': b"\0"})
    kinds = {
        "a.html": "text/plain",
        "a.js": "text/plain",
        "a.svg": "image/svg+xml",
        "a%22%C3%BC.bin": "application/octet-stream",
    }
    for name, kind in kinds.items():
        headers = (await you.get(f"/{WEB}/raw/main:{name}")).headers
        assert headers["content-type"].partition(";")[0] == kind
        assert headers["x-content-type-options"] == "nosniff"
        assert "sandbox" in headers["content-security-policy"].split("; ")
    assert (
        headers["content-disposition"]
        == "attachment; filename=\"a_u.bin\"; filename*=UTF-8''a%22%C3%BC.bin"
    )


@pytest.mark.long
async def test_a_file_is_shown_as_plain_text_if_pygments_hangs(here: WebSite, you: Visitor) -> None:
    # For each "/*", the lexer scans to the end of the file.
    await here.create(WEB, {"slow.css": "/* " * 100_000})
    page = asyncio.ensure_future(you.reads(f"/{WEB}/files/main:slow.css"))
    longest_s = 0.0
    await here.commit(WEB, {"b": "1"})
    while not page.done():
        began = time.process_time()
        await asyncio.sleep(0.1)
        longest_s = max(longest_s, time.process_time() - began)
    assert "/* /* " in page.result()
    assert longest_s < 0.5, "the node's own process was busy"
    ((kept, _),) = here.workers[A]._cache._entries.values()
    assert kept.result.hurried, "the alarm has rung"


async def test_a_commit_shows_message_parents_refs_and_a_diff(here: WebSite, you: Visitor) -> None:
    first = await here.create(WEB, {"a": "1\n2\n3\n", "old": "same\n" * 9, "spaces": "a b\n"})
    many = "".join(f"{number}\n" for number in range(reading.FOLDED_ABOVE + 1))
    await here.commit(
        WEB,
        {"a": "1\nzwei\n3\n", "old": None, "new": "same\n" * 9, "many": many, "spaces": "a  b\n"},
        "Title\n\nBody",
    )
    shown = await you.reads(f"/{WEB}/commit/main")
    assert re.search(
        f"Title .* Body ?Ada, 14 November 2023 · parent {first[:7]} .*4 files, \\+403 −2", shown
    )
    for wanted in ("old → new", "401 lines changed, collapsed", "1 2 zwei 3"):
        assert wanted in shown
    assert "a  b" not in await html(you, "/commit/main?w=1")
    assert "3 files" in await you.reads(f"/{WEB}/commit/{first}")


async def test_a_patch_can_be_applied_and_an_archive_contains_the_tree(
    here: WebSite, you: Visitor, tmp_path: Path
) -> None:
    first = await here.create(WEB, {"a": "1\n"})
    second = await here.commit(WEB, {"a": "2\n", "src/b": b"\0"})
    work = tmp_path / "work"
    git("clone", "--quiet", str(here.client(WEB)), str(work))
    git("checkout", "--quiet", first, cwd=work)
    git(
        "-c",
        "user.name=a",
        "-c",
        "user.email=a@b",
        "am",
        cwd=work,
        stdin=(await you.get(f"/{WEB}/commit/{second}.patch")).body,
    )
    assert not git("diff", second, cwd=work)
    with tarfile.open(
        fileobj=io.BytesIO((await you.get(f"/{WEB}/archive/main.tar.gz")).body)
    ) as tar:
        assert tar.getnames() == ["web-main", "web-main/a", "web-main/src", "web-main/src/b"]
    archive = await you.get(f"/{WEB}/archive/main.zip")
    assert zipfile.ZipFile(io.BytesIO(archive.body)).read("web-main/a") == b"2\n"


@pytest.mark.long
async def test_pages_that_show_commits_and_refs_are_updated_after_each_push(
    here: WebSite, you: Visitor
) -> None:
    first = await here.create(WEB, {"a": "1\n"})
    await here.commit(WEB, {"b": "1\n"}, "On topic", "topic", onto=first)
    assert "topic is 1 commit ahead of main Swap" in await you.reads(f"/{WEB}/compare/topic")
    assert "Tags" not in await you.reads(f"/{WEB}/refs")
    more = b"".join(
        b"commit refs/heads/main\ncommitter A <a@b> 1700000001 +0000\ndata 4\nn%03d\n" % number
        for number in range(60)
    )
    await here.commit(
        WEB, {"a": "2\n"}, "On main", more=more + b"reset refs/tags/v1\nfrom %b\n" % first.encode()
    )
    shown = await you.reads(f"/{WEB}/compare/main...topic")
    assert re.search(
        "1 commit ahead of main, 61 behind .* git pull --no-rebase origin topic .* "
        "On topic .* 1 file",
        shown,
    )
    assert re.search(
        "Branches main .* default topic .* Tags .*v1",
        re.sub("Name Message Author Time Action ", "", await you.reads(f"/{WEB}/refs")),
    )
    assert re.findall(r"n\d{3}", await you.reads(f"/{WEB}/log")) == [
        f"n{number:03}" for number in range(59, 9, -1)
    ]
    assert re.search("n009 .* On main .* Newer$", await you.reads(f"/{WEB}/log?page=2"))
    assert "n0" not in await you.reads(f"/{WEB}/log/main:a")


async def test_the_search_and_blame_pages_show_the_expected_results(
    here: WebSite, you: Visitor
) -> None:
    await here.create(WEB, {"pkt/a.py": "one\nread(PKT)\n", "src/pkt.py": "x\n", "bin": b"pkt\0"})
    await here.commit(WEB, {"pkt/a.py": "eins\nread(PKT)\n"}, "German")
    assert re.search(
        r"src/pkt.py ?pkt/a.py 1 matching file pkt/a.py 1eins 2read\(PKT\) "
        r"Not searched: 1 binary file\.$",
        await you.reads(f"/{WEB}/find/main:?q=pkt"),
    )
    assert "PKT" not in await you.reads(f"/{WEB}/find/main:?q=pkt&names=1")
    for query in ("--version", ".*", "%ff", "%5C"):
        assert "No code matches" in await you.reads(f"/{WEB}/find/main:?q={query}")
    for query in ("%00", "a%0Ab"):
        assert "one line" in await you.reads(f"/{WEB}/find/main:?q={query}", 422)
    assert re.search("German.*eins Work.*read", await you.reads(f"/{WEB}/blame/main:pkt/a.py"))


@pytest.mark.long
async def test_a_damaged_replica_is_repaired_and_no_wrong_page_is_cached(tmp_path: Path) -> None:
    async with site(tmp_path, ("node-1", "node-2", "node-3"), access="open") as here:
        you = here.stranger()
        await here.create(WEB, {"a": "the text\n"})
        await you.reads(f"/{WEB}/log")
        for pack in (here.cluster[A].store.path(WEB) / "objects" / "pack").iterdir():
            pack.unlink()
        async with asyncio.timeout(60):
            while (answer := await you.get(f"/{WEB}/files/main:a")).status != 200:
                assert answer.status == 503, words(answer)
                await asyncio.sleep(0.2)
        assert "the text" in words(answer)


async def test_a_request_is_dequeued_when_its_client_disconnects(
    here: WebSite, you: Visitor
) -> None:
    await here.create(WEB, {"a": "1"})
    limiter = here.workers[A].lanes.quick
    async with limiter.turn("one"), limiter.turn("another"), limiter.turn("reserve", "eve"):
        answer = await ask(you.app, "GET", f"/{WEB}", headers=BROWSER, then="hang up")
    assert not answer.complete, "it has waited until the node gave up"
    assert "a Work" in await you.reads(f"/{WEB}")


async def test_refs_can_be_searched_by_part_of_their_name(here: WebSite, you: Visitor) -> None:
    first = await here.create(WEB, {"a": "1"})
    assert 'name="q" type="search" value=""' not in (await html(you, "/refs")).partition("<main")[2]
    names = [
        *(f"heads/topic/{number}" for number in range(101)),
        "heads/a/Fix/b",
        "heads/hotfix",
        "tags/fixed",
    ]
    await here.commit(
        WEB,
        {"a": "2"},
        more="".join(f"reset refs/{name}\nfrom {first}\n\n" for name in names).encode(),
    )
    assert 'name="q" type="search" value=""' in (await html(you, "/refs")).partition("<main")[2]

    async def found(query: str) -> set[str]:
        return set(
            re.findall(r'class="file">(?:<[^>]*>)+([^<]+)', await html(you, f"/refs?q={query}"))
        )

    assert await found("fix") == {"a/Fix/b", "hotfix", "fixed"}
    assert await found("ic/100") == {"topic/100"}
    assert [await found(query) for query in ("*", "%3F", "[a-z]", "%5C", "--all", "heads")] == [
        set()
    ] * 6
    assert 'href="?q=topic&amp;page=2"' in await html(you, "/refs?q=topic")
    assert len(await found("topic&page=2")) == 1
