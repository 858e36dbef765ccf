"""Tests what the log records about stock git's reads, and what git prints when one of its later
requests is refused."""

import asyncio
import hashlib
import os
import re
from functools import partial
from itertools import product
from operator import itemgetter
from unittest.mock import AsyncMock

import pytest
from structlog.testing import capture_logs

from api.git.pkt import FLUSH_PKT, pkt
from api.git.smart_http import SmartHttp
from api.problems import problem
from api.ssh.listener import SshListener
from node.common.crypto.host_keys import HostKeys, new_pair
from tests.support.asgi import ask
from tests.support.cluster.harness import free_port_range, git
from tests.support.in_process.forwarding import forwarding_site
from tests.support.values.ssh import need, new_key, ssh_command
from tests.support.waiting import until

WEB = "ada/web"
SIZE_BYTES = 100_000
LIMIT_BYTES = 8192


@pytest.fixture
async def site(tmp_path):
    """Yields a cluster and the URLs of a private repository: on a voter, and over HTTP and SSH on a
    node that forwards."""
    need("ssh")
    keys = tmp_path / "ssh.key"
    keys.touch(0o600)
    keys.write_text(new_pair())
    host_keys = HostKeys(keys)
    (tmp_path / "known_hosts").write_text("".join(f"* {key}\n" for key in host_keys.public))
    settings = {"fetch_request_bytes_max": LIMIT_BYTES, "bundle_bytes_min": 10_000}
    async with forwarding_site(
        tmp_path, ssh_port=free_port_range(1), ssh_host_keys=keys, **settings
    ) as made:
        made.token = (await made.account("ada")).token
        await made.edit({"ada": {"keys": {"laptop": {"key": new_key(tmp_path / "ada")}}}})
        await made.create(WEB, {"noise": os.urandom(SIZE_BYTES)})
        made.outsider, made.voters = await made.places(WEB)
        bases = [
            made.url(node).replace("//", f"//ada:{made.token}@")
            for node in (made.voters[0], made.outsider)
        ]
        made.http_urls = [f"{base}/{WEB}.git" for base in bases]
        made.ssh_url = f"{made.cluster.config(made.outsider).ssh_url}/{WEB}.git"
        states = []
        async with SshListener(
            made.ssh_contexts[made.outsider], host_keys, lambda: True, states.append
        ).open():
            await until(lambda: states and states[-1].word == "open", timeout_s=60, every_s=0.02)
            yield made


def run(site, *arguments, **options):
    return asyncio.to_thread(
        git, *arguments, cwd=site.folder, GIT_SSH_COMMAND=ssh_command(site.folder, "ada"), **options
    )


def events(lines, name):
    return [line for line in lines if line["event"] == name]


async def downloaded(action):
    """Returns the largest download of the action, after checking that it has a matching ``access``
    event."""
    with capture_logs() as lines:
        await action
        await until(lambda: events(lines, "download"), every_s=0.01)
    download = max(events(lines, "download"), key=itemgetter("sent_bytes"))
    (access,) = (
        line for line in events(lines, "access") if line["request_id"] == download["request_id"]
    )
    assert access.get("kind") == download.get("kind")
    return download


@pytest.mark.long
async def test_the_log_tells_a_clone_from_a_fetch_and_a_poll(site):
    for number, (url, version) in enumerate(product((*site.http_urls, site.ssh_url), (0, 2))):
        client = partial(run, site, "-c", f"protocol.version={version}")
        for copy in (f"first{number}", f"cached{number}"):
            clone = await downloaded(client("clone", url, copy))
            assert clone["kind"] == "clone"
            assert clone["account"] == ("ada/laptop" if url == site.ssh_url else "ada/browser")
            assert clone["sent_bytes"] > SIZE_BYTES
            assert not clone["limited"]
        shallow = await downloaded(client("clone", "--depth=1", url, f"shallow{number}"))
        assert shallow["limited"]
        with capture_logs() as lines:
            await client("-C", copy, "fetch")
        assert {line["kind"] for line in events(lines, "access")} == {"refs"}
        assert not events(lines, "download")
        await site.commit(WEB, {"small": str(number)})
        fetch = await downloaded(client("-C", copy, "fetch"))
        assert fetch["kind"] == "fetch"
        assert fetch["sent_bytes"] < SIZE_BYTES


