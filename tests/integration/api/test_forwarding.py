"""A node without a replica, or a degraded one, forwards all requests: git over HTTP or SSH, large
files, REST and web pages."""

import asyncio
import os
import re
from contextlib import closing
from functools import partial
from hashlib import sha256
from itertools import product

import pytest
from msgspec.json import encode
from yarl import URL

from api.forwarding import upstream
from api.git.pkt import FLUSH_PKT, pkt
from api.lfs.call import MEDIA_TYPE
from node.cli.diagnose.drill.push import CAPABILITIES, ZERO, Fate, commit, meaning
from node.protocol.messages import History
from node.records.access.credentials import operators
from node.service import routing
from node.service.access import authorizer as access
from node.service.records.access_edits import TokenRequest
from tests.support.asgi import ask
from tests.support.authorization import ACCOUNT, HIDDEN, NO, OK, PATHS, READERS, TABLE, WRITERS
from tests.support.cluster.harness import free_port_range, git
from tests.support.firewall import forget
from tests.support.in_process.forwarding import NODES, forwarding_site
from tests.support.in_process.runtime import OPERATOR
from tests.support.in_process.site import Visitor
from tests.support.in_process.ssh_port import ssh_port
from tests.support.values.ssh import need, ssh_command
from tests.support.waiting import until

WEB = "acme/web"


@pytest.fixture
async def site(tmp_path, monkeypatch):
    monkeypatch.setattr(access, "PAUSE_S", 0.0)
    async with forwarding_site(
        tmp_path, ssh_port=free_port_range(1), ssh_host_keys=tmp_path / "ssh.key"
    ) as made:
        made.ada = await made.account("ada")
        await made.edit({"acme": {"kind": "group", "members": {"ada": "admin"}}})
        made.tip = await made.create(WEB, {"README.md": "hello\n"})
        made.outsider, made.voters = await made.places(WEB)
        yield made


def call(
    site, method, path, body=b"", *, token=None, node=None, json=None, then="silence", **headers
):
    token = site.ada.token if token is None else token
    sent = {name.replace("_", "-"): value for name, value in headers.items()}
    sent |= {"Authorization": f"Bearer {token}"} if token else {}
    return ask(
        site.apps[node or site.outsider], method, path, body, sent, json_body=json, then=then
    )


def push_body(branch):
    new, pack = commit(ZERO, branch)
    return pkt(f"{ZERO} {new} refs/heads/{branch}\0{CAPABILITIES}".encode()) + FLUSH_PKT + pack


def push(site, body, **options):
    kind = "application/x-git-receive-pack-request"
    return call(
        site,
        "POST",
        f"/{WEB}.git/git-receive-pack",
        body,
        Content_Type=kind,
        User_Agent="git/2",
        **options,
    )


async def branches(site):
    refs = (await call(site, "GET", f"/repos/{WEB}/refs", node=site.voters[-1])).json["refs"]
    return {ref["name"].removeprefix("refs/heads/") for ref in refs}


def dying_before(site, node, text):
    """Returns a fault that kills the node's server just before the server sends ``text``."""

    async def fault(app, scope, receive, send):
        held = []

        async def sending(message):
            held.append(message)
            if text in message.get("body", b""):
                site.cuts[node].set()
                await asyncio.Future()
            while held and "body" in message:
                await send(held.pop(0))

        await app(scope, receive, sending)

    return fault


async def check_size_limits(site):
    """A request of the maximum size gets the same answer from every node."""

    async def status(node, target, headers=b""):
        reader, writer = await asyncio.open_connection("127.0.0.1", URL(site.url(node)).port)
        with closing(writer):
            writer.write(
                b"GET %b HTTP/1.1\r\nHost: localhost\r\n" % f"/api/v3/repos/{WEB}/{target}".encode()
            )
            writer.write(b"Authorization: token %b\r\n%b\r\n" % (site.ada.token.encode(), headers))
            return int((await reader.readline()).split()[1])

    for target, headers, expected in (
        ("tags", b"X: v\r\n" * 98, 200),
        ("tags", b"X: v\r\n" * 99, 431),
        ("tags", b"X: %b\r\n" % (b"\xff" * 32_000), 200),
        ("tags", b"X: %b\r\n" % (b"v" * 33_000), 431),
        ("branches/" + "^" * 8100, b"", 404),
        ("branches/a\\b", b"", 404),
        ("tags?page=2&x=" + "," * 8100, b"", 200),  # the response has a long Link header
        ("tags?x=" + "," * 8200, b"", 414),
    ):
        assert [
            await status(node, target, headers) for node in (site.voters[0], site.outsider)
        ] == [expected] * 2, target[:20]


