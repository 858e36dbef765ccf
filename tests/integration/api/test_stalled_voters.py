"""A forwarded request is written at most once, at whichever step its voter stalls (D6, D7)."""

import asyncio
import os
from contextlib import asynccontextmanager
from random import Random

import pytest

from api.git.pkt import FLUSH_PKT, pkt
from node.cli.diagnose.drill.push import CAPABILITIES, ZERO, Fate, commit, meaning
from node.cluster.replica.host import ReplicaHost
from node.service.write.push import Pushes
from node.service.write.repeats import Repeats
from node.service.write.writes import Writes
from tests.support.asgi import ask
from tests.support.in_process.forwarding import forwarding_site
from tests.support.stalls import Stall

SEED = int(os.environ.get("GITQUORUM_TEST_SEED", "1"))
WEB = "ada/web"
STEPS = {
    "headers": None,
    "search": (Repeats, "once"),
    "admission": (Pushes, "run"),
    "pack": (Pushes, "_quarantine"),
    "refs": (Pushes, "_examine"),
    "staging": (Pushes, "_stage"),
    "slot": (Writes, "submit"),
    "rights": (Writes, "_admit"),
    "ordering": (ReplicaHost, "submit"),
}


@pytest.fixture
async def site(tmp_path, unpaced_queries):
    async with forwarding_site(tmp_path) as made:
        made.ada = await made.account("ada")
        await made.create(WEB, {"README.md": "hello\n"})
        made.outsider, made.voters = await made.places(WEB)
        yield made


def call(site, node, method, path, body=b"", headers=(), json=None):
    headers = {"Authorization": f"Bearer {site.ada.token}", **dict(headers)}
    return ask(site.apps[node], method, path, body, headers, json_body=json)


async def push(site, node, branch):
    new, pack = commit(ZERO, branch)
    body = pkt(f"{ZERO} {new} refs/heads/{branch}\0{CAPABILITIES}".encode()) + FLUSH_PKT + pack
    headers = {"Content-Type": "application/x-git-receive-pack-request", "User-Agent": "git/2"}
    answer = await call(site, node, "POST", f"/{WEB}.git/git-receive-pack", body, headers)
    return meaning(answer.body)[0]


async def delete_branch(site, node, branch):
    """Returns whether the branch existed."""
    answer = await call(site, node, "DELETE", f"/api/v3/repos/{WEB}/git/refs/heads/{branch}")
    assert answer.status in (204, 422), answer.body
    return answer.status == 204


@asynccontextmanager
async def first_voter_stalling(site, step):
    """The first voter stalls its next request, and seems dead to the forwarding node. At the end it
    finishes the request, before it notices that the connection has been closed."""
    stall = Stall()
    ended = asyncio.Event()
    first = site.voters[0]

    async def fault(app, scope, receive, send):
        has_body = False

        async def receive_body():
            nonlocal has_body
            message = await receive()
            if has_body and message["type"] != "http.request":
                await asyncio.Future()
            has_body = message["type"] == "http.request"
            return message

        try:
            if STEPS[step] is None:
                await stall.hold()
            await app(scope, receive_body, send)
        finally:
            ended.set()

    async def silence(node, _):
        await (stall.reached.wait() if node == first else asyncio.Future())

    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(site.faults, first, fault)
        patch.setattr(site.cluster[site.outsider].service.routing, "silence", silence)
        if STEPS[step]:
            stall.before(patch, *STEPS[step])
        yield
        assert stall.reached.is_set(), step
        stall.resume.set()
        await ended.wait()


async def test_a_push_that_others_undo_is_not_written_again(site):
    chance = Random(SEED)
    others = site.voters[1:]
    writes = {}
    for step in chance.sample(list(STEPS), len(STEPS)):
        async with first_voter_stalling(site, step):
            fate = await push(site, site.outsider, step)
            was_undone = await delete_branch(site, chance.choice(others), step)
            assert was_undone == (fate is Fate.ACKNOWLEDGED)
            if chance.random() < 0.5:
                await push(site, chance.choice(others), f"beside-{step}")
        came_late = await delete_branch(site, chance.choice(site.voters), step)
        writes[step] = [was_undone, came_late].count(True)
    assert writes == dict.fromkeys(STEPS, 1)


async def test_a_commit_that_is_repeated_with_its_key_and_undone_is_not_written_again(site):
    second = site.voters[1]
    for step in ("admission", "ordering"):
        files = [{"path": "VERSION", "content": step}]
        asked = {"branch": step, "base": "main", "message": step, "files": files}
        request = ("POST", f"/repos/{WEB}/commits", b"", {"Idempotency-Key": step}, asked)
        async with first_voter_stalling(site, step):
            assert (await call(site, site.outsider, *request)).status == 502
            assert (await call(site, second, *request)).status == 201
            assert await delete_branch(site, second, step)
        assert not await delete_branch(site, second, step)


async def test_a_request_whose_handler_ignores_the_body_is_written_by_one_voter(site):
    second = site.voters[1]
    path = f"/repos/{WEB}"
    async with first_voter_stalling(site, "headers"):
        deleted = await call(site, site.outsider, "DELETE", f"{path}?permanent=true", json={})
        assert deleted.status == 200
        created = await call(site, second, "POST", "/repos", json={"repo_id": WEB})
        assert created.status == 201
    assert (await call(site, second, "GET", path)).status == 200