@pytest.mark.long
async def test_the_log_shows_bundles_archives_and_files(site):
    def call(method, path, body=b"", headers=None):
        sent = {"Authorization": f"Bearer {site.token}", **(headers or {})}
        return ask(site.apps[site.outsider], method, path, body, sent)

    content = os.urandom(SIZE_BYTES)
    large_file = f"/{WEB}.git/info/lfs/objects/{hashlib.sha256(content).hexdigest()}"
    assert (await call("PUT", large_file, content)).status == 200
    for path in (large_file, f"/{WEB}/raw/main/noise", f"/{WEB}/archive/main.zip"):
        download = await downloaded(call("GET", path))
        assert download["path"] == path
        assert download["sent_bytes"] >= SIZE_BYTES
    archive = await downloaded(run(site, "archive", f"--remote={site.ssh_url}", "-oout", "main"))
    assert archive["kind"] == "archive"
    headers = {"Content-Type": "application/x-git-upload-pack-request", "Git-Protocol": "version=2"}
    for _ in range(2):  # A bundle is built for the second clone.
        listed = await call(
            "POST", f"/{WEB}.git/git-upload-pack", pkt(b"command=bundle-uri") + FLUSH_PKT, headers
        )
    bundle = await downloaded(call("GET", re.search(rf"/{WEB}.*\.bundle", listed.body.decode())[0]))
    assert bundle["kind"] == "bundle"
    assert bundle["sent_bytes"] > SIZE_BYTES


@pytest.mark.long
async def test_git_prints_the_limit_of_a_fetch(site):
    await run(site, "init", "empty")
    # The larger request is chunked.
    for url, count in product((*site.http_urls, site.ssh_url), (200, 2000)):
        wants = "".join(f"{os.urandom(20).hex()}\n" for _ in range(count)).encode()
        with capture_logs() as lines:
            ran = await run(
                site,
                "-C",
                "empty",
                "-c",
                "http.postBuffer=65536",
                "fetch",
                "--stdin",
                url,
                stdin=wants,
                ok=False,
            )
            await until(
                lambda: "unknown" in [line["kind"] for line in events(lines, "access")],
                every_s=0.01,
            )
        assert f"{LIMIT_BYTES} bytes" in ran.err, (url, count)


async def test_git_prints_why_a_later_request_was_refused(site, monkeypatch):
    url = site.http_urls[1]
    await run(site, "clone", url, "copy")
    (site.folder / "copy/large").write_bytes(os.urandom(2_000_000))
    await run(site, "-C", "copy", "add", "large")
    await run(site, "-C", "copy", "commit", "-mLarge")
    commands = (
        ("clone", url, "refused"),
        ("-c", "protocol.version=0", "clone", url, "refused"),
        ("-C", "copy", "push", url, "main~:refs/heads/small"),
        ("-C", "copy", "push", url, "main"),
    )
    for slug, command in product(("forbidden", "too-many-requests", "busy"), commands):
        monkeypatch.setattr(
            SmartHttp, "_serve", AsyncMock(side_effect=problem(slug, "this is the reason"))
        )
        assert "this is the reason" in (await run(site, *command, ok=False)).err, (slug, command)


@pytest.mark.long
async def test_git_prints_that_the_voter_of_a_forwarded_fetch_was_lost(site):
    async def die(node, app, scope, receive, send):
        if scope["method"] != "POST":
            return await app(scope, receive, send)
        await receive()
        site.cuts[node].set()
        return await asyncio.Future()

    site.faults = {node: partial(die, node) for node in site.voters}
    ran = await run(site, "clone", site.http_urls[1], "copy", ok=False)
    assert "remote error: The node" in ran.err