@pytest.mark.long
async def test_a_url_without_its_suffix_gets_the_same_answers_and_refusals(site):
    eve = await site.account("eve")
    for service in "git-upload-pack", "git-receive-pack":
        kind = f"application/x-{service}-request"
        requests = ("GET", f"info/refs?service={service}", b""), ("POST", service, FLUSH_PKT)
        for (method, rest, body), token in product(requests, (site.ada.token, eve.token, "")):
            full, short = [
                await call(site, method, f"/{name}/{rest}", body, token=token, Content_Type=kind)
                for name in (f"{WEB}.git", WEB)
            ]
            assert short.status == full.status
            assert (short.status == 200) == (token == site.ada.token)
    assert site.forwarded


@pytest.mark.long
async def test_rest_requests_web_pages_and_large_files_are_forwarded(site):
    shown = await call(site, "GET", f"/repos/{WEB}")
    assert shown.json["version"] == 2
    assert site.forwarded == site.voters[:1]
    assert (
        await call(site, "GET", f"/repos/{WEB}", If_None_Match=shown.headers["etag"])
    ).status == 304
    assert (await call(site, "GET", f"/repos/{WEB}/voters")).json["voters"] == sorted(site.voters)
    assert (await call(site, "HEAD", f"/{WEB}/raw/main/README.md")).status == 200
    assert (await call(site, "GET", f"/{WEB}/raw/main/README.md")).body == b"hello\n"

    content = os.urandom(300_000)
    path = f"/{WEB}.git/info/lfs/objects/{sha256(content).hexdigest()}"
    assert (await call(site, "PUT", path, content)).status == 200
    assert (await call(site, "GET", path)).body == content

    forked = await call(site, "POST", "/repos", json={"repo_id": "ada/Fork", "from": WEB})
    assert forked.status == 201
    assert forked.json["parent"]["large_files"] == 1
    created = [
        await call(
            site, "POST", "/repos", node=node, json={"repo_id": "ada/new"}, Idempotency_Key="k"
        )
        for node in NODES
    ]
    ((status, txn),) = {(each.status, each.json["transaction_id"]) for each in created}
    assert status == 201
    assert (await site.places("ada/new"))[0] != site.outsider, (
        "the next fork must meet a repository on other voters"
    )
    for node in NODES:
        assert (
            await call(site, "POST", "/repos", node=node, json={"repo_id": "ada/new", "from": WEB})
        ).status == 409
        answer = await call(site, "GET", f"/transactions/{txn}", node=node)
        assert answer.json["outcome"] == "committed"
        listed = (await call(site, "GET", "/repos", node=node)).json["repositories"]
        assert [(each["repo_id"], each["version"]) for each in listed] == [
            (WEB, 3),
            ("ada/Fork", 3),
            ("ada/new", 1),
        ]
        assert re.search(
            "ada/new .*ada/Fork .*acme/web",
            await Visitor(site.apps[node], site.ada.cookie).reads("/"),
        )

    ada = Visitor(site.apps[site.outsider], site.ada.cookie)
    assert "main" in await ada.reads(f"/{WEB}/pushes")
    assert (await call(site, "PATCH", "/access", json={WEB: {"about": "The shop"}})).status == 200
    assert not (site.folder / "nodes" / site.outsider / "acme").exists()

    site.faults[site.voters[0]] = dying_before(site, site.voters[0], b"transaction_id")
    site.forwarded.clear()
    assert (await call(site, "DELETE", f"/repos/{WEB}")).status == 502
    assert site.forwarded == site.voters[:1]


