"""Behind a load balancer, a client may see one node's refs and push to another node that lags
slightly."""

import asyncio
import random
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from api.git.pkt import pkt
from api.git.smart_http import SmartHttp
from node.common.ports.errors import ReadUnavailable
from node.common.ports.objects import EMPTY_PACK
from node.protocol.messages import Commit, Message, Pong, Prepare
from node.protocol.model.ids import ZERO_OID, NodeId
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.service.read.reads import Consistency
from node.service.write import revalidation
from node.service.write.client_wait import ClientWait
from node.service.write.push import BUFFERED_BYTES_MAX
from node.service.write.revalidation import Revalidation
from tests.support.asgi import Answer, ask
from tests.support.in_process.git_node import GitNode, git
from tests.support.in_process.insides import transactions
from tests.support.in_process.runtime import NAME, A, B, C, InProcessCluster, simulated
from tests.support.waiting import until
from tests.support.wire import PUSH_TYPE, push_body

WHO = {f"GIT_{role}_{what}": "a" for role in ("AUTHOR", "COMMITTER") for what in ("NAME", "EMAIL")}


class Behind:
    """Three nodes, of which C lacks the newest commit.
    The client saw that commit on A. C catches up only by asking peers."""

    def __init__(self, cluster: InProcessCluster, folder: Path) -> None:
        self.cluster = cluster
        self.service = cluster[C].service
        self.store = cluster[C].store
        self.app = SmartHttp(self.service, cluster.config(C))
        self.client = folder / "client"
        self.questions = 0
        self.read = self.service.reads.read
        self.service.reads.read = self._read

    async def begin(self) -> None:
        await GitNode(self.cluster).make(str(NAME))
        await self.read(NAME, Consistency.LINEARIZABLE)
        self.cluster.network.rule = _only_when_asked
        git("init", "--quiet", "--bare", str(self.client))
        self.seen = self.commit("seen on another node")
        await GitNode(self.cluster).mirror(self.client, str(NAME))

    async def _read(
        self, name: RepositoryName, consistency: Consistency, at_least: int = 0
    ) -> Register:
        self.questions += consistency is Consistency.LINEARIZABLE
        return await self.read(name, consistency, at_least)

    def commit(self, text: str, *parents: str, content: bytes = b"line\n" * 200) -> str:
        blob = git("hash-object", "-w", "--stdin", cwd=self.client, stdin=content).decode().strip()
        tree = (
            git("mktree", cwd=self.client, stdin=f"100644 blob {blob}\tfile\n".encode())
            .decode()
            .strip()
        )
        named = [word for parent in parents for word in ("-p", parent)]
        oid = (
            git("commit-tree", "-m", text, *named, tree, cwd=self.client, env=WHO).decode().strip()
        )
        git("update-ref", "refs/heads/main", oid, cwd=self.client)
        return oid

    def thin_pack(
        self, content: bytes = b"line\n" * 200 + b"one more\n", onto: str = ""
    ) -> tuple[str, bytes]:
        """Creates a child commit of ``onto`` (default: the client's tip).
        Returns its ID and a thin pack of the new objects."""
        onto = onto or self.seen
        new = self.commit("new", onto, content=content)
        wanted = f"{new}\n^{onto}\n".encode()
        return new, git(
            "pack-objects", "--quiet", "--thin", "--revs", "--stdout", cwd=self.client, stdin=wanted
        )

    async def push(self, new: str, pack: bytes) -> Answer:
        body = push_body([(ZERO_OID, new, "refs/heads/x")], pack, "report-status")
        headers = ("Content-Type", PUSH_TYPE), ("User-Agent", "git/2.39.5")
        # The search for an earlier copy would query the peers too.
        with patch.object(
            self.cluster[C].service.writes.repeats, "once", lambda _, push: push(None)
        ):
            return await ask(self.app, "POST", f"/{NAME}.git/git-receive-pack", body, headers)


