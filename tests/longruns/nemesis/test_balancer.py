"""Stock git pushes through the load balancer, and each lost answer is classified by what git
reports."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from api.git.pkt import FLUSH_PKT, pkt
from tests.longruns.nemesis.balancer import Balancer, Drop
from tests.longruns.nemesis.clients import Recorder
from tests.longruns.nemesis.git_client import GitClient, told_by_git
from tests.longruns.nemesis.history import ZERO, History, Outcome, read

REF = "refs/heads/main"


def forgetful_node() -> web.Application:
    """A server that lists no refs, accepts the first POST, and refuses the others as stale."""
    posts = []

    async def advertise(request: web.Request) -> web.Response:
        service = request.query["service"]
        refs = pkt(f"{ZERO} capabilities^{{}}\0report-status\n".encode())
        body = pkt(f"# service={service}\n".encode()) + FLUSH_PKT + refs + FLUSH_PKT
        return web.Response(body=body, content_type=f"application/x-{service}-advertisement")

    async def receive(request: web.Request) -> web.Response:
        posts.append(await request.read())
        status = f"ok {REF}\n" if len(posts) == 1 else f"ng {REF} fetch first\n"
        body = pkt(b"unpack ok\n") + pkt(status.encode()) + FLUSH_PKT
        return web.Response(body=body, content_type="application/x-git-receive-pack-result")

    app = web.Application()
    app.add_routes(
        [web.get("/o/r.git/info/refs", advertise), web.post("/o/r.git/git-receive-pack", receive)]
    )
    return app


@pytest.fixture
async def balancer() -> AsyncIterator[Balancer]:
    async with TestServer(forgetful_node()) as server:
        yield Balancer({1: f"http://127.0.0.1:{server.port}"}, seed=1)


@pytest.fixture
async def client(balancer: Balancer, tmp_path: Path) -> AsyncIterator[GitClient]:
    client = GitClient(
        "git", balancer, Recorder(History(tmp_path / "history.jsonl")), tmp_path / "git"
    )
    await asyncio.to_thread(client.open)
    yield client
    await client.close()


@pytest.mark.parametrize(
    ("drop", "answers", "outcome"),
    [
        (None, [f"200; ok {REF}"], Outcome.COMMITTED),
        (Drop.ANSWER, [f"200; ok {REF}", f"200; ng {REF} fetch first"], Outcome.REJECTED),
        (Drop.AND_REFUSE, [f"200; ok {REF}"], Outcome.UNKNOWN),
        (Drop.PART, [f"200; ok {REF}"], Outcome.UNKNOWN),
    ],
)
async def test_only_a_refusal_counts_as_failed(balancer, client, tmp_path, drop, answers, outcome):
    balancer.drop = drop
    pushed = await client.push(1, "o/r", REF)
    assert [post.answer for post in pushed.posts] == answers, pushed.reason
    assert pushed.outcome == outcome, pushed.reason
    assert pushed.posts[0].dropped == (drop.value if drop else "")
    assert list(read(tmp_path / "history.jsonl")) == [pushed]
    assert (await client.read(1, "o/r")).outcome is Outcome.COMMITTED


async def test_curl_repeats_a_post_that_is_in_flight(balancer, client):
    balancer.drop = Drop.IN_FLIGHT
    assert [post.dropped for post in (await client.push(1, "o/r", REF)).posts] == [
        "drop-in-flight",
        "",
    ]


@pytest.mark.parametrize(
    ("out", "err", "outcome"),
    [
        ("", "fatal: unable to access 'http://h/': Failed to connect to h port 1", Outcome.UNSENT),
        (
            "",
            "fatal: unable to access 'http://h/': The requested URL returned error: 503",
            Outcome.UNSENT,
        ),
        ("", "ssh: connect to host h port 1: Connection refused", Outcome.UNSENT),
        ("", "error: RPC failed; curl 7 Failed to connect to h port 1", Outcome.UNKNOWN),
        ("", "error: RPC failed; HTTP 503 curl 22", Outcome.UNKNOWN),
        ("", "fatal: the remote end hung up unexpectedly", Outcome.UNKNOWN),
        (f"!\ta:{REF}\t[remote failure] (remote failed to report status)", "", Outcome.UNKNOWN),
        (
            f"!\ta:{REF}\t[remote rejected] (outcome unknown, transaction t; see x)",
            "",
            Outcome.UNKNOWN,
        ),
        (
            f"!\ta:{REF}\t[remote rejected] (busy)",
            "remote: gitquorum: outcome unknown: quorum not reached",
            Outcome.UNKNOWN,
        ),
        (f"!\ta:{REF}\t[rejected] (stale info)", "", Outcome.REJECTED),
    ],
)
def test_the_output_of_a_failed_push_is_mapped_to_the_right_outcome(out, err, outcome):
    assert told_by_git(1, out, err).outcome is outcome
