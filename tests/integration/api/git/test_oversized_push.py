"""git shows only the status code of a 413, so the node reports the limit in the error side band
instead."""

import random
from dataclasses import replace

import pytest

from api.git.pkt import FLUSH_PKT, packets, pkt
from api.git.smart_http import SmartHttp
from node.protocol.model.ids import ZERO_OID
from tests.support.asgi import ask
from tests.support.in_process.git_node import git_node
from tests.support.in_process.git_server import serve
from tests.support.in_process.runtime import A
from tests.support.wire import PUSH_TYPE


async def test_the_error_for_an_oversized_ref_list_states_the_limit(tmp_path):
    body = (
        b"".join(pkt(f"{ZERO_OID} {'1' * 40} refs/tags/{n}".encode()) for n in range(100))
        + FLUSH_PKT
    )
    async with git_node(tmp_path) as node:
        await node.make("alice/project")
        app = SmartHttp(node, node.config.model_copy(update={"push_commands_bytes_max": 4096}))
        git, other = [
            await ask(
                app,
                "POST",
                "/alice/project.git/git-receive-pack",
                body,
                [("Content-Type", PUSH_TYPE), ("User-Agent", agent)],
            )
            for agent in ("git/2.39.5", "curl/8")
        ]
    assert git.status == 200
    assert other.status == 413
    assert next(packets(git.body)).startswith(
        b"\x03nothing was written: the list of refs exceeds 4096 bytes"
    )


@pytest.mark.slow
def test_the_error_for_a_huge_push_suggests_repo_import(tmp_path):
    with serve(tmp_path, pack_bytes_max=100_000, push_commands_bytes_max=500_000) as server:
        objects = server.service.cluster[A].store
        objects._git.limits = objects._shared.limits = replace(
            objects._git.limits, pack_bytes_max=100_000
        )
        server.create("alice/project")
        work = server.work(commits=1)
        # Each size hits a different check: git, Content-Length, or the stream limit.
        for size in (200_000, 500_000, 6_000_000):
            (work / "noise").write_bytes(random.Random(size).randbytes(size))
            server.commit(work, str(size))
            pushed = server.git("push", "origin", "main", cwd=work, ok=False)
            assert pushed.code != 0, pushed.err
            assert "gitquorum repo import --update" in pushed.err, pushed.err