@pytest.mark.long
async def test_github_api_requests_are_forwarded(site):
    one = f"/api/v3/repos/{WEB}"
    assert (
        await call(
            site, "PUT", f"{one}/contents/docs%2Fa b", json={"message": "Add", "content": "aGk="}
        )
    ).status == 201
    assert (
        await call(site, "GET", f"{one}/contents/docs/a b", Accept="application/vnd.github.raw")
    ).body == b"hi"
    blob = (await call(site, "POST", f"{one}/git/blobs", json={"content": "loose"})).json["sha"]
    assert (await call(site, "POST", f"{one}/forks")).json["full_name"] == "ada/web"
    assert site.forwarded == site.voters[:1] * 4
    for node in NODES:
        assert (await call(site, "GET", f"{one}/git/blobs/{blob}", node=node)).status == 200
    (outsider,) = set(NODES) - set(site.cluster[node].runtime.nodes.place("ada/new"))
    assert (
        await call(
            site,
            "POST",
            "/api/v3/user/repos",
            node=outsider,
            json={"name": "new", "auto_init": True},
        )
    ).status == 201
    assert [each["name"] for each in (await call(site, "GET", "/api/v3/users/ada/repos")).json] == [
        "new",
        "web",
    ]


@pytest.mark.long
async def test_a_push_on_a_forgotten_connection_reaches_the_same_voter_on_a_new_one(site):
    await call(site, "GET", f"/repos/{WEB}")
    pool = site.ssh_contexts[site.outsider].upstream._connections(fresh=False).connector
    ((idle, _),), *_ = pool._conns.values()
    forget(idle.transport)
    site.forwarded.clear()
    await push(site, push_body("topic"))
    # Only the voter's packets are dropped, so it sees both requests.
    assert site.forwarded == [site.voters[0]] * 2
    assert "topic" in await branches(site)


@pytest.mark.long
async def test_a_push_is_retried_on_another_node_only_if_its_body_was_not_sent(site, monkeypatch):
    first, second, third = site.voters
    await push(site, [push_body("abandoned")[:-30]], then="hang up")

    async def replaced(*_, **__):
        return False

    with monkeypatch.context() as patch:
        patch.setattr(site.cluster[first].service.routing, "pin", replaced)
        site.forwarded.clear()
        assert meaning((await push(site, push_body("one"))).body)[0] is Fate.ACKNOWLEDGED
        assert site.forwarded == [first, second]

    site.forwarded.clear()
    site.faults[first] = dying_before(site, first, b"unpack ok")
    told = re.search(
        r"\x03outcome unknown, transaction (\S+);",
        (await push(site, push_body("two"))).body.decode(),
    )
    assert site.forwarded == [first]
    assert (await call(site, "GET", f"/transactions/{told[1]}")).json["outcome"] == "committed"
    assert site.ssh_contexts[site.outsider].request_log.counts["push", "unknown"] == 1

    frozen = asyncio.Event()

    async def freeze(*_):
        frozen.set()
        await asyncio.Future()

    site.faults[second] = freeze
    routing = site.cluster[site.outsider].service.routing
    monkeypatch.setattr(
        routing, "silence", lambda node, _: frozen.wait() if node == second else asyncio.Future()
    )
    assert meaning((await push(site, push_body("three"))).body)[0] is Fate.ACKNOWLEDGED
    assert site.forwarded[-2:] == [second, third]
    assert await branches(site) == {"main", "one", "two", "three"}

    monkeypatch.setattr(site.cluster[third].service.routing, "pin", replaced)
    refused = await push(site, push_body("four"))
    assert b"\x03no node" in refused.body
    assert (await call(site, "GET", f"/repos/{WEB}")).status == 503, "silence is not absence"


@pytest.mark.long
@pytest.mark.parametrize("operation", ["download", "upload"])
async def test_git_lfs_is_told_to_retry_a_batch_whose_voter_is_lost(site, operation):
    site.faults[site.voters[0]] = dying_before(site, site.voters[0], b"objects")
    asked = {"operation": operation, "objects": [{"oid": "a" * 64, "size": 1}]}
    path = f"/{WEB}.git/info/lfs/objects/batch"
    batch = partial(call, site, "POST", path, encode(asked), Content_Type=MEDIA_TYPE.decode())
    answer = await batch()
    assert answer.status == 429
    assert "stopped answering. Try again." in answer.json["message"]
    assert (await batch()).status == 200


