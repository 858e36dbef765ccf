"""Tests that the nodes refuse malicious packs, misbehaving clients and forged messages, and leave
no files behind."""

import json
import os
import re
import selectors
import socket
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from functools import partial
from itertools import count
from pathlib import Path
from threading import Barrier, Event, Thread

import psutil
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from api.git.pkt import pkt
from broker.kinds import BY_MESSAGE, REQUESTS
from node.common.crypto.keys import Keyring, public_text, read_private
from node.common.ports.transport import TaggedMessage
from node.config import Config
from node.config.capacity import Capacity, machine_bytes, machine_cores
from node.protocol.messages import (
    Abort,
    Claim,
    Commit,
    Message,
    Ping,
    Prepare,
    Query,
    Stage,
    TransportRequest,
)
from node.protocol.model.certificate import Certificate, SignedVote
from node.protocol.model.change import Change, ChangeKind, RefUpdate, Request
from node.protocol.model.ids import Ballot, Digest, NodeId, Oid, Position, RefName, RepoId, TxnId
from node.protocol.recovery.epochs import JournalEpoch
from tests.cluster import over
from tests.support.cluster.harness import NODES, Cluster, Work, git, timed
from tests.support.values.broker import codec
from tests.support.values.git import Thing, blob, commit, history, pack_of, ref_delta, tree, varint
from tests.support.waiting import wait
from tests.support.wire import ZERO, Reply, call, call_json, push, push_body, push_request

pytestmark = pytest.mark.cluster

MAIN = "refs/heads/main"
MIB = 1024**2
LARGE = os.urandom(200_000)
"""Content that exceeds the limit for buffered uploads (64 KiB), so that the node streams the pack
to git."""


# ---------------------------------------------------------------- nothing is left


def litter(cluster: Cluster) -> dict[int, set[str]]:
    """Returns the files that unfinished pushes left on each node.
    Ignores the folders of idle ``git index-pack`` processes."""
    return {
        node: {path for path in cluster.leftovers(node) if "/.warm-" not in path} for node in NODES
    }


def places(cluster: Cluster, name: str) -> dict[int, tuple[int, str, dict[str, str], list[str]]]:
    """Returns the repository's version, digest, refs and packs, as each node sees them locally."""
    found = {}
    for node in NODES:
        shown = cluster.local(node, f"/repos/{name}").body
        packs = sorted(
            path.name
            for path in (cluster.bare(node, name) / "objects").rglob("*")
            if path.is_file()
        )
        found[node] = (shown["version"], shown["digest"], cluster.disk_refs(node, name), packs)
    return found


@contextmanager
def moving_nothing(cluster: Cluster, name: str) -> Iterator[None]:
    """Asserts that the block neither changes the repository nor leaves a file behind on any
    node."""
    cluster.agree(name)
    before = places(cluster, name)
    littered = litter(cluster)
    yield

    def clean() -> bool:
        return all(not litter(cluster)[node] - littered[node] for node in NODES)

    wait(clean, 30, f"litter is gone: {litter(cluster)}")
    assert places(cluster, name) == before


@pytest.fixture
def target(rabbitmq: Cluster) -> tuple[str, list[Thing]]:
    """Creates a repository with one small commit, up to date on all nodes.
    Returns its name and objects."""
    name = rabbitmq.create(label="hostile")
    things = history()
    report = push(rabbitmq.url(1), name, [(ZERO, things[-1].oid, MAIN)], pack_of(*things))
    assert report.refs == {MAIN: "ok"}
    rabbitmq.agree(name)
    return name, things


# ---------------------------------------------------------------- packs


