"""Release c5eb477 wrote changes without a ``value`` field, so those changes cannot be used to
verify a snapshot."""

from node.protocol.model.register import Register
from node.protocol.recovery import snapshot
from tests.support.in_process.runtime import NAME, A, C, InProcessCluster, simulated


async def write_old_changes(cluster, monkeypatch, count):
    with monkeypatch.context() as patch:
        patch.setattr(Register, "value_after", lambda register, change: "")
        await cluster.create()
        for number in range(count):
            assert (await cluster.push(A, number + 1, number)).change.value == ""


@simulated
async def test_a_node_that_is_far_behind_catches_up_from_history(monkeypatch):
    monkeypatch.setattr(snapshot, "FAR", 4)
    async with InProcessCluster() as cluster:
        await cluster[C].crash()
        await write_old_changes(cluster, monkeypatch, 10)
        await cluster[C].start()
        await cluster.settle()
        assert await cluster.main(C) == 10
        assert not cluster[C].service.status.state().problem


@simulated
async def test_old_history_gets_one_empty_change_even_after_two_backups(monkeypatch):
    async with InProcessCluster() as cluster:
        await write_old_changes(cluster, monkeypatch, 2)
        before = await cluster.read(A)
        for node in (A, C):
            snapshots = cluster[node].service.snapshots
            taken = await snapshots.proof(await snapshots.present(NAME.key))
            after = snapshot.proved(NAME.key, [taken.page(0)], lambda *_: None).register
            assert after.position.version == 4
            assert after.value == before.value