@pytest.mark.long
async def test_a_voter_without_heartbeats_is_abandoned_only_when_its_data_stops(site, monkeypatch):
    started = asyncio.Event()
    periods = []
    sent = []

    async def silence(_, seconds):
        await started.wait()
        await asyncio.sleep(seconds and 0.3)
        periods.append(seconds)

    async def send_and_freeze(app, scope, receive, send):
        headers = [(upstream.SIGNATURE_HEADER.encode(), b"")]
        await send({"type": "http.response.start", "status": 200, "headers": headers})
        while len(periods) < 3:
            sent.append(bytes(8192))
            await send({"type": "http.response.body", "body": sent[-1], "more_body": True})
            await asyncio.sleep(0.01)
            if len(sent) > 5:
                started.set()
        await asyncio.Future()

    site.faults[site.voters[0]] = send_and_freeze
    monkeypatch.setattr("node.common.net.connection_watch.CHECK_S", 0.01)
    monkeypatch.setattr(site.cluster[site.outsider].service.routing, "silence", silence)
    answer = await call(site, "GET", f"/{WEB}/raw/main/README.md")
    assert len(periods) > 3
    assert answer.body == b"".join(sent)


def cut_off(site, node):
    """Disconnects the node from the other voters, but not from the forwarding node."""
    site.cluster.network.cut |= {frozenset((node, other)) for other in site.voters if other != node}


async def requests_of_every_kind(site, branch, node=None):
    """Sends one request of each kind. Returns their statuses, and the outcome of the push."""
    content = os.urandom(100_000)
    file = f"/{WEB}.git/info/lfs/objects/{sha256(content).hexdigest()}"
    answers = [
        await call(site, "GET", f"/{WEB}.git/info/refs?service=git-upload-pack", node=node),
        await call(site, "GET", f"/repos/{WEB}/refs", node=node),
        await call(site, "GET", f"/api/v3/repos/{WEB}/branches", node=node),
        await call(site, "GET", f"/{WEB}/raw/main/README.md", node=node),
        await call(site, "PUT", file, content, node=node),
        await call(site, "GET", file, node=node),
    ]
    return {answer.status for answer in answers}, meaning(
        (await push(site, push_body(branch), node=node)).body
    )[0]


@pytest.mark.long
async def test_requests_fail_over_to_another_voter_if_the_first_is_cut_off(site, monkeypatch):
    first, second, _ = site.voters
    cut_off(site, first)
    with monkeypatch.context() as patch:
        # Simulates an idle cluster that has not detected the partition yet.
        patch.setattr(routing, "FRESH_BEATS", 0)
        assert (await call(site, "GET", f"/repos/{WEB}/refs")).status == 200
    await until(lambda: second in site.cluster[first].runtime.cluster.peers.silent, every_s=0.02)
    site.forwarded.clear()
    assert await requests_of_every_kind(site, "one") == ({200}, Fate.ACKNOWLEDGED)
    assert site.forwarded == [first, second] * 7
    assert (await call(site, "DELETE", f"/repos/{WEB}")).status == 200


@pytest.mark.long
async def test_a_lone_voter_serves_local_reads_and_explains_why_pushes_fail(site):
    last, *others = site.voters
    site.cluster.network.down.update(others)
    peers = [site.cluster[node].runtime.cluster.peers for node in (last, site.outsider)]
    await until(lambda: all(each.silent >= set(others) for each in peers), every_s=0.02)
    for path in (
        f"/repos/{WEB}/refs",
        f"/api/v3/repos/{WEB}/branches",
        f"/{WEB}/raw/main/README.md",
    ):
        assert (await call(site, "GET", path, X_Gitquorum_Consistency="local")).status == 200
    assert site.forwarded == [last] * 6
    said = (await push(site, push_body("one"))).body
    assert meaning(said)[0] is Fate.UNKNOWN, "a POST without its advertisement may be a repeat (D4)"
    assert all(f"{node} unreachable".encode() in said for node in others)


@pytest.mark.long
async def test_a_stopping_voter_finishes_a_running_push_and_forwards_new_requests(site):
    first, second, _ = site.voters
    body = push_body("slow")
    reader, writer = await asyncio.open_connection("127.0.0.1", URL(site.url(first)).port)
    writer.write(
        (
            f"POST /{WEB}.git/git-receive-pack HTTP/1.1\r\n"
            "Host: localhost\r\n"
            f"Authorization: Bearer {site.ada.token}\r\n"
            "Content-Type: application/x-git-receive-pack-request\r\n"
            f"Content-Length: {len(body)}\r\n"
            "\r\n"
        ).encode()
        + body[:-30]
    )
    await until(lambda: site.cluster[first].service.routing._locator.pins, every_s=0.02)
    site.stops[first].set()
    await until(lambda: site.cluster[first].service.routing.stopping)

    assert (await call(site, "GET", "/readyz", node=first)).status == 503
    assert await requests_of_every_kind(site, "forwarded") == ({200}, Fate.ACKNOWLEDGED)
    assert site.forwarded == [first, second] * 7
    site.forwarded.clear()
    assert (
        meaning((await push(site, push_body("passed-on"), node=first)).body)[0] is Fate.ACKNOWLEDGED
    )
    assert site.forwarded == [second]

    writer.write(body[-30:])
    assert b"ok refs/heads/slow" in await reader.read()
    writer.close()
    await site.servers[first]


