"""Tests what scripts and package managers need of downloads and release pages: ranges, redirects
and permanent links."""

import io
import random
import tarfile
from urllib.parse import unquote

import aiohttp
import pytest

from api.shared.downloads import _attachment
from node.service.workers import pool
from tests.support.asgi import ask
from tests.support.github import WEB, Api
from tests.support.in_process.forwarding import forwarding_site
from tests.support.in_process.runtime import A
from tests.support.in_process.site import site
from tests.support.values.lfs import file_of

SIZE = 1_500_000
"""More than the API puts into a JSON response, and several pieces of a forwarded body."""
CONTENT = random.Random(1).randbytes(SIZE // 2).hex().encode()
RANGES = {
    "1000000-": (1_000_000, SIZE),
    "0-0": (0, 1),
    "70000-1250000": (70_000, 1_250_001),
    "-22": (SIZE - 22, SIZE),
    f"-{SIZE + 1}": (0, SIZE),
    f"{SIZE - 1}-{SIZE + 5}": (SIZE - 1, SIZE),
}


async def check_ranges(session, url, **headers):
    async def fetch(method="GET", **more):
        sent = headers | {name.replace("_", "-"): value for name, value in more.items()}
        async with session.request(method, url, headers=sent) as answer:
            return answer.status, await answer.read(), answer.headers

    status, body, whole = await fetch()
    assert status == 200, url
    assert body == CONTENT, url
    assert whole["content-length"] == str(SIZE), url
    assert whole["accept-ranges"] == "bytes", url
    status, body, head = await fetch("HEAD")
    assert status == 200, url
    assert body == b"", url
    assert head["content-length"] == str(SIZE), url
    assert head["etag"] == whole["etag"], url
    for asked, (first, end) in RANGES.items():
        status, body, part = await fetch(range=f"bytes={asked}", if_range=whole["etag"])
        assert status == 206
        assert body == CONTENT[first:end]
        assert part["content-range"] == f"bytes {first}-{end - 1}/{SIZE}"
    for other in ('"other"', f"W/{whole['etag']}", "Wed, 30 Dec 2026 20:00:00 GMT"):
        status, _, again = await fetch("HEAD", range="bytes=5-", if_range=other)
        assert status == 200, (url, other)
        assert again["content-length"] == str(SIZE), (url, other)
    for asked in (f"{SIZE}-", "-0"):
        status, _, refused = await fetch(range=f"bytes={asked}")
        assert status == 416, url
        assert refused["content-range"] == f"bytes */{SIZE}", url


@pytest.mark.long
async def test_every_file_has_a_length_and_ranges_through_a_node_without_a_copy(tmp_path):
    async with forwarding_site(tmp_path, access="open") as here, aiohttp.ClientSession() as session:
        sha256 = file_of(CONTENT).sha256
        await here.create(WEB, {"blob": CONTENT.decode(), "empty": ""})
        outsider, voters = await here.places(WEB)
        api = Api(here, voters[0])
        base = here.url(outsider)
        await api("PUT", f"/{WEB}.git/info/lfs/objects/{sha256}", CONTENT)
        await here.commit(
            WEB,
            {
                "large": (
                    f"version https://git-lfs.github.com/spec/v1\noid sha256:{sha256}\n"
                    f"size {SIZE}\n"
                )
            },
        )
        release = (await api("POST", "releases", {"tag_name": "v1"})).json["id"]
        asset = (await api("POST", f"releases/{release}/assets?name=image", CONTENT)).json["id"]
        for path in (
            "/releases/download/v1/image",
            "/raw/main:blob",
            "/raw/main:large",
            f".git/info/lfs/objects/{sha256}",
        ):
            await check_ranges(session, f"{base}/{WEB}{path}")
        await check_ranges(
            session,
            f"{base}/api/v3/repos/{WEB}/releases/assets/{asset}",
            accept="application/octet-stream",
        )
        await check_ranges(
            session, f"{base}/api/v3/repos/{WEB}/contents/blob", accept="application/vnd.github.raw"
        )
        async with session.get(
            f"{base}/{WEB}/raw/main:empty", headers={"range": "bytes=-5"}
        ) as answer:
            assert answer.status == 200
            assert answer.content_length == 0
            assert await answer.read() == b""
        assert here.forwarded


@pytest.mark.parametrize(
    ("name", "fallback", "kept"),
    [
        ("résumé.pdf", "resume.pdf", "résumé.pdf"),
        ("说明.txt", "__.txt", "说明.txt"),
        ("می\u200cرود.zip", "______.zip", "می\u200cرود.zip"),
        ('a"\r\n\u202e.exe', "a____.exe", 'a"___.exe'),
    ],
)
def test_a_download_keeps_its_name_in_any_script(name, fallback, kept):
    plain, _, encoded = _attachment(name).partition("; filename*=UTF-8''")
    assert plain == f'attachment; filename="{fallback}"'
    assert encoded.isascii()
    assert unquote(encoded) == kept


@pytest.mark.usefixtures("unpaced_queries")
async def test_scripts_find_the_latest_release_unless_it_is_private(tmp_path):
    async with site(tmp_path) as here:
        ada = await here.account("ada", admin=True)
        eve = await here.account("eve")
        await here.edit({"acme": {"kind": "group", "members": {"ada": "admin"}}})
        await here.create(WEB, {"a": "1"})
        await Api(here, token=ada.token)("POST", "releases", {"tag_name": "v1.2"})

        async def get(path, token=ada.token, method="GET", accept="*/*", name=WEB):
            headers = {"Accept": accept, **({"Authorization": f"token {token}"} if token else {})}
            return await ask(here.apps[A], method, f"/{name}/{path}", headers=headers)

        for path, method, accept in (
            ("latest", "GET", "*/*"),
            ("latest", "HEAD", "*/*"),
            ("v1.2", "GET", "application/json"),
        ):
            answer = await get(f"releases/{path}", method=method, accept=accept)
            assert answer.status == 302
            assert answer.headers["location"] == f"/{WEB}/releases/tag/v1.2"
        assert (
            b'"tag_name":"v1.2"' in (await get("releases/tag/v1.2", accept="application/json")).body
        )
        assert (await get("blob/main/a?raw=true")).headers["location"] == f"/{WEB}/raw/main:a"
        for path in ("releases", "releases/tag/v1.2", "tarball", "zipball/v1.2"):
            assert (await get(path)).status == 200, path
        for path in ("releases", "releases/latest", "releases/tag/v1.2", "blob/main/a", "tarball"):
            for token, status in ("", 401), (eve.token, 404):
                private, absent = [
                    await get(path, token, name=name) for name in (WEB, "acme/absent")
                ]
                assert private.status == status, path
                assert private.body == absent.body, path


async def test_an_archive_links_to_an_address_that_survives_the_next_push(tmp_path):
    async with site(tmp_path, access="open") as here:
        you = here.stranger()
        first = await here.create(WEB, {"V": "first"})
        await Api(here)("POST", "git/refs", {"ref": "refs/tags/é/#1", "sha": first})
        response = await you.get(f"/api/v3/repos/{WEB}/tarball/main", Accept="*/*")
        of_api = response.headers["location"]
        names = (
            "main.tar.gz",
            "main.zip",
            "%C3%A9/%231.tar.gz",
            f"{first}.tar.gz",
            f"{first[:7]}.tar.gz",
        )
        paths = *(f"/{WEB}/archive/{name}" for name in names), "/" + of_api.split("/", 3)[3]
        before = [await you.get(path, Accept="*/*") for path in paths]
        await here.commit(
            WEB,
            {"V": "later"},
            more=f"reset refs/heads/{first}/main\nfrom refs/heads/main\n\n".encode(),
        )
        for answer in before:
            url, _, rest = answer.headers["link"].removeprefix("<").partition(">")
            assert rest == '; rel="immutable"'
            assert url.startswith("http://")
            assert url.endswith(f"?rev={first}")
            again = await you.get("/" + url.split("/", 3)[3], Accept="*/*")
            assert again.status == 200
            assert again.body == answer.body
            assert again.headers["link"] == answer.headers["link"]
        with tarfile.open(fileobj=io.BytesIO(before[0].body)) as tar:
            assert tar.extractfile("web-main/V").read() == b"first"
        assert (await you.get(f"/{WEB}/archive/{first}/../../x.tar.gz")).status == 404


async def test_notes_that_do_not_fit_into_the_time_limit_of_the_page_are_plain_text(
    tmp_path, monkeypatch
):
    run = pool.Workers._run_in_process

    async def slowly(self, job, limits, spent, *more):
        result = await run(self, job, limits, spent, *more)
        spent.worked_s += pool.GIT_S
        return result

    async with site(tmp_path, access="open") as here:
        await here.create(WEB, {"a": "1"})
        for tag, notes in ("v1", "*short*"), ("v2", "*long* <script>\u202e"):
            await Api(here)("POST", "releases", {"tag_name": tag, "body": notes})
        monkeypatch.setattr(pool.Workers, "_run_in_process", slowly)
        first, second = [
            (await here.stranger().get(f"/{WEB}/releases")).body.decode() for _ in range(2)
        ]
        assert "<em>short</em>" in first
        assert '<pre class="plain">*long* &lt;script&gt;\\u202e</pre>' in first
        assert "<em>long</em>" in second, "the next visit continues"