def _only_when_asked(sender: NodeId, to: NodeId, message: Message) -> float | None:
    """Drops the messages that would notify C of other nodes' changes."""
    return None if to == C and isinstance(message, Prepare | Commit | Pong) else 0.001


@pytest.fixture
async def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Behind]:
    # On a busy machine, catching up can take more than a second.
    monkeypatch.setattr(revalidation, "CATCH_UP_S", 30.0)
    async with InProcessCluster(disks=tmp_path / "nodes", suspect_after_s=60) as cluster:
        behind = Behind(cluster, tmp_path)
        await behind.begin()
        yield behind


TAKEN = pkt(b"ok refs/heads/x\n")


async def test_a_new_branch_may_point_to_a_commit_known_only_to_peers(node: Behind) -> None:
    answer = await node.push(node.seen, EMPTY_PACK)
    assert TAKEN in answer.body
    assert answer.headers["x-gitquorum-version"] == "3", "one created, one caught up, one pushed"


@pytest.mark.parametrize(
    "content", [b"line\n" * 200 + b"one more\n", b"something else\n"], ids=["delta", "links"]
)
async def test_a_node_catches_up_if_it_lacks_the_base_of_a_small_thin_pack(
    node: Behind, content: bytes
) -> None:
    new, pack = node.thin_pack(content)
    assert TAKEN in (await node.push(new, pack)).body
    assert node.questions == 1
    # The other two may have committed the push without this node, which is told nothing.
    await node.read(NAME, Consistency.LINEARIZABLE)
    folder = node.store.path(str(NAME))
    await until(lambda: git("for-each-ref", "refs/heads/x", cwd=folder), every_s=0.1)
    assert git("rev-parse", "refs/heads/x", cwd=folder).decode().strip() == new