@pytest.mark.long
async def test_a_lagging_voter_catches_up_before_it_advertises_refs_for_a_push(site):
    first, _, behind = site.voters
    network = site.cluster.network
    network.down.add(behind)
    assert meaning((await push(site, push_body("missed"), node=first)).body)[0] is Fate.ACKNOWLEDGED
    usual = network.rule
    slow = []

    def rule(sender, to, message):
        if sender == behind and isinstance(message, History):
            slow.append(message)
            return 0.6
        return usual(sender, to, message)

    network.rule = rule
    network.down.clear()
    await until(lambda: slow, every_s=0.02)
    assert (
        b"refs/heads/missed"
        in (
            await call(site, "GET", f"/{WEB}.git/info/refs?service=git-receive-pack", node=behind)
        ).body
    )


async def fill_disk(site, node):
    """Fills the node's disk, and waits until its peers know."""
    site.cluster[node].store.free_bytes = lambda: 0
    others = [site.cluster[other].runtime.cluster.peers for other in NODES if other != node]
    await until(lambda: all(peers.pongs[node].condition.cause for peers in others), every_s=0.02)
    site.forwarded.clear()


async def refuse(app, scope, receive, send):
    await send({"type": "http.response.start", "status": 421, "headers": []})
    await send({"type": "http.response.body", "body": b""})


async def check_waiting_read(site, monkeypatch):
    """A waiting read is forwarded when its node turns out to be degraded."""
    first, second, _ = site.voters

    async def stalled(*_, **__):
        site.cluster[first].store.free_bytes = lambda: 0
        await asyncio.Future()

    monkeypatch.setattr(site.cluster[first].service.reads, "read", stalled)
    body = pkt(b"command=ls-refs\n") + FLUSH_PKT
    headers = {"Content_Type": "application/x-git-upload-pack-request", "Git_Protocol": "version=2"}
    answer = await call(site, "POST", f"/{WEB}.git/git-upload-pack", body, node=first, **headers)
    assert b"refs/heads/main" in answer.body
    assert site.forwarded == [second]


@pytest.mark.long
async def test_a_full_voter_forwards_waiting_and_new_requests_and_gets_none_from_other_nodes(
    site, monkeypatch
):
    full, second, third = site.voters
    with monkeypatch.context() as patch:
        await check_waiting_read(site, patch)
    await fill_disk(site, full)
    assert (await call(site, "GET", "/readyz", node=full)).status == 200
    for node in (full, site.outsider):
        assert await requests_of_every_kind(site, node, node) == ({200}, Fate.ACKNOWLEDGED)
    assert site.forwarded == [second] * 14

    again = push_body("twice")
    assert [meaning((await push(site, again, node=node)).body)[0] for node in (third, full)] == [
        Fate.ACKNOWLEDGED
    ] * 2
    assert (
        await call(site, "POST", "/repos", node=full, json={"repo_id": "ada/new"})
    ).status == 201

    site.forwarded.clear()
    assert (await call(site, "GET", f"/repos/{WEB}", node=full, token="wrong")).status == 401
    assert (
        await call(site, "GET", f"/repos/{WEB}", node=full, X_Gitquorum_Consistency="local")
    ).status == 200
    assert not site.forwarded


