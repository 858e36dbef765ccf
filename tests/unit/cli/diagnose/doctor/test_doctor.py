"""Faults that doctor must find even though every node stays ready."""

import asyncio
import json

import pytest

from node.__main__ import main
from node.cli.deploy.local.home import Home
from node.cli.deploy.local.init import init
from node.cli.diagnose.doctor.webhooks import same_hooks
from node.common.crypto.hook_keys import fingerprint
from tests.support.fakes.canned_server import Server, answering

HEALTH = {"status": "ok", "write_ready": True, "cluster": "test", "node_id": "node-1"}


@pytest.fixture
def node():
    with answering(Server(otherwise=lambda _: (200, {}, {}))) as server:
        server.answer("GET /health", 200, HEALTH)
        server.answer("GET /repos?limit=1000", 200, {"repositories": [], "next": None})
        server.answer("GET /-/incomplete", 200, {"repositories": [], "next": None})
        server.answer("GET /-/outposts", 200, {"outposts": [], "next": None})
        server.answer("GET /-/renames?limit=1000", 200, {"renames": [], "next": None})
        server.answer("GET /-/departures", 200, {"removed": [], "next": None})
        server.answer("GET /access?limit=1000&entries=0", 200, {"records": {}, "next": None})
        yield server


def problems(node, capsys):
    code = main(["doctor", "--node", node.url, "--json"])
    found = {
        each["check"]: each["detail"]
        for each in json.loads(capsys.readouterr().out)
        if each["state"] == "problem"
    }
    assert code == bool(found)
    return found


@pytest.mark.parametrize(
    ("health", "expected"),
    [
        ({"lfs_store_problem": ""}, {}),
        (
            {"lfs_store_problem": "403 InvalidAccessKeyId"},
            {"bucket": "node-1: 403 InvalidAccessKeyId"},
        ),
        ({"problem": "permission denied: HEAD"}, {"nodes": "node-1: permission denied: HEAD"}),
        (
            {"degraded": "disk_slow", "problem": "disk slow"},
            {"nodes": "node-1 is degraded (disk_slow): disk slow"},
        ),
        ({"degraded": "behind", "problem": "it lacks changes"}, {}),
        ({"ssh": "closed"}, {"ssh": "the SSH port is closed on node-1"}),
    ],
)
def test_a_broken_component_of_a_ready_node_is_reported(
    node, capsys, monkeypatch, health, expected
):
    monkeypatch.setattr("node.cli.diagnose.doctor.run.RECHECK_S", 0)
    node.answer("GET /health", 200, HEALTH | health)
    assert problems(node, capsys) == expected


@pytest.mark.parametrize(("state", "expected"), [("alive", []), ("suspected", ["nodes"])])
def test_doctor_asks_the_cluster_about_an_unreachable_member(node, capsys, state, expected):
    with answering(Server()) as stopped:
        peer = {"node_id": "node-2", "url": stopped.url, "state": state, "reason": ""}
    node.answer("GET /health", 200, HEALTH | {"peers": [peer]})
    assert list(problems(node, capsys)) == expected


async def test_an_ssh_port_that_drops_every_connection_is_reported(node, capsys):
    async with await asyncio.start_server(
        lambda _, writer: writer.transport.abort(), "127.0.0.1"
    ) as server:
        node.answer(
            "GET /-/ssh",
            200,
            {"url": f"ssh://git@127.0.0.1:{server.sockets[0].getsockname()[1]}", "known_hosts": []},
        )
        assert "the handshake failed" in (await asyncio.to_thread(problems, node, capsys))["ssh"]


@pytest.mark.parametrize(
    ("encoding", "cause"), [("utf-8-sig", "with a byte order mark"), ("utf-16", "as UTF-16")]
)
def test_a_webhook_key_altered_by_an_editor_is_reported_with_the_cause(tmp_path, encoding, cause):
    here = init(Home(tmp_path), nodes=2).nodes[0]
    here.config.write_text('hook_targets = ["https://ci.example.org"]\n' + here.config.read_text())
    file = here.folder / "hook.key"
    plain = file.read_bytes()
    resaved = file.read_text().encode(encoding)

    def check(*running):
        states = [{"health": {"hook_key": fingerprint(key.strip())}} for key in running]
        (found,) = same_hooks(dict(zip(Home(here.folder).load().nodes, states, strict=True)))
        return found

    assert check(plain, plain).state == "ok"
    assert check(plain, resaved).detail.endswith(
        f"node-2: fingerprint {fingerprint(resaved.strip())} (saved {cause})"
    )
    file.write_bytes(resaved)
    assert f"changed on node-1 (saved {cause})" in check(plain, plain).detail
    assert check(resaved, resaved).state == "note"


@pytest.mark.parametrize("release", [{}, {"version": "0.5.0", "supported_level": 4}])
def test_a_node_of_an_older_release_is_named_although_its_report_lacks_fields(
    node, capsys, release
):
    peer = {"node_id": "node-1", "url": node.url, "state": "suspected", "reason": ""}
    node.answer("GET /health", 200, HEALTH | release | {"peer_count": 1, "peers": [peer]})
    found = problems(node, capsys)
    assert list(found) == ["versions"]
    assert "too old" in found["versions"]