async def test_a_push_is_rechecked_after_missing_objects_are_repaired(
    node: Behind, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def repaired(register: Register, said: str, repairs: int) -> bool:
        await node.read(NAME, Consistency.LINEARIZABLE)
        return True

    monkeypatch.setattr(node.cluster[C].runtime.repairs.read_repair, "failed", repaired)
    assert TAKEN in (await node.push(*node.thin_pack())).body
    assert node.questions == 0, "the push itself asks nobody"


async def test_the_push_error_explains_that_a_repair_is_in_progress(
    node: Behind, monkeypatch: pytest.MonkeyPatch
) -> None:
    said = "alice/project is being repaired on this node; try again in a moment"

    async def repairing(register: Register, words: str, repairs: int) -> bool:
        raise ReadUnavailable(said)

    monkeypatch.setattr(node.cluster[C].runtime.repairs.read_repair, "failed", repairing)
    answer = await node.push(*node.thin_pack())
    assert answer.status == 200, "git shows no other answer's words"
    assert f"unpack {said}".encode() in answer.body


async def test_a_node_catches_up_before_receiving_a_pack_too_large_to_buffer(
    node: Behind, monkeypatch: pytest.MonkeyPatch
) -> None:
    receive = node.store.receive
    received = []

    async def noted(*arguments: Any, **how: Any) -> Any:
        received.append(arguments)
        return await receive(*arguments, **how)

    monkeypatch.setattr(node.store, "receive", noted)
    new, pack = node.thin_pack(random.Random(3).randbytes(2 * BUFFERED_BYTES_MAX))
    assert len(pack) > BUFFERED_BYTES_MAX
    assert TAKEN in (await node.push(new, pack)).body
    assert node.questions == 1
    assert len(received) == 1, "git saw it once"


async def test_a_valid_small_push_needs_no_query(node: Behind) -> None:
    await node.read(NAME, Consistency.LINEARIZABLE)
    assert TAKEN in (await node.push(*node.thin_pack())).body
    assert node.questions == 0


async def test_a_node_queries_its_peers_once_before_refusing_a_push_with_missing_objects(
    node: Behind,
) -> None:
    answer = await node.push("1" * 40, EMPTY_PACK)
    assert b"ng refs/heads/x missing necessary objects\n" in answer.body
    answer = await node.push(*node.thin_pack(onto=node.commit("never pushed")))
    assert b"ng refs/heads/x unpacker error\n" in answer.body
    assert node.questions == 2
    assert not transactions(node.cluster[C].journal)


async def test_a_client_is_told_if_recent_pushes_are_not_yet_on_disk(
    node: Behind, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.cluster.replica.host.WRITE_OUT_S", 0.05)
    monkeypatch.setattr(
        node.cluster[C].runtime.repairs.read_repair, "failed", lambda *_: asyncio.sleep(0, False)
    )
    monkeypatch.setattr(
        node.cluster[C].runtime.repairs.read_repair,
        "ensure_intact",
        lambda *_, **__: asyncio.sleep(0),
    )  # the real ensure_intact could block while the replica is paused
    async with (await node.cluster[C].replica()).paused():
        answer = await node.push(node.seen, EMPTY_PACK)
    assert (
        b"missing necessary objects (this node has not written the latest pushes to its "
        b"disk yet; try again)"
    ) in answer.body


async def test_a_node_without_a_majority_tells_the_client_that_it_may_be_out_of_date(
    node: Behind,
) -> None:
    node.cluster.network.down = {A, B}
    answer = await node.push(node.seen, EMPTY_PACK)
    excuse = (
        b"(this node could not check whether it is up to date: "
        b"an up-to-date read needs 2 of 3 voters; no answer from node-1, node-2; try again)"
    )
    assert b"ng refs/heads/x missing necessary objects " + excuse in answer.body
    answer = await node.push(*node.thin_pack())
    assert excuse in answer.body.splitlines()[0], "in git's unpack line too"


async def test_a_push_succeeds_after_a_partial_catch_up(
    node: Behind, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The node fetches enough history for the push, but then times out while fetching a newer
    change."""

    async def late(name: RepositoryName, consistency: Consistency) -> Register:
        register: Register = await node.read(name, consistency)
        if consistency is Consistency.LINEARIZABLE:
            raise ReadUnavailable("a change in doubt is not settled yet")
        return register

    monkeypatch.setattr(node.service.reads, "read", late)
    assert TAKEN in (await node.push(node.seen, EMPTY_PACK)).body


@simulated
@pytest.mark.alone
async def test_unresponsive_peers_delay_a_push_by_only_one_timeout_in_total() -> None:
    """A push may be revalidated twice: once for its pack and once for its tip.
    The two attempts share one timeout."""
    async with InProcessCluster() as cluster:
        await cluster.create(A)
        register = await cluster.read(A)
        cluster.network.rule = lambda sender, to, message: None
        runtime = cluster[A].runtime
        check = Revalidation(
            runtime.service.reads, runtime.repairs.read_repair, NAME, register, ClientWait()
        )
        began_at = asyncio.get_running_loop().time()
        assert not await check.moved()
        assert not await check.moved()
        # Each attempt also waits for a few round trips, which take simulated milliseconds.
        assert asyncio.get_running_loop().time() - began_at == pytest.approx(
            revalidation.CATCH_UP_S, abs=0.1
        )
        assert "not within 1 s" in check.lag_note


@pytest.mark.parametrize("more", [0, 1])
@simulated
async def test_a_pack_is_buffered_up_to_a_limit_and_streamed_beyond_it(more: int) -> None:
    async with InProcessCluster() as cluster:
        await cluster.create(A)
        store = cluster[A].store
        received = []
        receive = store.receive

        async def noted(
            name: RepositoryName, txn: str, head: bytes, rest: object, shallow: object, **_: object
        ) -> Any:
            received.append((len(head), rest is None))
            return await receive(name, txn, head, rest)

        store.receive = noted
        await cluster.push(A, 1, content=b"x" * (BUFFERED_BYTES_MAX + more))
        assert received == [(BUFFERED_BYTES_MAX + more, not more)]