@pytest.mark.long
async def test_a_client_of_a_full_voter_is_told_to_retry_a_read_whose_stand_in_is_lost(site):
    full, second, third = site.voters
    await fill_disk(site, full)

    site.faults[second] = dying_before(site, second, b"objects")
    asked = {"operation": "download", "objects": [{"oid": "a" * 64, "size": 1}]}
    path = f"/{WEB}.git/info/lfs/objects/batch"
    kind = MEDIA_TYPE.decode()
    answer = await call(site, "POST", path, encode(asked), node=full, Content_Type=kind)
    assert answer.status == 429
    assert "stopped answering. Try again." in answer.json["message"]

    site.faults[third] = dying_before(site, third, b"refs/heads/main")
    body = pkt(b"command=ls-refs\n") + FLUSH_PKT
    headers = {"Content_Type": "application/x-git-upload-pack-request", "Git_Protocol": "version=2"}
    path = f"/{WEB}.git/git-upload-pack"
    answer = await call(site, "POST", path, body, node=full, User_Agent="git/2", **headers)
    assert re.search(rb"ERR .* stopped answering. Try again.", answer.body)
    assert site.forwarded[-1] == third


@pytest.mark.long
async def test_a_full_voter_forwards_the_reads_of_a_backup_unless_they_are_local(site):
    root = await site.account("root", admin=True)
    full = site.voters[0]
    await fill_disk(site, full)
    read = partial(call, site, "GET", f"/snapshots/{WEB}", node=full)
    assert (await read()).status == 403
    assert (await read(token=root.token, X_Gitquorum_Consistency="local")).status == 200
    assert not site.forwarded
    assert (await read(token=root.token)).status == 200
    assert len(site.forwarded) == 1


@pytest.mark.long
async def test_a_degraded_voter_declines_offers_and_serves_its_own_clients_if_all_others_refuse(
    site, monkeypatch
):
    first, second, third = site.voters
    monkeypatch.setattr(site.cluster[first].runtime.health.slow_disk, "_slow", True)
    # An old heartbeat.
    monkeypatch.setattr(
        site.cluster[site.outsider].runtime.health.degradation, "severity", lambda _: 0
    )
    assert meaning((await push(site, push_body("one"))).body)[0] is Fate.ACKNOWLEDGED
    assert site.forwarded == [first, second]

    site.faults = dict.fromkeys(NODES, refuse)
    site.forwarded.clear()
    assert await requests_of_every_kind(site, "two", first) == ({200}, Fate.ACKNOWLEDGED)
    assert site.forwarded == [second, third] * 7
    assert (
        await call(site, "PATCH", "/access", node=first, json={WEB: {"about": "The shop"}})
    ).status == 200


@pytest.mark.long
async def test_a_node_that_builds_its_index_lets_another_node_check_the_rights(site, monkeypatch):
    node = site.voters[0]
    eve = await site.account("eve")
    rights = site.cluster[node].service.access
    follower = site.cluster[node].service.access._follower
    building = asyncio.Future()
    monkeypatch.setattr(follower, "_building", building)
    with monkeypatch.context() as patch:
        for method in ("resolve", "decide"):
            patch.setattr(rights, method, lambda *_: pytest.fail("the index was needed"))
        assert await requests_of_every_kind(site, "one", node) == ({200}, Fate.ACKNOWLEDGED)
        for name in ("ada/a", "ada/b", "ada/c"):
            assert (
                await call(site, "POST", "/repos", node=node, json={"repo_id": name})
            ).status == 201
        for name, token, status in (
            (WEB, "", 401),
            (WEB, eve.token, 404),
            ("ada/absent", None, 404),
        ):
            assert (
                await call(site, "GET", f"/repos/{name}", node=node, token=token)
            ).status == status
    assert (await call(site, "GET", "/readyz", node=node)).status == 503, "SSH needs the index"
    building.set_result(None)
    assert (await call(site, "GET", "/readyz", node=node)).status == 200


async def check_signatures(site):
    """A signature is valid for only one request to one node."""
    routing = site.cluster[site.outsider].service.routing
    voter, other, _ = site.voters
    context = (
        '{"method": "GET", "scheme": "http", "host": null, "address": "127.0.0.1", '
        '"repository": null, "consistency": "", "unchecked": false, "site": ""}'
    )

    async def status(node, signature, path=f"/repos/{WEB}", token=None):
        headers = {upstream.CONTEXT_HEADER: context, upstream.SIGNATURE_HEADER: signature}
        return (
            await call(site, "GET", f"{upstream.PATH}http{path}", node=node, token=token, **headers)
        ).status

    def signed(to):
        return routing.sign(to, f"http/repos/{WEB}? {context}".encode())[0]

    good = signed(voter)
    assert [
        await status(voter, ""),
        await status(other, good),
        await status(voter, good, "/repos"),
    ] == [421] * 3
    assert [await status(voter, good), await status(voter, good)] == [200, 421]
    assert await status(voter, signed(voter), token="") == 401, (
        "the voter checks the credential itself"
    )
    assert await status(site.outsider, signed(site.outsider)) == 421, "there is no second hop"
    assert (await call(site, "POST", f"{upstream.PATH}ssh", node=voter)).status == 421


