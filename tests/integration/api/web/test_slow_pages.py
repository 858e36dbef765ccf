"""A slow page shows what it has, and completes itself in the same response."""

import asyncio
import gzip
import re
import zlib
from html.parser import HTMLParser

import pytest

from api.web import streaming
from node.service.workers import pool
from tests.support.asgi import ask
from tests.support.in_process.forwarding import forwarding_site
from tests.support.in_process.runtime import A
from tests.support.in_process.site import BROWSER, site
from tests.support.processes import is_alive
from tests.support.slow_git import SlowGit
from tests.support.waiting import until

WEB = "acme/web"
FILES = {"needle.txt": "a needle\n", "README.md": "Read *me*"}


@pytest.fixture(scope="module")
def _slow(tmp_path_factory):
    return SlowGit(tmp_path_factory.mktemp("slow") / "bin")


@pytest.fixture
def slow(_slow, _use_kept_processes, monkeypatch):
    start = pool.Workers.__init__

    def with_slow_git(self, environment, **options):
        start(self, {**environment, "PATH": _slow.path}, **options)

    monkeypatch.setattr(pool.Workers, "__init__", with_slow_git)
    with monkeypatch.context() as patched:
        patched.setattr(streaming, "DELAY_S", 0)
        patched.setattr(streaming, "KEEPALIVE_S", 0.05)
        yield _slow
    _slow.release()
    _slow.forget()


async def with_repository(here):
    await here.edit({"acme": {"kind": "group"}})
    await here.create(WEB, public=True)
    await here.commit(WEB, FILES, "The subject")


async def streamed(visitor, path, meanwhile, **headers):
    """Fetches a page, and calls ``meanwhile`` at the first keepalive."""
    called = []

    async def sent(event):
        if event.get("body") is not None and event["more_body"]:
            called.append(event)
            if len(called) == 2:
                await meanwhile()

    return await ask(visitor.app, "GET", path, headers=visitor._headers(headers), sent=sent)


@pytest.mark.long
async def test_a_preview_comes_first_and_the_complete_page_follows(slow, tmp_path):
    async def release():
        slow.release()

    async with site(tmp_path, access="open") as here:
        await here.create(WEB)
        await here.commit(WEB, FILES, "The subject")
        for command, path, early, late in (
            ("log", "", "<em>me</em>", "The subject"),
            ("blame", "/blame/main:needle.txt", "a needle", "The subject"),
            ("log", "/log/main:needle.txt", "needle.txt", "The subject"),
            ("ls-tree", "/find/main:?q=needle", "Searching…", "<mark>needle</mark>"),
            ("tag", "/commit/main", "The subject", " · in "),
        ):
            slow.hold(command)
            answer = await streamed(
                here.stranger(), f"/{WEB}{path}", release, Accept_Encoding="gzip"
            )
            page = gzip.decompress(answer.body).decode()
            preview = zlib.decompressobj(31).decompress(answer.events[1]["body"]).decode()
            assert early in preview, path
            assert late not in preview, path
            assert late in page, path
            assert page.rstrip().endswith("</html>"), path
            ids = re.findall(r' id="([^"]*)"', page)
            assert len(ids) == len(set(ids)), path
            assert "unfinished" not in ids, path
            assert "etag" not in answer.headers


async def test_access_that_is_revoked_meanwhile_ends_the_page_with_an_error(slow, tmp_path):
    async with site(tmp_path, access="tokens") as here:
        await with_repository(here)
        ada = await here.account("ada")

        async def revoke():
            await here.edit({WEB: {"public": False}})
            slow.release()

        slow.hold("blame")
        answer = await streamed(ada, f"/{WEB}/blame/main:needle.txt", revoke)
        assert b'id="unfinished"' in answer.body
        assert b"The subject" not in answer.body
        assert answer.complete


@pytest.mark.long
async def test_a_request_that_only_waited_gets_503_and_not_422(slow, tmp_path, monkeypatch):
    async with site(tmp_path, access="open") as here:
        await here.create(WEB, FILES)
        monkeypatch.setattr(pool, "SIGNED_IN_S", 1.0)
        slow.hold("rev-list")
        path = f"/api/v3/repos/{WEB}/commits?path=needle.txt"
        answer = await ask(here.apps[A], "GET", path, headers={"Host": BROWSER["Host"]})
        assert answer.status == 503
        assert answer.headers["retry-after"] == "1"


@pytest.mark.long
async def test_forwarded_work_ends_when_its_client_leaves(slow, tmp_path, monkeypatch):
    monkeypatch.setattr("api.server.connection.HALF_CLOSED_S", 0.1)
    async with forwarding_site(tmp_path, access="open") as here:
        await here.create(WEB, FILES)
        outsider, _ = await here.places(WEB)
        host = here.url(outsider).removeprefix("http://")
        slow.hold("blame", "rev-list", "ls-tree")
        for path, accept in (
            (f"/{WEB}/blame/main:needle.txt", "text/html"),
            (f"/api/v3/repos/{WEB}/commits?path=needle.txt", "*/*"),
            (f"/repos/{WEB}/search?q=needle", "*/*"),
        ):
            slow.forget()
            reader, writer = await asyncio.open_connection(*host.split(":"))
            writer.write(
                f"GET {path} HTTP/1.1\r\nHost: {host}\r\nAccept: {accept}\r\n\r\n".encode()
            )
            await until(lambda: slow.held, every_s=0.05)
            if accept == "text/html":
                await reader.readuntil(b"a needle")
            writer.close()
            await writer.wait_closed()
            await until(lambda: not is_alive(slow.held[0]), every_s=0.05)
        assert len(here.forwarded) == 3


def test_a_preview_has_no_ids_and_a_documents_text_does_not_become_attributes():
    html = b'<h1 id="top"><abbr title="x id=">"" class="button" x="</abbr></h1>'
    elements = []
    parser = HTMLParser()
    parser.handle_starttag = lambda tag, attributes: elements.append([n for n, _ in attributes])
    parser.feed(streaming.without_ids(html).decode())
    assert elements == [["data-id"], ["title"]]
