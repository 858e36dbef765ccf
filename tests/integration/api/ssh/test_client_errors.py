"""A malformed or oversized request is a client error over both HTTP and SSH, and the client sees
the reason."""

import pytest

from api.git.pkt import FLUSH_PKT, pkt
from api.git.smart_http import SmartHttp
from node.protocol.model.ids import ZERO_OID
from tests.support.asgi import ask
from tests.support.in_process.git_node import git_node
from tests.support.in_process.ssh_listener import started
from tests.support.values.git import pack_of
from tests.support.wire import PUSH_TYPE

MALFORMED = [
    "want abc",
    "filter blob:limit=-1",
    "filter tree:x",
    "deepen -x",
    "deepen-since x",
    "shallow abc",
]
LIMIT = b"ng refs/heads/new at most 256 push options of 4096 bytes each"


def push_with_300_options(tip):
    command = pkt(f"{ZERO_OID} {tip} refs/heads/new\0report-status push-options".encode())
    return command + FLUSH_PKT + 300 * pkt(b"option") + FLUSH_PKT + pack_of()


@pytest.mark.parametrize("version", [0, 2])
async def test_a_malformed_fetch_over_http_gets_400(tmp_path, version):
    headers = [
        ("Content-Type", "application/x-git-upload-pack-request"),
        ("Git-Protocol", f"version={version}"),
    ]
    async with git_node(tmp_path) as node:
        await node.make("alice/project")
        for line in MALFORMED:
            body = (
                (pkt(b"command=fetch") + b"0001" if version else b"")
                + pkt(line.encode())
                + FLUSH_PKT
            )
            answer = await ask(
                SmartHttp(node, node.config),
                "POST",
                "/alice/project.git/git-upload-pack",
                body=body,
                headers=headers,
            )
            assert answer.status == 400, (line, answer.body)


async def test_an_http_client_is_told_when_it_sends_too_many_push_options(tmp_path):
    async with git_node(tmp_path) as node:
        await node.make("alice/project")
        app = SmartHttp(node, node.config)
        body = push_with_300_options("1" * 40)
        answer = await ask(
            app,
            "POST",
            "/alice/project.git/git-receive-pack",
            body=body,
            headers=[("Content-Type", PUSH_TYPE)],
        )
        assert answer.status == 200
        assert LIMIT in answer.body


async def test_an_ssh_client_is_told_why_its_request_is_invalid(here):
    want = pkt(f"want {here.tip} multi_ack_detailed filter".encode())
    async with here.connect("ada") as connection:
        for line in MALFORMED:
            process = await started(connection, "upload-pack")
            process.stdin.write(want + pkt(line.encode()) + FLUSH_PKT + pkt(b"done"))
            ran = await process.wait(timeout=20)
            assert ran.exit_status != 0
            assert b"storage" not in ran.stderr.lower()
            assert any(word in ran.stderr.decode() for word in line.replace(":", " ").split()), (
                ran.stderr
            )
        process = await started(connection, "receive-pack")
        process.stdin.write(push_with_300_options(here.tip))
        assert LIMIT in (await process.wait(timeout=20)).stdout