@pytest.mark.long
async def test_forwarding_keeps_the_size_limits_and_needs_a_new_signature_for_each_request(site):
    await check_signatures(site)
    await check_size_limits(site)


@pytest.mark.slow
async def test_access_rules_also_apply_to_forwarded_requests(site):
    async def token(holder, may):
        return (
            await site.service.edits.create_token(
                OPERATOR, TokenRequest(holder, may, may, None, False)
            )
        ).secret

    users = {
        name: {"kind": "user", "admin": name == "root"} for name in ("bob", "eve", "gone", "root")
    }
    await site.edit({**users, "acme": {"members": {"bob": "write"}}})
    box = site.cluster[site.outsider]
    sign = site.cluster.signers[site.outsider].sign
    secrets = {
        "nobody": "",
        "reader": await token(WEB, "read"),
        "writer": await token("bob", "write"),
        "weak": await token("ada", "read"),
        "rival": await token("eve", "all"),
        "disabled": await token("gone", "all"),
        "revoked": "what",
        "admin": site.ada.token,
        "root": await token("root", "all"),
        "operator": operators.secret(
            site.cluster.config(box.node).cluster,
            box.node,
            box.clock.wall_ms() // 1000,
            sign,
            box.node,
        ),
    }
    await site.edit({"gone": {"disabled": True}})
    routes = {
        route: row for route, row in TABLE.items() if route[1].startswith("/repos/{owner}/{repo}")
    }
    routes["GET", f"/{WEB}.git/info/refs?service=git-upload-pack"] = READERS
    routes["GET", f"/{WEB}.git/info/refs?service=git-receive-pack"] = WRITERS

    async def check(*callers):
        await box.service.access.try_refresh()
        for (method, pattern), row in routes.items():
            query = "?dry" if method == "DELETE" else ""
            path = re.sub(r"\{.*?}", lambda part: PATHS.get(part[0], "main"), pattern) + query
            for who in callers:
                site.forwarded.clear()
                answer = await call(site, method, path, token=secrets[who])
                if row[who] == OK:
                    direct = await call(site, method, path, token=secrets[who], node=site.voters[0])
                    assert who == "operator" or answer.status == direct.status, (method, path, who)
                    assert answer.status not in (ACCOUNT, NO), (method, path, who)
                    assert answer.status < 500, (method, path, who)
                    assert len(site.forwarded) == (
                        not path.partition("?")[0].endswith(
                            ("/voters", "/recover", "/outposts", "/eu")
                        )
                    ), (method, path, who)
                else:
                    assert answer.status == row[who], (method, path, who)
                    assert site.forwarded == [], (method, path, who)

    await check(*secrets)
    assert (
        await call(site, "POST", f"/repos/{WEB}/rename", json={"to": "acme/shop"})
    ).status == 200
    await check("nobody", "reader", "rival", "admin")  # the former name leads to the same record
    assert (await call(site, "DELETE", "/repos/acme/shop")).status == 200
    for path in (
        f"/repos/{WEB}",
        "/repos/acme/shop/voters",
        f"/{WEB}.git/info/refs?service=git-upload-pack",
    ):
        assert (await call(site, "GET", path)).status == HIDDEN