def corrupt(filling: bytes) -> tuple[bytes, str]:
    things = history(1, filling)
    pack = bytearray(pack_of(*things))
    pack[len(pack) // 2] ^= 0xFF
    return bytes(pack), things[-1].oid


def truncated(filling: bytes) -> tuple[bytes, str]:
    things = history(1, filling)
    return pack_of(*things)[:-40], things[-1].oid


def with_a_hole(filling: bytes) -> tuple[bytes, str]:
    file, root, tip = history(1, filling)
    unsent = commit(root, message=b"never sent\n")
    child = commit(root, tip, unsent)
    return pack_of(file, root, tip, child), child.oid


def with_dot_git(filling: bytes) -> tuple[bytes, str]:
    file = blob(b"[core]\n\tfsmonitor = rm -rf ~\n" + filling)
    inner = tree((b"100644", b"config", file))
    root = tree((b"40000", b".GIT", inner))
    tip = commit(root)
    return pack_of(file, inner, root, tip), tip.oid


def delta_bomb(filling: bytes) -> tuple[bytes, str]:
    """Builds a tiny delta that expands to 500 MiB. If ``filling`` is large, it expands to 2 GiB,
    above git's memory limit."""
    base = blob(bytes(65536))
    copies = 8000 if len(filling) < 65536 else 32_000
    bomb = ref_delta(base, varint(65536) + varint(65536 * copies) + b"\x80" * copies)
    things = history(1, filling)
    return pack_of(base, *things, extra=[bomb]), things[-1].oid


def not_a_pack(filling: bytes) -> tuple[bytes, str]:
    return b"<html>" + filling, "12" * 20


@pytest.mark.parametrize(
    ("make", "large", "words"),
    [
        (corrupt, False, "inflate|SHA1 mismatch|bad object|unknown object type"),
        (truncated, True, "early EOF"),
        (with_a_hole, True, "did not receive expected object"),
        (with_dot_git, True, "fsck error in packed object"),
        (delta_bomb, True, "delta expands 65536 bytes to 524288000|[Oo]ut of memory"),
        (not_a_pack, False, "pack signature mismatch"),
    ],
)
def test_a_bad_pack_is_refused_with_gits_message_and_leaves_no_files(
    rabbitmq: Cluster,
    target: tuple[str, list[Thing]],
    make: Callable[[bytes], tuple[bytes, str]],
    large: bool,
    words: str,
) -> None:
    name, _ = target
    pack, tip = make(LARGE if large else b"small\n")
    with moving_nothing(rabbitmq, name):
        began = time.monotonic()
        report = push(rabbitmq.url(2), name, [(ZERO, tip, "refs/heads/bad")], pack)
        assert time.monotonic() - began < 15
    assert re.search(words, report.unpack), report
    assert report.refs == {"refs/heads/bad": "unpacker error"}
    assert "Traceback" not in report.remote
    assert str(rabbitmq.folder) not in report.unpack + report.remote, (
        "no path of the server is told"
    )
    for node in NODES:
        assert git("cat-file", "-e", tip, cwd=rabbitmq.bare(node, name), ok=False).code != 0
    more = history(1, b"honest\n")
    assert push(
        rabbitmq.url(2), name, [(ZERO, more[-1].oid, "refs/heads/good")], pack_of(*more)
    ).refs == {"refs/heads/good": "ok"}


def test_stock_git_shows_the_pusher_why_a_tree_was_refused(rabbitmq: Cluster, work: Work) -> None:
    name = rabbitmq.create(label="hostile")
    work.commit()
    entry = f"100644 blob {work.tip('HEAD:file')}\t.git\n"
    bad_tree = git("mktree", cwd=work.path, stdin=entry.encode()).out.strip()
    oid = work.git("commit-tree", "-m", "bad", bad_tree).out.strip()
    with moving_nothing(rabbitmq, name):
        refused = work.git("push", rabbitmq.url(3, name), f"{oid}:refs/heads/bad", ok=False)
    assert refused.code == 1
    assert "contains '.git'" in refused.err
    assert "remote unpack failed" in refused.err
    assert "(unpacker error)" in refused.err


def test_the_error_for_a_wrong_old_value_shows_the_current_value(
    rabbitmq: Cluster, target: tuple[str, list[Thing]]
) -> None:
    name, things = target
    tip = things[-1]
    child = commit(things[1], tip)
    with moving_nothing(rabbitmq, name):
        stale = push(rabbitmq.url(2), name, [("34" * 20, child.oid, MAIN)], pack_of(child))
        exists = push(rabbitmq.url(3), name, [(ZERO, child.oid, MAIN)], pack_of(child))
        absent = push(
            rabbitmq.url(1), name, [(tip.oid, child.oid, "refs/heads/none")], pack_of(child)
        )
        deleted = push(rabbitmq.url(2), name, [("34" * 20, ZERO, MAIN)], b"")
    assert re.search(rf"fetch first.*{tip.oid[:10]}", stale.refs[MAIN])
    assert re.search(rf"already exists.*{tip.oid[:10]}", exists.refs[MAIN])
    assert absent.refs["refs/heads/none"] == "reference does not exist"
    assert re.search(f"fetch first.*{tip.oid[:10]}", deleted.refs[MAIN])


def test_a_ref_to_a_missing_object_is_refused(
    rabbitmq: Cluster, target: tuple[str, list[Thing]]
) -> None:
    name, things = target
    with moving_nothing(rabbitmq, name):
        report = push(rabbitmq.url(2), name, [(ZERO, "56" * 20, "refs/heads/nothing")], pack_of())
        blobs = push(rabbitmq.url(3), name, [(ZERO, things[0].oid, "refs/heads/blob")], pack_of())
    assert report.refs == {"refs/heads/nothing": "missing necessary objects"}
    assert "non-commit object" in blobs.refs["refs/heads/blob"]


def test_a_client_that_disconnects_during_a_push_leaves_no_files(
    rabbitmq: Cluster, target: tuple[str, list[Thing]]
) -> None:
    name, _ = target
    things = history(1, LARGE)
    whole = push_request(
        name, push_body([(ZERO, things[-1].oid, "refs/heads/gone")], pack_of(*things))
    )
    head = whole.index(b"\r\n\r\n") + 4
    with moving_nothing(rabbitmq, name):
        for sent in (head // 2, head + 20, head + 300, head + 150_000):
            with socket.create_connection(("127.0.0.1", port(rabbitmq, 2)), timeout=10) as client:
                client.sendall(whole[:sent])
                time.sleep(0.1)


@pytest.mark.parametrize(
    "sin", ["badEmail", "badTimezone", "missingSpaceBeforeDate", "zeroPaddedFilemode"]
)
def test_harmless_flaws_in_old_histories_are_accepted_and_can_be_cloned(
    rabbitmq: Cluster, tmp_path: Path, sin: str
) -> None:
    name = rabbitmq.create(label="honest")
    file = blob(b"old\n")
    root = tree((b"100644", b"file", file))
    padded = tree((b"040000", b"folder", root), (b"0100644", b"zfile", file))
    tip = {
        "badEmail": commit(root, who=b"A <a@example.org 1700000000 +0000"),
        "badTimezone": commit(root, who=b"A <a@example.org> 1700000000 +051800"),
        "missingSpaceBeforeDate": commit(root, who=b"A <a@example.org>1700000000 +0000"),
        "zeroPaddedFilemode": commit(padded),
    }[sin]
    report = push(rabbitmq.url(1), name, [(ZERO, tip.oid, MAIN)], pack_of(file, root, padded, tip))
    assert report.unpack == "ok"
    assert report.refs == {MAIN: "ok"}
    rabbitmq.agree(name)
    for node in NODES:
        copy = rabbitmq.clone(node, name, tmp_path / f"copy-{node}", "--bare")
        assert copy.tip("main") == tip.oid
        assert sin in copy.git("-c", f"fsck.{sin}=error", "fsck", "--strict", ok=False).err
        assert sin in git("fsck", "--strict", cwd=rabbitmq.bare(node, name), ok=False).err


# ---------------------------------------------------------------- connections


def port(cluster: Cluster, node: int) -> int:
    return cluster.base_port + node - 1


class Crowd(Thread):
    """Simulates clients that send garbage, nothing, or an occasional byte, and never disconnect."""

    def __init__(self, port: int, name: str, count: int) -> None:
        super().__init__(name="crowd")
        self._port = port
        self._count = count
        self._ended = Event()
        self.connected = Event()
        self.answers = [b""] * count
        self.closed_after: dict[int, float] = {}
        slow = (
            f"POST /{name}.git/git-receive-pack HTTP/1.1\r\nHost: localhost\r\nContent-Length: "
            "100000\r\n\r\n0"
        ).encode()
        chunked = (
            f"POST /{name}.git/git-upload-pack HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: "
            "chunked\r\n\r\nffffffff\r\n"
        )
        self._openings = [
            b"",
            b"GET /health HTTP/1.1\r\nX-Slow: ",
            os.urandom(3000),
            slow,
            (
                b"POST /repos HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
                b"Content-Length: 5000\r\n\r\n"
            )
            + b"[" * 400,
            chunked.encode(),
            b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + os.urandom(200),
            (
                b"GET / HTTP/1.1\r\nHost: localhost\r\nContent-Length: 5\r\nTransfer-Encoding: "
                b"chunked\r\n\r\n"
            ),
            b"POST /replicate/mail HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9999999\r\n\r\n{",
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        ]

    def run(self) -> None:
        began = time.monotonic()
        with selectors.DefaultSelector() as selector:
            for number in range(self._count):
                client = socket.create_connection(("127.0.0.1", self._port), timeout=10)
                client.setblocking(False)
                selector.register(client, selectors.EVENT_READ, number)
                with suppress(OSError):
                    client.send(self._openings[number % len(self._openings)])
            self.connected.set()
            while not self._ended.is_set() and selector.get_map():
                for key, _ in selector.select(timeout=0.2):
                    self._read(selector, key, began)
                for key in list(selector.get_map().values()):
                    with suppress(OSError):
                        key.fileobj.send(b"z")  # type: ignore[union-attr]
                self._ended.wait(0.2)
            for key in list(selector.get_map().values()):
                key.fileobj.close()  # type: ignore[union-attr]

    def _read(
        self, selector: selectors.BaseSelector, key: selectors.SelectorKey, began: float
    ) -> None:
        try:
            data = key.fileobj.recv(65536)  # type: ignore[union-attr]
        except OSError:
            data = b""
        self.answers[key.data] += data
        if not data:
            selector.unregister(key.fileobj)
            key.fileobj.close()  # type: ignore[union-attr]
            self.closed_after[key.data] = time.monotonic() - began

    def stop(self) -> None:
        self._ended.set()
        self.join(timeout=20)
        assert not self.is_alive()


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.alone
def test_two_hundred_misbehaving_clients_do_not_delay_a_push(rabbitmq: Cluster, work: Work) -> None:
    name = rabbitmq.create(label="crowd")
    work.commit()
    work.git("push", "--quiet", rabbitmq.url(1, name), "HEAD:main")
    process = psutil.Process(rabbitmq.pid(1))
    before = process.memory_info().rss
    crowd = Crowd(port(rabbitmq, 1), name, 200)
    crowd.start()
    try:
        assert crowd.connected.wait(15)
        for _ in range(3):
            work.commit()
            pushed = work.git("push", rabbitmq.url(1, name), "HEAD:main")
            assert pushed.seconds < 3, "served meanwhile"
            assert "committed on " in pushed.err
            assert rabbitmq.get(1, "/health").body["status"] == "ok"
        wait(
            lambda: len(crowd.closed_after) >= 160,
            14,
            "most are told, and cut off, within the time for headers",
        )
    finally:
        crowd.stop()
    grown = process.memory_info().rss - before
    assert grown < 64 * MIB, grown
    statuses = {answer[9:12] for answer in crowd.answers if answer.startswith(b"HTTP/1.1 ")}
    assert statuses, "some are answered"
    assert all(status.startswith(b"4") or status == b"503" for status in statuses), statuses
    assert not any(b"Traceback" in answer for answer in crowd.answers)
    assert "Traceback" not in rabbitmq.log(1)
    print(  # noqa: T201
        f"crowd: {len(crowd.closed_after)} of 200 cut off, "
        f"latest after {max(crowd.closed_after.values()):.1f} s; statuses"
    )
    print(f"{sorted(statuses)}; grown {grown / MIB:.1f} MiB")  # noqa: T201
    assert rabbitmq.agree(name) == 5


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.alone
@pytest.mark.parametrize("content", [b"text", b"\0"], ids=["plain", "for git"])
def test_a_hundred_concurrent_pushes_to_one_repository_succeed_despite_bad_clients(
    rabbitmq: Cluster, content: bytes
) -> None:
    name = rabbitmq.create(label="rush")
    together = Barrier(100)
    pushes = {
        f"refs/heads/b{number}": history(content=content + b"%d" % number) for number in range(100)
    }

    def pushed(number: int, ref: str) -> str:
        things = pushes[ref]
        together.wait(30)
        return push(
            rabbitmq.url(1 + number % 3), name, [(ZERO, things[-1].oid, ref)], pack_of(*things)
        ).refs[ref]

    crowd = Crowd(port(rabbitmq, 1), name, 100)
    crowd.start()
    try:
        assert crowd.connected.wait(15)
        with ThreadPoolExecutor(len(pushes)) as pool:
            assert Counter(pool.map(pushed, count(), pushes)) == {"ok": 100}
    finally:
        crowd.stop()
    rabbitmq.agree(name)
    assert rabbitmq.refs(3, name) == {ref: things[-1].oid for ref, things in pushes.items()}


@pytest.mark.long
def test_stalled_readers_do_not_block_a_clone(direct: Cluster, work: Work, tmp_path: Path) -> None:
    """Opens as many clients as there are fetch slots. Each requests a pack and never reads it."""
    name = direct.create(label="slow")
    (work.path / "noise").write_bytes(os.urandom(16 * MIB))
    work.git("add", "noise")
    oid = work.commit("noise")
    work.git("push", "--quiet", direct.url(2, name), "HEAD:main")
    direct.agree(name)
    turns = Capacity(machine_cores(), machine_bytes() // 3).fetches
    body = pkt(f"want {oid} ofs-delta\n".encode()) + b"0000" + pkt(b"done\n")
    head = (
        f"POST /{name}.git/git-upload-pack HTTP/1.1\r\n"
        "Host: localhost\r\n"
        "Content-Type: application/x-git-upload-pack-request\r\n"
        f"Content-Length: {len(body)}\r\n"
        "\r\n"
    )
    with ExitStack() as clients:
        for _ in range(turns):
            client = clients.enter_context(socket.socket())
            client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            client.connect(("127.0.0.1", port(direct, 2)))
            client.sendall(head.encode() + body)
        with timed() as seconds:
            copy = direct.clone(2, name, tmp_path / "copy", "--no-checkout")
            took_s = seconds()
    print(f"\nbehind {turns} readers that do not read a clone took {took_s:.1f} s")  # noqa: T201
    assert copy.tip("origin/main") == oid
    assert took_s < 15, "they hold no turn"
    direct.cli("repo", "delete", name, "--yes")


# ---------------------------------------------------------------- forged messages


class Forger:
    """Sends peer messages to nodes, signed with a stolen or invented key."""

    def __init__(
        self, cluster: Cluster, name: str, *, key_of: int | None, cluster_name: str | None = None
    ) -> None:
        """Signs with the key of node ``key_of``, or with a newly generated key if ``key_of`` is
        ``None``."""
        self.cluster = cluster
        self.repository = RepoId(name.lower())
        config = Config.from_file(cluster.home / f"node-{key_of or 2}" / "node.toml")
        self.voters = config.voters
        self.me = NodeId(f"node-{key_of or 2}")
        if key_of is None:
            key = Ed25519PrivateKey.generate()
            keyring = Keyring(self.me, key, {self.me: [public_text(key)]})
        else:
            public = {NodeId(member.id): member.public_keys for member in config.members}
            keyring = Keyring(self.me, read_private(config.private_key), public)
        self._codec = partial(
            codec, self.me, {self.me: keyring}, cluster_name or config.signed_cluster
        )
        self.epoch: JournalEpoch | None = None

    def send(
        self,
        message: Message,
        to: int,
        *,
        claiming: int | None = None,
        spoil: tuple[bytes, bytes] | None = None,
    ) -> int:
        """Sends a message and returns the HTTP status.
        ``claiming`` overrides the receiver named in the envelope."""
        data = self.sealed(message, claiming or to)
        if spoil is not None:
            assert spoil[0] in data
            data = data.replace(*spoil)
        return self.post(
            to,
            REQUESTS if isinstance(message, TransportRequest) else BY_MESSAGE[type(message)].word,
            data,
        ).status

    def sealed(self, message: Message, to: int) -> bytes:
        return (
            self._codec(self.epoch)
            .seal(NodeId(f"node-{to}"), TaggedMessage("by-hand", message))
            .data
        )

    def post(self, to: int, word: str, data: bytes) -> Reply:
        answer = call(
            self.cluster.url(to),
            "POST",
            f"/replicate/{word}",
            data,
            {"Content-Type": "application/json"},
        )
        assert b"Traceback" not in answer.data
        return answer

    def take_epoch(self) -> None:
        """Asks a peer for the impersonated node's journal epoch, and adopts it.
        Nodes ignore messages with the wrong epoch."""
        (tagged,) = self.post(1, "ping", self.sealed(Ping(), 1)).json["letters"]
        self.epoch = JournalEpoch(**tagged["body"]["seen"])

    def change(self, base: Position, oid: str) -> Change:
        request = Request(
            TxnId("20261123-" + "0" * 20),
            "mallory",
            self.me,
            0,
            (RefUpdate(RefName(MAIN), Oid(oid), Oid(ZERO)),),
        )
        return Change(self.repository, base, ChangeKind.UPDATE, (request,))

    def messages(self, base: Position, oid: str) -> list[Message]:
        """Returns one message of each kind that changes a node's state.
        The messages use a ballot above all existing ones."""
        ballot = Ballot(10**9, self.me, 1)
        change = self.change(base, oid)
        digest = self.voters.digest
        votes = tuple(SignedVote(node, 1, b"\0" * 64) for node in self.voters.nodes)
        certificate = Certificate(
            self.repository,
            digest,
            2,
            change.position,
            ballot,
            votes,
            SignedVote(self.me, 1, b"\0" * 64),
        )
        return [
            Claim(self.repository, digest, replace(ballot, attempt=0), 5.0),
            Prepare(self.repository, digest, ballot, change, 2, 5.0),
            Abort(self.repository, digest, ballot, base, 2, 5.0),
            Commit(self.repository, digest, change.position, certificate),
            Stage(self.repository, (), (self.me,)),
            Query(self.repository),
            Ping(),
        ]


def standing(cluster: Cluster, name: str) -> tuple[Position, str]:
    shown = cluster.local(1, f"/repos/{name}").body
    return Position(shown["version"], Digest(shown["digest"])), cluster.refs(1, name)[MAIN]


@pytest.fixture
def aimed(cluster: Cluster, work: Work) -> tuple[Cluster, str]:
    """Creates a repository with one branch.
    Note that a node with a broker accepts only query messages over HTTP."""
    name = cluster.create(label="forged")
    work.commit()
    work.git("push", "--quiet", cluster.url(1, name), "HEAD:main")
    cluster.agree(name)
    return cluster, name


def assert_nobody_was_moved(cluster: Cluster, name: str, work: Work) -> None:
    """Asserts that the forged messages had no effect: a new push gets the next version and needs no
    inflated ballot."""
    work.commit()
    pushed = work.git("push", cluster.url(3, name), "HEAD:main")
    # The node count is not checked, because a voter may reply late.
    assert "version 3 committed on " in pushed.err
    ballot = cluster.get(3, f"/transactions/{pushed.transaction}").body["ballot"]
    assert int(ballot.split(".")[0]) < 1000, ballot
    assert cluster.agree(name) == 3


def test_messages_signed_with_an_unknown_key_are_refused_and_change_nothing(
    aimed: tuple[Cluster, str], work: Work
) -> None:
    cluster, name = aimed
    base, oid = standing(cluster, name)
    forger = Forger(cluster, name, key_of=None)
    with moving_nothing(cluster, name):
        for node in (1, 3):
            statuses = [forger.send(message, node) for message in forger.messages(base, oid)]
            assert statuses == [403] * 7
    assert_nobody_was_moved(cluster, name, work)


@over("rabbitmq", "direct")
def test_a_modified_or_misdirected_message_is_refused(
    aimed: tuple[Cluster, str], work: Work
) -> None:
    cluster, name = aimed
    peer = Forger(cluster, name, key_of=2)
    question = Query(peer.repository)
    assert peer.send(question, 1) == 403, "its journal is not known to belong to this cluster"
    peer.take_epoch()
    assert peer.send(question, 1) == 200, (
        "the key is genuine: what follows is refused for its own reason"
    )
    with moving_nothing(cluster, name):
        assert peer.send(question, 3, claiming=1) == 421
        assert (
            peer.send(question, 1, spoil=(b'"repository":"forged', b'"repository":"forger')) == 403
        )
        assert peer.send(question, 1, spoil=(b'"sender":"node-2"', b'"sender":"node-3"')) == 403
        assert peer.send(question, 1, spoil=(b'"sender":"node-2"', b'"sender":"node-9"')) == 403
        assert peer.send(question, 1, spoil=(b'"incarnation":', b'"incarnation":2')) == 403
        assert peer.send(question, 1, spoil=(b'"v":12', b'"v":2')) == 400
        assert peer.post(1, "ping", peer.sealed(question, 1)).status == 400
        elsewhere = Forger(cluster, name, key_of=2, cluster_name="another")
        assert elsewhere.send(question, 1) == 403
    assert_nobody_was_moved(cluster, name, work)


def test_no_node_accepts_a_commit_without_a_quorum_of_signatures(
    direct: Cluster, work: Work
) -> None:
    """Even a member's own key cannot make the other nodes commit a change that they did not vote
    for."""
    name = direct.create(label="forged")
    work.commit()
    work.git("push", "--quiet", direct.url(1, name), "HEAD:main")
    direct.agree(name)
    base, oid = standing(direct, name)
    liar = Forger(direct, name, key_of=2)
    liar.take_epoch()
    liar.epoch = replace(liar.epoch, incarnation=0)
    claim = Claim(liar.repository, liar.voters.digest, Ballot(1, liar.me, 0), 1.0)
    assert liar.send(claim, 1) == 409, "it is from an older epoch"
    liar.take_epoch()
    (made_up,) = (message for message in liar.messages(base, oid) if isinstance(message, Commit))
    with moving_nothing(direct, name):
        for node in (1, 3):
            assert liar.send(made_up, node) == 200
            wait(
                partial(refused_certificate, direct, node, name),
                60,
                "it was refused for its signatures",
            )
    assert_nobody_was_moved(direct, name, work)


def refused_certificate(cluster: Cluster, node: int, name: str) -> bool:
    return any(
        "invalid certificate" in line and name.lower() in line
        for line in cluster.log(node).splitlines()
    )


@pytest.mark.parametrize("word", ["mail", "query", "stage", "download", "nonsense"])
def test_a_malformed_envelope_is_refused_with_a_problem_document(
    direct: Cluster, word: str
) -> None:
    bodies = [
        b"",
        b"null",
        b"{}",
        b"[" * 50_000,
        os.urandom(500),
        b'{"v":1e400}',
        json.dumps({"v": "x" * 100_000}).encode(),
    ]
    for body in bodies:
        answer = call(
            direct.url(2), "POST", f"/replicate/{word}", body, {"Content-Type": "application/json"}
        )
        assert 400 <= answer.status < 500, (body[:20], answer)
        assert answer.headers["content-type"] == "application/problem+json"
    assert "Traceback" not in direct.log(2)


# ---------------------------------------------------------------- names


BAD_NAMES = [
    "..",
    "../..",
    "a/..",
    "../a",
    "a/b.git",
    "a/b.git.git",
    "a/x.lock",
    "x.lock/a",
    ".hidden/a",
    "-a/b",
    "a",
    "a/b/c",
    "a//b",
    "/a/b",
    "a/b/",
    "a/b\n",
    "a/ü",
    "a/b..c",
    "a/" + "x" * 101,
    "",
    "a/b\u0000",
]


def same_listing(cluster: Cluster) -> object:
    """Returns the list of repositories and versions if it is the same on every node, otherwise
    ``None``."""
    first, *others = [cluster.local(node, "/repos?limit=1000").body for node in NODES]
    return first if all(other == first for other in others) else None


@pytest.mark.parametrize("bad", BAD_NAMES)
def test_a_bad_name_returns_422_and_changes_nothing(rabbitmq: Cluster, bad: str) -> None:
    before = wait(
        lambda: same_listing(rabbitmq),
        60,
        "all nodes list the same: earlier pushes have arrived everywhere",
    )
    for node in NODES:
        answer = call_json(rabbitmq.url(node), "POST", "/repos", {"repo_id": bad})
        assert answer.status == 422, answer
        assert answer.json["type"] == "/problems/bad-name"
        assert answer.headers["content-type"] == "application/problem+json"
    assert same_listing(rabbitmq) == before
    outside = rabbitmq.home / "node-1"
    assert {path.name for path in outside.iterdir()} == {
        "data",
        "hook.key",
        "key.pem",
        "key.pem.founding.json",
        "log",
        "node.toml",
        "process.json",
        "ssh.key",
    }


@pytest.mark.parametrize(
    "path",
    [
        "/repos/a/..",
        "/repos/../a",
        "/repos/a/b.git",
        "/repos/a/x.lock",
        "/repos/a/%2e%2e",
        "/repos/a/b%00",
        "/repos/a%2fb/c",
    ],
)
@pytest.mark.parametrize("method", ["GET", "DELETE"])
def test_a_bad_name_in_a_path_returns_422(rabbitmq: Cluster, method: str, path: str) -> None:
    answer = call(rabbitmq.url(2), method, path)
    assert answer.status == 422, answer
    assert answer.json["type"] == "/problems/bad-name", answer


@pytest.mark.parametrize(
    "bad", ["a/b.git.git", "../x.git", "a/x.lock.git", "a/...git", "%2e%2e/x.git"]
)
@pytest.mark.parametrize("service", ["git-upload-pack", "git-receive-pack"])
def test_a_bad_name_returns_422_to_git_clients(rabbitmq: Cluster, bad: str, service: str) -> None:
    listed = call(rabbitmq.url(3), "GET", f"/{bad}/info/refs?service={service}")
    posted = call(
        rabbitmq.url(3),
        "POST",
        f"/{bad}/{service}",
        b"0000",
        {"Content-Type": f"application/x-{service}-request"},
    )
    assert listed.status == 422, (listed, posted)
    assert posted.status == 422, (listed, posted)
