"""A push that git repeats is not written both at home and at an outpost (D3)."""

import pytest

from api.git.pkt import FLUSH_PKT, pkt
from node.common.ports.objects import EMPTY_PACK
from node.protocol.model.ids import ZERO_OID
from tests.support.in_process.outposts import MAIN, WEB, world
from tests.support.in_process.runtime import A, B

LEAK = "refs/heads/leak"
AS_GIT = {"who": "bob", "User_Agent": "git/2.39.5"}


async def advertise(w, node):
    answer = await w.call(node, "GET", f"/{WEB}.git/info/refs?service=git-receive-pack", **AS_GIT)
    assert answer.status == 200


async def post(w, node, ref):
    """Creates the ref as Bob, and returns git's report."""
    command = pkt(f"{ZERO_OID} {w.refs()[MAIN]} {ref}\0report-status".encode())
    answer = await w.call(
        node,
        "POST",
        f"/{WEB}.git/git-receive-pack",
        command + FLUSH_PKT + EMPTY_PACK,
        Content_Type="application/x-git-receive-pack-request",
        **AS_GIT,
    )
    return answer.body.decode()


@pytest.mark.parametrize(("first", "second"), [(A, B), (B, A)])
async def test_the_other_end_does_not_write_a_repeat_after_a_rollback(tmp_path, first, second):
    async with world(tmp_path) as w:
        await w.add_outpost()
        ada = await w.clone("ada", first)
        await advertise(w, second)
        assert "ok refs/heads/earlier" in await post(w, second, "refs/heads/earlier")
        await w.equal()

        with w.paused():
            await advertise(w, first)
            assert f"ok {LEAK}" in await post(w, first, LEAK)
            await ada.push(f":{LEAK}")
            assert "the other end of the outpost" in await post(w, second, LEAK)
        assert LEAK not in await w.equal()

        await advertise(w, second)
        assert f"ok {LEAK}" in await post(w, second, LEAK)


async def test_jobs_that_share_a_token_push_at_the_same_time(tmp_path):
    async with world(tmp_path) as w:
        await w.add_outpost()
        for _ in range(2):
            await advertise(w, B)
        for ref in ("refs/heads/one", "refs/heads/two"):
            assert f"ok {ref}" in await post(w, B, ref)