@pytest.mark.long
async def test_pre_receive_gets_the_options_of_a_forwarded_push_exactly_as_the_hook_of_git_does(
    tmp_path,
):
    need("ssh")
    seen = tmp_path / "seen"
    plain = tmp_path / "plain.git"
    git("init", "--bare", str(plain), cwd=tmp_path)
    git("config", "receive.advertisePushOptions", "true", cwd=plain)
    hook = plain / "hooks" / "pre-receive"
    hook.write_text(f"#!/bin/sh\nenv | grep -a ^GIT_PUSH_OPTION | sort >{seen}\n")
    hook.chmod(0o755)
    odd = ["thaw=yes", "", "$(exit 1) `x` 'é' \udcff"]
    async with forwarding_site(
        tmp_path, pre_receive=hook, ssh_port=free_port_range(1), ssh_host_keys=tmp_path / "key"
    ) as site:
        ada = await site.account("ada", admin=True)
        await site.create("ada/web", {"README": "hello"})
        outsider, _ = await site.places("ada/web")
        async with ssh_port(site, outsider) as base:
            http = f"{site.url(outsider)}/ada/web.git".replace("//", f"//ada:{ada.token}@")
            for case, options in enumerate(([], odd, ["x" * 4096] * 256)):
                variables = []
                for number, url in enumerate((str(plain), http, f"{base}/ada/web.git")):
                    seen.unlink(missing_ok=True)
                    site.forwarded.clear()
                    words = [f"--push-option={each}" for each in options]
                    command = partial(
                        git,
                        "push",
                        *words,
                        url,
                        f"main:b{case}{number}",
                        cwd=site.client("ada/web"),
                    )
                    await asyncio.to_thread(command, GIT_SSH_COMMAND=ssh_command(site.folder))
                    assert bool(site.forwarded) == bool(number)
                    variables.append(seen.read_bytes())
                assert variables[0] == variables[1] == variables[2]
                assert b"GIT_PUSH_OPTION_COUNT=%d\n" % len(options) in variables[0]


@pytest.mark.long
async def test_git_requests_over_http_and_ssh_are_forwarded(site, monkeypatch):
    need("ssh")
    monkeypatch.setattr("api.git.pull_hints.WAIT_S", 60.0)
    work = site.folder / "work"
    first = site.voters[0]

    def run(*arguments, cwd=work, ok=True):
        return asyncio.to_thread(
            git, *arguments, cwd=cwd, ok=ok, GIT_SSH_COMMAND=ssh_command(site.folder)
        )

    async with ssh_port(site) as base:
        ssh = f"{base}/{WEB}.git"
        http = f"{site.url(site.outsider)}/{WEB}.git".replace("//", f"//ada:{site.ada.token}@")
        await run("clone", ssh, str(work), cwd=site.folder)
        for number, url in enumerate((http, ssh)):
            content = os.urandom(1_500_000)
            (work / "README.md").write_bytes(content)
            await run("commit", "-am", "More than git buffers")
            pushed = await run("push", url, f"main:topic-{number}")
            assert f"/{WEB}/pull/new/topic-{number}" in pushed.err
            await run("push", url, "main")
            for version in (0, 2):
                clone = site.folder / f"clone-{number}-{version}"
                await run("-c", f"protocol.version={version}", "clone", url, str(clone))
                assert (clone / "README.md").read_bytes() == content
        assert "README.md" in (await run("archive", f"--remote={ssh}", "main")).out
        assert set(site.forwarded) == {first}

        cut_off(site, first)
        peers = site.cluster[first].runtime.cluster.peers
        await until(lambda: len(peers.silent) == 2, every_s=0.02)
        await run("push", ssh, "main:beside-the-cut")
        assert "beside-the-cut" in (await run("ls-remote", ssh)).out
        site.cluster.network.cut.clear()
        await until(lambda: not peers.suspected, every_s=0.02)

        for voter, url in zip(site.voters, (ssh, http), strict=False):
            site.faults[voter] = dying_before(site, voter, b"unpack ok")
            pushed = await run("push", url, f"main:{voter}", ok=False)
            assert "outcome unknown, transaction" in pushed.err
            assert "rejected" not in pushed.err
            assert voter in await branches(site)


@pytest.mark.long
async def test_a_full_voter_forwards_ssh_commands_or_runs_them_if_all_others_refuse(site):
    need("ssh")
    work = site.folder / "work"
    full, second, third = site.voters

    def run(*arguments, cwd=work):
        return asyncio.to_thread(git, *arguments, cwd=cwd, GIT_SSH_COMMAND=ssh_command(site.folder))

    async with ssh_port(site, full) as base:
        await fill_disk(site, full)
        await run("clone", f"{base}/{WEB}.git", str(work), cwd=site.folder)
        await run("push", "origin", "main:forwarded")
        site.faults = dict.fromkeys(NODES, refuse)
        assert "refs/heads/main" in (await run("ls-remote")).out
        assert site.forwarded == [second, second, second, third]
